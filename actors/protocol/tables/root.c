/*  root - the chain of the cluster's root keys, and the messages that replace the root */
#include "actors/protocol/tables/root.h"

#include "runtime/planted.h"

#include <assert.h>

/* clang-format off */
#define RECORD_SELF root_link_t
RECORD_DEFINE (root_link, 0, 0, "One root key of the cluster.", ROOT_LINK)
#undef RECORD_SELF
#define RECORD_SELF root_chain_t
RECORD_DEFINE (root_chain, 0, 0, "The root keys of the cluster.", ROOT_CHAIN)
#undef RECORD_SELF
#define RECORD_SELF root_holder_t
RECORD_DEFINE (root_holder, 0, 0, "A master that has the current root key.", ROOT_HOLDER)
#undef RECORD_SELF
#define RECORD_SELF root_state_t
RECORD_DEFINE (root_state, 0, 0, "The root keys, and which masters have the current one.", ROOT_STATE)
#undef RECORD_SELF
#define RECORD_SELF set_roots_t
RECORD_DEFINE (set_roots, 690, 0, "Add a root key, or retire former ones.", SET_ROOTS)
#undef RECORD_SELF
#define RECORD_SELF note_root_holder_t
RECORD_DEFINE (note_root_holder, 691, 0, "Record whether a master has the current root key.", NOTE_ROOT_HOLDER)
#undef RECORD_SELF
#define RECORD_SELF reseal_secret_t
RECORD_DEFINE (reseal_secret, 692, 0, "Encrypt a secret with the current root key.", RESEAL_SECRET)
#undef RECORD_SELF
#define RECORD_SELF renew_membership_t
RECORD_DEFINE (renew_membership, 693, 0, "Record a worker's new membership.", RENEW_MEMBERSHIP)
#undef RECORD_SELF
#define RECORD_SELF root_seed_t
RECORD_DEFINE (root_seed, 700, 0, "The secret of a root key.", ROOT_SEED)
#undef RECORD_SELF
#define RECORD_SELF root_offer_t
RECORD_DEFINE (root_offer, 701, 0, "Store the secret of the next root key.", ROOT_OFFER)
#undef RECORD_SELF
#define RECORD_SELF root_fetch_t
RECORD_DEFINE (root_fetch, 702, 0, "Send the secret of a root key.", ROOT_FETCH)
#undef RECORD_SELF
#define RECORD_SELF membership_renewal_t
RECORD_DEFINE (membership_renewal, 703, 0, "Store a membership that the current root key has signed.", MEMBERSHIP_RENEWAL)
#undef RECORD_SELF
#define RECORD_SELF root_prepare_t
RECORD_DEFINE (root_prepare, 704, 0, "How to replace the root key.", ROOT_PREPARE)
#undef RECORD_SELF
#define RECORD_SELF root_sync_t
RECORD_DEFINE (root_sync, 705, 0, "Use the root keys of the ledger.", ROOT_SYNC)
#undef RECORD_SELF
#define RECORD_SELF root_retirement_t
RECORD_DEFINE (root_retirement, 0, 0, "How to retire former root keys.", ROOT_RETIREMENT)
#undef RECORD_SELF
#define RECORD_SELF root_info_t
RECORD_DEFINE (root_info, 0, 0, "A root key, without its secret.", ROOT_INFO)
#undef RECORD_SELF
#define RECORD_SELF root_need_t
RECORD_DEFINE (root_need, 0, 0, "Something that does not have the current root key yet.", ROOT_NEED)
#undef RECORD_SELF
#define RECORD_SELF root_status_t
RECORD_DEFINE (root_status, 0, 0, "The root keys, and what still needs a former one.", ROOT_STATUS)
#undef RECORD_SELF
/* clang-format on */

#define LINK_PURPOSE "nexus next root 1"

enum { SIGNATURE_SIZE = 64 };

/*  ---- the chain ------------------------------------------------------------------------- */

const root_link_t *root_chain_find (const root_chain_t *self, const record_key_t *key)
{
    for (size_t i = 0; i < self->links.count; i++)
        if (record_key_equal (&self->links.items[i].key, key))
            return &self->links.items[i];
    return NULL;
}

const record_key_t *root_chain_current (const root_chain_t *self)
{
    return self->links.count ? &self->links.items[self->links.count - 1].key : NULL;
}

