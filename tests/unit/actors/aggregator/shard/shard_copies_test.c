/*  shard_copies_test - two real copies of a part: their messages, and what a takeover keeps */
#include "actors/protocol/messages/replica.h"
#include "shard_fixture.h"

typedef struct {
    fixture_t copies[2];
    group_host_t hosts[2];
} pair_t;

/*  Moves a message of that kind to the other copy. Returns false if there is none. */
static bool carry (pair_t *p, unsigned from, const record_t *kind)
{
    fixture_t *sender = &p->copies[from], *receiver = &p->copies[1 - from];
    if (!harness_count (sender->h, kind))
        return false;
    const void *body = harness_find_kind (sender->h, kind);
    const message_t *message = harness_message (sender->h);
    payload_t *payload = message->payload ? payload_retain (message->payload) : NULL;
    address_t address =
        address_remote (&sender->shards[from].node, "shard", shard_instance ("job-1", from));
    harness_set_role (receiver->h, ROLE_WORKER);
    harness_deliver_payload (receiver->h, &address, kind, body, &payload);
    harness_set_role (receiver->h, ROLE_TASK);
    return true;
}

/*  Lets the copy in use and the other one talk until they are done. */
static void exchange (pair_t *p, unsigned in_use)
{
    static const record_t *const kinds[] = {&replica_update_record, &replica_state_record,
                                            &replica_probe_record,  &replica_result_record,
                                            &replica_complete_record, &replica_late_record};
    for (bool any = true; any;) {
        any = false;
        for (size_t i = 0; i < sizeof (kinds) / sizeof (kinds[0]); i++)
            any |= carry (p, in_use, kinds[i]);
        any |= carry (p, 1 - in_use, &chunk_result_record);
    }
}

/*  Two of three ranks complete an update. The parameters begin with 10. */
static void set_up_pair (pair_t *p)
{
    *p = (pair_t){0};
    for (unsigned i = 0; i < 2; i++) {
        fixture_t *f = &p->copies[i];
        prepare_copies (f, i);
        p->hosts[i] = (group_host_t){.node = f->shards[i].node};
        f->view.hosts.items = p->hosts;
        f->view.hosts.count = 2;
        f->view.aggregation.quorum = 2;
        f->push.terms.operation = OPERATION_UPDATE;
        f->push.terms.update.learning_rate = 1;
        f->push.terms.step = 0;
    }
    for (unsigned i = 0; i < 2; i++)
        start (&p->copies[i]);
    for (unsigned rank = 0; rank < WORLD; rank++)
        push (&p->copies[0], rank, PUSH_CONTRIBUTE, rank ? NULL : floats (ELEMENTS, 10));
    exchange (p, 0);
    expect_all (&p->copies[0], 0, 10);
}

static void tear_down_pair (pair_t *p)
{
    for (unsigned i = 0; i < 2; i++)
        tear_down (&p->copies[i]);
}

/*  Ranks 0 and 1 are in time. */
static void update (pair_t *p, unsigned in_use, uint64_t step, float gradient, float result)
{
    fixture_t *f = &p->copies[in_use];
    f->push.terms.step = step;
    contribute (f, 0, gradient);
    contribute (f, 1, gradient);
    if (!in_use)
        exchange (p, 0);
    expect_floats (f, 0, step, result);
    expect_floats (f, 1, step, result);
}

/*  The first copy is lost. Returns the second one, for pushes about that step. */
static fixture_t *take_over (pair_t *p, uint64_t step)
{
    fixture_t *f = &p->copies[1];
    f->shards[0] = (group_shard_t){0};
    f->shards[1].ready = true;
    give_view (f);
    harness_clear (f->h);
    f->push.terms.step = step;
    return f;
}

/*  The gradient of a slow rank counts, also if it only reaches the second copy. */
static void test_late_after_takeover (void **state)
{
    (void)state;
    pair_t p;
    set_up_pair (&p);
    update (&p, 0, 1, 1, 9);
    fixture_t *f = take_over (&p, 1);
    contribute (f, 2, 7);
    assert_true (expect (f, 2, CHUNK_DONE)->late);
    contribute (f, 0, 99); /* a repetition */
    assert_false (expect (f, 0, CHUNK_DONE)->late);
    update (&p, 1, 2, 1, 6); /* 9 - (1 + 1 + 7) / 3 */
    tear_down_pair (&p);
}

