/*  drain_wait - nexus worker drain --wait: follows a drain until the worker has no work */
#pragma once

#include "cli/common/options.h"

/*  Posts body as the drain of the worker that the first argument names, and says what the drain waits
    for until it is done. Returns the command's exit code. */
int drain_wait_run (const options_t *options, const char *body);
