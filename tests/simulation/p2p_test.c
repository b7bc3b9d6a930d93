/*  p2p_test - parcels arrive once and in order, through broken connections and restarts

    Ranks send parcels to random sets of other ranks, and leave. The network loses, duplicates and
    reorders messages, views come late, and replaced processes go on sending. NEXUS_SEEDS sets the
    number of seeds, NEXUS_SEED selects one. */
#include "actors/collective/p2p/forwarder.h"
#include "actors/collective/p2p/p2p.h"
#include "actors/protocol/messages/parcel.h"
#include "runtime/array.h"
#include "runtime/planted.h"
#include "runtime/simulator/simulator.h"
#include "transport/link.h"
#include "find_planted.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

enum { RANKS = 4, WORKERS = 2, PROCESSES_MAX = 24, SESSIONS = 2, BYTES_MAX = 6000 };

typedef struct world world_t;

typedef struct {
    uint64_t process, session, serial, size;
} head_t;

/*  The parcels from one process to another one, in one session. */
typedef struct {
    ARRAY (uint64_t) serials;
    size_t received;
    bool lost; /* the sender was told so */
} stream_t;

typedef struct {
    world_t *world;
    size_t id;
    unsigned node, worker;
    record_key_t key;
    p2p_args_t args;
    p2p_t *p2p;
    uint64_t session;
    message_t *view;
    unsigned quota; /* parcels that it still sends in this session */
    uint64_t serial;
    ARRAY (uint8_t *) lent;
    bool replaced, left;
    int64_t view_ns; /* when it gets the newest view; 0: it has it */
    stream_t to[SESSIONS][PROCESSES_MAX];
} process_t;

struct world {
    simulator_t *sim;
    uint64_t random, version;
    unsigned quota, sessions, send_percent;
    bool to_all, stays;
    forwarder_args_t forwarder;
    record_key_t workers[WORKERS];
    int64_t orders_ns[WORKERS];
    process_t processes[PROCESSES_MAX];
    size_t count;
    process_t *current[RANKS];
    size_t crossings, forwarded; /* parcels with content, to and from a forwarder */
    char fault[200];
};

static uint64_t draw (world_t *world, uint64_t below)
{
    world->random = world->random * 6364136223846793005U + 1442695040888963407U;
    return (world->random >> 33) % below;
}

static void expect (process_t *self, bool holds, const char *text)
{
    if (!holds && !self->world->fault[0])
        snprintf (self->world->fault, sizeof (self->world->fault), "rank %d, attempt %d: %s",
                  (int)self->args.rank, (int)self->args.attempt, text);
}

static process_t *find_process (world_t *world, size_t rank, uint64_t attempt)
{
    for (size_t i = 0; i < world->count; i++)
        if (world->processes[i].args.rank == rank && world->processes[i].args.attempt == attempt)
            return &world->processes[i];
    return NULL;
}

/*  Returns the process that this one takes for that rank. */
static process_t *find_known (const process_t *self, size_t rank)
{
    const group_view_t *view = self->view->body;
    return find_process (self->world, rank, view->members.items[rank].attempt);
}

/*  ---- the program of a rank ------------------------------------------------------------------ */

static void on_received (void *owner, context_t *ctx, size_t rank, const record_bytes_t *bytes,
                         payload_t *data)
{
    (void)ctx;
    process_t *self = owner;
    head_t head;
    assert_int_equal (bytes->size, sizeof (head));
    memcpy (&head, bytes->data, sizeof (head));
    process_t *sender = &self->world->processes[head.process];
    stream_t *stream = &sender->to[head.session][self->id];
    expect (self, sender == find_known (self, rank), "a parcel of another process");
    expect (self, head.session == self->session, "a parcel of another session");
    expect (self, !self->to[head.session][sender->id].lost, "a parcel of a lost rank");
    expect (self,
            stream->received < stream->serials.count &&
                stream->serials.items[stream->received] == head.serial,
            "not the next parcel");
    stream->received++;
    expect (self, (data ? data->size : 0) == head.size, "the wrong size");
    for (size_t i = 0; data && i < data->size; i += 97)
        expect (self, data->data[i] == (uint8_t)(head.serial + 1), "wrong data");
}

