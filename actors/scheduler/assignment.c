/*  assignment - the full list of what a worker must run */
#include "actors/scheduler/assignment.h"

#include "actors/protocol/rules/gpu_range.h"
#include "actors/protocol/rules/hang.h"
#include "actors/protocol/tables/job_resume.h"
#include "actors/protocol/rules/preparation.h"
#include "actors/protocol/rules/sizing.h"
#include "actors/protocol/rules/upgrade.h"
#include "actors/scheduler/shared_gpus.h"
#include "actors/scheduler/stalls.h"

#include <string.h>

/*  Leaves out how far a preparing rank is: each change would be sent to all workers of the job. */
static const char *describe_wait (const cluster_job_t *job, arena_t *arena)
{
    const char *text = stalls_describe_wait (&job->job, arena);
    const task_t *task = preparation_find (job->tasks, job->task_count);
    if (!text || *text || !task || !task->runs.count ||
        !preparation_delays (&job->job, job->tasks, job->task_count))
        return text;
    return arena_printf (arena, REASON_PREPARING ": worker %s prepares the start of rank %u",
                         task->runs.items[task->runs.count - 1].worker_name, (unsigned)task->rank);
}

static const char *describe_awaited (const cluster_job_t *job, arena_t *arena)
{
    const hang_verdict_t verdict = hang_judge (&job->job, job->tasks, job->task_count);
    if (!verdict.awaited)
        return "";
    const char *work = standstill_get_work (&verdict.awaited->standstill);
    if (!strcmp (work, STANDSTILL_TENSORS) || !strcmp (work, STANDSTILL_FILES))
        return arena_printf (arena, REASON_TRANSFER ": rank %u %s; to see the links: nexus job top %s",
                             (unsigned)verdict.awaited->rank, work, job->job.id);
    const char *cause = REASON_BUSY_RANK ": a rank has not reached its call";
    if (verdict.stage >= HANG_FOUND)
        cause = REASON_HANG ": a rank does nothing";
    return arena_printf (arena, "%s; to see it: nexus job stack %s", cause, job->job.id);
}

void assignment_make_view (const cluster_state_t *cluster, const cluster_job_t *job, arena_t *arena,
                           group_view_t *view)
{
    record_init (&group_view_record, view);
    view->job_id = job->job.id;
    view->epoch = job->job.epoch;
    view->aggregation = job->job.spec.aggregation;
    view->min_ranks = job_is_elastic (&job->job) ? job->job.spec.gang.min : 0;
    if (!view->aggregation.quorum)
        view->aggregation.quorum = view->min_ranks;
    view->complete = true;
    view->oldest_release = job->job.oldest_release;
    view->release = job->job.release;
    view->awaits_model = sizing_awaits_model (&job->job, job->tasks, job->task_count);
    view->waits_for = describe_wait (job, arena);
    view->awaited = describe_awaited (job, arena);
    view->members.items = arena_alloc (arena, (job->task_count + 1) * sizeof (group_member_t));
    view->shards.items = arena_alloc (arena, (job->shard_count + 1) * sizeof (group_shard_t));
    view->hosts.items = arena_alloc (arena, (job->host_count + 1) * sizeof (group_host_t));
    if (!view->members.items || !view->shards.items || !view->hosts.items)
        return;
    for (size_t i = 0; i < job->task_count; i++) {
        const task_t *task = &job->tasks[i];
        group_member_t *member = &view->members.items[view->members.count++];
        *member = (group_member_t){
            .rank = task->rank, .attempt = task->attempt, .done = task->phase == TASK_SUCCEEDED};
        if (!task->vacant)
            member->node = task->worker;
        if (task->phase == TASK_RUNNING)
            member->key = task->key;
        if (upgrade_stops (task))
            view->release = job->job.release - 1;
        view->complete &= view->min_ranks || member->done || task->finishing ||
                          !record_key_is_zero (&member->key);
    }
    for (size_t i = 0; i < job->shard_count; i++) {
        const shard_t *shard = &job->shards[i];
        const cluster_worker_t *host = cluster_find_worker (cluster, &shard->worker);
        view->shards.items[view->shards.count++] =
            (group_shard_t){.index = shard->index,
                            .generation = shard->generation,
                            .node = shard->worker,
                            .endpoint = host ? host->worker.lane : "",
                            .ready = shard->phase == SHARD_READY,
                            .preferred = shard->preferred};
        size_t other = job_other_copy (&job->job.spec.aggregation, job->shard_count, i);
        view->complete &= shard->phase == SHARD_READY ||
                          (other < job->shard_count && job->shards[other].phase == SHARD_READY);
    }
    for (size_t i = 0; i < job->host_count; i++) {
        const worker_t *worker = &job->hosts[i]->worker;
        view->hosts.items[view->hosts.count++] =
            (group_host_t){.node = worker->key,
                           .site = worker->site,
                           .endpoint = worker->lane,
                           .name = worker->name,
                           .addresses = worker->addresses,
                           .door = worker->door,
                           .features = worker->features,
                           .credential = worker->credential,
                           .next_credential = worker->next_credential,
                           .uplink = site_map_find (&cluster->map, worker->site)->uplink};
    }
}

