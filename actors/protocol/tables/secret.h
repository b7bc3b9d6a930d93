/*  secret - values of users, such as tokens, that their jobs get as environment variables

    The master that receives a value encrypts it before it becomes a command. The key is derived from
    the cluster's root key, which every master has in a file, and which no backup contains. The leader
    decrypts the value for the workers that run a job.

    Sources: libsodium (crypto_aead_xchacha20poly1305_ietf, crypto_generichash, sodium_pad).
*/
#pragma once

#include "actors/protocol/tables/ledger.h"
#include "transport/identity.h"

enum {
    SECRET_NAME_MAX = 127,
    SECRET_VALUE_MAX = 65536,
    SECRETS_MAX = 100, /* of one user */
    SECRETS_BYTES_MAX =
        256 << 10,        /* of one user, encrypted; each task_order may contain them all */
    SECRET_MASKED_MIN = 4 /* shorter values are not masked: they occur in any output */
};

/* clang-format off */

#define SECRET(F) \
    F (STRING, owner, _, .max = 63, .doc = "Name of its user.") \
    F (STRING, name, _, .max = 127, .doc = "Name of its environment variable.") \
    F (KEY, root, _, .doc = "Identifies the key: the public half of the root key from which it is derived.") \
    F (BYTES, sealed, _, .max = 65792, .flags = RECORD_SECRET, .doc = "The nonce, and the encrypted value.") \
    F (INT, updated_ms, _, .unit = "ms since 1970", .doc = "When its value was last set.") \
    F (UINT, first_job, _, .doc = "Jobs with a lower number do not get it: they were submitted before it existed, perhaps by an earlier user of that name.")
RECORD_DECLARE (secret, SECRET)

/*  Commands of the ledger. */
#define SET_SECRET(F) F (RECORD, secret, secret, .doc = "The secret. The ledger sets first_job.")
RECORD_DECLARE (set_secret, SET_SECRET)
#define REMOVE_SECRET(F) \
    F (STRING, owner, _, .max = 63, .doc = "Name of its user.") \
    F (STRING, name, _, .max = 127, .doc = "The secret.")
RECORD_DECLARE (remove_secret, REMOVE_SECRET)

/*  The API. */
#define SECRET_REQUEST(F) \
    F (STRING, name, _, .max = 511, .doc = "Name of the environment variable: letters, digits and _, without a digit first.") \
    F (STRING, value, _, .flags = RECORD_REQUIRED | RECORD_SECRET, .max = 65536, .doc = "The value. No answer contains it.")
RECORD_DECLARE (secret_request, SECRET_REQUEST)
#define SECRET_INFO(F) \
    F (STRING, name, _, .flags = RECORD_COLUMN, .max = 127, .doc = "Name of its environment variable.") \
    F (STRING, user, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Only jobs of this user get it.") \
    F (INT, updated_ms, _, .unit = "ms since 1970", .doc = "When its value was last set.")
RECORD_DECLARE (secret_info, SECRET_INFO)
#define SECRET_QUERY(F) F (STRING, user, _, .max = 63, .doc = "Whose secrets; empty: yours. Only an admin may name another user.")
RECORD_DECLARE (secret_query, SECRET_QUERY)
#define SECRET_LIST(F) F (RECORDS, secrets, secret_info, .max = 100, .doc = "By name.")
RECORD_DECLARE (secret_list, SECRET_LIST)
#define SECRET_REMOVAL(F) \
    F (STRING, name, _, .max = 511, .doc = "The secret.") \
    F (STRING, user, _, .max = 63, .doc = "Whose secret; empty: yours. Only an admin may name another user.")
RECORD_DECLARE (secret_removal, SECRET_REMOVAL)

/* clang-format on */

/*  Returns -1 with NEXUS_INVALID if no secret can have this name. The error does not repeat an invalid
    name, because it may be a value by mistake. */
int secret_check_name (const char *name, nexus_error_t *error);

/*  Encrypts a value for self->owner, self->name and self->updated_ms. Sets self->root, and self->sealed, which is in the
    arena. Returns -1 if the arena is full. */
int secret_seal (secret_t *self, const cluster_root_t *root, const char *value, arena_t *arena);
/*  Returns the value, in the arena. Returns NULL with an error for the user if the secret is damaged, or
    was encrypted for another root, owner or name. */
const char *secret_open (const secret_t *self, const cluster_root_t *root, arena_t *arena,
                         nexus_error_t *error);

/*  Returns the key of a row in LEDGER_SECRETS; with the name "", the prefix of all rows of the owner. */
ledger_key_t secret_key (const char *owner, const char *name);
/*  Reads the secrets of a user into the arena. Returns -1 if a row is damaged. */
int secret_list_owned (tables_txn_t *txn, const char *owner, arena_t *arena, secret_t **ret_secrets,
                       size_t *ret_count, nexus_error_t *error);
