/*  job_needs - the files that a job's requirements and setup need on the workers */
#include "cli/client/job_needs.h"

#include "actors/protocol/rules/job_script.h"
#include "cli/client/ignore.h"
#include "cli/client/job_files.h"
#include "cli/client/module.h"
#include "cli/client/printable.h"
#include "cli/client/program.h"
#include "cli/client/requirements.h"

#include <errno.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>

enum { LISTS_MAX = 256 };

/*  A file of requirements that is read. */
typedef struct {
    const char *name;  /* here, as in the job's files */
    const char *place; /* on the workers */
} list_t;

typedef struct {
    job_draft_t *source;
    bool in_job_file;
    arena_t *arena;
    ARRAY (list_t) lists;
    ARRAY (const char *) names; /* to add to the job's files */
} needs_t;

/*  Ignores case, as Windows and macOS do in the names of files. */
static bool has_ending (const char *text, const char *ending)
{
    size_t size = strlen (text), length = strlen (ending);
    return size > length && strcasecmp (text + size - length, ending) == 0;
}

static const char *join (const char *folder, const char *name, arena_t *arena)
{
    if (*name == '/' || !strcmp (folder, "."))
        return name;
    return arena_printf (arena, "%s%s%s", folder, has_ending (folder, "/") ? "" : "/", name);
}

static const char *find_base (const needs_t *self)
{
    return self->in_job_file ? self->source->folder : ".";
}

/*  Returns the path on this machine. */
static const char *find_here (const needs_t *self, const char *name)
{
    return join (find_base (self), name, self->arena);
}

/*  Returns the path that is relative to the folder of a file, without "." and "NAME/..". */
static const char *resolve (const char *file, const char *path, arena_t *arena)
{
    const char *slash = strrchr (file, '/');
    const char *at =
        arena_printf (arena, "%.*s%s", slash ? (int)(slash + 1 - file) : 0, file, path);
    char *result = arena_alloc (arena, strlen (at) + 2), *end = result;
    size_t names = 0;
    if (*at == '/')
        *end++ = '/';
    const char *start = end;
    for (size_t size; *(at += strspn (at, "/")); at += size) {
        size = strcspn (at, "/");
        bool is_up = size == 2 && !strncmp (at, "..", 2);
        if (is_up && names) {
            for (end--, names--; end > start && end[-1] != '/';)
                end--;
        } else if (size != 1 || *at != '.') {
            end = mempcpy (end, at, size);
            *end++ = '/';
            names += !is_up;
        }
    }
    end[end > start ? -1 : 0] = 0;
    return *result ? result : ".";
}

/*  Returns where a file of the job arrives; NULL with an error if that is not known. */
static const char *find_place (const needs_t *self, const char *name, nexus_error_t *error)
{
    char *place = job_files_place (find_base (self), name, error);
    const char *copy = place ? arena_strdup (self->arena, *place ? place : ".") : NULL;
    free (place);
    return copy;
}

/*  Puts the names among those of the job's files that are relative to the same folder. */
static void finish (needs_t *self)
{
    job_draft_t *source = self->source;
    const record_strings_t old = source->spec.files;
    size_t at = self->in_job_file ? source->folder_files : old.count, added = self->names.count;
    const char **items = arena_alloc (self->arena, (old.count + added + 1) * sizeof (*items));
    for (size_t i = 0; i < old.count; i++)
        items[i < at ? i : i + added] = old.items[i];
    for (size_t i = 0; i < added; i++)
        items[at + i] = self->names.items[i];
    source->spec.files = (record_strings_t){items, old.count + added};
    source->folder_files += self->in_job_file ? added : 0;
    array_free (&self->lists);
    array_free (&self->names);
}

/*  ---- requirements ------------------------------------------------------------------------ */

static int read_requirements (const char *path, arena_t *arena, requirements_t *ret_found,
                              nexus_error_t *error)
{
    struct stat status;
    const char *problem = "expected a requirements.txt or a pyproject.toml";
    if (stat (path, &status))
        return nexus_error_set (error, errno == ENOENT ? NEXUS_NOT_FOUND : NEXUS_IO,
                                "cannot read the requirements %s: %s", path, strerror (errno));
    char *text = S_ISREG (status.st_mode) ? ignore_read (path, &problem) : NULL;
    if (!text)
        return nexus_error_set (error, NEXUS_INVALID, "cannot read the requirements %s: %s", path,
                                problem);
    *ret_found = requirements_parse (text, has_ending (path, ".toml"), arena);
    free (text);
    return 0;
}

