/*  keys - the actor that replaces a worker's key when the leader says so

    It keeps a new key in memory until the ledger accepts it. Then it saves the key in place of the
    old one, and switches the links (actors/protocol/messages/rotation.h). It waits for the disk, so it needs a
    thread of its own.

    Sends: link_rekey to "link" and "lane".
    Takes: key_order.
*/
#pragma once

#include "runtime/behaviour.h"
#include "transport/identity.h"

typedef struct {
    record_key_t credential; /* the public key on the disk at the start */
    /*  Makes a key pair that nobody can guess. */
    void (*generate) (const void *store, keypair_t *ret_key);
    /*  Replaces the key on the disk, atomically and durably. After an error, the disk has the old key
        or the new one. */
    int (*save) (const void *store, const keypair_t *key, nexus_error_t *error);
    const void *store;
} keys_args_t;

extern const behaviour_t keys_behaviour; /* "keys" */
