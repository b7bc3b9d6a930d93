/*  job_files - finds and reads the files that travel with a job */
#include "cli/client/job_files.h"

#include "cli/client/hash_cache.h"
#include "cli/client/ignore.h"
#include "runtime/record/units.h"
#include "storage/credentials.h"

#include <errno.h>
#include <fcntl.h>
#include <fts.h>
#include <inttypes.h>
#include <limits.h>
#include <search.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

enum { PROBLEMS_SHOWN = 3, LARGEST_SHOWN = 3, LEFT_OUT_SHOWN = 8 };

/*  What is never useful in a job. A .nexusignore may contain "!__pycache__". */
static const char always_ignored[] = ".git\n__pycache__\n";
static const char why_keys[] = "keys of a cluster";

typedef struct {
    bundle_file_t entry; /* without chunks; its mode is 0755 or 0644 */
    const char *source;  /* on this machine */
    dev_t device;
    ino_t inode;
} job_file_t;

struct job_files {
    arena_t arena;
    ARRAY (job_file_t) files;
    ARRAY (job_chunk_t) chunks;
    bundle_entries_t left_out;  /* text says why */
    ARRAY (ignore_t *) rules;   /* all that were read */
    ARRAY (const char *) named; /* paths on this machine, from job_files_announce */
    size_t sorted;              /* how many files there were after job_files_close */
    job_chunk_fn *observer;
    void *owner;
};

/*  What applies in a folder of a search. */
typedef struct {
    const ignore_t *own, *git; /* git is NULL if .gitignore does not count */
    size_t files, left_out;    /* how many there were before its content */
} folder_t;

/*  A search of one folder. */
typedef struct {
    job_files_t *files;
    const char *place;  /* where it arrives; "": its files arrive at the top */
    size_t source_size; /* length of its path on this machine */
    const char *real;   /* its real path, with which the rules of git are compared */
    const char *root;   /* the real path of the folder that becomes the working directory; or "" */
    buffer_t problems;
    size_t problem_count;
} search_t;

job_files_t *job_files_new (void)
{
    job_files_t *self = memory_new (sizeof (*self));
    arena_init (&self->arena, 0, NULL, 0);
    return self;
}

void job_files_destroy (job_files_t **self_p)
{
    job_files_t *self = *self_p;
    if (!self)
        return;
    for (size_t i = 0; i < self->rules.count; i++)
        ignore_destroy (&self->rules.items[i]);
    array_free (&self->rules);
    array_free (&self->named);
    array_free (&self->left_out);
    array_free (&self->files);
    array_free (&self->chunks);
    arena_reset (&self->arena);
    free (self);
    *self_p = NULL;
}

/*  ---- places ------------------------------------------------------------------------------ */

/*  Returns whether the files keep their path: it is relative and does not leave its folder. */
static bool is_inside (const char *name)
{
    if (*name == '/')
        return false;
    for (; *name; name += strcspn (name, "/"), name += *name == '/')
        if (strcspn (name, "/") == 2 && !memcmp (name, "..", 2))
            return false;
    return true;
}

/*  Returns a relative path without "." and double slashes. */
static char *clean_path (const char *path)
{
    char *clean = memory_new (strlen (path) + 1), *end = clean;
    for (; *path; path += *path == '/') {
        size_t size = strcspn (path, "/");
        if (size && !(size == 1 && *path == '.')) {
            if (end > clean)
                *end++ = '/';
            memcpy (end, path, size);
            end += size;
        }
        path += size;
    }
    return clean;
}

/*  Returns the path on this machine, without a slash at the end. */
static char *find_source (const char *base, const char *name)
{
    char *clean = is_inside (name) ? clean_path (name) : memory_copy_text (name);
    size_t size = strlen (base) + strlen (clean) + 2;
    char *source = memory_new (size);
    snprintf (source, size, "%s%s%s", *name == '/' ? "" : base, *clean && *name != '/' ? "/" : "",
              clean);
    for (size_t end = strlen (source); end > 1 && source[end - 1] == '/';)
        source[--end] = 0;
    free (clean);
    return source;
}

