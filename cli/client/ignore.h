/*  ignore - which files stay behind when a folder travels with a job

    A file .nexusignore has one pattern in each line, as .gitignore has. It applies to the folder
    that contains it, and to all folders below.

        *.log           names, at any depth
        /data           a leading or inner slash: a path from the folder of the .nexusignore
        build/          a slash at the end: only folders
        docs/ ** /tmp   (without spaces) two stars: any number of folders
        !keep.log       travels, although an earlier pattern matches
        # comment

    The last pattern that matches decides, and a deeper .nexusignore decides before a higher one.
    Nothing inside a folder that stays behind can travel. The same code reads .gitignore.
*/
#pragma once

#include "runtime/arena.h"
#include "runtime/array.h"

#include <stdbool.h>

#define IGNORE_FILE     ".nexusignore"
#define GIT_IGNORE_FILE ".gitignore"

typedef struct {
    const char *pattern;
    bool keeps;       /* it began with ! */
    bool folder_only; /* it ended with / */
    bool is_path;     /* it has a slash: compare the path, not only the last name */
} ignore_rule_t;

/*  The rules of one folder. */
typedef struct ignore {
    const struct ignore *above; /* the rules of the folder above; or NULL */
    size_t folder_size;         /* length of the folder's path, with the slash */
    char *text;
    ARRAY (ignore_rule_t) rules;
} ignore_t;

/*  Returns the text of a file of rules without a byte order mark; "" if there is no such file. Free
    it. Returns NULL with the reason in *ret_problem. */
char *ignore_read (const char *path, const char **ret_problem);

/*  Returns the path of the file whose rules git applies in all repositories of this user. It may not exist. */
const char *ignore_find_global (arena_t *arena);

/*  Creates the rules of a folder from the text of its .nexusignore. folder_size is the length of
    the folder's path, including a slash at the end. above must outlive the result. */
ignore_t *ignore_new (const char *text, size_t folder_size, const ignore_t *above);
void ignore_destroy (ignore_t **self_p);

/*  Returns the rule that decides about a path, or NULL. */
const ignore_rule_t *ignore_find (const ignore_t *self, const char *path, bool is_folder);
/*  Returns whether this path stays behind. It begins with the paths of all folders whose rules are
    used. */
bool ignore_matches (const ignore_t *self, const char *path, bool is_folder);
