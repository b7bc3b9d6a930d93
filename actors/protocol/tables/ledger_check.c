/*  ledger_check - checks that the ledger's tables agree with each other */
#include "actors/protocol/tables/ledger_check.h"

#include "actors/protocol/tables/anomaly.h"
#include "actors/protocol/tables/audit_tree.h"
#include "actors/protocol/tables/dependencies.h"
#include "actors/protocol/tables/drill.h"
#include "actors/protocol/rules/job_array.h"
#include "actors/protocol/tables/job_models.h"
#include "actors/protocol/rules/job_phase.h"
#include "actors/protocol/tables/root.h"
#include "actors/protocol/tables/secret.h"
#include "actors/protocol/tables/site.h"
#include "actors/protocol/tables/user.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define VIOLATION(error, ...) nexus_error_set (error, NEXUS_CORRUPT, __VA_ARGS__)

/*  ---- one job --------------------------------------------------------------- */

static int check_task (const job_t *job, const task_t *task, size_t rank, nexus_error_t *error)
{
    bool placed = task_is_placed (task), has_worker = !record_key_is_zero (&task->worker);
    const char *wrong = NULL;
    if (task->rank != rank || strcmp (task->job_id, job->id) != 0)
        wrong = "has another rank's record";
    else if (placed && !has_worker)
        wrong = "is placed, but has no worker";
    else if (task->phase == TASK_WAITING && has_worker)
        wrong = "waits for a worker, but has one";
    else if (task->lost && !placed)
        wrong = "is lost, but was not placed";
    else if (task->vacant && (placed || !job_has_vacancies (&job->spec)))
        wrong = "is vacant, but is placed, or its job is not elastic";
    else if (!task->vacant && task->phase == TASK_WAITING && job_has_vacancies (&job->spec))
        wrong = "waits for a worker, but is not vacant";
    else if (job_phase_ended ((job_phase_t)job->phase) && placed)
        wrong = "is placed, but the job has ended";
    return wrong ? VIOLATION (error, "job %s: rank %zu %s", job->id, rank, wrong) : 0;
}

static int check_shard (const job_t *job, const shard_t *shard, size_t index, nexus_error_t *error)
{
    bool placed = shard->phase != SHARD_WAITING;
    const char *wrong = NULL;
    if (shard->index != index || strcmp (shard->job_id, job->id) != 0)
        wrong = "has another aggregator's record";
    else if (placed == record_key_is_zero (&shard->worker))
        wrong = placed ? "is placed, but has no worker" : "waits for a worker, but has one";
    else if ((shard->lost || shard->leaving) && !placed)
        wrong = "is lost or leaving, but was not placed";
    else if (job_phase_ended ((job_phase_t)job->phase) && placed)
        wrong = "is placed, but the job has ended";
    return wrong ? VIOLATION (error, "job %s: aggregator %zu %s", job->id, index, wrong) : 0;
}

static int check_shards (const job_state_t *state, nexus_error_t *error)
{
    const job_t *job = &state->job;
    size_t count = state->shard_count;
    /*  Jobs from before there were replicas have one shard for each part. */
    if (count != job->spec.aggregation.shards && count != job_count_shards (&job->spec))
        return VIOLATION (error, "job %s: %zu aggregators instead of %zu", job->id, count,
                          job_count_shards (&job->spec));
    for (size_t i = 0; i < count; i++) {
        size_t other = job_other_copy (&job->spec.aggregation, count, i);
        if (check_shard (job, &state->shards[i], i, error))
            return -1;
        if (other < count && state->shards[i].phase != SHARD_WAITING &&
            record_key_equal (&state->shards[i].worker, &state->shards[other].worker))
            return VIOLATION (error, "job %s: the aggregators %zu and %zu are copies on one worker",
                              job->id, i, other);
    }
    return 0;
}

/*  Checks ranks that restart together: no rank may run before all can, and the job has a port from
    its first start to its end. */