char *job_files_place (const char *base, const char *name, nexus_error_t *error)
{
    if (is_inside (name))
        return clean_path (name);
    char *source = find_source (base, name), *real = realpath (source, NULL), *place = NULL;
    const char *last = strrchr (source, '/') + 1;
    if (!real)
        nexus_error_set (error, errno == ENOENT ? NEXUS_NOT_FOUND : NEXUS_IO, "cannot read %s: %s",
                         name, strerror (errno));
    else if (!real[1])
        nexus_error_set (error, NEXUS_INVALID, "%s is the root folder, which cannot travel", name);
    else /* "../.." has a name only after it is resolved */
        place = memory_copy_text (
            strcmp (last, "..") && strcmp (last, ".") ? last : strrchr (real, '/') + 1);
    free (real);
    free (source);
    return place;
}

/*  ---- searching --------------------------------------------------------------------------- */

static void add_problem (search_t *self, const char *path, const char *problem)
{
    if (self->problem_count++ < PROBLEMS_SHOWN)
        buffer_printf (&self->problems, "%s%.*s: %s", self->problems.size ? "; " : "", 120, path,
                       problem);
}

/*  Returns where an entry arrives. If the search began at a file, place is the whole path. */
static const char *find_path (const search_t *self, const FTSENT *entry)
{
    const char *inside = entry->fts_path + self->source_size;
    return arena_printf (&self->files->arena, "%s%s", self->place,
                         inside + (!*self->place && *inside));
}

static void add_entry (search_t *self, const FTSENT *entry, bundle_kind_t kind)
{
    const struct stat *status = entry->fts_statp;
    int64_t mtime_ms = status->st_mtim.tv_sec * INT64_C (1000) + status->st_mtim.tv_nsec / 1000000;
    bundle_file_t file = {.path = find_path (self, entry),
                          .mode = status->st_mode & S_IXUSR ? 0755 : 0644,
                          .size = kind == BUNDLE_REGULAR ? (uint64_t)status->st_size : 0,
                          .mtime_ms = mtime_ms > 0 ? mtime_ms : 0,
                          .kind = (int)kind};
    if (kind == BUNDLE_LINK && !(file.text = bundle_read_link (AT_FDCWD, entry->fts_path, file.path,
                                                               self->root, &self->files->arena)))
        add_problem (self, entry->fts_path, "a symbolic link that leads out of the job's files");
    else if (*file.path)
        *array_add (&self->files->files) =
            (job_file_t){file, arena_strdup (&self->files->arena, entry->fts_path), status->st_dev,
                         status->st_ino};
}

/*  ---- rules ------------------------------------------------------------------------------- */

static const ignore_t *add_rules (search_t *self, const char *text, size_t folder_size,
                                  const ignore_t *above)
{
    return *array_add (&self->files->rules) = ignore_new (text, folder_size, above);
}

/*  Returns the rules of a folder: those of this file, and then the ones above. */
static const ignore_t *read_rules_at (search_t *self, const char *folder, const char *path,
                                      const ignore_t *above)
{
    const char *problem;
    char *text = ignore_read (path, &problem);
    if (!text)
        add_problem (self, path, problem);
    const ignore_t *rules =
        text && *text ? add_rules (self, text, strlen (folder) + 1, above) : above;
    free (text);
    return rules;
}

static const ignore_t *read_rules (search_t *self, const char *folder, const char *name,
                                   const ignore_t *above)
{
    return read_rules_at (self, folder, arena_printf (&self->files->arena, "%s/%s", folder, name),
                          above);
}

