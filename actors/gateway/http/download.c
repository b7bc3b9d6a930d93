/*  download - sends a file, or a range of it, that an operation reads piece by piece */
#include "actors/gateway/http/download.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

enum { DIGITS_MAX = 18 };

/*  Returns the text after a number, or NULL. */
static const char *read_number (const char *text, uint64_t *ret_number)
{
    size_t digits = strspn (text, "0123456789");
    if (!digits || digits > DIGITS_MAX)
        return NULL;
    *ret_number = strtoull (text, NULL, 10);
    return text + digits;
}

void download_begin (download_t *self, const char *range, const char *if_range,
                     model_file_query_t *query, arena_t *arena)
{
    uint64_t first = 0, last = 0;
    const char *dash = strncmp (range, "bytes=", 6) == 0 ? read_number (range + 6, &first) : NULL;
    if (!dash || *dash != '-' || query->offset || query->length)
        return;
    const char *end = dash[1] ? read_number (dash + 1, &last) : "";
    if (!end || *end || (dash[1] && last < first))
        return;
    if (*if_range) {
        size_t size = strspn (if_range + 1, "0123456789abcdef");
        if (*if_range != '"' || !size || size > MODEL_ID_MAX ||
            strcmp (if_range + 1 + size, "\"") != 0)
            return;
        const char *id = arena_strndup (arena, if_range + 1, size);
        if (*query->model && strcmp (query->model, id) != 0)
            return;
        query->model = id;
    }
    self->ranged = true;
    query->offset = first;
    query->length = dash[1] ? last - first + 1 : 0;
}

/*  The header is "*", or a list of tags. Each is in quotation marks, also a weak one. */
static bool is_known (const char *header, const char *model)
{
    char tag[MODEL_ID_MAX + 3];
    (void)snprintf (tag, sizeof (tag), "\"%s\"", model);
    return strcmp (header, "*") == 0 || strstr (header, tag);
}

static void take_first (download_t *self, uint64_t size, model_file_query_t *query)
{
    uint64_t left = query->offset < size ? size - query->offset : 0;
    self->begun = true;
    self->bytes = query->length = query->length && query->length < left ? query->length : left;
    self->status = !self->ranged ? 200 : left ? 206 : 416;
    if (self->status == 206)
        (void)snprintf (self->range, sizeof (self->range), "bytes %" PRIu64 "-%" PRIu64 "/%" PRIu64,
                        query->offset, query->offset + self->bytes - 1, size);
    else if (self->status == 416)
        (void)snprintf (self->range, sizeof (self->range), "bytes */%" PRIu64, size);
}

bool download_continue (download_t *self, const model_file_piece_t *piece,
                        model_file_query_t *query)
{
    if (!self->begun && self->known && is_known (self->known, piece->model)) {
        *self = (download_t){.begun = true, .status = 304};
        return false;
    }
    if (!self->begun)
        take_first (self, piece->size, query);
    query->model = piece->model;
    query->offset += piece->data.size;
    query->length -= piece->data.size;
    return query->length > 0;
}
