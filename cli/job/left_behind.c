/*  left_behind - finds files that a program may need and that do not travel with it */
#include "cli/job/left_behind.h"

#include "cli/client/job_needs.h"
#include "cli/client/printable.h"
#include "runtime/memory.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

enum { NAME_SIZE = 64, PATH_SIZE = 1024 };

typedef struct {
    const bundle_t *bundle;
    const char *program; /* its path here */
    int folder;          /* length of the folder in that path, with its slash */
    char *place;         /* where the program arrives */
    int place_folder;    /* the same for that path */
    const char *importer;
    char said[PATH_SIZE]; /* names that the user was told, each between commas */
} imports_t;

static int folder_size (const char *path)
{
    const char *slash = strrchr (path, '/');
    return slash ? (int)(slash + 1 - path) : 0;
}

/*  Returns whether the file, or a file in the folder, is among the files of the job. */
static bool travels (const bundle_t *bundle, const char *path, bool is_folder)
{
    size_t size = strlen (path);
    if (bundle_find (bundle->others.items, bundle->others.count, path, strlen (path)))
        return true;
    for (size_t i = 0; i < bundle->files.count; i++) {
        const char *file = bundle->files.items[i].path;
        if (!strncmp (file, path, size) && file[size] == (is_folder ? '/' : 0))
            return true;
    }
    return false;
}

/*  Tells the user about a module that is beside the program here, but not on the workers. */
static void check_module (imports_t *self, const char *name)
{
    static const char *const endings[] = {".py", ""};
    char module[NAME_SIZE + 4], path[PATH_SIZE], place[PATH_SIZE], mark[NAME_SIZE + 4];
    struct stat status;
    snprintf (mark, sizeof (mark), ",%s,", name);
    for (int is_folder = 0; is_folder < 2 && !strstr (self->said, mark); is_folder++) {
        snprintf (module, sizeof (module), "%s%s", name, endings[is_folder]);
        snprintf (path, sizeof (path), "%.*s%s", self->folder, self->program, module);
        if (stat (path, &status) || S_ISDIR (status.st_mode) != is_folder)
            continue;
        snprintf (place, sizeof (place), "%.*s%s", self->place_folder, self->place, module);
        if (travels (self->bundle, place, is_folder))
            return;
        printable_print (
            stderr,
            "nexus: %s imports %s, which is not sent with the job; to send it, add --files %s\n",
            self->importer, module, path);
        size_t size = strlen (self->said);
        snprintf (self->said + size, sizeof (self->said) - size, "%s", mark);
    }
}

/*  Reads a line such as "import a.b as c, d" or "from a.b import c". */
static void read_line (imports_t *self, const char *line)
{
    char name[NAME_SIZE];
    int used;
    line += strspn (line, " \t");
    bool from = !strncmp (line, "from ", 5);
    if (!from && strncmp (line, "import ", 7) != 0)
        return;
    for (line = strchr (line, ' '); line; line = from ? NULL : strpbrk (line, ",#;")) {
        line += 1 + strspn (line + 1, " \t");
        if (sscanf (line, "%63[A-Za-z0-9_]%n", name, &used) == 1)
            check_module (self, name);
    }
}

static void read_module (imports_t *self, char *text)
{
    char *rest;
    for (char *line = strtok_r (text, "\r\n", &rest); line; line = strtok_r (NULL, "\r\n", &rest))
        read_line (self, line);
}

static bool is_python (const char *path)
{
    size_t size = strlen (path);
    return size > 3 && strcmp (path + size - 3, ".py") == 0;
}

static void check_imports (const char *program, const job_files_t *files, const bundle_t *bundle)
{
    nexus_error_t error;
    size_t count;
    const job_chunk_t *chunks = job_files_chunks (files, &count);
    imports_t self = {.bundle = bundle,
                      .program = program,
                      .folder = folder_size (program),
                      .place = is_python (program) ? job_files_place (".", program, &error) : NULL};
    if (!self.place)
        return;
    self.place_folder = folder_size (self.place);
    char *text = memory_new (CHUNK_BYTES_MAX + 1);
    for (size_t i = 0; i < count; i++)
        if (!chunks[i].offset && is_python (chunks[i].path) &&
            !job_chunk_read (&chunks[i], text, &error)) {
            text[chunks[i].size] = 0;
            self.importer = chunks[i].path + (strncmp (chunks[i].path, "./", 2) ? 0 : 2);
            read_module (&self, text);
        }
    free (text);
    free (self.place);
}

/*  Tells the user about an argument that is a file or a folder here, but not on the workers. */
static void check_argument (const char *argument, const bundle_t *bundle)
{
    char path[PATH_SIZE];
    struct stat status;
    snprintf (path, sizeof (path), "%s", argument + (strncmp (argument, "./", 2) ? 0 : 2));
    for (size_t size = strlen (path); size > 1 && path[size - 1] == '/'; size--)
        path[size - 1] = 0;
    if (*path == '/' || *path == '.' || stat (path, &status) ||
        travels (bundle, path, S_ISDIR (status.st_mode)))
        return;
    printable_print (
        stderr, "nexus: %s is not sent with the job; if the program reads it, add --files %s\n",
        path, path);
}

void left_behind_explain (const options_t *options, const job_files_t *files,
                          const bundle_t *bundle)
{
    const char *argument;
    /*  A module imports from the current folder, as a script there does. */
    bool is_module = options_known (options, "module") && options_flag (options, "module");
    check_imports (is_module ? "__main__.py" : options_argument (options, 0), files, bundle);
    for (size_t i = 1; (argument = options_argument (options, i)); i++)
        check_argument (argument, bundle);
}

void left_behind_explain_command (const char *job_file, const record_strings_t *command,
                                  const job_draft_t *source, arena_t *arena)
{
    const job_spec_t *spec = &source->spec;
    const char *missing = "";
    if ((spec->workdir && *spec->workdir) || !record_key_is_zero (&spec->bundle))
        return;
    record_strings_t named = job_needs_find_named (command, source->folder, arena);
    for (size_t i = 0; i < named.count; i++)
        if (!job_needs_is_sent (source, named.items[i]))
            missing = arena_printf (arena, "%s, %s", missing, named.items[i]);
    if (*missing && !job_file)
        printable_print (stderr,
                         "nexus: the command names files that are not sent with the job: %s; to send "
                         "them, add --files for each\n",
                         missing + 2);
    else if (*missing)
        printable_print (
            stderr,
            "nexus: the command names files that are not sent with the job; to send them, "
            "add to %s: files: [%s]\n",
            strcmp (job_file, "-") ? job_file : "the job file", missing + 2);
}
