/*  manifest - the files on which the result of a set-up depends */
#include "actors/executor/setup/manifest.h"

#include "actors/protocol/messages/job.h"

#include <dirent.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define EXISTS "exists"

typedef crypto_generichash_state digest_t;

bool manifest_ignores (const char *path)
{
    const char *slash = strrchr (path, '/');
    return !strcmp (slash ? slash + 1 : path, "__pycache__") || !strcmp (path, PREPARED_FILE) ||
           !fnmatch ("task.[0-9]*.????????????????.yaml*", path, FNM_PATHNAME);
}

static void digest_file (digest_t *digest, const char *path)
{
    unsigned char piece[65536];
    int fd = open (path, O_RDONLY | O_CLOEXEC);
    for (ssize_t size; fd >= 0 && (size = read (fd, piece, sizeof (piece))) > 0;)
        crypto_generichash_update (digest, piece, (size_t)size);
    if (fd >= 0)
        close (fd);
}

static void digest_names (digest_t *digest, const char *path)
{
    struct dirent **items;
    int count = scandir (path, &items, NULL, alphasort);
    for (int i = 0; i < count; i++) {
        const char *name = items[i]->d_name;
        if (!manifest_ignores (name))
            crypto_generichash_update (digest, (const unsigned char *)name, strlen (name) + 1);
        free (items[i]);
    }
    if (count >= 0)
        free (items);
}

static void describe (const char *path, char state[PATH_MAX])
{
    struct stat status;
    unsigned char bytes[32];
    digest_t digest;
    memset (state, 0, PATH_MAX);
    if (lstat (path, &status)) {
        snprintf (state, PATH_MAX, "absent");
        return;
    }
    state[0] = S_ISLNK (status.st_mode) ? 'l' : status.st_mode & S_IXUSR ? 'x' : '-';
    if (readlink (path, state + 1, PATH_MAX - 2) >= 0)
        return;
    crypto_generichash_init (&digest, NULL, 0, sizeof (bytes));
    if (S_ISDIR (status.st_mode))
        digest_names (&digest, path);
    else if (S_ISREG (status.st_mode))
        digest_file (&digest, path);
    crypto_generichash_final (&digest, bytes, sizeof (bytes));
    sodium_bin2hex (state + 1, PATH_MAX - 1, bytes, sizeof (bytes));
}

static void append (buffer_t *self, const char *path, const char *state)
{
    buffer_append (self, path, strlen (path) + 1);
    buffer_append (self, state, strlen (state) + 1);
}

void manifest_add (buffer_t *self, const char *path)
{
    char state[PATH_MAX];
    describe (path, state);
    append (self, path, state);
}

void manifest_add_existing (buffer_t *self, const char *path)
{
    append (self, path, EXISTS);
}

static bool has_state (const char *path, const char *state)
{
    char now[PATH_MAX];
    if (!strcmp (state, EXISTS))
        return !access (path, F_OK);
    describe (path, now);
    return !strcmp (state, now);
}

bool manifest_matches (int fd, char changed[PATH_MAX])
{
    FILE *file = fdopen (fd, "r");
    char *path = NULL, *state = NULL;
    size_t path_room = 0, state_room = 0;
    bool same = file;
    while (same && getdelim (&path, &path_room, 0, file) > 0) {
        same = getdelim (&state, &state_room, 0, file) > 0 && has_state (path, state);
        if (!same)
            snprintf (changed, PATH_MAX, "%s", path);
    }
    same = same && !ferror (file);
    if (file)
        fclose (file);
    else
        close (fd);
    free (path);
    free (state);
    return same;
}
