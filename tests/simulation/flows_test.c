/*  flows_test - both ends of a connection with flows, over a network in virtual time

    The test plays the link: it has the credit, dials the flows that are wanted, and checks each frame
    that is delivered. Each flow has a rate and a delay of its own, and a buffer without a limit, as
    the kernel and libzmq together nearly have.

        FLOWS_SEED=N flows_test     runs only this seed of the test with faults
*/
#include "find_planted.h"
#include "runtime/random.h"
#include "transport/flows/flows.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

enum {
    SEEDS = 150,
    MS = 1000,
    SECOND = 1000 * MS,
    KIB = 1 << 10,
    MIB = 1 << 20,
    FRAME_COST = 4 * KIB,
    FRAME_MAX = MIB + 64 * KIB,
    DIALLER = 0,
    ACCEPTOR = 1
};

static uint8_t noise[2 * FRAME_MAX]; /* the bytes of all frames are parts of this */

/*  ---- the model --------------------------------------------------------------- */

typedef enum { PACKET_OPEN, PACKET_PLAIN, PACKET_PIECE, PACKET_ACK, PACKET_CREDIT } packet_kind_t;

typedef struct packet {
    struct packet *next;
    packet_kind_t kind;
    int64_t due_us;
    buffer_t first;
    payload_t *second;
    uint64_t credit;
} packet_t;

typedef struct {
    packet_t *first, *last;
    int64_t free_us; /* when it has sent all that it has */
} pipe_t;

/*  A TCP connection. */
typedef struct {
    uint64_t number;
    pipe_t from[2];
    double rate; /* bytes a second */
    int64_t delay_us;
    int64_t stalled_until_us;
    int64_t ends_us[2]; /* when each end learns that it has ended; 0: it works */
} wire_t;

typedef struct {
    size_t head_at, head_size, payload_at, payload_size;
    bool has_payload;
} frame_t;

typedef struct {
    int index;
    flows_t *flows;
    wire_t *wires[FLOWS_MAX];
    bool open[FLOWS_MAX];
    ARRAY (frame_t) frames; /* that it wants to send */
    size_t submitted, arrived, plain;
    uint64_t sent, acknowledged, received, credited;
    uint64_t bytes; /* of its frames */
    uint64_t used;  /* a bit for each slot that has sent a piece */
} end_t;

typedef struct {
    bool far;
    uint64_t window;
    int64_t delay_us;
    double flow_rate, link_rate; /* of each flow; of all together */
    size_t flows_max, remembered;
    int64_t queue_us; /* more delay, after the first second */
    int64_t back_us;  /* the same, only from the acceptor */
    bool uneven;      /* rates and delays differ, and sockets sometimes refuse a piece */
} network_t;

static struct {
    network_t network;
    uint64_t seed;
    random_t random;
    int64_t now_us;
    end_t ends[2];
    ARRAY (wire_t *) wires;
    uint64_t dials;
    int payloads; /* of senders, not yet released */
} world;

#define EXPECT(condition) ((condition) ? (void)0 : expect_failed (#condition, __LINE__))

static void expect_failed (const char *condition, int line)
{
    fail_msg ("seed %" PRIu64 ", %.3f s, line %d: %s", world.seed, (double)world.now_us / SECOND,
              line, condition);
    abort ();
}

static size_t below (size_t bound)
{
    return (size_t)random_below (&world.random, bound);
}

/*  ---- the network ------------------------------------------------------------- */

static wire_t *add_wire (uint64_t number)
{
    const network_t *network = &world.network;
    wire_t *wire = memory_new (sizeof *wire);
    *wire = (wire_t){.number = number, .rate = network->flow_rate, .delay_us = network->delay_us};
    if (network->uneven) {
        wire->rate /= (double)(1 << below (6));
        wire->delay_us += (int64_t)below (2 * (size_t)network->delay_us + 1);
    }
    *array_add (&world.wires) = wire;
    return wire;
}

