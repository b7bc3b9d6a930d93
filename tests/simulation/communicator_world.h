/*  communicator_world - ranks with real communicators, and workers with real forwarders, in the
    simulator. The test plays the programs and the masters. */
#pragma once

#include "actors/collective/communicator.h"
#include "actors/collective/p2p/forwarder.h"
#include "runtime/random.h"
#include "runtime/simulator/simulator.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>

#include <cmocka.h>

enum { RANKS_MAX = 24, WORKERS_MAX = 6 };

/*  Stands for the program, the contributor and the lane. */
typedef struct {
    uint64_t handle; /* of the last communicator */
    bool answered;
    char waits_for[300];
} bystander_t;

/*  Rank i is node i, and the workers follow. */
typedef struct {
    simulator_t *sim;
    size_t ranks, workers;
    size_t hosts[RANKS_MAX];
    group_member_t members[RANKS_MAX];
    group_host_t host_records[WORKERS_MAX];
    group_view_t view;
    communicator_args_t args[RANKS_MAX];
    contributor_shared_t shared[RANKS_MAX];
    forwarder_args_t forwarder;
    uint64_t left[WORKERS_MAX], entered[WORKERS_MAX]; /* bytes between workers */
} world_t;

typedef struct {
    comm_call_t call;
    bool ended;
} call_t;

static void bystander_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)ctx;
    bystander_t *self = state;
    const communicator_opened_t *opened = message_body (message, communicator_opened);
    const exchange_progress_t *progress = message_body (message, exchange_progress);
    self->answered |= message->flags & MESSAGE_REPLY;
    if (opened)
        self->handle = opened->handle;
    if (progress)
        snprintf (self->waits_for, sizeof (self->waits_for), "%s", progress->waits_for);
}

static const behaviour_t bystander_behaviour = {
    .name = "bystander", .state_size = sizeof (bystander_t), .receive = bystander_receive};

static record_key_t make_key (size_t node)
{
    return (record_key_t){{(uint8_t)(node + 1)}};
}

static void spawn (world_t *world, size_t node, const behaviour_t *behaviour, const char *name,
                   const void *args)
{
    nexus_error_t error;
    const child_t child = {.behaviour = behaviour, .name = name, .args = args};
    assert_int_equal (simulator_spawn (world->sim, (unsigned)node, &child, &error), 0);
}

static void tell (world_t *world, size_t node, const char *actor, const record_t *kind,
                  const void *body)
{
    const address_t to = address_local (actor, 0), from = address_local ("program", 0);
    message_t *message = message_new (kind, body, NULL, &to, &from);
    simulator_inject (world->sim, (unsigned)node, ROLE_LOCAL, &message);
}

static void run_for (world_t *world, int64_t ms)
{
    if (simulator_run (world->sim, MS_TO_NS (ms), 0, NULL, NULL) == SIMULATOR_FAILED)
        fail_msg ("%s", simulator_error (world->sim));
}

static void publish_view (world_t *world)
{
    world->view.version++;
    for (size_t node = 0; node < world->ranks + world->workers; node++)
        if (node >= world->ranks)
            tell (world, node, "forwarder", &shard_orders_record,
                  &(shard_orders_t){.groups = {&world->view, 1}});
        else if (simulator_is_up (world->sim, (unsigned)node))
            tell (world, node, P2P_ACTOR, &group_view_record, &world->view);
}

static void count_bytes (simulator_t *sim, void *context, unsigned node, bool received,
                         const message_t *message)
{
    (void)sim;
    world_t *world = context;
    const size_t to = (size_t)message->to.node.bytes[0] - 1 - world->ranks;
    if (received || node >= world->ranks || !message->payload || to >= world->workers ||
        to == world->hosts[node])
        return;
    world->left[world->hosts[node]] += message->payload->size;
    world->entered[to] += message->payload->size;
}

static uint64_t open_comm (world_t *world, size_t rank, const char *name, const int64_t *ranks,
                           size_t count);

