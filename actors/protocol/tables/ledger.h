/*  ledger - the tables that hold the cluster's state, and how to read them

    The ledger actor writes these tables by applying commands from the Raft log. The other actors of
    a master read them in their own transactions (storage/tables.h).

        table      key                            value
        meta       name (see below)               a number, cluster_conf, removed_workers or report_masters
        masters    public key                     master
        workers    public key                     worker
        names      a worker's name                its public key
        tokens     public key                     token
        jobs       job id                         job
        tasks      job id, 0, rank (4)            task
        shards     job id, 0, index (4)           shard
        metrics    job id, 0, name, 0, step (8)   metric_point
        kv         key                            kv_entry
        requests   kind (1), row number (8)       results of requests: actors/ledger/requests.h
        active     job id                         a number: log index of the job's last change
        held       a worker's public key,         a rank: a rank_claim; an aggregator: nothing
                   job id, 0, 0 or 1, number (4)
        events     log index (8), number (4)      event
        plugins    public key                     plugin_key
        audit      number (8)                     audit_entry
        audit_hashes  level (1), number (8)       hash of a subtree of "audit" (32): audit.h
        api_tokens a token's name                 api_token
        secrets    a user's name, 0, name         secret (secret.h)
        sites      a site's name                  site (site.h)
        site_paths a site's name, 0, another      site_path
        costs      job id                         job_cost
        anomalies  log index (8), number (4)      finding (anomaly.h)
        networks   public key                     known_networks
        drills     0, number (4)                  drill_entry (drill.h)
        roots      "roots"                        root_state (root.h)
        arrays     array id                       job_array (job_array.h)
        dependents id of a job or an array, 0,    nothing
                   id of one that waits for it
        users      a user's name                  user (user.h)
        models     job id                         job_models (job_models.h)

    Sizes in bytes are in parentheses. Numbers are big endian, so that rows sort by them. Numbers in
    values have 8 bytes.

    "active" and "held" are indexes that each command updates. "active" lists the jobs that have not
    ended. "held" lists what is placed on each worker: ranks (0) and aggregators (1). ledger_check.h
    describes how the tables depend on each other.

    A job gets its rows in "tasks" and "shards" when it starts or stops, unless older masters took its
    submission. Until then, ledger_list_tasks and ledger_list_shards return what these rows would be.
*/
#pragma once

#include "actors/protocol/messages/audit.h"
#include "actors/protocol/messages/command.h"
#include "actors/protocol/messages/event.h"
#include "runtime/behaviour.h"
#include "storage/tables.h"

typedef enum {
    LEDGER_META,
    LEDGER_MASTERS,
    LEDGER_WORKERS,
    LEDGER_NAMES,
    LEDGER_TOKENS,
    LEDGER_JOBS,
    LEDGER_TASKS,
    LEDGER_SHARDS,
    LEDGER_METRICS,
    LEDGER_KV,
    LEDGER_REQUESTS,
    LEDGER_ACTIVE,
    LEDGER_PLACEMENTS,
    LEDGER_EVENTS,
    LEDGER_PLUGINS,
    LEDGER_AUDIT,
    LEDGER_AUDIT_HASHES,
    LEDGER_API_TOKENS,
    LEDGER_SECRETS,
    LEDGER_SITES,
    LEDGER_SITE_PATHS,
    LEDGER_COSTS,
    LEDGER_ANOMALIES,
    LEDGER_NETWORKS,
    LEDGER_DRILLS,
    LEDGER_ROOTS,
    LEDGER_ARRAYS,
    LEDGER_DEPENDENTS,
    LEDGER_USERS,
    LEDGER_MODELS,
    LEDGER_TABLES
} ledger_table_t;

/*  The names for tables_open. */
extern const char *const ledger_table_names[LEDGER_TABLES];

/*  Returns the record type of a table's values, or NULL if they are not records. */
const record_t *ledger_table_record (ledger_table_t table);

/*  A key of any table, built by the functions below. */
typedef struct {
    uint8_t bytes[400];
    size_t size;
} ledger_key_t;

ledger_key_t ledger_key_text (const char *text);         /* jobs, names, meta, kv, api_tokens */
ledger_key_t ledger_key_node (const record_key_t *node); /* masters, workers, tokens, plugins */
ledger_key_t ledger_key_number (const char *job, uint64_t n); /* tasks, shards */
ledger_key_t ledger_key_metric (const char *job, const char *name, uint64_t step);
/*  Returns the prefix of all keys of a job in tasks, shards and metrics. */
ledger_key_t ledger_key_job (const char *job);
/*  Returns two texts with a zero byte between them. */
ledger_key_t ledger_key_pair (const char *first, const char *second);
/*  Returns the key of a rank (or a shard) on a worker in LEDGER_PLACEMENTS. */
ledger_key_t ledger_key_placement (const record_key_t *worker, const char *job, bool is_shard,
                                   uint64_t number);
