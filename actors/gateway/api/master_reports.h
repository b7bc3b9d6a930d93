/*  master_reports - the leader reports which masters have a problem, and when all are upgraded

    It adds their list to the ledger each time it changes. The ledger makes an event of each change.
*/
#pragma once

#include "actors/gateway/api/master_states.h"

typedef struct {
    int64_t started_ns;
    uint64_t asked; /* correlation of the report under way; 0: none */
    bool disk_low;  /* of this master */
} master_reports_t;

/*  Returns whether the disk of this master is nearly full. That ends only when a quarter more is free,
    so that small changes cause no events. */
bool master_reports_disk_low (master_reports_t *self, context_t *ctx);

/*  Call this once a second. Does nothing on a master that does not lead. */
void master_reports_tick (master_reports_t *self, context_t *ctx, tables_t *tables,
                          const master_states_t *masters);
/*  Proposes the cluster's version if it is due. The tick does that, too; but the first jobs of a new
    cluster would end before it, without what only this version stores. */
void master_reports_record_version (master_reports_t *self, context_t *ctx, tables_t *tables,
                                    const master_states_t *masters);
/*  Returns true if this is the reply to a report. */
bool master_reports_receive (master_reports_t *self, const message_t *reply);
