/*  invitation - the right of one machine to become a master

    A new master needs the cluster's root key, so an invitation is worth as much as that key.

    - An admin draws a secret, and sends only its hash. The ledger keeps it as the API token
      "invitation-NAME", so that it expires, is listed and can be revoked like any other. The hash
      is keyed with the secret, so no bearer token matches it.
    - The new machine sends the secret only to a server whose authority has the fingerprint in the
      invitation.
    - The first use binds the invitation to the key of that machine. Only this key can use it again,
      so an interrupted join can be repeated.
    - The root key travels in a box that only the owner of that key can open (crypto_box_seal).
    - It is the oldest root that is not retired, because that one has the authority of the API. The
      new master gets all others over its link.

    Text: "nexus-master-" + NAME + "-" + base64url (secret 32, fingerprint 32, public key of the
    root 32, checksum 3). The checksum only detects typing errors.
*/
#pragma once

#include "actors/protocol/messages/config.h"
#include "transport/identity.h"

#define INVITATION_PREFIX       "nexus-master-"
#define INVITATION_TOKEN_PREFIX "invitation-" /* of its name in the ledger */

enum { INVITATION_NAME_MAX = 52, INVITATION_TEXT_MAX = 200, INVITATION_SEALED_ROOT_SIZE = 80 };

/* clang-format off */
#define INVITE_REQUEST(F) \
    F (KEY, hash, _, .flags = RECORD_REQUIRED, .doc = "BLAKE2b-256 of the text `nexus invitation`, keyed with a secret of 32 random bytes.") \
    F (STRING, name, _, .max = 52, .doc = "Name of the new master; empty: the first free one of m1, m2, ...") \
    F (UINT, valid_ms, _, .name = "valid", .def = "1h", .min = 1000, .max = 86400000, .unit = "ms", .doc = "How long it is valid.")
RECORD_DECLARE (invite_request, INVITE_REQUEST)

#define INVITE_RESULT(F) \
    F (STRING, name, _, .max = 52, .doc = "Name of the new master.") \
    F (KEY, root, _, .doc = "Public key of the cluster's root.") \
    F (RECORDS, masters, peer_config, .max = 32, .doc = "The masters that it can ask.")
RECORD_DECLARE (invite_result, INVITE_RESULT)

#define MASTER_JOIN_REQUEST(F) \
    F (STRING, name, _, .flags = RECORD_REQUIRED, .min = 1, .max = 52, .doc = "The name in the invitation.") \
    F (KEY, secret, _, .flags = RECORD_REQUIRED | RECORD_SECRET, .doc = "The secret of the invitation.") \
    F (KEY, key, _, .flags = RECORD_REQUIRED, .doc = "Public key of the new master.") \
    F (STRING, endpoint, _, .flags = RECORD_REQUIRED, .min = 1, .max = 200, .doc = "tcp://HOST:PORT of its link. It must accept a TCP connection during this call.") \
    F (STRING, api, _, .max = 200, .doc = "https://HOST:PORT of its API.")
RECORD_DECLARE (master_join_request, MASTER_JOIN_REQUEST)

#define MASTER_JOIN_RESULT(F) \
    F (RECORDS, masters, peer_config, .max = 32, .doc = "The masters, with their keys and endpoints.") \
    F (STRINGS, names, _, .max = 16, .doc = "api.names of the master that answers.") \
    F (BYTES, sealed_root, _, .max = 80, .doc = "The seed of the root key, in a sealed box of libsodium for the key of the new master.")
RECORD_DECLARE (master_join_result, MASTER_JOIN_RESULT)
/* clang-format on */

typedef struct {
    char name[INVITATION_NAME_MAX + 1]; /* of the new master */
    record_key_t secret;
    record_key_t fingerprint; /* of the authority of the API */
    record_key_t root;        /* public key */
} invitation_t;

void invitation_write (const invitation_t *self, char text[INVITATION_TEXT_MAX]);
/*  Returns -1 with NEXUS_INVALID if the text is invalid. The error never contains the text. */
int invitation_parse (invitation_t *self, const char *text, nexus_error_t *error);

/*  Returns the hash in the ledger: before the first use (user NULL), or after the master with this
    public key has used the invitation. */
record_key_t invitation_hash (const record_key_t *secret, const record_key_t *user);

/*  Encrypts the root key for the owner of a public key. Returns false if that is no valid key. */
bool invitation_seal_root (const cluster_root_t *root, const record_key_t *to,
                           uint8_t sealed[INVITATION_SEALED_ROOT_SIZE]);
/*  Returns false unless the box is for this key pair, and has the root of the invitation. */
bool invitation_open_root (const invitation_t *self, const record_bytes_t *sealed,
                           const keypair_t *key, cluster_root_t *ret_root);
