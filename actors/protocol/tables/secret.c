/*  secret - values of users, such as tokens, that their jobs get as environment variables */
#include "actors/protocol/tables/secret.h"

#include "actors/protocol/rules/task_variables.h"

#include <sodium.h>

/* clang-format off */
#define RECORD_SELF secret_t
RECORD_DEFINE (secret, 0, 0, "An encrypted secret of a user.", SECRET)
#undef RECORD_SELF
#define RECORD_SELF set_secret_t
RECORD_DEFINE (set_secret, 234, 0, "Add a secret, or replace its value.", SET_SECRET)
#undef RECORD_SELF
#define RECORD_SELF remove_secret_t
RECORD_DEFINE (remove_secret, 235, 0, "Remove a secret.", REMOVE_SECRET)
#undef RECORD_SELF
#define RECORD_SELF secret_request_t
RECORD_DEFINE (secret_request, 0, 0, "The value of a secret.", SECRET_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF secret_info_t
RECORD_DEFINE (secret_info, 0, 0, "A secret, without its value.", SECRET_INFO)
#undef RECORD_SELF
#define RECORD_SELF secret_query_t
RECORD_DEFINE (secret_query, 0, 0, "Which secrets to list.", SECRET_QUERY)
#undef RECORD_SELF
#define RECORD_SELF secret_list_t
RECORD_DEFINE (secret_list, 0, 0, "The secrets of a user, without their values.", SECRET_LIST)
#undef RECORD_SELF
#define RECORD_SELF secret_removal_t
RECORD_DEFINE (secret_removal, 0, 0, "Which secret to remove.", SECRET_REMOVAL)
#undef RECORD_SELF
/* clang-format on */

enum {
    NONCE = crypto_aead_xchacha20poly1305_ietf_NPUBBYTES,
    TAG = crypto_aead_xchacha20poly1305_ietf_ABYTES,
    KEY = crypto_aead_xchacha20poly1305_ietf_KEYBYTES,
    BLOCK = 64 /* values are padded, so that the length of a password stays unknown */
};

int secret_check_name (const char *name, nexus_error_t *error)
{
    size_t size = strspn (name, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz_0123456789");
    if (!size || name[size] || size > SECRET_NAME_MAX || (*name >= '0' && *name <= '9'))
        return nexus_error_set (error, NEXUS_INVALID,
                                "the name of a secret is that of an environment variable, such as "
                                "HF_TOKEN: 1 to %d letters, digits and _, without a digit first",
                                SECRET_NAME_MAX);
    if (task_variable_is_reserved (name, &(job_spec_t){.launch = LAUNCH_PLAIN}))
        return nexus_error_set (error, NEXUS_INVALID,
                                "%s is set by Nexus itself for each rank: choose another name",
                                name);
    return 0;
}

/*  ---- encryption ------------------------------------------------------------------------ */

static void derive_key (const cluster_root_t *root, uint8_t key[KEY])
{
    static const uint8_t purpose[] = "nexus secrets";
    crypto_generichash (key, KEY, purpose, sizeof (purpose), root->secret_key,
                        sizeof (root->secret_key));
}

/*  The nonce is a keyed hash of all that is encrypted with it, as in SIV (RFC 5297). So it never
    serves for two texts, and an actor needs no random numbers. The time hides that a value is set
    again. */
static void derive_nonce (const secret_t *self, const cluster_root_t *root, const char *value,
                          uint8_t nonce[NONCE])
{
    const char *texts[] = {"nexus secret nonce", self->owner, self->name, value};
    crypto_generichash_state state;
    crypto_generichash_init (&state, root->secret_key, sizeof (root->secret_key), NONCE);
    for (size_t i = 0; i < sizeof (texts) / sizeof (texts[0]); i++)
        crypto_generichash_update (&state, (const uint8_t *)texts[i], strlen (texts[i]) + 1);
    crypto_generichash_update (&state, (const uint8_t *)&self->updated_ms,
                               sizeof (self->updated_ms));
    crypto_generichash_final (&state, nonce, NONCE);
}

int secret_seal (secret_t *self, const cluster_root_t *root, const char *value, arena_t *arena)
{
    const ledger_key_t row = secret_key (self->owner, self->name);
    size_t size = strlen (value), padded = (size / BLOCK + 1) * BLOCK;
    uint8_t key[KEY], *sealed = arena_alloc (arena, NONCE + padded + TAG);
    if (!sealed)
        return -1;
    derive_nonce (self, root, value, sealed);
    memcpy (sealed + NONCE, value, size + 1);
    if (sodium_pad (NULL, sealed + NONCE, size, BLOCK, padded))
        return -1;
    derive_key (root, key);
    crypto_aead_xchacha20poly1305_ietf_encrypt (sealed + NONCE, NULL, sealed + NONCE, padded,
                                                row.bytes, row.size, NULL, sealed, key);
    sodium_memzero (key, sizeof (key));
    self->root = root->public_key;
    self->sealed = (record_bytes_t){sealed, NONCE + padded + TAG};
    return 0;
}

/*  value has room for self->sealed.size bytes. */
static bool decrypt (const secret_t *self, const cluster_root_t *root, uint8_t *value)
{
    const ledger_key_t row = secret_key (self->owner, self->name);
    const record_bytes_t *sealed = &self->sealed;
    uint8_t key[KEY];
    size_t size = 0;
    if (sealed->size < NONCE + BLOCK + TAG)
        return false;
    derive_key (root, key);
    int rc = crypto_aead_xchacha20poly1305_ietf_decrypt (value, NULL, NULL, sealed->data + NONCE,
                                                         sealed->size - NONCE, row.bytes, row.size,
                                                         sealed->data, key);
    sodium_memzero (key, sizeof (key));
    if (rc || sodium_unpad (&size, value, sealed->size - NONCE - TAG, BLOCK))
        return false;
    value[size] = 0;
    return true;
}

const char *secret_open (const secret_t *self, const cluster_root_t *root, arena_t *arena,
                         nexus_error_t *error)
{
    uint8_t *value = arena_alloc (arena, self->sealed.size + 1);
    if (!value)
        nexus_error_set (error, NEXUS_EXHAUSTED, "no memory for the secret %s", self->name);
    else if (!record_key_equal (&self->root, &root->public_key))
        nexus_error_set (error, NEXUS_CONFLICT,
                         "the secret %s was encrypted with another root key than this master has: "
                         "give the masters that key, or run nexus secret set %s",
                         self->name, self->name);
    else if (!decrypt (self, root, value))
        nexus_error_set (error, NEXUS_CORRUPT, "the secret %s is damaged: run nexus secret set %s",
                         self->name, self->name);
    else
        return (const char *)value;
    return NULL;
}

/*  ---- the table ------------------------------------------------------------------------- */

ledger_key_t secret_key (const char *owner, const char *name)
{
    return ledger_key_pair (owner, name);
}

int secret_list_owned (tables_txn_t *txn, const char *owner, arena_t *arena, secret_t **ret_secrets,
                       size_t *ret_count, nexus_error_t *error)
{
    const ledger_key_t prefix = secret_key (owner, "");
    void *rows = NULL;
    if (ledger_list (txn, LEDGER_SECRETS, &prefix, NULL, 0, arena, &rows, ret_count, error))
        return -1;
    *ret_secrets = rows;
    return 0;
}
