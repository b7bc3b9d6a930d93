/*  pace_test - the connections of a worker share a simulated uplink

    Data passes the queue of the uplink, and then that of its peer. A sender behaves like cubic: it
    begins slowly, and its window grows until a queue overflows. Round trips are smoothed and late,
    as the kernel reports them, and a busy machine delays some of them. */
#include "transport/pace/pace.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

enum { SENDERS_MAX = 64, PEERS = 4, TICK_MS = 5, LATE_TICKS = 2048, SEEDS = 10, MBIT = 125000 };

typedef struct {
    double rate; /* 0: unlimited */
    double size; /* of the queue, in bytes */
    size_t count; /* of senders; the others come after them */
    double waiting[SENDERS_MAX + 1];
} queue_t;

typedef struct {
    pace_kind_t kind;
    uint8_t peer;
    bool off;
    double round;     /* bytes that it sends before a pause; 0: it never pauses */
    int64_t pause_ms; /* after all of them have arrived */
    double window_max;
    double opened_ms; /* the queue when it was opened: it takes that for distance */

    double unsent, flying, window, threshold, limit, smooth_us, in_step, total;
    double acknowledged[LATE_TICKS], trip_us[LATE_TICKS]; /* by the tick of their arrival */
    int64_t idle_ms, lost_ms, sending_ms;
} sender_t;

typedef struct {
    queue_t uplink, peers[PEERS];
    sender_t senders[SENDERS_MAX];
    size_t count;
    int64_t base_ms[PEERS];
    double others;   /* the rate of other senders on the uplink */
    double back_ms;  /* the queue on the way back */
    double stall_ms; /* a busy machine delays a fifth of all steps by up to this time */
    double loss;     /* the part of all packets that is lost on the way */
    double burst;    /* the delivery rate that TCP sees in a fifth of all steps; 0: the true one */
    uint64_t seed;
    pace_t pace;
    int64_t now_ms;
    double queue_ms, peer_queue_ms; /* means of the last run; the second is that of peer 1 */
} network_t;

static const record_key_t owner = {{1}};

static double draw (network_t *self)
{
    self->seed = self->seed * 6364136223846793005U + 1442695040888963407U;
    return (double)(self->seed >> 11) / 9007199254740992.0;
}

static double length_of (const queue_t *queue)
{
    double sum = 0;
    for (size_t i = 0; i <= queue->count; i++)
        sum += queue->waiting[i];
    return sum;
}

static double delay_ms (const queue_t *queue)
{
    return queue->rate > 0 ? length_of (queue) / queue->rate * 1000 : 0;
}

/*  Takes the bytes of one tick, and replaces them with those that leave. */
static void pass (network_t *self, queue_t *queue, double bytes[SENDERS_MAX + 1])
{
    double offered = 1e-9, served = queue->rate * TICK_MS / 1000;
    if (queue->rate <= 0)
        return;
    for (size_t i = 0; i <= queue->count; i++)
        offered += bytes[i];
    double taken = fmax (fmin ((queue->size + served - length_of (queue)) / offered, 1), 0);
    for (size_t i = 0; i <= queue->count; i++) {
        queue->waiting[i] += bytes[i] * taken;
        if (i == queue->count || taken == 1 || bytes[i] <= 0)
            continue;
        sender_t *sender = &self->senders[i];
        sender->flying -= bytes[i] * (1 - taken);
        sender->unsent += bytes[i] * (1 - taken);
        if (self->now_ms - sender->lost_ms > (int64_t)sender->smooth_us / 1000) {
            sender->threshold = sender->window = fmax (0.7 * sender->window, 3000);
            sender->lost_ms = self->now_ms;
        }
    }
    double part = fmin (served / (length_of (queue) + 1e-9), 1);
    for (size_t i = 0; i <= queue->count; i++)
        queue->waiting[i] -= bytes[i] = queue->waiting[i] * part;
}

