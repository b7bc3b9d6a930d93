/*  job - defines the records of jobs */
#include "actors/protocol/messages/job.h"

#include <string.h>

/* clang-format off */
RECORD_ENUM_DEFINE (optimizer, OPTIMIZERS)
RECORD_ENUM_DEFINE (non_finite_policy, NON_FINITE_POLICIES)
RECORD_ENUM_DEFINE (placement_style, PLACEMENT_STYLES)
RECORD_ENUM_DEFINE (site_preference, SITE_PREFERENCES)
RECORD_ENUM_DEFINE (launch_style, LAUNCH_STYLES)
RECORD_ENUM_DEFINE (buffer_rule, BUFFER_RULES)
RECORD_ENUM_DEFINE (job_phase, JOB_PHASES)
RECORD_ENUM_DEFINE (task_phase, TASK_PHASES)
RECORD_ENUM_DEFINE (shard_phase, SHARD_PHASES)

#define RECORD_SELF resources_t
RECORD_DEFINE (resources, 0, 0, "CPU, memory and GPUs.", RESOURCES)
#undef RECORD_SELF
#define RECORD_SELF rank_claim_t
RECORD_DEFINE (rank_claim, 0, 0, "What a rank uses of its worker.", RANK_CLAIM)
#undef RECORD_SELF
#define RECORD_SELF gang_t
RECORD_DEFINE (gang, 0, 0, "How many ranks run together.", GANG)
#undef RECORD_SELF
#define RECORD_SELF restart_policy_t
RECORD_DEFINE (restart_policy, 0, 0, "What happens when a rank fails.", RESTART)
#undef RECORD_SELF
#define RECORD_SELF stop_policy_t
RECORD_DEFINE (stop_policy, 0, 0, "How a rank is stopped.", STOP)
#undef RECORD_SELF
#define RECORD_SELF aggregation_t
RECORD_DEFINE (aggregation, 0, 0, "Sharded gradient aggregation.", AGGREGATION)
#undef RECORD_SELF
#define RECORD_SELF checkpoint_policy_t
RECORD_DEFINE (checkpoint_policy, 0, 0, "Checkpoints.", CHECKPOINT)
#undef RECORD_SELF
#define RECORD_SELF diloco_options_t
RECORD_DEFINE (diloco_options, 0, 0, "The options of DiLoCo.", DILOCO_OPTIONS)
#undef RECORD_SELF
#define RECORD_SELF job_spec_t
RECORD_DEFINE (job_spec, 0, 0, "A job as its user submits it.", JOB_SPEC)
#undef RECORD_SELF
#define RECORD_SELF job_stall_t
RECORD_DEFINE (job_stall, 0, 0, "What a job waits for.", JOB_STALL)
#undef RECORD_SELF
#define RECORD_SELF model_size_t
RECORD_DEFINE (model_size, 0, 0, "The size of the model that a job trains.", MODEL_SIZE)
#undef RECORD_SELF
#define RECORD_SELF former_copy_t
RECORD_DEFINE (former_copy, 0, 0, "The checkpoints of a rank of a former job.", FORMER_COPY)
#undef RECORD_SELF
#define RECORD_SELF job_origin_t
RECORD_DEFINE (job_origin, 0, 0, "What a resumed job begins with.", JOB_ORIGIN)
#undef RECORD_SELF
#define RECORD_SELF job_resizing_t
RECORD_DEFINE (job_resizing, 0, 0, "The size of a job that changes it by restarts.", JOB_RESIZING)
#undef RECORD_SELF
#define RECORD_SELF job_t
RECORD_DEFINE (job, 0, 0, "A job as the cluster keeps it.", JOB)
#undef RECORD_SELF
#define RECORD_SELF kept_outputs_t
RECORD_DEFINE (kept_outputs, 0, 0, "Outputs that stay on their worker.", KEPT_OUTPUTS)
#undef RECORD_SELF
#define RECORD_SELF task_run_t
RECORD_DEFINE (task_run, 0, 0, "A run of a rank on a worker.", TASK_RUN)
#undef RECORD_SELF
#define RECORD_SELF checkpoint_copy_t
RECORD_DEFINE (checkpoint_copy, 0, 0, "A copy of a checkpoint on the masters.", CHECKPOINT_COPY)
#undef RECORD_SELF
#define RECORD_SELF task_t
RECORD_DEFINE (task, 0, 0, "A rank of a job.", TASK)
#undef RECORD_SELF
#define RECORD_SELF shard_t
RECORD_DEFINE (shard, 0, 0, "An aggregator of a job.", SHARD)
#undef RECORD_SELF
#define RECORD_SELF metric_point_t
RECORD_DEFINE (metric_point, 0, 0, "A reported value.", METRIC_POINT)
#undef RECORD_SELF
#define RECORD_SELF standstill_t
RECORD_DEFINE (standstill, 0, 0, "How a rank stands still.", STANDSTILL)
#undef RECORD_SELF
#define RECORD_SELF hang_t
RECORD_DEFINE (hang, 0, 0, "A rank that has kept the others waiting, and has done nothing.", HANG)
#undef RECORD_SELF
#define RECORD_SELF constraints_t
RECORD_DEFINE (constraints, 0, 0, "Which workers and GPUs a job accepts.", CONSTRAINTS)
#undef RECORD_SELF
/* clang-format on */

