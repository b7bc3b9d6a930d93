/*  ledger - reads the tables that hold the cluster's state */
#include "actors/protocol/tables/ledger.h"

#include "actors/protocol/tables/anomaly.h"
#include "actors/protocol/tables/drill.h"
#include "actors/protocol/rules/job_array.h"
#include "actors/protocol/tables/job_models.h"
#include "actors/protocol/tables/root.h"
#include "actors/protocol/tables/secret.h"
#include "actors/protocol/tables/site.h"
#include "actors/protocol/tables/user.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

const char *const ledger_table_names[LEDGER_TABLES] = {
    [LEDGER_META] = "meta",
    [LEDGER_MASTERS] = "masters",
    [LEDGER_WORKERS] = "workers",
    [LEDGER_NAMES] = "names",
    [LEDGER_TOKENS] = "tokens",
    [LEDGER_JOBS] = "jobs",
    [LEDGER_TASKS] = "tasks",
    [LEDGER_SHARDS] = "shards",
    [LEDGER_METRICS] = "metrics",
    [LEDGER_KV] = "kv",
    [LEDGER_REQUESTS] = "requests",
    [LEDGER_ACTIVE] = "active",
    [LEDGER_PLACEMENTS] = "held",
    [LEDGER_EVENTS] = "events",
    [LEDGER_PLUGINS] = "plugins",
    [LEDGER_AUDIT] = "audit",
    [LEDGER_AUDIT_HASHES] = "audit_hashes",
    [LEDGER_API_TOKENS] = "api_tokens",
    [LEDGER_SECRETS] = "secrets",
    [LEDGER_SITES] = "sites",
    [LEDGER_SITE_PATHS] = "site_paths",
    [LEDGER_COSTS] = "costs",
    [LEDGER_ANOMALIES] = "anomalies",
    [LEDGER_NETWORKS] = "networks",
    [LEDGER_DRILLS] = "drills",
    [LEDGER_ROOTS] = "roots",
    [LEDGER_ARRAYS] = "arrays",
    [LEDGER_DEPENDENTS] = "dependents",
    [LEDGER_USERS] = "users",
    [LEDGER_MODELS] = "models",
};

const record_t *ledger_table_record (ledger_table_t table)
{
    static const record_t *const records[LEDGER_TABLES] = {
        [LEDGER_MASTERS] = &master_record,
        [LEDGER_WORKERS] = &worker_record,
        [LEDGER_TOKENS] = &join_token_entry_record,
        [LEDGER_JOBS] = &job_record,
        [LEDGER_TASKS] = &task_record,
        [LEDGER_SHARDS] = &shard_record,
        [LEDGER_METRICS] = &metric_point_record,
        [LEDGER_KV] = &kv_entry_record,
        [LEDGER_EVENTS] = &event_record,
        [LEDGER_PLUGINS] = &plugin_key_record,
        [LEDGER_AUDIT] = &audit_entry_record,
        [LEDGER_API_TOKENS] = &api_token_record,
        [LEDGER_SECRETS] = &secret_record,
        [LEDGER_SITES] = &site_record,
        [LEDGER_SITE_PATHS] = &site_path_record,
        [LEDGER_COSTS] = &job_cost_record,
        [LEDGER_ANOMALIES] = &finding_record,
        [LEDGER_NETWORKS] = &known_networks_record,
        [LEDGER_DRILLS] = &drill_entry_record,
        [LEDGER_ROOTS] = &root_state_record,
        [LEDGER_ARRAYS] = &job_array_record,
        [LEDGER_USERS] = &user_record,
        [LEDGER_MODELS] = &job_models_record,
    };
    return records[table];
}

/*  ---- keys --------------------------------------------------------------- */

static void key_append (ledger_key_t *key, const void *data, size_t size)
{
    /*  The fields of the records have limits, so the text always fits. */
    assert (size <= sizeof (key->bytes) - key->size);
    memcpy (key->bytes + key->size, data, size);
    key->size += size;
}

static void key_append_number (ledger_key_t *key, uint64_t number, int bytes)
{
    for (int i = bytes - 1; i >= 0; i--) {
        uint8_t byte = (uint8_t)(number >> (8 * i));
        key_append (key, &byte, 1);
    }
}

ledger_key_t ledger_key_text (const char *text)
{
    ledger_key_t key = {.size = 0};
    key_append (&key, text, strlen (text));
    return key;
}

ledger_key_t ledger_key_node (const record_key_t *node)
{
    ledger_key_t key = {.size = 0};
    key_append (&key, node->bytes, sizeof (node->bytes));
    return key;
}

