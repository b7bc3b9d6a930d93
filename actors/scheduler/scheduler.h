/*  scheduler - the actor that gives jobs their workers, and workers their tasks

    Works on the leader; on other masters it only listens. What a worker must run follows from the
    ledger alone, so a new leader continues by reading it, and the next report repairs a lost
    message. The registry decides which workers are alive; the ledger has the result.

    queue.h           the order of waiting jobs, and why they wait
    choose_workers.h  which worker runs each rank and each aggregator
    gang_limits.h     whether the ranks of a job must run at one site
    rank_sites.h      which sites get the ranks
    host_sites.h      which sites get the aggregators
    preview.h         dry runs
    reservation.h     resources that are kept for the first job in the queue
    preemption.h      ranks of elastic jobs make room for a job of a higher priority
    growth.h          what elastic jobs get and give up while they run
    assignment.h      the full list of what a worker must run
    job_secrets.h     decrypts the secrets of jobs for their workers
    worker_sync.h     sends assignments to workers, and brings their reports into the ledger
    scaling_watch.h   what waits and which workers are idle; deadlines of drains
    queue_index.h     the queued jobs that have never run
    cluster_state.h   the copy of the ledger that all of these work on

    Sends: propose to "election"; assignment to workers' "agent".
    Takes: leadership, ledger_changed; worker_report (from workers, through "registry");
           worker_metrics; worker_health; job_plan_get; job_waits_get; scaling_get.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"
#include "runtime/behaviour.h"
#include "transport/roots.h"

typedef struct {
    tables_t *tables;           /* borrowed; read only */
    const roots_t *roots;       /* borrowed; decrypt secrets */
    bool has_survey;            /* a local "survey" will say when links are tested */
} scheduler_args_t;

extern const behaviour_t scheduler_behaviour; /* "scheduler" */
