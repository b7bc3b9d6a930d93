/*  simulation - simulates a whole cluster in one thread over virtual time

    Runs the production actors in the simulator (runtime/simulator/simulator.h). Its network
    replaces the links; its disks replace the files of the Raft log and the ledger's snapshots.
    Without workers, clients write and read keys, so most steps test consensus. With workers,
    clients submit jobs and cancel some; timers replace processes.

    First the seed draws faults from a profile. Then the faults end, and the cluster must recover
    within a limited time: one leader, all requests answered, all jobs ended.

    After every step the invariants of consensus are checked (docs/internals/simulation.md lists them). With
    workers, each change of a ledger is checked as well:
    - a job is submitted once, however often the client asks;
    - no worker has more tasks than it has resources for, in the ledger and in fact;
    - no attempt of a rank runs twice at once;
    - no part of a job's parameters is lost because one worker fails or is drained, if another worker
      has a copy or can get one.

    Equal options give equal histories.
*/
#pragma once

#include "runtime/simulator/simulator.h"

enum {
    SIMULATION_MASTERS_MAX = 7,
    SIMULATION_WORKERS_MAX = 32,
    SIMULATION_JOBS_MAX = 200,
    SIMULATION_CLIENTS_MAX = 24
};

/*  Cuts the links between the masters and some workers (bit n: worker n) for a while. */
typedef struct {
    int64_t at_ms, for_ms;
    uint64_t workers;
    bool pauses_masters; /* all masters also stand still for that time */
} simulation_cut_t;

typedef struct {
    uint64_t seed;
    unsigned masters;    /* 1 to SIMULATION_MASTERS_MAX; 0: 5, with workers 3 */
    unsigned workers;    /* 0: none */
    const char *profile; /* a name for simulator_profile; NULL: "swarm" */
    uint64_t without;    /* disabled kinds of faults: fault_kinds.h */
    /* The faults end after this many turns of actors or this much virtual time, whichever comes
       first. 0: no limit; both 0: 20,000 turns, with workers 60 seconds. */
    uint64_t steps;
    int64_t faults_ms;
    int64_t rest_ms; /* virtual time for the recovery; 0: 160,000 */
    FILE *trace;     /* gets a line for each event; or NULL */
    /* A test's own clients and checks (simulation_private.h); NULL: those above. */
    const struct scenario *scenario;

    /* Without workers: */
    unsigned clients; /* 0: drawn from the seed */

    /* With workers: */
    unsigned jobs;     /* number of jobs; 0: 8 */
    bool elastic;      /* jobs with aggregators are elastic, and others have a higher priority */
    bool wrong_clocks; /* wall clocks differ and jump, as in the profile */
    /* 0: processes run for some seconds, some fail, and some jobs are cancelled. Otherwise every
       process runs for this long and succeeds, and all jobs are submitted at the beginning. */
    int64_t run_ms;
    /* With run_ms: the last job needs this many ranks, has priority 1000 and is submitted early.
       All others need one rank and are submitted continuously. 0: no such job. */
    unsigned gang;
    const simulation_cut_t *cuts; /* in addition to the profile's faults; or NULL */
    size_t cut_count;
} simulation_options_t;

typedef struct {
    uint64_t digest, steps;
    int64_t virtual_ms;
    uint64_t terms;    /* the highest term that had a leader */
    uint64_t entries;  /* committed */
    uint64_t restarts; /* boots after the first ones */
    uint64_t changes;  /* configurations of masters, the initial one included */
    uint64_t restored; /* ledgers that were replaced by another master's snapshot */
    uint64_t rotten;   /* entries of Raft logs that a disk altered */
    uint64_t copies;   /* masters that were copied while they ran */

    /* Without workers: requests of clients, by outcome */
    uint64_t done, refused, unknown;
    uint64_t undecided; /* 1: the check for linearizability reached its limit */

    /* With workers: */
    uint64_t processes; /* number of started processes */
    uint64_t ranks;     /* of all jobs: the number of processes if none was started twice */
    uint64_t jobs_succeeded, jobs_cancelled;
    int64_t gang_waited_ms; /* from its submission to its placement */
} simulation_report_t;

/*  Sets the defaults. Returns -1 if an option is wrong. */
int simulation_complete (simulation_options_t *options, nexus_error_t *error);

/*  Returns -1 with what failed and where ("step 1234, 12.5 s: two leaders ..."); the report then
    covers the time until the failure. NEXUS_INVALID and NEXUS_NOT_FOUND mean that the options are
    wrong. */
int simulation_run (const simulation_options_t *options, simulation_report_t *ret_report,
                    nexus_error_t *error);