ledger_key_t ledger_key_job (const char *job)
{
    ledger_key_t key = ledger_key_text (job ? job : "");
    key_append (&key, "", 1);
    return key;
}

ledger_key_t ledger_key_pair (const char *first, const char *second)
{
    ledger_key_t key = ledger_key_job (first);
    key_append (&key, second, strlen (second));
    return key;
}

ledger_key_t ledger_key_number (const char *job, uint64_t n)
{
    ledger_key_t key = ledger_key_job (job);
    key_append_number (&key, n, 4);
    return key;
}

ledger_key_t ledger_key_metric (const char *job, const char *name, uint64_t step)
{
    ledger_key_t key = ledger_key_job (job);
    key_append (&key, name, strlen (name) + 1);
    key_append_number (&key, step, 8);
    return key;
}

ledger_key_t ledger_key_placement (const record_key_t *worker, const char *job, bool is_shard,
                                   uint64_t number)
{
    ledger_key_t key = ledger_key_node (worker);
    key_append (&key, job, strlen (job) + 1);
    key_append (&key, is_shard ? "\1" : "\0", 1);
    key_append_number (&key, number, 4);
    return key;
}

ledger_key_t ledger_key_event (uint64_t index, uint64_t number)
{
    ledger_key_t key = {.size = 0};
    key_append_number (&key, index, 8);
    key_append_number (&key, number, 4);
    return key;
}

ledger_key_t ledger_key_audit (uint64_t number)
{
    ledger_key_t key = {.size = 0};
    key_append_number (&key, number, 8);
    return key;
}

ledger_key_t ledger_key_audit_hash (unsigned level, uint64_t number)
{
    ledger_key_t key = {.size = 0};
    key_append_number (&key, level, 1);
    key_append_number (&key, number, 8);
    return key;
}

slice_t ledger_slice (const ledger_key_t *key)
{
    return key ? (slice_t){key->bytes, key->size} : (slice_t){NULL, 0};
}

/*  ---- reading ------------------------------------------------------------ */

int ledger_get (tables_txn_t *txn, ledger_table_t table, ledger_key_t key, arena_t *arena,
                void *value, nexus_error_t *error)
{
    slice_t found;
    if (!key.size || !tables_get (txn, table, ledger_slice (&key), &found))
        return 0;
    if (record_decode (ledger_table_record (table), found.data, found.size, arena, value, error)) {
        nexus_error_prefix (error, "ledger table %s: ", ledger_table_names[table]);
        if (error)
            error->code = NEXUS_CORRUPT;
        return -1;
    }
    return 1;
}

typedef struct {
    const record_t *record;
    arena_t *arena;
    char *items;
    size_t count, room, limit;
    slice_t after;
    nexus_error_t *error;
    bool failed;
} listing_t;

static bool list_one (void *context, slice_t key, slice_t value)
{
    listing_t *self = context;
    if (self->after.size == key.size && !memcmp (self->after.data, key.data, key.size))
        return true;
    if (self->count == self->room) {
        size_t room = self->room ? self->room * 2 : 1;
        char *items = arena_alloc (self->arena, room * self->record->size);
        if (!items) {
            nexus_error_set (self->error, NEXUS_EXHAUSTED, "the list is too long for memory");
            self->failed = true;
            return false;
        }
        if (self->count)
            memcpy (items, self->items, self->count * self->record->size);
        self->items = items;
        self->room = room;
    }
    if (record_decode (self->record, value.data, value.size, self->arena,
                       self->items + self->count * self->record->size, self->error)) {
        if (self->error)
            self->error->code = NEXUS_CORRUPT;
        self->failed = true;
        return false;
    }
    self->count++;
    return !self->limit || self->count < self->limit;
}

int ledger_list (tables_txn_t *txn, ledger_table_t table, const ledger_key_t *prefix,
                 const ledger_key_t *after, size_t limit, arena_t *arena, void **ret_items,
                 size_t *ret_count, nexus_error_t *error)
{
    listing_t listing = {.record = ledger_table_record (table),
                         .arena = arena,
                         .limit = limit,
                         .after = ledger_slice (after),
                         .error = error};
    tables_each (txn, table, ledger_slice (prefix), ledger_slice (after), list_one, &listing);
    if (listing.failed)
        return nexus_error_prefix (error, "ledger table %s: ", ledger_table_names[table]);
    *ret_items = listing.items;
    *ret_count = listing.count;
    return 0;
}

int ledger_get_job (tables_txn_t *txn, const char *id, arena_t *arena, job_t *value,
                    nexus_error_t *error)
{
    if (!id || strlen (id) > 63)
        return 0;
    return ledger_get (txn, LEDGER_JOBS, ledger_key_text (id), arena, value, error);
}

