/*  shard_merges_test - elastic rounds at one shard: when they close, what is refused, what is saved

    tests/simulation/merge_test has both copies, and the faults. */
#include "actors/aggregator/kernels/codec.h"
#include "shard_fixture.h"
#include "temp_dir.h"

#include <fcntl.h>
#include <math.h>
#include <sched.h>

enum { GRACE_MS = 500 };

static void prepare_merges (fixture_t *f)
{
    static const uint8_t all = 7;
    prepare (f);
    f->view.min_ranks = 1;
    f->push.terms.operation = OPERATION_UPDATE;
    f->push.terms.timeline = 1;
    f->push.terms.update = (update_terms_t){OPTIMIZER_NESTEROV, .learning_rate = 1};
    f->push.grace_us = (uint64_t)GRACE_MS * 1000;
    f->push.expected = (record_bytes_t){&all, 1};
}

static void set (fixture_t *f, float value, uint64_t version, float result)
{
    f->push.terms.step = 0;
    contribute (f, 0, value);
    expect_floats (f, 0, version, result);
}

/*  The parameters begin with 10. */
static void set_up_merges (fixture_t *f)
{
    prepare_merges (f);
    start (f);
    set (f, 10, 0, 10);
}

/*  Each rank merges once in each round, so the round is also its sequence. */
static void merge (fixture_t *f, unsigned rank, uint64_t round, double weight, float value)
{
    f->push.terms.step = 1;
    f->push.round = f->push.sequence = round;
    f->push.weight = weight;
    push (f, rank, PUSH_CONTRIBUTE, weight > 0 ? floats (ELEMENTS, value) : NULL);
}

/*  Rank 0 closes a round alone. */
static void merge_alone (fixture_t *f, uint64_t round, float value)
{
    f->push.grace_us = 0;
    merge (f, 0, round, 1, value);
}

static void test_weighted_mean (void **state)
{
    (void)state;
    fixture_t f;
    set_up_merges (&f);
    merge (&f, 0, 1, 3, 1);
    merge (&f, 0, 1, 3, 1);
    assert_string_equal (expect (&f, 0, CHUNK_PENDING)->text, "rank 1 and others");
    merge (&f, 1, 1, 1, 5);
    merge (&f, 2, 1, 0, 0);
    for (unsigned rank = WORLD; rank > 0; rank--)
        expect_floats (&f, rank - 1, 1, 8);
    for (unsigned rank = 0; rank < WORLD; rank++)
        merge (&f, rank, 2, 0, 0);
    for (unsigned rank = WORLD; rank > 0; rank--)
        expect_floats (&f, rank - 1, 1, 8); /* an empty round changes nothing */
    tear_down (&f);
}

static void test_an_empty_push_does_not_set_the_rule (void **state)
{
    (void)state;
    fixture_t f;
    set_up_merges (&f);
    for (unsigned rank = 0; rank < WORLD; rank++) {
        f.push.terms.update.learning_rate = 1 + rank;
        merge (&f, rank, 1, rank > 0, 1);
    }
    for (unsigned rank = WORLD; rank > 0; rank--)
        expect_floats (&f, rank - 1, 1, 8);
    tear_down (&f);
}

/*  A silent rank costs the grace once, however many chunks the tensor has. */
static void test_grace (void **state)
{
    (void)state;
    fixture_t f;
    prepare_merges (&f);
    set_count (&f, (uint64_t)2 * ELEMENTS);
    f.members[2].key = (record_key_t){{0}}; /* vacant */
    start (&f);
    for (f.push.chunk = 0; f.push.chunk < 2; f.push.chunk++)
        set (&f, 10, 0, 10);
    f.push.chunk = 0;
    merge (&f, 0, 1, 1, 1);
    wait_ms (&f, GRACE_MS - 1);
    assert_true (harness_quiet (f.h));
    wait_ms (&f, 1);
    expect_floats (&f, 0, 1, 9);
    f.push.chunk = 1;
    merge (&f, 0, 1, 1, 1);
    expect_floats (&f, 0, 1, 9);

    merge (&f, 1, 1, 2, 4);
    assert_true (expect (&f, 1, CHUNK_DONE)->late);
    merge (&f, 0, 2, 1, 1);
    assert_true (harness_quiet (f.h)); /* the next round waits for it again ... */
    f.members[1].key = key_of ('r', 1, ++f.members[1].attempt);
    give_view (&f);
    expect_floats (&f, 0, 2, 6); /* ... but not for its successor. 9 - (1 + 2 * 4) / 3 */
    tear_down (&f);
}