static packet_t *transmit (const end_t *from, wire_t *wire, packet_kind_t kind, size_t size)
{
    pipe_t *pipe = &wire->from[from->index];
    packet_t *packet = memory_new (sizeof *packet);
    size_t open = flows_status (from->flows).open;
    double share = world.network.link_rate / (double)(open > 3 ? open - 1 : open);
    double rate = wire->rate < share ? wire->rate : share;
    pipe->free_us = (pipe->free_us > world.now_us ? pipe->free_us : world.now_us) +
                    (int64_t)((double)size * SECOND / rate);
    *packet = (packet_t){.kind = kind, .due_us = pipe->free_us + wire->delay_us};
    packet->due_us += world.now_us > 2 * (int64_t)SECOND ? world.network.queue_us : 0;
    packet->due_us += from->index == ACCEPTOR ? world.network.back_us : 0;
    *(pipe->first ? &pipe->last->next : &pipe->first) = packet;
    pipe->last = packet;
    return packet;
}

static void drop_first_packet (pipe_t *pipe)
{
    packet_t *packet = pipe->first;
    pipe->first = packet->next;
    buffer_free (&packet->first);
    payload_release (&packet->second);
    free (packet);
}

static void break_wire (wire_t *wire, int64_t notice_us_max)
{
    for (int i = 0; i < 2; i++)
        if (!wire->ends_us[i])
            wire->ends_us[i] = world.now_us + 1 + (int64_t)below ((size_t)notice_us_max);
}

static bool send_piece (void *owner, size_t slot, piece_t *piece)
{
    end_t *end = owner;
    EXPECT (end->open[slot]);
    if (world.network.uneven && below (200) == 0)
        return false;
    end->used |= (uint64_t)1 << slot;
    packet_t *packet =
        transmit (end, end->wires[slot], PACKET_PIECE, piece->head.size + piece->payload.size);
    piece_write (&packet->first, piece);
    if (piece->payload.size)
        packet->second = payload_new (piece->payload.data, piece->payload.size, NULL, NULL);
    return true;
}

static bool send_ack (void *owner, const flow_ack_t *ack)
{
    end_t *end = owner;
    record_encode (&flow_ack_record, ack, &transmit (end, end->wires[0], PACKET_ACK, 50)->first);
    return true;
}

/*  ---- what a link does ---------------------------------------------------------- */

static void close_flow (end_t *end, size_t slot)
{
    if (end->open[slot])
        flows_close (end->flows, slot);
    if (end->wires[slot])
        break_wire (end->wires[slot], 2 * world.network.delay_us + 1);
    end->open[slot] = false;
    end->wires[slot] = NULL;
}

static void take_open (end_t *end, wire_t *wire)
{
    size_t slot = flow_slot (wire->number);
    if (end->index == ACCEPTOR && flows_may_open (end->flows, wire->number)) {
        close_flow (end, slot);
        end->wires[slot] = wire;
        transmit (end, wire, PACKET_OPEN, 50);
    }
    if (end->wires[slot] != wire)
        return;
    flows_open (end->flows, wire->number, world.now_us);
    if (!world.network.far && wire->number % 3 == 1) /* as a TLS flow */
        flows_prefer (end->flows, slot);
    end->open[slot] = true;
}

static void deliver (end_t *end, const uint8_t *head, size_t head_size, const payload_t *payload)
{
    end_t *from = &world.ends[!end->index];
    EXPECT (from->arrived < from->submitted);
    const frame_t *frame = &from->frames.items[from->arrived++];
    EXPECT (head_size == frame->head_size && !memcmp (head, noise + frame->head_at, head_size));
    EXPECT ((payload != NULL) == frame->has_payload);
    EXPECT (!payload || (payload->size == frame->payload_size &&
                         !memcmp (payload->data, noise + frame->payload_at, payload->size)));
    end->received += head_size + frame->payload_size + FRAME_COST;
    if (end->received - end->credited >= world.network.window / 4)
        transmit (end, end->wires[0], PACKET_CREDIT, 30)->credit = end->credited = end->received;
}

static void take_ack (end_t *end, const buffer_t *bytes)
{
    flow_ack_t ack;
    arena_t arena;
    arena_init (&arena, 64 * (size_t)KIB, NULL, 0);
    EXPECT (record_decode (&flow_ack_record, bytes->data, bytes->size, &arena, &ack, NULL) == 0);
    EXPECT (flows_receive_ack (end->flows, &ack, world.now_us) == 0);
    arena_reset (&arena);
}

