/*  simulator - runs a whole cluster in one thread over virtual time

    Runs the same behaviours as the host (host.h), without changes: nodes, their actors and
    supervision trees. A seeded network delays, loses, duplicates and reorders messages, clogs links
    and partitions the cluster. Crashes, pauses, clocks and disks (disk.h) are seeded as well. Equal
    seeds, profiles and calls give byte-identical traces.

    The same as in production:
    - A turn delivers all waiting messages and timers (at most 1,024), then calls end_turn.
    - Local messages arrive in order, and never within the sender's callback.
    - Messages between nodes are encoded and decoded, so nodes share no memory.
    - from.node and role are what the link has authenticated, not what the message contains.
    - Requests fail at their deadline; late replies are dead letters.
    - Children, watches and downs.

    Different from production: callbacks take no virtual time. There are no threads (child_t's
    thread is ignored). context_poll asserts: tests replace an I/O actor with a fake behaviour.

        simulator_t *sim = simulator_new (seed, simulator_profile ("swarm"));
        for (unsigned i = 0; i < 3; i++)
            simulator_add_node (sim, &nodes[i]);
        simulator_observe (sim, check_invariants, &cluster);
        if (simulator_run (sim, MS_TO_NS (60000), 0, NULL, NULL) == SIMULATOR_FAILED)
            fail_msg ("%s", simulator_error (sim));
        simulator_stop_faults (sim, 0);
        if (simulator_run (sim, MS_TO_NS (60000), 0, has_leader, &cluster) != SIMULATOR_REACHED)
            fail_msg ("seed %llu: no leader after healing", seed);
        simulator_destroy (&sim);

    In a crash, the simulator calls an actor's stop so that it frees its memory. What the actor does
    through its context then has no effect.

    Not thread-safe; a process may have several simulators.
*/
#pragma once

#include "runtime/behaviour.h"
#include "runtime/simulator/disk.h"

#include <stdio.h>

typedef struct simulator simulator_t;

enum { SIMULATOR_NODES_MAX = 64 };

/*  ---- profiles ---------------------------------------------------------- */

/*  Values that each simulation draws from its seed. Intervals are means of exponential
    distributions; an interval of 0 means never. */
/* clang-format off */
#define SIMULATOR_SETTINGS(S)                                                                      \
    S (LOSS,               "loss",               "share of messages between nodes that are lost")  \
    S (DUPLICATION,        "duplication",        "share that arrives twice")                       \
    S (REORDER,            "reorder",            "share that may overtake earlier ones")           \
    S (DELAY_MS,           "delay_ms",           "one way; drawn for each link")                   \
    S (JITTER_MS,          "jitter_ms",          "added to a message's delay, from 0 to this")     \
    S (QUEUE,              "queue",              "messages in flight on a link; more are lost")    \
    S (CLOG_INTERVAL_MS,   "clog_interval_ms",   "between clogs of a link, in the whole cluster")  \
    S (CLOG_MS,            "clog_ms",            "how long a clogged link delivers nothing")       \
    S (PARTITION_INTERVAL_MS, "partition_interval_ms", "between partitions")                       \
    S (PARTITION_MS,       "partition_ms",       "how long a partition lasts")                     \
    S (CRASH_INTERVAL_MS,  "crash_interval_ms",  "between crashes, of one node or of half of them") \
    S (RESTART_MS,         "restart_ms",         "from a crash, or a root actor's failure, to the next boot; of a quarter 1 to 50") \
    S (DOWN,               "down",               "share of the nodes that may be down at once; one always may") \
    S (PAUSE_INTERVAL_MS,  "pause_interval_ms",  "between pauses of a node (a stopped process, a sleeping laptop)") \
    S (PAUSE_MS,           "pause_ms",           "how long a pause lasts")                         \
    S (SKEW_MS,            "skew_ms",            "a node's wall clock is off by up to this")       \
    S (JUMP_INTERVAL_MS,   "jump_interval_ms",   "between jumps of a wall clock")                  \
    S (JUMP_MS,            "jump_ms",            "a jump is up to this, either way")               \
    S (FLUSH_MS,           "flush_ms",           "a disk's flush takes this; drawn for each flush") \
    S (STALL,              "stall",              "share of flushes that take a hundred times as long") \
    S (UNSYNCED_LOST,      "unsynced_lost",      "share of unsynced commits that a crash loses (with all later ones)") \
    S (TEAR,               "tear",               "share of crashes that tear the first lost commit's last write") \
    S (SHUFFLE,            "shuffle",            "share of turns that go to a random actor of those that wait") \
    S (WRITE_FAULT,        "write_fault",        "share of commits to a disk that fail")              \
    S (CLOCK_RATE,         "clock_rate",         "a node's clocks run fast or slow by up to this share") \
    S (ROT_INTERVAL_MS,    "rot_interval_ms",    "between flipped bits on a disk; for worlds that say where") \
    S (WIPE_INTERVAL_MS,   "wipe_interval_ms",   "between disks that are lost for good; likewise")    \
    S (CHANGE_INTERVAL_MS, "change_interval_ms", "between changes of who takes part; likewise")       \
    S (TRANSFER_INTERVAL_MS, "transfer_interval_ms", "between transfers of leadership; likewise")     \
    S (FULL_INTERVAL_MS,   "full_interval_ms",   "between disks that are nearly full for a while; likewise") \
    S (STRIKE,             "strike",             "share of a leader's elections and commits that are followed by its crash or isolation") \
    S (COPY_INTERVAL_MS,   "copy_interval_ms",   "between nodes that are copied with their disk, and started beside the original; likewise")
