/*  gang - the rules by which an elastic job grows and shrinks */
#include "actors/protocol/rules/gang.h"

#include "runtime/planted.h"

#include <inttypes.h>
#include <string.h>

enum { RANKS_MAX = 4096 };
enum { CHUNK_BYTES_MAX = 2 << 20 }; /* the whole state of a merged chunk must fit into a message */

bool job_is_elastic (const job_t *job)
{
    return job_has_vacancies (&job->spec);
}

bool gang_may_place (const gang_counts_t *counts, uint64_t rank)
{
    return !counts->is_finished || rank == 0 || PLANTED (GROW_AFTER_END);
}

bool gang_counts_rank (const gang_counts_t *counts, const task_t *task)
{
    return task_is_placed (task) && !task->lost && (!counts->is_finished || task->rank == 0);
}

gang_counts_t gang_count (const job_t *job, const task_t *tasks, size_t count)
{
    gang_counts_t counts = {.has_succeeded = count && tasks[0].phase == TASK_SUCCEEDED};
    size_t present = 0, delayed = 0, running = 0;
    for (size_t i = 0; i < count; i++) {
        counts.is_finished |= tasks[i].phase == TASK_SUCCEEDED || tasks[i].finishing;
        counts.failed += tasks[i].phase == TASK_FAILED;
    }
    for (const task_t *task = tasks; task < tasks + count; task++) {
        if (!task_is_placed (task) || (task->lost && !PLANTED (LOST_COUNTS)))
            continue;
        counts.placed++;
        counts.running += task->phase == TASK_RUNNING;
        counts.staying += !task->leaving || PLANTED (LEAVING_STAYS);
        if (counts.is_finished && task->rank)
            continue;
        present++;
        running += task->phase == TASK_RUNNING;
        delayed += task->phase == TASK_ASSIGNED && task->not_before_ms;
    }
    counts.needed = counts.has_succeeded ? 0 : counts.is_finished ? 1 : job->spec.gang.min;
    counts.missing = present < counts.needed ? counts.needed - present : 0;
    counts.is_delayed = delayed && present - delayed < counts.needed;
    counts.is_running = running >= counts.needed;
    return counts;
}

uint64_t gang_find_local_rank (const task_t *tasks, size_t count, const record_key_t *worker)
{
    bool is_taken[RANKS_MAX] = {false};
    uint64_t number = 0;
    for (const task_t *task = tasks; task < tasks + count; task++)
        if (task_is_placed (task) && record_key_equal (&task->worker, worker))
            is_taken[task->local_rank % RANKS_MAX] = true;
    while (number + 1 < RANKS_MAX && is_taken[number])
        number++;
    return number;
}

void gang_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    const char *backend = job_find_backend (spec);
    if (!spec->gang.elastic)
        return;
    if (!spec->gang.max)
        record_fault (faults, arena, "gang.max", 0,
                      "an elastic job (gang.elastic) needs the most ranks that it may get: set it, "
                      "or use --ranks MIN:MAX");
    if (job_has_vacancies (spec) && backend && !strcmp (backend, JOB_BACKEND_NEXUS))
        record_fault (faults, arena, "labels", 0,
                      "the collectives of the backend nexus need all ranks, so these must restart "
                      "together to change their number (gang.elastic): set launch: torchrun");
    if (spec->aggregation.quorum > spec->gang.min)
        record_fault (faults, arena, "aggregation.quorum", 0,
                      "%" PRIu64
                      " ranks complete a round, but this elastic job may run with %" PRIu64
                      " (gang.min): lower the quorum, or raise gang.min",
                      spec->aggregation.quorum, spec->gang.min);
    if (spec->aggregation.chunk_bytes > CHUNK_BYTES_MAX)
        record_fault (faults, arena, "aggregation.chunk_size", 0,
                      "an elastic job (gang.elastic) needs chunks of at most 2MiB: lower it");
    if (spec->aggregation.verify)
        record_fault (faults, arena, "aggregation.verify", 0,
                      "the ranks of an elastic job (gang.elastic) are not in step, so their "
                      "parameters cannot be compared: remove it, or use a fixed number of ranks");
    if (!spec->restart.replace_lost)
        record_fault (faults, arena, "restart.replace_lost", 0,
                      "an elastic job (gang.elastic) does not wait for a lost worker: remove it, "
                      "or use a fixed number of ranks");
}
