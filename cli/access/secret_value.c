/*  secret_value - the value of a secret, from a file as editors and shells save it */
#include "cli/access/secret_value.h"

#include "actors/protocol/tables/secret.h"
#include "runtime/memory.h"
#include "runtime/utf8.h"

#include <stdlib.h>
#include <string.h>

int secret_value_check (const char *value, size_t size, nexus_error_t *error)
{
    if (!size)
        return nexus_error_set (error, NEXUS_INVALID, "the value is empty");
    if (size > SECRET_VALUE_MAX)
        return nexus_error_set (error, NEXUS_INVALID, "the value has %zu bytes; %d are allowed",
                                size, SECRET_VALUE_MAX);
    if (!record_text_valid (value, size))
        return nexus_error_set (error, NEXUS_INVALID,
                                "the value is not UTF-8 text, or has control characters: save "
                                "text as UTF-8, and encode binary data with base64");
    return 0;
}

/*  Removes the byte order mark, and the CR of line ends. Returns the new size. */
static size_t normalize_lines (char *text, size_t size)
{
    size_t kept = 0;
    for (size_t i = utf8_mark_size (text, size); i < size; i++)
        if (text[i] != '\r' || (i + 1 < size && text[i + 1] != '\n'))
            text[kept++] = text[i];
    return kept;
}

/*  If only one line is not blank, keeps that line without its end. Returns the new size. */
static size_t trim_single_line (char *text, size_t size)
{
    size_t start = 0, length = 0;
    for (size_t at = 0, end = 0; at < size; at = end + 1) {
        bool blank = true;
        for (end = at; end < size && text[end] != '\n'; end++)
            blank &= text[end] == ' ' || text[end] == '\t';
        if (blank)
            continue;
        if (length)
            return size;
        start = at;
        length = end - at;
    }
    memmove (text, text + start, length);
    return length;
}

int secret_value_from_file (const uint8_t *data, size_t size, buffer_t *out, nexus_error_t *error)
{
    size_t room = size + 1;
    char *text = memory_new (room);
    if (size)
        memcpy (text, data, size);
    size = trim_single_line (text, normalize_lines (text, size));
    text[size] = 0;
    int rc = secret_value_check (text, size, error);
    if (rc == 0)
        buffer_append (out, text, size + 1);
    explicit_bzero (text, room);
    free (text);
    return out->failed ? nexus_error_set (error, NEXUS_EXHAUSTED, "out of memory") : rc;
}