static int check_together (const job_state_t *state, nexus_error_t *error)
{
    const job_t *job = &state->job;
    bool ended = job_phase_ended ((job_phase_t)job->phase), together = job_restarts_together (job);
    bool may_start = job_may_start (job, state->tasks, state->task_count), waits = false;
    for (size_t i = 0; i < state->task_count; i++)
        waits |= state->tasks[i].phase == TASK_WAITING;
    if ((job->rendezvous_port != 0) != (together && job->epoch && !ended))
        return VIOLATION (error, "job %s has the port %" PRIu64, job->id, job->rendezvous_port);
    for (size_t i = 0; together && !ended && i < state->task_count; i++) {
        const task_t *task = &state->tasks[i];
        const char *wrong = NULL;
        if (task->attempt > job->restarts)
            wrong = "is ahead of the other ranks";
        else if (job->phase != JOB_STOPPING && !may_start && task->attempt == job->restarts &&
                 (task->phase == TASK_RUNNING || task->phase == TASK_SUCCEEDED))
            wrong = "has started before all ranks could";
        else if (waits && task->phase == TASK_ASSIGNED && !task_is_restarting (job, task))
            wrong = "keeps its worker, although another rank has none";
        if (wrong)
            return VIOLATION (error, "job %s: rank %zu %s", job->id, i, wrong);
    }
    return 0;
}

int ledger_check_job (const job_state_t *state, nexus_error_t *error)
{
    const job_t *job = &state->job;
    if (state->task_count < job->spec.gang.min)
        return VIOLATION (error, "job %s: %zu ranks, but gang.min is %" PRIu64, job->id,
                          state->task_count, job->spec.gang.min);
    if (job_is_resizable (&job->spec) && job->epoch && state->task_count != job->resizing.size)
        return VIOLATION (error, "job %s: %zu ranks, but its size is %" PRIu64, job->id,
                          state->task_count, job->resizing.size);
    if (job_has_vacancies (&job->spec) && state->task_count != job->spec.gang.max)
        return VIOLATION (error, "job %s: %zu ranks, but it is elastic, and gang.max is %" PRIu64,
                          job->id, state->task_count, job->spec.gang.max);
    for (size_t i = 0; i < state->task_count; i++)
        if (check_task (job, &state->tasks[i], i, error))
            return -1;
    if (check_shards (state, error) || check_together (state, error))
        return -1;
    if (job->blocked && (job->phase != JOB_QUEUED || job->epoch))
        return VIOLATION (error, "job %s is blocked, but has left the queue", job->id);
    if (job_phase_ended ((job_phase_t)job->phase))
        return 0;
    job_phase_t phase = job_find_phase (state);
    if (job->phase != (int)phase)
        return VIOLATION (error, "job %s is %s, but its ranks and aggregators make it %s", job->id,
                          record_choice_name (&job_phase_choices, job->phase),
                          record_choice_name (&job_phase_choices, (int)phase));
    return 0;
}

/*  ---- all tables ------------------------------------------------------------ */

typedef struct {
    tables_txn_t *txn;
    nexus_error_t *error;
    arena_t arena;     /* until the end of the check */
    arena_t scratch;   /* for one row and the records that belong to it */
    worker_t *workers; /* sorted by key */
    size_t worker_count;
    bool *job_numbers;  /* [n]: a job has number n + 1 */
    uint64_t job_count; /* and these totals over all jobs: */
    size_t active, tasks, shards, placed, ports;
    uint64_t rowless; /* jobs without rows in tasks, less those that "meta" counts */
    uint64_t kv_bytes;
    ledger_key_t counter; /* the counter in "meta" whose rows are being read */
    uint64_t counted, counted_in_all, counters_sum;
    int (*check_row) (void *self, slice_t key, slice_t value);
    int failed;
} check_t;

static bool visit_row (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    arena_reset (&self->scratch);
    self->failed = self->check_row (self, key, value);
    return !self->failed;
}

static int check_rows (check_t *self, ledger_table_t table, const char *prefix,
                       int (*check_row) (void *self, slice_t key, slice_t value))
{
    self->check_row = check_row;
    tables_each (self->txn, table, SLICE (prefix), (slice_t){NULL, 0}, visit_row, self);
    return self->failed;
}

