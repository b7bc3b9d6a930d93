/*  contributor_test - what a rank sends, which results it believes, and how its calls fail

    usage: contributor_test [gpu]

    With "gpu", the tensors are on a GPU: the test double of CUDA (tests/doubles/cuda). */
#include "actors/aggregator/kernels/codec.h"
#include "actors/protocol/messages/profile.h"
#include "actors/aggregator/contributor/exchange.h"
#include "actors/protocol/messages/profile.h"
#include "actors/protocol/messages/release.h"
#include "runtime/simulator/harness.h"
#include "transport/link.h"

#include <dlfcn.h>
#include <math.h>
#include <semaphore.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <cmocka.h>

enum { WORLD = 3, SHARDS = 2, FLOATS = 2500, CHUNKS = 3, CHUNK_FLOATS = 1024 };

/*  Rank 1 of 3, and the two shards of its job on other workers. */
typedef struct {
    harness_t *h;
    contributor_shared_t shared;
    contributor_args_t args;
    group_view_t view;
    group_member_t members[WORLD];
    group_shard_t shards[SHARDS];
    group_host_t hosts[SHARDS];
    float input[FLOATS], output[FLOATS];
    float *gpu_input, *gpu_output; /* the same on a GPU */
    int64_t shape;
    contributor_call_t call; /* the next one */
    unsigned ended;          /* calls */
    chunk_push_t pushes[CHUNKS];
    payload_t *payloads[CHUNKS];
} fixture_t;

static const cuda_module_t *cuda; /* NULL: the tensors are in main memory */
static void *library;             /* the module */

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

static void call_ended (contributor_call_t *call, context_t *ctx)
{
    (void)ctx;
    ((fixture_t *)call->context)->ended++;
}

static void set_up (fixture_t *f)
{
    *f = (fixture_t){.shape = FLOATS};
    for (unsigned i = 0; i < WORLD; i++)
        f->members[i] =
            (group_member_t){.rank = i, .key = key_of ('r', i), .node = key_of ('w', i)};
    for (unsigned i = 0; i < SHARDS; i++) {
        f->hosts[i] = (group_host_t){key_of ('s', i), "", "tcp://10.0.0.1:7"};
        f->shards[i] = (group_shard_t){.index = i,
                                       .generation = 1,
                                       .node = key_of ('s', i),
                                       .endpoint = "tcp://10.0.0.1:7",
                                       .ready = true};
    }
    f->view = (group_view_t){.job_id = "job-1",
                             .epoch = 1,
                             .complete = true,
                             .aggregation = {.shards = SHARDS, .chunk_bytes = 4096},
                             .members = {f->members, WORLD},
                             .shards = {f->shards, SHARDS},
                             .hosts = {f->hosts, SHARDS}};
    f->args = (contributor_args_t){.job_id = "job-1",
                                   .rank = 1,
                                   .world = WORLD,
                                   .agent = key_of ('w', 1),
                                   .timeout_ms = 5000,
                                   .shared = &f->shared};
    f->h = harness_new (&contributor_behaviour, &f->args, &f->members[1].key, NULL);
    assert_non_null (f->h);
    harness_set_role (f->h, ROLE_WORKER);
    for (size_t i = 0; i < FLOATS; i++) {
        f->input[i] = (float)i;
        f->output[i] = -1;
    }
    f->call = (contributor_call_t){.terms = {.operation = OPERATION_ALL_REDUCE,
                                             .tensor = "layer1",
                                             .step = 1,
                                             .shape = {&f->shape, 1},
                                             .count = FLOATS,
                                             .codec = CODEC_NONE},
                                   .input = f->input,
                                   .output = f->output,
                                   .ended = call_ended,
                                   .context = f};
    if (cuda) {
        f->gpu_input = cuda->alloc (0, sizeof (f->input));
        f->gpu_output = cuda->alloc (0, sizeof (f->output));
    }
}

static void forget_pushes (fixture_t *f)
{
    for (unsigned i = 0; i < CHUNKS; i++)
        payload_release (&f->payloads[i]);
}

static void tear_down (fixture_t *f)
{
    forget_pushes (f);
    harness_destroy (&f->h);
    if (cuda) {
        cuda->free (f->gpu_input);
        cuda->free (f->gpu_output);
    }
}

/*  ---- tensors on a GPU ----------------------------------------------------------------------- */

static void copy (void *to, const void *from)
{
    nexus_error_t error;
    cuda_stream_t *stream = cuda->stream_new (0, &error);
    assert_int_equal (cuda->copy (stream, to, from, FLOATS * sizeof (float), &error), 0);
    cuda->stream_destroy (&stream); /* waits */
}

static bool is_at_work (const fixture_t *f)
{
    const exchange_t *self = harness_state (f->h); /* its first member */
    for (size_t i = 0; i < self->open.count; i++)
        if (self->open.items[i]->on_gpu)
            return true;
    return false;
}

/*  Waits until the GPU has done its work, and the contributor has continued. */
static void settle (fixture_t *f)
{
    if (!cuda || !f->call.cuda)
        return;
    do {
        usleep (20);
        harness_deliver (f->h, NULL, &gpus_done_record, &(gpus_done_t){true});
    } while (is_at_work (f));
    copy (f->output, f->gpu_output);
}

