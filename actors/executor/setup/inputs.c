/*  inputs - finds out which files a set-up depends on */
#include "actors/executor/setup/inputs.h"

#include "actors/executor/setup/copy.h"
#include "actors/executor/setup/manifest.h"
#include "storage/file_error.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/inotify.h>
#include <unistd.h>

enum {
    NAMED_BYTES_MAX = 16 << 20, /* a larger file is no script, and is read at each start */
    SCRIPT_BYTES_MAX = 65536    /* that are searched for names of files */
};

static int compare_paths (const void *a, const void *b)
{
    return strcmp (((const input_t *)a)->path, ((const input_t *)b)->path);
}

static input_t *find_file (const inputs_t *self, const char *path)
{
    return self->files.count ? bsearch (&(input_t){.path = path}, self->files.items,
                                        self->files.count, sizeof (input_t), compare_paths)
                             : NULL;
}

static bool is_unchanged (const input_t *input, const char *path)
{
    struct stat now;
    const struct stat *before = &input->before;
    return !lstat (path, &now) && now.st_mode == before->st_mode && now.st_ino == before->st_ino &&
           now.st_size == before->st_size && now.st_mtim.tv_sec == before->st_mtim.tv_sec &&
           now.st_mtim.tv_nsec == before->st_mtim.tv_nsec;
}

static const char *in_work (const inputs_t *self, const char *path)
{
    return arena_printf (self->arena, "%s/%s", self->work, path);
}

/*  ---- the words of the command --------------------------------------------------------------- */

void inputs_init (inputs_t *self, const record_strings_t *command, arena_t *arena)
{
    *self = (inputs_t){.arena = arena, .events = -1};
    for (size_t i = 0; i < command->count; i++) {
        char *rest = arena_strdup (arena, command->items[i]);
        for (const char *word; (word = strsep (&rest, " \t\n\"'=;&|<>()"));) {
            input_t input = {.path = word + (strncmp (word, "./", 2) ? 0 : 2)};
            if (lstat (input.path, &input.before))
                input.before.st_mode = 0;
            if (*input.path)
                *array_add (&self->named) = input;
        }
    }
}

void inputs_free (inputs_t *self)
{
    array_free (&self->files);
    array_free (&self->named);
    array_free (&self->watched);
    if (self->events >= 0)
        close (self->events);
}

static bool may_be_script (const input_t *input)
{
    return S_ISREG (input->before.st_mode) && input->before.st_size &&
           input->before.st_size <= NAMED_BYTES_MAX;
}

void inputs_describe_named (const inputs_t *self, buffer_t *out)
{
    for (size_t i = 0; i < self->named.count; i++)
        if (*self->named.items[i].path != '/' && may_be_script (&self->named.items[i]))
            manifest_add (out, self->named.items[i].path);
}

static bool is_named (const inputs_t *self, const char *path)
{
    for (size_t i = 0; i < self->named.count; i++)
        if (!strcmp (self->named.items[i].path, path))
            return true;
    return false;
}

/*  ---- before --------------------------------------------------------------------------------- */

typedef struct {
    inputs_t *inputs;
    const char *dir;
    nexus_error_t *error;
} filling_t;

static int add_file (void *argument, const tree_entry_t *entry)
{
    const filling_t *filling = argument;
    inputs_t *self = filling->inputs;
    input_t input = {.path = arena_strdup (self->arena, entry->path), .before = *entry->status};
    if (!self->work) {
        *array_add (&self->files) = input;
        return TREE_SKIP;
    }
    /*  A link to an environment is from an earlier set-up. */
    if (manifest_ignores (entry->path) ||
        (S_ISLNK (entry->status->st_mode) && !faccessat (entry->dir, entry->name, F_OK, 0) &&
         copy_is_environment (entry->dir, entry->name)))
        return TREE_SKIP;
    const char *path = in_work (self, entry->path);
    if (copy_entry (entry, path, filling->dir, self->work, filling->error))
        return -1;
    if (!lstat (path, &input.before))
        *array_add (&self->files) = input;
    return 0;
}

static void stop_watching (inputs_t *self)
{
    close (self->events);
    self->events = -1;
}

static void watch_folders (inputs_t *self)
{
    const uint32_t mask = IN_OPEN | IN_ACCESS | IN_ATTRIB;
    self->events = inotify_init1 (IN_NONBLOCK | IN_CLOEXEC);
    for (size_t i = 0; self->events >= 0 && i < self->files.count; i++) {
        const input_t *input = &self->files.items[i];
        if (!S_ISDIR (input->before.st_mode))
            continue;
        int watch = inotify_add_watch (self->events, in_work (self, input->path), mask);
        if (watch < 0) {
            stop_watching (self);
            return;
        }
        array_extend (&self->watched, (size_t)watch + 1);
        self->watched.items[watch] = input->path;
    }
}

int inputs_begin (inputs_t *self, const char *work, nexus_error_t *error)
{
    char dir[PATH_MAX];
    filling_t filling = {self, dir, error};
    self->work = work;
    if (!getcwd (dir, sizeof (dir)) || (work && mkdir (work, 0755)))
        return file_error (work ? work : ".", "make the folder of the set-up", errno, error);
    *array_add (&self->files) = (input_t){.path = ".", .before.st_mode = S_IFDIR};
    if (tree_walk (".", add_file, &filling, error))
        return -1;
    qsort (self->files.items, self->files.count, sizeof (input_t), compare_paths);
    if (work)
        watch_folders (self);
    return 0;
}