/*  placement has a digit for each rank: its worker. */
static world_t *world_new (uint64_t seed, const char *placement)
{
    world_t *world = memory_new (sizeof (*world));
    world->sim = simulator_new (seed, simulator_profile ("calm"));
    world->ranks = strlen (placement);
    for (size_t rank = 0; rank < world->ranks; rank++) {
        const size_t host = world->hosts[rank] = (size_t)(placement[rank] - '0');
        world->workers = host < world->workers ? world->workers : host + 1;
        world->members[rank] = (group_member_t){
            .rank = rank, .key = make_key (rank), .node = make_key (world->ranks + host)};
        world->args[rank] = (communicator_args_t){
            .p2p = {.job_id = "job", .rank = rank, .agent = world->members[rank].node},
            .world = world->ranks,
            .shared = &world->shared[rank]};
    }
    for (size_t node = 0; node < world->ranks + world->workers; node++) {
        const bool is_rank = node < world->ranks;
        char name[32];
        snprintf (name, sizeof (name), "n%zu", node);
        simulator_add_node (world->sim, &(simulator_node_t){name, make_key (node),
                                                            is_rank ? ROLE_TASK : ROLE_WORKER});
        spawn (world, node, &bystander_behaviour, "lane", NULL);
        if (is_rank) {
            spawn (world, node, &bystander_behaviour, "contributor", NULL);
            spawn (world, node, &communicator_behaviour, P2P_ACTOR, &world->args[node]);
        } else {
            spawn (world, node, &forwarder_behaviour, "forwarder", &world->forwarder);
            world->host_records[node - world->ranks] = (group_host_t){
                make_key (node), "site", "tcp://worker:1"};
        }
    }
    world->view = (group_view_t){.job_id = "job",
                                 .epoch = 1,
                                 .complete = true,
                                 .members = {world->members, world->ranks},
                                 .hosts = {world->host_records, world->workers}};
    record_init (&aggregation_record, &world->view.aggregation);
    simulator_watch (world->sim, count_bytes, world);
    publish_view (world);
    /*  A rank receives parcels once it has a communicator. */
    for (size_t rank = 0; world->ranks > 1 && rank < world->ranks; rank++)
        open_comm (world, rank, "first", (int64_t[]){(int64_t)rank, rank ? 0 : 1}, 2);
    run_for (world, 10);
    return world;
}

static void world_destroy (world_t **world_p)
{
    simulator_destroy (&(*world_p)->sim);
    free (*world_p);
    *world_p = NULL;
}

static bystander_t *bystander_of (world_t *world, size_t rank)
{
    return simulator_state (world->sim, (unsigned)rank, "contributor", 0);
}

static bool is_set (simulator_t *sim, void *flag)
{
    (void)sim;
    return *(const bool *)flag;
}

static void run_until (world_t *world, bool *flag, int64_t ms)
{
    if (simulator_run (world->sim, MS_TO_NS (ms), 0, is_set, flag) != SIMULATOR_REACHED)
        fail_msg ("seed %llu: no end after %lld ms",
                  (unsigned long long)simulator_seed (world->sim), (long long)ms);
}

static bystander_t *begin_to_ask (world_t *world, size_t rank, const record_t *kind,
                                  const void *body)
{
    const address_t to = address_local (P2P_ACTOR, 0);
    bystander_t *bystander = bystander_of (world, rank);
    bystander->answered = false;
    context_request (simulator_context (world->sim, (unsigned)rank, "contributor", 0), &to, kind,
                     body, 600000);
    return bystander;
}

static uint64_t ask (world_t *world, size_t rank, const record_t *kind, const void *body)
{
    bystander_t *bystander = begin_to_ask (world, rank, kind, body);
    run_until (world, &bystander->answered, 600000);
    return bystander->handle;
}

static uint64_t open_comm (world_t *world, size_t rank, const char *name, const int64_t *ranks,
                           size_t count)
{
    return ask (world, rank, &communicator_open_record,
                &(communicator_open_t){name, {(int64_t *)ranks, count}});
}

static void note_end (comm_call_t *call, context_t *ctx)
{
    (void)ctx;
    ((call_t *)call)->ended = true;
}

static void start_call (world_t *world, size_t rank, uint64_t handle, call_t *call)
{
    call->call.ended = note_end;
    call->ended = false;
    tell (world, rank, P2P_ACTOR, &communicator_call_record,
          &(communicator_call_t){handle, (uintptr_t)call});
}

/*  The rank's process ends with success. */
static void end_rank (world_t *world, size_t rank)
{
    ask (world, rank, &communicator_leave_record, &(communicator_leave_t){0});
    simulator_crash (world->sim, (unsigned)rank);
    world->members[rank].key = (record_key_t){{0}};
    world->members[rank].done = true;
    publish_view (world);
}
