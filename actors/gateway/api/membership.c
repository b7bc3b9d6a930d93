/*  membership - the size of an elastic job, and the share of each rank in its batches */
#include "actors/gateway/api/membership.h"

#include "actors/protocol/messages/batch_counts.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/tables/ledger.h"

#define VALUE_MAX 1e12 /* a program can report anything under these names */

static bool runs (const task_t *task)
{
    return task->phase == TASK_RUNNING && !task->lost;
}

/*  Returns the rank of a point, or count if the point makes no sense. */
static size_t find_rank (const metric_point_t *point, size_t count)
{
    size_t rank = point->step % BATCH_COUNT_RANKS;
    return rank < count && point->value >= 0 && point->value <= VALUE_MAX ? rank : count;
}

int membership_count (const job_t *job, const task_t *tasks, size_t count,
                      const batch_points_t *points, arena_t *arena, job_membership_t *out)
{
    rank_share_t *shares = arena_alloc (arena, (count + 1) * sizeof (*shares));
    if (!shares)
        return -1;
    memset (shares, 0, (count + 1) * sizeof (*shares));
    for (size_t i = 0; i < points->batch_count; i++) {
        size_t rank = find_rank (&points->batches[i], count);
        shares[rank].batches += rank < count ? (uint64_t)points->batches[i].value : 0;
    }
    for (size_t i = 0; i < points->speed_count; i++) {
        size_t rank = find_rank (&points->speeds[i], count);
        if (rank < count && runs (&tasks[rank]) && !tasks[rank].finishing &&
            points->speeds[i].step == batch_count_step (rank, tasks[rank].attempt))
            shares[rank].batches_per_s = points->speeds[i].value;
    }
    *out = (job_membership_t){
        .min = job->spec.gang.min, .max = job->spec.gang.max, .shares.items = shares};
    for (size_t i = 0; i < count; i++) {
        const task_t *task = &tasks[i];
        rank_share_t share = shares[i];
        share.rank = i;
        share.worker = task->runs.count ? task->runs.items[task->runs.count - 1].worker_name : "";
        share.running = runs (task);
        out->running += share.running;
        out->batches += share.batches;
        out->batches_per_s += share.batches_per_s;
        if (share.running || share.batches)
            shares[out->shares.count++] = share;
    }
    for (size_t i = 0; out->batches && i < out->shares.count; i++)
        shares[i].percent = 100 * (double)shares[i].batches / (double)out->batches;
    return 0;
}

static int read_points (tables_txn_t *txn, const job_t *job, const char *name, arena_t *arena,
                        const metric_point_t **ret_points, size_t *ret_count, nexus_error_t *error)
{
    void *points = NULL;
    ledger_key_t prefix = ledger_key_metric (job->id, name, 0);
    prefix.size -= sizeof (uint64_t);
    int rc = ledger_list (txn, LEDGER_METRICS, &prefix, NULL, 0, arena, &points, ret_count, error);
    *ret_points = points;
    return rc;
}

/*  Returns a copy of the tasks, in which those on unreachable workers are lost, or NULL. They may
    still train, but nobody knows. */
static const task_t *doubt_silent (tables_txn_t *txn, const task_t *tasks, size_t count,
                                   arena_t *arena, nexus_error_t *error)
{
    worker_t *workers;
    size_t worker_count;
    if (ledger_list_workers (txn, arena, &workers, &worker_count, error))
        return NULL;
    task_t *copy = arena_copy (arena, tasks, count * sizeof (*tasks));
    if (!copy) {
        nexus_error_set (error, NEXUS_EXHAUSTED, "the job does not fit into memory");
        return NULL;
    }
    for (const worker_t *worker = workers; worker < workers + worker_count; worker++)
        for (size_t i = 0; worker_is_silent (worker) && i < count; i++)
            copy[i].lost |= record_key_equal (&copy[i].worker, &worker->key);
    return copy;
}

int membership_read (tables_txn_t *txn, const job_t *job, const task_t *tasks, size_t count,
                     arena_t *arena, job_membership_t *out, nexus_error_t *error)
{
    batch_points_t points;
    if (!job_is_elastic (job))
        return 0;
    if (count && !(tasks = doubt_silent (txn, tasks, count, arena, error)))
        return -1;
    if (read_points (txn, job, METRIC_BATCHES, arena, &points.batches, &points.batch_count,
                     error) ||
        read_points (txn, job, METRIC_BATCHES_PER_S, arena, &points.speeds, &points.speed_count,
                     error))
        return -1;
    return membership_count (job, tasks, count, &points, arena, out)
               ? nexus_error_set (error, NEXUS_EXHAUSTED, "the job does not fit into memory")
               : 0;
}
