/*  simulation_private - what the files of a simulated cluster share

    simulation.c         builds the cluster, runs it with faults, then without, reports
    simulated_master.c   a master: its disk, its tables, its actors
    master_faults.c      faults that only masters have, in addition to those of runtime/simulator
    raft_checks.c        the invariants of consensus, after every step
    recovery.c           what must happen after the last fault

    A scenario defines what the clients do:

    key_value_clients.c  clients write and read keys
    job_clients.c        clients submit jobs, workers run them; with job_checks.c, fake_worker.c
*/
#pragma once

#include "actors/election/election_private.h"
#include "actors/election/raft/core.h"
#include "actors/ledger/ledger.h"
#include "actors/node/node.h"
#include "cli/simulate/simulated_raft_log.h"
#include "cli/simulate/simulation.h"
#include "cli/simulate/snapshot_store.h"
#include "runtime/array.h"
#include "runtime/random.h"

typedef struct simulation simulation_t;
typedef struct simulated_master simulated_master_t;

/*  ---- scenarios ----------------------------------------------------------------------- */

typedef struct scenario {
    const char *without; /* kinds of faults to disable: fault_kinds.h */
    /*  Adds its nodes and clients. */
    void (*begin) (simulation_t *self);
    void (*end) (simulation_t *self);
    /*  Returns the actor that a master has in addition to those of consensus; NULL: none has. */
    child_t (*service) (simulation_t *self, simulated_master_t *master);
    /*  Checks a master's ledger after it has applied entries; or NULL. */
    void (*check_ledger) (simulation_t *self, simulated_master_t *master);
    /*  Returns whether all requests are done, or writes what is missing. */
    bool (*is_done) (simulation_t *self, char *why, size_t size);
    /*  Checks the whole history after the end; or NULL. */
    int (*judge) (simulation_t *self, nexus_error_t *error);
    void (*report) (simulation_t *self, simulation_report_t *report);
} scenario_t;

extern const scenario_t key_value_scenario, job_scenario;

/*  ---- masters ------------------------------------------------------------------------- */

/*  Timeouts as in a master's configuration. */
enum { ELECTION_MS = 300, ELECTION_MS_MIN = 150, ELECTION_MS_MAX = 10000 };
/*  Some clusters get additional masters while they run. */
enum { NEW_MASTERS_MAX = 4, ALL_MASTERS_MAX = SIMULATION_MASTERS_MAX + NEW_MASTERS_MAX };

/*  A master's computer, and what the master has shown to others. */
struct simulated_master {
    simulation_t *simulation;
    unsigned number;
    char name[16];
    simulated_log_t log;
    simulated_store_t store; /* of the ledger's snapshots */
    tables_t *tables;        /* survive a crash, or are lost if the boot draws that */
    ledger_args_t ledger;
    election_args_t election;
    snapshots_args_t snapshots;
    child_t children[5];
    node_args_t node;
    bool initial; /* one of the initial masters; others join later */
    bool present; /* it has been switched on */
    unsigned boots;
    char traced[128]; /* the last election state in the trace */

    /* Set by master_faults.c: */
    bool wiped;      /* it has lost its disk: the recovery ignores it */
    bool rots;       /* its disk corrupts data; only a minority's disks do */
    uint64_t lost;   /* the last entry before it lost its disk, */
    int64_t lost_ns; /* and when that was */
    int64_t cut_ns;  /* when it is cut off from the fading leader; INT64_MAX: never */
    int64_t up_ns;   /* when it boots again, after a strike */

    /* Set by recovery.c: */
    bool counts; /* it is up and a member */

    /* Set by raft_checks.c, since the boot: */
    uint64_t commit, durable, applied;
    uint64_t conf_index; /* of this configuration: */
    raft_conf_state_t conf;
    uint64_t shown;   /* the newest index that it returned for a read */
    uint64_t checked; /* the index of the last check of its ledger */
};

void simulated_masters_add (simulation_t *self);
/*  Adds the node that a copied master runs on, if the profile copies any. */
void simulated_master_add_copy (simulation_t *self);
/*  Copies a master with its disk, and starts the copy. */
void simulated_master_copy (simulation_t *self, const simulated_master_t *original);
/*  Replaces a master's disk and tables by empty ones. The master is down. */
void simulated_master_wipe (simulated_master_t *self);
void simulated_masters_free (simulation_t *self);
/*  Returns the index up to which the ledger has applied the Raft log. */
uint64_t simulated_master_applied (const simulated_master_t *self);

/*  ---- checks of consensus --------------------------------------------------------------- */

/*  What is known about an index of the Raft log. */
typedef struct {
    uint64_t term;    /* of the committed entry; 0: none is known to be committed */
    uint64_t hash;    /* of its type and data */
    uint64_t decided; /* the term in which it was first seen as committed */
    uint64_t ledger;  /* hash of the tables at this index; 0: not seen */
} truth_t;