static void move_to_gpu (fixture_t *f)
{
    bool in_place = f->call.input == f->output || f->call.input == f->gpu_output;
    copy (f->gpu_input, f->input);
    copy (f->gpu_output, f->output);
    f->call.cuda = cuda;
    f->call.input_on_gpu = f->call.output_on_gpu = true;
    f->call.input = in_place ? f->gpu_output : f->gpu_input;
    f->call.output = f->gpu_output;
}

/*  ---- calls and answers ---------------------------------------------------------------------- */

static void start (fixture_t *f)
{
    if (cuda)
        move_to_gpu (f);
    call_start_t with = {.call = (uintptr_t)&f->call};
    harness_deliver (f->h, NULL, &call_start_record, &with);
    settle (f);
}

/*  Takes the pushes of all chunks. Each goes to the shard of its part. */
static void take_pushes (fixture_t *f, push_mode_t mode)
{
    forget_pushes (f);
    for (unsigned i = 0; i < CHUNKS; i++) {
        const chunk_push_t *push = harness_find (f->h, chunk_push);
        assert_non_null (push);
        assert_int_equal (push->mode, mode);
        assert_in_range (push->chunk, 0, CHUNKS - 1);
        assert_int_equal (push->shard, push->chunk % SHARDS);
        const message_t *message = harness_message (f->h);
        assert_memory_equal (&message->to.node, &f->shards[push->shard].node, 32);
        f->pushes[push->chunk] = *push;
        f->pushes[push->chunk].terms = (round_terms_t){.step = push->terms.step};
        f->payloads[push->chunk] = message->payload ? payload_retain (message->payload) : NULL;
    }
    assert_int_equal (harness_count (f->h, &chunk_push_record), 0);
}

static size_t floats_of (uint64_t chunk)
{
    return chunk + 1 < CHUNKS ? CHUNK_FLOATS : FLOATS - (CHUNKS - 1) * CHUNK_FLOATS;
}

static payload_t *floats (size_t count, float value)
{
    uint8_t *data;
    payload_t *payload = payload_alloc (count * sizeof (float), &data);
    for (size_t i = 0; i < count; i++)
        memcpy (data + i * sizeof (float), &value, sizeof (value));
    return payload;
}

static chunk_result_t result_of (const fixture_t *f, uint64_t chunk, chunk_status_t status)
{
    return (chunk_result_t){.ticket = f->pushes[chunk].ticket,
                            .shard = chunk % SHARDS,
                            .generation = f->shards[chunk % SHARDS].generation,
                            .start = 9,
                            .status = (int)status,
                            .text = "",
                            .step = f->pushes[chunk].terms.step,
                            .codec = CODEC_NONE};
}

static void answer_from (fixture_t *f, const record_key_t *node, const chunk_result_t *result,
                         payload_t *payload)
{
    address_t from = address_remote (node, "shard", shard_instance ("job-1", result->shard));
    harness_deliver_payload (f->h, &from, &chunk_result_record, result, &payload);
    settle (f);
}

static void answer (fixture_t *f, const chunk_result_t *result, payload_t *payload)
{
    answer_from (f, &f->shards[result->shard].node, result, payload);
}

/*  Answers the last push of a chunk with a result of this value. */
static void give (fixture_t *f, uint64_t chunk, float value)
{
    chunk_result_t result = result_of (f, chunk, CHUNK_DONE);
    answer (f, &result, floats (floats_of (chunk), value));
}

static void expect_success (fixture_t *f, unsigned calls)
{
    if (f->call.error.code != NEXUS_OK)
        fprintf (stderr, "%s\n", f->call.error.text);
    assert_int_equal (f->ended, calls);
    assert_int_equal (f->call.error.code, NEXUS_OK);
}

static void expect_failure (fixture_t *f, nexus_code_t code, const char *part)
{
    assert_int_equal (f->ended, 1);
    if (!strstr (f->call.error.text, part))
        fprintf (stderr, "\"%s\" is not in \"%s\"\n", part, f->call.error.text);
    assert_int_equal (f->call.error.code, code);
    assert_non_null (strstr (f->call.error.text, part));
    f->ended = 0;
}

/*  Joins the group and reads the parameters: version 7, all 1. Then the call is an update. */
static void read_parameters (fixture_t *f)
{
    give_view (f);
    f->call.terms.operation = OPERATION_UPDATE;
    f->call.reads = true;
    f->call.input = f->output;
    start (f);
    take_pushes (f, PUSH_READ);
    for (uint64_t chunk = 0; chunk < CHUNKS; chunk++) {
        chunk_result_t result = result_of (f, chunk, CHUNK_DONE);
        result.step = 7;
        answer (f, &result, floats (floats_of (chunk), 1));
    }
    expect_success (f, 1);
    assert_int_equal (f->call.version, 7);
    f->ended = 0;
    f->call.reads = false;
    f->call.input = f->input;
}

/*  ---- joining -------------------------------------------------------------------------------- */

