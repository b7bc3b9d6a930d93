/*  copy - copies files between a rank's working directory and the folder of its set-up */
#include "actors/executor/setup/copy.h"

#include "storage/file_error.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/sendfile.h>
#include <unistd.h>

enum { PIECE = 1 << 30 };

static int copy_bytes (int from, int to)
{
    ssize_t size;
    while ((size = copy_file_range (from, NULL, to, NULL, PIECE, 0)) > 0)
        ;
    if (size < 0) /* not every file system has that call */
        while ((size = sendfile (to, from, NULL, PIECE)) > 0)
            ;
    return (int)size;
}

static int copy_file (const tree_entry_t *entry, const char *path)
{
    const struct timespec times[2] = {entry->status->st_atim, entry->status->st_mtim};
    int from = openat (entry->dir, entry->name, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    int to = from < 0 ? -1 : open (path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    bool failed = to < 0 || copy_bytes (from, to) || fchmod (to, entry->status->st_mode & 0777);
    int reason = errno;
    if (to >= 0) {
        futimens (to, times); /* also of a part, which must not look like a file of the rank */
        if (close (to) && !failed)
            failed = true, reason = errno;
    }
    if (from >= 0)
        close (from);
    errno = reason;
    return failed ? -1 : 0;
}

static int copy_link (const tree_entry_t *entry, const char *path, const char *from, const char *to)
{
    char target[PATH_MAX], moved[2 * PATH_MAX];
    ssize_t size = readlinkat (entry->dir, entry->name, target, sizeof (target) - 1);
    if (size < 0)
        return -1;
    target[size] = 0;
    size_t length = strlen (from);
    if (strncmp (target, from, length) || (target[length] && target[length] != '/'))
        return symlink (target, path);
    snprintf (moved, sizeof (moved), "%s%s", to, target + length);
    return symlink (moved, path);
}

int copy_entry (const tree_entry_t *entry, const char *path, const char *from, const char *to,
                nexus_error_t *error)
{
    mode_t mode = entry->status->st_mode;
    int rc = 0;
    unlink (path);
    if (S_ISDIR (mode))
        rc = mkdir (path, (mode & 0777) | S_IRWXU) && errno != EEXIST;
    else if (S_ISLNK (mode))
        rc = copy_link (entry, path, from, to);
    else if (S_ISREG (mode))
        rc = copy_file (entry, path);
    return rc ? file_error (entry->path, "copy it", errno, error) : 0;
}

bool copy_is_environment (int dir, const char *name)
{
    static const char *const marks[] = {"conda-meta", "pyvenv.cfg"};
    for (size_t i = 0; i < sizeof (marks) / sizeof (*marks); i++) {
        char path[PATH_MAX];
        snprintf (path, sizeof (path), "%s/%s", name, marks[i]);
        if (!faccessat (dir, path, F_OK, 0))
            return true;
    }
    return false;
}

typedef struct {
    const char *work, *dir;
    int64_t kept_after_s;
    nexus_error_t *error;
} results_t;

static int copy_result (void *argument, const tree_entry_t *entry)
{
    const results_t *self = argument;
    char path[2 * PATH_MAX], source[2 * PATH_MAX];
    struct stat status;
    snprintf (path, sizeof (path), "%s/%s", self->dir, entry->path);
    snprintf (source, sizeof (source), "%s/%s", self->work, entry->path);
    if (!strcmp (entry->name, "__pycache__"))
        return TREE_SKIP;
    if (S_ISDIR (entry->status->st_mode) && copy_is_environment (entry->dir, entry->name)) {
        if (unlink (path))
            tree_remove (path, NULL);
        return symlink (source, path) ? file_error (path, "make the link", errno, self->error)
                                      : TREE_SKIP;
    }
    if (!lstat (path, &status) && S_ISREG (status.st_mode) &&
        status.st_mtime > self->kept_after_s && status.st_mtime != entry->status->st_mtime)
        return TREE_SKIP;
    return copy_entry (entry, path, self->work, self->dir, self->error);
}

int copy_results (const char *work, const char *dir, int64_t kept_after_s, nexus_error_t *error)
{
    results_t self = {work, dir, kept_after_s, error};
    return access (work, F_OK) ? 0 : tree_walk (work, copy_result, &self, error);
}
