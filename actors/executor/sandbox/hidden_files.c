/*  hidden_files - the files of nodes, which no task may see */
#include "actors/executor/sandbox/hidden_files.h"

#include "actors/executor/sandbox/view.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

/*  ---- what is hidden -------------------------------------------------------------------- */

static int hide (hidden_files_t *self, const char *path, nexus_error_t *error)
{
    char real[PATH_MAX];
    if (!path || !*path || (!realpath (path, real) && *path != '/'))
        return 0;
    if (access (path, F_OK)) /* the file may exist when the next task starts */
        snprintf (real, sizeof (real), "%s", path);
    if (!strcmp (real, "/"))
        return nexus_error_set (error, NEXUS_INVALID,
                                "tasks.hide: %s is the root directory: name directories in it",
                                path);
    for (size_t i = 0; i < self->hidden_count; i++)
        if (!strcmp (real, self->hidden[i]) || path_is_beneath (real, self->hidden[i]))
            return 0;
    for (size_t i = 0; i < self->hidden_count;)
        if (path_is_beneath (self->hidden[i], real))
            self->hidden[i] = self->hidden[--self->hidden_count];
        else
            i++;
    self->hidden[self->hidden_count++] = arena_strdup (&self->arena, real);
    return 0;
}

int hidden_files_init (hidden_files_t *self, const char *dir, const char *token,
                       const record_strings_t *configured, nexus_error_t *error)
{
    const char *home = getenv ("HOME");
    char real[PATH_MAX];
    arena_init (&self->arena, 0, NULL, 0);
    if (!realpath (dir, real))
        return nexus_error_set (error, NEXUS_IO, "cannot open the worker's directory %s: %s", dir,
                                strerror (errno));
    self->real_dir = arena_strdup (&self->arena, real);
    if (hide (self, real, error) || hide (self, token, error) || hide (self, "/etc/nexus", error) ||
        hide (self, arena_printf (&self->arena, "%s/.config/nexus", home ? home : "/root"),
              error) ||
        hide (self, arena_printf (&self->arena, "%s/.local/share/nexus", home ? home : "/root"),
              error))
        return -1;
    for (size_t i = 0; i < configured->count; i++)
        if (hide (self, path_expand_home (configured->items[i], &self->arena), error))
            return -1;
    return 0;
}

void hidden_files_make_missing (hidden_files_t *self)
{
    static const char *const folders[] = {".config", ".config/nexus", ".local", ".local/share",
                                          ".local/share/nexus"};
    const char *home = getenv ("HOME");
    struct stat status;
    if (home && !stat (home, &status) && status.st_uid == geteuid ())
        for (size_t i = 0; i < sizeof (folders) / sizeof (*folders); i++)
            mkdir (arena_printf (&self->arena, "%s/%s", home, folders[i]), 0700);
}

void hidden_files_clear (hidden_files_t *self)
{
    arena_reset (&self->arena);
}

/*  ---- for Landlock ---------------------------------------------------------------------- */

static bool tasks_create_files_in (const char *directory)
{
    const char *home = getenv ("HOME");
    struct stat status;
    if (geteuid ())
        return !access (directory, W_OK);
    return stat (directory, &status) || (status.st_mode & S_IWOTH) ||
           (home && !strcmp (home, directory));
}

bool hidden_files_suit_landlock (const hidden_files_t *self)
{
    for (size_t i = 0; i < self->hidden_count; i++) {
        char above[PATH_MAX];
        snprintf (above, sizeof (above), "%s", self->hidden[i]);
        if (access (above, F_OK))
            continue;
        for (char *slash; (slash = strrchr (above, '/'));) {
            *slash = 0;
            if (tasks_create_files_in (*above ? above : "/"))
                return false;
        }
    }
    return true;
}
