/*  program - how a file runs on the workers, and what it needs there */
#include "cli/client/program.h"

#include "runtime/utf8.h"

#include <ctype.h>
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

enum { FIRST_LINE_MAX = 256, SEARCHED_MAX = 256 << 20 };

/*  ---- files ------------------------------------------------------------------------------- */

typedef struct {
    char *data;
    size_t size; /* 0: the file is empty, or is no regular file that can be read */
} content_t;

static content_t map_file (const char *path)
{
    struct stat status;
    /*  A pipe is not opened: it may be a job file, which can be read only once. */
    int fd =
        stat (path, &status) || !S_ISREG (status.st_mode) ? -1 : open (path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return (content_t){"", 0};
    size_t size = status.st_size < SEARCHED_MAX ? (size_t)status.st_size : SEARCHED_MAX;
    char *data = mmap (NULL, size, PROT_READ, MAP_PRIVATE, fd, 0);
    close (fd);
    return data == MAP_FAILED ? (content_t){"", 0} : (content_t){data, size};
}

static void unmap_file (content_t content)
{
    if (content.size)
        munmap (content.data, content.size);
}

static bool begins_with (const char *data, size_t size, const char *start)
{
    return size >= strlen (start) && memcmp (data, start, strlen (start)) == 0;
}

static bool ends_with (const char *text, const char *ending)
{
    size_t size = strlen (text), length = strlen (ending);
    return size > length && strcmp (text + size - length, ending) == 0;
}

/*  ---- how it runs ------------------------------------------------------------------------- */

/*  Returns the last part of the path if it names a shell, else NULL. */
static const char *find_shell (const char *path)
{
    static const char *const shells[] = {"sh", "bash", "dash", "ksh", "zsh"};
    const char *slash = strrchr (path, '/');
    for (size_t i = 0; i < sizeof (shells) / sizeof (*shells); i++)
        if (strcmp (slash ? slash + 1 : path, shells[i]) == 0)
            return shells[i];
    return NULL;
}

/*  Reads "#!INTERPRETER ARGUMENT" as Linux does. A shell is left to the worker's PATH, because
    systems have it in different places. */
static program_t read_first_line (const char *start, size_t size, arena_t *arena)
{
    char *line =
        begins_with (start, size, "#!") ? arena_strndup (arena, start + 2, size - 2) : NULL;
    if (!line)
        return (program_t){.is_program = false};
    size = strcspn (line, "\r\n");
    while (size && strchr (" \t", line[size - 1]))
        size--;
    line[size] = 0;
    line += strspn (line, " \t");
    char *end = line + strcspn (line, " \t");
    const char *argument = *end ? end + strspn (end, " \t") : NULL;
    *end = 0;
    if (argument && ends_with (line, "/env") && find_shell (argument))
        return (program_t){true, find_shell (argument), NULL};
    return (program_t){*line != 0, find_shell (line) ? find_shell (line) : line, argument};
}

int program_recognize (const char *name, bool executable, const char *start, size_t size,
                       arena_t *arena, program_t *ret_program, nexus_error_t *error)
{
    size = size < FIRST_LINE_MAX ? size : FIRST_LINE_MAX;
    size_t mark = utf8_mark_size (start, size);
    const char *end = memchr (start, '\n', size);
    bool has_return = memchr (start, '\r', end ? (size_t)(end - start) : size);
    program_t program = read_first_line (start + mark, size - mark, arena);
    if (executable &&
        (begins_with (start, size, "\177ELF") || (program.is_program && !mark && !has_return)))
        program = (program_t){.is_program = true};
    else if (ends_with (name, ".py"))
        program = (program_t){true, "python3", NULL};
    else if (ends_with (name, ".sh") && !program.is_program)
        program = (program_t){true, "sh", NULL};
    bool shell = program.is_program && program.interpreter && find_shell (program.interpreter);
    /*  Python and shells read other encodings, too, but no wide characters. */
    if (program.interpreter && program.is_program && memchr (start, 0, size < 4 ? size : 4))
        return nexus_error_set (error, NEXUS_INVALID, "%s: " UTF8_EXPECTED, name);
    if (shell && (has_return || mark))
        return nexus_error_set (error, NEXUS_INVALID,
                                "%s has %s, which a shell does not read: save it as UTF-8 with "
                                "line ends LF, or convert it with dos2unix",
                                name,
                                has_return ? "Windows line ends (CR LF)" : "a byte order mark");
    *ret_program = program;
    return 0;
}

int program_read (const char *path, arena_t *arena, program_t *ret_program, nexus_error_t *error)
{
    content_t content = map_file (path);
    int rc = program_recognize (path, access (path, X_OK) == 0, content.data, content.size, arena,
                                ret_program, error);
    unmap_file (content);
    return rc;
}

/*  ---- what it needs ----------------------------------------------------------------------- */

bool program_contains (const char *path, const char *word)
{
    content_t content = map_file (path);
    bool found = memmem (content.data, content.size, word, strlen (word));
    unmap_file (content);
    return found;
}

bool program_has_sbatch_lines (const char *path)
{
    static const char line[] = "\n#SBATCH";
    content_t content = map_file (path);
    bool found = begins_with (content.data, content.size, line + 1) ||
                 memmem (content.data, content.size, line, strlen (line));
    unmap_file (content);
    return found;
}

static const char *skip_blanks (const char *at, const char *end)
{
    while (at < end && (*at == ' ' || *at == '\t'))
        at++;
    return at;
}

static bool is_word (const char *at, const char *end, const char *word)
{
    const char *after = begins_with (at, (size_t)(end - at), word) ? at + strlen (word) : NULL;
    return after && (after == end || !(isalnum ((unsigned char)*after) || *after == '_'));
}

/*  Recognizes "from nexus.torch import x" and "import os, nexus as n". */
static bool is_import (const char *at, const char *end)
{
    at = skip_blanks (at, end);
    if (is_word (at, end, "from"))
        return is_word (skip_blanks (at + strlen ("from"), end), end, "nexus");
    if (!is_word (at, end, "import"))
        return false;
    for (at += strlen ("import"); !is_word (skip_blanks (at, end), end, "nexus"); at++) {
        at = memchr (at, ',', (size_t)(end - at));
        if (!at)
            return false;
    }
    return true;
}

bool program_imports_nexus (const char *source, size_t size)
{
    size_t start = utf8_mark_size (source, size);
    bool comment = false;
    for (size_t i = start; i <= size; i++) {
        char c = (char)(i < size ? source[i] : '\n');
        if (!c || !strchr ("\r\n;:#", c))
            continue;
        if (!comment && is_import (source + start, source + i))
            return true;
        comment = c != '\r' && c != '\n' && (comment || c == '#');
        start = i + 1;
    }
    return false;
}

bool program_uses_nexus (const char *path)
{
    content_t content = map_file (path);
    bool uses = ends_with (path, ".py") ? program_imports_nexus (content.data, content.size)
                                        : begins_with (content.data, content.size, "\177ELF") &&
                                              memmem (content.data, content.size, "libnexus.so",
                                                      strlen ("libnexus.so"));
    unmap_file (content);
    return uses;
}

static bool contains_any (const char *path, const char *const *words)
{
    while (*words && !program_contains (path, *words))
        words++;
    return *words;
}

bool program_needs_aggregators (const char *path)
{
    static const char *const trains[] = {"diloco", "DiLoCo(", "push_pull", "nexus.elastic",
                                         "nexus_elastic_new", NULL};
    static const char *const sums[] = {"all_reduce", "DistributedDataParallel", NULL};
    /*  These have calls of the same names, and need none. */
    static const char *const others[] = {"Communicator", "nexus_comm_", "torch.distributed",
                                         "init_process_group", NULL};
    return program_uses_nexus (path) &&
           (contains_any (path, trains) ||
            (contains_any (path, sums) && !contains_any (path, others)));
}