static void test_join (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    contributor_join_t join = {.timeout_ms = 60000};
    uint64_t request = harness_ask (f.h, NULL, &contributor_join_record, &join);
    harness_advance (f.h, 2500);
    assert_true (harness_count (f.h, &task_join_record) >= 2); /* until it gets a view */
    f.view.complete = false;
    give_view (&f);
    assert_int_equal (harness_count (f.h, &link_dial_record), SHARDS);
    f.view.complete = true;
    give_view (&f);
    assert_non_null (harness_expect_reply (f.h, request, done));
    tear_down (&f);
}

static void test_a_newer_rank_joins_when_its_job_has_its_release (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    uint64_t request = harness_ask_without_deadline (f.h, NULL, &contributor_join_record,
                                                     &(contributor_join_t){.timeout_ms = 0});
    f.view.oldest_release = RELEASE_OLDEST; /* an older master or worker says only this */
    give_view (&f);
    harness_advance (f.h, 700000);
    f.view.release = RELEASE_OLDEST;
    give_view (&f);
    assert_int_equal (harness_count (f.h, &done_record) + harness_count (f.h, &failure_record), 0);
    f.view.release = RELEASE;
    give_view (&f);
    assert_non_null (harness_expect_reply (f.h, request, done));
    tear_down (&f);
}

static void test_join_in_vain (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    contributor_join_t join = {.timeout_ms = 5000};
    uint64_t request = harness_ask (f.h, NULL, &contributor_join_record, &join);
    f.view.complete = false;
    f.members[2].key = (record_key_t){{0}};
    f.shards[1].ready = false;
    give_view (&f);
    harness_advance (f.h, 6000);
    const failure_t *failure = harness_expect_reply (f.h, request, failure);
    assert_non_null (failure);
    assert_int_equal (failure->code, NEXUS_DEADLINE);
    assert_non_null (strstr (failure->text, "rank 2 (not running), aggregator 1 (not serving)"));
    tear_down (&f);
}

static void test_misuse (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    start (&f);
    expect_failure (&f, NEXUS_UNAVAILABLE, "not joined");
    give_view (&f);
    f.call.terms.root = WORLD;
    start (&f);
    expect_failure (&f, NEXUS_INVALID, "root 3 of 3 ranks");
    f.call.terms.root = 0;
    f.call.terms.operation = OPERATION_UPDATE;
    start (&f);
    expect_failure (&f, NEXUS_INVALID, "nexus_parameters");
    f.call.terms.operation = OPERATION_ALL_REDUCE;
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    for (uint64_t chunk = 0; chunk < CHUNKS; chunk++)
        give (&f, chunk, 1);
    expect_success (&f, 1);
    f.ended = 0;
    start (&f);
    expect_failure (&f, NEXUS_INVALID, "all_reduce 1 of tensor \"layer1\" already");
    tear_down (&f);
}

/*  ---- calls ---------------------------------------------------------------------------------- */

static void test_all_reduce (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    give_view (&f);
    f.call.weight = 2;
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    float last;
    memcpy (&last, f.payloads[2]->data + f.payloads[2]->size - 4, 4);
    assert_true (last == 2 * (FLOATS - 1)); /* multiplied by the weight */
    assert_true (f.pushes[2].weight == 2);
    for (uint64_t chunk = CHUNKS; chunk-- > 0;) {
        assert_int_equal (f.ended, 0);
        give (&f, chunk, (float)chunk);
    }
    expect_success (&f, 1);
    for (size_t i = 0; i < FLOATS; i++)
        assert_true (f.output[i] == (float)(i / CHUNK_FLOATS));
    tear_down (&f);
}

/*  Only its own shards may answer, and only in the right size. */
static void test_wrong_answers (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    give_view (&f);
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    chunk_result_t result = result_of (&f, 0, CHUNK_DONE);
    answer_from (&f, &f.shards[1].node, &result, floats (CHUNK_FLOATS, 99));
    result.generation = 9;
    answer (&f, &result, floats (CHUNK_FLOATS, 99));
    result = result_of (&f, 1, CHUNK_DONE); /* the ticket of another shard's chunk */
    result.shard = 0;
    answer (&f, &result, floats (CHUNK_FLOATS, 99));
    assert_true (f.output[0] == -1 && f.output[CHUNK_FLOATS] == -1);
    result = result_of (&f, 0, CHUNK_DONE);
    answer (&f, &result, floats (CHUNK_FLOATS - 1, 99));
    expect_failure (&f, NEXUS_CORRUPT, "damaged result");
    f.call.terms.step = 2;
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    result = result_of (&f, 0, CHUNK_DONE);
    result.place = 4096; /* but this rank shares no memory */
    result.size = CHUNK_FLOATS * sizeof (float);
    answer (&f, &result, NULL);
    expect_failure (&f, NEXUS_CORRUPT, "damaged result");
    f.call.terms.step = 3;
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    result = result_of (&f, 0, CHUNK_REFUSED);
    result.code = NEXUS_EXHAUSTED;
    result.text = "use more shards";
    answer (&f, &result, NULL);
    expect_failure (&f, NEXUS_EXHAUSTED, "use more shards");
    tear_down (&f);
}

