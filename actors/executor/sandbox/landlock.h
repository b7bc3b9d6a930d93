/*  landlock - the kernel's sandbox for programs without privileges

    It uses system calls, because C libraries have no functions for Landlock, and the headers of
    older systems lack it. See landlock(7), and Documentation/userspace-api/landlock.rst in
    the kernel's source.
*/
#pragma once

#include <stdbool.h>
#include <stddef.h>

/*  Restricts this thread, and all processes that it forks from now on. They may not send signals to
    other processes (Linux 6.12 and newer). With count hidden files and directories (absolute paths
    without symbolic links) they also may not

    - open or change anything in those, except in shown. Landlock can only grant rights: files that
      are created later directly in a directory above a hidden one can't be opened either;
    - trace other processes, which includes reading their memory, environment, descriptors and root
      directory in /proc;
    - mount file systems.

    Sets no_new_privs. Returns 0, or an errno: ENOSYS or EOPNOTSUPP if the kernel has no Landlock or
    one that is too old. */
int landlock_restrict (const char *const *hidden, size_t count, const char *const *shown,
                       size_t shown_count);

/*  Returns true if path is in directory, at any depth. Both are absolute and do not end with a
    slash. */
bool path_is_beneath (const char *path, const char *directory);