static double transmit (network_t *self, sender_t *sender)
{
    size_t slot = (size_t)(self->now_ms / TICK_MS) % LATE_TICKS;
    double arrived = sender->acknowledged[slot];
    sender->acknowledged[slot] = 0;
    sender->flying -= arrived;
    sender->in_step += arrived;
    sender->total += arrived;
    if (arrived > 0)
        sender->smooth_us +=
            (sender->trip_us[slot] - sender->smooth_us) * fmin (arrived / 12000, 1);
    if (sender->flying + 2 * arrived >= sender->window / 2)
        sender->window +=
            sender->window < sender->threshold ? arrived : arrived * sqrt (1500 / sender->window);
    if (self->loss > 0 && draw (self) < arrived / 1500 * self->loss)
        sender->threshold = sender->window = fmax (0.7 * sender->window, 3000);
    if (sender->window_max > 0)
        sender->window = fmin (sender->window, sender->window_max);
    if (sender->off)
        sender->unsent = 0;
    else if (sender->round <= 0)
        sender->unsent = 1e9;
    else if (sender->unsent + sender->flying < 1500 &&
             (sender->idle_ms += TICK_MS) >= sender->pause_ms) {
        sender->unsent = sender->round;
        sender->idle_ms = 0;
    }
    double bytes = fmax (fmin (sender->unsent, sender->window - sender->flying), 0);
    if (sender->limit > 0)
        bytes = fmin (bytes, sender->limit * TICK_MS / 1000);
    sender->unsent -= bytes;
    sender->flying += bytes;
    sender->sending_ms += sender->unsent + sender->flying > 1 ? TICK_MS : 0;
    return bytes;
}

static void tick (network_t *self)
{
    double sent[SENDERS_MAX + 1] = {0};
    sent[self->count] = self->others * TICK_MS / 1000;
    for (size_t i = 0; i < self->count; i++)
        sent[i] = transmit (self, &self->senders[i]);
    pass (self, &self->uplink, sent);
    for (size_t peer = 0; peer < PEERS; peer++) {
        double bytes[SENDERS_MAX + 1] = {0};
        for (size_t i = 0; i < self->count; i++)
            bytes[i] = self->senders[i].peer == peer ? sent[i] : 0;
        pass (self, &self->peers[peer], bytes);
        double back_ms = (double)self->base_ms[peer] + self->back_ms;
        size_t slot = (size_t)((self->now_ms + (int64_t)back_ms) / TICK_MS + 1) % LATE_TICKS;
        double trip_ms = back_ms + delay_ms (&self->uplink) + delay_ms (&self->peers[peer]);
        for (size_t i = 0; i < self->count; i++)
            if (bytes[i] > 0) {
                self->senders[i].acknowledged[slot] += bytes[i];
                self->senders[i].trip_us[slot] = 1000 * trip_ms;
            }
    }
}

static pace_sample_t measure (const network_t *self, size_t i, double stall_ms)
{
    const sender_t *sender = &self->senders[i];
    uint64_t rate = (uint64_t)(sender->in_step * PACE_STEPS);
    return (pace_sample_t){
        .id = i + 1,
        .peer = {{(uint8_t)(sender->peer + 1)}},
        .kind = (int)sender->kind,
        .round_trip_us = rate ? (uint64_t)(sender->smooth_us + 1000 * stall_ms) + 1 : 0,
        .base_us = (uint64_t)((double)self->base_ms[sender->peer] + sender->opened_ms) * 1000,
        .bytes_per_s = rate,
        .delivery_rate = rate,
        .busy = sender->unsent > 1 || sender->flying > 32768,
        .full = sender->unsent > 1,
        .limited = sender->unsent > 1,
        .sending_percent = (uint64_t)sender->sending_ms * 100 / PACE_STEP_MS};
}

static void control (network_t *self)
{
    pace_sample_t samples[SENDERS_MAX];
    double stall_ms = draw (self) < 0.2 ? draw (self) * self->stall_ms : 0;
    for (size_t i = 0; i < self->count; i++) {
        samples[i] = measure (self, i, stall_ms + 3 * draw (self));
        self->senders[i].in_step = 0;
        self->senders[i].sending_ms = 0;
        if (self->burst > 0 && draw (self) < 0.2)
            samples[i].delivery_rate = (uint64_t)self->burst;
        pace_note (&self->pace, &owner, &samples[i], self->now_ms);
    }
    pace_decide (&self->pace, self->now_ms);
    for (size_t i = 0; i < self->count; i++)
        self->senders[i].limit = (double)pace_limit_of (&self->pace, &owner, &samples[i]);
}

/*  Afterwards, total is the mean rate of each sender. Returns their sum. */
static double run (network_t *self, int64_t seconds)
{
    double ticks = (double)seconds * 1000 / TICK_MS, sum = 0;
    self->queue_ms = self->peer_queue_ms = 0;
    for (size_t i = 0; i < self->count; i++)
        self->senders[i].total = 0;
    for (int64_t end_ms = self->now_ms + seconds * 1000; self->now_ms < end_ms;) {
        tick (self);
        self->queue_ms += delay_ms (&self->uplink) / ticks;
        self->peer_queue_ms += delay_ms (&self->peers[1]) / ticks;
        self->now_ms += TICK_MS;
        if (self->now_ms % PACE_STEP_MS == 0)
            control (self);
    }
    for (size_t i = 0; i < self->count; i++)
        sum += self->senders[i].total /= (double)seconds;
    return sum;
}

