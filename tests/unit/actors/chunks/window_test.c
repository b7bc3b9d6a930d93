/*  window_test - the window fills a fast link of any length, and keeps the queue of a slow one short */
#include "actors/chunks/window.h"

#include "runtime/behaviour.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/*  Returns the window after many answers over a link that takes chunk_ms for each chunk. */
static size_t settle (window_t *window, int64_t round_trip_ms, int64_t chunk_ms)
{
    for (int i = 0; i < 200; i++) {
        int64_t queue_ms = (int64_t)window_size (window) * chunk_ms;
        int64_t alone_ms = round_trip_ms + chunk_ms;
        window_note (window, MS_TO_NS (queue_ms > alone_ms ? queue_ms : alone_ms));
    }
    return window_size (window);
}

static void test_links (void **state)
{
    (void)state;
    window_t window = {0};
    assert_int_equal (settle (&(window_t){0}, 0, 1), WINDOW_MAX);
    assert_int_equal (settle (&(window_t){0}, 20, 420), WINDOW_MIN); /* 5 Mbit/s */
    assert_int_equal (settle (&window, 150, 2), WINDOW_MAX);
    assert_int_equal (settle (&window, 150, 100), 4); /* the link has become slow */
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_links)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
