/*  task_options - the options with which the owner of a machine limits the jobs on it */
#include "cli/setup/task_options.h"

#include "actors/executor/sandbox/view.h"

#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SHARES_MAX = 64, USERS_MAX = 256 }; /* as in tasks_config */

static bool cut_ending (char *text, const char *ending)
{
    const size_t size = strlen (text), length = strlen (ending);
    if (size <= length || strcmp (text + size - length, ending) != 0)
        return false;
    text[size - length] = 0;
    return true;
}

/*  Returns an absolute path without ".", ".." and double slashes. It keeps the links after the last "..",
    because jobs know the folder by that name. */
static char *make_plain (const char *path, arena_t *arena)
{
    char real[PATH_MAX], *here = *path == '/' ? NULL : get_current_dir_name ();
    char *rest = arena_printf (arena, "%s/%s", here ? here : "", path), *plain = NULL;
    free (here);
    for (const char *name; (name = strsep (&rest, "/"));) {
        if (*name && strcmp (name, ".") != 0)
            plain = arena_printf (arena, "%s/%s", plain ? plain : "", name);
        if (!strcmp (name, "..") && realpath (plain, real))
            plain = strcmp (real, "/") != 0 ? arena_strdup (arena, real) : NULL;
    }
    return plain ? plain : arena_strdup (arena, "/");
}

static int read_share (const char *text, arena_t *arena, const char **ret_share,
                       nexus_error_t *error)
{
    char real[PATH_MAX], *path = path_expand_home (text, arena);
    const bool writes = !cut_ending (path, ":ro") && cut_ending (path, ":rw");
    if (!realpath (path, real))
        return nexus_error_set (error, errno == ENOENT ? NEXUS_NOT_FOUND : NEXUS_IO,
                                "--share: cannot use %.300s: %s. Name a folder or file of this machine, as "
                                "PATH or PATH:rw",
                                path, strerror (errno));
    path = make_plain (path, arena);
    if (!writes && cut_ending (path, ":rw"))
        return nexus_error_set (
            error, NEXUS_INVALID,
            "--share: the name %.300s:rw would mean that jobs may write; rename it", path);
    *ret_share = arena_printf (arena, "%s%s", path, writes ? ":rw" : "");
    return 0;
}

int task_options_read_isolation (const options_t *options, arena_t *arena, tasks_config_t *tasks,
                                 nexus_error_t *error)
{
    record_strings_t share = {arena_alloc (arena, SHARES_MAX * sizeof (*share.items)), 0};
    const char *text;
    for (size_t i = 0; (text = options_repeated (options, "share", i)); i++) {
        if (share.count == SHARES_MAX)
            return nexus_error_set (error, NEXUS_INVALID, "--share: expected up to %d folders",
                                    SHARES_MAX);
        if (*text && read_share (text, arena, &share.items[share.count++], error))
            return -1;
    }
    if (options_text (options, "share"))
        tasks->share = share;
    tasks->isolate |= options_flag (options, "isolate");
    return 0;
}

static int add_users (record_strings_t *users, const char *list, arena_t *arena,
                      nexus_error_t *error)
{
    for (char *rest = arena_strdup (arena, list), *name; (name = strsep (&rest, ","));) {
        name += strspn (name, " ");
        if (!*name || users->count == USERS_MAX)
            return nexus_error_set (
                error, NEXUS_INVALID,
                "--users: expected up to %d names, separated by commas; found \"%.80s\"", USERS_MAX,
                list);
        users->items[users->count++] = name;
    }
    return 0;
}

int task_options_read (const options_t *options, arena_t *arena, tasks_config_t *tasks,
                       nexus_error_t *error)
{
    record_strings_t users = {arena_alloc (arena, USERS_MAX * sizeof (*users.items)), 0};
    const char *list;
    for (size_t i = 0; (list = options_repeated (options, "users", i)); i++)
        if (*list && add_users (&users, list, arena, error))
            return -1;
    if (task_options_read_isolation (options, arena, tasks, error))
        return -1;
    if (options_text (options, "users"))
        tasks->users = users;
    tasks->limit_cpu |= options_flag (options, "limit-cpu");
    tasks->no_exec |= options_flag (options, "no-exec");
    tasks->no_forward |= options_flag (options, "no-forward");
    tasks->allow_unprotected |= options_flag (options, "allow-unprotected");
    return 0;
}
