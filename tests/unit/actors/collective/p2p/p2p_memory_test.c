/*  p2p_memory_test - ranks and forwarders with shared memory, each in a runtime of its own

    The lanes are doubles, which hand messages to the other runtime and count their bytes. */
#include "actors/collective/p2p/forwarder.h"
#include "actors/collective/p2p/p2p.h"
#include "actors/protocol/messages/parcel.h"
#include "runtime/array.h"
#include "runtime/host.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <cmocka.h>

/*  Ranks 0 to 2 run on worker 0, and rank 2 has no shared memory. Rank 3 runs on worker 1. */
enum { RANKS = 4, NODES = RANKS + 2, LONG = 100000, WAIT_MS = 60000 };

#define ORDER(F)                                                    \
    F (UINT, ranks, _, .doc = "A bit for each receiver.")           \
    F (UINT, count, _, .doc = "Parcels.")                           \
    F (UINT, size, _, .doc = "Of each; 0: short and long in turn.") \
    F (BOOL, keep, _, .doc = "Keep what arrives from now on.")
RECORD_DECLARE (order, ORDER)
#define RECORD_SELF order_t
RECORD_DEFINE (order, 0, 0, "Check the parcels that are kept, and send.", ORDER)
#undef RECORD_SELF

typedef struct {
    record_key_t key;
    runtime_t *runtime;
    zactor_t *lane, *actor, *service;
    atomic_size_t messages, bytes; /* parcels that its lane has sent */

    forwarder_args_t forwarder;

    p2p_args_t args;
    p2p_t *p2p;
    bool keeps;
    ARRAY (payload_t *) kept;
    ARRAY (size_t) kept_offsets;
    uint64_t serial, last[RANKS];
    atomic_size_t received, lost, wrong;
    atomic_bool stopped; /* ThreadSanitizer does not see that zactor_destroy waits */
} node_t;

static node_t nodes[NODES];
static log_t *test_log;
static uint8_t pattern[P2P_DATA_MAX + 4096];
static group_member_t members[RANKS];
static group_host_t hosts[2];
static group_view_t view = {.job_id = "job", .members = {members, RANKS}, .hosts = {hosts, 2}};

static int start_actor (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)ctx, (void)error;
    *(node_t **)state = (node_t *)args;
    return 0;
}

static void lane_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)ctx;
    node_t *self = *(node_t **)state;
    if (record_key_is_zero (&message->to.node))
        return;
    const parcel_t *parcel = message_body (message, parcel);
    payload_t *data = message->payload ? payload_retain (message->payload) : NULL;
    self->messages += parcel && !parcel->probe;
    self->bytes += data ? data->size : 0;
    address_t to = address_local (message->to.actor, 0);
    address_t from = address_remote (&self->key, message->from.actor, 0);
    message_t *copy = message_new (message->kind, message->body, &data, &to, &from);
    copy->role = self < nodes + RANKS ? ROLE_TASK : ROLE_WORKER;
    runtime_send (nodes[message->to.node.bytes[0] - 1].runtime, &copy);
}

static const behaviour_t lane_behaviour = {
    .name = "lane", .state_size = sizeof (node_t *), .start = start_actor, .receive = lane_receive};

/*  ---- a rank --------------------------------------------------------------------------------- */

static void on_received (void *owner, context_t *ctx, size_t rank, const record_bytes_t *head,
                         payload_t *data)
{
    (void)ctx;
    node_t *self = owner;
    uint64_t serial;
    memcpy (&serial, head->data, sizeof (serial));
    self->wrong += serial <= self->last[rank] ||
                   (data && memcmp (data->data, pattern + serial % 4096, data->size) != 0);
    self->last[rank] = serial;
    if (self->keeps && data) {
        *array_add (&self->kept) = payload_retain (data);
        *array_add (&self->kept_offsets) = serial % 4096;
    }
    self->received++;
}

static void on_sent (void *owner, context_t *ctx, void *context)
{
    (void)owner, (void)ctx, (void)context;
}

static void on_lost (void *owner, context_t *ctx, size_t rank, const char *why)
{
    (void)ctx, (void)rank, (void)why;
    ((node_t *)owner)->lost++;
}

static void check_kept (node_t *self)
{
    for (size_t i = 0; i < self->kept.count; i++) {
        payload_t **data = &self->kept.items[i];
        self->wrong +=
            memcmp ((*data)->data, pattern + self->kept_offsets.items[i], (*data)->size) != 0;
        payload_release (data);
    }
    array_free (&self->kept);
    array_free (&self->kept_offsets);
}

