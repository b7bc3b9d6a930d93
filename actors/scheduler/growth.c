/*  growth - what elastic jobs get and give up while they run */
#include "actors/scheduler/growth.h"

#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/sizing.h"
#include "actors/scheduler/choose_workers.h"
#include "actors/scheduler/gang_limits.h"
#include "actors/scheduler/resizing.h"
#include "actors/scheduler/shares.h"
#include "actors/scheduler/spread.h"
#include "runtime/planted.h"

#include <stdlib.h>
#include <string.h>

enum {
    RETRY_MS = 300000, /* until a worker that could not start a rank gets another one */
    STRIKES_MAX = 2    /* ranks that use up their restarts on a worker; then it gets no more */
};

typedef struct {
    cluster_state_t *cluster;
    int64_t clock_ms, next_ms;
    arena_t *arena;
} growth_t;

/*  Returns true if the rank has been in its state for this long. Else the plan is made again then. */
static bool has_lasted (growth_t *self, const task_t *task, int64_t duration_ms)
{
    int64_t due_ms = task->changed_clock_ms + duration_ms;
    if (due_ms > self->clock_ms && due_ms < self->next_ms)
        self->next_ms = due_ms;
    return due_ms <= self->clock_ms;
}

/*  ---- silent workers ---------------------------------------------------------------------- */

static bool is_silent (const cluster_state_t *cluster, const shard_t *shard)
{
    const cluster_worker_t *worker = cluster_worker_of_shard (cluster, shard);
    return worker && worker_is_silent (&worker->worker);
}

static void list_silent_copies (const growth_t *self, const cluster_job_t *job,
                                shrink_job_t *shrink)
{
    shrink->shards.items = arena_alloc (self->arena, (job->shard_count + 1) * sizeof (place_t));
    for (size_t i = 0; shrink->shards.items && i < job->shard_count; i++) {
        size_t other = job_other_copy (&job->job.spec.aggregation, job->shard_count, i);
        if (is_silent (self->cluster, &job->shards[i]) && other < job->shard_count &&
            job->shards[other].phase == SHARD_READY &&
            !is_silent (self->cluster, &job->shards[other]) && !PLANTED (KEEP_SILENT_COPY))
            shrink->shards.items[shrink->shards.count++] = (place_t){i, job->shards[i].worker};
    }
}

/*  A job that cannot run keeps them: they may still run, and the masters may be what is cut off. */
static void list_lost_ranks (growth_t *self, const cluster_job_t *job, shrink_job_t *shrink)
{
    if (job->counts.missing)
        return;
    shrink->tasks.items = arena_alloc (self->arena, job->task_count * sizeof (place_t));
    for (size_t i = 0; shrink->tasks.items && i < job->task_count; i++)
        if (job->tasks[i].lost && !job->tasks[i].finishing &&
            has_lasted (self, &job->tasks[i], GANG_LOST_MS))
            shrink->tasks.items[shrink->tasks.count++] = (place_t){i, job->tasks[i].worker};
}

static bool leave_silent_workers (growth_t *self, const cluster_job_t *job, shrink_job_t *shrink)
{
    *shrink = (shrink_job_t){.job_id = job->job.id, .yields_to = ""};
    list_silent_copies (self, job, shrink);
    list_lost_ranks (self, job, shrink);
    return shrink->shards.count || shrink->tasks.count;
}

/*  ---- vacant ranks -------------------------------------------------------------------------- */

static void add_strikes (const growth_t *self, const record_key_t *key, size_t count,
                         size_t *strikes)
{
    const cluster_worker_t *worker = cluster_find_worker (self->cluster, key);
    if (worker)
        strikes[worker - self->cluster->workers] += count;
}

/*  Returns the workers that get no further ranks of the job. Else one broken worker would use up the
    restarts of all vacant ranks, one after another. */
