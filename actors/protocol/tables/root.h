/*  root - the chain of the cluster's root keys, and the messages that replace the root

    The ledger has only public keys. Each root signs the next one, so a worker that knows any of them
    can check the newest. A cluster that has never replaced its root has no chain.

    The secret keys travel only between masters, over their links (actors/roots/keeper.h).
*/
#pragma once

#include "actors/protocol/tables/secret.h"
#include "transport/roots.h"

enum {
    ROOT_CHAIN_MAX = 256,
    ROOT_NEEDS_MAX = 1000,
    ROOT_NONCE_SIZE = 24 /* the first bytes of a sealed secret, which differ for each value */
};

/*  The only row of LEDGER_ROOTS. */
#define LEDGER_ROOTS_ROW "roots"

/* clang-format off */

#define ROOT_LINK(F) \
    F (KEY, key, _, .doc = "Public key of the root.") \
    F (BYTES, signature, _, .max = 64, .doc = "By the root before it; empty: it is the first one, or the secret of that root was lost.") \
    F (INT, created_ms, _, .unit = "ms since 1970", .doc = "When it was created; 0: with the cluster.") \
    F (INT, retired_ms, _, .unit = "ms since 1970", .doc = "When it was retired; 0: it is trusted.")
RECORD_DECLARE (root_link, ROOT_LINK)
#define ROOT_CHAIN(F) F (RECORDS, links, root_link, .max = 256, .doc = "Oldest first. The last one is the current root.")
RECORD_DECLARE (root_chain, ROOT_CHAIN)
#define ROOT_HOLDER(F) F (KEY, master, _, .doc = "Its key.")
RECORD_DECLARE (root_holder, ROOT_HOLDER)
#define ROOT_STATE(F) \
    F (RECORD, chain, root_chain, .doc = "All roots.") \
    F (RECORDS, holders, root_holder, .max = 96, .doc = "The masters that have the secret of the current root on disk.")
RECORD_DECLARE (root_state, ROOT_STATE)

/*  Commands of the ledger. */
#define SET_ROOTS(F) \
    F (RECORD, state, root_state, .doc = "Its chain must continue that of the ledger. The holders count only for a rotation.") \
    F (BOOL, rotation, _, .doc = "The last root is new. Otherwise this retires roots, or repeats what a restored ledger has forgotten.") \
    F (UINT, conf, _, .doc = "Of a rotation: the configuration whose masters were offered the secret.") \
    F (INT, time_ms, _, .unit = "ms since 1970", .doc = "For its event.")
RECORD_DECLARE (set_roots, SET_ROOTS)
#define NOTE_ROOT_HOLDER(F) \
    F (KEY, master, _, .doc = "The master that says so.") \
    F (KEY, root, _, .doc = "The current root.") \
    F (BOOL, holds, _, .doc = "It has the secret on disk.")
RECORD_DECLARE (note_root_holder, NOTE_ROOT_HOLDER)
#define RESEAL_SECRET(F) \
    F (RECORD, secret, secret, .doc = "The secret, encrypted with the current root.") \
    F (BYTES, former_nonce, _, .max = 24, .doc = "Of the value that was read. If the secret was set since then, nothing changes.")
RECORD_DECLARE (reseal_secret, RESEAL_SECRET)
#define RENEW_MEMBERSHIP(F) \
    F (KEY, worker, _, .doc = "Its ID.") \
    F (BYTES, certificate, _, .max = 1024, .doc = "The membership that it has stored.")
RECORD_DECLARE (renew_membership, RENEW_MEMBERSHIP)

/*  Requests between the actors "roots" of masters. The reply to root_offer is done, when the secret is
    on disk. The reply to root_fetch is a root_seed. */
#define ROOT_SEED(F) F (KEY, seed, _, .flags = RECORD_SECRET, .doc = "The secret of a root (RFC 8032).")
RECORD_DECLARE (root_seed, ROOT_SEED)
#define ROOT_OFFER(F) \
    F (KEY, seed, _, .flags = RECORD_SECRET, .doc = "The secret of a root that the cluster does not use yet.") \
    F (KEY, first, _, .doc = "In the first rotation: the root that the sender has, which the receiver must have, too.")
RECORD_DECLARE (root_offer, ROOT_OFFER)
#define ROOT_FETCH(F) F (KEY, root, _, .doc = "Public key of a root in the chain.")
RECORD_DECLARE (root_fetch, ROOT_FETCH)

/*  A request of the leader to "membership" on a worker. The reply is done, when the file is on disk. */
#define MEMBERSHIP_RENEWAL(F) \
    F (RECORD, chain, root_chain, .doc = "Leads from the root of the worker's membership to the current one.") \
    F (BYTES, certificate, _, .max = 1024, .doc = "Its membership, signed by the current root.")
RECORD_DECLARE (membership_renewal, MEMBERSHIP_RENEWAL)

/*  Local requests to "roots". The reply to root_prepare is the set_roots that the caller must propose.
    The reply to root_sync is done, when this master uses the roots of its ledger. */
