/*  merge_world - the workers and the control plane of an elastic job, for merge_test

    Workers run real aggregators, and ranks real contributors. The test plays the masters: it places
    ranks and shards, and sends each node the view after a delay of its own. */
#pragma once

#include "actors/aggregator/aggregator.h"
#include "actors/aggregator/contributor/contributor.h"
#include "actors/aggregator/shard/shard.h"
#include "actors/protocol/messages/release.h"
#include "runtime/simulator/simulator.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

enum { RANKS = 5, MIN_RANKS = 2, WORKERS = 4, COPIES_MAX = 4, CHUNK_BYTES = 4096 };
#define JOB_ID "sim-1"

typedef struct {
    bool runs; /* else it is vacant */
    uint64_t attempt;
    unsigned node, worker;
    record_key_t key;
    int64_t start_at; /* of a vacant one; INT64_MAX: never */
    int64_t tell_at;  /* 0: it has the view */
} rank_t;

typedef struct {
    unsigned node;
    record_key_t key;
    int64_t back_at; /* 0: it is up */
    int64_t tell_at;
} machine_t;

typedef struct {
    unsigned worker;
    uint64_t generation;
    uint64_t reported; /* the generation that its aggregator reports as ready */
    int64_t place_at;  /* 0: it has a worker */
    bool ready, preferred;
} placed_t;

typedef struct world world_t;
struct world {
    bool spills;           /* shards keep their arrays in files, however small they are */
    bool is_fixed;         /* the job is not elastic */
    bool has_sites;        /* the first two workers are in one, and the others in another */
    unsigned rank_workers; /* ranks run only on so many of the last workers; 0: on all */
    simulator_t *sim;
    uint64_t random;
    size_t parts, copies;
    int64_t view_ms; /* the longest delay of a view */
    /*  Spawns the actors of a rank's new process. */
    void (*start_process) (world_t *self, size_t rank);
    rank_t ranks[RANKS];
    machine_t workers[WORKERS];
    placed_t placed[COPIES_MAX];
    uint64_t epoch, version;
    unsigned nodes;
    uint64_t killed;                      /* nodes of ranks */
    int64_t thaw_at[SIMULATOR_NODES_MAX]; /* 0: the node is not frozen */
};

static uint64_t draw (world_t *self, uint64_t below)
{
    uint64_t z = (self->random += UINT64_C (0x9e3779b97f4a7c15));
    z = (z ^ (z >> 30)) * UINT64_C (0xbf58476d1ce4e5b9);
    z = (z ^ (z >> 27)) * UINT64_C (0x94d049bb133111eb);
    return (z ^ (z >> 31)) % below;
}

/*  Returns a time that is so many ms from now. */
static int64_t draw_time (world_t *self, int64_t from, int64_t to)
{
    return simulator_now (self->sim) +
           MS_TO_NS (from + (int64_t)draw (self, (uint64_t)(to - from + 1)));
}

static bool is_due (const world_t *self, int64_t at)
{
    return at && at <= simulator_now (self->sim);
}

/*  ---- views ---------------------------------------------------------------------------------- */

static void announce_view (world_t *self)
{
    self->epoch++;
    self->version++;
    for (size_t i = 0; i < RANKS; i++)
        self->ranks[i].tell_at = draw_time (self, 1, self->view_ms);
    for (size_t i = 0; i < WORKERS; i++)
        self->workers[i].tell_at = draw_time (self, 1, self->view_ms);
}

typedef struct {
    group_view_t view;
    group_member_t members[RANKS];
    group_shard_t shards[COPIES_MAX];
    group_host_t hosts[WORKERS];
} view_buffer_t;

static const placed_t *other_copy (const world_t *self, size_t shard)
{
    return &self->placed[(shard + self->parts) % self->copies];
}

static void make_view (const world_t *self, view_buffer_t *out)
{
    *out = (view_buffer_t){.view = {.job_id = JOB_ID,
                                    .epoch = self->epoch,
                                    .version = self->version,
                                    .complete = true,
                                    .aggregation = {.shards = self->parts,
                                                    .chunk_bytes = CHUNK_BYTES,
                                                    .quorum = self->is_fixed ? 0 : MIN_RANKS,
                                                    .learning_rate = 1},
                                    .members = {out->members, RANKS},
                                    .shards = {out->shards, self->copies},
                                    .hosts = {out->hosts, WORKERS},
                                    .min_ranks = self->is_fixed ? 0 : MIN_RANKS,
                                    .oldest_release = RELEASE}};
    for (size_t i = 0; i < WORKERS; i++)
        out->hosts[i] = (group_host_t){
            self->workers[i].key, self->has_sites && i >= 2 ? "home" : "hq", "tcp://127.0.0.1:1"};
    for (size_t i = 0; i < RANKS; i++) {
        const rank_t *rank = &self->ranks[i];
        out->members[i] = (group_member_t){.rank = i, .attempt = rank->attempt};
        if (rank->runs) {
            out->members[i].key = rank->key;
            out->members[i].node = self->workers[rank->worker].key;
        }
    }
    for (size_t i = 0; i < self->copies; i++) {
        const placed_t *placed = &self->placed[i];
        out->shards[i] = (group_shard_t){.index = i,
                                         .generation = placed->generation,
                                         .endpoint = "tcp://127.0.0.1:1",
                                         .ready = placed->ready,
                                         .preferred = placed->preferred};
        if (!placed->place_at)
            out->shards[i].node = self->workers[placed->worker].key;
        out->view.complete &= placed->ready || other_copy (self, i)->ready;
    }
}

