/*  view - a list of the files that a task sees */
#include "actors/executor/sandbox/view.h"

#include <glob.h>
#include <mntent.h>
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

char *path_expand_home (const char *path, arena_t *arena)
{
    const char *home = getenv ("HOME");
    const bool expands = home && *path == '~' && (!path[1] || strchr ("/:", path[1]));
    return arena_printf (arena, "%s%s", expands ? home : "", path + expands);
}

const char *view_why_name (view_why_t why)
{
    static const char *const names[] = {"system", "private", "share", "setting",
                                        "Nexus",  "Python",  "images"};
    return names[why];
}

void view_put (view_t *self, view_kind_t kind, const char *source, const char *path)
{
    size_t at = self->entries.count;
    while (at && strlen (self->entries.items[at - 1].path) > strlen (path))
        at--;
    *array_insert (&self->entries, at) = (view_entry_t){kind, source, path, self->why, false};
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
        view_put (self, VIEW_ALIAS, source, arena_strdup (self->arena, path));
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

static const view_entry_t *find_real (const view_t *self, const char *real)
{
    for (size_t i = self->entries.count; i-- > 0;) {
        const view_entry_t *entry = &self->entries.items[i];
        if (entry->kind < VIEW_FOLDER && path_is_within (real, entry->path) &&
            !strcmp (entry->source, entry->path))
            return entry;
    }
    return NULL;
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
    return find_real (self, real);
}

bool view_shows (const view_t *self, const char *path)
{
    const view_entry_t *entry = view_find (self, path);
    return entry && entry->kind != VIEW_HIDDEN;
}

/*  Returns the size of the text, or at most 0 if the task sees no link there. */
static ssize_t read_seen_link (const view_t *self, const char *path, char ret_text[PATH_MAX])
{
    const view_entry_t *entry = find_real (self, path);
    if (entry && entry->kind != VIEW_HIDDEN)
        return readlink (path, ret_text, PATH_MAX);
    for (size_t i = 0; i < self->entries.count; i++)
        if (self->entries.items[i].kind >= VIEW_ALIAS && !strcmp (self->entries.items[i].path, path))
            return snprintf (ret_text, PATH_MAX, "%s", self->entries.items[i].source);
    return 0;
}

const view_entry_t *view_look (const view_t *self, const char *path, char ret_real[PATH_MAX])
{
    char text[PATH_MAX];
    arena_t arena = {.limit = 0};
    int links = *path == '/' ? 0 : LINKS_MAX;
    *ret_real = 0;
    for (size_t size; *(path += strspn (path, "/")) && links < LINKS_MAX; path += size) {
        char *end = strchr (ret_real, 0), *last = strrchr (ret_real, '/');
        size = strcspn (path, "/");
        if (size <= 2 && strspn (path, ".") == size) {
            *(size == 2 && last ? last : end) = 0;
            continue;
        }
        const size_t room = PATH_MAX - (size_t)(end - ret_real);
        if ((size_t)snprintf (end, room, "/%.*s", (int)size, path) >= room)
            links = LINKS_MAX;
        const ssize_t length = read_seen_link (self, ret_real, text);
        if (length > 0) {
            path = arena_printf (&arena, "%.*s/%s", (int)length, text, path + size);
            *(*text == '/' ? ret_real : end) = 0;
            size = 0;
            links++;
        }
    }
    arena_reset (&arena);
    return links < LINKS_MAX ? find_real (self, ret_real) : NULL;
}

/*  Landlock cannot take back the rights of a folder above. */
static bool is_below_writable (const view_t *self, const char *path)
{
    for (size_t i = 0; i < self->entries.count; i++)
        if (self->entries.items[i].kind == VIEW_WRITE &&
            path_is_beneath (path, self->entries.items[i].path))
            return true;
    return false;
}

bool view_mark_automounted (view_t *self, const char *mounts)
{
    char line[3 * PATH_MAX];
    struct mntent mount;
    bool any = false;
    FILE *file = setmntent (mounts, "re");
    while (file && getmntent_r (file, &mount, line, sizeof (line)))
        for (size_t i = 0; !strcmp (mount.mnt_type, "autofs") && i < self->entries.count; i++) {
            view_entry_t *entry = &self->entries.items[i];
            const bool is_key = path_is_beneath (entry->source, mount.mnt_dir) &&
                                !strchr (entry->source + strlen (mount.mnt_dir) + 1, '/');
            if (entry->kind == VIEW_READ &&
                (is_key || path_is_within (mount.mnt_dir, entry->source)) &&
                !is_below_writable (self, entry->path))
                any = entry->is_automounted = true;
        }
    if (file)
        endmntent (file);
    return any;
}