static int read_row (check_t *self, ledger_table_t table, slice_t value, void *record)
{
    if (record_decode (ledger_table_record (table), value.data, value.size, &self->scratch, record,
                       self->error) == 0)
        return 0;
    return nexus_error_prefix (self->error, "table %s: ", ledger_table_names[table]);
}

static bool slice_equal (slice_t a, slice_t b)
{
    return a.size == b.size && memcmp (a.data, b.data, a.size) == 0;
}

static int check_count (check_t *self, ledger_table_t table, size_t expected)
{
    size_t count = tables_count (self->txn, table);
    return count == expected ? 0
                             : VIOLATION (self->error, "table %s has %zu rows instead of %zu",
                                          ledger_table_names[table], count, expected);
}

/*  ---- nodes ----------------------------------------------------------------- */

/*  Checks that a node's row has the node's key, and that the key has no second role. */
static int check_node (check_t *self, ledger_table_t table, slice_t key, const record_key_t *node)
{
    static const ledger_table_t tables[] = {LEDGER_MASTERS, LEDGER_WORKERS, LEDGER_TOKENS};
    if (!slice_equal (key, (slice_t){node->bytes, sizeof (node->bytes)}))
        return VIOLATION (self->error, "table %s: a row has another key than its record",
                          ledger_table_names[table]);
    for (size_t i = 0; i < 3; i++)
        if (tables[i] != table && tables_get (self->txn, tables[i], key, NULL))
            return VIOLATION (self->error, "one key is in the tables %s and %s",
                              ledger_table_names[table], ledger_table_names[tables[i]]);
    return 0;
}

static int check_master (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    master_t master;
    return read_row (self, LEDGER_MASTERS, value, &master)
               ? -1
               : check_node (self, LEDGER_MASTERS, key, &master.key);
}

static int check_token (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    join_token_entry_t token;
    return read_row (self, LEDGER_TOKENS, value, &token)
               ? -1
               : check_node (self, LEDGER_TOKENS, key, &token.key);
}

static int check_plugin (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    plugin_key_t plugin;
    return read_row (self, LEDGER_PLUGINS, value, &plugin)
               ? -1
               : check_node (self, LEDGER_PLUGINS, key, &plugin.key);
}

static int check_api_token (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    api_token_t token;
    if (read_row (self, LEDGER_API_TOKENS, value, &token))
        return -1;
    return slice_equal (key, SLICE (token.name)) && api_token_name_valid (token.name)
               ? 0
               : VIOLATION (self->error, "table api_tokens: a row has another key than its name");
}

static int check_secret (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    secret_t secret;
    if (read_row (self, LEDGER_SECRETS, value, &secret))
        return -1;
    ledger_key_t expected = secret_key (secret.owner, secret.name);
    return slice_equal (key, ledger_slice (&expected))
               ? 0
               : VIOLATION (self->error, "table secrets: a row has another key than its record");
}

static int check_roots (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    root_state_t state;
    if (read_row (self, LEDGER_ROOTS, value, &state))
        return -1;
    return slice_equal (key, SLICE (LEDGER_ROOTS_ROW)) &&
                   root_chain_check (&state.chain, state.chain.links.count, NULL) == 0
               ? 0
               : VIOLATION (self->error, "table roots: a row is no chain of root keys");
}

static int check_finding (void *context, slice_t key, slice_t value)
{
    (void)key;
    return read_row (context, LEDGER_ANOMALIES, value, &(finding_t){.clock_ms = 0});
}

static int check_networks (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    return key.size == sizeof (record_key_t)
               ? read_row (self, LEDGER_NETWORKS, value, &(known_networks_t){.masters.count = 0})
               : VIOLATION (self->error, "table networks: the key of a row is not that of a node");
}

