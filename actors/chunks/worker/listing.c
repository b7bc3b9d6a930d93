/*  listing - lists what patterns mean in a directory that belongs to a task */
#include "actors/chunks/worker/listing.h"

#include "storage/beneath.h"
#include "storage/credentials.h"
#include "storage/tree.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

enum {
    LIST_BYTES_MAX = BUNDLE_LIST_BYTES_MAX, /* a task can create millions of files */
    SHOWN_MAX = 80,                         /* bytes of a path in a message */
    NAMED_MAX = 130                         /* bytes of a message before "and N more" */
};

typedef struct {
    const record_strings_t *patterns;
    bool *matched;
    char root[PATH_MAX];
    arena_t *arena;
    bundle_entries_t *entries;
    size_t bytes; /* of the list */
    nexus_error_t *error;
    const char *own;  /* the pattern of the files of Nexus, and of the settings of programs */
    int64_t since_ms; /* older files were not written by the program */
} search_t;

/*  ---- patterns ------------------------------------------------------------------------------ */

size_t listing_match (const char *pattern, const char *path)
{
    char part[BUNDLE_PATH_MAX + 1], plain[BUNDLE_PATH_MAX + 1];
    size_t size = strlen (pattern);
    while (size > 1 && pattern[size - 1] == '/')
        size--;
    snprintf (plain, sizeof (plain), "%.*s", (int)size, pattern);
    for (const char *end = path; *end; end += *end == '/') {
        end += strcspn (end, "/");
        snprintf (part, sizeof (part), "%.*s", (int)(end - path), path);
        if (!fnmatch (plain, part, FNM_PATHNAME))
            return (size_t)(end - path);
    }
    return 0;
}

/*  Returns true if a pattern can mean something below this folder or link. */
static bool is_on_the_way (const char *pattern, const char *path)
{
    char part[BUNDLE_PATH_MAX + 1];
    for (const char *slash = strchr (pattern, '/'); slash; slash = strchr (slash + 1, '/')) {
        snprintf (part, sizeof (part), "%.*s", (int)(slash - pattern), pattern);
        if (!fnmatch (part, path, FNM_PATHNAME))
            return true;
    }
    return false;
}

bool listing_reaches (const record_strings_t *patterns, const char *path)
{
    for (size_t i = 0; i < patterns->count; i++)
        if (listing_match (patterns->items[i], path) || is_on_the_way (patterns->items[i], path))
            return true;
    return false;
}

/*  ---- reading ------------------------------------------------------------------------------- */

/*  Returns a path that a bundle accepts, to name a file whose own path it does not. */
static const char *make_printable (const char *path, arena_t *arena)
{
    char *copy = arena_strndup (arena, path, strnlen (path, SHOWN_MAX));
    for (char *at = copy; *at; at++)
        if ((unsigned char)*at < ' ' || (unsigned char)*at > '~')
            *at = '?';
    return strlen (path) > SHOWN_MAX ? arena_printf (arena, "%s...", copy) : copy;
}

static bool is_too_deep (const char *path)
{
    size_t depth = 0;
    for (; *path; path++)
        depth += *path == '/';
    return depth >= TREE_DEPTH_MAX;
}

static int64_t read_mtime_ms (const struct stat *status)
{
    return (status->st_mtim.tv_sec * INT64_C (1000)) + (status->st_mtim.tv_nsec / 1000000);
}

static bundle_file_t describe (const search_t *self, const tree_entry_t *entry)
{
    const struct stat *status = entry->status;
    bundle_file_t file = {.path = arena_strdup (self->arena, entry->path),
                          .mode = status->st_mode & 0777,
                          .mtime_ms = read_mtime_ms (status),
                          .kind = BUNDLE_LEFT_OUT};
    if (bundle_path_check (entry->path, NULL)) {
        file.path = make_printable (entry->path, self->arena);
        file.text = "its name is too long or not UTF-8 text";
    } else if (S_ISLNK (status->st_mode)) {
        file.text = bundle_read_link (entry->dir, entry->name, file.path, self->root, self->arena);
        file.kind = file.text ? BUNDLE_LINK : BUNDLE_LEFT_OUT;
        file.text = file.text ? file.text : "a link that leads out of the working directory";
    } else if (!S_ISREG (status->st_mode) && !S_ISDIR (status->st_mode))
        file.text = "not a regular file";
    else if (faccessat (entry->dir, entry->name, R_OK, AT_EACCESS) && errno == EACCES)
        file.text = "no permission to read it";
    else if (S_ISREG (status->st_mode)) {
        file.kind = BUNDLE_REGULAR;
        file.size = (uint64_t)status->st_size;
    } else if (is_too_deep (entry->path))
        file.text = "too many folders in each other";
    else
        file.kind = BUNDLE_FOLDER;
    return file;
}

static int add (search_t *self, const bundle_file_t *file)
{
    self->bytes += sizeof (*file) + strlen (file->path) + 1;
    self->bytes += file->kind == BUNDLE_LINK ? strlen (file->text) : 0;
    if (self->bytes > LIST_BYTES_MAX)
        return nexus_error_set (self->error, NEXUS_EXHAUSTED,
                                "more than %zu files were named: name fewer, or delete old ones",
                                self->entries->count);
    *array_add (self->entries) = *file;
    return file->kind == BUNDLE_FOLDER ? 0 : TREE_SKIP;
}

