/*  flows_ending_test - one end of a connection whose flows have ended, or that is about to end */
#include "transport/flows/flows.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

enum { FRAME_BYTES = 2 * FLOW_UNIT, WINDOW = 1 << 20 };

static flows_t *flows;
static uint64_t pieces, bytes, probe; /* that were sent on the first flow */

/*  The sockets of all further flows refuse. */
static bool send_piece (void *owner, size_t slot, piece_t *piece)
{
    (void)owner;
    if (slot)
        return false;
    pieces++;
    bytes += piece->head.size + piece->payload.size;
    return true;
}

static bool send_ack (void *owner, const flow_ack_t *ack)
{
    (void)owner;
    probe = ack->probe ? ack->probe : probe;
    return true;
}

static int start (void **state)
{
    (void)state;
    flows_config_t config = {.far = true,
                             .window = WINDOW,
                             .round_trip_us = 100000,
                             .send_piece = send_piece,
                             .send_ack = send_ack};
    pieces = bytes = probe = 0;
    flows = flows_new (&config, 0);
    return 0;
}

static int stop (void **state)
{
    (void)state;
    flows_destroy (&flows);
    return 0;
}

static void send_frame (void)
{
    static const uint8_t head[FRAME_BYTES];
    flows_send (flows, 0, &(record_bytes_t){head, sizeof head}, NULL, 0);
    flows_flush (flows, 0);
}

/*  Answers the last probe, and acknowledges that many pieces. */
static void answer (uint64_t received)
{
    flow_progress_t progress = {0, received};
    flow_ack_t ack = {.flows = {&progress, 1}, .echo = probe};
    assert_int_equal (flows_receive_ack (flows, &ack, 0), 0);
    flows_flush (flows, 0);
}

static void the_first_flow_sends_what_all_others_refuse (void **state)
{
    (void)state;
    for (uint64_t flow = 1; flow < 8; flow++)
        flows_open (flows, flow, 0);
    send_frame ();
    assert_int_equal (bytes, FRAME_BYTES);
}

static void only_a_probe_behind_all_pieces_confirms_them (void **state)
{
    (void)state;
    assert_false (flows_confirm (flows, FRAME_BYTES));
    send_frame ();
    answer (pieces - 1);
    assert_false (flows_confirm (flows, FRAME_BYTES));
    answer (pieces);
    assert_false (flows_confirm (flows, FRAME_BYTES));
    answer (pieces);
    assert_true (flows_confirm (flows, FRAME_BYTES));
}

static void a_probe_does_not_confirm_a_later_plain_frame (void **state)
{
    (void)state;
    assert_false (flows_confirm (flows, 100));
    flows_flush (flows, 0);
    assert_false (flows_confirm (flows, 200));
    answer (0);
    assert_false (flows_confirm (flows, 200));
    answer (0);
    assert_true (flows_confirm (flows, 200));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (the_first_flow_sends_what_all_others_refuse, start, stop),
        cmocka_unit_test_setup_teardown (only_a_probe_behind_all_pieces_confirms_them, start, stop),
        cmocka_unit_test_setup_teardown (a_probe_does_not_confirm_a_later_plain_frame, start, stop),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