/*  The arrays of blocking functions have no names. */
static void test_update_without_parameters (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    give_view (&f);
    f.call.terms.operation = OPERATION_UPDATE;
    f.call.terms.tensor = "";
    start (&f);
    expect_failure (&f, NEXUS_INVALID,
                    "an update of tensor (no name) before its parameters are known");
    tear_down (&f);
}

static void count_line (void *context, log_level_t level, const char *actor, const char *msg,
                        const log_field_t *fields, size_t count)
{
    (void)level;
    (void)actor;
    unsigned *lines = context;
    lines[0] += count == 2 && !strcmp (msg, "this rank waits") && strstr (fields[1].text, "w2");
    lines[1] += !strcmp (msg, "this rank continues");
}

/*  The worker changes the cause within a version of the view. */
static void give_cause (fixture_t *f, const char *cause)
{
    f->view.waits_for = cause;
    f->view.version--;
    give_view (f);
}

static void test_default_deadline_stands_still (void **state)
{
    (void)state;
    fixture_t f;
    unsigned lines[2] = {0};
    set_up (&f);
    f.args.timeout_ms = 0;
    f.args.notices = log_new_sink (LOG_LEVEL_WARNING, count_line, lines);
    give_view (&f);
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    harness_advance (f.h, 20000);
    give_cause (&f, "NoPath: w1 cannot reach w2");
    harness_advance (f.h, 700000);
    assert_int_equal (lines[0], 2);
    give_cause (&f, "WorkerLost: w2"); /* too short for a line */
    harness_advance (f.h, 2000);
    assert_int_equal (lines[0], 2);
    give_cause (&f, "");
    harness_advance (f.h, 290000);
    assert_int_equal (f.ended, 0);
    for (unsigned i = 0; i < CHUNKS; i++)
        give (&f, i, 1);
    settle (&f);
    harness_advance (f.h, 1000);
    assert_int_equal (f.call.error.code, NEXUS_OK);
    assert_int_equal (lines[1], 1);
    f.ended = 0;
    f.call.terms.step++;
    start (&f);
    harness_advance (f.h, 301000);
    expect_failure (&f, NEXUS_DEADLINE, "waited 300 s");
    tear_down (&f);
    log_destroy (&f.args.notices);
}

static void test_views_reach_the_communicator (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    f.args.communicator = "communicator";
    give_view (&f);
    assert_non_null (harness_find (f.h, group_view));
    address_t communicator = address_local ("communicator", 0);
    assert_true (address_equal (&harness_message (f.h)->to, &communicator));
    give_cause (&f, "");
    assert_int_equal (harness_count (f.h, &group_view_record), 0);
    give_cause (&f, "WorkerLost: w2");
    assert_string_equal (harness_find (f.h, group_view)->waits_for, "WorkerLost: w2");
    tear_down (&f);
}

static void test_communicator_is_in_the_profile (void **state)
{
    (void)state;
    fixture_t f;
    unsigned lines[2] = {0};
    set_up (&f);
    f.args.notices = log_new_sink (LOG_LEVEL_WARNING, count_line, lines);
    give_view (&f);
    exchange_progress_t progress = {.calls = 3, .sent_between = 700, .waits_for = "rank 2"};
    harness_deliver (f.h, NULL, &exchange_progress_record, &progress);
    harness_advance (f.h, 3000);
    harness_clear (f.h);
    harness_advance (f.h, 1100);
    assert_true (harness_find (f.h, exchange_profile)->stalled_ms >= 3000);
    assert_string_equal (harness_find (f.h, exchange_profile)->waits_for, "rank 2");
    give_cause (&f, "WorkerLost: w2");
    harness_advance (f.h, 12000);
    assert_int_equal (lines[0], 1);
    harness_clear (f.h);
    harness_deliver (f.h, NULL, &exchange_progress_record, &(exchange_progress_t){.calls = 1});
    harness_advance (f.h, 1100);
    assert_int_equal (lines[1], 1);
    const exchange_profile_t *profile = harness_find (f.h, exchange_profile);
    assert_int_equal (profile->stalled_ms, 0);
    assert_string_equal (profile->waits_for, "");
    assert_int_equal (profile->rounds, 0);
    assert_true (profile->time_us >= 16000000);
    assert_int_equal (profile->traffic.items[0].hop, HOP_BETWEEN_WORKERS);
    assert_int_equal (profile->traffic.items[0].sent, 700);
    tear_down (&f);
    log_destroy (&f.args.notices);
}

static void count_wait (void *context, log_level_t level, const char *actor, const char *msg,
                        const log_field_t *fields, size_t count)
{
    (void)level;
    (void)actor;
    unsigned *lines = context;
    lines[0] += count && !strcmp (msg, "this rank waits") && !strcmp (fields[0].text, "rank 2");
    lines[1] += !strcmp (msg, "this rank waits no longer");
}

static void wait_in_communicator (fixture_t *f, uint64_t seconds)
{
    for (uint64_t i = 0; i < seconds; i++) {
        exchange_progress_t progress = {.waits_for = "rank 2", .idle_ms = 1000 * i};
        harness_deliver (f->h, NULL, &exchange_progress_record, &progress);
        harness_advance (f->h, 1000);
        harness_clear (f->h);
    }
    harness_deliver (f->h, NULL, &exchange_progress_record, &(exchange_progress_t){.calls = 1});
}

