/*  contributor_merge_test - merges against a base, and the calls of an elastic job */
#include "actors/aggregator/contributor/exchange.h"
#include "actors/aggregator/kernels/codec.h"
#include "runtime/simulator/harness.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

/*  The base has more chunks than the window. */
enum { WORLD = 3, CHUNK_FLOATS = 65536, CHUNK_BYTES = 4 * CHUNK_FLOATS, VERSION = 7 };
enum { WINDOW = WINDOW_BYTES_MERGE / CHUNK_BYTES, CHUNKS = WINDOW + 4 };

/*  Rank 1 of 3, and the shard of its job on another worker. */
typedef struct {
    harness_t *h;
    contributor_shared_t shared;
    contributor_args_t args;
    group_view_t view;
    group_member_t members[WORLD];
    group_shard_t shard;
    group_host_t host;
    int64_t shape;
    size_t chunks;
    float *base, *sent;
    contributor_call_t call;
    bool has_ended;
    chunk_push_t pushes[CHUNKS]; /* the last one of each chunk */
    payload_t *payloads[CHUNKS];
} fixture_t;

static record_key_t key_of (char kind, unsigned number)
{
    return (record_key_t){{(uint8_t)kind, (uint8_t)number}};
}

static void give_view (fixture_t *f)
{
    f->view.version++;
    address_t from = address_remote (&f->args.agent, "agent", 0);
    harness_deliver (f->h, &from, &group_view_record, &f->view);
}

static void replace_shard (fixture_t *f)
{
    f->shard.generation++;
    give_view (f);
}

static void note_end (contributor_call_t *call, context_t *ctx)
{
    (void)ctx;
    ((fixture_t *)call->context)->has_ended = true;
}

static int set_up (void **state)
{
    fixture_t *f = *state = memory_new (sizeof (*f));
    for (unsigned i = 0; i < WORLD; i++)
        f->members[i] =
            (group_member_t){.rank = i, .key = key_of ('r', i), .node = key_of ('w', i)};
    f->host = (group_host_t){.node = key_of ('s', 0), .endpoint = "tcp://10.0.0.1:7"};
    f->shard = (group_shard_t){.generation = 1, .node = f->host.node, .ready = true};
    f->view = (group_view_t){.job_id = "job-1",
                             .epoch = 1,
                             .complete = true,
                             .aggregation = {.shards = 1, .chunk_bytes = CHUNK_BYTES},
                             .members = {f->members, WORLD},
                             .shards = {&f->shard, 1},
                             .hosts = {&f->host, 1}};
    f->args = (contributor_args_t){.job_id = "job-1",
                                   .rank = 1,
                                   .world = WORLD,
                                   .agent = key_of ('w', 1),
                                   .timeout_ms = 10000,
                                   .shared = &f->shared};
    f->h = harness_new (&contributor_behaviour, &f->args, &f->members[1].key, NULL);
    harness_set_role (f->h, ROLE_WORKER);
    f->base = memory_new ((size_t)CHUNKS * CHUNK_BYTES);
    f->sent = memory_new ((size_t)CHUNKS * CHUNK_BYTES);
    return 0;
}

static int tear_down (void **state)
{
    fixture_t *f = *state;
    for (size_t i = 0; i < CHUNKS; i++)
        payload_release (&f->payloads[i]);
    harness_destroy (&f->h);
    free (f->base);
    free (f->sent);
    free (f);
    return 0;
}

/*  ---- calls and answers ---------------------------------------------------------------------- */

/*  Prepares a call that reads a base of so many chunks. The job is elastic if there is a timeline. */
static void join (fixture_t *f, size_t chunks, uint64_t timeline)
{
    f->view.min_ranks = timeline ? 2 : 0;
    give_view (f);
    f->chunks = chunks;
    f->shape = (int64_t)chunks * CHUNK_FLOATS;
    f->call = (contributor_call_t){.terms = {.operation = OPERATION_UPDATE,
                                             .tensor = "w",
                                             .shape = {&f->shape, 1},
                                             .count = (uint64_t)f->shape,
                                             .codec = CODEC_NONE,
                                             .timeline = timeline},
                                   .reads = true,
                                   .input = f->base,
                                   .output = f->base,
                                   .merge = {.has_base = true, .only_reads = true},
                                   .ended = note_end,
                                   .context = f};
}