static sender_t *add_sender (network_t *self, pace_kind_t kind, uint8_t peer)
{
    sender_t *sender = &self->senders[self->count++];
    *sender = (sender_t){.kind = kind, .peer = peer, .window = 15000, .threshold = INFINITY};
    self->uplink.count = self->count;
    for (size_t i = 0; i < PEERS; i++)
        self->peers[i].count = self->count;
    return sender;
}

/*  Runs a story with several seeds, on an uplink whose queue holds a second. */
static void tell (void (*story) (network_t *), double mbit, int64_t base_ms)
{
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        network_t *network = memory_new (sizeof *network);
        network->uplink = (queue_t){.rate = mbit * MBIT, .size = mbit * MBIT};
        network->seed = seed;
        network->now_ms = 1000000;
        for (size_t peer = 0; peer < PEERS; peer++)
            network->base_ms[peer] = (int64_t)((double)base_ms * (0.75 + draw (network) / 2));
        story (network);
        pace_free (&network->pace);
        free (network);
    }
}

#define assert_between(value, low, high) \
    assert_in_range ((uint64_t)(value), (uint64_t)(low), (uint64_t)(high))

static void assert_full_and_short (network_t *self, int64_t seconds)
{
    assert_between (100 * run (self, seconds) / self->uplink.rate, 90, 105);
    assert_between (self->queue_ms, 0, 80 + 2 * self->base_ms[0]);
}

/*  ---- stories ------------------------------------------------------------------------------- */

static void changing_link (network_t *self)
{
    for (uint8_t i = 0; i < 4; i++)
        add_sender (self, PACE_TENSORS, i % 3);
    run (self, 8);
    assert_full_and_short (self, 40);
    for (size_t i = 0; i < self->count; i++)
        assert_between (100 * self->senders[i].total / self->uplink.rate, 18, 32);
    self->uplink.rate /= 5;
    run (self, 30);
    assert_full_and_short (self, 40);
    self->uplink.rate *= 10;
    run (self, 8);
    assert_full_and_short (self, 40);
}

static void the_queue_stays_short_and_the_link_full (void **state)
{
    (void)state;
    tell (changing_link, 5, 20);
    tell (changing_link, 40, 100);
}

/*  A round takes 1.3 s at the rate of the link, and the round trip. */
static void rounds_on_a_busy_machine (network_t *self)
{
    self->stall_ms = 300;
    for (uint8_t i = 0; i < 2; i++) {
        sender_t *sender = add_sender (self, PACE_TENSORS, 0);
        sender->round = 0.65 * self->uplink.rate;
        sender->pause_ms = 1500;
    }
    run (self, 10);
    double round_s = 1.3 * self->uplink.rate / run (self, 120);
    assert_between (100 * 1.3 / (round_s - 1.5 - (double)self->base_ms[0] / 1000), 85, 110);
}

static void steady_on_a_busy_machine (network_t *self)
{
    self->stall_ms = 300;
    add_sender (self, PACE_TENSORS, 0);
    run (self, 8);
    assert_full_and_short (self, 60);
}

/*  For two seconds in ten, the machine is so busy that a quarter of the data passes. */
static void short_slumps (network_t *self)
{
    double rate = self->uplink.rate, sum = 0;
    add_sender (self, PACE_TENSORS, 0);
    run (self, 8);
    for (int i = 0; i < 6; i++) {
        self->uplink.rate = rate / 4;
        run (self, 2);
        self->uplink.rate = rate;
        sum += run (self, 8);
    }
    assert_between (100 * sum / 6 / rate, 85, 105);
}

static void delays_and_pauses_do_not_hold_a_fast_link_back (void **state)
{
    (void)state;
    tell (rounds_on_a_busy_machine, 100, 100);
    tell (steady_on_a_busy_machine, 100, 100);
    tell (short_slumps, 100, 100);
}

static void queue_on_the_way_back (network_t *self)
{
    add_sender (self, PACE_TENSORS, 0);
    self->back_ms = 200;
    run (self, 15);
    assert_between (100 * run (self, 90) / self->uplink.rate, 85, 105);
    assert_between (self->queue_ms, 0, 300);
}