static void test_unusual_waits_of_communicators_are_logged (void **state)
{
    (void)state;
    static const unsigned seconds[] = {10, 20, 20, 30, 100}, logged[] = {0, 1, 1, 1, 2};
    fixture_t f;
    unsigned lines[2] = {0};
    set_up (&f);
    f.args.notices = log_new_sink (LOG_LEVEL_WARNING, count_wait, lines);
    give_view (&f);
    for (size_t i = 0; i < sizeof (seconds) / sizeof (*seconds); i++) {
        wait_in_communicator (&f, seconds[i]);
        assert_int_equal (lines[0], logged[i]);
        assert_int_equal (lines[1], logged[i]);
    }
    tear_down (&f);
    log_destroy (&f.args.notices);
}

static void test_explicit_deadline_counts (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    f.view.waits_for = "WorkerLost: worker w2";
    give_view (&f);
    start (&f);
    harness_advance (f.h, 5500);
    expect_failure (&f, NEXUS_DEADLINE,
                    "NEXUS_TIMEOUT has ended the wait; remove it to wait until this is over: "
                    "WorkerLost: worker w2");
    tear_down (&f);
}

static void test_explicit_deadline_begins_anew_after_preparation (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    give_view (&f);
    start (&f);
    harness_advance (f.h, 4000);
    give_cause (&f, "Preparing: worker w2 prepares the start of rank 1");
    harness_advance (f.h, 60000);
    give_cause (&f, "Hang: a rank does nothing");
    harness_advance (f.h, 60000);
    give_cause (&f, "");
    harness_advance (f.h, 4500);
    assert_int_equal (f.ended, 0);
    harness_advance (f.h, 1000);
    expect_failure (&f, NEXUS_DEADLINE, "waited 5 s");
    tear_down (&f);
}

static void test_joining_waits_for_a_lost_worker (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    uint64_t request = harness_ask_without_deadline (f.h, NULL, &contributor_join_record,
                                                     &(contributor_join_t){.timeout_ms = 0});
    f.view.complete = false;
    f.view.waits_for = "WorkerLost: worker w2";
    give_view (&f);
    harness_advance (f.h, 700000);
    f.view.complete = true;
    give_view (&f);
    assert_non_null (harness_expect_reply (f.h, request, done));
    tear_down (&f);
}

/*  After a deadline, the program may use its memory again. The repeated call gets the result. */
static void test_deadline (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    give_view (&f);
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    give (&f, 0, 1);
    harness_advance (f.h, 4000);
    chunk_result_t pending = result_of (&f, 1, CHUNK_PENDING);
    pending.text = "rank 2";
    answer (&f, &pending, NULL);
    assert_int_equal (f.ended, 0);
    harness_advance (f.h, 1500);
    expect_failure (
        &f, NEXUS_DEADLINE,
        "waited 5 s for rank 2 on all_reduce 1 of tensor layer1; 1 of 3 chunks are done");
    give (&f, 1, 99);
    assert_true (f.output[CHUNK_FLOATS] == -1);
    harness_clear (f.h);
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    for (uint64_t chunk = 0; chunk < CHUNKS; chunk++)
        give (&f, chunk, 3);
    expect_success (&f, 1);
    assert_true (f.output[0] == 3 && f.output[FLOATS - 1] == 3);
    tear_down (&f);
}

static void test_replaced_rank (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    give_view (&f);
    start (&f);
    f.members[1].attempt = 1;
    f.members[1].key = key_of ('r', 9);
    give_view (&f);
    expect_failure (&f, NEXUS_CANCELLED, "another attempt");
    start (&f);
    expect_failure (&f, NEXUS_CANCELLED, "another attempt");
    tear_down (&f);
}

/*  A shard has lost its worker. The new one gets the contribution, and is told which results this
    rank has. */
static void test_replaced_shard (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    give_view (&f);
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    for (uint64_t chunk = 0; chunk < CHUNKS; chunk++)
        give (&f, chunk, 3);
    f.call.terms.step = 2;
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    f.shards[1].ready = false;
    give_view (&f);
    f.shards[1] =
        (group_shard_t){.index = 1, .generation = 2, .node = key_of ('s', 7), .ready = true};
    f.view.epoch++;
    give_view (&f);
    unsigned contributed = 0, held = 0;
    while (harness_count (f.h, &chunk_push_record)) {
        const chunk_push_t *push = harness_find (f.h, chunk_push);
        assert_int_equal (push->chunk, 1);
        assert_int_equal (push->generation, 2);
        contributed += push->mode == PUSH_CONTRIBUTE && push->terms.step == 2;
        held += push->mode == PUSH_HOLD && push->terms.step == 1;
    }
    assert_int_equal (contributed, 1);
    assert_int_equal (held, 1);
    tear_down (&f);
}