static bool *find_broken_workers (growth_t *self, const cluster_job_t *job)
{
    size_t count = self->cluster->worker_count;
    size_t *strikes = arena_alloc (self->arena, (count + 1) * sizeof (*strikes));
    bool *broken = strikes ? arena_alloc (self->arena, count + 1) : NULL;
    for (const task_t *task = job->tasks; broken && task < job->tasks + job->task_count; task++) {
        const task_run_t *runs;
        size_t failed = task_failed_starts (task, &runs);
        for (size_t r = 0; r < failed && !has_lasted (self, task, RETRY_MS); r++)
            add_strikes (self, &runs[r].worker, STRIKES_MAX, strikes);
        if (task->phase == TASK_FAILED && task->runs.count &&
            (task->consecutive_failures > job->job.spec.restart.attempts ||
             task->runs.items[task->runs.count - 1].unrunnable))
            add_strikes (self, &task->worker, 1, strikes);
    }
    for (size_t i = 0; broken && i < count; i++)
        broken[i] = strikes[i] >= STRIKES_MAX;
    return broken;
}

int64_t growth_retry_workers (cluster_state_t *cluster, int64_t clock_ms)
{
    growth_t self = {cluster, clock_ms, INT64_MAX, NULL};
    for (size_t i = 0; i < cluster->job_count; i++) {
        cluster_job_t *job = cluster->jobs[i];
        bool is_due = job->waits && job->rejected && job_has_met_lack (job->tasks, job->task_count);
        for (const task_t *task = job->tasks; is_due && task < job->tasks + job->task_count; task++)
            is_due = !task_has_met_lack (task) || has_lasted (&self, task, RETRY_MS);
        if (is_due)
            job->rejected = NULL;
    }
    return self.next_ms;
}

static bool make_room_for_rank_0 (growth_t *self, const cluster_job_t *job, shrink_job_t *shrink)
{
    const task_t *chosen = NULL;
    if (job->tasks[0].phase != TASK_WAITING || job->counts.staying < job->counts.needed ||
        !has_lasted (self, &job->tasks[0], GANG_RANK_0_MS) || PLANTED (RANK_0_STARVES))
        return false;
    for (const task_t *task = job->tasks; task < job->tasks + job->task_count; task++) {
        const cluster_worker_t *worker = cluster_worker_of_task (self->cluster, task);
        if (!strcmp (task->yields_to, job->job.id))
            return false;
        if (worker && task->phase == TASK_RUNNING && !task->leaving &&
            cluster_worker_is_allowed (self->cluster, (size_t)(worker - self->cluster->workers),
                                       job))
            chosen = task;
    }
    place_t *place = chosen ? arena_alloc (self->arena, sizeof (*place)) : NULL;
    if (!place)
        return false;
    *place = (place_t){chosen->rank, chosen->worker};
    *shrink = (shrink_job_t){.job_id = job->job.id, .yields_to = job->job.id, .tasks = {place, 1}};
    return true;
}

/*  ---- all jobs ------------------------------------------------------------------------------- */

/*  Returns true if aggregators of a preempted job wait, and each has another one to copy from. */
static bool lacks_copies (const cluster_job_t *job)
{
    bool lacks = false;
    if (!job_is_preempted (&job->job) || job->job.phase != JOB_QUEUED)
        return false;
    for (size_t i = 0; i < job->shard_count; i++) {
        const size_t other = job_other_copy (&job->job.spec.aggregation, job->shard_count, i);
        if (job->shards[i].phase != SHARD_WAITING)
            continue;
        if (other == job->shard_count || job->shards[other].phase != SHARD_READY ||
            job->shards[other].lost)
            return false;
        lacks = true;
    }
    return lacks;
}

/*  For a job that is not elastic. */
static bool may_move (const cluster_state_t *cluster, const cluster_job_t *job)
{
    return job->job.phase == JOB_RUNNING && job->shard_count &&
           cluster_job_spans_sites (cluster, job);
}

