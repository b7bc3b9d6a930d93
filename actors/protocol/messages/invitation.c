/*  invitation - the right of one machine to become a master */
#include "actors/protocol/messages/invitation.h"

#include <sodium.h>
#include <stdio.h>
#include <string.h>

#define BASE64 sodium_base64_VARIANT_URLSAFE_NO_PADDING

/* clang-format off */
#define RECORD_SELF invite_request_t
RECORD_DEFINE (invite_request, 0, 0, "Invites a machine to become a master.", INVITE_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF invite_result_t
RECORD_DEFINE (invite_result, 0, 0, "An invitation, without its secret.", INVITE_RESULT)
#undef RECORD_SELF
#define RECORD_SELF master_join_request_t
RECORD_DEFINE (master_join_request, 0, 0, "Asks to become a master, with an invitation.", MASTER_JOIN_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF master_join_result_t
RECORD_DEFINE (master_join_result, 0, 0, "What a new master needs to start.", MASTER_JOIN_RESULT)
#undef RECORD_SELF
/* clang-format on */

/*  ---- the text ---------------------------------------------------------------------- */

typedef struct {
    record_key_t secret, fingerprint, root;
    uint8_t checksum[3];
} packed_t;

enum { DIGITS = sizeof (packed_t) / 3 * 4 };
_Static_assert(sizeof (packed_t) == 99, "the text has no padding");
_Static_assert(sizeof (INVITATION_PREFIX) + INVITATION_NAME_MAX + 1 + DIGITS <= INVITATION_TEXT_MAX,
               "the longest text fits");

static void compute_checksum (const packed_t *packed, const char *name, uint8_t checksum[3])
{
    uint8_t hash[crypto_generichash_BYTES];
    crypto_generichash_state state;
    crypto_generichash_init (&state, NULL, 0, sizeof (hash));
    crypto_generichash_update (&state, (const uint8_t *)packed, offsetof (packed_t, checksum));
    crypto_generichash_update (&state, (const uint8_t *)name, strlen (name));
    crypto_generichash_final (&state, hash, sizeof (hash));
    memcpy (checksum, hash, 3);
}

void invitation_write (const invitation_t *self, char text[INVITATION_TEXT_MAX])
{
    packed_t packed = {self->secret, self->fingerprint, self->root, {0}};
    compute_checksum (&packed, self->name, packed.checksum);
    int used = snprintf (text, INVITATION_TEXT_MAX, INVITATION_PREFIX "%s-", self->name);
    sodium_bin2base64 (text + used, DIGITS + 1, (const uint8_t *)&packed, sizeof (packed), BASE64);
    sodium_memzero (&packed, sizeof (packed));
}

/*  Reads the text after the prefix. */
static bool unpack (const char *text, char name[INVITATION_NAME_MAX + 1], packed_t *packed)
{
    size_t size = strlen (text);
    uint8_t checksum[3];
    if (size < DIGITS + 2 || size > DIGITS + 1 + INVITATION_NAME_MAX ||
        text[size - DIGITS - 1] != '-' ||
        sodium_base642bin ((uint8_t *)packed, sizeof (*packed), text + size - DIGITS, DIGITS, NULL,
                           NULL, NULL, BASE64))
        return false;
    snprintf (name, INVITATION_NAME_MAX + 1, "%.*s", (int)(size - DIGITS - 1), text);
    compute_checksum (packed, name, checksum);
    return memcmp (checksum, packed->checksum, sizeof (checksum)) == 0 && worker_name_check (name);
}

int invitation_parse (invitation_t *self, const char *text, nexus_error_t *error)
{
    char name[INVITATION_NAME_MAX + 1] = "";
    packed_t packed;
    if (strncmp (text, INVITATION_PREFIX, strlen (INVITATION_PREFIX)) != 0)
        return nexus_error_set (error, NEXUS_INVALID,
                                "expected an invitation (" INVITATION_PREFIX
                                "...), which nexus master invite prints");
    bool valid = unpack (text + strlen (INVITATION_PREFIX), name, &packed);
    if (valid) {
        *self = (invitation_t){"", packed.secret, packed.fingerprint, packed.root};
        memcpy (self->name, name, sizeof (name));
    }
    sodium_memzero (&packed, sizeof (packed));
    return valid ? 0
                 : nexus_error_set (error, NEXUS_INVALID,
                                    "the invitation is cut short or changed: copy the whole "
                                    "command again");
}

/*  ---- secrets ----------------------------------------------------------------------- */

record_key_t invitation_hash (const record_key_t *secret, const record_key_t *user)
{
    static const char purpose[] = "nexus invitation";
    record_key_t hash;
    crypto_generichash_state state;
    crypto_generichash_init (&state, secret->bytes, sizeof (secret->bytes), sizeof (hash.bytes));
    crypto_generichash_update (&state, (const uint8_t *)purpose, strlen (purpose));
    if (user)
        crypto_generichash_update (&state, user->bytes, sizeof (user->bytes));
    crypto_generichash_final (&state, hash.bytes, sizeof (hash.bytes));
    return hash;
}

_Static_assert(INVITATION_SEALED_ROOT_SIZE == crypto_box_SEALBYTES + crypto_sign_SEEDBYTES,
               "a sealed seed");

bool invitation_seal_root (const cluster_root_t *root, const record_key_t *to,
                           uint8_t sealed[INVITATION_SEALED_ROOT_SIZE])
{
    uint8_t seed[crypto_sign_SEEDBYTES];
    crypto_sign_ed25519_sk_to_seed (seed, root->secret_key);
    int rc = crypto_box_seal (sealed, seed, sizeof (seed), to->bytes);
    sodium_memzero (seed, sizeof (seed));
    return rc == 0;
}

bool invitation_open_root (const invitation_t *self, const record_bytes_t *sealed,
                           const keypair_t *key, cluster_root_t *ret_root)
{
    uint8_t seed[crypto_sign_SEEDBYTES];
    cluster_root_t root;
    if (sealed->size != INVITATION_SEALED_ROOT_SIZE ||
        crypto_box_seal_open (seed, sealed->data, sealed->size, key->public_key.bytes,
                              key->secret_key.bytes))
        return false;
    crypto_sign_seed_keypair (root.public_key.bytes, root.secret_key, seed);
    bool expected = record_key_equal (&root.public_key, &self->root);
    if (expected)
        *ret_root = root;
    sodium_memzero (seed, sizeof (seed));
    cluster_root_wipe (&root);
    return expected;
}