/*  Replaces shard 1. Returns the offer of its chunk, or NULL. */
static const chunk_push_t *replace_shard (fixture_t *f)
{
    harness_clear (f->h);
    f->shards[1].generation++;
    f->view.epoch++;
    give_view (f);
    return harness_count (f->h, &chunk_push_record) ? harness_find (f->h, chunk_push) : NULL;
}

static void test_result_stays_in_a_lent_tensor (void **state)
{
    (void)state;
    fixture_t f;
    if (cuda)
        skip ();
    set_up (&f);
    give_view (&f);
    contributor_loan_t loan = {.data = (uintptr_t)f.output};
    harness_deliver (f.h, NULL, &contributor_loan_record, &loan);
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    for (uint64_t chunk = 0; chunk < CHUNKS; chunk++)
        give (&f, chunk, 3);
    f.output[CHUNK_FLOATS] = 4; /* shows that there is no copy */
    f.pushes[1].ticket = replace_shard (&f)->ticket;
    chunk_result_t wanted = result_of (&f, 1, CHUNK_WANTED);
    answer (&f, &wanted, NULL);
    assert_int_equal (harness_find (f.h, chunk_push)->mode, PUSH_RESULT);
    const payload_t *payload = harness_message (f.h)->payload;
    assert_int_equal (payload->size, CHUNK_FLOATS * sizeof (float));
    assert_memory_equal (payload->data, f.output + CHUNK_FLOATS, payload->size);
    loan.ends = true;
    uint64_t request = harness_ask (f.h, NULL, &contributor_loan_record, &loan);
    assert_non_null (harness_expect_reply (f.h, request, done));
    assert_null (replace_shard (&f));
    tear_down (&f);
}

static void test_group_changes_its_size (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    f.view.members.count = 2;
    give_view (&f);
    f.call.terms.root = 2;
    start (&f);
    expect_failure (&f, NEXUS_INVALID, "root 2 of 2 ranks");
    f.view.members.count = 3;
    give_view (&f);
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    f.view.members.count = 1;
    give_view (&f);
    settle (&f);
    expect_failure (&f, NEXUS_CANCELLED, "the job has fewer ranks now");
    harness_advance (f.h, 1000);
    tear_down (&f);
}

/*  ---- encoded data --------------------------------------------------------------------------- */

/*  What encoding loses is sent later: the sum of many contributions is right. */
static void test_error_feedback (void **state)
{
    (void)state;
    static const data_codec_t codecs[] = {CODEC_INT8, CODEC_INT4};
    enum { STEPS = 200 };
    for (size_t c = 0; c < 2; c++) {
        fixture_t f;
        double sum = 0;
        float x[CHUNK_FLOATS];
        set_up (&f);
        give_view (&f);
        f.call.terms.codec = (int)codecs[c];
        for (size_t i = 0; i < FLOATS; i++)
            f.input[i] = i % 64 ? 0.01f : 1;
        for (f.call.terms.step = 1; f.call.terms.step <= STEPS; f.call.terms.step++) {
            start (&f);
            take_pushes (&f, PUSH_CONTRIBUTE);
            assert_int_equal (f.pushes[1].codec, codecs[c]);
            assert_int_equal (
                codec_decode (codecs[c], f.payloads[1]->data, f.payloads[1]->size, CHUNK_FLOATS, x),
                0);
            for (size_t i = 0; i < CHUNK_FLOATS; i++)
                sum += (double)x[i];
            for (uint64_t chunk = 0; chunk < CHUNKS; chunk++)
                give (&f, chunk, 3);
            harness_clear (f.h);
        }
        expect_success (&f, STEPS);
        double expected = STEPS * (16 + 1008 * 0.01);
        assert_true (fabs (sum - expected) < expected * 0.01);
        tear_down (&f);
    }
}

/*  Returns the greatest error in chunk 1 of the last contribution, without its weight. */
static float find_error (const fixture_t *f)
{
    float x[CHUNK_FLOATS], worst = 0;
    assert_int_equal (codec_decode ((data_codec_t)f->pushes[1].codec, f->payloads[1]->data,
                                    f->payloads[1]->size, CHUNK_FLOATS, x),
                      0);
    for (size_t i = 0; i < CHUNK_FLOATS; i++)
        worst =
            fmaxf (worst, fabsf (x[i] / (float)f->pushes[1].weight - f->input[CHUNK_FLOATS + i]));
    return worst;
}

/*  What a heavy contribution has lost must not swamp a light one, and a weight must not overflow. */
static void test_changing_weights (void **state)
{
    (void)state;
    static const data_codec_t codecs[] = {CODEC_INT8, CODEC_BFLOAT16, CODEC_FLOAT16};
    static const double weights[] = {1000, 1, 1e6, 1e-9, 3};
    for (size_t c = 0; c < sizeof (codecs) / sizeof (*codecs); c++) {
        fixture_t f;
        set_up (&f);
        give_view (&f);
        f.call.terms.codec = (int)codecs[c];
        f.call.terms.reduction = REDUCTION_MEAN;
        for (size_t i = 0; i < FLOATS; i++)
            f.input[i] = sinf ((float)i);
        for (size_t i = 0; i < sizeof (weights) / sizeof (*weights); i++, f.call.terms.step++) {
            f.call.weight = weights[i];
            start (&f);
            take_pushes (&f, PUSH_CONTRIBUTE);
            assert_true (find_error (&f) < 0.02f);
            for (uint64_t chunk = 0; chunk < CHUNKS; chunk++)
                give (&f, chunk, 3);
            harness_clear (f.h);
        }
        tear_down (&f);
    }
}