static void start (fixture_t *f)
{
    f->has_ended = false;
    harness_deliver (f->h, NULL, &call_start_record, &(call_start_t){(uintptr_t)&f->call});
}

/*  Takes all pushes, which have this mode. Returns their number. */
static size_t take (fixture_t *f, push_mode_t mode)
{
    size_t count = harness_count (f->h, &chunk_push_record);
    for (size_t i = 0; i < count; i++) {
        const chunk_push_t *push = harness_find (f->h, chunk_push);
        payload_t *payload = harness_message (f->h)->payload;
        assert_int_equal (push->mode, mode);
        f->pushes[push->chunk] = *push;
        payload_release (&f->payloads[push->chunk]);
        f->payloads[push->chunk] = payload ? payload_retain (payload) : NULL;
    }
    return count;
}

static payload_t *floats (size_t chunks, float value)
{
    uint8_t *data;
    payload_t *payload = payload_alloc (chunks * CHUNK_BYTES, &data);
    for (size_t i = 0; i < chunks * CHUNK_FLOATS; i++)
        ((float *)(void *)data)[i] = value;
    return payload;
}

static float first_of (const payload_t *payload)
{
    float value;
    assert_non_null (payload);
    memcpy (&value, payload->data, sizeof (value));
    return value;
}

/*  Answers the last push of a chunk. Unless it says otherwise, the answer is "done". */
static void answer (fixture_t *f, size_t chunk, chunk_result_t result, payload_t *payload)
{
    address_t from = address_remote (&f->shard.node, "shard", shard_instance ("job-1", 0));
    result.ticket = f->pushes[chunk].ticket;
    result.generation = f->shard.generation;
    result.start = 9;
    result.codec = CODEC_NONE;
    harness_deliver_payload (f->h, &from, &chunk_result_record, &result, &payload);
}

static void expect_end (const fixture_t *f, nexus_code_t code, const char *part)
{
    assert_true (f->has_ended);
    if (f->call.error.code != code || !strstr (f->call.error.text, part))
        fail_msg ("code %d: %s", f->call.error.code, f->call.error.text);
}

/*  Reads a base of ones. Then the call is a merge with the weight 1, and a difference of 0.25. */
static void read_base (fixture_t *f, size_t chunks, uint64_t timeline)
{
    join (f, chunks, timeline);
    start (f);
    for (size_t chunk = 0; chunk < chunks; chunk++) {
        take (f, PUSH_READ);
        answer (f, chunk, (chunk_result_t){.step = VERSION + (timeline ? chunk : 0)},
                floats (1, 1));
    }
    expect_end (f, NEXUS_OK, "");
    assert_int_equal (f->call.version, VERSION);
    f->call.reads = false;
    f->call.input = NULL;
    f->call.weight = 1;
    f->call.merge = (contributor_merge_t){.has_base = true, .sent = f->sent, .round = 5};
    for (size_t i = 0; i < chunks * CHUNK_FLOATS; i++)
        f->sent[i] = 0.75f;
}

/*  ---- fixed jobs ----------------------------------------------------------------------------- */

static void test_a_merge_stays_within_the_window (void **state)
{
    fixture_t *f = *state;
    read_base (f, CHUNKS, 0);
    f->call.weight = 4;
    start (f);
    assert_int_equal (take (f, PUSH_CONTRIBUTE), WINDOW);
    for (size_t chunk = 0; chunk < CHUNKS; chunk++) {
        assert_true (first_of (f->payloads[chunk]) == 1 && f->pushes[chunk].weight == 4);
        answer (f, chunk, (chunk_result_t){.step = VERSION + 1, .is_change = true}, floats (1, 2));
        assert_int_equal (take (f, PUSH_CONTRIBUTE), chunk + WINDOW < CHUNKS);
        assert_true (f->base[chunk * CHUNK_FLOATS] == 3 && f->sent[chunk * CHUNK_FLOATS] == 0.75f);
    }
    expect_end (f, NEXUS_OK, "");
    assert_int_equal (f->call.version, VERSION + 1);
    const exchange_t *exchange = harness_state (f->h); /* its first member */
    const series_t *series = TAILQ_FIRST (&exchange->series.parameters);
    assert_true (!series->residual.data && !series->kept[0].count && !series->kept[1].count);
}

