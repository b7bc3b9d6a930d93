/*  view - a list of the files that a task sees

    mounts.h makes a root directory of it, and landlock.h a set of rules. The deepest entry above a path
    decides about it. What has no entry is not shown.
*/
#pragma once

#include "runtime/arena.h"
#include "runtime/array.h"

#include <limits.h>

typedef enum {
    VIEW_HIDDEN,
    VIEW_READ,
    VIEW_WRITE,
    VIEW_UNLISTED, /* as VIEW_WRITE, but Landlock does not let the task list it */
    VIEW_FOLDER,   /* an empty one; this and the next kinds decide nothing */
    VIEW_LISTED,   /* as VIEW_FOLDER, and Landlock lets the task list it */
    VIEW_ALIAS,    /* a link in an image, which may have a folder of its own there */
    VIEW_LINK
} view_kind_t;

typedef enum {
    VIEW_FOR_SYSTEM,
    VIEW_FOR_OWNER, /* it is hidden */
    VIEW_FOR_SHARE,
    VIEW_FOR_SETTING,
    VIEW_FOR_NEXUS,
    VIEW_FOR_PYTHON,
    VIEW_FOR_IMAGES
} view_why_t;
const char *view_why_name (view_why_t why);

typedef struct {
    view_kind_t kind;
    const char *source; /* on the machine, without symbolic links; of a link: its text */
    const char *path;   /* for the task */
    view_why_t why;
    bool is_automounted; /* it is read-only, and needs the mounts that the machine makes later */
} view_entry_t;

/*  Set arena and is_image, and all else to zero. */
typedef struct {
    arena_t *arena; /* for the texts; it has no limit */
    bool is_image;  /* the root has folders of its own, where the machine may have links */
    ARRAY (view_entry_t) entries; /* a folder comes before its content */
    view_why_t why;               /* for the next entries */
    bool lacks_tmp, is_noexec;    /* the task has no /tmp; it can run none of its own files */
} view_t;

/*  Adds an entry as it is. The texts are borrowed. */
void view_put (view_t *self, view_kind_t kind, const char *source, const char *path);
/*  Adds a file or folder of the machine with the links that lead to it, if it exists. */
void view_add (view_t *self, view_kind_t kind, const char *path);
/*  Adds each path that matches a pattern of glob(3). With folder, they appear there under their names. */
void view_add_matches (view_t *self, view_kind_t kind, const char *pattern, const char *folder);

/*  Returns the entry that decides about an absolute path of the machine, or NULL. It need not exist. */
const view_entry_t *view_find (const view_t *self, const char *path);
bool view_shows (const view_t *self, const char *path);
/*  As view_find, for a path that a job has named: the result depends on no file that the view lacks.
    ret_real gets the path without the links that the task sees. */
const view_entry_t *view_look (const view_t *self, const char *path, char ret_real[PATH_MAX]);

/*  Sets is_automounted in the entries, and returns whether it is true in one. mounts: a file in the form
    of fstab. */
bool view_mark_automounted (view_t *self, const char *mounts);

/*  Returns a copy in which HOME stands for a ~ at the beginning. */
char *path_expand_home (const char *path, arena_t *arena);
/*  These take absolute paths that do not end with a slash. The second one also accepts equal ones. */
bool path_is_beneath (const char *path, const char *directory);
bool path_is_within (const char *path, const char *directory);