static void traffic_in_the_other_direction_does_not_hold_it_back (void **state)
{
    (void)state;
    tell (queue_on_the_way_back, 20, 50);
}

/*  The others use half of the link, and never slow down. */
static void other_senders (network_t *self)
{
    for (uint8_t i = 0; i < 4; i++)
        add_sender (self, PACE_TENSORS, i);
    run (self, 10);
    self->others = 0.5 * self->uplink.rate;
    run (self, 20);
    assert_between (100 * run (self, 60) / self->uplink.rate, 42, 60);
    self->others = 0;
    run (self, 40);
    assert_full_and_short (self, 40);
}

static void it_takes_what_others_leave (void **state)
{
    (void)state;
    tell (other_senders, 5, 20);
}

static void slow_peers (network_t *self)
{
    sender_t *fast = add_sender (self, PACE_TENSORS, 0), *slow = add_sender (self, PACE_TENSORS, 1);
    add_sender (self, PACE_TENSORS, 2)->window_max = 5000; /* it reads slowly */
    self->peers[1].rate = self->peers[1].size = 2 * MBIT;
    run (self, 15);
    assert_full_and_short (self, 40);
    assert_between (100 * slow->total / self->peers[1].rate, 85, 105);
    assert_between (self->peer_queue_ms, 0, 250);
    fast->off = self->senders[2].off = true;
    run (self, 10);
    fast->off = false;
    assert_between (100 * run (self, 3) / self->uplink.rate, 80, 105);
}

static void a_slow_peer_does_not_hold_the_others_back (void **state)
{
    (void)state;
    tell (slow_peers, 50, 40);
}

static void tensors_and_files (network_t *self)
{
    sender_t *tensors = add_sender (self, PACE_TENSORS, 0);
    sender_t *files = add_sender (self, PACE_FILES, 1), *logs = add_sender (self, PACE_LOGS, 2);
    run (self, 12);
    assert_between (100 * run (self, 40) / self->uplink.rate, 88, 105);
    assert_between (self->queue_ms, 0, 150);
    assert_between (100 * (files->total + logs->total) / self->uplink.rate, 16, 24);
    tensors->off = true;
    run (self, 2);
    assert_between (100 * run (self, 20) / self->uplink.rate, 85, 105);
    assert_between (self->queue_ms, 0, 150);
}

static void tensors_and_files_without_a_queue (network_t *self)
{
    self->uplink.size /= 40;
    tensors_and_files (self);
}

static void files_get_a_fifth_while_tensors_wait (void **state)
{
    (void)state;
    tell (tensors_and_files, 2, 0);
    tell (tensors_and_files, 2, 40);
    tell (tensors_and_files_without_a_queue, 20, 20);
}

static void files_beside_a_slow_peer (network_t *self)
{
    sender_t *fast = add_sender (self, PACE_TENSORS, 0), *slow = add_sender (self, PACE_TENSORS, 1);
    sender_t *files = add_sender (self, PACE_FILES, 2);
    self->peers[1].rate = self->uplink.rate / 6;
    self->peers[1].size = self->peers[1].rate / 3;
    run (self, 15);
    fast->off = true;
    run (self, 3);
    run (self, 10);
    assert_between (100 * files->total / self->uplink.rate, 55, 85);
    assert_between (100 * slow->total / self->peers[1].rate, 80, 105);
    fast->off = false;
    run (self, 3);
    run (self, 20);
    assert_between (100 * files->total / self->uplink.rate, 16, 24);
}

static void files_get_what_tensors_for_a_slow_peer_leave (void **state)
{
    (void)state;
    tell (files_beside_a_slow_peer, 5, 20);
    tell (files_beside_a_slow_peer, 20, 20);
}

static void fast_link (network_t *self)
{
    sender_t *sender = add_sender (self, PACE_TENSORS, 0);
    run (self, 10);
    assert_true (sender->limit == 0);
    assert_false (pace_is_slow (&self->pace, &(record_key_t){{1}}));
}

static void slow_link (network_t *self)
{
    sender_t *sender = add_sender (self, PACE_TENSORS, 0);
    run (self, 20);
    assert_true (pace_is_slow (&self->pace, &(record_key_t){{1}}));
    assert_between (100 * self->pace.load.carries / self->uplink.rate, 85, 110);
    sender->off = true;
    run (self, 300);
    assert_between (100 * sender->limit / self->uplink.rate, 85, 130);
}

