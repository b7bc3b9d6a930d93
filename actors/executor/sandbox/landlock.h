/*  landlock - the kernel's sandbox for programs without privileges

    It uses system calls, because C libraries have no functions for Landlock, and the headers of
    older systems lack it. See landlock(7), and Documentation/userspace-api/landlock.rst in
    the kernel's source.

    A restricted thread, and all that it forks, is a domain. It cannot trace other processes, which includes
    reading their memory, environment, descriptors and directories in /proc.
*/
#pragma once

#include "actors/executor/sandbox/view.h"

/*  These return the descriptor of a ruleset, or -1 with errno: ENOSYS or EOPNOTSUPP if the kernel has no
    Landlock or one that is too old.

    The first one forbids signals to other domains. It needs Linux 6.12. Set has_rules if the other one
    follows: else no file could move to another directory. That forbids mounts. */
int landlock_make_scope (bool has_rules);
/*  This one permits only the files of a view, and no mounts. Landlock can only grant rights: files that
    are created later directly in a directory above a hidden one can't be opened either. */
int landlock_make_rules (const view_t *view);

/*  This one permits changes only in the writable entries of a view that mounts.h has made, in /dev and in
    /proc. It uses system calls only. */
int landlock_make_guard (const view_t *view);
/*  Returns whether rules can also keep a task from cutting a file short. That needs Linux 6.2. */
bool landlock_guards_size (void);

/*  Sets no_new_privs, and restricts this thread unless ruleset is -1. Returns 0 or an errno. */
int landlock_restrict (int ruleset);