static void test_refusals (void **state)
{
    (void)state;
    fixture_t f;
    set_up_merges (&f);
    merge (&f, 0, 1, 1, NAN);
    expect_refusal (&f, 0, NEXUS_INVALID, "merge of tensor layer1 by rank 0: it contains NaN");
    merge (&f, 0, 1, 1, -INFINITY);
    expect_refusal (&f, 0, NEXUS_INVALID, "NaN");
    merge (&f, 0, 1, 30, 1e38F);
    expect_refusal (&f, 0, NEXUS_INVALID, "above 1e24");
    merge (&f, 0, 1, -1, 1);
    expect_refusal (&f, 0, NEXUS_INVALID, "weight");
    merge (&f, 0, 0, 1, 1);
    expect_refusal (&f, 0, NEXUS_INVALID, "count from 1");
    f.push.round = f.push.sequence = 1;
    push (&f, 0, PUSH_CONTRIBUTE, floats (ELEMENTS - 1, 1));
    expect_refusal (&f, 0, NEXUS_INVALID, "another size");
    f.push.terms.update.momentum = 1e300;
    merge (&f, 0, 1, 1, 1);
    expect_refusal (&f, 0, NEXUS_INVALID, "momentum");
    f.push.terms.update.momentum = 0;
    set_count (&f, 5);
    merge (&f, 0, 1, 1, 1);
    expect_refusal (&f, 0, NEXUS_INVALID, "it has 5 elements");
    set_count (&f, ELEMENTS);
    merge_alone (&f, 1, 1);
    expect_floats (&f, 0, 1, 9);
    tear_down (&f);
}

static void test_memory_is_limited (void **state)
{
    (void)state;
    fixture_t f;
    prepare_merges (&f);
    f.args.bytes_max = (uint64_t)2 * CHUNK_BYTES;
    start (&f);
    set (&f, 10, 0, 10);
    merge (&f, 0, 1, 1, 1);
    expect_refusal (&f, 0, NEXUS_EXHAUSTED, "use more shards");
    f.push.terms.tensor = "large";
    set_count (&f, TENSOR_COUNT_MAX);
    merge (&f, 0, 1, 1, 1);
    expect_refusal (&f, 0, NEXUS_EXHAUSTED, "use more shards");
    tear_down (&f);
}

/*  Contributions are added as they arrive. */
static void test_memory_of_ranks (void **state)
{
    (void)state;
    fixture_t f;
    set_up_merges (&f);
    merge (&f, 0, 1, 1, 1);
    double held = held_bytes (&f);
    merge (&f, 1, 1, 1, 1);
    assert_true (held_bytes (&f) == held);
    tear_down (&f);
}

static void test_timelines (void **state)
{
    (void)state;
    fixture_t f;
    set_up_merges (&f);
    merge (&f, 1, 1, 1, 1);
    f.push.terms.timeline = 7;
    f.push.terms.step = 0;
    push (&f, 0, PUSH_READ, NULL);
    expect (&f, 0, CHUNK_MISSING);
    contribute (&f, 0, 3);
    expect_refusal (&f, 1, NEXUS_CONFLICT, "timeline 7 has replaced timeline 1");
    expect_floats (&f, 0, 0, 3);
    set (&f, 4, 0, 3);
    f.push.terms.timeline = 1;
    merge (&f, 2, 1, 1, 1);
    expect_refusal (&f, 2, NEXUS_CONFLICT, "timeline 7 has replaced timeline 1");
    tear_down (&f);
}

/*  A new shard takes the newest version that a rank has. That may contain older contributions. */
static void test_version_of_a_rank (void **state)
{
    (void)state;
    fixture_t f;
    prepare_merges (&f);
    start (&f);
    for (unsigned rank = 0; rank < 2; rank++) {
        f.push.base_version = 5 + rank;
        merge (&f, rank, 9, 1, 1);
        expect (&f, rank, CHUNK_WANTED);
        push (&f, rank, PUSH_RESULT, floats (ELEMENTS, 20 + (float)rank));
        if (rank)
            expect (&f, 0, CHUNK_MISSING);
        expect (&f, rank, CHUNK_MISSING);
        merge (&f, rank, 9, 1, 1);
    }
    merge (&f, 2, 9, 1, 1);
    f.push.base_version = 5;
    merge (&f, 0, 9, 1, 100);
    assert_true (expect (&f, 0, CHUNK_DONE)->rejected);
    expect_floats (&f, 2, 7, 20);
    tear_down (&f);
}

