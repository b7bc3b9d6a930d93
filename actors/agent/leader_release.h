/*  leader_release - finds out whether the release of the leading master works with that of this worker

    A master before 0.5.0 does not name its release. One of 0.4.0 answers a users_check, and earlier ones
    do not know that question.
*/
#pragma once

#include "actors/protocol/rules/release_gap.h"
#include "runtime/behaviour.h"

/*  All zero: no leader has answered. */
typedef struct {
    release_text_t refusal; /* empty: the leader fits, or that is not known yet */

    /*  Private. */
    record_key_t leader;
    uint64_t request; /* the open question; 0: none */
    unsigned misses;  /* questions without an answer */
    bool has_answered;
} leader_release_t;

/*  Takes the report_ack of a master that leads. Logs each change of the refusal. */
void leader_release_take_ack (leader_release_t *self, context_t *ctx, const master_t *leader,
                              const report_ack_t *ack);
/*  Takes any reply to the agent. */
void leader_release_take_reply (leader_release_t *self, const message_t *reply);
