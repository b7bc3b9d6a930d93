/*  rotation - replaces the key with which a worker authenticates

    A worker's first public key stays its ID. The key that it authenticates with, its credential,
    changes in these steps:

        step           the ledger accepts   the worker's disk has
        ask_rotation   old                  old
        offer_key      old and new          old; the new key is only in memory
        key_order      old and new          new; the worker's links switch to it
        retire_key     new                  new

    So the ledger accepts the key on the disk at every moment, and any node may crash at any step.
    A worker that restarts before it has saved its new key offers another one.

    "rotator" on the leader asks and proposes; "keys" on a worker only answers. Ids: 670-689.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"

/* clang-format off */

/*  ---- between the leader and a worker ---------------------------------------- */

/*  Tells a worker to leave a key. A request of "rotator" to "keys". The reply is a key_state. A late
    or repeated order does no harm. */
#define KEY_ORDER(F) \
    F (KEY, credential, _, .doc = "The key that must be replaced.") \
    F (KEY, next, _, .doc = "The ledger also accepts this key, and the worker may switch to it. Zero: none yet.")
RECORD_DECLARE (key_order, KEY_ORDER)
#define KEY_STATE(F) \
    F (KEY, credential, _, .doc = "The key that is on the worker's disk, and that its links use.") \
    F (KEY, next, _, .doc = "The key that it offers; zero: none.") \
    F (STRING, problem, _, .max = 300, .doc = "Why it could not switch; empty: no problem.")
RECORD_DECLARE (key_state, KEY_STATE)

/*  ---- commands ---------------------------------------------------------------- */

/*  Asks for a key that is not yet on the worker's disk. */
#define ASK_ROTATION(F) \
    F (KEY, worker, _, .doc = "Its ID; zero: all workers.") \
    F (STRINGS, sites, _, .max = 1024, .doc = "Without a worker: only those of these sites. Empty: of all sites.") \
    F (KEY, expired, _, .doc = "The leader asks, because this key is too old. Nothing happens if the worker has another one, or a rotation is pending.") \
    F (INT, time_ms, _, .doc = "When.")
RECORD_DECLARE (ask_rotation, ASK_ROTATION)

/*  Accepts a second key of a worker. It is a conflict if the worker's keys have changed since the
    order that the offer answers: a late offer must not displace a key that the worker has saved. */
#define OFFER_KEY(F) \
    F (KEY, worker, _, .doc = "Its ID.") \
    F (KEY, credential, _, .doc = "Its key at the time of the order.") \
    F (KEY, replaces, _, .doc = "Its next key at that time; zero: none.") \
    F (KEY, next, _, .doc = "The new key.") \
    F (BOOL, vouched, _, .doc = "An admin says that the worker has this key. Its age is unknown, so another rotation follows.") \
    F (INT, time_ms, _, .doc = "When.")
RECORD_DECLARE (offer_key, OFFER_KEY)

#define RETIRE_KEY(F) \
    F (KEY, worker, _, .doc = "Its ID.") \
    F (KEY, next, _, .doc = "The key that it uses now. It must be its next key in the ledger, and becomes its only one.") \
    F (INT, time_ms, _, .doc = "When.")
RECORD_DECLARE (retire_key, RETIRE_KEY)

#define EXPLAIN_ROTATION(F) \
    F (KEY, worker, _, .doc = "Its ID.") \
    F (STRING, reason, _, .max = 300, .doc = "Why its rotation waits; empty: it no longer does.") \
    F (INT, time_ms, _, .doc = "When.")
RECORD_DECLARE (explain_rotation, EXPLAIN_ROTATION)

/*  ---- the API ----------------------------------------------------------------- */

#define ROTATION_REQUEST(F) \
    F (STRING, worker_id, _, .max = 511, .doc = "The worker's name.") \
    F (KEY, key, _, .doc = "For a worker that the masters refuse: the public key that it has now (nexus key DIR/node.key). Only an admin may set it.")
RECORD_DECLARE (rotation_request, ROTATION_REQUEST)
#define ROTATION_LIST(F) \
    F (RECORDS, workers, worker, .max = 65536, .doc = "By name. Each has its new key when rotations has reached this rotations_wanted.")
RECORD_DECLARE (rotation_list, ROTATION_LIST)

/* clang-format on */

/*  Returns the key with which the worker authenticates. */
const record_key_t *rotation_credential (const worker_t *worker);
/*  Returns true if the worker must still get a new key. */
bool rotation_is_pending (const worker_t *worker);
/*  Returns since when the worker has its key, in ms since 1970. */
int64_t rotation_key_since_ms (const worker_t *worker);
/*  Returns true if the key is due for a rotation at wall_ms. That is in the last tenth of its
    lifetime, at a point that depends on the key, so workers that joined together rotate apart.
    lifetime_ms 0: never. */
bool rotation_is_due (const worker_t *worker, int64_t lifetime_ms, int64_t wall_ms);
/*  Returns true if the worker is in one of these sites, or the list is empty. */
bool rotation_covers (const record_strings_t *sites, const worker_t *worker);
