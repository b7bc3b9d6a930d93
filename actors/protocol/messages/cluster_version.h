/*  cluster_version - which commands and fields all masters know

    During an upgrade, an older master would reject a new command or drop a new field, and its ledger
    would differ from the others. So each master tells the others its version (gateway_state), and the
    leader writes into the ledger when all have reached it. From then on, new commands are safe, also
    while a master is down. etcd has the same rule.

    CLUSTER_VERSION_OLDEST needs no such wait, because a master below it gets no entry (election/releases.c).
    The leader records it at once in a ledger that is new, restored, or upgraded in one step.
*/
#pragma once

#include "runtime/record/record.h"

/*  0: 7317fe0 and older. 1: secrets; requirements and setup of jobs. 2: elastic jobs. 3: prices,
    preferences for sites, rotation of keys, anomalies and drills. 4: quotas, requirements of
    workers, dependencies, arrays and deadlines of drains. 5: purged jobs, time limits of
    set-ups, the rules of failures.h, ranks without progress, and ephemeral workers. 6: jobs with diloco, the
    work of a standstill, models, and resumed jobs. 7: the releases of workers and of the ranks of a job.
    8: release 0.6.0. 9: release 0.7.0.

    A feature names the release that brought it. With CLUSTER_VERSION, it would stop during each upgrade. */
enum {
    CLUSTER_VERSION_0_2 = 4,
    CLUSTER_VERSION_0_3 = 5,
    CLUSTER_VERSION_0_4 = 6,
    CLUSTER_VERSION_0_5 = 7,
    CLUSTER_VERSION_0_6 = 8,
    CLUSTER_VERSION_0_7 = 9,
    CLUSTER_VERSION = CLUSTER_VERSION_0_7,
    CLUSTER_VERSION_OLDEST = CLUSTER_VERSION_0_6 /* of RELEASE_OLDEST */
};

/*  In the table meta: the version that all masters have reached. */
#define LEDGER_CLUSTER_VERSION "version"

/* clang-format off */
#define SET_CLUSTER_VERSION(F) F (UINT, version, _, .doc = "All masters have at least this version. A lower one than before changes nothing.")
RECORD_DECLARE (set_cluster_version, SET_CLUSTER_VERSION)
/* clang-format on */