/* clang-format on */

#define SIMULATOR_SETTING_ID(id, name, doc) SIMULATOR_##id,
typedef enum {
    SIMULATOR_SETTINGS (SIMULATOR_SETTING_ID) SIMULATOR_SETTING_COUNT
} simulator_setting_t;

typedef struct {
    const char *name;
    struct {
        double min, max;
        double off; /* chance that a simulation does not have it (0) */
    } settings[SIMULATOR_SETTING_COUNT];
} simulator_profile_t;

/*  Returns a profile, or NULL if it does not exist. "calm": nothing fails, 1 ms. "lan": 0.1 to 1
    ms, rare crashes. "wan": 30 to 100 ms, clogs, partitions, crashes. "swarm": all faults, from
    none to many. */
const simulator_profile_t *simulator_profile (const char *name);

/*  ---- setup ------------------------------------------------------------- */

simulator_t *simulator_new (uint64_t seed, const simulator_profile_t *profile);
/*  Stops all actors (as a crash does) and frees everything. */
void simulator_destroy (simulator_t **self_p);

/*  Return and set a value of this simulation. A new value affects only later events. */
double simulator_setting (const simulator_t *self, simulator_setting_t setting);
void simulator_set (simulator_t *self, simulator_setting_t setting, double value);

/*  Starts a node's actors with simulator_spawn. Called in the first run and after each crash. If it
    returns -1, the simulation fails. */
typedef int (simulator_boot_fn) (simulator_t *sim, unsigned node, void *context,
                                 nexus_error_t *error);

typedef struct {
    const char *name; /* for traces; copied */
    record_key_t key;
    role_t role;             /* as authenticated by the links of other nodes */
    simulator_boot_fn *boot; /* NULL: only actors spawned by hand; no restart after a crash */
    void *context;
    unsigned site; /* links within a site have the delay of a LAN; 0: none */
} simulator_node_t;

/*  Raises the limit of nodes, before the first one is added. Sets of nodes are bit masks, so such a
    simulation can have neither partitions, nor seeded faults, nor copies. */
void simulator_reserve (simulator_t *self, unsigned nodes);
/*  Returns the node's number: 0, 1, 2 ... The limit is SIMULATOR_NODES_MAX. */
unsigned simulator_add_node (simulator_t *self, const simulator_node_t *node);