int ledger_make_rows (job_state_t *state, arena_t *arena, nexus_error_t *error)
{
    const job_spec_t *spec = &state->job.spec;
    state->task_count = (size_t)(spec->gang.max ? spec->gang.max : spec->gang.min);
    state->shard_count = job_count_shards (spec);
    state->tasks = arena_alloc (arena, state->task_count * sizeof (task_t));
    state->shards = arena_alloc (arena, (state->shard_count + 1) * sizeof (shard_t));
    if (!state->tasks || !state->shards)
        return nexus_error_set (error, NEXUS_EXHAUSTED,
                                "the ranks of job %s do not fit into memory", state->job.id);
    for (size_t i = 0; i < state->task_count; i++) {
        if (i)
            state->tasks[i] = state->tasks[0];
        else
            record_init (&task_record, &state->tasks[i]);
        state->tasks[i].job_id = state->job.id;
        state->tasks[i].rank = i;
        state->tasks[i].vacant = job_has_vacancies (spec);
    }
    for (size_t i = 0; i < state->shard_count; i++) {
        record_init (&shard_record, &state->shards[i]);
        state->shards[i].job_id = state->job.id;
        state->shards[i].index = i;
    }
    return 0;
}

bool ledger_has_rows (tables_txn_t *txn, const char *job)
{
    const ledger_key_t key = ledger_key_number (job, 0);
    return tables_get (txn, LEDGER_TASKS, ledger_slice (&key), NULL);
}

static int list_rows (tables_txn_t *txn, ledger_table_t table, const char *job, arena_t *arena,
                      void **ret_items, size_t *ret_count, nexus_error_t *error)
{
    const ledger_key_t prefix = ledger_key_job (job);
    job_state_t state = {.task_count = 0};
    if (ledger_has_rows (txn, job))
        return ledger_list (txn, table, &prefix, NULL, 0, arena, ret_items, ret_count, error);
    if (ledger_get_job_state (txn, job, arena, &state, error) < 0)
        return -1;
    *ret_items = table == LEDGER_TASKS ? (void *)state.tasks : (void *)state.shards;
    *ret_count = table == LEDGER_TASKS ? state.task_count : state.shard_count;
    return 0;
}

static size_t count_present (const task_t *tasks, size_t count)
{
    while (count && tasks[count - 1].retired)
        count--;
    return count;
}

int ledger_list_all_tasks (tables_txn_t *txn, const char *job, arena_t *arena, task_t **ret_tasks,
                           size_t *ret_count, nexus_error_t *error)
{
    return list_rows (txn, LEDGER_TASKS, job, arena, (void **)ret_tasks, ret_count, error);
}

int ledger_list_tasks (tables_txn_t *txn, const char *job, arena_t *arena, task_t **ret_tasks,
                       size_t *ret_count, nexus_error_t *error)
{
    if (ledger_list_all_tasks (txn, job, arena, ret_tasks, ret_count, error))
        return -1;
    *ret_count = count_present (*ret_tasks, *ret_count);
    return 0;
}

int ledger_list_shards (tables_txn_t *txn, const char *job, arena_t *arena, shard_t **ret_shards,
                        size_t *ret_count, nexus_error_t *error)
{
    return list_rows (txn, LEDGER_SHARDS, job, arena, (void **)ret_shards, ret_count, error);
}

static int read_rows (tables_txn_t *txn, job_state_t *state, arena_t *arena, nexus_error_t *error)
{
    const ledger_key_t prefix = ledger_key_job (state->job.id);
    if (ledger_list (txn, LEDGER_TASKS, &prefix, NULL, 0, arena, (void **)&state->tasks,
                     &state->task_count, error))
        return -1;
    state->task_count = count_present (state->tasks, state->task_count);
    if (!state->task_count && state->job.phase == JOB_QUEUED && !state->job.epoch)
        return ledger_make_rows (state, arena, error);
    return ledger_list (txn, LEDGER_SHARDS, &prefix, NULL, 0, arena, (void **)&state->shards,
                        &state->shard_count, error);
}

int ledger_get_job_state (tables_txn_t *txn, const char *id, arena_t *arena, job_state_t *value,
                          nexus_error_t *error)
{
    job_state_t state = {.task_count = 0};
    int found = ledger_get_job (txn, id, arena, &state.job, error);
    if (found > 0 && read_rows (txn, &state, arena, error))
        return -1;
    *value = state;
    return found;
}