static void test_sent_fits_the_push_that_is_repeated (void **state)
{
    fixture_t *f = *state;
    static float decoded[CHUNK_FLOATS];
    read_base (f, 1, 0);
    f->call.weight = 2;
    for (int codec = CODEC_BFLOAT16; codec <= CODEC_TOP_K; codec++) {
        for (size_t i = 0; i < CHUNK_FLOATS; i++)
            f->sent[i] = (float)(i * 7919 % 1000) / 777;
        f->call.terms.codec = codec;
        start (f);
        take (f, PUSH_CONTRIBUTE);
        payload_t *first = payload_retain (f->payloads[0]);
        assert_true (first->size <= CHUNK_BYTES / 2);
        answer (f, 0, (chunk_result_t){.status = CHUNK_MISSING}, NULL);
        assert_int_equal (take (f, PUSH_CONTRIBUTE), 1);
        assert_memory_equal (f->payloads[0]->data, first->data, first->size);
        assert_int_equal (codec_decode ((data_codec_t)f->pushes[0].codec, first->data, first->size,
                                        CHUNK_FLOATS, decoded),
                          0);
        for (size_t i = 0; i < CHUNK_FLOATS; i++)
            assert_true (f->sent[i] == 1 - decoded[i] / 2);
        answer (f, 0, (chunk_result_t){.step = f->pushes[0].terms.step}, floats (1, 1));
        expect_end (f, NEXUS_OK, "");
        payload_release (&first);
    }
}

/*  A chunk that has left without loss may have counted, so it stays as it is. */
static void test_auto_encodes_new_chunks_on_a_full_link (void **state)
{
    fixture_t *f = *state;
    read_base (f, CHUNKS, 0);
    f->call.terms.codec = CODEC_AUTO;
    start (f);
    take (f, PUSH_CONTRIBUTE);
    harness_deliver (f->h, NULL, &link_load_record,
                     &(link_load_t){.sent = 2500000, .bytes_per_s = 2500000});
    answer (f, 0, (chunk_result_t){.status = CHUNK_MISSING}, NULL);
    answer (f, 1, (chunk_result_t){.step = VERSION + 1}, floats (1, 1));
    assert_int_equal (take (f, PUSH_CONTRIBUTE), 2);
    assert_int_equal (f->pushes[0].codec, CODEC_NONE);
    assert_int_equal (f->pushes[WINDOW].codec, CODEC_INT4);
}

static void test_nan_reaches_no_sum (void **state)
{
    fixture_t *f = *state;
    const float wrong[] = {NAN, -INFINITY, 3e38f};
    read_base (f, 2, 0);
    for (size_t i = 0; i < 3; i++) {
        f->sent[2 * CHUNK_FLOATS - 1] = wrong[i];
        start (f);
        expect_end (f, NEXUS_INVALID, "rank 1 contain NaN");
        assert_int_equal (take (f, PUSH_CONTRIBUTE), 0);
    }
    f->sent[2 * CHUNK_FLOATS - 1] = 0;
    start (f);
    assert_int_equal (take (f, PUSH_CONTRIBUTE), 2);
}

static void test_a_newer_result_fails_the_merge (void **state)
{
    fixture_t *f = *state;
    read_base (f, 1, 0);
    start (f);
    take (f, PUSH_CONTRIBUTE);
    answer (f, 0, (chunk_result_t){.step = VERSION + 2}, floats (1, 5));
    expect_end (f, NEXUS_CONFLICT, "at version 9");
    assert_true (f->base[0] == 1);
    start (f);
    expect_end (f, NEXUS_INVALID, "nexus_start_base");
}