static int visit (void *context, const tree_entry_t *entry)
{
    search_t *self = context;
    bool chosen = !self->patterns->count, passed = false;
    bool is_hidden = !strcmp (entry->path, SET_ASIDE) || !strcmp (entry->path, GROUP_FOLDER);
    for (size_t i = 0; i < self->patterns->count; i++) {
        if (is_hidden && !strstr (self->patterns->items[i], entry->path))
            continue;
        bool matches = listing_match (self->patterns->items[i], entry->path);
        if (matches && self->matched)
            self->matched[i] = true;
        chosen |= matches;
        passed |= is_on_the_way (self->patterns->items[i], entry->path);
    }
    if (!chosen)
        return passed ? 0 : TREE_SKIP;
    const bundle_file_t file = describe (self, entry);
    return add (self, &file);
}

static bool is_cache (const tree_entry_t *entry)
{
    static const char names[] = "@(__pycache__|.cache|.git|.triton|.nv|torchinductor_*|*.egg-info)";
    static const char *const signs[] = {"CACHEDIR.TAG", "pyvenv.cfg", "conda-meta"};
    char path[PATH_MAX];
    for (size_t i = 0; i < sizeof (signs) / sizeof (*signs); i++) {
        (void)snprintf (path, sizeof (path), "%s/%s", entry->name, signs[i]);
        if (!faccessat (entry->dir, path, F_OK, AT_SYMLINK_NOFOLLOW))
            return true;
    }
    return !fnmatch (names, entry->name, FNM_EXTMATCH);
}

static int visit_written (void *context, const tree_entry_t *entry)
{
    search_t *self = context;
    const mode_t mode = entry->status->st_mode;
    if (!fnmatch (self->own, entry->path, FNM_EXTMATCH | FNM_PATHNAME))
        return TREE_SKIP;
    if (S_ISDIR (mode) && is_cache (entry))
        return TREE_SKIP;
    bool chosen = read_mtime_ms (entry->status) >= self->since_ms;
    for (size_t i = 0; !chosen && i < self->patterns->count; i++)
        chosen = listing_match (self->patterns->items[i], entry->path) > 0;
    if ((!chosen && !S_ISDIR (mode)) || credentials_are_in (entry->dir, entry->name, entry->status))
        return TREE_SKIP;
    const bundle_file_t file = describe (self, entry);
    if (file.kind == BUNDLE_FOLDER)
        return 0;
    return file.kind == BUNDLE_LINK || S_ISREG (mode) || S_ISDIR (mode) ? add (self, &file) : TREE_SKIP;
}

static int walk (search_t *self, const char *dir, int (*visitor) (void *, const tree_entry_t *))
{
    /*  An empty directory is deleted when its rank has ended. */
    if (!realpath (dir, self->root) && errno == ENOENT)
        return 0;
    if (tree_walk (dir, visitor, self, self->error))
        return -1;
    bundle_entries_sort (self->entries);
    return 0;
}

int listing_read (const char *dir, const record_strings_t *patterns, bool *matched, arena_t *arena,
                  bundle_entries_t *entries, nexus_error_t *error)
{
    search_t search = {.patterns = patterns, .arena = arena, .entries = entries, .error = error};
    search.matched = matched;
    return walk (&search, dir, visit);
}

int listing_read_written (const char *dir, const record_strings_t *patterns, const char *job_id,
                          int64_t since_ms, arena_t *arena, bundle_entries_t *entries,
                          nexus_error_t *error)
{
    search_t search = {.patterns = patterns,
                       .arena = arena,
                       .entries = entries,
                       .error = error,
                       .since_ms = since_ms,
                       .own = arena_printf (arena,
                                            "@(.*|task.[0-9]*.????????????????.yaml*|@(state|"
                                            "history|trained|disagreement|ended-at-*|spike of *)-%s*)",
                                            job_id)};
    char path[PATH_MAX];
    struct stat prepared;
    (void)snprintf (path, sizeof (path), "%s/" PREPARED_FILE, dir);
    if (!lstat (path, &prepared) && read_mtime_ms (&prepared) > since_ms)
        search.since_ms = read_mtime_ms (&prepared);
    return walk (&search, dir, visit_written);
}

int listing_open (const char *dir, const char *path)
{
    const char *name;
    int folder = open (dir, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    int parent = folder < 0 ? -1 : beneath_open_parent (folder, path, false, &name);
    int fd =
        parent < 0 ? -1 : openat (parent, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    int code = errno;
    if (folder >= 0)
        close (folder);
    if (parent >= 0)
        close (parent);
    errno = code;
    return fd;
}

/*  ---- messages ------------------------------------------------------------------------------ */

const char *listing_name_left_out (const bundle_entries_t *entries, arena_t *arena)
{
    const char *text = "", *why = NULL;
    size_t more = 0;
    for (size_t i = 0; i < entries->count; i++) {
        const bundle_file_t *entry = &entries->items[i];
        if (entry->kind != BUNDLE_LEFT_OUT && entry->kind != BUNDLE_INCOMPLETE)
            continue;
        const char *path =
            strlen (entry->path) > SHOWN_MAX ? make_printable (entry->path, arena) : entry->path;
        const char *longer = more   ? NULL
                             : !why ? path
                             : strcmp (why, entry->text)
                                 ? arena_printf (arena, "%s (%s), %s", text, why, path)
                                 : arena_printf (arena, "%s, %s", text, path);
        if (longer && (!why || strlen (longer) + strlen (entry->text) < NAMED_MAX)) {
            text = longer;
            why = entry->text;
        } else
            more++;
    }
    if (why)
        text = arena_printf (arena, "%s (%s)", text, why);
    return more ? arena_printf (arena, "%s and %zu more", text, more) : text;
}