int ledger_list_workers (tables_txn_t *txn, arena_t *arena, worker_t **ret_workers,
                         size_t *ret_count, nexus_error_t *error)
{
    return ledger_list (txn, LEDGER_WORKERS, NULL, NULL, 0, arena, (void **)ret_workers, ret_count,
                        error);
}

int ledger_find_worker (tables_txn_t *txn, const char *name, arena_t *arena, worker_t *value,
                        nexus_error_t *error)
{
    slice_t found;
    if (!name || !*name || strlen (name) > 63 ||
        !tables_get (txn, LEDGER_NAMES, SLICE (name), &found) || found.size != 32)
        return 0;
    record_key_t key;
    memcpy (key.bytes, found.data, 32);
    return ledger_get (txn, LEDGER_WORKERS, ledger_key_node (&key), arena, value, error);
}

typedef struct {
    resources_t sum;
    nexus_error_t *error;
    bool failed;
} claims_t;

static bool add_claim (void *context, slice_t key, slice_t value)
{
    claims_t *self = context;
    resources_t claim;
    (void)key;
    if (!value.size) /* an aggregator */
        return true;
    if (record_decode (&resources_record, value.data, value.size, NULL, &claim, self->error)) {
        self->failed = true;
        return false;
    }
    self->sum.cpu += claim.cpu;
    self->sum.memory += claim.memory;
    self->sum.gpus += claim.gpus;
    return true;
}

int ledger_sum_claims (tables_txn_t *txn, const record_key_t *worker, resources_t *ret_sum,
                       nexus_error_t *error)
{
    claims_t claims = {.error = error};
    tables_each (txn, LEDGER_PLACEMENTS, (slice_t){worker->bytes, sizeof (worker->bytes)},
                 (slice_t){NULL, 0}, add_claim, &claims);
    if (claims.failed)
        return nexus_error_prefix (error, "ledger table held: ");
    *ret_sum = claims.sum;
    return 0;
}

/*  ---- the table meta ------------------------------------------------------- */

ledger_key_t ledger_key_queued (const char *owner)
{
    char text[80];
    snprintf (text, sizeof (text), LEDGER_QUEUED "/%s", user_name (owner));
    return ledger_key_text (text);
}

ledger_key_t ledger_key_port (uint64_t port)
{
    char text[40];
    snprintf (text, sizeof (text), LEDGER_PORTS "/%" PRIu64, port);
    return ledger_key_text (text);
}

ledger_key_t ledger_key_metric_counter (const char *what, const char *job, const char *name)
{
    char text[200];
    snprintf (text, sizeof (text), "%s/%s/%s", what, job, name);
    return ledger_key_text (text);
}

uint64_t ledger_read_number (slice_t value)
{
    uint64_t number = 0;
    for (size_t i = 0; value.size == 8 && i < 8; i++)
        number = number << 8 | ((const uint8_t *)value.data)[i];
    return number;
}

uint64_t ledger_number (tables_txn_t *txn, const char *name)
{
    slice_t found;
    return tables_get (txn, LEDGER_META, SLICE (name), &found) ? ledger_read_number (found) : 0;
}

static bool read_index (void *context, slice_t key, slice_t value)
{
    (void)value;
    uint64_t *index = context;
    for (size_t i = 0; i < 8; i++)
        *index = *index << 8 | ((const uint8_t *)key.data)[i];
    return false;
}

uint64_t ledger_oldest_event (tables_txn_t *txn)
{
    uint64_t index = 0;
    if (tables_count (txn, LEDGER_EVENTS) >= EVENTS_MAX)
        tables_each (txn, LEDGER_EVENTS, (slice_t){NULL, 0}, (slice_t){NULL, 0}, read_index,
                     &index);
    return index;
}

int ledger_put_number (tables_txn_t *txn, ledger_table_t table, ledger_key_t key, uint64_t number,
                       nexus_error_t *error)
{
    uint8_t bytes[8];
    for (int i = 0; i < 8; i++)
        bytes[i] = (uint8_t)(number >> (56 - 8 * i));
    return tables_put (txn, table, ledger_slice (&key), (slice_t){bytes, sizeof (bytes)}, error);
}

/*  Reads a record of the table meta. Does not change *value if the record is missing. */
static int get_meta (tables_txn_t *txn, const char *name, const record_t *record, arena_t *arena,
                     void *value, nexus_error_t *error)
{
    slice_t found;
    if (!tables_get (txn, LEDGER_META, SLICE (name), &found))
        return 0;
    if (record_decode (record, found.data, found.size, arena, value, error)) {
        nexus_error_prefix (error, "ledger table meta, %s: ", name);
        if (error)
            error->code = NEXUS_CORRUPT;
        return -1;
    }
    return 0;
}

