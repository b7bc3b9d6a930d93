/*  cluster_state - the scheduler's copy of the ledger: workers with their free resources, and
    active jobs

    A read costs as much as the ledger has changed (cluster_read.c). Jobs that have never run are small
    entries of an index (queue_index.h); blocked jobs are not here at all. Only the others are loaded.

    A plan works on a scratch copy of the free resources, so that each decision sees the ones before it.
    Each read makes that copy again.
*/
#pragma once

#include "actors/protocol/rules/gang.h"
#include "actors/protocol/tables/ledger.h"
#include "actors/protocol/tables/site_map.h"
#include "actors/protocol/tables/user.h"
#include "actors/scheduler/queue_index.h"

#define CLUSTER_NO_SITE SIZE_MAX

typedef struct {
    const char *name;
    const size_t *workers; /* their indexes */
    size_t worker_count;
    resources_t resources; /* the sum of what they offer */
    bool is_named;         /* by an operator */
} cluster_site_t;

typedef struct rank_sites rank_sites_t;

/*  The GPUs of a worker that has several kinds (devices.h). */
typedef struct {
    bool *used;                        /* by number, in the ledger; NULL: all GPUs are alike */
    uint64_t free;                     /* before planning */
    const constraints_t *reserved_for; /* the reservation keeps only such GPUs; or NULL */
    bool is_lent;                      /* the reserved resources are lent now */
} cluster_devices_t;

/*  Whose work a worker has in this plan (tenancy.h). */
typedef struct {
    bool is_limited;      /* to one user at a time; else the rest is zero */
    const char *user;     /* NULL: it has no work; "": of several users, from before the limit */
    size_t count;         /* its ranks and aggregators */
    const char *kept_for; /* the user whose turn is next; or NULL */
} cluster_tenancy_t;

typedef struct {
    /*  Each placement reads these three fields of every worker. Keep them in one cache line. */
    resources_t free; /* in this plan */
    size_t site;      /* index in the sites of the cluster */
    bool is_marked;   /* from worker.mark */

    resources_t unclaimed; /* in the ledger */
    resources_t reserved; /* taken off free for the job that has the reservation (reservation.h) */
    resources_t gap;    /* free without what is lent; used while the reserved resources are lent */
    /*  Bytes that its ranks use without a claim (host_memory.h): in this plan, and in the ledger. */
    uint64_t rank_memory, known_rank_memory;
    uint64_t shard_memory; /* that its aggregators claim in the ledger */
    int64_t active_ms;     /* by the cluster clock: since when it is active; set by the caller, or 0 */
    worker_gate_t gate; /* whether it gets new ranks */
    bool is_changed; /* it is among the changes of the last read */
    cluster_devices_t devices;
    cluster_tenancy_t tenancy;
    ARRAY (cluster_job_t *) jobs; /* that it works for, by id */
    worker_t worker;
} cluster_worker_t;

/*  A job that has not ended, with its ranks and aggregators. */
struct cluster_job {
    uint64_t changed; /* log index of its last change */
    arena_t arena;    /* of all that follows */
    job_t job;
    task_t *tasks; /* by rank: task i has rank i */
    size_t task_count;
    shard_t *shards; /* by index */
    size_t shard_count;
    uint64_t rank_memory; /* host_memory_of_rank */
    gang_counts_t counts; /* if it is elastic */
    bool lacks_workers; /* some ranks or parts of the parameters have no worker */
    bool waits;         /* ... or their worker is lost, or the second copy of a part has none */
    bool is_open;       /* it has run, and may get any size (resize.h); tasks has gang.max ranks */
    bool is_watched;    /* it is among the jobs of the cluster */
    wait_reason_t reason;       /* in its record */
    queue_question_t *question; /* during a plan (queue.h); or NULL */
    size_t needed;      /* that many ranks must find resources at once */
    int64_t grace_ms;   /* until then, a lost rank that sent its outputs is not replaced; or 0 */
    bool one_site;      /* all its ranks must run at one site (gang_limits.h) */
    size_t site;        /* that site, if some run there; else CLUSTER_NO_SITE */
    bool unnamed_sites; /* instead, it takes the sites that are not named as one */
    uint64_t release;   /* only workers of this release get its ranks (gang_limits.h); 0: any */
    const rank_sites_t **choice; /* gets the last choice of sites for its ranks; or NULL */
    size_t *groups; /* by rank: number of its worker among those of the job; or NULL */
    size_t group_count;
    const cluster_worker_t **hosts; /* workers that have ranks or aggregators of the job */
    size_t host_count;
    const task_t **by_worker; /* its tasks, for cluster_ranks_on; NULL: it has never had workers */
    const group_view_t *view; /* set by worker_sync_follow if all its workers share one; or NULL */
    bool
        *rejected; /* by worker: it could not start the job, and there are others to try; or NULL */
    record_bytes_t secrets;      /* as in a task_order (job_secrets.h) */
    const char *secrets_problem; /* why it cannot get them; or NULL */
};