/*  Returns the key of an event of the command at this log index. */
ledger_key_t ledger_key_event (uint64_t index, uint64_t number);
ledger_key_t ledger_key_audit (uint64_t number);
/*  Returns the key of the hash of a subtree. */
ledger_key_t ledger_key_audit_hash (unsigned level, uint64_t number);
slice_t ledger_slice (const ledger_key_t *key);

/*  Reads a record of the table's type into *value, with its texts in the arena. Returns 1, or 0 if
    there is no such row, or -1 if the row is damaged. */
int ledger_get (tables_txn_t *txn, ledger_table_t table, ledger_key_t key, arena_t *arena,
                void *value, nexus_error_t *error);

/*  Reads the records whose key begins with prefix (NULL: all) into an array in the arena: at most
    limit (0: no limit), and only those after the key `after` (NULL: from the first). Returns -1 if
    a row is damaged. */
int ledger_list (tables_txn_t *txn, ledger_table_t table, const ledger_key_t *prefix,
                 const ledger_key_t *after, size_t limit, arena_t *arena, void **ret_items,
                 size_t *ret_count, nexus_error_t *error);

/*  Read records of one type, like the two functions above. */
int ledger_get_job (tables_txn_t *txn, const char *id, arena_t *arena, job_t *value,
                    nexus_error_t *error);
int ledger_get_job_state (tables_txn_t *txn, const char *id, arena_t *arena, job_state_t *value,
                          nexus_error_t *error);
int ledger_list_tasks (tables_txn_t *txn, const char *job, arena_t *arena, task_t **ret_tasks,
                       size_t *ret_count, nexus_error_t *error);
/*  Also lists the retired ranks (resize.h). */
int ledger_list_all_tasks (tables_txn_t *txn, const char *job, arena_t *arena, task_t **ret_tasks,
                           size_t *ret_count, nexus_error_t *error);
int ledger_list_shards (tables_txn_t *txn, const char *job, arena_t *arena, shard_t **ret_shards,
                        size_t *ret_count, nexus_error_t *error);
/*  Makes the ranks and aggregators of a new job. Returns -1 if the arena is full. */
int ledger_make_rows (job_state_t *state, arena_t *arena, nexus_error_t *error);
/*  Returns true if the job has its rows in tasks and shards. */
bool ledger_has_rows (tables_txn_t *txn, const char *job);
int ledger_list_workers (tables_txn_t *txn, arena_t *arena, worker_t **ret_workers,
                         size_t *ret_count, nexus_error_t *error);
int ledger_find_worker (tables_txn_t *txn, const char *name, arena_t *arena, worker_t *value,
                        nexus_error_t *error);

/*  Adds up the resources of the ranks that are placed on a worker. Returns -1 if a row is
    damaged. */
int ledger_sum_claims (tables_txn_t *txn, const record_key_t *worker, resources_t *ret_sum,
                       nexus_error_t *error);

/*  ---- the table meta ------------------------------------------------------- */

/*  The index and the term of the last entry of the Raft log that was applied. */
#define LEDGER_APPLIED      "applied"
#define LEDGER_APPLIED_TERM "applied_term"
/*  The number of submitted jobs, which is also the number of the newest one. */
#define LEDGER_JOB_COUNT "jobs"
/*  The tag in the IDs of new jobs, as a number. Missing: the cluster was never restored, and IDs have
    no tag. LEDGER_JOB_TAG_WANTED: nexus restore has asked the next job to choose one. */
#define LEDGER_JOB_TAG        "job_tag"
#define LEDGER_JOB_TAG_WANTED UINT64_MAX
/*  The port that a job with launch: torchrun got last. ports/PORT: the number of the job that has
    this port. */