static void add_list (needs_t *self, list_t list)
{
    for (size_t i = 0; i < self->lists.count; i++)
        if (!strcmp (self->lists.items[i].place, list.place))
            return;
    *array_add (&self->lists) = list;
}

static int add_named (needs_t *self, list_t list, const requirement_path_t *named,
                      nexus_error_t *error)
{
    struct stat status;
    const char *where = arena_printf (self->arena, "%s:%d: %s", find_here (self, list.name),
                                      named->line, named->path);
    if (*named->path == '/' || *named->path == '~') {
        printable_print (
            stderr, "nexus: %s is not sent with the job, so each worker must have it\n", where);
        return 0;
    }
    list_t from = named->kind == REQUIREMENT_PACKAGE ? (list_t){"", ""} : list;
    list_t found = {resolve (from.name, named->path, self->arena),
                    resolve (from.place, named->path, self->arena)};
    if (stat (find_here (self, found.name), &status))
        return named->is_optional
                   ? 0
                   : nexus_error_set (error, NEXUS_NOT_FOUND, "%s does not exist", where);
    const char *place = find_place (self, found.name, error);
    if (!place)
        return -1;
    if (strcmp (place, found.place) != 0)
        return nexus_error_set (
            error, NEXUS_INVALID, "%s cannot travel, because it is outside the %s", where,
            self->in_job_file ? "job file's folder: move the job file to a folder that "
                                "contains it, or submit it there with --requirements"
                              : "job's folder: submit the job from a folder that contains it");
    *array_add (&self->names) = found.name;
    if (named->kind == REQUIREMENT_LIST)
        add_list (self, found);
    return 0;
}

/*  Prints a note for a lock file that no worker reads. */
static void explain_locks (const char *project, arena_t *arena)
{
    static const char *const names[] = {"poetry.lock", "pdm.lock"};
    for (size_t i = 0; i < sizeof (names) / sizeof (*names); i++) {
        const char *path = resolve (project, names[i], arena);
        struct stat status;
        if (!stat (path, &status))
            printable_print (stderr,
                             "nexus: the versions in %s are not used; to get them, export it to a "
                             "requirements.txt\n",
                             path);
    }
}

static int add_all_named (needs_t *self, list_t list, nexus_error_t *error)
{
    requirements_t found = {.has_dependencies = false};
    const char *path = find_here (self, list.name);
    int rc = read_requirements (path, self->arena, &found, error);
    if (rc == 0 && has_ending (path, ".toml")) {
        struct stat status;
        if (!stat (resolve (path, "uv.lock", self->arena), &status))
            *array_add (&self->names) = resolve (list.name, "uv.lock", self->arena);
        explain_locks (path, self->arena);
    }
    else if (rc == 0 && found.nexus_line)
        rc = nexus_error_set (error, NEXUS_INVALID,
                              "%s:%d: remove this line: each worker provides the package nexus",
                              path, found.nexus_line);
    for (size_t i = 0; rc == 0 && i < found.paths.count; i++)
        rc = add_named (self, list, &found.paths.items[i], error);
    array_free (&found.paths);
    return rc;
}

int job_needs_add_requirements (job_draft_t *source, const char *name, bool in_job_file,
                                arena_t *arena, nexus_error_t *error)
{
    needs_t self = {.source = source, .in_job_file = in_job_file, .arena = arena};
    if (has_ending (name, ".yml") || has_ending (name, ".yaml"))
        return nexus_error_set (error, NEXUS_INVALID,
                                "%s is no requirements.txt or pyproject.toml: create a conda "
                                "environment with a setup command",
                                name);
    int rc = 0;
    if (!has_ending (name, ".py") || !program_contains (find_here (&self, name), JOB_SCRIPT_OPENING))
        add_list (&self, (list_t){name, source->spec.requirements});
    *array_add (&self.names) = name;
    for (size_t i = 0; rc == 0 && i < self.lists.count; i++)
        rc = i < LISTS_MAX ? add_all_named (&self, self.lists.items[i], error)
                           : nexus_error_set (error, NEXUS_INVALID,
                                              "%s includes more than %d files", name, LISTS_MAX);
    finish (&self);
    return rc;
}

/*  ---- setup ------------------------------------------------------------------------------- */

enum { NAMED_MAX = 256 };

bool job_needs_is_sent (const job_draft_t *source, const char *path)
{
    nexus_error_t error;
    bool named = false;
    for (size_t i = 0; i < source->spec.files.count && !named; i++) {
        char *place = job_files_place (i < source->folder_files ? source->folder : ".",
                                       source->spec.files.items[i], &error);
        size_t size = place ? strlen (place) : 0;
        named = !size || (!strncmp (path, place, size) && (!path[size] || path[size] == '/'));
        free (place);
    }
    return named;
}