static bool plan_job (growth_t *self, cluster_job_t *job, queue_decision_t *decision)
{
    *decision = (queue_decision_t){.job = job};
    if (job_is_resizable (&job->job.spec))
        return resizing_plan (self->cluster, job, self->clock_ms, &self->next_ms, decision);
    const bool is_elastic = job_is_elastic (&job->job);
    if (!is_elastic && job->job.phase == JOB_RUNNING) {
        decision->moves = spread_choose (self->cluster, job, self->clock_ms, &self->next_ms,
                                         self->arena, &decision->move);
        return decision->moves;
    }
    decision->shrinks = is_elastic && leave_silent_workers (self, job, &decision->shrink);
    if (decision->shrinks)
        return true;
    gang_limits_set (self->cluster, job);
    if (!is_elastic || job->counts.missing) {
        decision->placed = choose_hosts (self->cluster, job, self->arena, &decision->places);
        return decision->placed;
    }
    if (job->counts.is_finished)
        return false;
    job->rejected = find_broken_workers (self, job);
    decision->placed = choose_more_workers (self->cluster, job, self->arena, &decision->places);
    if (decision->placed)
        shares_take_plan (self->cluster->shares, job, &decision->places);
    decision->shrinks = !decision->placed && make_room_for_rank_0 (self, job, &decision->shrink);
    decision->moves = !decision->placed && !decision->shrinks &&
                      spread_choose (self->cluster, job, self->clock_ms, &self->next_ms,
                                     self->arena, &decision->move);
    return decision->placed || decision->shrinks || decision->moves;
}

typedef struct {
    cluster_job_t *job;
    double share; /* of its owner */
} entry_t;

static int by_priority_then_size (const void *a, const void *b)
{
    const entry_t *first = a, *second = b;
    const cluster_job_t *x = first->job, *y = second->job;
    if (x->job.spec.priority != y->job.spec.priority)
        return x->job.spec.priority > y->job.spec.priority ? -1 : 1;
    if (first->share < second->share || first->share > second->share)
        return first->share < second->share ? -1 : 1;
    if (x->counts.placed != y->counts.placed)
        return x->counts.placed < y->counts.placed ? -1 : 1;
    return x->job.number < y->job.number ? -1 : x->job.number > y->job.number;
}

/*  A second command for the job would be out of date. */
static bool is_changing (const queue_decisions_t *out, const cluster_job_t *job)
{
    for (size_t i = 0; i < out->count; i++)
        if (out->items[i].job == job &&
            (out->items[i].placed || out->items[i].shrinks || out->items[i].yields_to))
            return true;
    return false;
}

int64_t growth_plan (cluster_state_t *cluster, int64_t clock_ms, arena_t *arena,
                     queue_decisions_t *out)
{
    growth_t self = {cluster, clock_ms, INT64_MAX, arena};
    entry_t *jobs = arena_alloc (arena, (cluster->job_count + 1) * sizeof (entry_t));
    size_t count = 0;
    for (size_t i = 0; jobs && i < cluster->job_count; i++) {
        const job_t *job = &cluster->jobs[i]->job;
        if (sizing_restarts (job)) /* it holds no aggregators until its ranks fit, too */
            continue;
        if (job->spec.gang.elastic
                ? job->epoch && job->phase != JOB_STOPPING && !job_is_yielding (job)
                : lacks_copies (cluster->jobs[i]) || may_move (cluster, cluster->jobs[i]))
            jobs[count++] =
                (entry_t){cluster->jobs[i], shares_of (cluster->shares, cluster->jobs[i])};
    }
    if (count)
        qsort (jobs, count, sizeof (entry_t), by_priority_then_size);
    for (size_t i = 0; i < count && out->count < QUEUE_DECISIONS_MAX; i++)
        if (!is_changing (out, jobs[i].job))
            out->count += plan_job (&self, jobs[i].job, &out->items[out->count]);
    return self.next_ms;
}
