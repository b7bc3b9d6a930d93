/*  other_variables - decides about the worker's variables that belong to software which Nexus does not know */
#include "actors/executor/settings/other_variables.h"

#include "actors/executor/shorten.h"

#include <ctype.h>
#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    KEY_SIZE_MIN = 20,  /* letters and digits in a row, as in a generated key */
    NAME_SIZE_MIN = 4,  /* a shorter name is in any output */
    NAME_SIZE_MAX = 80, /* for a reason */
    TAIL_SIZE_MIN = 10
};

/*  ---- values --------------------------------------------------------------------------------- */

/*  Four digits can be a PIN. */
static bool is_switch (const char *value)
{
    return !fnmatch ("@(|true|false|yes|no|on|off|y|n|none|auto|all|?(-)[0-9]?([0-9])?([0-9])|[0-9].[0-9]?([0-9]))",
                     value, FNM_EXTMATCH | FNM_CASEFOLD);
}

static bool has_key (const char *value)
{
    size_t letters = 0, digits = 0;
    for (const unsigned char *at = (const unsigned char *)value; *at; at++) {
        letters = isalnum (*at) ? letters + !isdigit (*at) : 0;
        digits = isalnum (*at) ? digits + !!isdigit (*at) : 0;
        if (letters && digits && letters + digits >= KEY_SIZE_MIN)
            return true;
    }
    return false;
}

static bool is_socket (const char *path)
{
    struct stat status;
    return !strncmp (path, "unix:", strlen ("unix:")) || (!stat (path, &status) && S_ISSOCK (status.st_mode));
}

/*  written: it is of use only if the job can write there. */
static bool is_seen (const char *path, bool written, const recipient_t *job)
{
    const char *home = getenv ("HOME"); /* NOLINT(concurrency-mt-unsafe): no thread of a worker changes it */
    if (*path != '/' || access (path, F_OK) || is_socket (path))
        return false;
    if (!job->view)
        return !(job->is_of_other_user && home && path_is_within (path, home));
    return view_shows (job->view, path) && !(written && view_find (job->view, path)->kind == VIEW_READ);
}

static bool is_program (const char *name, const recipient_t *job, arena_t *arena)
{
    char *folders = arena_strdup (arena, getenv ("PATH")); /* NOLINT(concurrency-mt-unsafe): as above */
    while (folders && !strchr (name, '/'))
        if (is_seen (arena_printf (arena, "%s/%s", strsep (&folders, ":"), name), false, job))
            return true;
    return false;
}

/*  Returns the paths of a list that the job sees, or NULL. */
static const char *select_paths (const setting_t *setting, const recipient_t *job, arena_t *arena)
{
    const bool written = !fnmatch ("*@(CACHE|TMP|TEMP)*", setting->name, FNM_EXTMATCH);
    const char *seen = NULL;
    for (char *rest = arena_strdup (arena, setting->value); rest;) {
        const char *path = strsep (&rest, ":");
        if (is_seen (path, written, job))
            seen = seen ? arena_printf (arena, "%s:%s", seen, path) : path;
    }
    return seen;
}

const char *other_variables_give (const setting_t *setting, const recipient_t *job, arena_t *arena)
{
    const char *value = setting->value;
    if (setting->has_password || is_socket (value))
        return NULL;
    const bool are_paths = *value == '/' || *value == ':';
    const bool gets_words = job->is_owners || (setting->kind == SETTING_OF_LIBRARY && !are_paths);
    if ((gets_words && !has_key (value)) || is_switch (value) || is_program (value, job, arena))
        return value;
    return are_paths ? select_paths (setting, job, arena) : NULL;
}

record_strings_t other_variables_for_compiler (const view_t *view, arena_t *arena)
{
    const recipient_t job = {.view = view};
    /* NOLINTBEGIN(concurrency-mt-unsafe): no thread of a worker changes them */
    const setting_t path = {"PATH", getenv ("PATH")}, compiler = {"CC", getenv ("CC")};
    /* NOLINTEND(concurrency-mt-unsafe) */
    const char *folders = select_paths (&path, &job, arena);
    const char *values[] = {folders ? folders : "", compiler.value ? other_variables_give (&compiler, &job, arena) : NULL};
    return (record_strings_t){arena_copy (arena, (const void *)values, sizeof (values)), values[1] ? 2 : 1};
}

/*  ---- failures ------------------------------------------------------------------------------- */

static bool is_of_name (uint8_t letter)
{
    return isalnum (letter) || letter == '_';
}

static bool has_word (record_bytes_t text, const char *word, size_t size)
{
    const uint8_t *end = text.data + text.size;
    for (const uint8_t *at = text.data; (at = memmem (at, (size_t)(end - at), word, size)); at += size)
        if ((at == text.data || !is_of_name (at[-1])) && (at + size == end || !is_of_name (at[size])))
            return true;
    return false;
}

/*  A library may leave out its prefix: Open MPI calls OMPI_MCA_plm_rsh_agent only plm_rsh_agent. */
static bool is_mentioned (const char *name, size_t size, record_bytes_t output)
{
    for (size_t i = 1; i + TAIL_SIZE_MIN <= size; i++)
        if (name[i - 1] == '_' && memchr (name + i, '_', size - i) && has_word (output, name + i, size - i))
            return true;
    return size >= NAME_SIZE_MIN && has_word (output, name, size);
}

void other_variables_explain (const char *withheld, record_bytes_t output, char *reason, size_t size)
{
    for (const char *name = withheld; output.size && *name; name += strspn (name, " ")) {
        const size_t length = strcspn (name, " ");
        if (length <= NAME_SIZE_MAX && is_mentioned (name, length, output)) {
            char note[NAME_SIZE_MAX + 70], first[200];
            const size_t note_size = (size_t)snprintf (
                note, sizeof (note), "the worker withholds its %.*s: use --env or --secret", (int)length, name);
            const size_t room = size > note_size + 6 ? size - note_size - 2 : 4;
            shorten_text (reason, first, room < sizeof (first) ? room : sizeof (first));
            (void)snprintf (reason, size, "%s%s%s", first, *first ? "; " : "", note);
            return;
        }
        name += length;
    }
}