/*  What the loaded jobs of a user take. */
typedef struct {
    char name[64];
    user_amount_t used;
    ARRAY (int64_t) starts; /* started_clock_ms of those that are not queued, in ascending order */
} cluster_usage_t;

/*  What the last read has found. */
typedef struct {
    bool of_all;               /* it has read the whole ledger */
    bool of_workers;           /* it has read all workers again: their indexes may differ */
    bool of_secrets;           /* or of their root keys */
    ARRAY (size_t) workers;    /* whose assignments may differ */
    ARRAY (const char *) jobs; /* IDs of jobs that have had workers, and have changed or ended */
    size_t reads;              /* jobs that it has read from the ledger */
} cluster_changes_t;

typedef struct reach_table reach_table_t;
typedef struct shares shares_t;

/*  All zero: empty. */
typedef struct {
    cluster_worker_t *workers; /* by key */
    cluster_site_t *sites;     /* that have workers, by name */
    size_t worker_count, site_count;
    resources_t largest_site; /* no site has more of any resource */
    bool limits_users;        /* a worker accepts only some users, or one at a time */
    uint64_t oldest_release, newest_release; /* of the active workers */
    site_map_t map;
    uint64_t version;    /* that all masters have reached (cluster_version.h) */
    user_amount_t total; /* of the active workers */

    queue_index_t queue;
    ARRAY (cluster_job_t *) loaded; /* by number */
    /*  The loaded jobs that a plan looks at, by number: they wait, may give up ranks, or have a time
        limit, secrets, a new model or aggregators for several sites. The others only take resources. */
    cluster_job_t **jobs;
    size_t job_count, job_room;
    ARRAY (cluster_usage_t) usages; /* by name */
    bool has_elastic_job;           /* among the loaded ones */
    const user_t *users;            /* by name */
    size_t user_count;
    cluster_changes_t changes;
    uint64_t position; /* for tables_each_change */

    shares_t *shares;  /* made by queue_plan (shares.h); or NULL */
    const char *asker; /* set by the caller before a preview: the job's owner; or NULL */
    const reach_table_t *reach; /* set by the caller before planning; or NULL */
    size_t *counters;           /* scratch: CLUSTER_COUNTERS times worker_count + 1 */
    /*  The ranks, fixed and vacant, and the aggregators of all jobs in the index. */
    ARRAY (task_t) blank_tasks[2];
    ARRAY (shard_t) blank_shards;
    arena_t arena; /* until the next read */
    arena_t worker_arena, map_arena;
} cluster_state_t;

enum { CLUSTER_COUNTERS = 4 };
/*  The tables whose changes cluster_state_read follows. */
#define CLUSTER_TABLES                                                                           \
    (1U << LEDGER_ACTIVE | 1U << LEDGER_WORKERS | 1U << LEDGER_SITES | 1U << LEDGER_SITE_PATHS | \
     1U << LEDGER_SECRETS | 1U << LEDGER_ROOTS)