static void on_sent (void *owner, context_t *ctx, void *context)
{
    (void)ctx;
    process_t *self = owner;
    size_t i = 0;
    while (i < self->lent.count && self->lent.items[i] != context)
        i++;
    assert_true (i < self->lent.count);
    array_remove_unordered (&self->lent, i);
    memset (context, 0, BYTES_MAX);
    free (context);
}

static void on_lost (void *owner, context_t *ctx, size_t rank, const char *why)
{
    (void)ctx, (void)why;
    process_t *self = owner, *other = find_known (self, rank);
    expect (self, other->replaced || other->left || other->session > self->session,
            "a healthy rank is lost");
    self->to[self->session][other->id].lost = true;
}

static const p2p_events_t events = {on_received, on_sent, on_lost};

static void send_parcel (process_t *self, context_t *ctx)
{
    world_t *world = self->world;
    size_t ranks[RANKS], count = 0;
    head_t head = {self->id, self->session, self->serial++,
                   draw (world, 4) ? draw (world, BYTES_MAX) : 0};
    self->quota--;
    for (size_t rank = 0; rank < RANKS; rank++) {
        if (rank == self->args.rank || !(world->to_all || draw (world, 2)))
            continue;
        ranks[count++] = rank;
        *array_add (&self->to[head.session][find_known (self, rank)->id].serials) = head.serial;
    }
    if (!count)
        return;
    uint8_t *data = memset (malloc (BYTES_MAX), (uint8_t)(head.serial + 1), BYTES_MAX);
    *array_add (&self->lent) = data;
    p2p_send (self->p2p, ctx, ranks, count, &(record_bytes_t){(uint8_t *)&head, sizeof (head)},
              data, head.size, data);
    if (!draw (world, 8))
        p2p_detach (self->p2p, ctx, data);
}

static void leave (process_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->world->count; i++) {
        const stream_t *stream = &self->to[self->session][i];
        expect (self, stream->lost || stream->received == stream->serials.count,
                "it leaves before a parcel has arrived");
    }
    p2p_destroy (&self->p2p, ctx);
    self->left = self->session + 1 == self->world->sessions;
    if (self->left)
        return;
    self->session++;
    self->quota = self->world->quota;
    self->p2p = p2p_new (ctx, &self->args, &events, self);
    p2p_set_view (self->p2p, ctx, self->view->body);
}

static void rank_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    process_t *self = *(process_t **)state;
    world_t *world = self->world;
    if (self->left)
        return;
    context_after (ctx, MS_TO_NS (P2P_TICK_MS), 0);
    p2p_start (self->p2p, ctx);
    p2p_tick (self->p2p, ctx);
    while (self->view && self->quota && draw (world, 100) < world->send_percent)
        send_parcel (self, ctx);
    if (!self->quota && !self->lent.count && !world->stays && p2p_is_delivered (self->p2p) &&
        !draw (world, 4))
        leave (self, ctx);
}

static void rank_receive (void *state, context_t *ctx, const message_t *message)
{
    process_t *self = *(process_t **)state;
    if (self->left || p2p_receive (self->p2p, ctx, message) || !message_body (message, group_view))
        return;
    if (!self->view)
        self->view = message_retain ((message_t *)message);
    p2p_set_view (self->p2p, ctx, message->body);
    message_release (&self->view);
    self->view = message_retain ((message_t *)message);
}

static void rank_end_turn (void *state, context_t *ctx)
{
    process_t *self = *(process_t **)state;
    if (self->p2p)
        p2p_end_turn (self->p2p, ctx);
}

static int rank_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    process_t *self = *(process_t **)state = (process_t *)args;
    self->p2p = p2p_new (ctx, &self->args, &events, self);
    context_after (ctx, MS_TO_NS (1 + draw (self->world, P2P_TICK_MS)), 0);
    return 0;
}

static void rank_stop (void *state, context_t *ctx)
{
    process_t *self = *(process_t **)state;
    p2p_destroy (&self->p2p, ctx);
    message_release (&self->view);
    for (size_t i = 0; i < self->lent.count; i++)
        free (self->lent.items[i]);
    array_free (&self->lent);
}

static const behaviour_t rank_behaviour = {.name = P2P_ACTOR,
                                           .state_size = sizeof (process_t *),
                                           .start = rank_start,
                                           .receive = rank_receive,
                                           .timer = rank_timer,
                                           .end_turn = rank_end_turn,
                                           .stop = rank_stop};