/*  Starts a root actor. child->args must outlive it. If a root actor fails, its node goes down (as
    a process does) and boots again later. */
int simulator_spawn (simulator_t *self, unsigned node, const child_t *child, nexus_error_t *error);
/*  Asks an actor to stop, as its parent does. Does nothing if the actor does not run. */
void simulator_stop (simulator_t *self, unsigned node, const char *actor, uint64_t instance);

/*  ---- faults by hand ---------------------------------------------------- */

/*  Sets of nodes are bit masks. */
#define SIMULATOR_NODE(node) (UINT64_C (1) << (node))
#define SIMULATOR_ALL        UINT64_MAX

/*  Crashes a node: it loses all actors, mailboxes, timers and unsynced writes, and stays down until
    simulator_restart. Does nothing if the node is down. */
void simulator_crash (simulator_t *self, unsigned node);
void simulator_restart (simulator_t *self, unsigned node);
bool simulator_is_up (const simulator_t *self, unsigned node);
/*  Pauses a node: it does nothing, and messages wait in its mailboxes. */
void simulator_pause (simulator_t *self, unsigned node);
void simulator_resume (simulator_t *self, unsigned node);
/*  Cuts the links from every node of one set to every node of the other, in both directions unless
    one_way. Further cuts are added until simulator_heal removes all. */
void simulator_partition (simulator_t *self, uint64_t from, uint64_t to, bool one_way);
void simulator_heal (simulator_t *self);
/*  Returns when the last message in flight arrives. Links keep their order, so messages that were
    delayed by a clog also delay later ones after simulator_heal. */
int64_t simulator_backlog_end (const simulator_t *self);
/*  Stops deliveries on a link for that time. Messages sent meanwhile arrive afterwards. */
void simulator_clog (simulator_t *self, unsigned from, unsigned to, int64_t duration_ns);
void simulator_jump_clock (simulator_t *self, unsigned node, int64_t by_ms);

/*  Adds the node on which copied machines run; add it last. A copy is a running node's machine that
    was cloned and started next to it. boot starts the copy's actors, on a disk that the caller has
    copied. */
unsigned simulator_add_copy (simulator_t *self, simulator_boot_fn *boot, void *context);
/*  Starts a copy of that node, which must be up. The copy ends when other nodes reject it, or when
    its original is down or unreachable. */
void simulator_start_copy (simulator_t *self, unsigned original);
/*  Returns whether simulator_start_copy is possible now: only one copy runs at a time. */
bool simulator_can_copy (const simulator_t *self, unsigned original);
/*  Starts the last copy again, after its original has restarted and all masters have received
    messages from it. The copy runs until a node rejects it, whether the original runs or not. */
void simulator_return_copy (simulator_t *self);
bool simulator_can_return (const simulator_t *self, unsigned original);

/*  Ends all faults, to test liveness: heals links, resumes and restarts nodes. The network only
    delays messages. Nodes in leave_down stay down. */
void simulator_stop_faults (simulator_t *self, uint64_t leave_down);

/*  ---- running ----------------------------------------------------------- */

typedef enum {
    SIMULATOR_REACHED, /* the predicate holds */
    SIMULATOR_TIME,    /* the time has passed */
    SIMULATOR_STEPS,   /* the maximum of steps was reached */
    SIMULATOR_IDLE,    /* no further events; virtual time is at the end of the run */
    SIMULATOR_FAILED   /* an observer, a boot or the codec failed: see simulator_error */
} simulator_result_t;

typedef bool (simulator_predicate_fn) (simulator_t *sim, void *context);
/*  Returns -1 and an error if an invariant is broken. */
typedef int (simulator_observer_fn) (simulator_t *sim, void *context, nexus_error_t *error);

/*  Runs for duration_ns of virtual time, for at most `steps` turns (0: no limit), or until the
    predicate (may be NULL) returns true. It is called first and after every turn. */