/*  Returns the rules of all folders above source, from its first base_size characters on. */
static const ignore_t *read_rules_above (search_t *self, char *source, size_t base_size)
{
    const ignore_t *rules = add_rules (self, always_ignored, 0, NULL);
    for (char *slash = strchr (source + base_size, '/'); slash; slash = strchr (slash + 1, '/')) {
        *slash = 0;
        rules = read_rules (self, source, IGNORE_FILE, rules);
        *slash = '/';
    }
    return rules;
}

static bool is_repository (const search_t *self, size_t size)
{
    return !access (arena_printf (&self->files->arena, "%.*s/.git", (int)size, self->real), F_OK);
}

/*  Returns the rules that git has above the searched folder. A folder that git ignores as a whole is
    no part of its repository, so none count there. */
static const ignore_t *read_git_rules_above (search_t *self)
{
    const ignore_t *none = add_rules (self, "", 0, NULL);
    arena_t *arena = &self->files->arena;
    size_t size = strlen (self->real);
    while (size && !is_repository (self, size))
        while (self->real[--size] != '/')
            continue;
    if (!size)
        return none;
    const char *folder = arena_strndup (arena, self->real, size);
    const ignore_t *rules = read_rules_at (self, folder, ignore_find_global (arena), none);
    rules = read_rules (self, folder, ".git/info/exclude", rules);
    while (self->real[size]) {
        rules = read_rules (self, folder, GIT_IGNORE_FILE, rules);
        size += 1 + strcspn (self->real + size + 1, "/");
        folder = arena_strndup (arena, self->real, size);
        if (ignore_matches (rules, folder, true))
            return none;
    }
    return rules;
}

static const char *find_real_path (const search_t *self, const FTSENT *entry)
{
    return arena_printf (&self->files->arena, "%s%s", self->real,
                         entry->fts_path + self->source_size);
}

static bool contains (const FTSENT *entry, const char *name)
{
    char path[PATH_MAX];
    return entry->fts_info != FTS_F &&
           snprintf (path, sizeof (path), "%s/%s", entry->fts_path, name) < PATH_MAX &&
           !access (path, F_OK);
}

/*  Returns true for a virtual environment of Python or conda, and for a link to one. */
static bool is_environment (const FTSENT *entry)
{
    return contains (entry, "pyvenv.cfg") || contains (entry, "conda-meta");
}

/*  Returns true for the folder of a local cluster, a master or a worker. */
static bool has_keys (const FTSENT *entry)
{
    return (contains (entry, "root.key") && contains (entry, "cluster.yaml")) ||
           (contains (entry, "node.key") &&
            (contains (entry, "master.yaml") || contains (entry, "membership")));
}

/*  Returns true for a folder that nexus job fetch has named and created, or uses for its parts. */
static bool is_fetched (const FTSENT *entry)
{
    return entry->fts_info == FTS_D &&
           (!strcmp (entry->fts_name, ".nexus-fetch") ||
            lgetxattr (entry->fts_path, "user.nexus.fetched", NULL, 0) >= 0);
}

/*  Returns true if an entry stays behind, and notes it unless that is always so. */
static bool leave_out (search_t *self, const FTSENT *entry, const folder_t *folder)
{
    bool is_folder = entry->fts_info == FTS_D || entry->fts_info == FTS_DNR;
    const ignore_rule_t *rule = ignore_find (folder->own, entry->fts_path, is_folder);
    const char *why = NULL;
    if (rule)
        why = rule->keeps ? NULL : IGNORE_FILE;
    else if (is_environment (entry))
        why = "virtual environment";
    else if (is_folder && has_keys (entry))
        why = why_keys;
    else if (is_fetched (entry))
        why = "fetched outputs";
    else if (folder->git && ignore_matches (folder->git, find_real_path (self, entry), is_folder))
        why = GIT_IGNORE_FILE;
    if (!why && entry->fts_info != FTS_NS &&
        credentials_are_in (AT_FDCWD, entry->fts_path, entry->fts_statp))
        why = "credentials";
    if (!why)
        return false;
    if (strcmp (entry->fts_name, ".git") != 0 && strcmp (entry->fts_name, "__pycache__") != 0)
        *array_add (&self->files->left_out) =
            (bundle_file_t){.path = find_path (self, entry),
                            .kind = is_folder ? BUNDLE_FOLDER : BUNDLE_REGULAR,
                            .text = why};
    return true;
}