size_t root_chain_retired (const root_chain_t *self)
{
    size_t count = 0;
    while (count < self->links.count && self->links.items[count].retired_ms)
        count++;
    return count;
}

bool root_chain_trusts (const root_chain_t *self, const record_key_t *key)
{
    const root_link_t *link = root_chain_find (self, key);
    return link ? !link->retired_ms : !self->links.count;
}

bool root_chain_continues (const root_chain_t *self, const root_chain_t *earlier)
{
    if (self->links.count < earlier->links.count ||
        root_chain_retired (self) < root_chain_retired (earlier))
        return false;
    for (size_t i = 0; i < earlier->links.count; i++)
        if (!record_key_equal (&self->links.items[i].key, &earlier->links.items[i].key))
            return false;
    return true;
}

/*  Returns true if the link before this one has signed it. */
static bool is_signed (const root_link_t *link)
{
    buffer_t data = {0};
    buffer_append (&data, link->key.bytes, sizeof (link->key.bytes));
    bool good = cluster_root_signed (&link[-1].key, LINK_PURPOSE, &data, &link->signature);
    buffer_free (&data);
    return good;
}

int root_chain_check (const root_chain_t *self, size_t known, nexus_error_t *error)
{
    size_t count = self->links.count, retired = root_chain_retired (self);
    if (count < 2 || retired == count || count - retired > ROOTS_TRUSTED_MAX)
        return nexus_error_set (error, NEXUS_INVALID,
                                "a chain has at least 2 root keys, of which 1 to %d are trusted",
                                ROOTS_TRUSTED_MAX);
    for (size_t i = 0; i < count; i++) {
        const root_link_t *link = &self->links.items[i];
        if (record_key_is_zero (&link->key) || root_chain_find (self, &link->key) != link ||
            (i >= retired && link->retired_ms) ||
            (i > 0 && i >= known && link->signature.size && !is_signed (link)))
            return nexus_error_set (error, NEXUS_INVALID,
                                    "root key %zu does not follow the one before it", i + 1);
    }
    return 0;
}

/*  The copy has room for two more links, and shares the signatures. */
static root_chain_t copy_chain (const root_chain_t *self, arena_t *arena)
{
    root_chain_t copy = {
        {arena_alloc (arena, (self->links.count + 2) * sizeof (root_link_t)), self->links.count}};
    for (size_t i = 0; i < self->links.count; i++)
        copy.links.items[i] = self->links.items[i];
    return copy;
}

root_chain_t root_chain_rotated (const root_chain_t *self, const cluster_root_t *signer,
                                 const record_key_t *next, int64_t wall_ms, arena_t *arena)
{
    root_chain_t chain = copy_chain (self, arena);
    root_link_t link = {.key = *next, .created_ms = wall_ms};
    assert (signer || self->links.count);
    if (!chain.links.count)
        chain.links.items[chain.links.count++] = (root_link_t){.key = signer->public_key};
    if (signer) {
        uint8_t *signature = arena_alloc (arena, SIGNATURE_SIZE);
        buffer_t data = {0};
        buffer_append (&data, next->bytes, sizeof (next->bytes));
        cluster_root_sign (signer, LINK_PURPOSE, &data, signature);
        buffer_free (&data);
        link.signature = (record_bytes_t){signature, SIGNATURE_SIZE};
    }
    chain.links.items[chain.links.count++] = link;
    return chain;
}

root_chain_t root_chain_retiring (const root_chain_t *self, int64_t wall_ms, arena_t *arena)
{
    root_chain_t chain = copy_chain (self, arena);
    for (size_t i = root_chain_retired (self); i + 1 < chain.links.count; i++)
        chain.links.items[i].retired_ms = wall_ms ? wall_ms : 1;
    return chain;
}

/*  ---- memberships ------------------------------------------------------------------------ */

record_bytes_t root_sign_membership (const cluster_root_t *root, const record_key_t *worker,
                                     const char *name, const char *site, arena_t *arena)
{
    membership_t membership = {.node = *worker, .role = ROLE_WORKER, .name = name, .site = site};
    uint8_t signature[SIGNATURE_SIZE];
    buffer_t bytes = {0};
    membership_sign (&membership, root, signature);
    record_encode (&membership_record, &membership, &bytes);
    record_bytes_t certificate = {arena_copy (arena, bytes.data, bytes.size), bytes.size};
    buffer_free (&bytes);
    return certificate;
}

