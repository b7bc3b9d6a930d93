/*  token_file - the file with the tokens of the first administrators */
#include "actors/gateway/access/token_file.h"

#include "runtime/memory.h"
#include "runtime/utf8.h"

#include <errno.h>
#include <fcntl.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { HASH_DIGITS = 64 };

typedef struct {
    record_key_t hash;
    char name[64];
    api_role_t role;
} entry_t;

struct token_file {
    char *path;
    struct stat seen;
    bool read; /* seen describes the last version of the file, or that it was missing */
    entry_t *entries;
    size_t count;
};

int token_file_add (const char *path, const char *token, const char *name, api_role_t role,
                    nexus_error_t *error)
{
    char hex[HASH_DIGITS + 1], line[200];
    size_t name_size = strlen (name);
    if (!name_size || name_size > 63 || strcspn (name, " \t\r\n#") != name_size)
        return nexus_error_set (
            error, NEXUS_INVALID,
            "\"%.80s\" is no name for a token: 1 to 63 characters without spaces", name);
    record_key_t hash = api_token_hash (token);
    sodium_bin2hex (hex, sizeof (hex), hash.bytes, sizeof (hash.bytes));
    int size = snprintf (line, sizeof (line), "%s %s %s\n", hex, name,
                         record_choice_name (&api_role_choices, (int)role));
    int fd = open (path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (fd < 0)
        return nexus_error_set (error, NEXUS_IO, "token file %s: %s", path, strerror (errno));
    ssize_t written = write (fd, line, (size_t)size);
    int rc = written == size ? fsync (fd) : -1;
    if (close (fd) || rc)
        return nexus_error_set (error, NEXUS_IO, "token file %s: %s", path, strerror (errno));
    return 0;
}

token_file_t *token_file_new (const char *path)
{
    token_file_t *self = memory_new (sizeof (*self));
    self->path = memory_copy_text (path);
    return self;
}

void token_file_destroy (token_file_t **self_p)
{
    token_file_t *self = *self_p;
    if (!self)
        return;
    free (self->entries);
    free (self->path);
    free (self);
    *self_p = NULL;
}

/*  Returns 1 for an entry, 0 for an empty line or a comment, or -1 for an invalid line. */
static int parse_line (char *line, entry_t *entry)
{
    char *rest = NULL;
    const char *hash = strtok_r (line, " \t\r\n", &rest);
    if (!hash || *hash == '#')
        return 0;
    const char *name = strtok_r (NULL, " \t\r\n", &rest);
    const char *role = strtok_r (NULL, " \t\r\n", &rest);
    size_t size = 0;
    if (strlen (hash) != HASH_DIGITS ||
        sodium_hex2bin (entry->hash.bytes, sizeof (entry->hash.bytes), hash, HASH_DIGITS, NULL,
                        &size, NULL) ||
        size != sizeof (entry->hash.bytes) || !name || strlen (name) > 63 ||
        strtok_r (NULL, " \t\r\n", &rest))
        return -1;
    int value = role ? record_choice_value (&api_role_choices, role) : API_ADMIN;
    if (value <= API_NO_ROLE)
        return -1;
    snprintf (entry->name, sizeof (entry->name), "%s", name);
    entry->role = (api_role_t)value;
    return 1;
}

static int read_entries (token_file_t *self, FILE *file, nexus_error_t *error)
{
    char line[512];
    for (int number = 1; fgets (line, sizeof (line), file); number++) {
        entry_t entry;
        size_t skip = number == 1 ? utf8_mark_size (line, strlen (line)) : 0;
        bool is_text = !utf8_find_bad_line (line, strlen (line));
        int found = is_text ? parse_line (line + skip, &entry) : -1;
        if (found < 0)
            return nexus_error_set (
                error, NEXUS_INVALID,
                "token file %s, line %d: %s; until this is corrected, the API rejects all tokens "
                "of the file",
                self->path, number,
                is_text ? "expected a hash of 64 hex digits, a name and a role (viewer, submitter, "
                          "operator, admin or joiner)"
                        : UTF8_EXPECTED);
        if (found && self->count == TOKEN_FILE_MAX)
            return nexus_error_set (error, NEXUS_EXHAUSTED, "token file %s: more than %d tokens",
                                    self->path, TOKEN_FILE_MAX);
        if (found)
            self->entries[self->count++] = entry;
    }
    return 0;
}

int token_file_refresh (token_file_t *self, nexus_error_t *error)
{
    struct stat now = {0};
    bool there = stat (self->path, &now) == 0;
    int why = errno;
    bool same = now.st_ino == self->seen.st_ino && now.st_size == self->seen.st_size &&
                now.st_mtim.tv_sec == self->seen.st_mtim.tv_sec &&
                now.st_mtim.tv_nsec == self->seen.st_mtim.tv_nsec;
    if (self->read && same)
        return 0;
    self->seen = now;
    self->read = true;
    self->count = 0;
    FILE *file = there ? fopen (self->path, "re") : NULL;
    if (!file)
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "token file %s: %s; until it can be read, its tokens are rejected",
                                self->path, strerror (there ? errno : why));
    free (self->entries);
    self->entries = calloc (TOKEN_FILE_MAX, sizeof (entry_t));
    int rc = self->entries ? read_entries (self, file, error)
                           : nexus_error_set (error, NEXUS_EXHAUSTED, "out of memory");
    fclose (file);
    if (rc)
        self->count = 0;
    return rc;
}

api_role_t token_file_find (const token_file_t *self, const char *token, const char **ret_name)
{
    return token_file_find_hash (self, api_token_hash (token), ret_name);
}

api_role_t token_file_find_hash (const token_file_t *self, record_key_t hash, const char **ret_name)
{
    const entry_t *found = NULL;
    for (size_t i = 0; i < self->count; i++)
        if (sodium_memcmp (hash.bytes, self->entries[i].hash.bytes, sizeof (hash.bytes)) == 0)
            found = &self->entries[i];
    *ret_name = found ? found->name : "";
    return found ? found->role : API_NO_ROLE;
}