/*  ---- the cluster ---------------------------------------------------------------------------- */

static void inject (world_t *world, unsigned node, const char *actor, const record_t *kind,
                    const void *body)
{
    address_t to = address_local (actor, 0), from = address_local ("test", 0);
    message_t *message = message_new (kind, body, NULL, &to, &from);
    simulator_inject (world->sim, node, ROLE_LOCAL, &message);
}

static void publish (world_t *world)
{
    int64_t now = simulator_now (world->sim) + 1;
    world->version++;
    for (size_t i = 0; i < WORKERS; i++)
        world->orders_ns[i] = now + MS_TO_NS (world->stays ? 0 : draw (world, 600));
    for (size_t i = 0; i < RANKS; i++)
        world->current[i]->view_ns = now + MS_TO_NS (world->stays ? 0 : draw (world, 1500));
}

static void send_views (world_t *world)
{
    group_member_t members[RANKS];
    group_host_t hosts[WORKERS];
    group_view_t view = {.job_id = "job",
                         .version = world->version,
                         .members = {members, RANKS},
                         .hosts = {hosts, WORKERS}};
    int64_t now = simulator_now (world->sim);
    for (size_t i = 0; i < RANKS; i++) {
        const process_t *process = world->current[i];
        members[i] = (group_member_t){.rank = i,
                                      .attempt = process->args.attempt,
                                      .key = process->left ? (record_key_t){{0}} : process->key,
                                      .done = process->left,
                                      .node = process->args.agent};
    }
    for (unsigned i = 0; i < WORKERS; i++)
        hosts[i] = (group_host_t){
            .node = world->workers[i], .endpoint = "tcp://w:1"};
    for (unsigned i = 0; i < WORKERS; i++)
        if (world->orders_ns[i] && world->orders_ns[i] <= now) {
            world->orders_ns[i] = 0;
            inject (world, i, FORWARDER_ACTOR, &shard_orders_record,
                    &(shard_orders_t){.groups = {&view, 1}});
        }
    for (size_t i = 0; i < RANKS; i++)
        if (world->current[i]->view_ns && world->current[i]->view_ns <= now) {
            world->current[i]->view_ns = 0;
            inject (world, world->current[i]->node, P2P_ACTOR, &group_view_record, &view);
        }
}

static void start_process (world_t *world, size_t rank, unsigned worker)
{
    process_t *before = world->current[rank], *self = &world->processes[world->count];
    *self = (process_t){.world = world,
                        .id = world->count++,
                        .worker = worker,
                        .quota = world->quota,
                        .args = {.job_id = "job",
                                 .rank = rank,
                                 .attempt = before ? before->args.attempt + 1 : 1,
                                 .agent = world->workers[worker]}};
    self->key.bytes[0] = (uint8_t)(100 + self->id);
    self->node = simulator_add_node (
        world->sim, &(simulator_node_t){.name = "rank", .key = self->key, .role = ROLE_TASK});
    child_t child = {.behaviour = &rank_behaviour, .name = P2P_ACTOR, .args = self};
    assert_int_equal (simulator_spawn (world->sim, self->node, &child, NULL), 0);
    world->current[rank] = self;
}

/*  Every second process that is replaced goes on, as one on a worker that is cut off. */
static void replace (world_t *world, size_t rank)
{
    process_t *process = world->current[rank];
    if (process->left || world->count == PROCESSES_MAX)
        return;
    process->replaced = true;
    if (draw (world, 2))
        simulator_crash (world->sim, process->node);
    start_process (world, rank, (unsigned)draw (world, WORKERS));
    publish (world);
}

static void count_parcels (simulator_t *sim, void *context, unsigned node, bool received,
                           const message_t *message)
{
    (void)sim;
    world_t *world = context;
    const parcel_t *parcel = message_body (message, parcel);
    if (parcel && !parcel->probe && !received)
        ++*(node < WORKERS ? &world->forwarded : &world->crossings);
}