/*  The encoded result of an update is a change. It may be added only once, also if the call is
    repeated. */
static void test_changes (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    read_parameters (&f);
    f.call.terms.codec = CODEC_BFLOAT16;
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    assert_true (f.pushes[0].has_base);
    uint8_t *data;
    float change[CHUNK_FLOATS];
    for (size_t i = 0; i < CHUNK_FLOATS; i++)
        change[i] = 0.5f;
    payload_t *payload = payload_alloc (codec_bound (CODEC_BFLOAT16, CHUNK_FLOATS), &data);
    codec_encode (CODEC_BFLOAT16, change, NULL, CHUNK_FLOATS, 0, data);
    chunk_result_t result = result_of (&f, 0, CHUNK_DONE);
    result.codec = CODEC_BFLOAT16;
    result.is_change = true;
    answer (&f, &result, payload);
    assert_true (f.output[0] == 1.5f);
    harness_advance (f.h, 6000);
    expect_failure (&f, NEXUS_DEADLINE, "1 of 3 chunks");
    harness_clear (f.h);
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    for (uint64_t chunk = 0; chunk < CHUNKS; chunk++) {
        assert_int_equal (f.pushes[chunk].terms.step, 8);
        assert_false (f.pushes[chunk].has_base); /* chunk 0 has the next version already */
        give (&f, chunk, 1.5f);
    }
    expect_success (&f, 1);
    assert_int_equal (f.call.version, 8);
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    assert_true (f.pushes[0].has_base);
    tear_down (&f);
}

/*  With a quorum, a rank can be late for one chunk and not for another. Then a change to the
    version before would be added to another version. */
static void test_mixed_versions (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    f.view.aggregation.quorum = 2;
    read_parameters (&f);
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    assert_true (f.pushes[1].has_base);
    f.pushes[0].terms.step = 11;
    for (uint64_t chunk = 0; chunk < CHUNKS; chunk++)
        give (&f, chunk, 1);
    expect_success (&f, 1);
    assert_int_equal (f.call.version, 11);
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    assert_false (f.pushes[1].has_base);
    assert_true (f.pushes[1].terms.step <= 11); /* no chunk skips an update */
    tear_down (&f);
}

/*  The codec of the job is for gradients. A small tensor can have numbers that must be exact. */
static void test_small_tensors (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    f.call.terms.codec = CODEC_AUTO;
    f.view.aggregation.codec = CODEC_INT8;
    give_view (&f);
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    assert_int_equal (f.pushes[0].codec, CODEC_NONE);
    tear_down (&f);
}

static void wait_for_end (void *end)
{
    sem_wait (end);
}

/*  Starts something on a new stream of the program that lasts until end is posted. Returns the
    stream. */
static void *start_kernel (sem_t *end)
{
    void *stream = NULL;
    int (*create) (void **stream, unsigned flags, int priority);
    int (*launch) (void *stream, void (*function) (void *), void *data);
    *(void **)&create = dlsym (library, "cudaStreamCreateWithPriority");
    *(void **)&launch = dlsym (library, "cudaLaunchHostFunc");
    assert_int_equal (create (&stream, 1, 0), 0);
    assert_int_equal (launch (stream, wait_for_end, end), 0);
    return stream;
}

/*  A kernel of the program never ends. The call fails nevertheless. */
static void test_busy_gpu (void **state)
{
    (void)state;
    fixture_t f;
    nexus_error_t error;
    sem_t end;
    if (!cuda)
        skip ();
    set_up (&f);
    give_view (&f);
    move_to_gpu (&f);
    sem_init (&end, 0, 0);
    void *stream = start_kernel (&end);
    f.call.read_mark = cuda->mark (0, stream, &error);
    harness_deliver (f.h, NULL, &call_start_record, &(call_start_t){(uintptr_t)&f.call});
    harness_advance (f.h, 5500);
    assert_int_equal (f.ended, 0); /* the GPU may still end it */
    harness_advance (f.h, 10000);
    expect_failure (&f, NEXUS_DEADLINE, "waited 5 s for GPU 0 (it is busy with other work)");
    sem_post (&end);
    tear_down (&f);
    sem_destroy (&end);
}

static unsigned refusals;
static void *refuse_memory (int gpu, size_t size)
{
    (void)gpu, (void)size;
    refusals++;
    return NULL;
}

static int refuse_to_encode (cuda_stream_t *stream, const cuda_encode_t *with, nexus_error_t *error)
{
    (void)stream, (void)with;
    refusals++;
    return nexus_error_set (error, NEXUS_EXHAUSTED, "cannot allocate memory on the GPU");
}

static void count_warning (void *context, log_level_t level, const char *actor, const char *msg,
                           const log_field_t *fields, size_t count)
{
    (void)level, (void)actor, (void)msg, (void)fields, (void)count;
    ++*(unsigned *)context;
}

