/*  p2p_window_test - a sender that always has data, on links of several speeds and lengths */
#include "actors/collective/p2p/window.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

enum { PARCEL = 512 << 10, QUEUE = 1024, COUNT = 8000 };

typedef struct {
    double share;     /* of the link's rate */
    double longest_s; /* until a receipt, after the first window */
    size_t largest;   /* window, in the second half */
} result_t;

static result_t send_over (double bytes_per_s, double round_trip_s)
{
    p2p_window_t window = p2p_window_make ();
    double left[QUEUE], back[QUEUE], now = 0, link_free = 0;
    result_t result = {0};
    for (size_t sent = 0, done = 0; done < COUNT; done++) {
        for (; !p2p_window_is_full (&window); sent++) {
            p2p_window_add (&window, PARCEL);
            link_free = (link_free > now ? link_free : now) + PARCEL / bytes_per_s;
            left[sent % QUEUE] = now;
            back[sent % QUEUE] = link_free + round_trip_s;
        }
        now = back[done % QUEUE];
        double took = now - left[done % QUEUE];
        p2p_window_remove (&window, PARCEL, (int64_t)(took * 1e9));
        if (done > 16 && took > result.longest_s)
            result.longest_s = took;
        if (done > COUNT / 2 && window.size > result.largest)
            result.largest = window.size;
    }
    result.share = (double)COUNT * PARCEL / bytes_per_s / now;
    return result;
}

static void it_fills_long_links (void **state)
{
    (void)state;
    assert_true (send_over (12.5e6, 0.1).share > 0.99);
    assert_true (send_over (125e6, 0.3).share > 0.95);
    assert_true (send_over (1250e6, 0.1).share > 0.8);
}

static void it_stays_small_on_short_links (void **state)
{
    (void)state;
    result_t result = send_over (500e6, 0.0002);
    assert_true (result.share > 0.99);
    assert_true (result.largest < 12 << 20);
    assert_true (send_over (10e9, 0.001).share > 0.95);
}

static void parcels_do_not_wait_long_on_slow_links (void **state)
{
    (void)state;
    result_t result = send_over (0.5e6, 0.05);
    assert_true (result.share > 0.99);
    assert_true (result.longest_s < 5);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (it_fills_long_links),
        cmocka_unit_test (it_stays_small_on_short_links),
        cmocka_unit_test (parcels_do_not_wait_long_on_slow_links),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
