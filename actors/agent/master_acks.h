/*  master_acks - the masters of a worker, and their last answers to its reports

    The answers show who leads, whether its release fits, and from which address each master sees this
    worker. Belongs to the agent.
*/
#pragma once

#include "actors/protocol/known_masters.h"
#include "actors/protocol/rules/release_gap.h"
#include "runtime/array.h"
#include "runtime/behaviour.h"

typedef struct {
    record_key_t master;
    report_ack_t ack;
    char seen[64]; /* a copy of ack.seen */
    int64_t received_ns;
} master_ack_t;

typedef struct {
    known_masters_t masters;
    ARRAY (master_ack_t) answers; /* at most KNOWN_MASTERS_MAX */
    release_text_t refusal;       /* why the release of the leader does not fit; or empty */
    bool was_alive;               /* a master has said that the ledger has this worker as alive */
} master_acks_t;

/*  Takes the answer of one of the masters. Returns true if that master sees a new address. */
bool master_acks_take (master_acks_t *self, context_t *ctx, const master_t *master,
                       const report_ack_t *ack);
/*  Returns the latest answer of a master that leads, or NULL. */
const master_ack_t *master_acks_find_leader (const master_acks_t *self);
/*  Sends every master the same report, except for the stamp with which it measures its round trip. */
void master_acks_send_report (const master_acks_t *self, context_t *ctx, worker_report_t *report);
void master_acks_free (master_acks_t *self);