int ledger_get_conf (tables_txn_t *txn, arena_t *arena, cluster_conf_t *value, nexus_error_t *error)
{
    *value = (cluster_conf_t){.index = 0};
    return get_meta (txn, LEDGER_CONF, &cluster_conf_record, arena, value, error);
}

int ledger_get_removed (tables_txn_t *txn, arena_t *arena, removed_workers_t *value,
                        nexus_error_t *error)
{
    *value = (removed_workers_t){.workers = {NULL, 0}};
    return get_meta (txn, LEDGER_REMOVED, &removed_workers_record, arena, value, error);
}

int ledger_get_problems (tables_txn_t *txn, arena_t *arena, report_masters_t *value,
                         nexus_error_t *error)
{
    *value = (report_masters_t){.problems = {NULL, 0}};
    return get_meta (txn, LEDGER_PROBLEMS, &report_masters_record, arena, value, error);
}

/*  ---- the key-value store -------------------------------------------------- */

uint64_t ledger_kv_size (const kv_entry_t *entry)
{
    return strlen (entry->key) + entry->value.size;
}

ledger_key_t ledger_key_kv_counter (const char *key)
{
    char name[100];
    const char *slash = strchr (key, '/'), *end = slash ? strchr (slash + 1, '/') : NULL;
    size_t size = end ? (size_t)(end - key) : 0;
    if (!size || size > 80 || !ledger_is_workers_key (key))
        return (ledger_key_t){.size = 0};
    snprintf (name, sizeof (name), "%s/%.*s", LEDGER_KV_BYTES, (int)size, key);
    return ledger_key_text (name);
}

static bool runs_rank_of (tables_txn_t *txn, const record_key_t *worker, const char *job)
{
    ledger_key_t first = ledger_key_placement (worker, job, false, 0);
    return tables_has_prefix (txn, LEDGER_PLACEMENTS, (slice_t){first.bytes, first.size - 4});
}

bool ledger_is_workers_key (const char *key)
{
    return strncmp (key, "jobs/", 5) == 0 || strncmp (key, "workers/", 8) == 0;
}

bool ledger_worker_owns (tables_txn_t *txn, const record_key_t *worker, const char *key)
{
    char name[64];
    if (!ledger_is_workers_key (key))
        return false;
    bool job = *key == 'j';
    const char *begin = key + (job ? 5 : 8), *end = strchr (begin, '/');
    if (!end || end == begin || (size_t)(end - begin) >= sizeof (name))
        return false;
    memcpy (name, begin, (size_t)(end - begin));
    name[end - begin] = 0;
    slice_t holder;
    return job ? runs_rank_of (txn, worker, name)
               : tables_get (txn, LEDGER_NAMES, SLICE (name), &holder) &&
                     holder.size == sizeof (*worker) &&
                     memcmp (holder.data, worker, sizeof (*worker)) == 0;
}

/*  ---- commands ------------------------------------------------------------- */

void command_encode (const record_t *kind, const void *value, buffer_t *out)
{
    uint8_t id[2] = {(uint8_t)(kind->id >> 8), (uint8_t)kind->id};
    buffer_append (out, id, 2);
    record_encode (kind, value, out);
}

unsigned command_kind (const void *command, size_t size)
{
    const uint8_t *bytes = command;
    return size < 2 ? 0 : (unsigned)bytes[0] << 8 | bytes[1];
}

uint64_t command_propose_for (context_t *ctx, const record_key_t *worker, const record_t *kind,
                              const void *value)
{
    buffer_t bytes = {0};
    command_encode (kind, value, &bytes);
    uint64_t id = command_propose (
        ctx, &worker_command_record,
        &(worker_command_t){.worker = *worker, .command = {bytes.data, bytes.size}});
    buffer_free (&bytes);
    return id;
}

uint64_t command_propose (context_t *ctx, const record_t *kind, const void *value)
{
    return command_propose_once (ctx, kind, value, &(client_command_t){0});
}

uint64_t command_propose_once (context_t *ctx, const record_t *kind, const void *value,
                               const client_command_t *once)
{
    enum { TIMEOUT_MS = 5000 };
    buffer_t bytes = {0};
    command_encode (kind, value, &bytes);
    propose_t request = {.command = {bytes.data, bytes.size},
                         .client = once->client,
                         .sequence = once->sequence,
                         .after = once->after};
    address_t election = address_local ("election", 0);
    uint64_t id = context_request (ctx, &election, &propose_record, &request, TIMEOUT_MS);
    buffer_free (&bytes);
    return id;
}