/*  ---- one search -------------------------------------------------------------------------- */

static void enter_folder (search_t *self, FTSENT *entry, const folder_t *above)
{
    job_files_t *files = self->files;
    add_entry (self, entry, BUNDLE_FOLDER);
    folder_t folder = {.own = read_rules (self, entry->fts_path, IGNORE_FILE, above->own),
                       .files = files->files.count,
                       .left_out = files->left_out.count};
    if (above->git)
        folder.git = read_rules (self, find_real_path (self, entry), GIT_IGNORE_FILE, above->git);
    entry->fts_pointer = arena_copy (&files->arena, &folder, sizeof (folder));
}

/*  If the whole content of a folder stays behind, one note says so. */
static void leave_folder (const search_t *self, const FTSENT *entry)
{
    const folder_t *folder = entry->fts_pointer;
    bundle_entries_t *notes = &self->files->left_out;
    if (!folder || !entry->fts_level || folder->files != self->files->files.count ||
        notes->count < folder->left_out + 2)
        return;
    notes->count = folder->left_out + 1;
    notes->items[folder->left_out].kind = BUNDLE_REGULAR;
    notes->items[folder->left_out].path =
        arena_printf (&self->files->arena, "%s/*", find_path (self, entry));
}

/*  Returns true for a link that is named, too. Its own search follows it. */
static bool is_named_link (const job_files_t *files, const FTSENT *entry)
{
    for (size_t i = 0; entry->fts_info == FTS_SL && i < files->named.count; i++)
        if (!strcmp (files->named.items[i], entry->fts_path))
            return true;
    return false;
}

/*  Handles one entry of a search. Each folder keeps its folder_t in fts_pointer. */
static void visit (search_t *self, FTS *search, FTSENT *entry, const folder_t *top)
{
    const folder_t *folder = entry->fts_level > 0 ? entry->fts_parent->fts_pointer : top;
    if (entry->fts_info == FTS_DP) {
        leave_folder (self, entry);
        return;
    }
    entry->fts_pointer = NULL;
    if (entry->fts_level > 0 &&
        (is_named_link (self->files, entry) || leave_out (self, entry, folder))) {
        fts_set (search, entry, FTS_SKIP);
        return;
    }
    switch (entry->fts_info) {
    case FTS_D:
        enter_folder (self, entry, folder);
        break;
    case FTS_F:
        add_entry (self, entry, BUNDLE_REGULAR);
        break;
    case FTS_SL:
    case FTS_SLNONE:
        add_entry (self, entry, BUNDLE_LINK);
        break;
    case FTS_DNR:
    case FTS_ERR:
    case FTS_NS:
        add_problem (self, entry->fts_path, strerror (entry->fts_errno));
        break;
    default:
        add_problem (self, entry->fts_path, "not a regular file");
        break;
    }
}

static int compare_names (const FTSENT **a, const FTSENT **b)
{
    return strcmp ((*a)->fts_name, (*b)->fts_name);
}

static void search (search_t *self, char *source, const folder_t *top)
{
    char *roots[] = {source, NULL};
    FTS *fts = fts_open (roots, FTS_PHYSICAL | FTS_COMFOLLOW | FTS_NOCHDIR, compare_names);
    FTSENT *entry;
    errno = 0;
    while (fts && (entry = fts_read (fts))) {
        visit (self, fts, entry, top);
        errno = 0;
    }
    if (errno)
        add_problem (self, source, strerror (errno));
    if (fts)
        fts_close (fts);
}

