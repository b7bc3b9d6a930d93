/*  registry - the actor that knows which nodes belong to the cluster

    Runs on every master. From the ledger's nodes and join tokens it makes the keyring, which
    decides whose connections are accepted. It keeps the links to the other masters, and tells
    masters and workers the current list of masters.

    join_requests.h   decides which nodes may join
    worker_monitor.h  decides which workers are active, unreachable or lost
    liveness.h        how long a worker may send nothing
    failed_starts.h   which workers can't start ranks

    Sends: propose to "election"; link_subscribe, link_dial, link_hangup to "link";
           master_list to other masters' "registry" and workers' "agent"; join_reply;
           report_ack to workers' "agent"; worker_report, worker_health to "scheduler".
    Takes: leadership, ledger_changed, peer_event, join_request, worker_report, master_list,
           cluster_view_get.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"
#include "actors/registry/liveness.h"
#include "runtime/behaviour.h"
#include "transport/keyring.h"
#include "transport/roots.h"

/*  All borrowed. */
typedef struct {
    tables_t *tables; /* read only */
    keyring_t *keyring;
    const char *domain;         /* of the keyring */
    const roots_t *roots;       /* sign memberships */
    master_t self;              /* this master, as the ledger must know it */
    const master_t *masters;    /* all masters, this one included, until the ledger has them */
    size_t master_count;
    liveness_bounds_t lost; /* how long a worker may send nothing before it is lost */
    uint64_t workers_max;   /* no more may join; 0: no limit */
    int64_t unreachable_ms; /* after this time, unreachable workers are lost; 0: at once */
} registry_args_t;

extern const behaviour_t registry_behaviour; /* "registry" */
