/*  unshared - names a folder that a failed task has missed, because the machine's owner does not share it

    The kernel does not tell what a task has looked for. But programs name the path in their error.
*/
#pragma once

#include "actors/executor/sandbox/view.h"
#include "runtime/record/record.h"

/*  Looks for such a path at the end of output, which is not trusted. If there is one, puts it with the remedy
    before the text in reason, and returns true. output may be that text. Thread-safe. */
bool unshared_explain (const view_t *view, record_bytes_t output, char *reason, size_t size);