static int report_problems (search_t *self, nexus_error_t *error)
{
    if (!self->problem_count)
        return 0;
    if (self->problem_count > PROBLEMS_SHOWN)
        buffer_printf (&self->problems, "; and %zu more", self->problem_count - PROBLEMS_SHOWN);
    nexus_error_set (error, NEXUS_INVALID,
                     "these files cannot travel with the job: %.*s. To leave files out, name them "
                     "in " IGNORE_FILE "; to send the target of a link, add --files LINK",
                     (int)self->problems.size, (const char *)self->problems.data);
    buffer_free (&self->problems);
    return -1;
}

void job_files_announce (job_files_t *self, const char *base, const char *name)
{
    char *source = find_source (base, name);
    if (is_inside (name))
        *array_add (&self->named) = arena_strdup (&self->arena, source);
    free (source);
}

/*  Returns true if a file from this index on is more than a placeholder such as .gitkeep. */
static bool has_content (const job_files_t *self, size_t first)
{
    for (size_t i = first; i < self->files.count; i++)
        if (self->files.items[i].entry.kind != BUNDLE_FOLDER &&
            strrchr (self->files.items[i].source, '/')[1] != '.')
            return true;
    return false;
}

int job_files_add (job_files_t *self, const char *base, const char *name, nexus_error_t *error)
{
    char *place = job_files_place (base, name, error);
    if (!place)
        return -1;
    char *source = find_source (base, name);
    char real[PATH_MAX], root[PATH_MAX];
    search_t job = {.files = self,
                    .place = place,
                    .source_size = strlen (source),
                    .real = real,
                    .root = is_inside (name) && realpath (base, root) ? root : ""};
    if (!realpath (source, real)) {
        nexus_error_set (error, errno == ENOENT ? NEXUS_NOT_FOUND : NEXUS_IO, "cannot read %s: %s",
                         source, strerror (errno));
        free (source);
        free (place);
        return -1;
    }
    folder_t top = {
        .own = read_rules_above (&job, source, is_inside (name) ? strlen (base) : job.source_size)};
    const size_t first_file = self->files.count, first_note = self->left_out.count;
    struct stat status;
    if (!stat (real, &status) && S_ISDIR (status.st_mode))
        top.git = read_git_rules_above (&job);
    search (&job, source, &top);
    /*  A folder with data is often one of which git ignores everything. */
    if (*place && self->left_out.count > first_note && !has_content (self, first_file) &&
        !job.problem_count) {
        self->files.count = first_file;
        self->left_out.count = first_note;
        top.git = NULL;
        search (&job, source, &top);
    }
    free (source);
    free (place);
    return report_problems (&job, error);
}

/*  ---- sizes ------------------------------------------------------------------------------- */

uint64_t job_files_bytes (const job_files_t *self)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < self->files.count; i++)
        bytes += self->files.items[i].entry.size;
    return bytes;
}

static int compare_sizes (const void *a, const void *b)
{
    uint64_t x = ((const job_file_t *)a)->entry.size, y = ((const job_file_t *)b)->entry.size;
    return (x < y) - (x > y);
}

int job_files_too_large (job_files_t *self, uint64_t limit, nexus_error_t *error)
{
    buffer_t largest = {0};
    qsort (self->files.items, self->files.count, sizeof (job_file_t), compare_sizes);
    for (size_t i = 0;
         i < self->files.count && i < LARGEST_SHOWN && self->files.items[i].entry.size; i++)
        buffer_printf (&largest, "%s%.100s (%s)", i ? ", " : "", self->files.items[i].entry.path,
                       figure_bytes (self->files.items[i].entry.size).text);
    nexus_error_set (error, NEXUS_INVALID,
                     "the files of the job have %s, and the limit is %s. The largest are %.*s. To "
                     "leave files out, name them in " IGNORE_FILE ". The masters' files.job_size "
                     "and files.size, or their disk, set the limit",
                     figure_bytes (job_files_bytes (self)).text, figure_bytes (limit).text,
                     (int)largest.size, (const char *)largest.data);
    buffer_free (&largest);
    return -1;
}

/*  ---- chunks ------------------------------------------------------------------------------ */