static void receive (end_t *end, wire_t *wire, const packet_t *packet)
{
    size_t slot = flow_slot (wire->number);
    piece_t piece;
    whole_frame_t frame;
    if (packet->kind == PACKET_OPEN)
        take_open (end, wire);
    else if (packet->kind == PACKET_CREDIT)
        end->acknowledged = packet->credit;
    else if (packet->kind == PACKET_ACK)
        take_ack (end, &packet->first);
    else if (packet->kind == PACKET_PLAIN)
        deliver (end, packet->first.data, packet->first.size, packet->second);
    else if (end->wires[slot] == wire) {
        EXPECT (piece_read (packet->first.data, packet->first.size, packet->second, &piece) == 0);
        EXPECT (flows_receive (end->flows, slot, &piece, end->received, world.now_us) == 0);
    }
    EXPECT (flows_status (end->flows).held <= world.network.window + FRAME_MAX);
    while (flows_take (end->flows, end->received, &frame)) {
        deliver (end, frame.head, frame.head_size, frame.payload);
        whole_frame_free (&frame);
    }
}

static void count_release (void *context)
{
    (void)context;
    world.payloads--;
}

static void submit (end_t *end, const frame_t *frame)
{
    record_bytes_t head = {noise + frame->head_at, frame->head_size};
    size_t size = frame->head_size + frame->payload_size;
    payload_t *payload = NULL;
    if (frame->has_payload)
        payload = payload_new (noise + frame->payload_at, frame->payload_size, count_release, NULL);
    world.payloads += frame->has_payload;
    if (flows_takes (end->flows, size))
        flows_send (end->flows, end->sent, &head, payload, world.now_us);
    else {
        packet_t *packet = transmit (end, end->wires[0], PACKET_PLAIN, size);
        buffer_append (&packet->first, head.data, head.size);
        packet->second = payload ? payload_retain (payload) : NULL;
        end->plain++;
    }
    payload_release (&payload);
    end->sent += size + FRAME_COST;
}

static void dial_flows (end_t *end)
{
    size_t max = world.network.flows_max;
    size_t wanted = world.network.far ? flows_wanted (end->flows) : max;
    for (size_t slot = 1; slot < FLOWS_MAX; slot++)
        if (slot >= wanted || slot >= max)
            close_flow (end, slot);
        else if (!end->wires[slot]) {
            wire_t *wire = add_wire (world.dials++ * FLOWS_MAX + slot);
            wire->from[DIALLER].free_us = world.now_us + 8 * wire->delay_us; /* the handshake */
            end->wires[slot] = wire;
            transmit (end, wire, PACKET_OPEN, 50);
        }
}

static void step_end (end_t *end)
{
    while (end->submitted < end->frames.count &&
           end->sent - end->acknowledged < world.network.window)
        submit (end, &end->frames.items[end->submitted++]);
    if (world.now_us % ((int64_t)FLOWS_STEP_MS * MS)) {
        flows_flush (end->flows, world.now_us);
        return;
    }
    for (size_t slot = 1; slot < FLOWS_MAX; slot++) {
        const wire_t *wire = end->wires[slot];
        int64_t ends_us = wire ? wire->ends_us[end->index] : 0;
        if ((ends_us && world.now_us >= ends_us) ||
            (end->open[slot] && flows_is_dead (end->flows, slot, world.now_us)))
            close_flow (end, slot);
    }
    flows_step (end->flows, world.now_us);
    if (end->index == DIALLER)
        dial_flows (end);
}

/*  ---- the world ---------------------------------------------------------------- */

enum { TICK_US = 4 * MS };

static void tick (void)
{
    world.now_us += TICK_US;
    for (size_t i = 0; i < world.wires.count; i++) {
        wire_t *wire = world.wires.items[i];
        for (int from = 0; from < 2 && !wire->ends_us[0] && world.now_us >= wire->stalled_until_us;
             from++)
            for (pipe_t *pipe = &wire->from[from];
                 pipe->first && pipe->first->due_us <= world.now_us; drop_first_packet (pipe))
                receive (&world.ends[!from], wire, pipe->first);
    }
    step_end (&world.ends[DIALLER]);
    step_end (&world.ends[ACCEPTOR]);
}

