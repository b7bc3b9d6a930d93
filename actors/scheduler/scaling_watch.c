/*  scaling_watch - the leader's part in adding and removing workers */
#include "actors/scheduler/scaling_watch.h"

#include "actors/protocol/rules/failures.h"
#include "actors/scheduler/demand.h"
#include "actors/scheduler/departures.h"

#include <inttypes.h>

enum { MEMORY_MAX = 256 << 20 };

void scaling_watch_clear (scaling_watch_t *self)
{
    idleness_clear (&self->idleness);
    *self = (scaling_watch_t){.reports = self->reports};
}

static int write_document (const scaling_watch_t *self, const context_t *ctx,
                           const cluster_state_t *cluster, int64_t clock_ms, arena_t *arena,
                           scaling_t *out)
{
    const int64_t time_ms = context_wall_ms (ctx);
    *out = (scaling_t){.index = 0};
    return demand_list (cluster, clock_ms, time_ms, arena, out) ||
                   idleness_list (&self->idleness, cluster, self->reports, clock_ms, time_ms, arena,
                                  out)
               ? -1
               : 0;
}

void scaling_watch_answer (const scaling_watch_t *self, context_t *ctx, const message_t *message,
                           const cluster_state_t *cluster, int64_t clock_ms)
{
    scaling_t document;
    arena_t arena;
    arena_init (&arena, MEMORY_MAX, NULL, 0);
    if (write_document (self, ctx, cluster, clock_ms, &arena, &document))
        context_reply_failure (ctx, message, NEXUS_EXHAUSTED,
                               "the leader has not enough memory to list what waits");
    else
        context_reply (ctx, message, &scaling_record, &document);
    arena_reset (&arena);
}

/*  ---- events ---------------------------------------------------------------------------- */

/*  Times are left out, because they always change. The digest of a new leader is 0, so it announces
    its first document. */
static uint64_t find_digest (const scaling_t *document)
{
    uint64_t digest = 1 + document->omitted_jobs + (document->omitted_workers << 32);
    for (size_t i = 0; i < document->demand.count; i++) {
        const demand_t *demand = &document->demand.items[i];
        char figures[80];
        snprintf (figures, sizeof (figures), "%" PRIu64 " %" PRIu64 " %" PRId64, demand->jobs,
                  demand->ranks, demand->priority);
        digest += demand_hash_text (demand_hash (demand), figures);
    }
    for (size_t i = 0; i < document->idle.count; i++) {
        const idle_worker_t *worker = &document->idle.items[i];
        digest += demand_hash_text (
            demand_hash_text (1, record_choice_name (&worker_state_choices, worker->state)),
            worker->name);
    }
    return digest;
}

static const char *summarize (const scaling_t *document, arena_t *arena)
{
    const uint64_t idle = document->idle.count + document->omitted_workers;
    uint64_t jobs = document->omitted_jobs, wished = 0;
    for (size_t i = 0; i < document->demand.count; i++)
        if (document->demand.items[i].optional)
            wished += document->demand.items[i].ranks;
        else
            jobs += document->demand.items[i].jobs;
    return arena_printf (arena, "%" PRIu64 " %s for workers%s; %" PRIu64 " %s idle", jobs,
                         jobs == 1 ? "job waits" : "jobs wait",
                         wished ? arena_printf (arena,
                                                "; elastic jobs could use %" PRIu64 " more rank%s",
                                                wished, wished == 1 ? "" : "s")
                                : "",
                         idle, idle == 1 ? "worker is" : "workers are");
}

static void announce (scaling_watch_t *self, context_t *ctx, const cluster_state_t *cluster,
                      int64_t clock_ms)
{
    scaling_t document;
    arena_t arena;
    arena_init (&arena, MEMORY_MAX, NULL, 0);
    if (!write_document (self, ctx, cluster, clock_ms, &arena, &document))
        self->proposed = find_digest (&document);
    else
        self->proposed = self->announced;
    if (self->proposed != self->announced)
        self->request = command_propose (
            ctx, &note_scaling_record,
            &(note_scaling_t){summarize (&document, &arena), context_wall_ms (ctx)});
    arena_reset (&arena);
}

/*  ---- proposals ------------------------------------------------------------------------- */

static const worker_t *find_expired (const cluster_state_t *cluster, int64_t clock_ms)
{
    for (size_t i = 0; i < cluster->worker_count; i++)
        if (worker_drain_is_due (&cluster->workers[i].worker, clock_ms) ||
            worker_mark_is_due (&cluster->workers[i].worker, clock_ms))
            return &cluster->workers[i].worker;
    return NULL;
}

/*  All tasks of a job array may end in the same second, so one command has many steps. */
static void propose_departures (scaling_watch_t *self, context_t *ctx,
                                const cluster_state_t *cluster, int64_t clock_ms)
{
    departure_t items[DEPARTURES_MAX];
    advance_departures_t command = {{items, 0}, context_wall_ms (ctx)};
    for (size_t i = 0; i < cluster->worker_count && command.departures.count < DEPARTURES_MAX;
         i++) {
        const worker_t *worker = &cluster->workers[i].worker;
        if (!worker->ephemeral) /* NOLINT(clang-analyzer-core.NullDereference): it is in an array */
            continue;
        const worker_report_t *report = worker_sync_find_report (self->reports, &worker->key);
        const departure_step_t step = departures_choose (
            &(departure_facts_t){.worker = worker,
                                 .leaving = report ? (leaving_t)report->leaving : LEAVING_NOT,
                                 .has_work = cluster->workers[i].jobs.count > 0,
                                 .idle_ms = idleness_of (&self->idleness, cluster, i, self->reports,
                                                         clock_ms, command.time_ms),
                                 .lost_ms = clock_ms - self->idleness.workers[i].lost_since_ms});
        if (step != DEPARTURE_NONE)
            items[command.departures.count++] = (departure_t){worker->key, (int)step};
    }
    if (command.departures.count)
        self->request = command_propose (ctx, &advance_departures_record, &command);
}

void scaling_watch_tick (scaling_watch_t *self, context_t *ctx, const cluster_state_t *cluster,
                         int64_t clock_ms)
{
    if (!self->idleness.workers || self->request)
        return;
    if (clock_ms >= self->compare_ms) {
        self->compare_ms = clock_ms + SCALING_EVENT_MS;
        announce (self, ctx, cluster, clock_ms);
    }
    if (self->request)
        return;
    self->proposed = self->announced;
    const worker_t *worker = find_expired (cluster, clock_ms);
    if (!worker) {
        propose_departures (self, ctx, cluster, clock_ms);
        return;
    }
    const int64_t time_ms = context_wall_ms (ctx);
    self->request = worker_drain_is_due (worker, clock_ms)
                        ? command_propose (ctx, &expire_drain_record,
                                           &(expire_drain_t){worker->key, time_ms, clock_ms})
                        : command_propose (ctx, &expire_mark_record,
                                           &(expire_mark_t){worker->key, time_ms, clock_ms});
}

bool scaling_watch_take_reply (scaling_watch_t *self, const message_t *reply)
{
    if (!self->request || reply->correlation != self->request)
        return false;
    if (message_body (reply, proposed))
        self->announced = self->proposed;
    self->request = 0;
    return true;
}
