/*  missing_path - a worker that another one cannot reach, as its report says */
#include "actors/protocol/messages/missing_path.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

/* clang-format off */
#define RECORD_SELF missing_path_t
RECORD_DEFINE (missing_path, 0, 0, "A worker that cannot be reached.", MISSING_PATH)
#undef RECORD_SELF
/* clang-format on */

static bool begins_with_address (const char *text)
{
    size_t word = strcspn (text, " ");
    return word > 2 && text[word - 1] == ':' && text[word - 2] >= '0' && text[word - 2] <= '9' &&
           memchr (text, ':', word - 1) != NULL;
}

void missing_path_describe (const missing_path_t *path, const char *from, char *text, size_t size)
{
    const char *failures = path->failures && *path->failures ? path->failures : "no answer";
    const char *to = path->name && *path->name ? path->name : "another worker";
    assert (size >= 4);
    if ((size_t)snprintf (text, size, "%s cannot reach %s%s%s", from, to,
                          begins_with_address (failures) ? " at " : ": ", failures) < size)
        return;
    size_t end = size - 4;
    while (end && ((uint8_t)text[end] & 0xc0) == 0x80) /* continues a character (RFC 3629) */
        end--;
    memcpy (text + end, "...", 4);
}

bool missing_path_concerns (const missing_path_t *self, const char *job_id, bool has_aggregators)
{
    if (self->job_id && *self->job_id)
        return !strcmp (self->job_id, job_id);
    return record_strings_has (&self->jobs, job_id) || has_aggregators;
}
