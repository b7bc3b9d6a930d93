/*  devices - what a worker offers to a job that accepts only some of its GPUs */
#include "actors/scheduler/devices.h"

#include "actors/protocol/rules/consent.h"
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/rules/gpu_range.h"
#include "actors/scheduler/resources.h"
#include "actors/scheduler/tenancy.h"
#include "runtime/record/units.h"

#include <inttypes.h>
#include <string.h>

/*  ---- counting -------------------------------------------------------------------------- */

static bool is_mixed (const worker_t *worker)
{
    const gpu_t *gpus = worker->gpus.items;
    for (size_t i = 1; i < worker->gpus.count; i++)
        if (gpus[i].memory != gpus[0].memory || strcmp (gpus[i].name, gpus[0].name) != 0)
            return true;
    return false;
}

static void note_used (const cluster_job_t *job, cluster_worker_t *worker)
{
    const cluster_ranks_t ranks = cluster_ranks_on (job, worker);
    for (size_t k = 0; k < ranks.count; k++)
        for (size_t i = 0; task_is_placed (ranks.items[k]) && i < ranks.items[k]->gpus.count; i++)
            worker->devices.used[(uint64_t)ranks.items[k]->gpus.items[i] % GPUS_MAX] = true;
}

int devices_prepare (cluster_worker_t *worker, arena_t *arena)
{
    if (!is_mixed (&worker->worker))
        return 0;
    worker->devices.used = arena_alloc (arena, GPUS_MAX * sizeof (bool));
    return worker->devices.used ? 0 : -1;
}

void devices_count (cluster_worker_t *worker)
{
    if (!worker->devices.used)
        return;
    memset (worker->devices.used, 0, GPUS_MAX * sizeof (bool));
    worker->devices.free = worker->unclaimed.gpus;
    for (size_t i = 0; i < worker->jobs.count; i++)
        note_used (worker->jobs.items[i], worker);
}

static bool accepts (const constraints_t *constraints, const gpu_t *gpu)
{
    return !*gpu->fault && constraints_accept_gpu (constraints, gpu->name, gpu->memory);
}

/*  Counts the free GPUs that the ledger would give to the job before one that is reserved. */
static uint64_t count_free (const cluster_worker_t *worker, const cluster_job_t *job,
                            const constraints_t *reserved_for)
{
    uint64_t count = 0;
    for (size_t i = 0; i < worker->worker.gpus.count; i++) {
        const gpu_t *gpu = &worker->worker.gpus.items[i];
        if (worker->devices.used[gpu->index % GPUS_MAX] ||
            !accepts (&job->job.spec.constraints, gpu))
            continue;
        if (reserved_for && accepts (reserved_for, gpu))
            break;
        count++;
    }
    return count;
}

resources_t devices_capacity (const cluster_worker_t *worker, const cluster_job_t *job)
{
    resources_t capacity = worker->worker.resources;
    if (worker->devices.used)
        capacity.gpus = constraints_count_gpus (&job->job.spec.constraints, &worker->worker);
    return capacity;
}

resources_t devices_room (const cluster_worker_t *worker, const cluster_job_t *job)
{
    const cluster_devices_t *devices = &worker->devices;
    resources_t room = worker->free;
    if (!tenancy_admits (worker, job))
        return (resources_t){.cpu = 0};
    if (!devices->used || !job->job.spec.resources.gpus)
        return room;
    const uint64_t reserved = devices->is_lent ? 0 : worker->reserved.gpus;
    const constraints_t *reserved_for = reserved ? devices->reserved_for : NULL;
    if (!reserved_for && !constraints_name_gpus (&job->job.spec.constraints))
        return room;
    /*  The present plan may have taken any of them. The next plan knows which. */
    const uint64_t left = room.gpus + reserved;
    const uint64_t planned = devices->free > left ? devices->free - left : 0;
    const uint64_t count = count_free (worker, job, reserved_for);
    const uint64_t certain = count > planned ? count - planned : 0;
    room.gpus = certain < room.gpus ? certain : room.gpus;
    return room;
}

resources_t devices_freed (const cluster_worker_t *worker, const task_t *task,
                           const cluster_job_t *donor, const cluster_job_t *job)
{
    resources_t freed = task_resources (&donor->job.spec, task);
    if (!worker->devices.used || !constraints_name_gpus (&job->job.spec.constraints))
        return freed;
    freed.gpus = 0;
    for (size_t i = 0; i < worker->worker.gpus.count; i++) {
        const gpu_t *gpu = &worker->worker.gpus.items[i];
        for (size_t k = 0; k < task->gpus.count; k++)
            freed.gpus += task->gpus.items[k] == (int64_t)gpu->index &&
                          accepts (&job->job.spec.constraints, gpu);
    }
    return freed;
}