static void only_slow_links_have_a_limit_and_keep_it (void **state)
{
    (void)state;
    tell (fast_link, 2000, 10);
    tell (slow_link, 5, 20);
}

/*  The kernel sends whole segments: up to 64 KB on a short path, and two packets on a long one. Under
    a low limit, most steps then carry nothing. Returns the limit after that time. */
static double send_segments (network_t *self, double segment, int64_t queue_ms, int seconds)
{
    sender_t *sender = &self->senders[0];
    double credit = 0;
    sender->smooth_us = 1000 * (double)(self->base_ms[0] + queue_ms);
    for (int i = 0; i < seconds * PACE_STEPS && sender->limit > 0; i++) {
        credit += sender->limit / PACE_STEPS;
        sender->in_step = floor (credit / segment) * segment;
        credit -= sender->in_step;
        sender->unsent = sender->in_step > 0 ? 1e9 : 0; /* as pace_socket_measure sees it */
        self->now_ms += PACE_STEP_MS;
        control (self);
    }
    return sender->limit > 0 ? sender->limit : INFINITY;
}

static void link_that_becomes_fast (network_t *self)
{
    sender_t *sender = add_sender (self, PACE_FILES, 0);
    run (self, 30);
    assert_between (sender->limit, PACE_SLOWEST, 2 * self->uplink.rate);
    assert_between (send_segments (self, 65160, 500, 60), PACE_SLOWEST, 2 * self->uplink.rate);
    assert_true (send_segments (self, 65160, 0, 40) > 10 * MBIT);
}

static void a_low_limit_rises_although_segments_are_rare (void **state)
{
    (void)state;
    tell (link_that_becomes_fast, 0.2, 0);
    tell (link_that_becomes_fast, 0.2, 20);
    tell (link_that_becomes_fast, 1, 0);
}

static sender_t *add_rounds (network_t *self, uint8_t peer, double bytes)
{
    sender_t *sender = add_sender (self, PACE_TUNNEL, peer);
    sender->round = bytes;
    sender->pause_ms = 1000;
    return sender;
}

static void bursts (network_t *self)
{
    self->burst = 3000.0 * MBIT;
    for (uint8_t i = 0; i < 3; i++)
        add_rounds (self, i, self->uplink.rate);
    run (self, 2);
    for (int i = 0; i < 20; i++) {
        self->pace.sent[PACE_TENSORS] = 0;
        double sent = run (self, 1);
        assert_between (100 * self->pace.load.carries / self->uplink.rate, 75, 110);
        assert_between (self->pace.sent[PACE_TENSORS], 0.99 * sent, 1.01 * sent + 1);
        for (uint8_t peer = 1; peer <= 3; peer++)
            assert_true (pace_is_slow (&self->pace, &(record_key_t){{peer}}));
    }
}

static void a_burst_is_not_the_rate_of_the_link (void **state)
{
    (void)state;
    tell (bursts, 20, 0);
    tell (bursts, 20, 20);
}

/*  Each peer gets short bursts, and the acknowledgements wait in the queues of the peers. */
static double send_bursts (network_t *self, int64_t seconds)
{
    double sum = 0;
    for (int64_t i = 0; i < seconds; i++) {
        self->back_ms = 150 * draw (self);
        sum += run (self, 1);
    }
    return sum / (double)seconds;
}

static void exchange_of_bursts (network_t *self)
{
    for (uint8_t i = 0; i < 6; i++) {
        sender_t *sender = add_rounds (self, i % PEERS, self->uplink.rate * (0.1 + 0.02 * i));
        sender->pause_ms = 200 + 100 * i;
    }
    send_bursts (self, 10);
    assert_between (100 * send_bursts (self, 30) / self->uplink.rate, 80, 105);
}

static void bursts_to_several_peers_fill_a_slow_link (void **state)
{
    (void)state;
    tell (exchange_of_bursts, 4, 30);
}

/*  The first connection carries little once further flows are open. */
static void add_flows (network_t *self, size_t count)
{
    add_sender (self, PACE_TENSORS, 0)->window_max = 1500;
    while (self->count < count)
        add_sender (self, PACE_TENSORS, 0)->opened_ms = 400;
}

static void many_flows (network_t *self)
{
    add_flows (self, 64);
    run (self, 15);
    assert_full_and_short (self, 20);
    assert_true (pace_is_slow (&self->pace, &(record_key_t){{1}}));
    assert_between (100 * self->pace.load.carries / self->uplink.rate, 85, 110);
}

static void many_flows_with_loss (network_t *self)
{
    self->loss = 0.01;
    many_flows (self);
}