static void inject (world_t *self, unsigned node, role_t role, const address_t *from,
                    const address_t *to, const record_t *kind, const void *body, payload_t *payload)
{
    message_t *message = message_new (kind, body, &payload, to, from);
    simulator_inject (self->sim, node, role, &message);
}

static void tell_worker (world_t *self, unsigned w, group_view_t *view)
{
    shard_order_t orders[COPIES_MAX];
    shard_orders_t all = {.shards = {orders, 0}, .groups = {view, 1}};
    address_t agent = address_local ("agent", 0), to = address_local ("aggregator", 0);
    for (size_t i = 0; i < self->copies; i++)
        if (!self->placed[i].place_at && self->placed[i].worker == w)
            orders[all.shards.count++] = (shard_order_t){JOB_ID, i, self->placed[i].generation};
    inject (self, self->workers[w].node, ROLE_LOCAL, &agent, &to, &shard_orders_record, &all, NULL);
}

static void send_views (world_t *self)
{
    view_buffer_t view;
    make_view (self, &view);
    for (size_t i = 0; i < RANKS; i++) {
        rank_t *rank = &self->ranks[i];
        if (!rank->runs || !is_due (self, rank->tell_at))
            continue;
        address_t agent = address_remote (&self->workers[rank->worker].key, "agent", 0);
        address_t to = address_local ("contributor", 0);
        inject (self, rank->node, ROLE_WORKER, &agent, &to, &group_view_record, &view.view, NULL);
        rank->tell_at = 0;
    }
    for (unsigned w = 0; w < WORKERS; w++) {
        if (self->workers[w].back_at || !is_due (self, self->workers[w].tell_at))
            continue;
        tell_worker (self, w, &view.view);
        self->workers[w].tell_at = 0;
    }
}

/*  ---- workers -------------------------------------------------------------------------------- */

/*  Stands for a worker's agent: notes which shards are ready. */
typedef struct {
    world_t *world;
} agent_t;

static int agent_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)ctx;
    (void)error;
    memcpy (state, args, sizeof (agent_t));
    return 0;
}

static void agent_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)ctx;
    const agent_t *self = state;
    const shard_states_t *states = message_body (message, shard_states);
    for (size_t i = 0; states && i < states->shards.count; i++) {
        const shard_state_t *shard = &states->shards.items[i];
        placed_t *placed = &self->world->placed[shard->index];
        if (shard->generation == placed->generation)
            placed->reported = shard->ready ? shard->generation : 0;
    }
}

static int boot_worker (simulator_t *sim, unsigned node, void *context, nexus_error_t *error)
{
    static const behaviour_t agent_behaviour = {.name = "agent",
                                                .state_size = sizeof (agent_t),
                                                .start = agent_start,
                                                .receive = agent_receive};
    static const aggregator_args_t args[] = {{.threads_max = 1},
                                             {.threads_max = 1, .host = {"/var/tmp"}}};
    const world_t *world = context;
    child_t agent = {
        .behaviour = &agent_behaviour, .name = "agent", .args = (const void *)&context};
    child_t child = {
        .behaviour = &aggregator_behaviour, .name = "aggregator", .args = &args[world->spills]};
    return simulator_spawn (sim, node, &agent, error) < 0
               ? -1
               : simulator_spawn (sim, node, &child, error);
}

static unsigned add_node (world_t *self, role_t role, record_key_t *ret_key)
{
    char name[16];
    bool is_worker = role == ROLE_WORKER;
    snprintf (name, sizeof (name), "%c%u", is_worker ? 'w' : 'r', self->nodes);
    *ret_key = (record_key_t){{1, (uint8_t)self->nodes++}};
    return simulator_add_node (
        self->sim, &(simulator_node_t){name, *ret_key, role, is_worker ? boot_worker : NULL, self});
}

/*  ---- faults --------------------------------------------------------------------------------- */

static void freeze (world_t *self, unsigned node, int64_t until)
{
    simulator_note (self->sim, "TEST freeze node %u", node);
    simulator_pause (self->sim, node);
    self->thaw_at[node] = until;
}

/*  The rank is vacant until a new process joins. The old one runs on, unless it is killed. */
static void lose_rank (world_t *self, size_t index, bool kills)
{
    rank_t *rank = &self->ranks[index];
    if (!rank->runs)
        return;
    simulator_note (self->sim, "TEST lose rank %zu", index);
    if (kills) {
        simulator_crash (self->sim, rank->node);
        self->killed |= SIMULATOR_NODE (rank->node);
        self->thaw_at[rank->node] = 0;
    }
    rank->runs = false;
    rank->start_at = draw_time (self, 100, 2500);
    announce_view (self);
}

