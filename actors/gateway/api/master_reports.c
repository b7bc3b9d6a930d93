/*  master_reports - the leader reports which masters have a problem, and when all are upgraded */
#include "actors/gateway/api/master_reports.h"

#include "actors/gateway/api/cluster_version.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/tables/ledger.h"
#include "storage/raft_log_actor.h"

enum { SILENT_MS = 10000 }; /* a restart takes less */

bool master_reports_disk_low (master_reports_t *self, context_t *ctx)
{
    double limit = RAFT_LOG_DISK_LOW * (self->disk_low ? 1.25 : 1);
    /*  "raft_log" sets this metric; 0: not measured yet. */
    double left =
        metric_value (metrics_gauge (context_metrics (ctx), "nexus_disk_free_bytes",
                                     "Bytes left on the file system of the Raft log", NULL));
    self->disk_low = left > 0 && left < limit;
    return self->disk_low;
}

static int find_health (master_reports_t *self, context_t *ctx, const master_state_t *master)
{
    bool here = record_key_equal (&master->master.key, context_node (ctx));
    int64_t heard_ns = master->contact_ns ? master->contact_ns : self->started_ns;
    /*  A learner can be added before it is started for the first time. */
    if (!here && master->master.role == MASTER_VOTER &&
        context_now (ctx) - heard_ns > MS_TO_NS (SILENT_MS))
        return MASTER_SILENT;
    return (here ? master_reports_disk_low (self, ctx) : master->state.disk_low) ? MASTER_DISK_LOW
                                                                                 : MASTER_HEALTHY;
}

/*  Proposes the list if the ledger has another one. */
static void compare (master_reports_t *self, context_t *ctx, tables_txn_t *txn,
                     report_masters_t *now)
{
    arena_t arena;
    report_masters_t known;
    arena_init (&arena, 0, NULL, 0);
    if (ledger_get_problems (txn, &arena, &known, NULL) == 0) {
        now->time_ms = known.time_ms;
        if (!record_equal (&report_masters_record, now, &known)) {
            now->time_ms = context_wall_ms (ctx);
            self->asked = command_propose (ctx, &report_masters_record, now);
        }
    }
    arena_reset (&arena);
}

void master_reports_tick (master_reports_t *self, context_t *ctx, tables_t *tables,
                          const master_states_t *masters)
{
    master_problem_t problems[MASTER_STATES_MAX];
    report_masters_t now = {.problems = {problems, 0}};
    self->started_ns = self->started_ns ? self->started_ns : context_now (ctx);
    if (!masters->leadership.leading || self->asked)
        return;
    for (size_t i = 0; i < masters->count && i < MASTER_STATES_MAX; i++) {
        int health = find_health (self, ctx, &masters->items[i]);
        if (health != MASTER_HEALTHY)
            problems[now.problems.count++] =
                (master_problem_t){masters->items[i].master.key, health};
    }
    tables_txn_t *txn = tables_begin (tables, false, NULL);
    if (txn)
        compare (self, ctx, txn, &now);
    tables_abort (&txn);
    master_reports_record_version (self, ctx, tables, masters);
}

void master_reports_record_version (master_reports_t *self, context_t *ctx, tables_t *tables,
                                    const master_states_t *masters)
{
    if (!masters->leadership.leading || self->asked)
        return;
    tables_txn_t *txn = tables_begin (tables, false, NULL);
    const uint64_t version = txn ? cluster_version_find_due (masters, ctx, txn) : 0;
    if (version)
        self->asked =
            command_propose (ctx, &set_cluster_version_record, &(set_cluster_version_t){version});
    tables_abort (&txn);
}

bool master_reports_receive (master_reports_t *self, const message_t *reply)
{
    if (!self->asked || reply->correlation != self->asked)
        return false;
    self->asked = 0;
    return true;
}