static void begin (const network_t *network, uint64_t seed)
{
    memset (&world, 0, sizeof world);
    world.network = *network;
    world.seed = seed;
    world.now_us = SECOND;
    random_seed (&world.random, seed);
    wire_t *first = add_wire (0);
    for (int i = 0; i < 2; i++) {
        end_t *end = &world.ends[i];
        flows_config_t config = {.far = network->far,
                                 .limits = {network->window, FRAME_MAX, FRAME_COST},
                                 .window = network->window,
                                 .round_trip_us = network->far ? 100 * MS : 0,
                                 .remembered = network->remembered,
                                 .send_piece = send_piece,
                                 .send_ack = send_ack,
                                 .owner = end};
        *end = (end_t){.index = i, .wires = {first}, .open = {true}};
        end->flows = flows_new (&config, world.now_us);
    }
}

static void finish (void)
{
    for (size_t i = 0; i < world.wires.count; i++) {
        wire_t *wire = world.wires.items[i];
        for (int from = 0; from < 2; from++)
            while (wire->from[from].first)
                drop_first_packet (&wire->from[from]);
        free (wire);
    }
    array_free (&world.wires);
    for (int i = 0; i < 2; i++) {
        flows_destroy (&world.ends[i].flows);
        array_free (&world.ends[i].frames);
    }
    EXPECT (world.payloads == 0);
}

static void add_frame (end_t *end, size_t head_size, bool has_payload, size_t payload_size)
{
    frame_t frame = {below (FRAME_MAX), head_size, below (FRAME_MAX), payload_size, has_payload};
    *array_add (&end->frames) = frame;
    end->bytes += head_size + payload_size;
}

static bool is_done (const end_t *end)
{
    return end->arrived == end->frames.count && !flows_status (end->flows).backlog;
}

/*  Runs until all frames have arrived, and their senders know it. Returns how long that took. */
static int64_t drain (int64_t limit_us)
{
    int64_t began_us = world.now_us;
    while (!is_done (&world.ends[DIALLER]) || !is_done (&world.ends[ACCEPTOR])) {
        EXPECT (world.now_us - began_us < limit_us);
        tick ();
    }
    EXPECT (!flows_status (world.ends[0].flows).held && !flows_status (world.ends[1].flows).held);
    return world.now_us - began_us;
}

/*  Sends a burst of chunks, and returns its rate. */
static double burst (int from, size_t bytes)
{
    for (size_t i = 0; i < bytes; i += 256 * (size_t)KIB)
        add_frame (&world.ends[from], 80, true, 256 * (size_t)KIB);
    return (double)bytes * SECOND / (double)drain (600 * (int64_t)SECOND);
}

static void pause_for (int64_t us)
{
    for (int64_t until_us = world.now_us + us; world.now_us < until_us;)
        tick ();
}

static size_t open_flows (void)
{
    return flows_status (world.ends[DIALLER].flows).open;
}

/*  ---- faults -------------------------------------------------------------------- */

static void add_random_frame (end_t *end)
{
    static const size_t borders[] = {
        0, 1, FLOW_UNIT - 1, FLOW_UNIT, FLOW_UNIT + 1, 3 * (size_t)FLOW_UNIT};
    size_t border = borders[below (sizeof borders / sizeof borders[0])];
    switch (below (8)) {
    case 0:
        add_frame (end, 1 + below (64 * (size_t)KIB), true, below (MIB));
        break;
    case 1:
        add_frame (end, 1 + below (200 * (size_t)KIB), false, 0);
        break;
    case 2:
        add_frame (end, border ? border : 1, true, borders[below (6)]);
        break;
    case 3:
        add_frame (end, 80, true, below (128 * (size_t)KIB));
        break;
    default:
        add_frame (end, 1 + below (200), false, 0);
    }
}

static void disturb (void)
{
    size_t slot = below (3) ? below (open_flows ()) : 0;
    wire_t *wire = world.ends[DIALLER].wires[slot];
    size_t fault = below (6);
    if (!wire)
        return;
    if (!slot || fault < 2)
        wire->stalled_until_us = world.now_us + (int64_t)below (below (4) ? SECOND : 4 * SECOND);
    else if (fault == 2 && world.ends[DIALLER].open[slot])
        wire->stalled_until_us = INT64_MAX;
    else if (fault == 3)
        wire->rate = world.network.flow_rate / (double)(1 << below (8));
    else
        break_wire (wire, below (2) ? 50 * MS : 3 * SECOND);
}

