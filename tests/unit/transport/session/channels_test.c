/*  channels_test - streams arrive whole however the connection is cut, and a peer cannot exceed its credit */
#include "transport/session/channels.h"

#include "runtime/random.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

enum { COUNT = 3, PERIOD = 251 };

static channels_t sides[2];
static uint8_t pattern[FRAME_MAX + PERIOD];

static void take_open (void *owner, const frame_t *frame)
{
    channels_open (owner, frame->channel, true, true);
}

static void pass (int from, size_t size)
{
    buffer_t *unsent = &sides[from].unsent;
    size = size < unsent->size ? size : unsent->size;
    assert_true (channels_receive (&sides[!from], unsent->data, size));
    unsent->size -= size;
    if (size)
        memmove (unsent->data, unsent->data + size, unsent->size);
}

static void begin (void)
{
    for (size_t i = 0; i < sizeof pattern; i++)
        pattern[i] = (uint8_t)(i % PERIOD);
    for (int i = 0; i < 2; i++) {
        channels_free (&sides[i]);
        sides[i] = (channels_t){.take = take_open, .owner = &sides[i]};
    }
    for (unsigned i = 0; i < COUNT; i++) {
        channels_tell (&sides[0], (frame_t){FRAME_OPEN, (uint8_t)i, NULL, 0});
        channels_open (&sides[0], (uint8_t)i, true, true);
    }
    pass (0, SIZE_MAX);
}

static size_t least (size_t a, size_t b)
{
    return a < b ? a : b;
}

/*  Nobody reads channel 0, and side 1 discards channel 1. */
static void test_streams (void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 5; seed++) {
        const size_t whole = CHANNEL_WINDOW + 300000 * seed;
        size_t sent[2][COUNT] = {{0}}, got[2][COUNT] = {{0}};
        random_t random;
        random_seed (&random, seed);
        begin ();
        channels_deliver (&sides[1], 1, 0);
        for (int step = 0; step < 40000; step++) {
            const int side = (int)random_below (&random, 2);
            const uint8_t i = (uint8_t)random_below (&random, COUNT);
            const size_t size = 1 + random_below (&random, step % 2 ? 5 : FRAME_MAX);
            const channel_t *channel = &sides[side].items[i];
            const size_t out = least (least (size, channel->credit), whole - sent[side][i]);
            const size_t in = i ? least (size, channel_count_waiting (channel)) : 0;
            if (channel->sends && channel->credit) {
                channels_send (&sides[side], i, pattern + sent[side][i] % PERIOD, out);
                sent[side][i] += out;
            }
            if (in && !random_below (&random, seed)) {
                assert_false (memcmp (channel->waiting.data + channel->delivered,
                                      pattern + got[side][i] % PERIOD, in));
                channels_deliver (&sides[side], i, in);
                got[side][i] += in;
            }
            pass (side, size);
        }
        assert_int_equal (got[0][1], whole);
        for (int side = 0; side < 2; side++) {
            assert_int_equal (sent[side][0], CHANNEL_WINDOW);
            assert_int_equal (got[side][2], whole);
            assert_false (sides[side].items[1].is_used || sides[side].items[2].is_used);
        }
    }
}

static void test_violations (void **state)
{
    static const uint8_t wrong[][8] = {
        {FRAME_DATA, COUNT, 0, 4},           /* not open */
        {FRAME_OPEN, CHANNELS_MAX, 0, 4},    /* no such channel */
        {FRAME_OPEN, 0, 0, 4},               /* in use */
        {FRAME_CREDIT, 0, 0, 4, 0, 0, 0, 1}, /* more than the window */
        {FRAME_END, 0, 0, 0, FRAME_DATA, 0}};
    (void)state;
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        begin ();
        assert_false (channels_receive (&sides[1], wrong[i], sizeof wrong[i]));
    }
    begin ();
    for (int i = 0; i <= CHANNEL_WINDOW / FRAME_MAX; i++)
        channels_tell (&sides[0], (frame_t){FRAME_DATA, 0, pattern, FRAME_MAX});
    assert_false (channels_receive (&sides[1], sides[0].unsent.data, sides[0].unsent.size));
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_streams),
                                       cmocka_unit_test (test_violations)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
