/*  config_file - writes a configuration file that people also edit */
#include "cli/setup/config_file.h"

#include "cli/client/files.h"
#include "cli/client/printable.h"
#include "cli/common/command.h"
#include "cli/setup/yaml_edit.h"

#include <limits.h>
#include <stdlib.h>
#include <unistd.h>

enum { TEXT_MAX = 1 << 20 };

typedef struct {
    const record_t *record;
    const char *path;
    arena_t arena;
    buffer_t text, edited, changes;
} config_file_t;

/*  Keeps the former text beside the file, because the new one lacks its comments. */
static int write_anew (config_file_t *self, const void *value, const char *target,
                       nexus_error_t *error)
{
    const char *copy = arena_printf (&self->arena, "%s.old", self->path);
    if (file_write (copy, self->text.data, self->text.size, error) ||
        file_write_record (self->record, value, target, error))
        return -1;
    printable_print (stderr,
                     "nexus: %s has a form that cannot be changed in place. It keeps its settings, "
                     "but its comments are now only in %s\n",
                     self->path, copy);
    return 0;
}

static int update (config_file_t *self, const void *value, nexus_error_t *error)
{
    char target[PATH_MAX]; /* a link stays a link */
    record_faults_t faults = {.count = 0};
    void *before = arena_alloc (&self->arena, self->record->size);
    if (file_read (self->path, TEXT_MAX, &self->text, error))
        return -1;
    const char *text = self->text.size ? (const char *)self->text.data : "";
    if (record_from_yaml (self->record, text, self->text.size, 0, &self->arena, before, &faults))
        return nexus_error_set (error, NEXUS_INVALID, "%s",
                                record_faults_text (&faults, self->path, &self->arena));
    yaml_edit_list_changes (self->record, before, value, &self->changes);
    if (!self->changes.size)
        return 0;
    const char *path = realpath (self->path, target) ? target : self->path;
    if (yaml_edit (self->record, text, self->text.size, before, value, &self->edited)
            ? file_write (path, self->edited.data, self->edited.size, error)
            : write_anew (self, value, path, error))
        return -1;
    printable_print (stderr, "nexus: this command has changed %.*s in %s\n",
                     (int)self->changes.size, (const char *)self->changes.data, self->path);
    return 0;
}

int config_file_save (const record_t *record, const void *value, const char *path,
                      nexus_error_t *error)
{
    config_file_t self = {.record = record, .path = path};
    record_faults_t faults = {.count = 0};
    int rc;
    arena_init (&self.arena, 0, NULL, 0);
    if (record_check (record, value, &self.arena, &faults))
        rc = nexus_error_set (error, NEXUS_INVALID, "%s",
                              record_faults_text (&faults, "the options", &self.arena));
    else if (access (path, F_OK))
        rc = file_write_record (record, value, path, error);
    else
        rc = update (&self, value, error);
    buffer_free (&self.text);
    buffer_free (&self.edited);
    buffer_free (&self.changes);
    arena_reset (&self.arena);
    return rc;
}