static world_t *new_world (uint64_t seed, world_t settings)
{
    world_t *world = memory_new (sizeof (*world));
    *world = settings;
    world->random = seed * 7919;
    world->sim = simulator_new (seed, simulator_profile ("calm"));
    simulator_watch (world->sim, count_parcels, world);
    for (unsigned i = 0; i < WORKERS; i++) {
        world->workers[i].bytes[0] = (uint8_t)(1 + i);
        simulator_add_node (
            world->sim,
            &(simulator_node_t){.name = "w", .key = world->workers[i], .role = ROLE_WORKER});
        child_t child = {
            .behaviour = &forwarder_behaviour, .name = FORWARDER_ACTOR, .args = &world->forwarder};
        assert_int_equal (simulator_spawn (world->sim, i, &child, NULL), 0);
    }
    for (size_t rank = 0; rank < RANKS; rank++)
        start_process (world, rank, (unsigned)(rank * WORKERS / RANKS));
    publish (world);
    return world;
}

static void free_world (world_t *world)
{
    simulator_destroy (&world->sim);
    for (size_t i = 0; i < world->count; i++)
        for (size_t session = 0; session < SESSIONS; session++)
            for (size_t k = 0; k < world->count; k++)
                array_free (&world->processes[i].to[session][k].serials);
    free (world);
}

static size_t count_left (const world_t *world)
{
    size_t count = 0;
    for (size_t i = 0; i < RANKS; i++)
        count += world->current[i]->left;
    return count;
}

static void run (world_t *world, int64_t ms)
{
    for (; ms > 0 && count_left (world) < RANKS; ms -= 50) {
        size_t left = count_left (world);
        assert_int_not_equal (simulator_run (world->sim, MS_TO_NS (50), 0, NULL, NULL),
                              SIMULATOR_FAILED);
        if (world->fault[0])
            fail_msg ("seed %d: %s", (int)simulator_seed (world->sim), world->fault);
        if (count_left (world) > left)
            publish (world);
        send_views (world);
    }
}

static void break_connection (world_t *world)
{
    unsigned node = world->current[draw (world, RANKS)]->node;
    unsigned worker = (unsigned)draw (world, WORKERS);
    simulator_partition (world->sim, SIMULATOR_NODE (node), SIMULATOR_NODE (worker), false);
    run (world, (int64_t)draw (world, 800));
    simulator_heal (world->sim);
    inject (world, node, P2P_ACTOR, &peer_event_record,
            &(peer_event_t){.node = world->workers[worker], .up = true});
}

/*  ---- tests ---------------------------------------------------------------------------------- */

static void run_seed (uint64_t seed)
{
    bool rejoins = seed % 4 == 0;
    world_t *world = new_world (seed, (world_t){.quota = seed % 3 ? 12 : 60,
                                                .sessions = rejoins ? SESSIONS : 1,
                                                .send_percent = seed % 3 ? 20 : 60,
                                                .forwarder.queue_max = seed % 5 ? 0 : 50000});
    simulator_set (world->sim, SIMULATOR_DELAY_MS, (double)(1 + draw (world, 200)));
    simulator_set (world->sim, SIMULATOR_JITTER_MS, (double)draw (world, 30));
    simulator_set (world->sim, SIMULATOR_LOSS, 0.05 * (double)draw (world, 4));
    simulator_set (world->sim, SIMULATOR_DUPLICATION, 0.05 * (double)draw (world, 3));
    simulator_set (world->sim, SIMULATOR_REORDER, 0.05 * (double)draw (world, 3));
    for (int i = 0; i < 8; i++) {
        uint64_t fault = rejoins ? 0 : draw (world, 8);
        run (world, (int64_t)draw (world, 1000));
        if (fault < 4)
            break_connection (world);
        for (size_t rank = 0; rank < RANKS; rank++)
            if (fault == 7 || (fault >= 4 && rank == (seed + fault) % RANKS))
                replace (world, rank);
    }
    simulator_stop_faults (world->sim, 0);
    run (world, 60000);
    if (count_left (world) < RANKS)
        fail_msg ("seed %d: a rank cannot deliver its parcels", (int)seed);
    free_world (world);
}

static void parcels_arrive_once_and_in_order (void **state)
{
    (void)state;
    const char *one = getenv ("NEXUS_SEED"), *many = getenv ("NEXUS_SEEDS");
    uint64_t first = one ? strtoull (one, NULL, 10) : 1;
    uint64_t last = one ? first : many ? strtoull (many, NULL, 10) : 100;
    for (uint64_t seed = first; seed <= last; seed++)
        run_seed (seed);
}

