/*  readings - the leader asks workers what they have sent, and which paths they use

    The answers go to the rules. The traffic also goes to the metrics, and to the actor "survey",
    which charges the jobs.
*/
#pragma once

#include "actors/anomalies/rules.h"

/*  All zero at the start. */
typedef struct {
    cases_t received; /* by worker: the number of its last report */
} readings_t;

/*  Asks each worker that is alive for its meter; with paths, also for these. */
void readings_ask (readings_t *self, context_t *ctx, tables_txn_t *txn, bool paths);
/*  Takes a meter_report or a path_list, and ignores other replies. */
void readings_take_reply (readings_t *self, context_t *ctx, tables_txn_t *txn,
                          const message_t *reply, rules_t *rules);
/*  Forgets the reports. Call it when this master no longer leads. */
void readings_clear (readings_t *self);
