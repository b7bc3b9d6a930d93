/*  simulator_private - what the simulator's files share

    simulator.c   setup, running, the trace
    actor.c       actors: their contexts, mailboxes and turns
    network.c     messages between nodes
    faults.c      crashes, pauses, partitions, clocks: by hand and seeded
    copy.c        a node whose machine is copied while it runs
    profile.c     how many faults there are
*/
#pragma once

#include "runtime/array.h"
#include "runtime/claim.h"
#include "runtime/dead_letter.h"
#include "runtime/key_table.h"
#include "runtime/simulator/simulator.h"
#include "runtime/pending.h"
#include "runtime/random.h"
#include "runtime/timers.h"

enum { TURN_MAX = 1024, ACTOR_BUCKETS = 1024, CONTROL_COUNT_MAX = 1 << 20, DEPTH_MAX = 64 };

typedef struct sim_actor sim_actor_t;
typedef struct sim_link sim_link_t;

/*  An actor that must be notified when another one on the same node ends. The serial distinguishes
    it from a later actor with the same name. */
typedef struct {
    address_t address;
    uint64_t serial;
} sim_watcher_t;

typedef struct {
    message_t *first, **last;
    size_t count, bytes;
} sim_queue_t;

/*  Tags of timers (timers.h). An actor owns its timers; the simulator owns all others. */
typedef enum {
    EVENT_TIMER,    /* of an actor */
    EVENT_DEADLINE, /* of a request; data is its correlation */
    EVENT_ARRIVAL,  /* data points to a sim_arrival_t */
    EVENT_BOOT,     /* data is the node */
    EVENT_RESUME,   /* data is the node */
    EVENT_HEAL,     /* data is the partition's number */
    EVENT_FAULT,    /* the next fault; data is its type */
    EVENT_COPY      /* a step of a copied node; data is its number */
} sim_event_t;

/*  A message in flight between two nodes. */
typedef struct {
    unsigned from, to;
    sim_link_t *link;
    uint64_t copy;  /* number of the copied node at that time */
    unsigned boots; /* of the sender at that time */
    message_t *message;
} sim_arrival_t;

/*  A timer or deadline that has expired and waits for its actor's turn. */
typedef struct {
    uint64_t id, data;
    bool deadline;
} sim_due_t;

struct sim_actor {
    context_t context; /* first: a context_t is its actor */
    simulator_t *sim;
    unsigned node;
    uint64_t serial;
    unsigned depth;
    child_t child;
    void *state;
    random_t random;
    sim_actor_t *parent, *first_child, *last_child, *next, *previous; /* siblings, by age */
    sim_actor_t *bucket_next;
    sim_queue_t control, data;
    timer_list_t timers; /* pending timers and deadlines */
    ARRAY (sim_due_t) due;
    ARRAY (sim_watcher_t) watchers;
    bool started;
    bool ready;      /* waits for its turn, or has it now */
    bool stop_asked; /* by its parent */
    bool end_asked;  /* by itself: done, or failed with error */
    bool ending, failed;
    bool mute; /* crashed: its actions have no effect */
    nexus_error_t error;
};

typedef struct {
    char name[32];
    simulator_t *sim;
    record_key_t key;
    role_t role;
    unsigned site;
    simulator_boot_fn *boot;
    void *boot_context;
    bool up, paused;
    bool held; /* down until simulator_restart */
    unsigned boots;
    int64_t clock_ns; /* this node's monotonic clock is ahead by this, */
    double drift;     /* gains this much in each unit of time, */
    int64_t skew_ms;  /* and its wall clock is ahead by this */
    sim_actor_t *first_root, *last_root;
    sim_disk_t *disk;
    metrics_t *metrics;
    log_t *log;
} sim_node_t;

struct sim_link {
    double delay_ms;
    int64_t clogged_until;
    int64_t last_arrival;
    unsigned in_flight;
    unsigned cuts; /* number of partitions that cut it */
    bool known;    /* delay_ms has been drawn */
};

/*  A seeded partition, until it heals. */
typedef struct {
    uint64_t id, from, to;
    bool one_way;
} sim_partition_t;

enum { PARTITIONS_MAX = 16 };

/*  Which of two processes with one key a node has accepted. */
typedef struct {
    int holder; /* 0: the original, 1: the copy */
    bool open;  /* its connection is open */
    bool up;
    bool stolen; /* the copy has replaced a working connection of the original: only by a bug */
    unsigned boots;
    int64_t heard_ns;
    int64_t ready_ns[2]; /* when each process says hello; 0: it can't connect */
} sim_copy_peer_t;

typedef struct {
    bool exists, runs;
    bool serves;       /* it is active */
    bool earlier;      /* other nodes know a later process of its original's machine */
    unsigned boots;    /* of the original, when it was copied */
    unsigned node;     /* the number of the copy's node, */
    unsigned original; /* and of its original */
    uint64_t number;
    claim_t claims[2];
    claim_wait_t wait;
    sim_copy_peer_t peers[SIMULATOR_NODES_MAX];
    /*  What each node has on disk: the last boot of each other node that it had contact with. */
    unsigned heard[SIMULATOR_NODES_MAX][SIMULATOR_NODES_MAX];
} sim_copy_t;