static void rank_receive (void *state, context_t *ctx, const message_t *message)
{
    static const size_t sizes[] = {0, 4, 4096, 4097, LONG, 8, P2P_DATA_MAX};
    node_t *self = *(node_t **)state;
    const order_t *order = message_body (message, order);
    if (p2p_receive (self->p2p, ctx, message) || !order)
        return;
    size_t ranks[RANKS], count = 0;
    check_kept (self);
    self->keeps = order->keep;
    for (size_t rank = 0; rank < RANKS; rank++)
        if (order->ranks >> rank & 1 && rank != self->args.rank)
            ranks[count++] = rank;
    for (size_t i = 0; i < order->count; i++) {
        uint64_t serial = ++self->serial;
        p2p_send (self->p2p, ctx, ranks, count, &(record_bytes_t){(uint8_t *)&serial, 8},
                  pattern + serial % 4096, order->size ? order->size : sizes[i % 7], NULL);
    }
    context_reply (ctx, message, &done_record, &(done_t){p2p_is_delivered (self->p2p)});
}

static void rank_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    p2p_tick ((*(node_t **)state)->p2p, ctx);
    context_after (ctx, MS_TO_NS (P2P_TICK_MS), 0);
}

static void rank_end_turn (void *state, context_t *ctx)
{
    p2p_end_turn ((*(node_t **)state)->p2p, ctx);
}

static int rank_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    static const p2p_events_t events = {on_received, on_sent, on_lost};
    node_t *self = (node_t *)args;
    self->p2p = p2p_new (ctx, &self->args, &events, self);
    p2p_set_view (self->p2p, ctx, &view);
    p2p_start (self->p2p, ctx);
    context_after (ctx, MS_TO_NS (P2P_TICK_MS), 0);
    return start_actor (state, ctx, args, error);
}

static void rank_stop (void *state, context_t *ctx)
{
    node_t *self = *(node_t **)state;
    p2p_destroy (&self->p2p, ctx);
    check_kept (self);
    atomic_store (&self->stopped, true);
}

static const behaviour_t rank_behaviour = {.name = P2P_ACTOR,
                                           .state_size = sizeof (node_t *),
                                           .start = rank_start,
                                           .receive = rank_receive,
                                           .timer = rank_timer,
                                           .end_turn = rank_end_turn,
                                           .stop = rank_stop};

/*  ---- the cluster ---------------------------------------------------------------------------- */

static zactor_t *spawn (const node_t *node, const behaviour_t *behaviour, const void *args)
{
    nexus_error_t error;
    child_t child = {.behaviour = behaviour, .name = behaviour->name, .args = args};
    zactor_t *host = host_new (node->runtime, &child, &error);
    assert_non_null (host);
    return host;
}

static void tell_worker (const node_t *worker, group_view_t *group)
{
    address_t to = address_local (FORWARDER_ACTOR, 0), from = address_local ("test", 0);
    message_t *message = message_new (&shard_orders_record, &(shard_orders_t){.groups = {group, 1}},
                                      NULL, &to, &from);
    runtime_send (worker->runtime, &message);
}

static void start_rank (size_t rank)
{
    nexus_error_t error;
    memory_offer_t offer;
    node_t *self = &nodes[rank], *worker = &nodes[RANKS + rank / 3];
    self->args = (p2p_args_t){.job_id = "job", .rank = rank, .attempt = 1, .agent = worker->key};
    if (rank != 2) {
        assert_int_equal (
            shared_memory_offer (worker->forwarder.memory, &self->key, "job", &offer, &error), 0);
        self->args.memory = memory_client_new (&offer, &error);
        assert_non_null (self->args.memory);
    }
    self->actor = spawn (self, &rank_behaviour, self);
}

static void stop_rank (size_t rank)
{
    zactor_destroy (&nodes[rank].actor);
    if (atomic_exchange (&nodes[rank].stopped, false))
        memory_client_destroy (&nodes[rank].args.memory);
}

static int set_up (void **state)
{
    (void)state;
    nexus_error_t error;
    for (size_t i = 0; i < sizeof (pattern); i++)
        pattern[i] = (uint8_t)(i * 2654435761U >> 13);
    test_log = log_new (STDERR_FILENO, false, LOG_LEVEL_ERROR, "test");
    memset (nodes, 0, sizeof (nodes));
    for (size_t i = 0; i < NODES; i++) {
        nodes[i].key.bytes[0] = (uint8_t)(i + 1);
        runtime_config_t config = {.name = "node", .key = nodes[i].key, .log = test_log};
        nodes[i].runtime = runtime_new (&config, &error);
        runtime_route (nodes[i].runtime, true, "lane");
        nodes[i].lane = spawn (&nodes[i], &lane_behaviour, &nodes[i]);
    }
    for (size_t i = 0; i < RANKS; i++)
        members[i] = (group_member_t){
            .rank = i, .attempt = 1, .key = nodes[i].key, .node = nodes[RANKS + i / 3].key};
    for (size_t i = 0; i < 2; i++) {
        node_t *worker = &nodes[RANKS + i];
        hosts[i] = (group_host_t){
            .node = worker->key, .endpoint = "tcp://w:1"};
        worker->forwarder.memory = shared_memory_new ();
        worker->service = spawn (worker, &shared_memory_behaviour, worker->forwarder.memory);
        worker->actor = spawn (worker, &forwarder_behaviour, &worker->forwarder);
        tell_worker (worker, &view);
    }
    for (size_t i = 0; i < RANKS; i++)
        start_rank (i);
    return 0;
}