static int compare_paths (const void *a, const void *b)
{
    const bundle_file_t *x = &((const job_file_t *)a)->entry, *y = &((const job_file_t *)b)->entry;
    int order = strcmp (x->path, y->path);
    return order ? order : x->kind - y->kind;
}

static bool is_same_file (const job_file_t *file, const struct stat *status)
{
    return file->device == status->st_dev && file->inode == status->st_ino;
}

/*  Sorts the files, and removes those that were added twice. A link that was also named, and so
    followed, gives way to its target. */
static int sort_files (job_files_t *self, nexus_error_t *error)
{
    size_t kept = 0;
    if (self->files.count)
        qsort (self->files.items, self->files.count, sizeof (job_file_t), compare_paths);
    for (size_t i = 0; i < self->files.count; i++) {
        const job_file_t *file = &self->files.items[i];
        const job_file_t *before = &self->files.items[kept ? kept - 1 : 0];
        struct stat status;
        if (!kept || strcmp (before->entry.path, file->entry.path) != 0)
            self->files.items[kept++] = *file;
        else if (!(before->entry.kind == BUNDLE_FOLDER && file->entry.kind == BUNDLE_FOLDER) &&
                 !(before->device == file->device && before->inode == file->inode) &&
                 (stat (file->source, &status) || !is_same_file (before, &status)))
            return nexus_error_set (error, NEXUS_INVALID,
                                    "%.150s and %.150s would both arrive as %.100s", before->source,
                                    file->source, file->entry.path);
    }
    self->files.count = kept;
    return 0;
}

static int compare_inodes (const void *a, const void *b)
{
    const job_file_t *x = a, *y = b;
    if (x->device != y->device)
        return x->device < y->device ? -1 : 1;
    return (x->inode > y->inode) - (x->inode < y->inode);
}

static void keep (void *key)
{
    (void)key;
}

/*  Notes the links whose targets are files on this machine, and do not travel. */
static void note_targets (job_files_t *self)
{
    void *inodes = NULL; /* a tree of all files, from the first link on */
    for (size_t i = 0; i < self->files.count; i++) {
        const job_file_t *link = &self->files.items[i];
        struct stat status;
        if (link->entry.kind != BUNDLE_LINK || stat (link->source, &status) ||
            !link->entry.text[strspn (link->entry.text, "./")])
            continue;
        for (size_t k = inodes ? self->files.count : 0; k < self->files.count; k++)
            (void)tsearch (&self->files.items[k], &inodes, compare_inodes);
        if (!tfind (&(job_file_t){.device = status.st_dev, .inode = status.st_ino}, &inodes,
                    compare_inodes))
            *array_add (&self->left_out) = (bundle_file_t){
                .path = arena_printf (&self->arena, "the target of %s", link->entry.path),
                .text = "a link"};
    }
    tdestroy (inodes, keep);
}

int job_files_close (job_files_t *self, nexus_error_t *error)
{
    if (self->sorted == self->files.count)
        return 0;
    if (sort_files (self, error))
        return -1;
    note_targets (self);
    self->sorted = self->files.count;
    return 0;
}

static int compare_notes (const void *a, const void *b)
{
    return strcmp (((const bundle_file_t *)a)->path, ((const bundle_file_t *)b)->path);
}

/*  Returns true if the tree has no note with this path yet. A folder may be searched twice. */
static bool is_new_note (const bundle_file_t *note, void **tree)
{
    const bundle_file_t **first = tsearch (note, tree, compare_notes);
    return !first || *first == note;
}

