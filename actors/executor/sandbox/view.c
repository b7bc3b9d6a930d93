/*  view - a list of the files that a task sees */
#include "actors/executor/sandbox/view.h"

#include <glob.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

enum { LINKS_MAX = 40 }; /* as in Linux */

bool path_is_beneath (const char *path, const char *directory)
{
    const size_t size = strcmp (directory, "/") ? strlen (directory) : 0;
    return !strncmp (path, directory, size) && path[size] == '/';
}

bool path_is_within (const char *path, const char *directory)
{
    return !strcmp (path, directory) || path_is_beneath (path, directory);
}

void view_put (view_t *self, view_kind_t kind, const char *source, const char *path)
{
    size_t at = self->entries.count;
    while (at && strlen (self->entries.items[at - 1].path) > strlen (path))
        at--;
    *array_insert (&self->entries, at) = (view_entry_t){kind, source, path, false};
}

/*  Follows a path as the kernel does, and adds what it passes. */
static void add_links (view_t *self, const char *rest)
{
    char text[PATH_MAX];
    const char *at = "";
    for (int links = 0; *(rest += strspn (rest, "/")) && links < LINKS_MAX;) {
        const char *name = arena_strndup (self->arena, rest, strcspn (rest, "/"));
        const char *next = arena_printf (self->arena, "%s/%s", at, name);
        const ssize_t size = readlink (next, text, sizeof (text));
        rest += strlen (name);
        if (size > 0) {
            view_put (self, VIEW_LINK, arena_strndup (self->arena, text, (size_t)size), next);
            rest = arena_printf (self->arena, "%.*s/%s", (int)size, text, rest);
            at = *text == '/' ? "" : at;
            links++;
        } else if (strcmp (name, "..") != 0)
            at = strcmp (name, ".") ? next : at;
        else if (*at) {
            view_put (self, VIEW_FOLDER, at, at);
            at = arena_strndup (self->arena, at, (size_t)(strrchr (at, '/') - at));
        }
    }
}

void view_add (view_t *self, view_kind_t kind, const char *path)
{
    char real[PATH_MAX];
    if (!path || *path != '/' || !realpath (path, real))
        return;
    const char *source = arena_strdup (self->arena, real);
    view_put (self, kind, source, source);
    if (!strcmp (path, real))
        return;
    if (self->is_image)
        view_put (self, VIEW_LINK, source, arena_strdup (self->arena, path));
    else
        add_links (self, path);
}

void view_add_matches (view_t *self, view_kind_t kind, const char *pattern, const char *folder)
{
    char real[PATH_MAX];
    glob_t found = {0};
    if (*pattern != '/' || glob (pattern, GLOB_BRACE, NULL, &found))
        return;
    for (char **path = found.gl_pathv; *path; path++)
        if (!folder)
            view_add (self, kind, *path);
        else if (realpath (*path, real))
            view_put (self, kind, arena_strdup (self->arena, real),
                      arena_printf (self->arena, "%s%s", folder, strrchr (*path, '/')));
    globfree (&found);
}

const view_entry_t *view_find (const view_t *self, const char *path)
{
    char existing[PATH_MAX], real[PATH_MAX];
    snprintf (existing, sizeof (existing), "%s", path);
    while (!realpath (*existing ? existing : "/", real)) {
        char *slash = strrchr (existing, '/');
        if (!slash)
            return NULL;
        *slash = 0;
    }
    for (size_t i = self->entries.count; i-- > 0;) {
        const view_entry_t *entry = &self->entries.items[i];
        if (entry->kind < VIEW_FOLDER && path_is_within (real, entry->path) &&
            !strcmp (entry->source, entry->path))
            return entry;
    }
    return NULL;
}

bool view_shows (const view_t *self, const char *path)
{
    const view_entry_t *entry = view_find (self, path);
    return entry && entry->kind != VIEW_HIDDEN;
}