#define ROOT_PREPARE(F) F (BOOL, force, _, .doc = "Also if this master lacks the secret of the current root, because it is lost. Workers cannot check such a root.")
RECORD_DECLARE (root_prepare, ROOT_PREPARE)
#define ROOT_SYNC(F) F (BOOL, unused, _, .doc = "Not used.")
RECORD_DECLARE (root_sync, ROOT_SYNC)

/*  The API. rotateRoot takes a root_prepare. */
#define ROOT_RETIREMENT(F) F (BOOL, force, _, .doc = "Also if something still needs a former root.")
RECORD_DECLARE (root_retirement, ROOT_RETIREMENT)
#define ROOT_INFO(F) \
    F (UINT, number, _, .flags = RECORD_COLUMN, .doc = "1 for the cluster's first root.") \
    F (STRING, state, _, .flags = RECORD_COLUMN, .max = 15, .doc = "current, trusted or retired.") \
    F (KEY, key, _, .doc = "Its public key.") \
    F (INT, created_ms, _, .unit = "ms since 1970", .doc = "When it was created; 0: with the cluster.") \
    F (INT, retired_ms, _, .unit = "ms since 1970", .doc = "When it was retired; 0: it is not.")
RECORD_DECLARE (root_info, ROOT_INFO)
#define ROOT_NEED(F) \
    F (STRING, kind, _, .flags = RECORD_COLUMN, .max = 15, .doc = "master, worker, secrets, join tokens or invitation.") \
    F (STRING, name, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Of a node; otherwise how many there are.") \
    F (STRING, reason, _, .flags = RECORD_COLUMN, .max = 200, .doc = "Why it still has a former root, and what a retirement means for it.") \
    F (BOOL, soon, _, .doc = "This should end by itself within seconds.")
RECORD_DECLARE (root_need, ROOT_NEED)
#define ROOT_STATUS(F) \
    F (RECORDS, roots, root_info, .max = 256, .doc = "Oldest first.") \
    F (RECORDS, needs, root_need, .max = 1000, .doc = "What does not have the current root yet; at most 1000.") \
    F (UINT, need_count, _, .doc = "How many there are in all.")
RECORD_DECLARE (root_status, ROOT_STATUS)

/* clang-format on */

/*  ---- the chain ------------------------------------------------------------------------- */

/*  Returns the link of a root, or NULL. */
const root_link_t *root_chain_find (const root_chain_t *self, const record_key_t *key);
/*  Returns the public key of the current root; NULL if the chain is empty. */
const record_key_t *root_chain_current (const root_chain_t *self);
/*  Returns how many roots are retired. They are the first ones. */
size_t root_chain_retired (const root_chain_t *self);
/*  Returns true if the root is in the chain and not retired. An empty chain trusts every root. */
bool root_chain_trusts (const root_chain_t *self, const record_key_t *key);
/*  Returns true if the chain has all roots and retirements of the earlier one. */
bool root_chain_continues (const root_chain_t *self, const root_chain_t *earlier);
/*  Returns -1 with NEXUS_INVALID if no rotations and retirements can lead to this chain. Does not
    check the signatures of the first `known` links. */
int root_chain_check (const root_chain_t *self, size_t known, nexus_error_t *error);

/*  Returns a copy with one more root. signer is the current root; NULL if its secret is lost. */
root_chain_t root_chain_rotated (const root_chain_t *self, const cluster_root_t *signer,
                                 const record_key_t *next, int64_t wall_ms, arena_t *arena);
/*  Returns a copy in which all roots but the current one are retired. */
root_chain_t root_chain_retiring (const root_chain_t *self, int64_t wall_ms, arena_t *arena);

/*  ---- memberships ------------------------------------------------------------------------ */

/*  Returns the encoded membership of a worker, in the arena. */
record_bytes_t root_sign_membership (const cluster_root_t *root, const record_key_t *worker,
                                     const char *name, const char *site, arena_t *arena);
/*  Returns true if the encoded membership says that this root has signed it. */
bool root_has_signed_membership (const record_key_t *root, const record_bytes_t *certificate);
/*  Returns true if the encoded membership has the signature of a root in the chain. */
bool root_chain_has_signed (const root_chain_t *self, const record_bytes_t *certificate);
/*  Returns 0 if a worker may replace the membership that it holds: the new one is for the same node,
    and signatures lead from the root of the old one to it. Otherwise returns -1. */
int root_check_renewal (const membership_renewal_t *renewal, const record_bytes_t *held,
                        nexus_error_t *error);

/*  ---- the ledger ------------------------------------------------------------------------ */

/*  Reads the roots; the chain is empty before the first rotation. Returns -1 if the row is damaged. */
int root_state_read (tables_txn_t *txn, arena_t *arena, root_state_t *ret_state,
                     nexus_error_t *error);
bool root_is_held_by (const root_state_t *self, const record_key_t *master);
/*  Returns true if a majority of the voters has the current root; in a joint configuration, of both
    halves. Then every leader can reach a master that has it. */
bool root_holders_suffice (const root_state_t *self, const cluster_conf_t *conf);
/*  Returns true if the master is a voter or a learner. */
bool root_conf_has (const cluster_conf_t *conf, const record_key_t *master);