/*  An entry that a log contained: its content, and the term of the entry before it. */
typedef struct {
    uint64_t index, term, previous_term, hash;
} seen_t;

typedef struct {
    ARRAY (truth_t) truth; /* by index */
    seen_t *seen;          /* open addressing */
    size_t seen_count, seen_room;
    ARRAY (uint64_t) leaders; /* by term: election_id */
    uint64_t committed;       /* the highest index that any master knows to be committed */
    uint64_t terms;           /* the highest term that had a leader, */
    uint64_t campaigned;      /* and that had a candidate */
    raft_conf_state_t conf;   /* the newest configuration, */
    uint64_t conf_index;      /* its index, */
    uint64_t changes;         /* and how many there were */
    uint64_t restored;        /* ledgers that were replaced by a fetched snapshot */
} raft_checks_t;

/*  Checks a message that a master's actor sends. */
void raft_checks_sent (simulation_t *self, simulated_master_t *master, const message_t *message);
/*  Checks a message that an actor receives. */
void raft_checks_received (simulation_t *self, const simulated_master_t *master,
                           const message_t *message);
/*  Checks a master after a turn of that actor. Returns the number of events after which a failure
    of this master is most dangerous: it was elected, it committed an entry. */
unsigned raft_checks_turn (simulation_t *self, simulated_master_t *master, const char *actor);
/*  Forgets what a master knew before it booted. */
void raft_checks_boot (simulated_master_t *master);
void raft_checks_free (raft_checks_t *self);

/*  ---- faults of masters ------------------------------------------------------------------- */

typedef enum {
    FAULT_TRANSFER,
    FAULT_FULL,
    FAULT_CHANGE,
    FAULT_ROT,
    FAULT_WIPE,
    FAULT_COPY,
    FAULTS
} master_fault_t;

typedef struct {
    int64_t next_ns[FAULTS];    /* time of the next one of each type */
    uint64_t operations;        /* number of operator requests so far */
    size_t cut;                 /* the next or current one of options.cuts */
    bool is_cut;                /* that cut is active now */
    simulated_master_t *struck; /* a leader that a strike hits now */
    simulated_master_t *fading; /* a leader that loses its peers, one after the other */
    uint64_t rotten;            /* entries that a disk corrupted */
    uint64_t copies;            /* masters that were copied */
} master_faults_t;

void master_faults_begin (simulation_t *self);
/*  Reports a moment at which a failure of this leader is most dangerous; a strike may follow. */
void master_faults_tempt (simulation_t *self, simulated_master_t *leader);
/*  Returns whether a strike must happen now. A simulator_predicate_fn. */
bool master_faults_due (simulator_t *sim, void *context);
/*  Injects the faults whose time has come. Returns the virtual time until the next one, in ns. */
int64_t master_faults_next (simulation_t *self);
void master_faults_end (simulation_t *self);
/*  Returns the newest configuration that a running master knows, or NULL if no master runs. */
const raft_conf_state_t *master_faults_conf (const simulation_t *self);
/*  Returns whether the master is a voter or a learner. */
bool raft_conf_has (const raft_conf_state_t *conf, const record_key_t *master);

/*  ---- the simulation ----------------------------------------------------------------------- */

struct simulation {
    simulation_options_t options;
    const scenario_t *scenario;
    void *clients; /* owned by the scenario */
    simulator_t *sim;
    random_t random;
    /* How often to take snapshots, how many entries to keep after one, and the transfer rate. */
    uint64_t snapshot_entries, snapshot_window, snapshot_bytes_per_second;
    size_t message_bytes_max; /* for the elections */
    unsigned master_count;    /* the first options.masters of them are the initial ones */
    record_key_t keys[ALL_MASTERS_MAX];
    master_t records[ALL_MASTERS_MAX];
    simulated_master_t masters[ALL_MASTERS_MAX];
    simulated_master_t copy; /* a copy of one of them; it is never checked */
    uint64_t boots;
    raft_checks_t checks;
    master_faults_t faults;
    bool calm;          /* the faults have ended */
    int64_t settled_ns; /* since when all masters follow one leader; 0: they don't */
    bool failed;        /* an invariant is broken: see error */
    nexus_error_t error;
};

/*  Reports a broken invariant: the simulation ends after this step. Only the first report
    counts. */
void simulation_fail (simulation_t *self, const char *format, ...)
    __attribute__ ((format (printf, 2, 3)));
/*  Draws a key. */
record_key_t simulation_new_key (simulation_t *self);
/*  Returns the state of a master's election, or NULL if it does not run. */
const election_t *simulation_election (const simulation_t *self, unsigned master);
/*  Sets the error that ended the simulation, and its step. Returns -1. */
int simulation_error (const simulation_t *self, nexus_error_t *error);

/*  Ends the faults. Returns -1 if the cluster does not recover, or does not stay stable. In
    recovery.c. */
int simulation_recover (simulation_t *self, nexus_error_t *error);
