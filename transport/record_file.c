/*  record_file - a record in a file of its own: see the header */
#include "transport/record_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { SIZE_MAX_BYTES = 1 << 20, PATH_MAX_BYTES = 1200 };

static int file_failed (const char *path, const char *what, nexus_error_t *error)
{
    return nexus_error_set (error, errno == ENOENT ? NEXUS_NOT_FOUND : NEXUS_IO, "can't %s %s: %s",
                            what, path, strerror (errno));
}

int record_file_load (const record_t *kind, const char *path, arena_t *arena, void *value,
                      nexus_error_t *error)
{
    FILE *file = fopen (path, "re");
    if (!file)
        return file_failed (path, "open", error);
    char *text = arena_alloc (arena, SIZE_MAX_BYTES);
    size_t size = text ? fread (text, 1, SIZE_MAX_BYTES, file) : 0;
    bool failed = !text || ferror (file);
    fclose (file);
    if (failed || size == SIZE_MAX_BYTES)
        return nexus_error_set (error, NEXUS_CORRUPT, "%s: can't be read, or is too large", path);
    record_faults_t faults = {.count = 0};
    if (record_from_yaml (kind, text, size, RECORD_ALLOW_READONLY, arena, value, &faults))
        return nexus_error_set (error, NEXUS_CORRUPT, "%s",
                                record_faults_text (&faults, path, arena));
    return 0;
}

/*  The directory holds the new name when it is flushed. */
static int flush_directory (const char *path)
{
    char dir[PATH_MAX_BYTES];
    snprintf (dir, sizeof (dir), "%s", path);
    char *slash = strrchr (dir, '/');
    if (slash)
        *slash = 0;
    int fd = open (slash ? dir : ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int rc = fd < 0 ? -1 : fsync (fd);
    if (fd >= 0)
        close (fd);
    return rc;
}

int file_replace (const char *path, const buffer_t *content, nexus_error_t *error)
{
    char beside[PATH_MAX_BYTES];
    snprintf (beside, sizeof (beside), "%s.part", path);
    int fd = open (beside, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    errno = fd >= 0 ? ENOSPC : errno; /* a short write sets no reason */
    bool written = fd >= 0 && !content->failed &&
                   write (fd, content->data, content->size) == (ssize_t)content->size &&
                   fsync (fd) == 0;
    int reason = errno;
    if (fd >= 0 && close (fd))
        written = false;
    if (written && rename (beside, path) == 0 && flush_directory (path) == 0)
        return 0;
    if (!written)
        errno = reason;
    return file_failed (path, "write", error);
}

int record_file_save (const record_t *kind, const char *path, const void *value,
                      nexus_error_t *error)
{
    buffer_t text = {.limit = SIZE_MAX_BYTES};
    record_to_yaml (kind, value, 0, &text);
    if (text.size == 0)
        buffer_append (&text, "{}\n", 3); /* all its fields hold their defaults */
    int rc = file_replace (path, &text, error);
    buffer_free (&text);
    return rc;
}
