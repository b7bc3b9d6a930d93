/*  workload - what the files of the scenario with workers and jobs share

    job_clients.c   the scenario: clients that submit and cancel jobs, and the masters' services
    job_checks.c    what must be true of every ledger, and in the end
    fake_worker.c   workers whose processes are timers
*/
#pragma once

#include "actors/agent/agent.h"
#include "actors/executor/executor.h"
#include "actors/registry/registry.h"
#include "actors/scheduler/scheduler.h"
#include "cli/simulate/simulation_private.h"
#include "runtime/supervisor.h"

enum {
    WORKER_CPU = 4,
    JOB_PARTS = 2, /* of the parameters, each with two copies */
    JOB_COPIES = 2 * JOB_PARTS
};

typedef struct workload workload_t;

/*  A process that runs now. */
typedef struct {
    unsigned worker; /* 0, 1 ... */
    int64_t pid;
    char job_id[64];
    uint64_t rank, attempt;
    uint64_t port; /* where the ranks of a job with launch: torchrun meet; 0: other jobs */
} fake_process_t;

/*  A shard as it was in a master's ledger at the last check. */
typedef struct {
    bool works; /* it is ready, and its worker is neither lost nor drained */
    record_key_t worker;
    uint64_t session; /* of the worker */
} known_shard_t;

typedef struct {
    uint64_t index;                                            /* log index of the last check */
    known_shard_t shards[SIMULATION_JOBS_MAX + 1][JOB_COPIES]; /* by number of the job */
} known_shards_t;

typedef struct {
    workload_t *workload;
    unsigned number;
    char name[16];
    agent_args_t agent;
    child_t children[5];
    node_args_t node;
} fake_worker_t;

/*  The actors of a master for workers and jobs, and its client. */
typedef struct {
    workload_t *workload;
    keyring_t *keyring;
    roots_t *roots;
    registry_args_t registry;
    scheduler_args_t scheduler;
    child_t children[3];
    supervisor_spec_t supervisor;
} services_t;

/*  The secret that half of the jobs name. */
#define SIMULATED_SECRET_NAME  "TOKEN"
#define SIMULATED_SECRET_VALUE "the value of the token"

/*  A request of the clients. They repeat it, on any master, until it is done. */
typedef struct {
    enum { ASK_TOKEN, ASK_WORKER, ASK_JOB, ASK_CANCEL, ASK_DRAIN, ASK_UNDRAIN, ASK_SECRET } kind;
    unsigned number;  /* of the worker, of the job */
    int64_t since_ns; /* not before this time */
    bool done;
} wanted_t;

typedef struct {
    char id[64]; /* from the reply; "": none yet */
    bool cancel;
    uint64_t ranks;
    int64_t priority;
    launch_style_t launch;
} wanted_job_t;

struct workload {
    simulation_t *simulation;
    services_t services[ALL_MASTERS_MAX];
    fake_worker_t workers[SIMULATION_WORKERS_MAX];
    ARRAY (wanted_t) wanted;
    wanted_job_t jobs[SIMULATION_JOBS_MAX];
    ARRAY (fake_process_t) processes;
    int64_t pid; /* the last one */
    known_shards_t known[ALL_MASTERS_MAX];
};

void fake_workers_add (workload_t *self);

/*  Checks what a master's ledger contains now. */
void job_checks_ledger (simulation_t *simulation, simulated_master_t *master);
/*  Returns whether all requests are done and no process is left, or writes what is missing. */
bool job_checks_done (simulation_t *simulation, char *why, size_t size);
/*  Counts the jobs by outcome. */
void job_checks_report (simulation_t *simulation, simulation_report_t *report);
