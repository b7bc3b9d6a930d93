/*  manifest - the files on which the result of a set-up depends

    It is a list of paths, each with a text that describes its state: the digest of a file's content or
    of the names in a folder, a link's target, "absent" or "exists". Paths and texts end with a zero
    byte. Relative paths begin at the current directory. An entry of the cache suits a job if all
    states are the same there.
*/
#pragma once

#include "runtime/buffer.h"

#include <limits.h>

/*  Returns true for what Nexus and Python put into a working directory. path: relative to it. */
bool manifest_ignores (const char *path);

/*  Appends a path with its present state. */
void manifest_add (buffer_t *self, const char *path);
/*  Appends a path that must exist, whatever it contains. */
void manifest_add_existing (buffer_t *self, const char *path);

/*  Reads a stored manifest, and closes fd. If it returns false, changed has the first path that
    differs. */
bool manifest_matches (int fd, char changed[PATH_MAX]);