/*  Returns the GPUs of all ranks of the job on a worker, by rank. */
static record_ints_t list_gpus (const cluster_job_t *job, const record_key_t *worker,
                                arena_t *arena)
{
    size_t count = 0;
    for (size_t i = 0; i < job->task_count; i++)
        count += job->tasks[i].gpus.count;
    record_ints_t gpus = {arena_alloc (arena, (count + 1) * sizeof (int64_t)), 0};
    for (size_t i = 0; gpus.items && i < job->task_count; i++)
        for (size_t g = 0; g < job->tasks[i].gpus.count; g++)
            if (record_key_equal (&job->tasks[i].worker, worker))
                gpus.items[gpus.count++] = job->tasks[i].gpus.items[g];
    return gpus;
}

/*  Fills in where a rank is. In a fixed job, local_rank counts the ranks on this worker before it. */
static rank_place_t find_place (const cluster_state_t *cluster, const cluster_job_t *job,
                                size_t rank, size_t local_rank, size_t local_world)
{
    rank_place_t place = {.local_rank = local_rank,
                          .local_world = local_world,
                          .address = "",
                          .gpus = job->tasks[rank].gpus};
    if (!job->groups)
        return place;
    const cluster_worker_t *first = cluster_find_worker (cluster, &job->tasks[0].worker);
    place.group_rank = job->groups[rank];
    place.group_world = job->group_count;
    place.address = first && first->worker.address ? first->worker.address : "";
    place.port = job->job.rendezvous_port;
    return place;
}

static size_t count_local (const cluster_job_t *job, const cluster_worker_t *worker)
{
    const cluster_ranks_t ranks = cluster_ranks_on (job, worker);
    size_t count = 0;
    for (size_t i = 0; i < ranks.count; i++)
        count += !ranks.items[i]->vacant;
    return count;
}

/*  Lists the checkpoints of all ranks in the order of a rank that is about to start again, after those of
    former jobs. The ranks of one worker share the list. */
static void add_copies (const cluster_job_t *job, task_order_t *order, task_order_t *shared,
                        arena_t *arena)
{
    if (!shared->copies.items) {
        const job_origin_t *origin = &job->job.origin;
        shared->copies.items =
            arena_alloc (arena, (origin->copies.count + job->task_count) * sizeof (rank_copy_t));
        for (size_t i = 0; shared->copies.items && i < origin->copies.count; i++) {
            const former_copy_t *copy = &origin->copies.items[i];
            shared->copies.items[shared->copies.count++] =
                (rank_copy_t){copy->rank, copy->bundle, copy->age, PART_OWN};
        }
        for (size_t i = 0; shared->copies.items && i < job->task_count; i++)
            if (job->tasks[i].checkpoint.saved_ms)
                shared->copies.items[shared->copies.count++] =
                    (rank_copy_t){.rank = i, .bundle = job->tasks[i].checkpoint.bundle};
        if (shared->copies.items &&
            job_resume_needs_last_rank (&job->job, job->tasks, job->task_count))
            shared->copies.items[shared->copies.count++] = (rank_copy_t){.rank = job->task_count - 1};
    }
    order->copies = shared->copies;
}

