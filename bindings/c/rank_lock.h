/*  rank_lock - finds out whether another process of this rank has joined

    All processes of a rank have the same key, so its worker answers only one of them at a time. The one that
    has joined holds a lock on the task file. The kernel releases it when that process ends.
*/
#pragma once

#include "runtime/error.h"

/*  Takes the lock before a join. Returns -1 if this process must not join. If it may wait for the process
    that has the lock, says so on standard error. */
int rank_lock_begin (nexus_error_t *error);
/*  Takes the lock if it is free. Call it after a join, which may have waited. */
void rank_lock_take (void);
/*  Releases the lock. A forked child calls it to close its copy, which leaves the lock to the parent. */
void rank_lock_release (void);