typedef enum {
    WORKER_CRASHES,
    WORKER_RESTARTS, /* so soon that its shards keep their place and their generation */
    WORKER_FREEZES,  /* and continues with its old view when the masters have given it up */
    WORKER_FATES
} worker_fate_t;

static void lose_worker (world_t *self, unsigned w, worker_fate_t fate)
{
    machine_t *worker = &self->workers[w];
    if (worker->back_at)
        return;
    simulator_note (self->sim, "TEST lose worker %u, fate %d", w, (int)fate);
    worker->back_at = draw_time (self, 50, fate == WORKER_RESTARTS ? 200 : 3000);
    if (fate == WORKER_FREEZES)
        freeze (self, worker->node, draw_time (self, 1, 50));
    else
        simulator_crash (self->sim, worker->node);
    for (size_t i = 0; i < RANKS; i++)
        if (self->ranks[i].worker == w)
            lose_rank (self, i, fate != WORKER_FREEZES);
    for (size_t i = 0; i < self->copies; i++) {
        placed_t *placed = &self->placed[i];
        if (placed->worker != w || placed->place_at)
            continue;
        placed->reported = placed->ready = 0;
        if (fate != WORKER_RESTARTS)
            placed->place_at = draw_time (self, 50, 1000);
    }
    announce_view (self);
}

/*  Returns whether each part has a ready copy on another worker. */
static bool can_spare (const world_t *self, unsigned w)
{
    for (size_t i = 0; i < self->copies; i++)
        if (self->placed[i].worker == w &&
            (!other_copy (self, i)->ready || other_copy (self, i)->worker == w))
            return false;
    return true;
}

/*  ---- the masters ---------------------------------------------------------------------------- */

static bool is_usable (const world_t *self, unsigned w)
{
    return !self->workers[w].back_at;
}

static void place_shards (world_t *self)
{
    for (size_t i = 0; i < self->copies; i++) {
        placed_t *placed = &self->placed[i];
        const placed_t *other = other_copy (self, i);
        bool ready = !placed->place_at && placed->reported == placed->generation;
        if (placed->ready != ready)
            announce_view (self);
        placed->ready = ready;
        if (!is_due (self, placed->place_at))
            continue;
        unsigned w = (unsigned)draw (self, WORKERS);
        if (!is_usable (self, w) || (other != placed && other->worker == w))
            continue;
        *placed = (placed_t){.worker = w, .generation = placed->generation + 1};
        announce_view (self);
    }
}

static void place_ranks (world_t *self)
{
    for (size_t i = 0; i < RANKS; i++) {
        rank_t *rank = &self->ranks[i];
        if (rank->runs || !is_due (self, rank->start_at))
            continue;
        const unsigned choices = self->rank_workers ? self->rank_workers : WORKERS;
        rank->worker = WORKERS - choices + (unsigned)draw (self, choices);
        if (!is_usable (self, rank->worker))
            continue;
        rank->runs = true;
        rank->attempt++;
        rank->node = add_node (self, ROLE_TASK, &rank->key);
        self->start_process (self, i);
        announce_view (self);
    }
}

/*  Does what is due. */
static void world_mend (world_t *self)
{
    for (unsigned node = 0; node < self->nodes; node++)
        if (is_due (self, self->thaw_at[node])) {
            simulator_resume (self->sim, node);
            self->thaw_at[node] = 0;
        }
    for (unsigned w = 0; w < WORKERS; w++) {
        machine_t *worker = &self->workers[w];
        if (!is_due (self, worker->back_at))
            continue;
        if (!simulator_is_up (self->sim, worker->node))
            simulator_restart (self->sim, worker->node);
        worker->tell_at = worker->back_at;
        worker->back_at = 0;
    }
    place_shards (self);
    place_ranks (self);
    send_views (self);
}

/*  The caller has set the sizes. The first ranks start at once, and the others join. */
static void world_start (world_t *self, uint64_t seed, const char *profile)
{
    self->sim = simulator_new (seed, simulator_profile (profile));
    simulator_set (self->sim, SIMULATOR_CRASH_INTERVAL_MS, 0);
    simulator_set (self->sim, SIMULATOR_PAUSE_INTERVAL_MS, 0);
    if (simulator_setting (self->sim, SIMULATOR_LOSS) > 0.05)
        simulator_set (self->sim, SIMULATOR_LOSS, 0.05);
    if (getenv ("NEXUS_TRACE"))
        simulator_trace (self->sim, stderr);
    for (unsigned w = 0; w < WORKERS; w++)
        self->workers[w].node = add_node (self, ROLE_WORKER, &self->workers[w].key);
    for (size_t i = 0; i < self->copies; i++)
        self->placed[i] =
            (placed_t){.worker = (unsigned)(i % self->parts + i / self->parts), .generation = 1};
    for (size_t i = 0; i < RANKS; i++)
        self->ranks[i].start_at = i < MIN_RANKS ? 1 : draw_time (self, 1, 5000);
    announce_view (self);
}