static void add_ranks (const cluster_state_t *cluster, const cluster_job_t *job,
                       const cluster_worker_t *worker, int64_t clock_ms, arena_t *arena,
                       assignment_t *out, int64_t *next_ms)
{
    bool may_start = job_may_start (&job->job, job->tasks, job->task_count);
    size_t awaited = preparation_count_awaited (&job->job, job->tasks, job->task_count);
    record_ints_t gpus = {NULL, 0};
    if (job_restarts_together (&job->job) && job->job.spec.resources.gpus)
        gpus = list_gpus (job, &worker->worker.key, arena);
    const record_ints_t held_gpus = shared_gpus_find (cluster, job, &worker->worker.key);
    task_order_t shared = {.copies.items = NULL};
    size_t local = 0, local_world = count_local (job, worker);
    const cluster_ranks_t ranks = cluster_ranks_on (job, worker);
    for (size_t k = 0; k < ranks.count; k++) {
        const task_t *task = ranks.items[k];
        const size_t i = (size_t)(task - job->tasks);
        if (task->vacant)
            continue;
        size_t local_rank = job_is_elastic (&job->job) ? (size_t)task->local_rank : local++;
        bool stop =
            job->job.phase == JOB_STOPPING || task_is_restarting (&job->job, task) || task->leaving;
        if (!task_is_placed (task) || (!stop && !may_start))
            continue;
        if (!stop && task->phase == TASK_ASSIGNED && job->secrets_problem)
            continue; /* the job is about to fail */
        if (!stop && task->phase == TASK_ASSIGNED && task->not_before_ms > clock_ms) {
            if (task->not_before_ms < *next_ms)
                *next_ms = task->not_before_ms;
            continue;
        }
        out->tasks.items[out->tasks.count++] =
            (task_order_t){.job_id = job->job.id,
                           .rank = task->rank,
                           .attempt = task->attempt,
                           .stop = stop,
                           .epoch = job->job.epoch,
                           .world = job->task_count,
                           .spec = job->job.spec,
                           .place = find_place (cluster, job, i, local_rank, local_world)};
        task_order_t *order = &out->tasks.items[out->tasks.count - 1];
        order->spec.resources = task_resources (&job->job.spec, task);
        const checkpoint_copy_t *checkpoint =
            job_find_checkpoint (&job->job, job->tasks, job->task_count, i, &order->replaces);
        if (checkpoint)
            order->checkpoint = *checkpoint;
        /*  Any rank that joins may have to restore the training. */
        if (task->phase == TASK_ASSIGNED &&
            (task->attempt || job_is_elastic (&job->job) || job->job.origin.copies.count))
            add_copies (job, order, &shared, arena);
        if (!stop)
            order->secrets = job->secrets;
        order->hold =
            task->phase == TASK_ASSIGNED && awaited > (size_t)preparation_is_awaited (task);
        order->finishing = task->finishing;
        order->hangs = hang_ends_run (task);
        order->submitted_ms = job->job.submitted_ms;
        order->owner = job->job.owner;
        order->image_digest = job->job.image_digest;
        order->restarts = (job_restarts_together (&job->job) || task->leaving || task->strikes) &&
                          job->job.phase != JOB_STOPPING;
        order->job_ends = job->job.phase == JOB_STOPPING && job->job.ending != JOB_SUCCEEDED;
        order->is_preempted = job_is_preempted (&job->job) && !sizing_restarts (&job->job);
        order->keeps_last = true;
        order->last_attempt = task->failures >= job->job.spec.restart.attempts;
        order->model_wanted = job->job.model_wanted;
        if (gpus.count)
            order->place.gpus = gpus;
        if (held_gpus.count) {
            order->place.gpus = held_gpus;
            order->spec.resources.gpus = held_gpus.count;
        }
    }
}

static void add_shards (const cluster_job_t *job, const cluster_worker_t *worker, assignment_t *out)
{
    for (size_t i = 0; i < job->shard_count; i++) {
        const shard_t *shard = &job->shards[i];
        if (shard->phase != SHARD_WAITING && record_key_equal (&shard->worker, &worker->worker.key))
            out->shards.items[out->shards.count++] = (shard_order_t){
                .job_id = job->job.id, .index = shard->index, .generation = shard->generation};
    }
}

int assignment_make (const cluster_state_t *cluster, const cluster_worker_t *worker,
                     int64_t clock_ms, arena_t *arena, assignment_t *out, int64_t *next_ms)
{
    size_t tasks = 1, shards = 1;
    for (size_t i = 0; i < worker->jobs.count; i++) {
        tasks += count_local (worker->jobs.items[i], worker);
        shards += worker->jobs.items[i]->shard_count;
    }
    record_init (&assignment_record, out);
    out->tasks.items = arena_alloc (arena, tasks * sizeof (task_order_t));
    out->shards.items = arena_alloc (arena, shards * sizeof (shard_order_t));
    out->groups.items = arena_alloc (arena, (worker->jobs.count + 1) * sizeof (group_view_t));
    if (!out->tasks.items || !out->shards.items || !out->groups.items)
        return -1;
    for (size_t i = 0; i < worker->jobs.count; i++) {
        const cluster_job_t *job = worker->jobs.items[i];
        size_t before = out->tasks.count + out->shards.count;
        add_ranks (cluster, job, worker, clock_ms, arena, out, next_ms);
        add_shards (job, worker, out);
        if (out->tasks.count + out->shards.count == before)
            continue;
        if (job->view)
            out->groups.items[out->groups.count++] = *job->view;
        else
            assignment_make_view (cluster, job, arena, &out->groups.items[out->groups.count++]);
    }
    return arena->failed ? -1 : 0;
}
