/*  keyring - lists the keys that may connect, with their role and expiry

    The ZAP actor checks it at each handshake, and links check it for each frame. So a removed
    key can neither send nor receive from that moment, even on open connections. Each ZAP domain
    has its own table (a worker's masters, a worker's own tasks). Thread-safe.

    A node's first public key is its ID for good. The key with which it authenticates, its
    credential, can be replaced. Actors and the functions here name nodes by their IDs.
*/
#pragma once

#include "runtime/message.h"

typedef struct keyring keyring_t;

#define KEYRING_DOMAIN_MAX  32    /* bytes of a domain's name, including the final zero */
#define KEYRING_ENTRIES_MAX 65536 /* in each domain */

typedef struct {
    record_key_t key; /* the ID of the node */
    role_t role;
    char name[64];
    int64_t not_after_ms; /* expiry on the monotonic clock of this process; 0: never */
    record_key_t credential;      /* zero: the ID */
    record_key_t next_credential; /* accepted too, while it replaces that one; zero: none */
    record_key_t announced, announcer; /* only keyring_announce sets these */
} keyring_entry_t;

/*  The keys with which a node may authenticate, the newest first. */
typedef struct {
    record_key_t items[3];
    size_t count;
} credentials_t;

credentials_t keyring_entry_credentials (const keyring_entry_t *entry);
bool keyring_entry_accepts (const keyring_entry_t *entry, const record_key_t *credential);

keyring_t *keyring_new (void);
void keyring_release (keyring_t **self_p);

/*  Replaces all keys of the domain at once. Returns -1 and changes nothing if there are too many
    keys (KEYRING_ENTRIES_MAX) or domains (16). */
int keyring_replace (keyring_t *self, const char *domain, const keyring_entry_t *entries,
                     size_t count, nexus_error_t *error);
/*  Adds a key, or updates its entry. */
int keyring_allow (keyring_t *self, const char *domain, const keyring_entry_t *entry,
                   nexus_error_t *error);
/*  Removes a key. Returns false if it did not exist. */
bool keyring_forget (keyring_t *self, const char *domain, const record_key_t *key);

/*  Accepts a further credential of a node, which has announced it on a connection with the credential
    `by`. It counts only as long as the entry accepts `by`, so a stolen key gains nothing from it. It
    replaces an earlier announcement. Does nothing if the entry does not accept `by`. */
void keyring_announce (keyring_t *self, const char *domain, const record_key_t *key,
                       const record_key_t *by, const record_key_t *credential);

/*  Finds the entry of a key. Returns false, and leaves *ret_entry unchanged, if the key is
    unknown in the domain or has expired. */
bool keyring_find (keyring_t *self, const char *domain, const record_key_t *key, int64_t now_ms,
                   keyring_entry_t *ret_entry);
/*  The same for the node that authenticates with this credential. A retired one is unknown, also if
    it is the ID. */
bool keyring_authenticate (keyring_t *self, const char *domain, const record_key_t *credential,
                           int64_t now_ms, keyring_entry_t *ret_entry);
/*  Returns a number that grows with each change. Compare it before you reuse an earlier result
    of keyring_find. */
uint64_t keyring_generation (const keyring_t *self);
