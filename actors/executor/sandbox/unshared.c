/*  unshared - names a folder that a failed task has missed, because the machine's owner does not share it */
#include "actors/executor/sandbox/unshared.h"

#include "actors/executor/setup/cache.h"
#include "actors/executor/shorten.h"

#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

enum { END_BYTES = 1500, PATH_SHOWN = 100 };

/*  Cuts a path to its folder. Returns false if the machine lacks that, or tasks have their own. */
static bool find_folder (char *path)
{
    static const char *const common[] = {"", "/", "/tmp", "/var/tmp", "/home", "/dev/shm", "/dev"};
    struct stat status;
    const bool exists = !stat (path, &status);
    char *slash = exists && S_ISDIR (status.st_mode) ? NULL : strrchr (path, '/');
    if (slash)
        *slash = 0;
    const char *home = getenv ("HOME");
    bool is_common = slash && home && !strcmp (path, home);
    for (size_t i = 0; i < sizeof (common) / sizeof (*common); i++)
        is_common |= !strcmp (path, common[i]);
    if (is_common && slash && exists && S_ISREG (status.st_mode))
        *slash = '/'; /* the owner can share that one file */
    else if (is_common)
        return false;
    return !access (path, F_OK) && !path_is_within (path, "/proc") &&
           !path_is_within (path, "/dev/fd");
}

/*  Returns the two parts of the advice around the path, or NULL. It may change the path. */
static const char *const *advise (const view_t *view, char path[PATH_MAX], bool was_refused)
{
    static const char *const unseen[] = {"jobs on this worker do not see ",
                                         ": its owner can add it with --share"};
    static const char *const read_only[] = {"jobs on this worker cannot write in ",
                                            ": its owner can allow it with --share PATH:rw"};
    static const char *const own_home[] = {"each job has a new home on this worker: write ",
                                           ", which its owner must --share"};
    char rest[END_BYTES + 1];
    const char *home = getenv ("HOME"), *in_cache = strstr (path, "/" CACHE_FOLDER "/");
    if (home && in_cache &&
        sscanf (in_cache, "/" CACHE_FOLDER "/%*[^/]/" CACHE_HOME "%*[^/]/%1500[^\n]", rest) == 1) {
        snprintf (path, PATH_MAX, "%s/%s", home, rest);
        return *rest != '.' && !access (path, F_OK) ? own_home : NULL;
    }
    const view_entry_t *entry = view_find (view, path);
    if (!entry)
        return find_folder (path) ? unseen : NULL;
    snprintf (path, PATH_MAX, "%s", entry->path);
    return entry->is_shared && entry->kind == VIEW_READ && was_refused ? read_only : NULL;
}

bool unshared_explain (const view_t *view, record_bytes_t output, char *reason, size_t size)
{
    char text[END_BYTES + 2] = " ", path[PATH_MAX], shown[PATH_SHOWN], whole[800];
    const size_t length = output.size < END_BYTES ? output.size : END_BYTES;
    if (length)
        memcpy (text + 1, output.data + output.size - length, length);
    const bool was_refused = strstr (text, "Read-only file") || strstr (text, "Permission denied");
    for (const char *at = text + length; at > text; at--) {
        /*  \x98 and \xe2 belong to the quotation marks of coreutils. */
        if (*at != '/' || at[1] == '/' || !strchr (" \t\n'\"`=([\x98", at[-1]))
            continue;
        const bool is_quoted = strchr ("'\"\x98", at[-1]);
        int end = (int)strcspn (at, is_quoted ? "'\"\n\xe2" : " \t\r\n'\"`:;,)]");
        while (end > 1 && strchr ("./", at[end - 1]))
            end--;
        snprintf (path, sizeof (path), "%.*s", end, at);
        const char *const *advice = advise (view, path, was_refused);
        if (!advice)
            continue;
        shorten_to_line (path, shown, sizeof (shown));
        snprintf (whole, sizeof (whole), "%s%s%s%s%s", advice[0], shown, advice[1],
                  *reason ? "; " : "", reason);
        shorten_text (whole, reason, size);
        return true;
    }
    return false;
}
