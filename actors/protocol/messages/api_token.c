/*  api_token - the tokens with which users and programs call the API, and their roles */
#include "actors/protocol/messages/api_token.h"

#include <sodium.h>
#include <stdio.h>

#define PREFIX "nexus-api-"
enum { SECRET_DIGITS = 64 };

/* clang-format off */
RECORD_ENUM_DEFINE (api_role, API_ROLES)
#define RECORD_SELF api_token_t
RECORD_DEFINE (api_token, 0, 0, "A token for the API.", API_TOKEN)
#undef RECORD_SELF
/* clang-format on */

bool api_token_name_valid (const char *name)
{
    static const char letters[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";
    size_t size = strlen (name);
    if (!size || size > 63 || !strchr (letters, name[0]))
        return false;
    for (size_t i = 0; i < size; i++)
        if (!strchr (letters, name[i]) && !strchr ("._@+-", name[i]))
            return false;
    return true;
}

void api_token_write (const char *name, const record_key_t *secret, char text[API_TOKEN_TEXT_MAX])
{
    char hex[SECRET_DIGITS + 1];
    sodium_bin2hex (hex, sizeof (hex), secret->bytes, sizeof (secret->bytes));
    snprintf (text, API_TOKEN_TEXT_MAX, PREFIX "%.63s-%s", name, hex);
    sodium_memzero (hex, sizeof (hex));
}

bool api_token_read_name (const char *text, char name[64])
{
    size_t size = strlen (text), around = strlen (PREFIX) + 1 + SECRET_DIGITS;
    if (strncmp (text, PREFIX, strlen (PREFIX)) != 0 || size <= around || size > around + 63 ||
        text[size - SECRET_DIGITS - 1] != '-')
        return false;
    snprintf (name, 64, "%.*s", (int)(size - around), text + strlen (PREFIX));
    return api_token_name_valid (name);
}

record_key_t api_token_hash (const char *text)
{
    record_key_t hash;
    crypto_generichash (hash.bytes, sizeof (hash.bytes), (const uint8_t *)text, strlen (text), NULL,
                        0);
    return hash;
}

static bool has_passed (int64_t not_after_ms, int64_t clock_ms)
{
    return not_after_ms && clock_ms >= not_after_ms;
}

int api_token_check (const api_token_t *self, const record_key_t *hash, int64_t clock_ms,
                     nexus_error_t *error)
{
    bool now = sodium_memcmp (hash->bytes, self->hash.bytes, sizeof (hash->bytes)) == 0;
    bool old = sodium_memcmp (hash->bytes, self->old_hash.bytes, sizeof (hash->bytes)) == 0;
    if (!now && !old)
        return nexus_error_set (error, NEXUS_DENIED, "the cluster does not know this token");
    if (now && self->certificate && has_passed (self->not_after_clock_ms, clock_ms))
        return nexus_error_set (error, NEXUS_DENIED,
                                "the role of \"%s\" has expired: an admin renews it with nexus "
                                "token rotate %s",
                                self->name, self->name);
    if (now ? has_passed (self->not_after_clock_ms, clock_ms)
            : has_passed (self->old_not_after_clock_ms, clock_ms))
        return nexus_error_set (error, NEXUS_DENIED, "the token \"%s\" %s", self->name,
                                now ? "has expired" : "was replaced by a newer one");
    return 0;
}