static void test_a_new_shard_gets_the_base_within_the_window (void **state)
{
    fixture_t *f = *state;
    read_base (f, CHUNKS, 0);
    replace_shard (f);
    assert_int_equal (take (f, PUSH_HOLD), CHUNKS);
    for (size_t i = 0; i < 2 * (size_t)CHUNKS; i++) /* a shard repeats its requests */
        answer (f, i % CHUNKS, (chunk_result_t){.status = CHUNK_WANTED}, NULL);
    assert_int_equal (take (f, PUSH_RESULT), WINDOW);
    for (size_t chunk = 0; chunk < CHUNKS; chunk++) {
        assert_true (f->pushes[chunk].terms.step == VERSION && first_of (f->payloads[chunk]) == 1);
        answer (f, chunk, (chunk_result_t){0}, NULL);
        assert_int_equal (take (f, PUSH_RESULT), chunk + WINDOW < CHUNKS);
    }
    harness_ask (f->h, NULL, &contributor_loan_record,
                 &(contributor_loan_t){.data = (uintptr_t)f->base, .ends = true});
    replace_shard (f);
    assert_int_equal (take (f, PUSH_HOLD), 0);
}

/*  ---- elastic jobs --------------------------------------------------------------------------- */

static void test_any_rank_sets_a_timeline (void **state)
{
    fixture_t *f = *state;
    join (f, 1, 3);
    f->call.merge.only_reads = false;
    f->base[0] = 6;
    start (f);
    assert_int_equal (take (f, PUSH_CONTRIBUTE), 1);
    assert_true (f->pushes[0].terms.step == 0 && first_of (f->payloads[0]) == 6);
    answer (f, 0, (chunk_result_t){.is_change = true}, NULL);
    expect_end (f, NEXUS_OK, "");
    assert_true (f->base[0] == 6);
}

static void test_a_missing_base_is_not_found (void **state)
{
    fixture_t *f = *state;
    join (f, 1, 3);
    start (f);
    int64_t begun_ns = harness_now (f->h);
    while (take (f, PUSH_READ)) {
        answer (f, 0, (chunk_result_t){.status = CHUNK_MISSING}, NULL);
        harness_advance (f->h, UPLINK_TICK_MS);
    }
    expect_end (f, NEXUS_NOT_FOUND, "checkpoint");
    assert_in_range (NS_TO_MS (harness_now (f->h) - begun_ns), 5000, 5500);
}

static void test_each_chunk_has_its_version (void **state)
{
    fixture_t *f = *state;
    read_base (f, CHUNKS, 3);
    f->call.weight = 4;
    start (f);
    assert_int_equal (take (f, PUSH_CONTRIBUTE), CHUNKS);
    for (size_t chunk = 0; chunk < CHUNKS; chunk++) {
        const chunk_push_t *push = &f->pushes[chunk];
        assert_true (push->terms.step == 1 && push->round == 5 && push->sequence == 1);
        assert_int_equal (push->base_version, VERSION + chunk);
        assert_true (push->hash == chunk_hash (f->base + chunk * CHUNK_FLOATS, CHUNK_BYTES));
        assert_true (push->weight == 4 && first_of (f->payloads[chunk]) == 0.25f);
    }
    answer (f, 0, (chunk_result_t){.step = VERSION + 2, .is_change = true, .changes = 2},
            floats (2, 3));
    answer (f, 1, (chunk_result_t){.step = VERSION + 1, .is_change = true, .late = true}, NULL);
    for (size_t chunk = 2; chunk < CHUNKS; chunk++)
        answer (f, chunk, (chunk_result_t){.step = 40, .rejected = chunk == 2, .needs_no_hash = true},
                floats (1, 9));
    expect_end (f, NEXUS_OK, "");
    assert_true (f->call.version == VERSION + 1 && f->call.late && f->call.rejected);
    assert_true (f->base[0] == 7 && f->base[CHUNK_FLOATS] == 1 && f->base[f->shape - 1] == 9);

    f->call.weight = 0;
    start (f);
    take (f, PUSH_CONTRIBUTE);
    assert_true (f->pushes[0].base_version == VERSION + 2 && f->pushes[0].sequence == 2);
    assert_true (f->pushes[1].hash && !f->pushes[2].hash);
    assert_true (!f->payloads[0] && f->pushes[0].weight == 0 && f->sent[0] == 7);
    answer (f, 0, (chunk_result_t){.step = VERSION + 4, .is_change = true, .changes = 1},
            floats (1, 3));
    expect_end (f, NEXUS_CORRUPT, "another version");
}

