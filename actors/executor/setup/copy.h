/*  copy - copies files between a rank's working directory and the folder of its set-up

    They are copies, not links, because ranks and set-ups may change their files. A file system that
    can share blocks does so.
*/
#pragma once

#include "runtime/error.h"
#include "storage/tree.h"

/*  Copies a file, a link or a folder without its content to this path, with mode and time. Replaces a
    file or a link. A link whose target begins with the folder `from` gets `to` in its place. */
int copy_entry (const tree_entry_t *entry, const char *path, const char *from, const char *to,
                nexus_error_t *error);

/*  Returns true if the folder is a conda environment or a virtual environment. */
bool copy_is_environment (int dir, const char *name);

/*  Copies all that a set-up has left in work into a working directory. Environments contain their own
    path, so they become links. Files that were changed after kept_after_s (since 1970) stay. */
int copy_results (const char *work, const char *dir, int64_t kept_after_s, nexus_error_t *error);