/*  The GPU has no memory for the residuals, then none for the kernel's own use, and then enough. */
static void test_full_gpu (void **state)
{
    (void)state;
    fixture_t f;
    unsigned warnings = 0;
    if (!cuda)
        skip ();
    const cuda_module_t *usual = cuda;
    cuda_module_t full = *usual;
    cuda = &full;
    set_up (&f);
    f.args.notices = log_new_sink (LOG_LEVEL_WARNING, count_warning, &warnings);
    give_view (&f);
    f.call.terms.codec = CODEC_INT8;
    for (unsigned step = 1; step <= 3; step++) {
        full.alloc = step == 1 ? refuse_memory : usual->alloc;
        full.encode = step == 2 ? refuse_to_encode : usual->encode;
        f.call.terms.step = step;
        start (&f);
        take_pushes (&f, PUSH_CONTRIBUTE);
        for (size_t chunk = 0; chunk < CHUNKS; chunk++) {
            assert_int_equal (f.pushes[chunk].codec, step < 3 ? CODEC_NONE : CODEC_INT8);
            if (step < 3)
                assert_memory_equal (f.payloads[chunk]->data, f.input + chunk * CHUNK_FLOATS,
                                     f.payloads[chunk]->size);
            give (&f, chunk, 3);
        }
        expect_success (&f, step);
        harness_clear (f.h);
    }
    assert_int_equal (refusals, 2); /* one attempt in each call */
    assert_int_equal (warnings, 1);
    tear_down (&f);
    log_destroy (&f.args.notices);
    cuda = usual;
}

/*  ---- leaving -------------------------------------------------------------------------------- */

/*  Other ranks may need a result that only this rank has. So it leaves together with them. */
static void test_leave (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    give_view (&f);
    start (&f);
    take_pushes (&f, PUSH_CONTRIBUTE);
    uint64_t early = harness_ask (f.h, NULL, &contributor_leave_record, &(contributor_leave_t){0});
    const failure_t *failure = harness_expect_reply (f.h, early, failure);
    assert_non_null (failure);
    assert_non_null (strstr (failure->text, "a call is open"));
    for (uint64_t chunk = 0; chunk < CHUNKS; chunk++)
        give (&f, chunk, 3);
    uint64_t leave = harness_ask (f.h, NULL, &contributor_leave_record, &(contributor_leave_t){0});
    const chunk_push_t *push = harness_find (f.h, chunk_push);
    assert_non_null (push);
    assert_int_equal (push->terms.operation, OPERATION_BARRIER);
    f.pushes[0].ticket = push->ticket;
    assert_int_equal (harness_count (f.h, &done_record), 0);
    chunk_result_t result = result_of (&f, 0, CHUNK_DONE);
    answer (&f, &result, NULL);
    harness_advance (f.h, 5200); /* its last metrics are not confirmed */
    assert_non_null (harness_expect_reply (f.h, leave, done));
    tear_down (&f);
}

static const cuda_module_t *load_double (void)
{
    const cuda_module_t *(*get_module) (void) = NULL;
    library = dlopen ("tests/doubles/libnexus-cuda.so", RTLD_NOW);
    if (library)
        *(void **)&get_module = dlsym (library, "nexus_cuda_module");
    else
        fprintf (stderr, "%s\n", dlerror ());
    return get_module ? get_module () : NULL;
}

int main (int argc, char **argv)
{
    if (argc > 1 && strcmp (argv[1], "gpu") == 0 && !(cuda = load_double ()))
        return 1;
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_join),
        cmocka_unit_test (test_a_newer_rank_joins_when_its_job_has_its_release),
        cmocka_unit_test (test_join_in_vain),
        cmocka_unit_test (test_misuse),
        cmocka_unit_test (test_all_reduce),
        cmocka_unit_test (test_wrong_answers),
        cmocka_unit_test (test_deadline),
        cmocka_unit_test (test_default_deadline_stands_still),
        cmocka_unit_test (test_views_reach_the_communicator),
        cmocka_unit_test (test_communicator_is_in_the_profile),
        cmocka_unit_test (test_unusual_waits_of_communicators_are_logged),
        cmocka_unit_test (test_explicit_deadline_counts),
        cmocka_unit_test (test_explicit_deadline_begins_anew_after_preparation),
        cmocka_unit_test (test_joining_waits_for_a_lost_worker),
        cmocka_unit_test (test_replaced_rank),
        cmocka_unit_test (test_replaced_shard),
        cmocka_unit_test (test_error_feedback),
        cmocka_unit_test (test_changing_weights),
        cmocka_unit_test (test_result_stays_in_a_lent_tensor),
        cmocka_unit_test (test_group_changes_its_size),
        cmocka_unit_test (test_changes),
        cmocka_unit_test (test_mixed_versions),
        cmocka_unit_test (test_small_tensors),
        cmocka_unit_test (test_busy_gpu),
        cmocka_unit_test (test_full_gpu),
        cmocka_unit_test (test_leave),
        cmocka_unit_test (test_update_without_parameters),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