const char *job_files_left_out (const job_files_t *self, arena_t *arena)
{
    const char *line = "not sent: ", *why = NULL, *advice = "";
    size_t count = 0;
    void *noted = NULL;
    for (size_t i = 0; i < self->left_out.count; i++) {
        const bundle_file_t *note = &self->left_out.items[i];
        job_file_t key = {.entry = *note};
        if ((self->files.count &&
             bsearch (&key, self->files.items, self->files.count, sizeof (key), compare_paths)) ||
            !is_new_note (note, &noted))
            continue;
        if (note->text != why_keys)
            advice = "; to send one, add --files PATH";
        if (count++ >= LEFT_OUT_SHOWN)
            continue;
        if (why)
            line = strcmp (why, note->text) == 0 ? arena_printf (arena, "%s, ", line)
                                                 : arena_printf (arena, "%s (%s), ", line, why);
        line = arena_printf (arena, "%s%s%s", line,
                             bundle_path_check (note->path, NULL) ? "a file with an odd name"
                                                                  : note->path,
                             note->kind == BUNDLE_FOLDER ? "/" : "");
        why = note->text;
    }
    tdestroy (noted, keep);
    if (!count)
        return NULL;
    return arena_printf (
        arena, "%s (%s)%s%s", line, why,
        count > LEFT_OUT_SHOWN ? arena_printf (arena, " and %zu more", count - LEFT_OUT_SHOWN) : "",
        advice);
}

static int fail_changed (const char *path, nexus_error_t *error)
{
    return nexus_error_set (error, NEXUS_CONFLICT,
                            "%s has changed while it was read; submit the job again when the file "
                            "is complete, or name it in " IGNORE_FILE,
                            path);
}

static int64_t mtime_ns_of (const struct stat *status)
{
    return (int64_t)((uint64_t)status->st_mtim.tv_sec * 1000000000 +
                     (uint64_t)status->st_mtim.tv_nsec);
}

static bool is_unchanged (const job_chunk_t *chunk, const struct stat *status)
{
    return (uint64_t)status->st_size == chunk->file_size && mtime_ns_of (status) == chunk->mtime_ns;
}

static int open_source (const char *path, struct stat *ret_status, nexus_error_t *error)
{
    int fd = open (path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd >= 0 && !fstat (fd, ret_status))
        return fd;
    nexus_error_set (error, NEXUS_IO, "cannot read %s: %s", path, strerror (errno));
    if (fd >= 0)
        close (fd);
    return -1;
}

/*  Reads a whole piece of a file. */
static int read_piece (int fd, const char *path, void *data, uint64_t offset, size_t size,
                       nexus_error_t *error)
{
    for (size_t at = 0; at < size;) {
        ssize_t got = pread (fd, (char *)data + at, size - at, (off_t)(offset + at));
        if (got < 0)
            return nexus_error_set (error, NEXUS_IO, "cannot read %s: %s", path, strerror (errno));
        if (got == 0)
            return fail_changed (path, error);
        at += (size_t)got;
    }
    return 0;
}

/*  The state of job_files_name. */
typedef struct {
    job_files_t *files;
    arena_t *arena;
    void *names; /* a tree of those so far */
    uint8_t *data;
    hash_cache_t *cache;
} naming_t;

static int compare_keys (const void *a, const void *b)
{
    return record_key_compare (a, b);
}

/*  Reads a chunk, and stores its name in *name, which stays valid. known: it is there already. */
static int name_chunk (naming_t *self, int fd, job_chunk_t *chunk, record_key_t *name, bool known,
                       nexus_error_t *error)
{
    job_files_t *files = self->files;
    struct stat status;
    if (!known && read_piece (fd, chunk->path, self->data, chunk->offset, chunk->size, error))
        return -1;
    if (fstat (fd, &status) || !is_unchanged (chunk, &status))
        return fail_changed (chunk->path, error);
    if (!known)
        *name = chunk_name (self->data, chunk->size);
    chunk->name = *name;
    record_key_t **first = tsearch (name, &self->names, compare_keys);
    bool repeated = first && *first != name;
    if (!repeated)
        *array_add (&files->chunks) = *chunk;
    return files->observer ? files->observer (files->owner, chunk, repeated, error) : 0;
}

