/*  vault - keeps a master's root keys and their chain, in memory and on disk

    A secret is on disk before any actor can use it, and none is ever deleted. The chain is saved,
    too. So a ledger that is rebuilt, or restored from an older backup, brings no retired root back.
*/
#pragma once

#include "actors/protocol/tables/root.h"

enum { ROOT_SEEDS_MAX = 1024 }; /* also those of rotations that have failed */

/* clang-format off */
#define SAVED_ROOTS(F) \
    F (RECORD, chain, root_chain, .doc = "The newest chain that the master has seen in its ledger.") \
    F (RECORDS, seeds, root_seed, .max = 1024, .doc = "The secrets. The first one is that of the current root.")
RECORD_DECLARE (saved_roots, SAVED_ROOTS)
/* clang-format on */

/*  The disk and the source of secrets: root_file.h, or those of a simulation. */
typedef struct {
    void *context;
    /*  The value is empty if nothing was saved. Its memory is in the arena. */
    int (*load) (void *context, arena_t *arena, saved_roots_t *ret_saved, nexus_error_t *error);
    /*  Replaces all or nothing, and is durable when it returns 0. */
    int (*save) (void *context, const saved_roots_t *saved, nexus_error_t *error);
    void (*generate) (void *context, record_key_t *ret_seed);
} root_store_t;

typedef struct {
    roots_t *roots;
    const root_store_t *store;
    root_chain_t chain; /* the ledger's, or a later one */
    arena_t arena;      /* of the chain */
    bool unsaved;       /* the disk has an older chain */
} root_vault_t;

/*  Adds what the store has to the roots, and makes them follow its chain. Borrows both. */
int root_vault_open (root_vault_t *self, roots_t *roots, const root_store_t *store,
                     nexus_error_t *error);
void root_vault_close (root_vault_t *self);

/*  Saves a secret, and then adds its root. Returns the root, or NULL with an error. */
const cluster_root_t *root_vault_add (root_vault_t *self, const record_key_t *seed,
                                      nexus_error_t *error);
/*  Takes the ledger's chain, unless the vault has a later one. Returns -1 if the chain is in force
    but not saved; the next call tries again. */
int root_vault_follow (root_vault_t *self, const root_chain_t *chain, nexus_error_t *error);
