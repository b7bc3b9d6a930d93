/*  job - defines the records of jobs, and checks a job file */
#include "actors/protocol/job.h"

#include "actors/protocol/bundle.h"
#include "actors/protocol/constraints.h"
#include "actors/protocol/dependencies.h"
#include "actors/protocol/gang.h"
#include "actors/protocol/gpu_range.h"
#include "actors/protocol/job_array.h"
#include "actors/protocol/job_image.h"
#include "actors/protocol/job_processes.h"
#include "actors/protocol/task_variables.h"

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
        if (run->attempt == task->attempt || run->not_started)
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

static bool needs_worker (const shard_t *shard)
{
    return shard->phase == SHARD_WAITING || shard->lost;
}

size_t job_count_waiting (const job_state_t *state)
{
    size_t waiting = 0;
    if (job_is_elastic (&state->job)) {
        const gang_counts_t counts = gang_count (&state->job, state->tasks, state->task_count);
        if (counts.has_succeeded)
            return 0;
        waiting = counts.missing;
    } else
        for (size_t i = 0; i < state->task_count; i++)
            waiting += state->tasks[i].phase == TASK_WAITING || state->tasks[i].lost;
    for (size_t i = 0; i < state->shard_count && i < state->job.spec.aggregation.shards; i++) {
        size_t other = job_other_copy (&state->job.spec.aggregation, state->shard_count, i);
        waiting += needs_worker (&state->shards[i]) &&
                   (other == state->shard_count || needs_worker (&state->shards[other]));
    }
    return waiting;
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

job_phase_t job_find_phase (const job_state_t *state)
{
    const job_t *job = &state->job;
    size_t placed = 0, succeeded = 0, restarting = 0;
    for (size_t i = 0; i < state->task_count; i++) {
        const task_t *task = &state->tasks[i];
        placed += task_is_placed (task);
        succeeded += task->phase == TASK_SUCCEEDED;
        restarting +=
            (task->phase == TASK_ASSIGNED && task->not_before_ms) || task_is_restarting (job, task);
    }
    if (job->phase == JOB_STOPPING)
        return placed ? JOB_STOPPING : (job_phase_t)job->ending;
    if (job_is_elastic (job)) {
        const gang_counts_t counts = gang_count (job, state->tasks, state->task_count);
        if (counts.has_succeeded)
            return placed ? JOB_RUNNING : JOB_SUCCEEDED;
        restarting = counts.is_delayed;
    }
    if (succeeded == state->task_count)
        return JOB_SUCCEEDED;
    if (job_is_preempted (job))
        return placed ? JOB_RECOVERING : JOB_QUEUED;
    if (job_count_waiting (state) || job_is_stalled (job))
        return job->epoch ? JOB_RECOVERING : JOB_QUEUED;
    return restarting ? JOB_RESTARTING : JOB_RUNNING;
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
    bool allowed = !spec->sites.count;
    for (size_t i = 0; i < spec->sites.count && !allowed; i++)
        allowed = !strcmp (spec->sites.items[i], site);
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

static bool name_is_good (const char *name)
{
    if (*name < 'a' || *name > 'z')
        return false;
    for (const char *c = name; *c; c++)
        if (!((*c >= 'a' && *c <= 'z') || (*c >= '0' && *c <= '9') || *c == '-'))
            return false;
    return true;
}

static bool path_is_good (const char *path)
{
    return !path || !*path || *path == '/';
}

static void check_paths (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    if (!spec->command.count || !*spec->command.items[0])
        record_fault (faults, arena, "command", 0, "the program's name is empty");
    if (!path_is_good (spec->workdir))
        record_fault (faults, arena, "workdir", 0, "expected an absolute path, found \"%s\"",
                      spec->workdir);
    if (!path_is_good (spec->checkpoint.dir))
        record_fault (faults, arena, "checkpoint.dir", 0, "expected an absolute path, found \"%s\"",
                      spec->checkpoint.dir);
}

static void check_files (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    nexus_error_t error;
    bool has_files = spec->files.count || !record_key_is_zero (&spec->bundle);
    if (has_files && spec->workdir && *spec->workdir)
        record_fault (faults, arena, "workdir", 0,
                      "a job with files runs in a directory of its own; remove workdir or files");
    /*  The worker reads outputs with its own rights. In a directory that others can change, a link
        could lead it to files that tasks must not read, for example keys of nodes. */
    if (spec->outputs.count && spec->workdir && *spec->workdir)
        record_fault (faults, arena, "outputs", 0,
                      "outputs come from a directory of the rank's own; remove workdir or outputs");
    if (spec->checkpoint.copy.count && spec->workdir && *spec->workdir)
        record_fault (faults, arena, "checkpoint.copy", 0,
                      "only files in a directory of the rank's own are copied; remove workdir or "
                      "checkpoint.copy");
    for (size_t i = 0; i < spec->checkpoint.copy.count; i++)
        if (bundle_path_check (spec->checkpoint.copy.items[i], &error) != 0)
            record_fault (faults, arena, arena_printf (arena, "checkpoint.copy[%zu]", i), 0, "%s",
                          error.text);
    for (size_t i = 0; i < spec->outputs.count; i++)
        if (bundle_path_check (spec->outputs.items[i], &error) != 0)
            record_fault (
                faults, arena, arena_printf (arena, "outputs[%zu]", i), 0,
                "%s; outputs are in the rank's working directory, and '*' names all of it",
                error.text);
}

static void check_env (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    for (size_t i = 0; i < spec->env.count; i++) {
        const char *name = spec->env.items[i].key;
        if (!*name || strchr (name, '='))
            record_fault (faults, arena, "env", 0, "\"%s\" is no name of a variable", name);
        else if (task_variable_is_reserved (name, spec))
            record_fault (faults, arena, "env", 0,
                          "%s is set by Nexus itself for each rank, so this value would be lost: "
                          "remove it",
                          name);
    }
}

static void check_setup (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    nexus_error_t error;
    bool travels = spec->requirements && *spec->requirements && !(spec->workdir && *spec->workdir);
    if (travels && bundle_path_check (spec->requirements, &error))
        record_fault (faults, arena, "requirements", 0, "%s", error.text);
    if (spec->setup.count && !*spec->setup.items[0])
        record_fault (faults, arena, "setup", 0, "the program's name is empty");
}

static bool is_variable_name (const char *name)
{
    static const char letters[] = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz";
    return *name > '9' && !name[strspn (name, letters)];
}

/*  A bad name is not repeated: it may be the secret's value. */
static void check_secrets (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    for (size_t i = 0; i < spec->secrets.count; i++) {
        const char *name = spec->secrets.items[i], *path = arena_printf (arena, "secrets[%zu]", i);
        if (!is_variable_name (name))
            record_fault (faults, arena, path, 0,
                          "expected the name of a secret, such as HF_TOKEN: letters, digits and _. "
                          "nexus secret set NAME stores its value");
        else if (task_variable_is_reserved (name, spec))
            record_fault (faults, arena, path, 0,
                          "%s is set by Nexus itself for each rank: choose another name", name);
        for (size_t e = 0; e < spec->env.count; e++)
            if (!strcmp (spec->env.items[e].key, name))
                record_fault (faults, arena, path, 0, "env sets %s, too: remove one of them", name);
    }
}

static void check_aggregation (const job_spec_t *job, arena_t *arena, record_faults_t *faults)
{
    const aggregation_t *spec = &job->aggregation;
    uint64_t ranks = job->gang.max ? job->gang.max : job->gang.min;
    if (spec->quorum > ranks && !job->gang.elastic)
        record_fault (faults, arena, "aggregation.quorum", 0,
                      "%llu ranks complete a round, but the job has %llu (gang.min)",
                      (unsigned long long)spec->quorum, (unsigned long long)ranks);
    if (spec->chunk_bytes % 4)
        record_fault (faults, arena, "aggregation.chunk_size", 0,
                      "expected a multiple of 4 (a float's size)");
    if (spec->shards * spec->replicas > JOB_SHARDS_MAX)
        record_fault (faults, arena, "aggregation.shards", 0,
                      "%llu aggregators with %llu copies each are more than %d: use fewer, or "
                      "replicas: 1",
                      (unsigned long long)spec->shards, (unsigned long long)spec->replicas,
                      JOB_SHARDS_MAX);
}

/*  Each order to run a rank contains the job, so its size is limited. */
static void check_size (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    buffer_t bytes = {0};
    record_encode (&job_spec_record, spec, &bytes);
    if (bytes.size > JOB_SPEC_BYTES_MAX)
        record_fault (faults, arena, "", 0,
                      "the job takes %zu bytes, of %d at most: put what is "
                      "large into files",
                      bytes.size, JOB_SPEC_BYTES_MAX);
    buffer_free (&bytes);
}

int job_spec_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    static const char *const signals[] = {"TERM", "INT", "HUP", "USR1", "USR2"};
    size_t before = faults->count;
    if (spec->name && !name_is_good (spec->name))
        record_fault (faults, arena, "name", 0,
                      "expected lower-case letters, digits and dashes, beginning with a letter; "
                      "found \"%s\"",
                      spec->name);
    if (spec->resources.cpu <= 0)
        record_fault (faults, arena, "resources.cpu", 0, "expected more than 0 cores");
    if (spec->gang.max && spec->gang.max < spec->gang.min)
        record_fault (faults, arena, "gang.max", 0, "is below gang.min (%llu < %llu)",
                      (unsigned long long)spec->gang.max, (unsigned long long)spec->gang.min);
    bool known = false;
    for (size_t i = 0; spec->stop.signal && i < sizeof (signals) / sizeof (signals[0]); i++)
        known |= strcmp (spec->stop.signal, signals[i]) == 0;
    if (!known)
        record_fault (faults, arena, "stop.signal", 0,
                      "expected TERM, INT, HUP, USR1 or USR2; found \"%s\"",
                      spec->stop.signal ? spec->stop.signal : "");
    gang_check (spec, arena, faults);
    gpu_range_check (spec, arena, faults);
    job_processes_check (spec, arena, faults);
    check_aggregation (spec, arena, faults);
    check_env (spec, arena, faults);
    check_paths (spec, arena, faults);
    check_files (spec, arena, faults);
    check_setup (spec, arena, faults);
    job_image_check (spec, arena, faults);
    check_secrets (spec, arena, faults);
    constraints_check (spec, arena, faults);
    dependencies_check (spec, arena, faults);
    job_array_check (spec, arena, faults);
    if (job_is_resumed (spec) && spec->array && *spec->array)
        record_fault (faults, arena, "array", 0, "a job with resume cannot be an array");
    if (job_is_resumed (spec) && !job_checkpoint_files (spec).count)
        record_fault (faults, arena, "checkpoint.dir", 0,
                      "a job with resume gets its checkpoints in its own directory: remove this");
    check_size (spec, arena, faults);
    return faults->count == before ? 0 : -1;
}
