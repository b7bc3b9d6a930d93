/*  unshared - says what to do after a task has failed to reach a file outside its sandbox */
#include "actors/executor/sandbox/unshared.h"

#include "actors/executor/sandbox/enclosure.h"
#include "actors/executor/setup/cache.h"
#include "actors/executor/shorten.h"

#include <stdio.h>
#include <unistd.h>

#define COUNT(table) (sizeof (table) / sizeof (*(table)))

enum { END_BYTES = 1500, PATH_SHOWN = 100, ADVICE_MAX = 300 };

typedef enum { ACCESS_FINE, ACCESS_MISSING, ACCESS_DENIED, ACCESS_READ_ONLY } access_t;

static access_t find_access (const char *line)
{
    /* clang-format off */
    static const struct { const char *words; access_t access; } errors[] = {
        {"read-only file", ACCESS_READ_ONLY}, {"permission denied", ACCESS_DENIED}, {"failed to map segment", ACCESS_DENIED},
        {"no such file", ACCESS_MISSING}, {"not found", ACCESS_MISSING}, {"NotFound", ACCESS_MISSING},
        {"not exist", ACCESS_MISSING}, {"n't exist", ACCESS_MISSING}, {"nonexistent", ACCESS_MISSING},
        {"not find", ACCESS_MISSING}, {"n't find", ACCESS_MISSING}, {"not open", ACCESS_MISSING},
        {"n't open", ACCESS_MISSING}, {"n't cd", ACCESS_MISSING}, {"failed to open", ACCESS_MISSING},
        {"unable to open", ACCESS_MISSING},
        {"not a directory", ACCESS_MISSING}, {"n't load", ACCESS_MISSING}, {"Incorrect path", ACCESS_MISSING},
        {"Repo id must", ACCESS_MISSING}}; /* Transformers takes a missing folder for a model's name */
    /* clang-format on */
    for (size_t i = 0; i < COUNT (errors); i++)
        if (strcasestr (line, errors[i].words))
            return errors[i].access;
    return ACCESS_FINE;
}

/*  Returns the folder around a path of which each job has its own, or NULL. */
static const char *find_own_folder (const char *path)
{
    static const char *const folders[] = {"/tmp", "/var/tmp", "/dev/shm", "/dev/fd", "/dev", "/proc"};
    for (size_t i = 0; i < COUNT (folders); i++)
        if (path_is_within (path, folders[i]))
            return folders[i];
    return NULL;
}

/*  Returns whether the machine has the first name of a path after a folder. Any user there can see that. */
static bool has_beginning (const char *path, const char *folder)
{
    char part[PATH_MAX];
    const size_t size = strlen (folder);
    if (!path[size] || !path[size + 1])
        return false;
    snprintf (part, sizeof (part), "%.*s", (int)(size + 1 + strcspn (path + size + 1, "/")), path);
    return !access (part, F_OK);
}

/*  Returns the two parts of the advice around the path, or NULL. It may change the path. */
static const char *const *advise (const view_t *view, char path[PATH_MAX], access_t access)
{
    static const char *const unseen[] = {"jobs on this worker do not see ",
                                         ": if it exists, its owner can add it with --share"};
    static const char *const read_only[] = {"jobs on this worker cannot write in ",
                                            ": its owner can allow it with --share PATH:rw"};
    static const char *const own_home[] = {"each job has a new home on this worker: for its owner's, write ",
                                           ", which needs --share"};
    static const char *const no_tmp[] = {"jobs on this worker cannot use ", ": write to $TMPDIR"};
    char real[PATH_MAX], rest[END_BYTES + 1];
    const char *home = getenv ("HOME"), *in_cache = strstr (path, "/" CACHE_FOLDER "/");
    if (home && in_cache &&
        sscanf (in_cache, "/" CACHE_FOLDER "/%*[^/]/" CACHE_HOME "%*[^/]/%1500[^\n]", rest) == 1) {
        snprintf (path, PATH_MAX, "%s/%s", home, rest);
        return *rest != '.' && access == ACCESS_MISSING ? own_home : NULL;
    }
    const view_entry_t *entry = view_look (view, path, real);
    snprintf (path, PATH_MAX, "%s", entry ? entry->path : real);
    if (entry)
        return entry->why == VIEW_FOR_SHARE && entry->kind == VIEW_READ && access != ACCESS_MISSING
                   ? read_only
                   : NULL;
    if (access == ACCESS_READ_ONLY)
        return NULL;
    const char *own = home && path_is_beneath (path, home) ? NULL : find_own_folder (path);
    if (!own)
        return has_beginning (path, "") ? unseen : NULL;
    if (!strstr (own, "/tmp") || !strncmp (path, JOB_TMP, strlen (JOB_TMP)))
        return NULL;
    const bool is_in_folder = has_beginning (path, own) && strchr (path + strlen (own) + 1, '/');
    if (is_in_folder)
        return unseen;
    snprintf (path, PATH_MAX, "%s", own);
    return view->lacks_tmp && access == ACCESS_DENIED ? no_tmp : NULL;
}

/*  A shell puts its script and the number of the line before an error. */
static bool names_source (const char *after)
{
    return !strncmp (after, ": line ", strlen (": line ")) ||
           (*after == ':' && strspn (after + 1 + (after[1] == ' '), "0123456789"));
}

/*  A line has a character before it. */
static bool advise_line (const view_t *view, const char *line, char ret_advice[ADVICE_MAX])
{
    char path[PATH_MAX], shown[PATH_SHOWN];
    const access_t access = find_access (line);
    for (const char *at = line + strlen (line); access && at >= line; at--) {
        /*  \x98 and \xe2 belong to the quotation marks of coreutils. */
        if (*at != '/' || at[1] == '/' || !strchr (" \t\n'\"`=([\x98", at[-1]))
            continue;
        const bool is_quoted = strchr ("'\"\x98", at[-1]);
        int end = (int)strcspn (at, is_quoted ? "'\"\xe2" : " \t\r'\"`:;,)]");
        if (names_source (at + end))
            continue;
        while (end > 1 && strchr ("./", at[end - 1]))
            end--;
        snprintf (path, sizeof (path), "%.*s", end, at);
        const char *const *advice = advise (view, path, access);
        if (advice) {
            shorten_to_line (path, shown, sizeof (shown));
            return snprintf (ret_advice, ADVICE_MAX, "%s%s%s", advice[0], shown, advice[1]);
        }
    }
    const char *general =
        access == ACCESS_READ_ONLY
            ? "an image and the system are read-only: write to ~, /tmp or a --share PATH:rw"
        : access == ACCESS_DENIED && view->is_noexec ? UNSHARED_NOEXEC
                                                     : NULL;
    return general && snprintf (ret_advice, ADVICE_MAX, "%s", general);
}

bool unshared_explain (const view_t *view, record_bytes_t output, char *reason, size_t size)
{
    char text[END_BYTES + 2] = "\n", advice[ADVICE_MAX], whole[800];
    const size_t length = output.size < END_BYTES ? output.size : END_BYTES;
    if (length)
        memcpy (text + 1, output.data + output.size - length, length);
    for (char *start; (start = memrchr (text, '\n', length + 1)); *start = 0)
        if (advise_line (view, start + 1, advice)) {
            snprintf (whole, sizeof (whole), "%s%s%s", advice, *reason ? "; " : "", reason);
            shorten_text (whole, reason, size);
            return true;
        }
    return false;
}