static int check_drill (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    drill_entry_t entry;
    if (read_row (self, LEDGER_DRILLS, value, &entry))
        return -1;
    ledger_key_t expected = drill_key (entry.drill.id);
    return slice_equal (key, ledger_slice (&expected))
               ? 0
               : VIOLATION (self->error, "table drills: a row has another key than its record");
}

static int check_site (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    site_t site;
    if (read_row (self, LEDGER_SITES, value, &site))
        return -1;
    return slice_equal (key, SLICE (site.name))
               ? 0
               : VIOLATION (self->error, "table sites: a row has another key than its name");
}

static int check_site_path (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    site_path_t path;
    if (read_row (self, LEDGER_SITE_PATHS, value, &path))
        return -1;
    ledger_key_t expected = site_path_key (path.from, path.to);
    return slice_equal (key, ledger_slice (&expected))
               ? 0
               : VIOLATION (self->error, "table site_paths: a row has another key than its record");
}

static int check_cost (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    job_cost_t cost;
    if (read_row (self, LEDGER_COSTS, value, &cost))
        return -1;
    return tables_get (self->txn, LEDGER_JOBS, key, NULL) &&
                   (cost.per_hour <= 0 || tables_get (self->txn, LEDGER_ACTIVE, key, NULL))
               ? 0
               : VIOLATION (self->error, "table costs: job %.*s is missing, or costs after its end",
                            (int)key.size, (const char *)key.data);
}

static int check_models (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    job_models_t row;
    if (read_row (self, LEDGER_MODELS, value, &row))
        return -1;
    return tables_get (self->txn, LEDGER_JOBS, key, NULL) &&
                   tables_get (self->txn, LEDGER_ACTIVE, key, NULL) == !row.ended_clock_ms
               ? 0
               : VIOLATION (self->error, "table models: job %.*s is missing, or its end is wrong",
                            (int)key.size, (const char *)key.data);
}

typedef struct {
    arena_t *arena;
    bool used[GPUS_MAX], shared;
} devices_t;

static bool note_devices (void *context, slice_t key, slice_t value)
{
    devices_t *self = context;
    rank_claim_t claim;
    (void)key;
    if (!value.size ||
        record_decode (&rank_claim_record, value.data, value.size, self->arena, &claim, NULL))
        return true;
    for (size_t i = 0; i < claim.devices.count; i++) {
        uint64_t device = (uint64_t)claim.devices.items[i];
        self->shared |= device >= GPUS_MAX || self->used[device];
        self->used[device % GPUS_MAX] = true;
    }
    return true;
}

/*  Checks that no GPU of the worker belongs to two ranks. */
static int check_devices (check_t *self, const worker_t *worker)
{
    devices_t devices = {.arena = &self->scratch};
    ledger_key_t key = ledger_key_node (&worker->key);
    tables_each (self->txn, LEDGER_PLACEMENTS, ledger_slice (&key), (slice_t){NULL, 0},
                 note_devices, &devices);
    return devices.shared
               ? VIOLATION (self->error, "two ranks use the same GPU of worker %s", worker->name)
               : 0;
}

static int check_worker (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    worker_t worker;
    slice_t named;
    if (read_row (self, LEDGER_WORKERS, value, &worker) ||
        check_node (self, LEDGER_WORKERS, key, &worker.key))
        return -1;
    if (!tables_get (self->txn, LEDGER_NAMES, SLICE (worker.name), &named) ||
        !slice_equal (named, key))
        return VIOLATION (self->error, "table names does not lead to worker %s", worker.name);
    return check_devices (self, &worker);
}

/*  Checks that the masters are the members of the configuration, if there is one. */
static int check_conf (check_t *self)
{
    cluster_conf_t conf;
    size_t voters = 0;
    if (ledger_get_conf (self->txn, &self->arena, &conf, self->error))
        return -1;
    for (size_t i = 0; i < conf.members.count; i++) {
        ledger_key_t key = ledger_key_node (&conf.members.items[i].key);
        if (!tables_get (self->txn, LEDGER_MASTERS, ledger_slice (&key), NULL))
            return VIOLATION (self->error, "member %zu of the configuration is not in masters", i);
        voters += conf.members.items[i].voter;
    }
    if (!conf.members.count)
        return 0;
    return voters ? check_count (self, LEDGER_MASTERS, conf.members.count)
                  : VIOLATION (self->error, "the configuration has no voter");
}

