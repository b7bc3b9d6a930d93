/*  identity - manages the keys of nodes and of the cluster

    A node is identified by its CURVE key pair (Curve25519), which is stored in a file that only
    its user can read. A cluster is identified by its root: an Ed25519 key pair that signs
    memberships (key, role, name, site, end of validity). The root's secret key is needed only
    where new members are accepted, its public key everywhere.

    Secrets are plain members of these structs, so they can be on a stack or in locked memory.
    Call the ..._wipe function when you no longer need one. Functions are thread-safe on distinct
    objects. Sources: libsodium (crypto_box, crypto_sign); RFC 7748, RFC 8032.
*/
#pragma once

#include "runtime/message.h"

/*  ---- a node's CURVE key pair ------------------------------------------- */

typedef struct {
    record_key_t public_key;
    record_key_t secret_key;
} keypair_t;

void keypair_generate (keypair_t *self);
/*  Computes the public key from the secret key. */
void keypair_from_secret (keypair_t *self, const record_key_t *secret_key);
void keypair_wipe (keypair_t *self);

/*  Reads a key file. NEXUS_NOT_FOUND: it does not exist; NEXUS_DENIED: other users can read it
    or own it; NEXUS_CORRUPT: it is cut short or not a key file. */
int keypair_load (keypair_t *self, const char *path, nexus_error_t *error);
/*  Writes a new file (mode 0600) and flushes it. NEXUS_EXISTS: the file exists; it is not
    overwritten. */
int keypair_save (const keypair_t *self, const char *path, nexus_error_t *error);
/*  Loads the key file, or generates a key pair and saves it if the file does not exist. If
    another process creates the file first, loads that one. */
int keypair_load_or_generate (keypair_t *self, const char *path, nexus_error_t *error);

/*  Writes the key as 64 lower-case hex digits and a terminating zero. */
void key_to_hex (const record_key_t *key, char text[65]);
/*  Returns -1 if text is not exactly 64 hex digits. */
int key_from_hex (record_key_t *key, const char *text);

/*  ---- the cluster's root ------------------------------------------------ */

typedef struct {
    record_key_t public_key;
    uint8_t secret_key[64];
} cluster_root_t;

#define CLUSTER_ROOT_FILE "nexus-cluster-root" /* the first word of its file */

void cluster_root_generate (cluster_root_t *self);
/*  Both keys are computed from a secret seed (RFC 8032). */
void cluster_root_from_seed (cluster_root_t *self, const record_key_t *seed);
record_key_t cluster_root_seed (const cluster_root_t *self);
void cluster_root_wipe (cluster_root_t *self);
/*  Work as keypair_load and keypair_save. */
int cluster_root_load (cluster_root_t *self, const char *path, nexus_error_t *error);
int cluster_root_save (const cluster_root_t *self, const char *path, nexus_error_t *error);

/*  Signs data. purpose is a constant text, another one for each kind of data, so that no signature
    can be used for something else. */
void cluster_root_sign (const cluster_root_t *self, const char *purpose, const buffer_t *data,
                        uint8_t ret_signature[64]);
/*  Returns whether the root with this public key has signed the data for this purpose. */
bool cluster_root_signed (const record_key_t *public_key, const char *purpose, const buffer_t *data,
                          const record_bytes_t *signature);

/*  ---- memberships ------------------------------------------------------- */

/* clang-format off */
#define MEMBERSHIP(F)                                                                              \
    F (KEY,    node,         _, .flags = RECORD_REQUIRED, .doc = "The member's CURVE public key.") \
    F (ENUM,   role,         role, .doc = "What it may do.")                                       \
    F (STRING, name,         _, .max = 63, .doc = "Its name.")                                     \
    F (STRING, site,         _, .max = 63, .doc = "The site of this node.")                              \
    F (INT,    not_after_ms, _, .unit = "ms since 1970", .doc = "End of validity; 0: none.")     \
    F (BYTES,  signature,    _, .max = 64, .doc = "The cluster root's Ed25519 signature.") \
    F (KEY,    root,         _, .since = 2, .doc = "That root; not signed. Zero: the first one.")
/* clang-format on */
RECORD_DECLARE (membership, MEMBERSHIP)

/*  Signs the membership. Writes the signature to storage; self->signature points to it, so
    storage must live as long as self. */
void membership_sign (membership_t *self, const cluster_root_t *root, uint8_t storage[64]);
/*  Returns 0 if root signed exactly this membership and it is valid at wall_ms (ms since 1970).
    Otherwise returns -1 with NEXUS_DENIED. */
int membership_verify (const membership_t *self, const record_key_t *root_public_key,
                       int64_t wall_ms, nexus_error_t *error);
