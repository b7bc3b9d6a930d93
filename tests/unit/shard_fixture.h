/*  shard_fixture - one shard in a harness, with the test as its ranks */
#pragma once

#include "actors/aggregator/level.h"
#include "actors/aggregator/shard/shard.h"
#include "actors/protocol/messages/profile.h"
#include "runtime/simulator/harness.h"
#include "transport/link.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

enum { WORLD = 3, RANKS_MAX = 5, ELEMENTS = 1024, CHUNK_BYTES = 4096 };

/*  Three ranks on three workers, and one shard on a fourth one. */
typedef struct {
    harness_t *h;
    group_view_t view;
    group_member_t members[RANKS_MAX];
    group_shard_t shards[2];
    shard_args_t args;
    int64_t shape[2];
    chunk_push_t push; /* the next one; the rank and the payload are added */
    uint64_t tickets;
    uint64_t sent; /* ticket of the last push of the shard */
} fixture_t;

static inline record_key_t key_of (char kind, unsigned number, uint64_t attempt)
{
    return (record_key_t){{(uint8_t)kind, (uint8_t)number, (uint8_t)attempt}};
}

static inline void start (fixture_t *f)
{
    nexus_error_t error;
    record_key_t node = f->args.relay ? f->view.hosts.items[0].node : f->shards[f->args.index].node;
    f->args.view = &f->view;
    f->h = harness_new (&shard_behaviour, &f->args, &node, &error);
    assert_non_null (f->h);
    harness_set_role (f->h, ROLE_TASK);
    harness_advance (f->h, 61000); /* so long, it tells the ranks that it has started */
    harness_clear (f->h);
}

static inline void wait_ms (fixture_t *f, int64_t ms)
{
    harness_advance (f->h, ms);
    while (harness_count (f->h, &exchange_profile_record))
        harness_find (f->h, exchange_profile);
}

static inline void prepare (fixture_t *f)
{
    *f = (fixture_t){.shape = {ELEMENTS}};
    for (unsigned i = 0; i < RANKS_MAX; i++)
        f->members[i] =
            (group_member_t){.rank = i, .key = key_of ('r', i, 0), .node = key_of ('w', i, 0)};
    for (unsigned i = 0; i < 2; i++)
        f->shards[i] = (group_shard_t){.index = i,
                                       .generation = 5,
                                       .node = key_of ('s', i, 0),
                                       .endpoint = "tcp://10.0.0.1:7",
                                       .ready = i == 0};
    f->view = (group_view_t){.job_id = "job-1",
                             .epoch = 4,
                             .version = 10,
                             .complete = true,
                             .aggregation = {.shards = 1, .chunk_bytes = CHUNK_BYTES},
                             .members = {f->members, WORLD},
                             .shards = {f->shards, 1}};
    f->args = (shard_args_t){.job_id = "job-1", .generation = 5};
    f->push = (chunk_push_t){.job_id = "job-1",
                             .epoch = 4,
                             .terms = {.operation = OPERATION_ALL_REDUCE,
                                       .tensor = "layer1",
                                       .step = 1,
                                       .shape = {f->shape, 1},
                                       .count = ELEMENTS,
                                       .codec = CODEC_NONE},
                             .generation = 5,
                             .weight = 1,
                             .codec = CODEC_NONE,
                             .result_codec = CODEC_NONE};
}

static inline void set_up (fixture_t *f)
{
    prepare (f);
    start (f);
}

static inline void tear_down (fixture_t *f)
{
    harness_destroy (&f->h);
}

static inline void give_view (fixture_t *f)
{
    f->view.version++;
    harness_deliver (f->h, NULL, &group_view_record, &f->view);
}

static inline void set_count (fixture_t *f, uint64_t count)
{
    f->push.terms.count = count;
    f->shape[0] = (int64_t)count;
}

/*  Returns the incarnation of a rank, as contributors compute it. */
static inline uint64_t incarnation_of (const fixture_t *f, unsigned rank)
{
    member_t members[RANKS_MAX];
    relay_t relay = {f->args.relay, {{0}}};
    if (relay.kind)
        relay.worker = f->view.hosts.items[0].node;
    level_t *level = level_new (&f->view);
    level_list_members (level, f->args.index, &relay, members);
    level_destroy (&level);
    return members[rank].incarnation;
}

