/*  image_files - what a task needs to know about the files of its image

    An image is not trusted, so none of its links leads out of it here.
*/
#pragma once

#include "actors/executor/sandbox/view.h"

/*  Each may be NULL. */
typedef struct {
    const char *user_base;   /* has packages from `pip install --user` */
    const char *cuda_compat; /* has a libcuda that is newer than the one in the view */
    bool has_nccl_conf;
} image_facts_t;

/*  image: an entry of the cache. The texts are in the view's arena. */
image_facts_t image_files_inspect (const char *image, const view_t *view);

/*  Words to put before a folder cuda_compat and a command. They run the command with the driver in that
    folder if it works, which only some GPUs and kernel modules permit. */
enum { IMAGE_COMPAT_WORDS = 3 };
extern const char *const image_compat_words[IMAGE_COMPAT_WORDS];

/*  Lets the owner of an unpacked image write in all its folders, so that `rm -r` can delete it. */
void image_files_unlock (const char *rootfs);