static void test_the_hash_of_a_result_is_repeated_unless_the_base_has_changed (void **state)
{
    fixture_t *f = *state;
    read_base (f, CHUNKS, 3);
    start (f);
    take (f, PUSH_CONTRIBUTE);
    for (size_t chunk = 0; chunk < CHUNKS; chunk++)
        answer (f, chunk, (chunk_result_t){.step = 40, .hash = 77}, floats (1, 9));
    expect_end (f, NEXUS_OK, "");
    f->base[CHUNK_FLOATS + 5] = -9;
    start (f);
    take (f, PUSH_CONTRIBUTE);
    assert_int_equal (f->pushes[0].hash, 77);
    assert_true (f->pushes[1].hash == chunk_hash (f->base + CHUNK_FLOATS, CHUNK_BYTES));
}

static void test_a_merge_gives_its_base_to_a_shard (void **state)
{
    fixture_t *f = *state;
    read_base (f, 1, 3);
    start (f);
    take (f, PUSH_CONTRIBUTE);
    answer (f, 0, (chunk_result_t){.status = CHUNK_WANTED}, NULL);
    assert_int_equal (take (f, PUSH_RESULT), 1);
    assert_true (f->pushes[0].base_version == VERSION && first_of (f->payloads[0]) == 1);
    answer (f, 0, (chunk_result_t){.status = CHUNK_MISSING}, NULL);
    assert_int_equal (take (f, PUSH_CONTRIBUTE), 1);
    assert_true (f->pushes[0].sequence == 1 && first_of (f->payloads[0]) == 0.25f);
}

static void test_the_time_limit_begins_after_the_grace (void **state)
{
    fixture_t *f = *state;
    read_base (f, 1, 3);
    f->call.merge.grace_us = 20000000;
    start (f);
    harness_advance (f->h, 29000);
    assert_false (f->has_ended);
    harness_advance (f->h, 2000);
    expect_end (f, NEXUS_DEADLINE, "the aggregators");
}

static void test_an_update_waits_for_vacant_ranks (void **state)
{
    fixture_t *f = *state;
    f->members[0].key = f->members[2].key = (record_key_t){{0}};
    join (f, 1, 3);
    f->call.terms.timeline = 0;
    f->call.merge = (contributor_merge_t){0};
    start (f);
    harness_advance (f->h, 60000);
    assert_false (f->has_ended);
    f->members[2].key = key_of ('r', 2);
    give_view (f);
    harness_advance (f->h, 60000); /* only rank 0 has the first parameters */
    assert_false (f->has_ended);
    f->members[0].key = key_of ('r', 0);
    give_view (f);
    harness_advance (f->h, 11000);
    expect_end (f, NEXUS_DEADLINE, "for the aggregators");
}

static void test_nothing_waits_for_all_ranks (void **state)
{
    fixture_t *f = *state;
    read_base (f, 1, 3);
    f->call.terms = (round_terms_t){.operation = OPERATION_BARRIER, .tensor = "", .step = 1};
    f->call.merge = (contributor_merge_t){0};
    start (f);
    expect_end (f, NEXUS_INVALID, "gang.elastic");
    harness_ask (f->h, NULL, &contributor_leave_record, &(contributor_leave_t){0});
    assert_int_equal (take (f, PUSH_CONTRIBUTE), 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, set_up, tear_down)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_a_merge_stays_within_the_window),
        TEST (test_sent_fits_the_push_that_is_repeated),
        TEST (test_auto_encodes_new_chunks_on_a_full_link),
        TEST (test_nan_reaches_no_sum),
        TEST (test_a_newer_result_fails_the_merge),
        TEST (test_a_new_shard_gets_the_base_within_the_window),
        TEST (test_any_rank_sets_a_timeline),
        TEST (test_a_missing_base_is_not_found),
        TEST (test_each_chunk_has_its_version),
        TEST (test_the_hash_of_a_result_is_repeated_unless_the_base_has_changed),
        TEST (test_a_merge_gives_its_base_to_a_shard),
        TEST (test_the_time_limit_begins_after_the_grace),
        TEST (test_an_update_waits_for_vacant_ranks),
        TEST (test_nothing_waits_for_all_ranks),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
