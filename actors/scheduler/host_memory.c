/*  host_memory - which workers have the memory for aggregators, and how many aggregators a model needs */
#include "actors/scheduler/host_memory.h"

#include "actors/scheduler/gang_limits.h"
#include "runtime/record/units.h"

#include <assert.h>

enum {
    RESERVE_DIVISOR =
        16, /* of a worker's memory: for the system, the worker, and small aggregators */
    COPIES_MS = 15000
};

static uint64_t less (uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

/*  ---- room ------------------------------------------------------------------------------ */

uint64_t host_memory_of_rank (const cluster_job_t *job)
{
    uint64_t bytes = job->job.model.parameters * sizeof (float);
    if (job->job.spec.resources.memory)
        return 0;
    for (const task_t *task = job->tasks; task < job->tasks + job->task_count; task++)
        for (size_t i = 0; i < task->runs.count; i++)
            if (task->runs.items[i].memory_peak > bytes)
                bytes = task->runs.items[i].memory_peak;
    return bytes;
}

uint64_t host_memory_find_room (const cluster_worker_t *worker)
{
    return less (worker->free.memory,
                 worker->worker.resources.memory / RESERVE_DIVISOR + worker->rank_memory);
}

/*  Returns the rooms by worker, or NULL if the arena is full. */
static uint64_t *list_rooms (const cluster_state_t *cluster, const cluster_job_t *job,
                             arena_t *arena)
{
    uint64_t *rooms = arena_alloc (arena, (cluster->worker_count + 1) * sizeof (*rooms));
    for (size_t i = 0; rooms && i < cluster->worker_count; i++)
        if (cluster_worker_can_host (&cluster->workers[i], job))
            rooms[i] = host_memory_find_room (&cluster->workers[i]);
    return rooms;
}

/*  The same if no other job ran. The ranks that the job needs would return to their workers. */
static uint64_t *list_empty_rooms (const cluster_state_t *cluster, const cluster_job_t *job,
                                   arena_t *arena)
{
    const job_spec_t *spec = &job->job.spec;
    const size_t ranks = job_is_elastic (&job->job) ? (size_t)spec->gang.min : job->task_count;
    uint64_t *rooms = arena_alloc (arena, (cluster->worker_count + 1) * sizeof (*rooms));
    for (size_t i = 0; rooms && i < cluster->worker_count; i++) {
        const uint64_t memory = cluster->workers[i].worker.resources.memory;
        if (cluster_worker_could_host (&cluster->workers[i], job))
            rooms[i] = memory - memory / RESERVE_DIVISOR;
    }
    for (const task_t *task = job->tasks; rooms && task < job->tasks + ranks; task++) {
        const cluster_worker_t *worker =
            task->runs.count
                ? cluster_find_worker (cluster, &task->runs.items[task->runs.count - 1].worker)
                : NULL;
        uint64_t *room = worker ? &rooms[worker - cluster->workers] : NULL;
        if (room)
            *room = less (*room, spec->resources.memory + job->rank_memory);
    }
    return rooms;
}

/*  ---- the number of parts --------------------------------------------------------------- */

/*  Returns how many copies of all parts fit: 0, 1 or 2. */
static uint64_t count_copies (const cluster_state_t *cluster, const job_t *job,
                              const uint64_t *rooms, uint64_t parts)
{
    assert (parts > 0);
    const uint64_t bytes = sizing_count_bytes (job, parts);
    uint64_t places = 0;
    for (size_t i = 0; i < cluster->worker_count; i++)
        places += rooms[i] / bytes < parts ? rooms[i] / bytes : parts;
    return places / parts < job->spec.aggregation.replicas ? places / parts
                                                           : job->spec.aggregation.replicas;
}

static uint64_t count_most_parts (const job_spec_t *spec)
{
    uint64_t parts = spec->aggregation.shards;
    while (sizing_may_divide (spec) && 2 * parts <= SIZING_PARTS_MAX)
        parts *= 2;
    return parts;
}

/*  Returns 0 if no number fits. */
static uint64_t choose_parts (const cluster_state_t *cluster, const job_t *job,
                              const uint64_t *rooms)
{
    uint64_t best = 0, most_copies = 0;
    for (uint64_t parts = job->spec.aggregation.shards; parts <= count_most_parts (&job->spec);
         parts *= 2) {
        const uint64_t copies = count_copies (cluster, job, rooms, parts);
        if (copies > most_copies) {
            best = parts;
            most_copies = copies;
        }
    }
    return best;
}

/*  ---- texts ----------------------------------------------------------------------------- */

static uint64_t sum_up (const cluster_state_t *cluster, const uint64_t *rooms)
{
    uint64_t sum = 0;
    for (size_t i = 0; rooms && i < cluster->worker_count; i++)
        sum += rooms[i];
    return sum;
}

static const char *compare (const job_t *job, uint64_t room, arena_t *arena)
{
    const uint64_t parts = job->spec.aggregation.shards, bytes = sizing_count_bytes (job, parts);
    const char *text = arena_printf (
        arena, "the aggregators need %s for %s parameters, and the workers have %s free",
        figure_bytes (parts * bytes).text, sizing_describe_model (&job->model).text,
        figure_bytes (room).text);
    return room < parts * bytes
               ? text
               : arena_printf (arena, "%s, but too few have room for an aggregator of %s", text,
                               figure_bytes (bytes).text);
}

static const char *explain_failure (const cluster_state_t *cluster, const job_t *job,
                                    const uint64_t *rooms, arena_t *arena)
{
    const uint64_t room = sum_up (cluster, rooms);
    const uint64_t parts = job->spec.aggregation.shards, bytes = sizing_count_bytes (job, parts);
    if (room < parts * bytes || sizing_may_divide (&job->spec))
        return arena_printf (arena, "%s: add a worker or memory%s, or train fewer parameters",
                             compare (job, room, arena),
                             job->spec.resources.memory ? ", lower resources.memory" : "");
    return arena_printf (arena, "%s: raise aggregation.shards (--shards)",
                         compare (job, room, arena));
}

const char *host_memory_explain_wait (const cluster_state_t *cluster, const cluster_job_t *job,
                                      arena_t *arena)
{
    return arena_printf (
        arena, "%s: it waits for other jobs to end, or for more workers",
        compare (&job->job, sum_up (cluster, list_rooms (cluster, job, arena)), arena));
}

/*  ---- the decision ---------------------------------------------------------------------- */

/*  Returns the room at the worker of an aggregator, or NULL if it has none. */
static uint64_t *find_room_at (const cluster_state_t *cluster, const shard_t *shard,
                               uint64_t *rooms)
{
    const cluster_worker_t *worker = cluster_worker_of_shard (cluster, shard);
    return worker ? &rooms[worker - cluster->workers] : NULL;
}

/*  Keeps a ready copy of each part, and then the other copies that have room. Lists the rest. Returns false
    if a part keeps none. Uses up the rooms. */
static bool keep_copies (const cluster_state_t *cluster, const cluster_job_t *job, uint64_t *rooms,
                         size_shards_t *size)
{
    const size_t parts = (size_t)job->job.spec.aggregation.shards, count = job->shard_count;
    int64_t *others = size->drops.items;
    for (size_t part = 0; part < parts; part++) {
        uint64_t *best = NULL;
        for (size_t i = part; i < count; i += parts) {
            const shard_t *shard = &job->shards[i];
            uint64_t *room = find_room_at (cluster, shard, rooms);
            if (!room || shard->phase != SHARD_READY || shard->lost || shard->leaving ||
                *room < (best ? *best + 1 : size->memory))
                continue;
            best = room;
            others[part] = (int64_t)job_other_copy (&job->job.spec.aggregation, count, i);
        }
        if (!best)
            return false;
        *best -= size->memory;
    }
    for (size_t part = 0; part < parts; part++) {
        const size_t i = (size_t)others[part];
        uint64_t *room = i < count ? find_room_at (cluster, &job->shards[i], rooms) : NULL;
        if (room && *room >= size->memory)
            *room -= size->memory;
        else if (room)
            size->drops.items[size->drops.count++] = (int64_t)i;
    }
    return true;
}

/*  Only a ready copy can be kept, so a decision waits for new ones. A copy without a path never gets ready. */
static bool awaits_copies (const cluster_job_t *job, int64_t clock_ms)
{
    for (size_t i = 0; i < job->shard_count; i++)
        if (job->shards[i].phase == SHARD_ASSIGNED)
            return clock_ms < job->job.started_clock_ms + COPIES_MS;
    return false;
}

static bool has_silent_worker (const cluster_state_t *cluster)
{
    for (size_t i = 0; i < cluster->worker_count; i++)
        if (worker_is_silent (&cluster->workers[i].worker))
            return true;
    return false;
}

bool host_memory_is_due (const cluster_job_t *job)
{
    const job_t *record = &job->job;
    if (record->phase == JOB_STOPPING || job_is_preempted (record))
        return sizing_restarts (record) && record->phase == JOB_QUEUED;
    return record->shard_memory != sizing_count_bytes (record, record->spec.aggregation.shards);
}

bool host_memory_judge (const cluster_state_t *cluster, cluster_job_t *job, int64_t clock_ms,
                        arena_t *arena, host_memory_verdict_t *ret_verdict)
{
    const job_t *record = &job->job;
    const uint64_t present = record->spec.aggregation.shards;
    size_shards_t *size = &ret_verdict->size;
    *ret_verdict =
        (host_memory_verdict_t){.size = {.job_id = record->id,
                                         .epoch = record->epoch,
                                         .memory = sizing_count_bytes (record, present)}};
    const bool is_queued = sizing_restarts (record);
    if (!is_queued && !sizing_awaits_model (record, job->tasks, job->task_count))
        return true;
    /*  The memory of a worker that may return must not decide. */
    if (is_queued ? has_silent_worker (cluster)
                  : record->phase == JOB_RECOVERING || awaits_copies (job, clock_ms))
        return false;
    gang_limits_set (cluster, job);
    uint64_t *rooms = list_rooms (cluster, job, arena);
    const uint64_t *empty_rooms = list_empty_rooms (cluster, job, arena);
    size->drops.items = arena_alloc (arena, (job->shard_count + 1) * sizeof (int64_t));
    if (!rooms || !empty_rooms || !size->drops.items)
        return false;
    if (is_queued) {
        /*  Peaks are reported late, and workers leave. */
        if (!count_copies (cluster, record, empty_rooms, present))
            ret_verdict->failure = explain_failure (cluster, record, empty_rooms, arena);
        return ret_verdict->failure != NULL;
    }
    size->parts = choose_parts (cluster, record, rooms);
    if (size->parts == present && keep_copies (cluster, job, rooms, size)) {
        size->parts = 0;
        return true;
    }
    size->parts = size->parts ? size->parts : choose_parts (cluster, record, empty_rooms);
    size->memory = sizing_count_bytes (record, size->parts);
    if (!size->parts)
        ret_verdict->failure = explain_failure (cluster, record, empty_rooms, arena);
    return !arena->failed;
}