static int tear_down (void **state)
{
    (void)state;
    size_t wrong = 0;
    for (size_t i = 0; i < NODES; i++) {
        stop_rank (i);
        zactor_destroy (&nodes[i].service);
        zactor_destroy (&nodes[i].lane);
        wrong += nodes[i].wrong;
    }
    for (size_t i = 0; i < NODES; i++) {
        runtime_destroy (&nodes[i].runtime);
        shared_memory_destroy (&nodes[i].forwarder.memory);
    }
    log_destroy (&test_log);
    return wrong ? -1 : 0;
}

/*  Returns whether all parcels of the rank are delivered. */
static bool tell (size_t rank, order_t order)
{
    nexus_error_t error;
    address_t to = address_local (P2P_ACTOR, 0);
    message_t *reply =
        runtime_call (nodes[rank].runtime, &to, &order_record, &order, WAIT_MS, &error);
    assert_non_null (reply);
    bool is_delivered = ((const done_t *)reply->body)->value;
    message_release (&reply);
    return is_delivered;
}

static void wait_for (const atomic_size_t *counter, size_t value)
{
    for (int ms = 0; *counter < value && ms < WAIT_MS; ms++)
        zclock_sleep (1);
    assert_int_equal (*counter, value);
}

/*  Sends from rank 0 to rank 1 until a parcel needs no message. */
static void open_ring (void)
{
    size_t messages;
    do {
        size_t received = nodes[1].received;
        messages = nodes[0].messages;
        tell (0, (order_t){.ranks = 2, .count = 1, .size = 4});
        wait_for (&nodes[1].received, received + 1);
    } while (nodes[0].messages != messages);
    while (!tell (0, (order_t){0}))
        zclock_sleep (5);
    nodes[1].received = 0;
}

/*  ---- tests ---------------------------------------------------------------------------------- */

static void all_ranks_get_all_parcels_and_may_keep_them (void **state)
{
    (void)state;
    for (size_t i = 0; i < RANKS; i++)
        tell (i, (order_t){.ranks = 15, .count = 70, .keep = true});
    for (size_t i = 0; i < RANKS; i++)
        wait_for (&nodes[i].received, (size_t)3 * 70);
    assert_int_equal (nodes[3].messages, 70);
    assert_int_equal (nodes[RANKS].messages, 3 * 70); /* for the rank without memory */
    assert_int_equal (nodes[RANKS + 1].messages, 0);
}

static void neighbours_need_no_worker_and_no_receipt (void **state)
{
    (void)state;
    open_ring ();
    zactor_destroy (&nodes[RANKS].actor);
    tell (0, (order_t){.ranks = 2, .count = 140});
    wait_for (&nodes[1].received, 140);
    assert_true (tell (0, (order_t){.ranks = 2, .count = 3, .size = LONG}));
    stop_rank (0);
    wait_for (&nodes[1].lost, 1);
    assert_int_equal (nodes[1].received, 143);
}

static void a_full_ring_only_delays_parcels (void **state)
{
    (void)state;
    tell (3, (order_t){.ranks = 3, .count = 3000, .size = 4000});
    wait_for (&nodes[0].received, 3000);
    wait_for (&nodes[1].received, 3000);
    assert_int_equal (nodes[3].messages, 3000);
}

static void a_replaced_rank_can_still_read_what_it_keeps (void **state)
{
    (void)state;
    tell (0, (order_t){.keep = true});
    tell (3, (order_t){.ranks = 1, .count = 5, .size = LONG});
    wait_for (&nodes[0].received, 5);
    group_member_t later[RANKS] = {{.attempt = 2}, members[1], members[2], members[3]};
    tell_worker (&nodes[RANKS], &(group_view_t){.job_id = "job", .members = {later, RANKS}});
    tell (3, (order_t){.ranks = 2, .count = 20, .size = LONG});
    wait_for (&nodes[1].received, 20);
    tell (0, (order_t){0});
    assert_int_equal (nodes[0].wrong, 0);
}

static void the_second_programs_of_ranks_talk_to_each_other (void **state)
{
    (void)state;
    open_ring ();
    stop_rank (0);
    start_rank (0);
    tell (0, (order_t){.ranks = 2, .count = 7});
    stop_rank (1);
    assert_int_equal (nodes[1].received, 0);
    start_rank (1);
    wait_for (&nodes[1].received, 7);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, set_up, tear_down)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (all_ranks_get_all_parcels_and_may_keep_them),
        TEST (neighbours_need_no_worker_and_no_receipt),
        TEST (a_full_ring_only_delays_parcels),
        TEST (a_replaced_rank_can_still_read_what_it_keeps),
        TEST (the_second_programs_of_ranks_talk_to_each_other),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