record_strings_t job_needs_find_named (const record_strings_t *command, const char *folder,
                                       arena_t *arena)
{
    static const char separators[] = " \t\n'\"=;&|<>()";
    const char **items = arena_alloc (arena, NAMED_MAX * sizeof (*items));
    record_strings_t found = {items, 0};
    struct stat status;
    bool is_module = false;
    for (size_t i = 0; i < command->count; i++)
        for (const char *at = command->items[i]; *at; at += strspn (at, separators)) {
            const char *word = arena_strndup (arena, at, strcspn (at, separators));
            at += strlen (word);
            word += strncmp (word, "./", 2) ? 0 : 2;
            module_t module = {NULL, NULL};
            if (is_module)
                (void)module_find (folder, word, arena, &module, NULL);
            is_module = !strcmp (word, "-m");
            word = module.top ? module.top : word;
            if (*word != '/' && *word != '.' && found.count < NAMED_MAX &&
                !stat (arena_printf (arena, "%s/%s", folder, word), &status) &&
                (module.top || S_ISREG (status.st_mode)) && !record_strings_has (&found, word))
                items[found.count++] = word;
        }
    return found;
}

void job_needs_add_setup (job_draft_t *source, bool in_job_file, arena_t *arena)
{
    needs_t self = {.source = source, .in_job_file = in_job_file, .arena = arena};
    record_strings_t named = job_needs_find_named (&source->spec.setup, find_base (&self), arena);
    for (size_t i = 0; i < named.count; i++) {
        const char *name = named.items[i];
        if (has_ending (name, ".sh") || has_ending (name, ".py") || has_ending (name, ".yml") ||
            has_ending (name, ".yaml"))
            *array_add (&self.names) = name;
        else if (!job_needs_is_sent (source, name))
            printable_print (stderr,
                             "nexus: %s is not sent with the job; if setup reads it, add it to the "
                             "job's files\n",
                             name);
    }
    finish (&self);
}

/*  ---- dependencies that no option names ----------------------------------------------------- */

static bool mentions (const record_strings_t *command, const char *name)
{
    for (size_t i = 0; i < command->count; i++)
        if (strstr (command->items[i], name))
            return true;
    return false;
}

static const char *const usual_names[] = {"requirements.txt", "pyproject.toml"};
enum { USUAL_NAMES = sizeof (usual_names) / sizeof (*usual_names) };

/*  Returns true if it has printed the note. */
static bool explain_folder (const char *folder, arena_t *arena)
{
    nexus_error_t error;
    for (size_t i = 0; i < USUAL_NAMES; i++) {
        requirements_t found = {.has_dependencies = false};
        const char *path = resolve ("", join (folder, usual_names[i], arena), arena);
        (void)read_requirements (path, arena, &found, &error);
        array_free (&found.paths);
        if (!found.has_dependencies)
            continue;
        printable_print (stderr,
                         "nexus: the dependencies in %s are not installed; to install them on the "
                         "workers, add --requirements %s\n",
                         path, path);
        return true;
    }
    return false;
}

void job_needs_explain_unused (const job_draft_t *source, const char *program, arena_t *arena)
{
    const job_spec_t *spec = &source->spec;
    bool is_done = job_has_image (spec) || (spec->requirements && *spec->requirements);
    for (size_t i = 0; i < USUAL_NAMES; i++)
        is_done |=
            mentions (&spec->setup, usual_names[i]) || mentions (&spec->command, usual_names[i]);
    if (!is_done && program)
        is_done = explain_folder (resolve (program, ".", arena), arena);
    for (size_t i = 0; i < spec->files.count && !is_done; i++)
        is_done = explain_folder (
            join (i < source->folder_files ? source->folder : ".", spec->files.items[i], arena),
            arena);
}

/*  ---- secrets in env ------------------------------------------------------------------------ */

void job_needs_explain_secrets (const job_spec_t *spec)
{
    static const char *const endings[] = {"_TOKEN",      "_PASSWORD",   "_SECRET",
                                          "_SECRET_KEY", "_ACCESS_KEY", "_API_KEY"};
    for (size_t i = 0; i < spec->env.count; i++) {
        const char *name = spec->env.items[i].key;
        for (size_t e = 0; e < sizeof (endings) / sizeof (*endings); e++)
            if (has_ending (name, endings[e]) || !strcasecmp (name, endings[e] + 1))
                printable_print (stderr,
                                 "nexus: the cluster stores the value of %s in plain text; if it "
                                 "is secret, use nexus secret set %s, and --secret %s\n",
                                 name, name, name);
    }
}
