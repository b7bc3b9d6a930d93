/*  beneath - finds files below a folder, and never outside of it

    The paths of a bundle (actors/protocol/messages/bundle.h) cannot leave their folder. But a link that is
    already there could: links are not followed, except for the folder itself.
*/
#pragma once

#include <stdbool.h>
#include <stdint.h>

/*  Opens the folder that contains the file `path`, which is relative to the open folder dir.
    *ret_name gets the last part of path. With create, makes missing folders. Returns a descriptor
    that the caller closes, or -1 with errno; ENOTDIR or ELOOP: a part of the path is a file or a
    link. */
int beneath_open_parent (int dir, const char *path, bool create, const char **ret_name);

/*  Sets when an entry of an open folder was changed, in ms since 1970; 0 leaves it. Follows no link.
    Returns -1 with errno. */
int beneath_set_time (int folder, const char *name, int64_t mtime_ms);