static void run_faults (uint64_t seed)
{
    network_t network = {.far = seed % 3 != 0,
                         .window = (uint64_t)(seed % 2 ? 2 : 8) * MIB,
                         .delay_us = (int64_t)(1 + seed % 7 * 10) * MS,
                         .flow_rate = 4e6,
                         .link_rate = 1e8,
                         .flows_max = 1 + seed % 11,
                         .uneven = true};
    begin (&network, seed);
    for (int i = 0; i < 1500; i++) {
        if (below (100) == 0)
            for (size_t count = below (12), end = below (2); count; count--)
                add_random_frame (&world.ends[end]);
        if (below (40) == 0)
            disturb ();
        tick ();
    }
    drain (240 * (int64_t)SECOND);
    finish ();
}

static void frames_arrive_whole_once_and_in_order_under_faults (void **state)
{
    (void)state;
    const char *only = getenv ("FLOWS_SEED");
    if (only)
        run_faults (strtoull (only, NULL, 10));
    for (uint64_t seed = 1; !only && seed <= SEEDS; seed++)
        run_faults (seed);
}

/*  ---- speed --------------------------------------------------------------------- */

/*  100 Mbit/s with a round trip of 100 ms. */
static network_t long_path (double flow_rate)
{
    return (network_t){.far = true,
                       .window = 32 * (uint64_t)MIB,
                       .delay_us = 50 * (int64_t)MS,
                       .flow_rate = flow_rate,
                       .link_rate = 12.5e6,
                       .flows_max = FLOWS_MAX};
}

static void flows_double_until_the_link_is_full (void **state)
{
    (void)state;
    static const struct {
        double flow_rate;
        size_t flows;
    } cases[] = {{12.5e6, 8}, {1e6, 32}, {0.25e6, 64}};
    for (size_t i = 0; i < 2 * (sizeof cases / sizeof cases[0]); i++) {
        network_t network = long_path (cases[i / 2].flow_rate);
        int from = i % 2 ? ACCEPTOR : DIALLER;
        begin (&network, 1);
        for (int round = 0; round < 4; round++) {
            burst (from, 24 * (size_t)MIB);
            pause_for (SECOND);
        }
        assert_in_range (burst (from, 32 * (size_t)MIB), 0.9 * network.link_rate,
                         network.link_rate);
        assert_int_equal (open_flows (), cases[i / 2].flows);
        assert_in_range (flows_status (world.ends[from].flows).repeated, 0,
                         world.ends[from].bytes / 50);
        finish ();
    }
}

static void a_slow_link_keeps_few_flows_and_repeats_little (void **state)
{
    (void)state;
    network_t network = long_path (1e6);
    network.link_rate = 125e3;
    begin (&network, 1);
    for (int round = 0; round < 4; round++)
        assert_true (burst (DIALLER, MIB) > 0.8 * network.link_rate);
    assert_int_equal (open_flows (), 4);
    finish ();
}

static void short_bursts_on_a_full_link_travel_once (void **state)
{
    (void)state;
    network_t network = long_path (1e6);
    begin (&network, 1);
    burst (DIALLER, MIB);
    world.network.link_rate = 20e3; /* other connections take the rest, and fill the queue */
    world.network.queue_us = 400 * (int64_t)MS;
    for (int round = 0; round < 100; round++) {
        add_frame (&world.ends[DIALLER], 80, true, 12000);
        drain (600 * (int64_t)SECOND);
    }
    assert_in_range (flows_status (world.ends[DIALLER].flows).repeated, 0,
                     world.ends[DIALLER].bytes / 20);
    finish ();
}