static int check_removed (check_t *self)
{
    removed_workers_t removed;
    if (ledger_get_removed (self->txn, &self->arena, &removed, self->error))
        return -1;
    for (size_t i = 0; i < removed.workers.count; i++) {
        ledger_key_t key = ledger_key_node (&removed.workers.items[i].key);
        if (tables_get (self->txn, LEDGER_WORKERS, ledger_slice (&key), NULL))
            return VIOLATION (self->error, "worker %s was removed, but is in workers",
                              removed.workers.items[i].name);
    }
    return 0;
}

static int check_nodes (check_t *self)
{
    return check_rows (self, LEDGER_MASTERS, "", check_master) ||
                   check_rows (self, LEDGER_TOKENS, "", check_token) ||
                   check_rows (self, LEDGER_PLUGINS, "", check_plugin) ||
                   check_rows (self, LEDGER_API_TOKENS, "", check_api_token) ||
                   check_rows (self, LEDGER_SECRETS, "", check_secret) ||
                   check_rows (self, LEDGER_ROOTS, "", check_roots) ||
                   check_rows (self, LEDGER_DRILLS, "", check_drill) ||
                   check_rows (self, LEDGER_ANOMALIES, "", check_finding) ||
                   check_rows (self, LEDGER_NETWORKS, "", check_networks) ||
                   check_rows (self, LEDGER_SITES, "", check_site) ||
                   check_rows (self, LEDGER_SITE_PATHS, "", check_site_path) ||
                   check_rows (self, LEDGER_WORKERS, "", check_worker) ||
                   ledger_list_workers (self->txn, &self->arena, &self->workers,
                                        &self->worker_count, self->error) ||
                   check_count (self, LEDGER_NAMES, self->worker_count) || check_conf (self) ||
                   check_removed (self)
               ? -1
               : 0;
}

/*  ---- jobs ------------------------------------------------------------------ */

static const worker_t *find_worker (const check_t *self, const record_key_t *key)
{
    size_t first = 0, end = self->worker_count;
    while (first < end) {
        size_t middle = first + (end - first) / 2;
        int order = memcmp (key, &self->workers[middle].key, sizeof (*key));
        if (!order)
            return &self->workers[middle];
        if (order < 0)
            end = middle;
        else
            first = middle + 1;
    }
    return NULL;
}

/*  A rank may stay on a drained worker until it has stopped, or has sent its outputs. */
static bool is_leaving_drained (check_t *self, const task_t *task)
{
    const worker_t *worker = find_worker (self, &task->worker);
    return (task->leaving || task->finishing) && worker && worker_is_evicting (worker);
}

/*  Checks the worker of a rank or an aggregator, and its row in "held". */
static int check_place (check_t *self, const char *job, bool is_shard, uint64_t number, bool placed,
                        const record_key_t *key, bool lost, bool leaving)
{
    const worker_t *worker = find_worker (self, key);
    ledger_key_t row = ledger_key_placement (key, job, is_shard, number);
    const char *wrong = NULL;
    if (tables_get (self->txn, LEDGER_PLACEMENTS, ledger_slice (&row), NULL) != placed)
        wrong = placed ? "is placed, but not in table held" : "is not placed, but in table held";
    else if (placed && !worker)
        wrong = "is on a worker that does not exist";
    else if (placed && leaving != worker_is_evicting (worker))
        wrong =
            leaving ? "is leaving a worker that is not drained" : "is on a worker that is drained";
    else if (placed && lost != (worker->state == WORKER_LOST))
        wrong = lost ? "is lost, but its worker is not" : "is not lost, but its worker is";
    self->placed += placed;
    return wrong ? VIOLATION (self->error, "job %s: %s %" PRIu64 " %s", job,
                              is_shard ? "aggregator" : "rank", number, wrong)
                 : 0;
}