/*  The queues of both directions hold a round trip each, as those of good routers do. */
static void good_routers (network_t *self)
{
    add_flows (self, 16);
    self->back_ms = 0.9 * (double)self->base_ms[0];
    self->uplink.size = self->uplink.rate * self->back_ms / 1000;
    run (self, 5);
    for (int i = 0; i < 15; i++)
        assert_between (100 * run (self, 2) / self->uplink.rate, 82, 105);
    assert_between (100 * run (self, 16) / self->uplink.rate, 93, 105);
}

/*  No single flow is fast. */
static void many_flows_on_a_fast_link (network_t *self)
{
    add_flows (self, 64);
    self->uplink.size /= 50;
    run (self, 3);
    assert_false (pace_is_slow (&self->pace, &(record_key_t){{1}}));
}

static void many_flows_count_as_one_connection (void **state)
{
    (void)state;
    tell (many_flows, 3, 20);
    tell (many_flows, 100, 100);
    tell (many_flows_with_loss, 50, 100);
    tell (good_routers, 100, 100);
    tell (many_flows_on_a_fast_link, 4000, 10);
}

/*  Returns the rate after so many equal steps. */
static double carry (pace_load_t *load, pace_speed_t *speed, int steps, pace_sample_t sample)
{
    for (int i = 0; i < steps; i++) {
        pace_load_add (load, speed, &sample);
        pace_load_step (load);
    }
    return load->carries;
}

static void the_rate_counts_only_the_time_of_sending (void **state)
{
    (void)state;
    pace_load_t load = {0};
    pace_speed_t speed = {0};
    pace_sample_t waits = {.bytes_per_s = 1000000, .sending_percent = 40, .limited = true};
    pace_sample_t little = {.bytes_per_s = 300000};
    pace_sample_t passes = {.bytes_per_s = 1000000, .sending_percent = 4};
    pace_sample_t fast = {.bytes_per_s = 50000000, .sending_percent = 5, .delivery_rate = 1 << 30};
    assert_between (carry (&load, &speed, 5, waits), 0, 0);
    assert_between (carry (&load, &speed, 10, waits), 2490000, 2510000);
    assert_between (carry (&load, &speed, 100, little), 2490000, 2510000);
    assert_between (carry (&load, &speed, 10, passes), 24900000, 25100000);
    waits.sending_percent = 100;
    assert_between (carry (&load, &speed, 40, waits), 990000, 1010000);
    carry (&load, &speed, 1, fast);
    assert_false (speed.slow);
    waits.sending_percent = 10; /* a fast link is full for a moment */
    waits.delivery_rate = fast.delivery_rate;
    carry (&load, &speed, 100, waits);
    assert_false (speed.slow);
}

static void a_short_transfer_shows_that_a_link_has_become_fast (void **state)
{
    (void)state;
    pace_load_t load = {0};
    pace_speed_t speed = {0};
    pace_sample_t waits = {.bytes_per_s = MBIT, .sending_percent = 100, .limited = true};
    assert_between (carry (&load, &speed, 40, waits), MBIT, MBIT);
    waits.bytes_per_s = 50 * MBIT; /* a router may let this pass in a burst */
    assert_between (carry (&load, &speed, 1, waits), MBIT, MBIT);
    waits.bytes_per_s = 200 * MBIT;
    assert_between (carry (&load, &speed, 1, waits), 200 * MBIT, 200 * MBIT);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (the_queue_stays_short_and_the_link_full),
        cmocka_unit_test (delays_and_pauses_do_not_hold_a_fast_link_back),
        cmocka_unit_test (traffic_in_the_other_direction_does_not_hold_it_back),
        cmocka_unit_test (it_takes_what_others_leave),
        cmocka_unit_test (a_slow_peer_does_not_hold_the_others_back),
        cmocka_unit_test (files_get_a_fifth_while_tensors_wait),
        cmocka_unit_test (files_get_what_tensors_for_a_slow_peer_leave),
        cmocka_unit_test (only_slow_links_have_a_limit_and_keep_it),
        cmocka_unit_test (a_low_limit_rises_although_segments_are_rare),
        cmocka_unit_test (a_burst_is_not_the_rate_of_the_link),
        cmocka_unit_test (bursts_to_several_peers_fill_a_slow_link),
        cmocka_unit_test (many_flows_count_as_one_connection),
        cmocka_unit_test (the_rate_counts_only_the_time_of_sending),
        cmocka_unit_test (a_short_transfer_shows_that_a_link_has_become_fast),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