static void a_link_that_has_become_slow_and_full_uses_few_of_its_flows (void **state)
{
    (void)state;
    network_t network = long_path (1e6);
    end_t *end = &world.ends[DIALLER];
    begin (&network, 1);
    burst (DIALLER, 32 * (size_t)MIB);
    assert_true (open_flows () >= 16);
    world.network.flow_rate = 15e3;
    for (size_t i = 0; i < world.wires.count; i++)
        world.wires.items[i]->rate = world.network.flow_rate;
    world.network.queue_us = 50 * (int64_t)MS;
    for (int round = 0; round < 16; round++) {
        end->used = round == 12 ? 0 : end->used;
        burst (DIALLER, 256 * (size_t)KIB);
    }
    assert_in_range (__builtin_popcountll (end->used), 1, 2);

    world.network.queue_us = 0; /* the flows are slow, but the link is not full */
    burst (DIALLER, 4 * (size_t)MIB);
    assert_true (__builtin_popcountll (end->used) >= 8);
    finish ();
}

static void each_end_knows_whose_queue_it_is (void **state)
{
    (void)state;
    network_t network = long_path (1e6);
    int64_t queue_us[2];
    begin (&network, 1);
    for (int round = 0; round < 3; round++) {
        world.network.back_us = round == 2 ? 300 * (int64_t)MS : 0;
        burst (DIALLER, MIB);
        burst (ACCEPTOR, MIB);
    }
    for (int i = 0; i < 2; i++)
        assert_true (flows_take_queue (world.ends[i].flows, &queue_us[i]));
    assert_in_range (queue_us[DIALLER], 0, 2 * TICK_US);
    assert_in_range (queue_us[ACCEPTOR], 290 * MS, 310 * MS);
    finish ();
}

static void a_path_with_a_long_queue_gets_no_more_flows (void **state)
{
    (void)state;
    network_t network = long_path (1e6);
    network.queue_us = 40 * (int64_t)MS;
    begin (&network, 1);
    burst (DIALLER, 16 * (size_t)MIB);
    assert_int_equal (open_flows (), 4);
    finish ();
}

static void the_number_that_gained_last_time_opens_at_once (void **state)
{
    (void)state;
    network_t network = long_path (1e6);
    network.remembered = 32;
    begin (&network, 1);
    burst (DIALLER, MIB);
    pause_for (SECOND);
    assert_int_equal (open_flows (), 16);
    burst (DIALLER, 64 * (size_t)MIB);
    assert_int_equal (flows_learned (world.ends[DIALLER].flows), 32);
    finish ();
}

/*  Opens 8 flows of 1 MB/s, and returns one of them. */
static wire_t *begin_with_eight_flows (void)
{
    network_t network = long_path (1e6);
    network.flows_max = 8;
    network.remembered = 16;
    begin (&network, 1);
    burst (DIALLER, 8 * (size_t)MIB);
    return world.ends[DIALLER].wires[3];
}

static void a_slow_flow_does_not_hold_up_a_burst (void **state)
{
    (void)state;
    begin_with_eight_flows ()->rate = 20e3;
    burst (DIALLER, 16 * (size_t)MIB);
    for (int round = 0; round < 4; round++) {
        pause_for (20 * (int64_t)SECOND);
        assert_in_range (burst (DIALLER, 8 * (size_t)MIB), 0.75 * 6e6, 7e6);
    }
    assert_in_range (flows_status (world.ends[DIALLER].flows).repeated, 1, MIB);
    finish ();
}

static void a_stalled_flow_is_bypassed_and_then_replaced (void **state)
{
    (void)state;
    wire_t *wire = begin_with_eight_flows ();
    wire->stalled_until_us = INT64_MAX;
    assert_true (burst (DIALLER, 16 * (size_t)MIB) > 0.8 * 6e6);
    pause_for (12 * (int64_t)SECOND);
    assert_ptr_not_equal (world.ends[DIALLER].wires[3], wire);
    assert_int_equal (open_flows (), 8);
    finish ();
}

static void a_flow_whose_bytes_advance_stays (void **state)
{
    (void)state;
    wire_t *wire = begin_with_eight_flows ();
    flows_t *flows = world.ends[DIALLER].flows;
    wire->stalled_until_us = INT64_MAX;
    for (int i = 0; i < 16; i++)
        add_frame (&world.ends[DIALLER], 80, true, 256 * (size_t)KIB);
    for (int i = 0; i < 300; i++) {
        pause_for (100 * (int64_t)MS);
        if (flows_is_quiet (flows, 3, world.now_us))
            flows_note_advance (flows, 3, world.now_us);
    }
    assert_ptr_equal (world.ends[DIALLER].wires[3], wire);
    pause_for (12 * (int64_t)SECOND);
    assert_ptr_not_equal (world.ends[DIALLER].wires[3], wire);
    finish ();
}