static world_t *new_quiet_world (size_t queue_max)
{
    return new_world (1, (world_t){.quota = 20,
                                   .sessions = 1,
                                   .to_all = true,
                                   .stays = true,
                                   .forwarder.queue_max = queue_max});
}

static void assert_all_arrived (const world_t *world)
{
    for (size_t i = 0; i < RANKS; i++)
        for (size_t k = 0; k < RANKS; k++)
            assert_int_equal (world->processes[i].to[0][k].received, i == k ? 0 : world->quota);
}

static void a_slow_link_carries_each_parcel_once_for_each_worker (void **state)
{
    (void)state;
    world_t *world = new_quiet_world (0);
    run (world, 500);
    simulator_clog (world->sim, world->current[0]->node, 1, MS_TO_NS (30000));
    simulator_clog (world->sim, 0, world->current[2]->node, MS_TO_NS (30000));
    world->send_percent = 50;
    run (world, 35000);
    assert_all_arrived (world);
    assert_int_equal (world->crossings, RANKS * WORKERS * world->quota);
    free_world (world);
}

static void a_forwarder_keeps_little_for_a_rank_that_is_late (void **state)
{
    (void)state;
    world_t *world = new_quiet_world (100000);
    world->current[3]->view_ns = MS_TO_NS (3000);
    world->send_percent = 100;
    run (world, 2900);
    size_t before = world->forwarded;
    world->send_percent = 0;
    simulator_partition (world->sim, SIMULATOR_ALL & ~SIMULATOR_NODE (world->current[3]->node),
                         SIMULATOR_NODE (1), true);
    run (world, 1000);
    assert_in_range (world->forwarded - before, 1, 6);
    simulator_heal (world->sim);
    world->send_percent = 100;
    run (world, 5000);
    assert_all_arrived (world);
    free_world (world);
}

static void a_forwarder_passes_nothing_on_for_strangers (void **state)
{
    (void)state;
    world_t *world = new_quiet_world (0);
    const struct {
        const char *job_id;
        uint64_t from, to;
        size_t forwarded;
    } cases[] = {{"other", 0, 2, 0}, {"job", 1, 2, 0},    {"job", 4000, 2, 0},
                 {"job", 0, 1, 0},   {"job", 0, 4000, 0}, {"job", 0, 2, 1}};
    run (world, 500);
    simulator_crash (world->sim, world->current[2]->node);
    for (size_t i = 0; i < sizeof (cases) / sizeof (cases[0]); i++) {
        parcel_label_t label = {.rank = cases[i].to, .attempt = 1};
        parcel_t parcel = {.job_id = cases[i].job_id, .rank = cases[i].from, .labels = {&label, 1}};
        address_t to = address_local (FORWARDER_ACTOR, 0);
        address_t from = address_remote (&world->current[0]->key, P2P_ACTOR, 0);
        message_t *message = message_new (&parcel_record, &parcel, NULL, &to, &from);
        simulator_inject (world->sim, 1, ROLE_TASK, &message);
        run (world, 100);
        assert_int_equal (world->forwarded, cases[i].forwarded);
    }
    free_world (world);
}

static void the_check_names_a_worker_that_cannot_forward (void **state)
{
    (void)state;
    nexus_error_t error;
    group_member_t member = {.node = {{1}}};
    group_host_t host = {.node = {{1}}, .name = "w7", .endpoint = "tcp://w:1"};
    group_view_t view = {.members = {&member, 1}, .hosts = {&host, 1}};
    assert_int_equal (p2p_check (&view, 0, &error), 0);
    host.endpoint = "";
    assert_int_equal (p2p_check (&view, 0, &error), -1);
    assert_non_null (strstr (error.text, "w7 has no data lane"));
}

static int run_all (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (parcels_arrive_once_and_in_order),
        cmocka_unit_test (a_slow_link_carries_each_parcel_once_for_each_worker),
        cmocka_unit_test (a_forwarder_keeps_little_for_a_rank_that_is_late),
        cmocka_unit_test (a_forwarder_passes_nothing_on_for_strangers),
        cmocka_unit_test (the_check_names_a_worker_that_cannot_forward),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    return run_all () || find_planted (PLANTED_P2P, run_all);
}