bool job_phase_ended (job_phase_t phase)
{
    return phase >= JOB_SUCCEEDED;
}

bool job_has_own_setup_timeout (const job_spec_t *spec)
{
    return spec->setup_timeout_ms != JOB_SETUP_TIMEOUT_MS;
}

bool task_is_placed (const task_t *task)
{
    return task->phase == TASK_ASSIGNED || task->phase == TASK_RUNNING;
}

bool task_awaits_outputs (const job_t *job, const task_t *task)
{
    return task->finishing && job->spec.aggregation.shards && !job_restarts_together (job);
}

uint64_t task_latest_attempt (const task_t *task)
{
    bool placed = !record_key_is_zero (&task->worker);
    if (placed && task->phase != TASK_ASSIGNED)
        return task->attempt;
    /*  A run that waits for its start is in the list already. */
    for (size_t i = task->runs.count; i-- > 0;)
        if (!placed || task->runs.items[i].attempt != task->attempt)
            return task->runs.items[i].attempt;
    return task->attempt;
}

record_strings_t job_checkpoint_files (const job_spec_t *spec)
{
    static const char *folder = CHECKPOINT_FOLDER;
    if (spec->checkpoint.copy.count)
        return spec->checkpoint.copy;
    bool elsewhere = spec->checkpoint.dir && *spec->checkpoint.dir;
    return (record_strings_t){&folder, !elsewhere};
}

bool job_skips_snapshots (const job_spec_t *spec)
{
    return spec->aggregation.shards && !spec->checkpoint.copy.count;
}

/*  Returns the only rank that has a copy of a checkpoint, or count. */
static size_t find_only_saver (const task_t *tasks, size_t count)
{
    size_t saver = count;
    for (size_t i = 0; i < count; i++) {
        if (!tasks[i].checkpoint.saved_ms)
            continue;
        if (saver < count)
            return count;
        saver = i;
    }
    return saver;
}

const checkpoint_copy_t *job_find_checkpoint (const job_t *job, const task_t *tasks, size_t count,
                                              size_t rank, bool *ret_replaces)
{
    const task_t *task = &tasks[rank];
    size_t saver = job_restarts_together (job) ? find_only_saver (tasks, count) : count;
    *ret_replaces = true;
    if (saver < count && saver != rank)
        return &tasks[saver].checkpoint;
    for (size_t i = task->runs.count; i-- > 0;) {
        const task_run_t *run = &task->runs.items[i];
        if (run->attempt == task->attempt || (run->not_started && !run->unrunnable))
            continue;
        *ret_replaces = !record_key_equal (&run->worker, &task->worker);
        break;
    }
    return record_key_is_zero (&task->checkpoint.bundle) ? NULL : &task->checkpoint;
}

bool job_restarts_together (const job_t *job)
{
    return job->spec.launch == LAUNCH_TORCHRUN;
}

