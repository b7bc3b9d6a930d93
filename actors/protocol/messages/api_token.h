/*  api_token - the tokens with which users and programs call the API, and their roles

    A token is a text: nexus-api-NAME-SECRET, where SECRET has 64 random hex digits. The ledger
    stores only its hash. The name identifies the token and its user: it is in the log, in the audit
    log, and it owns the jobs that were submitted with the token.

    A token without a text gives its role to the client certificate that has its name. It has a hash
    too, by which running calls notice that it was revoked.
*/
#pragma once

#include "runtime/error.h"
#include "runtime/record/record.h"

enum {
    API_TOKENS_MAX = 10000, /* in a cluster */
    API_TOKEN_TEXT_MAX = 200
};

/*  A bearer token that begins with this text means: my client certificate says who I am. */
#define API_TOKEN_CERTIFICATE "certificate"

/* clang-format off */

/*  Each role may do everything that the roles before it may, except joiner, which is apart. */
#define API_ROLES(E) \
    E (API_NO_ROLE, "none")        /* has no token */ \
    E (API_JOINER, "joiner")       /* lets workers join, one at a time */ \
    E (API_VIEWER, "viewer")       /* reads */ \
    E (API_SUBMITTER, "submitter") /* submits jobs, and stops its own */ \
    E (API_OPERATOR, "operator")   /* manages workers, jobs, leadership and the key-value store */ \
    E (API_ADMIN, "admin")         /* does everything */
RECORD_ENUM (api_role, API_ROLES)

#define API_TOKEN(F) \
    F (STRING, name, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Its name, which is also the name of its user.") \
    F (ENUM, role, api_role, .flags = RECORD_COLUMN, .doc = "What it may do.") \
    F (STRINGS, sites, _, .max = 32, .doc = "It may submit jobs only for these sites, and manage only their workers; empty: all sites.") \
    F (STRING, created_by, _, .max = 63, .doc = "Name of the token that created it.") \
    F (INT, created_ms, _, .unit = "ms since 1970", .doc = "When it was created.") \
    F (INT, rotated_ms, _, .unit = "ms since 1970", .doc = "When its secret was last replaced; 0: never.") \
    F (INT, used_ms, _, .unit = "ms since 1970", .doc = "When it was last used, to a day; 0: never.") \
    F (UINT, valid_ms, _, .unit = "ms", .doc = "How long it is valid after its creation and after each rotation; 0: forever.") \
    F (INT, not_after_ms, _, .unit = "ms since 1970", .doc = "When it expires, as time of day for users; 0: never.") \
    F (INT, not_after_clock_ms, _, .unit = "ms of the cluster clock", .doc = "When it expires; 0: never.") \
    F (KEY, hash, _, .doc = "BLAKE2b-256 of its text. Not in answers of the API.") \
    F (KEY, old_hash, _, .doc = "The same of the text before the last rotation.") \
    F (INT, old_not_after_clock_ms, _, .unit = "ms of the cluster clock", .doc = "When that text expires.") \
    F (BOOL, certificate, _, .since = 2, .doc = "It has no text: its user logs in with a client certificate that has this name.")
RECORD_DECLARE (api_token, API_TOKEN)

/* clang-format on */

enum { API_CERTIFICATE_NAMES_MAX = 4 };

/*  A valid client certificate. */
typedef struct {
    char names[API_CERTIFICATE_NAMES_MAX][64]; /* its common name, then its e-mail addresses */
    size_t name_count;
    bool of_user, of_worker; /* whose authority has signed it; at least one is true */
} api_certificate_t;

/*  Returns whether this is a valid name: 1 to 63 letters, digits and . _ @ + -, with a letter or
    digit first. Only ASCII, so that two names never look alike. */
bool api_token_name_valid (const char *name);

/*  Writes the text of a token. */
void api_token_write (const char *name, const record_key_t *secret, char text[API_TOKEN_TEXT_MAX]);
/*  Reads the name in a token's text. Returns false if this is not the text of such a token. */
bool api_token_read_name (const char *text, char name[64]);
record_key_t api_token_hash (const char *text);

/*  Returns 0 if the text with this hash is valid at clock_ms of the cluster clock, or -1 with
    NEXUS_DENIED. */
int api_token_check (const api_token_t *self, const record_key_t *hash, int64_t clock_ms,
                     nexus_error_t *error);