#define LEDGER_LAST_PORT "last_port"
#define LEDGER_PORTS     "ports"
/*  The log index of the newest event. */
#define LEDGER_LAST_EVENT "last_event"
/*  The hash tree of the audit entries: their number, then the hashes of a merkle_t. */
#define LEDGER_AUDIT_TREE "audit_tree"
/*  The log index at which nexus restore has continued the cluster from a backup. */
#define LEDGER_AUDIT_RESTORED "audit_restored"
/*  The configuration of the masters in force. */
#define LEDGER_CONF "conf"
/*  The keys of removed workers. */
#define LEDGER_REMOVED "removed"
/*  The last report_masters: which masters have a problem. */
#define LEDGER_PROBLEMS "problems"
/*  Bytes of keys and values in the key-value store. PREFIX is workers/NAME or jobs/JOB:
    kv_bytes/PREFIX counts the entries below it. */
#define LEDGER_KV_BYTES "kv_bytes"
/*  points/JOB/NAME: how many points a metric has. series/JOB/: how many metrics a job has. */
#define LEDGER_METRIC_POINTS "points"
#define LEDGER_METRIC_SERIES "series"

/*  queued/USER: how many jobs of this user have no rows in tasks yet. */
#define LEDGER_QUEUED "queued"

/*  Returns the key of that counter. */
ledger_key_t ledger_key_queued (const char *owner);
/*  Returns the key of a job's port in the table meta. */
ledger_key_t ledger_key_port (uint64_t port);
/*  Returns the key of such a counter. */
ledger_key_t ledger_key_metric_counter (const char *what, const char *job, const char *name);

/*  Returns a number of the table meta; 0 if it is missing. */
uint64_t ledger_number (tables_txn_t *txn, const char *name);
/*  Returns the number in a row's value; 0 if the value is not a number. */
uint64_t ledger_read_number (slice_t value);
int ledger_put_number (tables_txn_t *txn, ledger_table_t table, ledger_key_t key, uint64_t number,
                       nexus_error_t *error);

/*  Returns the log index of the oldest event that is kept, if others were deleted; else 0. */
uint64_t ledger_oldest_event (tables_txn_t *txn);

/*  Reads the configuration of the masters. It has no members if none was stored yet. Returns -1 if
    it is damaged. */
int ledger_get_conf (tables_txn_t *txn, arena_t *arena, cluster_conf_t *value,
                     nexus_error_t *error);
/*  Reads the keys of removed workers. Returns -1 if they are damaged. */
int ledger_get_removed (tables_txn_t *txn, arena_t *arena, removed_workers_t *value,
                        nexus_error_t *error);

/*  Reads which masters have a problem. Returns -1 if the list is damaged. */
int ledger_get_problems (tables_txn_t *txn, arena_t *arena, report_masters_t *value,
                         nexus_error_t *error);

/*  ---- the key-value store -------------------------------------------------- */

/*  Limits in bytes, so that clients can't fill the disks of the masters: for the whole store, and
    for the entries that workers write below one of their prefixes. */
#define LEDGER_KV_BYTES_MAX  (UINT64_C (1) << 30)
#define LEDGER_KV_WORKER_MAX (UINT64_C (128) << 20)

/*  Returns how many bytes the entry counts for in these limits. */
uint64_t ledger_kv_size (const kv_entry_t *entry);
/*  Returns the key, in the table meta, of the counter for this key's prefix. Its size is 0 if no
    worker can own the key. */
ledger_key_t ledger_key_kv_counter (const char *key);

/*  Returns true if the worker may read and write this key, or all keys that begin with it. A worker
    owns the keys below workers/NAME/ with its own name, and below jobs/JOB/ while it runs a rank of
    the job. */
bool ledger_worker_owns (tables_txn_t *txn, const record_key_t *worker, const char *key);
/*  Returns true if the key is below workers/ or jobs/, so that some worker may own it. */
bool ledger_is_workers_key (const char *key);

/*  ---- commands ------------------------------------------------------------- */

/*  Appends a command in the form that the Raft log holds: kind and record. */
void command_encode (const record_t *kind, const void *value, buffer_t *out);
/*  Returns the id of an encoded command's kind; 0 if these bytes are too short for one. */
unsigned command_kind (const void *command, size_t size);

/*  Asks "election" on this master to append a command to the Raft log. Returns the request's
    correlation. The reply is a proposed or a failure (NEXUS_DEADLINE after 5 seconds). */
uint64_t command_propose (context_t *ctx, const record_t *kind, const void *value);
/*  Proposes a command for a worker, with the worker's rights and quota. */
uint64_t command_propose_for (context_t *ctx, const record_key_t *worker, const record_t *kind,
                              const void *value);
/*  Proposes a command that is applied only once, even if the request is repeated. Ignores the field
    command of `once`. */
uint64_t command_propose_once (context_t *ctx, const record_t *kind, const void *value,
                               const client_command_t *once);