void job_add_label (job_spec_t *spec, const char *key, const char *value, arena_t *arena)
{
    enum { LABELS_MAX = 64 };
    const size_t count = spec->labels.count;
    record_pair_t *items =
        count < LABELS_MAX ? arena_alloc (arena, (count + 1) * sizeof (*items)) : NULL;
    if (!items)
        return;
    for (size_t i = 0; i < count; i++) {
        items[i] = spec->labels.items[i];
        if (!strcmp (items[i].key, key))
            return;
    }
    items[count] = (record_pair_t){key, value};
    spec->labels = (record_map_t){items, count + 1};
}

const char *job_find_backend (const job_spec_t *spec)
{
    for (size_t i = 0; i < spec->labels.count; i++)
        if (!strcmp (spec->labels.items[i].key, JOB_BACKEND_LABEL))
            return spec->labels.items[i].value;
    return NULL;
}

bool job_needs_one_site (const job_t *job)
{
    const char *backend = job_find_backend (&job->spec);
    return job_restarts_together (job) && !(backend && !strcmp (backend, JOB_BACKEND_NEXUS));
}

bool task_is_restarting (const job_t *job, const task_t *task)
{
    return job_restarts_together (job) && task_is_placed (task) && task->attempt < job->restarts;
}

bool job_may_start (const job_t *job, const task_t *tasks, size_t count)
{
    if (!job_restarts_together (job))
        return true;
    for (size_t i = 0; i < count; i++)
        if (tasks[i].phase == TASK_WAITING || tasks[i].attempt != job->restarts)
            return false;
    return true;
}

size_t job_count_shards (const job_spec_t *spec)
{
    return (size_t)(spec->aggregation.shards * spec->aggregation.replicas);
}

size_t job_other_copy (const aggregation_t *aggregation, size_t count, size_t index)
{
    size_t parts = (size_t)aggregation->shards;
    size_t other = index < parts ? index + parts : index - parts;
    return other < count ? other : count;
}

bool job_is_stalled (const job_t *job)
{
    return job->stall.reason && *job->stall.reason;
}

bool job_is_preempted (const job_t *job)
{
    return job->yields_to && *job->yields_to;
}

bool job_ranks_are_coupled (const job_spec_t *spec)
{
    return spec->aggregation.shards || spec->launch == LAUNCH_TORCHRUN;
}

int64_t job_backoff_ms (const restart_policy_t *policy, uint64_t failures)
{
    enum { BACKOFF_MIN_MS = 100, BACKOFF_MAX_MS = 60000 };
    uint64_t delay = policy->delay_ms > BACKOFF_MIN_MS ? policy->delay_ms : BACKOFF_MIN_MS;
    for (uint64_t i = 1; i < failures && delay < BACKOFF_MAX_MS; i++)
        delay = delay * 2 < BACKOFF_MAX_MS ? delay * 2 : BACKOFF_MAX_MS;
    return (int64_t)delay;
}

bool job_matches (const job_spec_t *spec, const char *site, const resources_t *room)
{
    bool allowed = !spec->sites.count || record_strings_has (&spec->sites, site);
    return allowed && room->cpu + 1e-9 >= spec->resources.cpu &&
           room->memory >= spec->resources.memory && room->gpus >= spec->resources.gpus;
}

size_t task_failed_starts (const task_t *task, const task_run_t **ret_runs)
{
    const task_run_t *runs = task->runs.items;
    size_t end = task->runs.count;
    if (end && task->phase == TASK_ASSIGNED && !runs[end - 1].not_started)
        end--; /* this start has no result yet */
    size_t first = end;
    while (first && runs[first - 1].not_started)
        first--;
    *ret_runs = runs + first;
    return end - first;
}

bool job_could_not_start (const task_t *tasks, size_t count, const record_key_t *worker)
{
    const task_run_t *runs;
    for (size_t i = 0; i < count; i++)
        for (size_t r = task_failed_starts (&tasks[i], &runs); r--;)
            if (!memcmp (&runs[r].worker, worker, sizeof (*worker)))
                return true;
    return false;
}

const char *user_name (const char *owner)
{
    return owner && *owner ? owner : "-";
}