/*  A reader that gets "missing" returns the job to its checkpoint. */
static void test_reader_waits_for_slow_offers (void **state)
{
    (void)state;
    fixture_t f;
    prepare_merges (&f);
    start (&f);
    f.push.terms.step = 0;
    for (int i = 0; i < 3; i++) {
        f.push.terms.tensor = i ? "other" : "first";
        push (&f, 0, PUSH_HOLD, NULL);
        expect (&f, 0, CHUNK_WANTED);
        wait_ms (&f, 20000);
    }
    f.push.terms.tensor = "first";
    push (&f, 1, PUSH_READ, NULL);
    expect (&f, 1, CHUNK_PENDING);
    wait_ms (&f, 20000);
    push (&f, 1, PUSH_READ, NULL);
    expect (&f, 1, CHUNK_MISSING);
    tear_down (&f);
}

/*  Seven changes in int4 are smaller than the parameters, and eight are not. */
static void test_changes (void **state)
{
    (void)state;
    fixture_t f;
    prepare_merges (&f);
    f.push.terms.codec = CODEC_INT4;
    start (&f);
    set (&f, 10, 0, 10);
    payload_t *first = floats (ELEMENTS, 10);
    for (uint64_t round = 1; round <= 8; round++) {
        f.push.base_version = round - 1;
        merge_alone (&f, round, 1);
        assert_false (expect (&f, 0, CHUNK_DONE)->is_change); /* it has named no hash */
        f.push.base_version = 0;
        f.push.hash = chunk_hash (first->data, first->size);
        merge (&f, 1, round, round == 5, 1);
        const chunk_result_t *result = expect (&f, 1, CHUNK_DONE);
        assert_int_equal (result->rejected, round == 5);
        assert_false (result->needs_no_hash);
        const payload_t *whole = harness_message (f.h)->payload;
        assert_true (round < 8 || result->hash == chunk_hash (whole->data, whole->size));
        assert_int_equal (result->changes, round < 8 ? round : 0);
        assert_int_equal (harness_message (f.h)->payload->size,
                          round < 8 ? round * codec_bound (CODEC_INT4, ELEMENTS) : first->size);
        f.push.hash = 0;
    }
    f.push.terms.codec = CODEC_NONE;
    f.push.base_version = 8;
    merge_alone (&f, 9, 1);
    assert_true (expect (&f, 0, CHUNK_DONE)->needs_no_hash);
    payload_release (&first);
    tear_down (&f);
}

/*  Stops the shard, and starts its next generation from what that has saved. */
static void restart (fixture_t *f)
{
    harness_stop (f->h);
    tear_down (f);
    f->push.generation = f->shards[0].generation = ++f->args.generation;
    f->h = harness_new (&shard_behaviour, &f->args, &f->shards[0].node, NULL);
    harness_set_role (f->h, ROLE_TASK);
    while (!harness_count (f->h, &shard_ready_note_record)) {
        harness_clear (f->h);
        sched_yield (); /* the thread of the store reads */
        harness_advance (f->h, 100);
    }
    harness_advance (f->h, 61000);
    harness_clear (f->h);
}

static void test_saved_state (void **state)
{
    (void)state;
    fixture_t f;
    char dir[64];
    log_t *log = log_new (open ("/dev/null", O_WRONLY | O_CLOEXEC), false, LOG_LEVEL_INFO, "test");
    prepare_merges (&f);
    f.args.store = state_store_new (temp_dir_new (dir), log, NULL);
    f.push.generation = f.shards[0].generation = f.args.generation = 1;
    f.push.terms.timeline = 3;
    f.push.terms.update.momentum = 0.5;
    start (&f);
    set (&f, 10, 0, 10);
    merge_alone (&f, 1, 2);
    expect_floats (&f, 0, 1, 7);
    merge (&f, 1, 1, 1, 6);
    assert_true (expect (&f, 1, CHUNK_DONE)->late);

    restart (&f);
    merge (&f, 1, 1, 1, 6); /* a repetition */
    assert_true (expect (&f, 1, CHUNK_DONE)->late);
    merge_alone (&f, 2, 2);
    expect_floats (&f, 0, 2, 0.5F); /* the mean is 4, and the momentum 1 + 4 */

    restart (&f);
    f.push.terms.timeline = 1; /* all ranks have started again */
    set (&f, 5, 0, 5);
    tear_down (&f);
    state_store_destroy (&f.args.store);
    log_destroy (&log);
    temp_dir_remove (dir);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_weighted_mean),
        cmocka_unit_test (test_an_empty_push_does_not_set_the_rule),
        cmocka_unit_test (test_grace),
        cmocka_unit_test (test_refusals),
        cmocka_unit_test (test_memory_is_limited),
        cmocka_unit_test (test_memory_of_ranks),
        cmocka_unit_test (test_timelines),
        cmocka_unit_test (test_version_of_a_rank),
        cmocka_unit_test (test_changes),
        cmocka_unit_test (test_saved_state),
        cmocka_unit_test (test_reader_waits_for_slow_offers),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
