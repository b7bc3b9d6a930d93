/*  contributor_window_test - the window of a rank, on a model of a link */
#include "actors/aggregator/contributor/window.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

enum { CHUNK = 256 << 10, CHUNKS = 8000 };

typedef struct {
    double bytes_per_s;
    int64_t round_trip_ms;
    int64_t waited_ms; /* each chunk, for another rank */
} path_t;

/*  Sends CHUNKS. Returns the last window, and which part of the link the second half has used. */
static uint64_t send_all (const path_t *path, double *ret_used)
{
    static struct {
        int64_t sent_ns, done_ns;
        uint64_t delivered;
    } chunks[CHUNKS];
    window_t window = {0};
    int64_t now = 0, link_free = 0, chunk_ns = (int64_t)(CHUNK * 1e9 / path->bytes_per_s);
    for (size_t sent = 0, done = 0; done < CHUNKS; done++) {
        for (; sent < CHUNKS && (sent - done) * CHUNK < window_bytes (&window); sent++) {
            link_free = (link_free > now ? link_free : now) + chunk_ns;
            chunks[sent].sent_ns = now;
            chunks[sent].done_ns = link_free + (path->round_trip_ms + path->waited_ms) * 1000000;
            chunks[sent].delivered = window.delivered;
        }
        now = chunks[done].done_ns;
        window_add_sample (&window,
                           &(window_sample_t){.bytes = CHUNK,
                                              .delivered = chunks[done].delivered,
                                              .took_ns = now - chunks[done].sent_ns,
                                              .waited_us = (uint64_t)path->waited_ms * 1000});
    }
    int64_t half_ns = now - chunks[CHUNKS / 2 - 1].done_ns;
    *ret_used = (double)chunk_ns * CHUNKS / 2 / (double)half_ns;
    uint64_t bytes = window_bytes (&window);
    window_reset (&window);
    return bytes;
}

static void test_fills_a_long_fat_link (void **state)
{
    (void)state;
    double used;
    assert_in_range (send_all (&(path_t){1.25e9, 100, 0}, &used), 125000000, 252000000);
    assert_true (used > 0.99);
}

static void test_stays_small_elsewhere (void **state)
{
    (void)state;
    double used;
    assert_int_equal (send_all (&(path_t){12.5e6, 100, 0}, &used), WINDOW_BYTES_FAR);
    assert_int_equal (send_all (&(path_t){1.25e9, 1, 500}, &used), WINDOW_BYTES_NEAR);
    assert_int_equal (send_all (&(path_t){5e9, 1, 0}, &used), WINDOW_BYTES_NEAR);
    assert_true (used > 0.99);
}

static void test_has_a_limit (void **state)
{
    (void)state;
    double used;
    assert_int_equal (send_all (&(path_t){12.5e9, 300, 0}, &used), WINDOW_BYTES_MAX);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_fills_a_long_fat_link),
        cmocka_unit_test (test_stays_small_elsewhere),
        cmocka_unit_test (test_has_a_limit),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