struct simulator {
    uint64_t seed;
    double settings[SIMULATOR_SETTING_COUNT];
    int64_t now;
    uint64_t steps, digest, serial;
    random_t network, faults, schedule;
    timers_t *timers;
    timer_list_t events; /* owned by the simulator */
    pending_t *pending;
    sim_node_t *nodes;
    unsigned node_count, node_room;
    key_table_t by_key; /* the nodes */
    sim_link_t *links;  /* [from * node_room + to] */
    sim_actor_t *buckets[ACTOR_BUCKETS];
    sim_actor_t **ready; /* a ring buffer */
    size_t ready_first, ready_count, ready_capacity;
    uint64_t refusals;    /* memory_refusals () when it began */
    sim_actor_t *running; /* the actor whose callback runs now */
    sim_partition_t partitions[PARTITIONS_MAX];
    unsigned partition_count;
    sim_copy_t copy;
    uint64_t partition_id;
    bool calm, faults_planned;
    uint64_t dead[DEAD_LETTER_REASONS];
    const simulator_outside_t *outside;
    void *outside_context;
    simulator_observer_fn *observer;
    void *observer_context;
    simulator_watcher_fn *watcher;
    void *watcher_context;
    unsigned last_node;
    address_t last_actor;
    FILE *trace;
    bool failed;
    nexus_error_t error;
    buffer_t scratch, text;
};

/*  ---- simulator.c ------------------------------------------------------- */

void sim_fail (simulator_t *self, const nexus_error_t *error);
/*  Mixes a value into the digest. */
static inline void sim_digest (simulator_t *self, uint64_t value)
{
    uint64_t z = (self->digest ^ value) * UINT64_C (0x9e3779b97f4a7c15);
    self->digest = z ^ z >> 29;
}
/*  Writes a line to the trace: what happened on that node to that actor (may be NULL). */
void sim_trace (simulator_t *self, unsigned node, const address_t *actor, const char *event,
                const char *format, ...) __attribute__ ((format (printf, 5, 6)));
void sim_trace_message (simulator_t *self, unsigned node, const char *event,
                        const message_t *message, const char *note);
static inline sim_link_t *sim_link (simulator_t *self, unsigned from, unsigned to)
{
    return &self->links[(size_t)from * self->node_room + to];
}
/*  Returns a node's number, or -1. */
int sim_find_node (const simulator_t *self, const record_key_t *key);
void sim_boot (simulator_t *self, unsigned node);
/*  Schedules one of the simulator's own events. */
void sim_schedule (simulator_t *self, int64_t delay_ns, sim_event_t event, uint64_t data);
/*  Return a node's monotonic clock, and the virtual time until that clock has advanced by
    delay_ns. */
static inline int64_t sim_node_now (const simulator_t *self, unsigned node)
{
    const sim_node_t *home = &self->nodes[node];
    return self->now + home->clock_ns + (int64_t)((double)self->now * home->drift);
}
static inline int64_t sim_node_delay (const simulator_t *self, unsigned node, int64_t delay_ns)
{
    double drift = self->nodes[node].drift;
    return drift == 0 ? delay_ns : (int64_t)((double)delay_ns / (1 + drift)) + 1;
}
/*  Returns true with this chance (0 to 1). */
static inline bool sim_chance (random_t *random, double chance)
{
    return chance > 0 && random_real (random) < chance;
}
static inline int64_t sim_ms (double ms)
{
    return (int64_t)(ms * 1e6);
}

/*  ---- actor.c ----------------------------------------------------------- */

sim_actor_t *sim_actor_find (const simulator_t *self, unsigned node, const char *name,
                             uint64_t instance);
int sim_actor_spawn (simulator_t *self, unsigned node, sim_actor_t *parent, const child_t *child,
                     nexus_error_t *error);
void sim_actor_turn (sim_actor_t *actor);
/*  Schedules a turn for the actor. */
void sim_actor_wake (sim_actor_t *actor);
/*  Ends all actors of a node. mute: as a crash does. */
void sim_actors_end (simulator_t *self, unsigned node, bool mute);
/*  Stops the turns of a node's actors while it is paused. */
void sim_actors_pause (simulator_t *self, unsigned node);
void sim_actors_resume (simulator_t *self, unsigned node);
/*  Notes that a timer or a deadline has expired. */
void sim_actor_expire (simulator_t *self, const timer_entry_t *entry);
/*  Puts a message into a local actor's mailbox, or makes it a dead letter. */
void sim_deliver (simulator_t *self, unsigned node, message_t **message_p);
/*  Counts a dead letter. If it is a request, its sender gets a failure. */
void sim_dead_letter (simulator_t *self, unsigned node, message_t **message_p,
                      dead_letter_reason_t reason);

/*  ---- network.c --------------------------------------------------------- */

void sim_network_send (simulator_t *self, unsigned from, message_t **message_p);
/*  Takes ownership of the arrival. */
void sim_network_arrive (simulator_t *self, sim_arrival_t *arrival);
/*  ---- copy.c ------------------------------------------------------------ */

void sim_copy_step (simulator_t *self, uint64_t number);
void sim_copy_end (simulator_t *self);
/*  Called when a node crashes or is paused. */
void sim_copy_original_silent (simulator_t *self, unsigned node);
/*  Notes that a node has received a message from another one, and how often that one had booted
    when it sent it. */
void sim_copy_heard (simulator_t *self, unsigned node, unsigned from, unsigned boots);
/*  Returns the node that gets a message for this node's key: the original or its copy. */
unsigned sim_copy_route (const simulator_t *self, unsigned from, unsigned to);
/*  Returns whether a message between these nodes is delivered: neither may be a process that was
    not accepted. */
bool sim_copy_is_heard (const simulator_t *self, unsigned from, unsigned to);

/*  ---- faults.c ---------------------------------------------------------- */

void sim_faults_plan (simulator_t *self);
void sim_faults_event (simulator_t *self, const timer_entry_t *event);
/*  Ends a node's process because a root actor has failed, and restarts it later. */
void sim_node_exit (simulator_t *self, unsigned node);