/*  Reads what has changed in the ledger since the last call, and undoes the last plan. Returns -1 if
    the ledger can't be read or is too large for memory. */
int cluster_state_read (cluster_state_t *self, tables_txn_t *txn, nexus_error_t *error);
/*  Loads a job of the index, until it changes. Call it with the transaction of the last read. Frees the
    entry. Returns NULL if the ledger can't be read. */
cluster_job_t *cluster_load_entry (cluster_state_t *self, queue_entry_t *entry, tables_txn_t *txn,
                                   nexus_error_t *error);
/*  Ends each grace_ms that has passed. Returns the next one, or INT64_MAX. */
int64_t cluster_end_graces (cluster_state_t *self, int64_t clock_ms);
void cluster_state_clear (cluster_state_t *self);

/*  Returns a job as the ledger would hold it after its submission, or NULL if the arena is full. */
cluster_job_t *cluster_make_job (const job_spec_t *spec, arena_t *arena);

/*  Makes a job of the index ready for a plan. Its job file is only its shape. It is valid until the next
    read. */
void cluster_expand_entry (const cluster_state_t *self, const queue_entry_t *entry,
                           cluster_job_t *job);
/*  Sets what follows from the job's record, ranks and aggregators. */
void cluster_describe_job (cluster_job_t *job);

/*  Returns the round trip between two sites in microseconds; INFINITY: unknown. */
double cluster_round_trip (const cluster_state_t *self, const char *from, const char *to);

/*  Return NULL if there is none. */
cluster_worker_t *cluster_find_worker (const cluster_state_t *self, const record_key_t *key);
cluster_job_t *cluster_find_job (const cluster_state_t *self, const char *id); /* a loaded one */
/*  Returns the place that a job with this number has, or would have, in a list by number. */
size_t cluster_find_number (cluster_job_t *const *jobs, size_t count, uint64_t number);

typedef struct {
    const task_t *const *items;
    size_t count;
} cluster_ranks_t;

/*  Returns the tasks of a job that name this worker, by rank, whatever their phase. */
cluster_ranks_t cluster_ranks_on (const cluster_job_t *job, const cluster_worker_t *worker);

/*  Return the worker of a rank that has not ended, or of an aggregator; NULL if it has none. */
cluster_worker_t *cluster_worker_of_task (const cluster_state_t *self, const task_t *task);
cluster_worker_t *cluster_worker_of_shard (const cluster_state_t *self, const shard_t *shard);
/*  Return true if a rank or an aggregator needs a worker. With lost, also if its worker is lost and
    it may start on another one. */
bool cluster_rank_waits (const cluster_job_t *job, size_t rank, bool lost);
bool cluster_shard_waits (const cluster_job_t *job, size_t index, bool lost);
/*  Returns how many ranks must find resources at once. */
size_t cluster_ranks_needed (const cluster_job_t *job, bool lost);

/*  Returns true if the job has ranks at two sites or more. */
bool cluster_job_spans_sites (const cluster_state_t *self, const cluster_job_t *job);

/*  Returns true if the job asks for ranks at many sites, and can run so. */
bool cluster_spreads_over_sites (const cluster_job_t *job);

/*  Returns true if the worker is active, at one of the job's sites, meets its constraints, and
    both consent (consent.h). */
bool cluster_worker_matches (const cluster_worker_t *worker, const job_t *job);
/*  Return true if this worker may get aggregators of the job: if no other job ran, and now. */
bool cluster_worker_could_host (const cluster_worker_t *worker, const cluster_job_t *job);
bool cluster_worker_can_host (const cluster_worker_t *worker, const cluster_job_t *job);
/*  Returns true if the worker's release suits the ranks of the job (upgrade.h). */
bool cluster_worker_has_release (const cluster_worker_t *worker, const cluster_job_t *job);
/*  Returns true if this worker may get ranks of the job, apart from its free resources. */
bool cluster_worker_is_allowed (const cluster_state_t *self, size_t worker,
                                const cluster_job_t *job);
