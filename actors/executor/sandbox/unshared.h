/*  unshared - says what to do after a task has failed to reach a file outside its sandbox

    The kernel does not tell what a task has looked for. But programs name the path in their error.
    The advice does not depend on whether that path exists, because the job's submitter must not learn that.
*/
#pragma once

#include "actors/executor/sandbox/view.h"
#include "runtime/record/record.h"

#define UNSHARED_NOEXEC                                                                            \
    "the worker's directory is mounted noexec: its owner can choose another one with --dir"

/*  Looks for such an error at the end of output, which is not trusted. If there is one, puts the remedy
    before the text in reason, and returns true. output may be that text. Thread-safe. */
bool unshared_explain (const view_t *view, record_bytes_t output, char *reason, size_t size);