static int decode_membership (const record_bytes_t *certificate, arena_t *arena,
                              membership_t *ret_membership, nexus_error_t *error)
{
    if (!certificate->size)
        return nexus_error_set (error, NEXUS_INVALID, "the membership is empty");
    return record_decode (&membership_record, certificate->data, certificate->size, arena,
                          ret_membership, error);
}

bool root_has_signed_membership (const record_key_t *root, const record_bytes_t *certificate)
{
    char memory[512];
    arena_t arena;
    membership_t membership = {0};
    arena_init (&arena, 0, memory, sizeof (memory));
    bool has = !decode_membership (certificate, &arena, &membership, NULL) &&
               record_key_equal (&membership.root, root);
    arena_reset (&arena);
    return has;
}

bool root_chain_has_signed (const root_chain_t *self, const record_bytes_t *certificate)
{
    arena_t arena = {.limit = 0};
    membership_t membership = {0};
    bool decoded = !decode_membership (certificate, &arena, &membership, NULL), has = false;
    for (size_t i = 0; decoded && !has && i < self->links.count; i++)
        has = !membership_verify (&membership, &self->links.items[i].key, 0, NULL);
    arena_reset (&arena);
    return has;
}

static int check_succession (const root_chain_t *chain, const membership_t *held,
                             const membership_t *renewed, nexus_error_t *error)
{
    /*  A membership of 7317fe0 does not name its root, which is the first one. */
    const root_link_t *link = record_key_is_zero (&held->root)
                                  ? chain->links.items
                                  : root_chain_find (chain, &held->root);
    if (!chain->links.count || !link || membership_verify (held, &link->key, 0, NULL))
        return nexus_error_set (error, NEXUS_DENIED,
                                "the masters do not know the root key that has signed it");
    for (link++; link < chain->links.items + chain->links.count; link++)
        if (!is_signed (link))
            return nexus_error_set (error, NEXUS_DENIED,
                                    "root key %td is not signed by the one before it",
                                    link - chain->links.items + 1);
    if (!record_key_equal (&renewed->node, &held->node) ||
        !record_key_equal (&renewed->root, root_chain_current (chain)))
        return nexus_error_set (error, NEXUS_DENIED, "the new one is for another node or root key");
    return membership_verify (renewed, root_chain_current (chain), 0, error);
}

int root_check_renewal (const membership_renewal_t *renewal, const record_bytes_t *held,
                        nexus_error_t *error)
{
    arena_t arena = {.limit = 0};
    membership_t before = {0}, after = {0};
    int rc = decode_membership (held, &arena, &before, error) ||
             decode_membership (&renewal->certificate, &arena, &after, error) ||
             check_succession (&renewal->chain, &before, &after, error);
    arena_reset (&arena);
    return rc ? -1 : 0;
}

/*  ---- the ledger ------------------------------------------------------------------------ */

int root_state_read (tables_txn_t *txn, arena_t *arena, root_state_t *ret_state,
                     nexus_error_t *error)
{
    int found =
        ledger_get (txn, LEDGER_ROOTS, ledger_key_text (LEDGER_ROOTS_ROW), arena, ret_state, error);
    if (found == 0)
        *ret_state = (root_state_t){0};
    return found < 0 ? -1 : 0;
}

bool root_is_held_by (const root_state_t *self, const record_key_t *master)
{
    for (size_t i = 0; i < self->holders.count; i++)
        if (record_key_equal (&self->holders.items[i].master, master))
            return true;
    return false;
}

bool root_holders_suffice (const root_state_t *self, const cluster_conf_t *conf)
{
    size_t voters = 0, voters_holding = 0, outgoing = 0, outgoing_holding = 0;
    for (size_t i = 0; i < conf->members.count; i++) {
        const conf_member_t *member = &conf->members.items[i];
        bool holds = root_is_held_by (self, &member->key);
        voters += member->voter;
        voters_holding += member->voter && holds;
        outgoing += member->outgoing;
        outgoing_holding += member->outgoing && holds;
    }
    return (2 * voters_holding > voters && (!outgoing || 2 * outgoing_holding > outgoing)) ||
           PLANTED (ROOT_ON_MINORITY);
}

bool root_conf_has (const cluster_conf_t *conf, const record_key_t *master)
{
    for (size_t i = 0; i < conf->members.count; i++)
        if (record_key_equal (&conf->members.items[i].key, master))
            return true;
    return false;
}
