/*  standstills - reports the ranks that wait, and has "inspector" watch those that they wait for

    actors/protocol/rules/hang.h has the whole story. Belongs to the agent, and runs in its thread.
*/
#pragma once

#include "actors/agent/rank_progress.h"
#include "actors/agent/waits.h"
#include "actors/protocol/rules/hang.h"
#include "actors/protocol/messages/usage_sample.h"
#include "runtime/array.h"
#include "runtime/behaviour.h"

/*  All zero at first. */
typedef struct {
    ARRAY (awaited_rank_t) next; /* for standstills_send */
    message_t *results;          /* the newest awaited_ranks of "inspector", retained; or NULL */
    bool is_watching;            /* the last list was not empty */
} standstills_t;

/*  What the agent knows about a rank. All but waits may be NULL. */
typedef struct {
    const waits_t *waits;
    const assignment_t *assignment;
    const group_view_t *view;
    const rank_progress_t *progress;
    const usage_sample_t *usage;
} standstill_facts_t;

/*  Sets task->standstill, whose texts last until the next results. Call it for each task of a
    report, and then standstills_send. */
void standstills_report (standstills_t *self, const standstill_facts_t *facts, int64_t now_ns,
                         task_state_t *task);
void standstills_send (standstills_t *self, context_t *ctx);
void standstills_free (standstills_t *self);