static void an_idle_connection_sends_small_frames_plainly_and_closes_its_flows (void **state)
{
    (void)state;
    begin_with_eight_flows ();
    add_frame (&world.ends[DIALLER], 100, true, 4);
    drain (SECOND);
    assert_int_equal (world.ends[DIALLER].plain, 1);
    pause_for (601 * (int64_t)SECOND);
    assert_int_equal (open_flows (), 1);
    finish ();
}

static void the_first_flow_takes_the_rest_before_it_closes (void **state)
{
    (void)state;
    end_t *end = &world.ends[DIALLER];
    begin_with_eight_flows ();
    for (int i = 0; i < 30; i++)
        add_random_frame (end);
    pause_for (120 * (int64_t)MS);
    assert_true (end->arrived < end->frames.count);
    flows_finish (end->flows);
    for (pipe_t *pipe = &end->wires[0]->from[DIALLER]; pipe->first; drop_first_packet (pipe))
        receive (&world.ends[ACCEPTOR], end->wires[0], pipe->first);
    assert_int_equal (end->arrived, end->frames.count);
    finish ();
}

/*  ---- a peer that breaks the rules ------------------------------------------------- */

static int offer (uint64_t position, uint64_t size)
{
    piece_t piece = {.header = {.position = position, .head_size = size},
                     .head = {noise, FLOW_UNIT}};
    return flows_receive (world.ends[ACCEPTOR].flows, 0, &piece, 0, world.now_us);
}

static void a_receiver_holds_no_more_than_the_window (void **state)
{
    (void)state;
    network_t network = long_path (1e6);
    uint64_t position = 0;
    network.window = 4 * (uint64_t)MIB;
    begin (&network, 1);
    assert_int_equal (offer (0, FRAME_MAX + 1), -1);
    for (; position < network.window; position += MIB + FRAME_COST)
        assert_int_equal (offer (position, MIB), 0);
    assert_int_equal (offer (position, MIB), -1);
    assert_int_equal (offer (FLOW_UNIT, MIB), -1); /* within another frame */
    assert_int_equal (offer (0, MIB - 1), -1);     /* with another size */
    assert_int_equal (flows_status (world.ends[ACCEPTOR].flows).held, 4 * MIB);
    flow_ack_t ack = {.flows = {&(flow_progress_t){.flow = 0, .received = 1}, 1}};
    assert_int_equal (flows_receive_ack (world.ends[ACCEPTOR].flows, &ack, world.now_us), -1);
    finish ();
}

static int run_all (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (a_receiver_holds_no_more_than_the_window),
        cmocka_unit_test (a_slow_link_keeps_few_flows_and_repeats_little),
        cmocka_unit_test (short_bursts_on_a_full_link_travel_once),
        cmocka_unit_test (a_link_that_has_become_slow_and_full_uses_few_of_its_flows),
        cmocka_unit_test (each_end_knows_whose_queue_it_is),
        cmocka_unit_test (a_path_with_a_long_queue_gets_no_more_flows),
        cmocka_unit_test (the_number_that_gained_last_time_opens_at_once),
        cmocka_unit_test (a_slow_flow_does_not_hold_up_a_burst),
        cmocka_unit_test (a_stalled_flow_is_bypassed_and_then_replaced),
        cmocka_unit_test (a_flow_whose_bytes_advance_stays),
        cmocka_unit_test (an_idle_connection_sends_small_frames_plainly_and_closes_its_flows),
        cmocka_unit_test (the_first_flow_takes_the_rest_before_it_closes),
        cmocka_unit_test (flows_double_until_the_link_is_full),
        cmocka_unit_test (frames_arrive_whole_once_and_in_order_under_faults),
    };
    if (planted_name ()) /* the first failure is enough */
        setenv ("CMOCKA_TEST_ABORT", "1", 1);
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    random_seed (&world.random, 0);
    for (size_t i = 0; i < sizeof noise; i++)
        noise[i] = (uint8_t)random_next (&world.random);
    return run_all () || find_planted (PLANTED_FLOWS, run_all);
}
