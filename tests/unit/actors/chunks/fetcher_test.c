/*  fetcher_test - how long a fetcher waits for a chunk */
#include "actors/chunks/fetcher.h"

#include "runtime/simulator/harness.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

static void receive (void *state, context_t *ctx, const message_t *message)
{
    fetched_t end;
    fetcher_take_reply (state, ctx, message, &end);
}

static const behaviour_t owner_behaviour = {
    .name = "owner", .state_size = sizeof (fetcher_t), .receive = receive};

static int64_t expect_timeout_s (harness_t *h)
{
    assert_non_null (harness_expect (h, file_chunk_get));
    return NS_TO_MS (harness_message (h)->deadline_ns - harness_now (h)) / 1000;
}

static void it_waits_longer_while_chunks_come_slowly (void **state)
{
    (void)state;
    const record_bytes_t data = {(const uint8_t *)"chunk", 5};
    const record_key_t name = chunk_name (data.data, data.size), master = {{2}};
    harness_t *h = harness_new (&owner_behaviour, NULL, NULL, NULL);
    fetcher_t *fetcher = harness_state (h);
    context_t *ctx = harness_context (h);
    fetcher_init (fetcher, NULL, "chunks", false, ctx);
    fetcher_take_peer (fetcher, ctx, &master, true);
    static const struct {
        int64_t timeout_s, answer_s;
    } steps[] = {{30, 20}, {80, 70}, {240, 1}, {30, 1}};
    for (size_t i = 0; i < sizeof steps / sizeof steps[0]; i++) {
        assert_true (fetcher_want_data (fetcher, ctx, &name));
        harness_advance (h, 0);
        assert_in_range (expect_timeout_s (h), steps[i].timeout_s - 1, steps[i].timeout_s);
        harness_advance (h, 1000 * steps[i].answer_s);
        harness_reply (h, harness_message (h), &file_chunk_record, &(file_chunk_t){.data = data});
        assert_int_equal (fetcher->wanted_count, 0);
    }
    fetcher_free (fetcher);
    harness_destroy (&h);
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (it_waits_longer_while_chunks_come_slowly)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