resources_t devices_reserve (cluster_worker_t *worker, const cluster_job_t *job, uint64_t ranks)
{
    resources_t kept = resources_multiply (&job->job.spec.resources, ranks);
    if (!worker->devices.used || !constraints_name_gpus (&job->job.spec.constraints))
        return kept;
    const uint64_t free = count_free (worker, job, NULL);
    worker->devices.reserved_for = &job->job.spec.constraints;
    kept.gpus = free < kept.gpus ? free : kept.gpus;
    return kept;
}

/*  ---- why no worker matches ------------------------------------------------------------- */

/*  A few different texts, for a message. */
typedef struct {
    const char *items[4];
    size_t count;
    bool has_more;
} examples_t;

static void add_example (examples_t *self, const char *text)
{
    for (size_t i = 0; text && i < self->count; i++)
        if (strcmp (self->items[i], text) == 0)
            return;
    if (text && self->count < sizeof (self->items) / sizeof (*self->items))
        self->items[self->count++] = text;
    else
        self->has_more = true;
}

static const char *join_examples (const examples_t *self, const char *none, arena_t *arena)
{
    const char *text = self->count ? "" : none;
    for (size_t i = 0; text && i < self->count; i++)
        text = arena_printf (arena, "%s%s%.60s%s", text, i ? ", " : "", self->items[i],
                             self->has_more && i + 1 == self->count ? ", ..." : "");
    return text ? text : "";
}

static void add_labels (examples_t *self, const worker_t *worker, const constraints_t *constraints,
                        arena_t *arena)
{
    const record_pair_t *missing = constraints_find_missing_label (constraints, &worker->labels);
    const char *value = NULL;
    for (size_t i = 0; i < worker->labels.count; i++)
        if (strcmp (worker->labels.items[i].key, missing->key) == 0)
            value = worker->labels.items[i].value;
    if (!self->has_more)
        add_example (self, value ? arena_printf (arena, "%s=%s", missing->key, value)
                                 : arena_printf (arena, "no label %s", missing->key));
}

static void add_gpus (examples_t *self, const worker_t *worker, arena_t *arena)
{
    const gpu_t *gpus = worker->gpus.items;
    for (size_t i = 0; i < worker->gpus.count && !self->has_more; i++) {
        size_t alike = 0;
        for (size_t k = 0; k < worker->gpus.count; k++)
            alike += !*gpus[k].fault && gpus[k].memory == gpus[i].memory &&
                     strcmp (gpus[k].name, gpus[i].name) == 0;
        if (alike)
            add_example (self, *gpus[i].name
                                   ? arena_printf (arena, "%zu x %s (%s)", alike, gpus[i].name,
                                                   figure_bytes (gpus[i].memory).text)
                                   : "GPUs of an unknown model");
    }
}

const char *devices_explain (const cluster_state_t *cluster, const job_t *job, arena_t *arena)
{
    const job_spec_t *spec = &job->spec;
    const constraints_t *wanted = &spec->constraints;
    const char *where = wanted->workers.count ? " that it trusts"
                        : spec->sites.count   ? " at its sites"
                                              : "";
    examples_t labels = {.count = 0}, gpus = {.count = 0};
    bool has_labels = false;
    for (size_t i = 0; i < cluster->worker_count; i++) {
        const worker_t *worker = &cluster->workers[i].worker;
        if (worker->state != WORKER_ACTIVE || !consent_is_given (worker, job) ||
            !job_matches (spec, worker->site, &spec->resources))
            continue;
        if (constraints_accept_worker (spec, worker))
            return NULL;
        if (constraints_find_missing_label (wanted, &worker->labels))
            add_labels (&labels, worker, wanted, arena);
        else {
            has_labels = true;
            add_gpus (&gpus, worker, arena);
        }
    }
    const constraints_t of_labels = {.labels = wanted->labels};
    const constraints_t of_gpus = {.gpu_models = wanted->gpu_models,
                                   .gpu_memory = wanted->gpu_memory};
    if (has_labels)
        return arena_printf (
            arena, "no active worker%s%s has %" PRIu64 " GPU%s with: %.100s; workers have: %s",
            where, wanted->labels.count ? " with its labels" : "", spec->resources.gpus,
            spec->resources.gpus == 1 ? "" : "s", constraints_text (&of_gpus, arena),
            join_examples (&gpus, "no GPU", arena));
    return labels.count ? arena_printf (arena, "no active worker%s has %.150s; workers have: %s",
                                        where, constraints_text (&of_labels, arena),
                                        join_examples (&labels, "", arena))
                        : NULL;
}