/*  A late gradient that is in the parameters does not count again. */
static void test_late_before_takeover (void **state)
{
    (void)state;
    pair_t p;
    set_up_pair (&p);
    update (&p, 0, 1, 1, 9);
    contribute (&p.copies[0], 2, 7);
    exchange (&p, 0);
    expect (&p.copies[0], 2, CHUNK_DONE);
    update (&p, 0, 2, 1, 6);
    fixture_t *f = take_over (&p, 1);
    contribute (f, 2, 7); /* the answer was lost */
    expect_floats (f, 2, 2, 6);
    update (&p, 1, 3, 1, 5);
    tear_down_pair (&p);
}

/*  A new copy gets the whole state. */
static void test_new_copy_knows_who_counts (void **state)
{
    (void)state;
    pair_t p;
    set_up_pair (&p);
    update (&p, 0, 1, 1, 9);
    tear_down (&p.copies[1]);
    for (unsigned i = 0; i < 2; i++)
        p.copies[i].shards[1].generation = 6;
    p.copies[1].args.generation = p.copies[1].push.generation = 6;
    start (&p.copies[1]);
    give_view (&p.copies[0]);
    exchange (&p, 0);
    assert_non_null (harness_find (p.copies[1].h, shard_ready_note));
    fixture_t *f = take_over (&p, 1);
    contribute (f, 2, 7);
    assert_true (expect (f, 2, CHUNK_DONE)->late);
    update (&p, 1, 2, 1, 6);
    tear_down_pair (&p);
}

/*  For a moment, both copies are in use. Returns the second one. */
static fixture_t *split (pair_t *p)
{
    fixture_t *f = &p->copies[1];
    f->shards[0].ready = false;
    f->shards[1].ready = true;
    give_view (f);
    for (unsigned i = 0; i < 2; i++) {
        harness_clear (p->copies[i].h);
        p->copies[i].push.terms.step = 1;
    }
    return f;
}

/*  Each copy closes the update with a quorum of its own, and the first one is deposed while their results
    cross. All ranks get the version of the copy that stays in use. */
static void test_both_copies_close (void **state)
{
    (void)state;
    pair_t p;
    set_up_pair (&p);
    fixture_t *first = &p.copies[0], *second = split (&p);
    contribute (first, 0, 1);
    contribute (first, 1, 1);
    contribute (second, 1, 1);
    contribute (second, 2, 7);
    assert_true (carry (&p, 0, &replica_update_record));
    assert_true (carry (&p, 1, &chunk_result_record));
    assert_int_equal (harness_count (first->h, &chunk_result_record), 0);
    first->shards[0].ready = false;
    first->shards[1].ready = true;
    give_view (first);
    exchange (&p, 1);
    expect_floats (second, 1, 1, 6);
    expect_floats (second, 2, 1, 6);
    first->shards[0].ready = true;
    give_view (first);
    harness_clear (first->h);
    first->push.terms.step = 0;
    push (first, 0, PUSH_READ, NULL);
    expect_floats (first, 0, 1, 6);
    tear_down_pair (&p);
}

/*  A late rank is answered when both copies have its gradient. So that counts after a takeover. */
static void test_late_is_copied (void **state)
{
    (void)state;
    pair_t p;
    set_up_pair (&p);
    update (&p, 0, 1, 1, 9);
    contribute (&p.copies[0], 2, 7);
    assert_int_equal (harness_count (p.copies[0].h, &chunk_result_record), 0);
    exchange (&p, 0);
    assert_true (expect (&p.copies[0], 2, CHUNK_DONE)->late);
    fixture_t *f = take_over (&p, 1);
    contribute (f, 2, 7); /* the answer was lost */
    assert_true (expect (f, 2, CHUNK_DONE)->late);
    update (&p, 1, 2, 1, 6);
    update (&p, 1, 3, 1, 5);
    tear_down_pair (&p);
}