static inline void push (fixture_t *f, unsigned rank, push_mode_t mode, payload_t *payload)
{
    f->push.mode = (int)mode;
    f->push.member = rank;
    f->push.incarnation = incarnation_of (f, rank);
    f->push.ticket = ++f->tickets;
    address_t from = address_remote (&f->members[rank].key, "contributor", 0);
    harness_deliver_payload (f->h, &from, &chunk_push_record, &f->push, &payload);
}

static inline payload_t *floats (size_t count, float value)
{
    uint8_t *data;
    payload_t *payload = payload_alloc (count * sizeof (float), &data);
    for (size_t i = 0; i < count; i++)
        memcpy (data + i * sizeof (float), &value, sizeof (value));
    return payload;
}

static inline void contribute (fixture_t *f, unsigned rank, float value)
{
    push (f, rank, PUSH_CONTRIBUTE, floats (ELEMENTS, value));
}

static inline const chunk_result_t *expect (fixture_t *f, unsigned rank, chunk_status_t status)
{
    const chunk_result_t *result = harness_expect (f->h, chunk_result);
    assert_non_null (result);
    if (result->status != (int)status)
        fprintf (stderr, "rank %u: %s: %s\n", rank,
                 record_choice_name (&chunk_status_choices, result->status), result->text);
    assert_int_equal (result->status, status);
    assert_memory_equal (&harness_message (f->h)->to.node, &f->members[rank].key, 32);
    return result;
}

static inline void expect_refusal (fixture_t *f, unsigned rank, nexus_code_t code, const char *part)
{
    const chunk_result_t *result = expect (f, rank, CHUNK_REFUSED);
    if (!strstr (result->text, part))
        fprintf (stderr, "\"%s\" is not in \"%s\"\n", part, result->text);
    assert_int_equal (result->code, code);
    assert_non_null (strstr (result->text, part));
}

/*  Expects a result that consists of this value. */
static inline void expect_floats (fixture_t *f, unsigned rank, uint64_t step, float value)
{
    const chunk_result_t *result = expect (f, rank, CHUNK_DONE);
    assert_int_equal (result->step, step);
    const payload_t *payload = harness_message (f->h)->payload;
    assert_non_null (payload);
    assert_int_equal (payload->size, ELEMENTS * sizeof (float));
    for (size_t i = 0; i < ELEMENTS; i++)
        assert_memory_equal (payload->data + i * sizeof (float), &value, sizeof (value));
}

static inline void expect_all (fixture_t *f, uint64_t step, float value)
{
    for (unsigned rank = 0; rank < WORLD; rank++)
        expect_floats (f, rank, step, value);
    assert_true (harness_quiet (f->h));
}

/*  Checks that all ranks can still complete a round. */
static inline void expect_unharmed (fixture_t *f, uint64_t step)
{
    f->push.terms.step = step;
    for (unsigned rank = 0; rank < WORLD; rank++)
        contribute (f, rank, (float)(rank + 1));
    expect_all (f, step, 6);
}

/*  From now on, the pushes are updates of parameters that begin with this value. */
static inline void begin_updates (fixture_t *f, float value)
{
    f->push.terms.operation = OPERATION_UPDATE;
    f->push.terms.step = 0;
    for (unsigned rank = 0; rank < WORLD; rank++)
        push (f, rank, PUSH_CONTRIBUTE, rank ? NULL : floats (ELEMENTS, value));
    expect_all (f, 0, value);
    f->push.terms.step = 1;
    f->push.terms.update.learning_rate = 1;
}

static inline double held_bytes (fixture_t *f)
{
    return metric_value (metrics_gauge (context_metrics (harness_context (f->h)),
                                        "nexus_aggregator_held_bytes", "", NULL));
}

static inline void prepare_copies (fixture_t *f, uint64_t index)
{
    prepare (f);
    f->view.shards.count = 2;
    f->args.index = index;
    f->push.shard = index;
}