/*  The file travels as it is now, which may be long after it was found. */
static int name_file (naming_t *self, const char *source, bundle_file_t *entry,
                      nexus_error_t *error)
{
    struct stat status;
    int fd = open_source (source, &status, error), rc = 0;
    if (fd < 0)
        return -1;
    job_chunk_t chunk = {
        .path = source, .file_size = (uint64_t)status.st_size, .mtime_ns = mtime_ns_of (&status)};
    size_t count = (size_t)((chunk.file_size + CHUNK_BYTES_MAX - 1) / CHUNK_BYTES_MAX);
    record_key_t *names = arena_alloc (self->arena, count * sizeof (*names));
    entry->size = chunk.file_size;
    entry->chunks = (record_bytes_t){(const uint8_t *)names, count * sizeof (*names)};
    hash_cache_select (self->cache, fd, &status);
    for (size_t first = 0; first < count && rc == 0; first += HASH_CACHE_BLOCK) {
        size_t block = count - first < HASH_CACHE_BLOCK ? count - first : HASH_CACHE_BLOCK;
        bool known = hash_cache_get (self->cache, first, &names[first], block);
        for (size_t i = first; i < first + block && rc == 0; i++) {
            chunk.offset = (uint64_t)i * CHUNK_BYTES_MAX;
            chunk.size = bundle_file_chunk_size (entry, i);
            rc = name_chunk (self, fd, &chunk, &names[i], known, error);
        }
        if (!known && rc == 0)
            hash_cache_put (self->cache, first, &names[first], block);
    }
    close (fd);
    return rc;
}

void job_files_observe (job_files_t *self, job_chunk_fn *observer, void *owner)
{
    self->observer = observer;
    self->owner = owner;
}

int job_files_name (job_files_t *self, arena_t *arena, bundle_t *ret_bundle, nexus_error_t *error)
{
    bundle_entries_t entries = {0};
    naming_t naming = {.files = self,
                       .arena = arena,
                       .data = memory_new (CHUNK_BYTES_MAX),
                       .cache = hash_cache_new ()};
    int rc = job_files_close (self, error);
    for (size_t i = 0; i < self->files.count && !rc; i++) {
        const job_file_t *file = &self->files.items[i];
        bundle_file_t *entry = array_add (&entries);
        *entry = file->entry;
        entry->path = arena_strdup (arena, entry->path);
        entry->text = arena_strdup (arena, entry->text);
        if (entry->kind == BUNDLE_REGULAR)
            rc = name_file (&naming, file->source, entry, error);
    }
    tdestroy (naming.names, keep);
    free (naming.data);
    hash_cache_destroy (&naming.cache);
    if (rc == 0)
        *ret_bundle = bundle_of_entries (&entries, arena);
    array_free (&entries);
    return rc;
}

const job_chunk_t *job_files_chunks (const job_files_t *self, size_t *ret_count)
{
    *ret_count = self->chunks.count;
    return self->chunks.items;
}

static int read_chunk (const job_chunk_t *chunk, bool checked, void *data, nexus_error_t *error)
{
    struct stat status;
    int fd = open_source (chunk->path, &status, error);
    if (fd < 0)
        return -1;
    int rc = read_piece (fd, chunk->path, data, chunk->offset, chunk->size, error);
    close (fd);
    bool unchanged = is_unchanged (chunk, &status);
    if (rc || (unchanged && !checked))
        return rc;
    if ((!unchanged && (uint64_t)status.st_size <= chunk->file_size) ||
        !chunk_name_matches (&chunk->name, data, chunk->size)) {
        hash_cache_forget (&status); /* the name may be a remembered one */
        return fail_changed (chunk->path, error);
    }
    return 0;
}

int job_chunk_read (const job_chunk_t *chunk, void *data, nexus_error_t *error)
{
    return read_chunk (chunk, true, data, error);
}

int job_chunk_read_unchecked (const job_chunk_t *chunk, void *data, nexus_error_t *error)
{
    return read_chunk (chunk, false, data, error);
}