/*  The copy that was in use has the result of a collective that one rank lacks. */
static void test_result_is_handed_over (void **state)
{
    (void)state;
    pair_t p;
    set_up_pair (&p);
    for (unsigned i = 0; i < 2; i++) {
        p.copies[i].push.terms.operation = OPERATION_ALL_REDUCE;
        p.copies[i].shards[0].ready = false;
        p.copies[i].shards[1].ready = true;
    }
    p.copies[0].shards[0].ready = true;
    expect_unharmed (&p.copies[0], 0);
    p.copies[0].shards[0].ready = false;
    for (unsigned i = 0; i < 2; i++) {
        give_view (&p.copies[i]);
        if (i)
            harness_clear (p.copies[i].h);
    }
    contribute (&p.copies[1], 2, 3);
    const record_t *kind = &replica_result_record;
    assert_true (carry (&p, 0, kind));                 /* the offer */
    assert_true (carry (&p, 1, &chunk_result_record)); /* it is wanted */
    assert_true (carry (&p, 0, kind));
    assert_non_null (harness_expect (p.copies[1].h, chunk_result));
    expect_floats (&p.copies[1], 2, 0, 6);
    tear_down_pair (&p);
}

/*  Messages of a worker that does not have the other copy, and wrong ones. */
static void test_wrong_messages (void **state)
{
    (void)state;
    pair_t p;
    set_up_pair (&p);
    fixture_t *f = &p.copies[1];
    replica_update_t right = {.head = {"job-1", 1, 5, 77},
                              .terms = f->push.terms,
                              .codec = CODEC_NONE,
                              .result_codec = CODEC_NONE};
    right.terms.step = 1;
    replica_update_t cases[] = {right, right, right, right, right, right, right};
    cases[1].head.generation = 4;
    cases[2].head.job_id = "job-2";
    cases[3].chunk = 1;
    cases[4].terms.operation = OPERATION_ALL_REDUCE;
    cases[5].codec = CODEC_AUTO;
    harness_clear (f->h);
    harness_set_role (f->h, ROLE_WORKER);
    for (size_t i = 0; i < 7; i++) {
        address_t from = address_remote (i ? &f->shards[0].node : &f->members[0].node, "shard",
                                         shard_instance ("job-1", 0));
        payload_t *payload = floats (ELEMENTS, 1);
        harness_deliver_payload (f->h, &from, &replica_update_record, &cases[i], &payload);
        const chunk_result_t *result = harness_expect (f->h, chunk_result);
        assert_non_null (result);
        assert_int_equal (result->status, i < 6 ? CHUNK_STALE : CHUNK_DONE);
    }
    tear_down_pair (&p);
}

/*  A copy that was restarted has nothing, whatever its earlier process was told. */
static void test_complete_for_earlier_start (void **state)
{
    (void)state;
    fixture_t f;
    prepare_copies (&f, 1);
    start (&f);
    address_t from = address_remote (&f.shards[0].node, "shard", shard_instance ("job-1", 0));
    replica_complete_t complete = {.head = {"job-1", 1, 5, 77}, .start = 2};
    harness_set_role (f.h, ROLE_WORKER);
    harness_deliver (f.h, &from, &replica_complete_record, &complete);
    const chunk_result_t *result = harness_expect (f.h, chunk_result);
    assert_non_null (result);
    assert_int_equal (result->status, CHUNK_STALE);
    complete.start = result->start;
    assert_true (harness_quiet (f.h));
    harness_deliver (f.h, &from, &replica_complete_record, &complete);
    assert_non_null (harness_find (f.h, shard_ready_note));
    tear_down (&f);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_late_after_takeover),
        cmocka_unit_test (test_late_before_takeover),
        cmocka_unit_test (test_new_copy_knows_who_counts),
        cmocka_unit_test (test_late_is_copied),
        cmocka_unit_test (test_both_copies_close),
        cmocka_unit_test (test_result_is_handed_over),
        cmocka_unit_test (test_wrong_messages),
        cmocka_unit_test (test_complete_for_earlier_start),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