/*  ---- meanwhile ------------------------------------------------------------------------------ */

static void take_event (inputs_t *self, const struct inotify_event *event)
{
    char path[2 * PATH_MAX];
    if (event->wd < 0 || (size_t)event->wd >= self->watched.count)
        return;
    const char *folder = self->watched.items[event->wd];
    /*  Programs also open a folder just to reach its files. */
    if (!folder ||
        (event->mask & IN_ISDIR ? event->len || !(event->mask & IN_ACCESS) : !event->len))
        return;
    snprintf (path, sizeof (path), "%s/%s", folder, event->len ? event->name : "");
    input_t *input = find_file (self, !event->len ? folder : path + (strcmp (folder, ".") ? 0 : 2));
    if (input)
        input->used = true;
}

void inputs_take_events (inputs_t *self)
{
    _Alignas(struct inotify_event) char bytes[65536];
    for (ssize_t size;
         self->events >= 0 && (size = read (self->events, bytes, sizeof (bytes))) > 0;)
        for (ssize_t at = 0; at < size && self->events >= 0;) {
            const struct inotify_event *event = (const void *)(bytes + at);
            at += (ssize_t)(sizeof (*event) + event->len);
            if (event->mask & IN_Q_OVERFLOW)
                stop_watching (self);
            else
                take_event (self, event);
        }
}

/*  ---- after ---------------------------------------------------------------------------------- */

typedef struct {
    const inputs_t *inputs;
    buffer_t *manifest;
    const char *environment;
} ending_t;

/*  A job that brings a file with the name of a result needs its own set-up. In a workdir, results must
    still be there. */
static int add_result (void *argument, const tree_entry_t *entry)
{
    ending_t *ending = argument;
    const inputs_t *self = ending->inputs;
    bool known = find_file (self, entry->path);
    if (!strchr (entry->path, '/') && (!known || is_named (self, entry->path)) &&
        copy_is_environment (entry->dir, entry->name) &&
        (!ending->environment || strcmp (entry->path, ending->environment) < 0))
        ending->environment = arena_strdup (self->arena, entry->path);
    if (!known && !manifest_ignores (entry->path))
        (self->work ? manifest_add : manifest_add_existing) (ending->manifest, entry->path);
    return known && self->work ? 0 : TREE_SKIP;
}

/*  Appends the words of the command, and the start of each script that it names. */
static void read_command (const inputs_t *self, buffer_t *text)
{
    for (size_t i = 0; i < self->named.count; i++) {
        const input_t *word = &self->named.items[i];
        buffer_printf (text, "%s\n", word->path);
        int fd = may_be_script (word) ? open (word->path, O_RDONLY | O_CLOEXEC) : -1;
        if (fd < 0)
            continue;
        uint8_t *room = buffer_reserve (text, SCRIPT_BYTES_MAX);
        ssize_t size = room ? read (fd, room, SCRIPT_BYTES_MAX) : 0;
        text->size += size > 0 ? (size_t)size : 0;
        close (fd);
    }
}

/*  Returns true if the text contains each name of the path. */
static bool is_mentioned (const buffer_t *text, const char *path)
{
    for (size_t size; *path; path += size + (path[size] == '/')) {
        size = strcspn (path, "/");
        if (!text->size || !memmem (text->data, text->size, path, size))
            return false;
    }
    return true;
}

/*  Goes backwards, so that a folder comes after its content. A test for existence causes no event.
    After `[ -e data ] || download`, the results suit no job that lacks data. */
static void remove_copies (const inputs_t *self, bool all_count, buffer_t *manifest)
{
    buffer_t command = {0};
    read_command (self, &command);
    for (size_t i = self->files.count; i-- > 0;) {
        const input_t *input = &self->files.items[i];
        const char *path = in_work (self, input->path);
        bool folder = S_ISDIR (input->before.st_mode);
        bool same = folder ? !access (path, F_OK) : is_unchanged (input, path);
        /*  To follow a link causes no event for it, and to make a hard link none in its folder. */
        struct stat now;
        bool linked = !folder && !lstat (path, &now) && (S_ISLNK (now.st_mode) || now.st_nlink > 1);
        if (all_count || input->used || !same || linked)
            manifest_add (manifest, input->path);
        else if (is_mentioned (&command, input->path))
            manifest_add_existing (manifest, input->path);
        if (same && strcmp (input->path, "."))
            remove (path);
    }
    buffer_free (&command);
}

const char *inputs_end (inputs_t *self, buffer_t *manifest)
{
    ending_t ending = {.inputs = self, .manifest = manifest};
    inputs_take_events (self);
    bool all_count = self->events < 0;
    tree_walk (self->work ? self->work : ".", add_result, &ending, NULL);
    if (self->work)
        remove_copies (self, all_count, manifest);
    else if (ending.environment)
        manifest_add_existing (manifest, ending.environment);
    for (size_t i = 0; i < self->named.count; i++) {
        const input_t *input = &self->named.items[i];
        bool absolute = *input->path == '/';
        if ((absolute || !self->work) && may_be_script (input) && is_unchanged (input, input->path))
            manifest_add (manifest, input->path);
        else if (!absolute && !self->work && !access (input->path, F_OK))
            manifest_add_existing (manifest, input->path);
    }
    return ending.environment;
}