simulator_result_t simulator_run (simulator_t *self, int64_t duration_ns, uint64_t steps,
                                  simulator_predicate_fn *until, void *context);
/*  Sets a function that is called after every turn. There is only one. */
void simulator_observe (simulator_t *self, simulator_observer_fn *observer, void *context);
/*  Return the node and the actor of the last turn. */
unsigned simulator_last_node (const simulator_t *self);
const address_t *simulator_last_actor (const simulator_t *self);
/*  Called with each message when an actor sends it (received is false) and when an actor receives
    it. There is only one. It can't report broken invariants; the observer does. */
typedef void (simulator_watcher_fn) (simulator_t *sim, void *context, unsigned node, bool received,
                                     const message_t *message);
void simulator_watch (simulator_t *self, simulator_watcher_fn *watcher, void *context);
/*  Returns the reason of a failure: "seed 7, step 1234, 12.345678 s: two leaders in term 4: m1,
    m3". */
const char *simulator_error (const simulator_t *self);

/*  Returns the ns since the simulation began; the nodes' clocks do not affect it. */
int64_t simulator_now (const simulator_t *self);
uint64_t simulator_steps (const simulator_t *self);
uint64_t simulator_seed (const simulator_t *self);
/*  Returns a hash of all events: equal histories have equal digests. */
uint64_t simulator_digest (const simulator_t *self);

/*  Writes a line for each event from now on; NULL stops that. Does not close the file. */
void simulator_trace (simulator_t *self, FILE *file);
/*  Writes the test's own line to the trace. */
void simulator_note (simulator_t *self, const char *format, ...)
    __attribute__ ((format (printf, 2, 3)));

/*  ---- inspection -------------------------------------------------------- */

/*  Returns a behaviour's state; NULL if that actor does not run. */
void *simulator_state (const simulator_t *self, unsigned node, const char *actor,
                       uint64_t instance);
/*  Returns its context, for tests that call a behaviour's functions. */
context_t *simulator_context (const simulator_t *self, unsigned node, const char *actor,
                              uint64_t instance);
/*  Returns a node's disk, which outlives crashes. */
sim_disk_t *simulator_disk (simulator_t *self, unsigned node);
metrics_t *simulator_metrics (const simulator_t *self, unsigned node);
const record_key_t *simulator_key (const simulator_t *self, unsigned node);
/*  Returns the number of dead letters with that reason ("no_actor", "overflow", "late", "link_full"
    ...); NULL: of all. */
uint64_t simulator_dead_letters (const simulator_t *self, const char *reason);

/*  ---- outside the simulation -------------------------------------------- */

/*  Puts a message from outside the simulation (a client, a test) into the mailbox of a node's
    actor. If from.node is zero, the role is ROLE_LOCAL. Takes ownership of the message; the caller
    has set its to, from, flags and correlation. */
void simulator_inject (simulator_t *self, unsigned node, role_t role, message_t **message_p);

/*  Callbacks for everything that has no receiver in the simulation. Any may be NULL. */
typedef struct {
    /*  A message for an actor or a node that does not exist. Return true if it was handled;
        otherwise it is a dead letter. Call message_retain to keep the message. */
    bool (*message) (void *context, unsigned node, message_t *message);
    /*  Called instead of starting the child. */
    int (*spawn) (void *context, unsigned node, const child_t *child, nexus_error_t *error);
    /*  A child or a watched actor that does not exist. Return true if it was handled. */
    bool (*stop_child) (void *context, unsigned node, const address_t *child);
    bool (*watch) (void *context, unsigned node, const address_t *actor);
    /*  The root actor has ended by itself; error is NULL if it did not fail. */
    void (*end) (void *context, unsigned node, const address_t *actor, const nexus_error_t *error);
} simulator_outside_t;

/*  Sets the callbacks. outside must outlive the simulator. */
void simulator_set_outside (simulator_t *self, const simulator_outside_t *outside, void *context);
