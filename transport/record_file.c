/*  record_file - a record in a file of its own: see the header */
#include "transport/record_file.h"

#include "runtime/durable_file.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

enum { SIZE_MAX_BYTES = 1 << 20 };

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

int record_file_save (const record_t *kind, const char *path, const void *value,
                      nexus_error_t *error)
{
    buffer_t text = {.limit = SIZE_MAX_BYTES};
    record_to_yaml (kind, value, 0, &text);
    int rc = text.failed ? nexus_error_set (error, NEXUS_EXHAUSTED,
                                            "cannot write %s: it is too large", path)
                         : file_replace (path, text.data, text.size, 0600, error);
    buffer_free (&text);
    return rc;
}
