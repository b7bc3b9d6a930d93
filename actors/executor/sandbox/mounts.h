/*  mounts - moves a task into a mount namespace that has its view

    Call these in a forked child that may mount. They use system calls only, and return 0 or an errno.
*/
#pragma once

#include "actors/executor/sandbox/view.h"

/*  Keeps the machine's root, which is the view's first entry. Hidden places become empty, except for the entries in them. */
int mounts_hide (const view_t *view);
/*  Makes a read-only root that has only the view and /proc. stage is any empty folder. image is an entry of
    the cache, whose folder rootfs lies below the view; or NULL. */
int mounts_make_root (const view_t *view, const char *stage, const char *image);
