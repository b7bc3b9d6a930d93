/*  files - reads whole files, and writes files that only their owner can read */
#include "cli/client/files.h"

#include "runtime/durable_file.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

int file_write (const char *path, const void *data, size_t size, nexus_error_t *error)
{
    return file_replace (path, data, size, 0600, error);
}

int file_write_record (const record_t *record, const void *value, const char *path,
                       nexus_error_t *error)
{
    buffer_t text = {0};
    record_to_yaml (record, value, RECORD_SHOW_SECRETS, &text);
    int rc = text.failed ? nexus_error_set (error, NEXUS_INVALID,
                                            "cannot write %s: a name or a path is not UTF-8", path)
                         : file_write (path, text.data, text.size, error);
    buffer_free (&text);
    return rc;
}

int file_make_dir (const char *path, nexus_error_t *error)
{
    if (mkdir (path, 0700) ? errno == EEXIST : !file_flush_directory (path))
        return 0;
    return nexus_error_set (error, errno == ENOSPC ? NEXUS_EXHAUSTED : NEXUS_IO,
                            "cannot create the directory %s: %s", path, strerror (errno));
}

int file_make_dirs (const char *path, nexus_error_t *error)
{
    char part[4096];
    for (const char *end = strchr (path + 1, '/'); end; end = strchr (end + 1, '/')) {
        snprintf (part, sizeof (part), "%.*s", (int)(end - path), path);
        if (file_make_dir (part, error))
            return -1;
    }
    return file_make_dir (path, error);
}

int file_read (const char *path, size_t size_max, buffer_t *out, nexus_error_t *error)
{
    FILE *file = strcmp (path, "-") == 0 ? stdin : fopen (path, "rbe");
    if (!file)
        return nexus_error_set (error, errno == ENOENT ? NEXUS_NOT_FOUND : NEXUS_IO,
                                "cannot read %s: %s", path, strerror (errno));
    for (size_t got = 1; got && out->size <= size_max && !out->failed;) {
        uint8_t *to = buffer_reserve (out, 65536);
        got = to ? fread (to, 1, 65536, file) : 0;
        out->size += got;
    }
    int rc = 0;
    if (ferror (file) || out->failed)
        rc = nexus_error_set (error, NEXUS_IO, "cannot read %s: %s", path,
                              out->failed ? "out of memory" : strerror (errno));
    else if (out->size > size_max)
        rc = nexus_error_set (error, NEXUS_INVALID, "%s is larger than %zu KiB", path,
                              size_max >> 10);
    if (file != stdin)
        fclose (file);
    return rc;
}