/*  Checks that a job's port belongs to this job only. */
static int check_port (check_t *self, const job_t *job)
{
    ledger_key_t key = ledger_key_port (job->rendezvous_port);
    slice_t owner = {NULL, 0};
    if (!job->rendezvous_port)
        return 0;
    self->ports++;
    tables_get (self->txn, LEDGER_META, ledger_slice (&key), &owner);
    return ledger_read_number (owner) == job->number
               ? 0
               : VIOLATION (self->error, "job %s has the port %" PRIu64 ", which is not its own",
                            job->id, job->rendezvous_port);
}

static int count_port (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    (void)key, (void)value;
    return self->ports-- ? 0 : VIOLATION (self->error, "a port belongs to a job that has ended");
}

static int check_number (check_t *self, const job_t *job)
{
    if (!job->number || job->number > self->job_count || self->job_numbers[job->number - 1])
        return VIOLATION (
            self->error, "job %s has number %" PRIu64 ", which is %s", job->id, job->number,
            job->number && job->number <= self->job_count ? "another job's" : "out of range");
    self->job_numbers[job->number - 1] = true;
    return 0;
}

/*  Checks that something will release a blocked job. check_array does that for members. */
static int check_blocked (check_t *self, const job_t *job)
{
    dependencies_t dependencies;
    if (!job->blocked || *job->array_id)
        return 0;
    if (dependencies_read (self->txn, &job->spec, &self->scratch, &dependencies, self->error))
        return -1;
    return dependencies.state == DEPENDENCIES_OPEN
               ? 0
               : VIOLATION (self->error, "job %s is blocked, but waits for nothing", job->id);
}

/*  Checks that the counters of an array agree with its members, and that it uses its limit. */
static int check_array (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    job_array_t array;
    if (record_decode (&job_array_record, value.data, value.size, &self->arena, &array, self->error))
        return -1;
    uint64_t active = 0, blocked = 0, succeeded = 0;
    for (uint64_t i = 0; i < array.size; i++) {
        job_t job;
        arena_reset (&self->scratch);
        if (ledger_get_job (self->txn, job_array_member_id (&array, i).text, &self->scratch, &job,
                            NULL) <= 0 ||
            !slice_equal (key, SLICE (job.array_id)))
            return VIOLATION (self->error, "array %s lacks member %" PRIu64, array.id, i);
        blocked += job.blocked;
        active += !job.blocked && !job_phase_ended ((job_phase_t)job.phase);
        succeeded += job.phase == JOB_SUCCEEDED;
    }
    const bool is_full = array.limit && active == array.limit;
    if (active != array.active || succeeded != array.succeeded ||
        active + blocked + succeeded + array.failed + array.cancelled != array.size ||
        (array.limit && active > array.limit) || (blocked && !array.blocked && !is_full))
        return VIOLATION (self->error, "the counters of array %s differ from its members", array.id);
    return 0;
}

static int check_job (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    job_state_t state;
    char id[64];
    (void)value;
    snprintf (id, sizeof (id), "%.*s", (int)key.size, (const char *)key.data);
    int found = ledger_get_job_state (self->txn, id, &self->scratch, &state, self->error);
    if (found < 0)
        return -1;
    if (!found || strcmp (state.job.id, id) != 0)
        return VIOLATION (self->error, "table jobs: row %s has another key than its record", id);
    bool active = !job_phase_ended ((job_phase_t)state.job.phase);
    if (check_number (self, &state.job) || check_port (self, &state.job) ||
        ledger_check_job (&state, self->error))
        return -1;
    if (tables_get (self->txn, LEDGER_ACTIVE, key, NULL) != active)
        return VIOLATION (self->error, "job %s %s", id,
                          active ? "has not ended, but is not in table active"
                                 : "has ended, but is in table active");
    if (check_blocked (self, &state.job))
        return -1;
    for (size_t i = 0; i < state.task_count; i++)
        if (check_place (self, id, false, i, task_is_placed (&state.tasks[i]),
                         &state.tasks[i].worker, state.tasks[i].lost,
                         is_leaving_drained (self, &state.tasks[i])))
            return -1;
    for (size_t i = 0; i < state.shard_count; i++)
        if (check_place (self, id, true, i, state.shards[i].phase != SHARD_WAITING,
                         &state.shards[i].worker, state.shards[i].lost, state.shards[i].leaving))
            return -1;
    self->active += active;
    const bool has_rows = ledger_has_rows (self->txn, id);
    self->rowless += !has_rows;
    const job_spec_t *spec = &state.job.spec;
    self->tasks += has_rows * (job_is_resizable (spec) ? (size_t)spec->gang.max : state.task_count);
    self->shards += has_rows ? state.shard_count : 0;
    return 0;
}

