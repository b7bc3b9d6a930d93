/*  An aggregator of a resumed job takes the first parameters from the masters, or else from the rank. */
#include "actors/protocol/messages/part_save.h"
#include "shard_fixture.h"
#include "storage/chunk_name.h"

static const record_key_t name = {{42}};

static void offer (fixture_t *f, unsigned rank)
{
    uint8_t *data;
    payload_t *payload = payload_alloc (sizeof (name), &data);
    memcpy (data, &name, sizeof (name));
    push (f, rank, PUSH_HOLD, payload);
}

/*  Two ranks offer a chunk. Returns the request of the shard. */
static message_t *begin (fixture_t *f, uint64_t timeline)
{
    prepare (f);
    f->view.aggregation.chunk_bytes = CHUNK_BYTES_MAX;
    f->view.min_ranks = timeline;
    f->push.terms.operation = OPERATION_UPDATE;
    f->push.terms.timeline = timeline;
    f->push.terms.step = 0;
    f->push.is_first = true;
    start (f);
    offer (f, 0);
    const part_chunk_fetch_t *fetch = harness_expect (f->h, part_chunk_fetch);
    assert_true (fetch && record_key_equal (&fetch->name, &name));
    message_t *request = message_retain ((message_t *)harness_message (f->h));
    expect (f, 0, CHUNK_PENDING);
    offer (f, 1);
    expect (f, 1, CHUNK_PENDING);
    wait_ms (f, 10000);
    assert_true (harness_quiet (f->h));
    return request;
}

static void reply_with (fixture_t *f, message_t *request, size_t size)
{
    payload_t *chunk = floats (size / sizeof (float), 7);
    harness_reply (f->h, request, &part_chunk_record, &(part_chunk_t){.data = {chunk->data, size}});
    payload_release (&chunk);
    message_release (&request);
}

static void test_no_rank_sends_what_the_masters_have (void **state)
{
    (void)state;
    for (uint64_t timeline = 0; timeline < 2; timeline++) {
        fixture_t f;
        reply_with (&f, begin (&f, timeline), CHUNK_BYTES_MAX);
        assert_int_equal (harness_count (f.h, &chunk_result_record), 2);
        for (unsigned i = 0; i < 2; i++)
            assert_int_equal (harness_find (f.h, chunk_result)->status, CHUNK_DONE);
        f.push.is_first = false;
        push (&f, 2, PUSH_READ, NULL);
        expect_floats (&f, 2, 0, 7);
        tear_down (&f);
    }
}

static void test_after_a_failure_the_ranks_send_all (void **state)
{
    (void)state;
    for (unsigned is_short = 0; is_short < 2; is_short++) {
        fixture_t f;
        message_t *request = begin (&f, 1);
        if (is_short)
            reply_with (&f, request, CHUNK_BYTES);
        else {
            wait_ms (&f, 10000); /* the worker does not answer */
            message_release (&request);
        }
        expect (&f, 0, CHUNK_WANTED);
        f.push.terms.tensor = "layer2";
        offer (&f, 1);
        expect (&f, 1, CHUNK_PENDING);
        expect (&f, 1, CHUNK_WANTED);
        assert_true (harness_quiet (f.h));
        tear_down (&f);
    }
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_no_rank_sends_what_the_masters_have),
        cmocka_unit_test (test_after_a_failure_the_ranks_send_all),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
