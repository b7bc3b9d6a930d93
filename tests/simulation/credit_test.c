/*  credit_test - a sender that is a hundred times faster than its receiver, in virtual time

    The test plays both links and the network between them. The frames, the intake, the messages and
    the mailbox are the product's. A seed chooses the sizes of the messages, the delay of the network,
    and when the receiving actor stands still.
*/
#include "find_planted.h"
#include "runtime/mailbox.h"
#include "runtime/random.h"
#include "transport/link/link_intake.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

#define LOAD(F)                         \
    F (UINT, number, _, .doc = "Any.") \
    F (BYTES, data, _, .doc = "Any.")
RECORD_DECLARE (load, LOAD)
#define RECORD_SELF load_t
RECORD_DEFINE (load, 50001, 0, "A message.", LOAD)
#undef RECORD_SELF

/*  The sizes and times of a control link. */
enum {
    KIB = 1 << 10,
    MIB = 1 << 20,
    WINDOW = 8 * MIB,
    FRAME_COST = WINDOW / 1024,
    COALESCE_SIZE = 64 * KIB,
    STEP_MS = 20
};
enum { SEEDS = 2, SPEED_UP = 100, DATA_MAX = 256 * KIB, DELAY_MS_MAX = 10, RUN_MS = 2000 };

typedef struct {
    int64_t due_ms;
    buffer_t frame;  /* to the receiver; or */
    uint64_t credit; /* to the sender */
} packet_t;

typedef ARRAY (packet_t) wire_t;

typedef struct {
    size_t data_max; /* of a message */
    uint64_t rate;   /* messages that the actor takes in a millisecond */
} traffic_t;

typedef struct {
    traffic_t traffic;
    random_t random;
    int64_t now_ms, delay_ms, pause_from_ms, pause_until_ms;
    wire_t forth, back;

    uint64_t total, written, sent, acknowledged; /* of the sender */

    uint64_t received, credited; /* of the receiver */
    link_intake_t intake;
    backlog_t *backlog;
    mailbox_t *mailbox;
    uint64_t taken;
    bool has_waited;
} world_t;

static void send_frames (world_t *self)
{
    static const uint8_t data[DATA_MAX];
    const uint64_t end = self->written + SPEED_UP * self->traffic.rate;
    while (self->written < end && self->written < self->total &&
           self->sent - self->acknowledged < WINDOW) {
        packet_t packet = {.due_ms = self->now_ms + self->delay_ms};
        while (packet.frame.size < COALESCE_SIZE && self->written < self->total) {
            const size_t size = random_below (&self->random, self->traffic.data_max + 1);
            link_frame_append (&packet.frame,
                               &(link_envelope_t){.kind = load_record.id, .to_actor = "app"},
                               &load_record, &(load_t){self->written++, {data, size}});
        }
        self->sent += packet.frame.size + FRAME_COST;
        *array_add (&self->forth) = packet;
    }
}

static void deliver (void *context, link_frame_t *rest, payload_t *bulk)
{
    world_t *self = context;
    link_envelope_t envelope;
    assert_null (bulk);
    assert_int_equal (link_frame_next (rest, &envelope), 1);
    message_t *message = message_decode (&load_record, envelope.body, envelope.body_size, NULL);
    backlog_add (self->backlog, message);
    assert_int_equal (mailbox_push (self->mailbox, &message), MAILBOX_PUSHED);
}

static void receive_frames (world_t *self)
{
    const link_intake_sink_t sink = {self->backlog, LINK_BACKLOG_BYTES, deliver, self};
    if (self->now_ms % STEP_MS == 0)
        link_intake_resume (&self->intake, &sink);
    while (self->forth.count && self->forth.items[0].due_ms <= self->now_ms) {
        buffer_t *frame = &self->forth.items[0].frame;
        const uint64_t cost = frame->size + FRAME_COST;
        self->received += cost;
        const link_frame_t rest = {frame->data, frame->data + frame->size};
        link_intake_add (&self->intake, &sink, (link_intake_frame_t){rest, .cost = cost});
        buffer_free (frame);
        array_remove (&self->forth, 0);
    }
    const uint64_t credit = link_intake_credit (&self->intake, self->received);
    if (credit - self->credited >= WINDOW / 4) {
        self->credited = credit;
        *array_add (&self->back) = (packet_t){self->now_ms + self->delay_ms, .credit = credit};
    }
}

static void receive_credit (world_t *self)
{
    while (self->back.count && self->back.items[0].due_ms <= self->now_ms) {
        self->acknowledged = self->back.items[0].credit;
        array_remove (&self->back, 0);
    }
}

static void run_actor (world_t *self)
{
    if (self->now_ms >= self->pause_from_ms && self->now_ms < self->pause_until_ms)
        return;
    message_t *message;
    for (uint64_t i = 0; i < self->traffic.rate && (message = mailbox_pop (self->mailbox)); i++) {
        assert_int_equal (message_body (message, load)->number, self->taken++);
        message_release (&message);
    }
}

static void check_budgets (world_t *self)
{
    const size_t frame_max = COALESCE_SIZE + DATA_MAX + FRAME_COST + KIB;
    assert_true (backlog_bytes (self->backlog) < LINK_BACKLOG_BYTES + 2 * DATA_MAX);
    assert_true (self->intake.cost < WINDOW + frame_max);
    assert_true (self->received - self->credited < WINDOW + frame_max); /* else the link hangs up */
    self->has_waited |= self->intake.cost > 0;
}

static void run (traffic_t traffic, uint64_t seed)
{
    inbox_t *inbox = inbox_new (NULL);
    const address_t actor = address_local ("app", 0);
    world_t world = {.traffic = traffic,
                     .total = RUN_MS * traffic.rate,
                     .backlog = backlog_new (),
                     .mailbox = mailbox_new (inbox, &actor, 0, 0, NULL)};
    random_seed (&world.random, seed);
    world.delay_ms = 1 + (int64_t)random_below (&world.random, DELAY_MS_MAX);
    const int64_t pause_ms = (int64_t)random_below (&world.random, 60000);
    world.pause_from_ms = (int64_t)random_below (&world.random, RUN_MS / 2);
    world.pause_until_ms = world.pause_from_ms + pause_ms;
    /*  All messages arrive, and the actor never waits for one after the first. */
    for (; world.now_ms <= world.delay_ms + RUN_MS + pause_ms; world.now_ms++) {
        receive_credit (&world);
        send_frames (&world);
        receive_frames (&world);
        check_budgets (&world);
        run_actor (&world);
    }
    assert_int_equal (world.taken, world.total);
    assert_true (world.has_waited);
    assert_int_equal (backlog_bytes (world.backlog), 0);
    link_intake_clear (&world.intake);
    backlog_release (&world.backlog);
    mailbox_release (&world.mailbox);
    inbox_close (&inbox);
    array_free (&world.forth);
    array_free (&world.back);
}

static void chunks_of_files_wait_at_the_sender (void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++)
        run ((traffic_t){.data_max = DATA_MAX, .rate = 1}, seed);
}

/*  These take ten times more memory when they are decoded, so one window of them is too much. */
static void small_messages_wait_undecoded (void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++)
        run ((traffic_t){.data_max = 16, .rate = 200}, seed);
}

static int run_all (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (chunks_of_files_wait_at_the_sender),
        cmocka_unit_test (small_messages_wait_undecoded),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    return run_all () || find_planted (PLANTED_CREDIT, run_all);
}
