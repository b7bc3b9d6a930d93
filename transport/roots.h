/*  roots - the root keys that a master has, and which of them the cluster trusts

    A cluster begins with one root. `nexus cluster rotate-root` adds the next one, and both are
    trusted until `nexus cluster retire-root`. A retired root stays here, but only to decrypt the
    secrets of older backups.

    Only the actor "roots" changes the object (actors/roots/keeper.h). All functions are
    thread-safe. A root that they return is valid and unchanged until roots_destroy.
*/
#pragma once

#include "transport/identity.h"

typedef struct roots roots_t;

enum { ROOTS_TRUSTED_MAX = 4 }; /* then a rotation must wait for a retirement */

/*  Copies the root, which is trusted and current. */
roots_t *roots_new (const cluster_root_t *root);
/*  Wipes all secrets. */
void roots_destroy (roots_t **self_p);

/*  Returns the root that signs and encrypts from now on: the newest trusted one that this master
    has. Never NULL: a master that has none of them yet goes on with the one that it used. */
const cluster_root_t *roots_current (const roots_t *self);
/*  Lists the trusted roots that this master has, oldest first, and returns their number. The last
    one is roots_current, so there is at least one. */
size_t roots_trusted (const roots_t *self, const cluster_root_t *ret_roots[ROOTS_TRUSTED_MAX]);
/*  Finds a root by its public key, also a retired one. Returns NULL if this master lacks it. */
const cluster_root_t *roots_find (const roots_t *self, const record_key_t *public_key);
/*  Returns one of all roots that this master has, in the order in which it got them; NULL after the
    last one. */
const cluster_root_t *roots_at (const roots_t *self, size_t i);
/*  Returns a number that grows whenever the result of roots_trusted changes. It begins at 1. Read it
    first. */
uint64_t roots_generation (const roots_t *self);

/*  Copies a root, unless it is known. It is not trusted yet. */
void roots_add (roots_t *self, const cluster_root_t *root);
/*  Sets the trusted roots: at most ROOTS_TRUSTED_MAX public keys, oldest first. Skips those that
    were not added, and changes nothing if that leaves none. */
void roots_trust (roots_t *self, const record_key_t *public_keys, size_t count);