static int count_queued (void *context, slice_t key, slice_t value)
{
    (void)key;
    ((check_t *)context)->rowless -= ledger_read_number (value);
    return 0;
}

static int check_queued (check_t *self)
{
    (void)check_rows (self, LEDGER_META, LEDGER_QUEUED "/", count_queued);
    return self->rowless ? VIOLATION (self->error, "table tasks lacks the rows of other jobs than "
                                                   "those that table meta counts as queued")
                         : 0;
}

static int check_jobs (check_t *self)
{
    self->job_count = ledger_number (self->txn, LEDGER_JOB_COUNT);
    if (check_count (self, LEDGER_JOBS, self->job_count))
        return -1;
    self->job_numbers = arena_alloc (&self->arena, self->job_count + 1);
    if (!self->job_numbers)
        return nexus_error_set (self->error, NEXUS_EXHAUSTED, "no memory for the check");
    return check_rows (self, LEDGER_JOBS, "", check_job) ||
                   check_rows (self, LEDGER_META, LEDGER_PORTS "/", count_port) ||
                   check_rows (self, LEDGER_COSTS, "", check_cost) ||
                   check_rows (self, LEDGER_MODELS, "", check_models) ||
                   check_rows (self, LEDGER_ARRAYS, "", check_array) ||
                   check_count (self, LEDGER_ACTIVE, self->active) ||
                   check_count (self, LEDGER_TASKS, self->tasks) ||
                   check_count (self, LEDGER_SHARDS, self->shards) || check_queued (self) ||
                   check_count (self, LEDGER_PLACEMENTS, self->placed)
               ? -1
               : 0;
}

/*  ---- counters -------------------------------------------------------------- */

/*  Compares a counter in "meta" with the sum of its rows, and starts the next one. */
static int check_counter (check_t *self, ledger_key_t next)
{
    const ledger_key_t counter = self->counter;
    slice_t stored = {NULL, 0};
    uint64_t counted = self->counted;
    if (slice_equal (ledger_slice (&counter), ledger_slice (&next)))
        return 0;
    self->counter = next;
    self->counted = 0;
    self->counted_in_all += counted;
    if (!counter.size)
        return 0;
    tables_get (self->txn, LEDGER_META, ledger_slice (&counter), &stored);
    if (ledger_read_number (stored) == counted)
        return 0;
    return VIOLATION (self->error, "%.*s is %" PRIu64 " instead of %" PRIu64, (int)counter.size,
                      (const char *)counter.bytes, ledger_read_number (stored), counted);
}

static int add_number (void *context, slice_t key, slice_t value)
{
    (void)key;
    ((check_t *)context)->counters_sum += ledger_read_number (value);
    return 0;
}

/*  Ends a group of counters. Their sum shows whether a counter is left without rows. */
static int check_counters (check_t *self, const char *prefix)
{
    self->counters_sum = 0;
    if (check_counter (self, (ledger_key_t){.size = 0}) ||
        check_rows (self, LEDGER_META, prefix, add_number))
        return -1;
    uint64_t counted = self->counted_in_all;
    self->counted_in_all = 0;
    return self->counters_sum == counted
               ? 0
               : VIOLATION (self->error,
                            "the numbers %s... add up to %" PRIu64 " instead of %" PRIu64, prefix,
                            self->counters_sum, counted);
}

