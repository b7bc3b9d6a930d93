/*  vault - keeps a master's root keys and their chain, in memory and on disk */
#include "actors/roots/vault.h"

#include "runtime/memory.h"
#include "runtime/planted.h"

#include <sodium.h>
#include <stdlib.h>

/* clang-format off */
#define RECORD_SELF saved_roots_t
RECORD_DEFINE (saved_roots, 0, 0, "The root keys on the disk of a master.", SAVED_ROOTS)
#undef RECORD_SELF
/* clang-format on */

static void trust_chain (const root_vault_t *self)
{
    record_key_t keys[ROOTS_TRUSTED_MAX];
    size_t count = 0;
    for (size_t i = root_chain_retired (&self->chain);
         i < self->chain.links.count && count < ROOTS_TRUSTED_MAX; i++)
        keys[count++] = self->chain.links.items[i].key;
    roots_trust (self->roots, keys, count);
}

static void take_chain (root_vault_t *self, const root_chain_t *chain)
{
    arena_reset (&self->arena);
    if (record_clone (&root_chain_record, chain, &self->arena, &self->chain))
        self->chain = (root_chain_t){0};
    trust_chain (self);
}

/*  added: a root that is not among the roots yet, or NULL. */
static int save (root_vault_t *self, const cluster_root_t *added, nexus_error_t *error)
{
    const record_key_t *wanted = root_chain_current (&self->chain);
    const cluster_root_t *first = added && wanted && record_key_equal (wanted, &added->public_key)
                                      ? added
                                      : roots_current (self->roots);
    const size_t size = (ROOT_SEEDS_MAX + 2) * sizeof (root_seed_t);
    root_seed_t *seeds = memory_new (size);
    size_t count = 0;
    seeds[count++].seed = cluster_root_seed (first);
    if (added && added != first)
        seeds[count++].seed = cluster_root_seed (added);
    const cluster_root_t *root;
    for (size_t i = 0; count <= ROOT_SEEDS_MAX && (root = roots_at (self->roots, i)); i++)
        if (root != first && !(PLANTED (ROOT_FORMER_FORGOTTEN) && roots_at (self->roots, i + 1)))
            seeds[count++].seed = cluster_root_seed (root);
    int rc = count > ROOT_SEEDS_MAX
                 ? nexus_error_set (error, NEXUS_EXHAUSTED, "a master keeps at most %d root keys",
                                    ROOT_SEEDS_MAX)
                 : self->store->save (self->store->context,
                                      &(saved_roots_t){self->chain, {seeds, count}}, error);
    sodium_memzero (seeds, size);
    free (seeds);
    if (rc == 0)
        self->unsaved = false;
    return rc;
}

int root_vault_open (root_vault_t *self, roots_t *roots, const root_store_t *store,
                     nexus_error_t *error)
{
    arena_t arena = {.limit = 0};
    saved_roots_t saved = {0};
    *self = (root_vault_t){.roots = roots, .store = store};
    int rc = store->load (store->context, &arena, &saved, error);
    for (size_t i = 0; rc == 0 && i < saved.seeds.count; i++) {
        cluster_root_t root;
        cluster_root_from_seed (&root, &saved.seeds.items[i].seed);
        roots_add (roots, &root);
        cluster_root_wipe (&root);
        sodium_memzero (&saved.seeds.items[i], sizeof (root_seed_t));
    }
    if (rc == 0)
        take_chain (self, &saved.chain);
    arena_reset (&arena);
    return rc;
}

void root_vault_close (root_vault_t *self)
{
    arena_reset (&self->arena);
}

const cluster_root_t *root_vault_add (root_vault_t *self, const record_key_t *seed,
                                      nexus_error_t *error)
{
    cluster_root_t root;
    cluster_root_from_seed (&root, seed);
    if (!roots_find (self->roots, &root.public_key) &&
        (save (self, &root, error) == 0 || PLANTED (ROOT_NOT_SAVED))) {
        roots_add (self->roots, &root);
        trust_chain (self);
    }
    const cluster_root_t *added = roots_find (self->roots, &root.public_key);
    cluster_root_wipe (&root);
    return added;
}

int root_vault_follow (root_vault_t *self, const root_chain_t *chain, nexus_error_t *error)
{
    if (!root_chain_continues (&self->chain, chain) ||
        (PLANTED (ROOT_RETIRED_RETURNS) && !root_chain_continues (chain, &self->chain))) {
        take_chain (self, chain);
        self->unsaved = true;
    }
    return self->unsaved ? save (self, NULL, error) : 0;
}