static int check_entry (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    kv_entry_t entry;
    if (read_row (self, LEDGER_KV, value, &entry))
        return -1;
    if (!slice_equal (key, SLICE (entry.key)))
        return VIOLATION (self->error, "table kv: row %s has another key than its record",
                          entry.key);
    ledger_key_t counter = ledger_key_kv_counter (entry.key);
    if (check_counter (self, counter))
        return -1;
    self->kv_bytes += ledger_kv_size (&entry);
    self->counted += counter.size ? ledger_kv_size (&entry) : 0;
    return 0;
}

static int check_point (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    const char *job = key.data, *name = job + strlen (job) + 1;
    metric_point_t point;
    if (read_row (self, LEDGER_METRICS, value, &point))
        return -1;
    ledger_key_t expected = ledger_key_metric (job, point.name, point.step);
    if (!slice_equal (key, ledger_slice (&expected)))
        return VIOLATION (self->error,
                          "table metrics: a row of job %s has another key than its record", job);
    if (check_counter (self, ledger_key_metric_counter (LEDGER_METRIC_POINTS, job, name)))
        return -1;
    self->counted++;
    return 0;
}

/*  Checks that points/JOB/NAME exists for each metric of a job, and that series/JOB/ is their
    number. */
static int check_series (void *context, slice_t key, slice_t value)
{
    check_t *self = context;
    const char *job = (const char *)key.data + strlen (LEDGER_METRIC_POINTS "/");
    char id[64];
    (void)value;
    snprintf (id, sizeof (id), "%.*s", (int)strcspn (job, "/"), job);
    if (check_counter (self, ledger_key_metric_counter (LEDGER_METRIC_SERIES, id, "")))
        return -1;
    self->counted++;
    return 0;
}

static int check_numbers (check_t *self)
{
    if (check_rows (self, LEDGER_KV, "", check_entry) ||
        check_counters (self, LEDGER_KV_BYTES "/") ||
        check_rows (self, LEDGER_METRICS, "", check_point) ||
        check_counters (self, LEDGER_METRIC_POINTS "/") ||
        check_rows (self, LEDGER_META, LEDGER_METRIC_POINTS "/", check_series) ||
        check_counters (self, LEDGER_METRIC_SERIES "/"))
        return -1;
    uint64_t bytes = ledger_number (self->txn, LEDGER_KV_BYTES);
    return bytes == self->kv_bytes
               ? 0
               : VIOLATION (self->error, "%s is %" PRIu64 " instead of %" PRIu64, LEDGER_KV_BYTES,
                            bytes, self->kv_bytes);
}

/*  ---- calls ----------------------------------------------------------------- */

int ledger_check (tables_txn_t *txn, nexus_error_t *error)
{
    check_t self = {.txn = txn, .error = error};
    int rc = check_nodes (&self) || check_jobs (&self) || check_numbers (&self) ||
                     user_check_table (txn, error) || audit_check (txn, error)
                 ? -1
                 : 0;
    arena_reset (&self.arena);
    arena_reset (&self.scratch);
    return rc ? nexus_error_prefix (error, "the ledger contradicts itself: ") : 0;
}

int ledger_check_claims (tables_txn_t *txn, nexus_error_t *error)
{
    arena_t arena = {.limit = 0};
    worker_t *workers;
    size_t count;
    int rc = ledger_list_workers (txn, &arena, &workers, &count, error);
    for (size_t i = 0; rc == 0 && i < count; i++) {
        const resources_t *has = &workers[i].resources;
        resources_t sum;
        rc = ledger_sum_claims (txn, &workers[i].key, &sum, error);
        if (rc == 0 &&
            (sum.cpu > has->cpu + 1e-6 || sum.memory > has->memory || sum.gpus > has->gpus))
            rc = VIOLATION (error, "the ranks on worker %s need more than it has", workers[i].name);
    }
    arena_reset (&arena);
    return rc;
}
