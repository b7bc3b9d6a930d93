/*  shard_groups_test - the members of a job change, and its names have no end */
#include "shard_fixture.h"

#include <malloc.h>

/*  ---- a view of another size ----------------------------------------------------------------- */

static void resize (fixture_t *f, size_t ranks)
{
    f->view.members.count = ranks;
    f->push.epoch = ++f->view.epoch;
    give_view (f);
}

static void set_step (fixture_t *f, uint64_t step, uint64_t group)
{
    f->push.terms.step = step;
    f->push.terms.group = group;
}

static void complete (fixture_t *f, unsigned ranks, float value, float result)
{
    for (unsigned rank = 0; rank < ranks; rank++)
        contribute (f, rank, value);
    for (unsigned rank = 0; rank < ranks; rank++)
        expect_floats (f, rank, f->push.terms.step, result);
    assert_true (harness_quiet (f->h));
}

/*  The ranks agree that rank 3 takes part from step 3 on. When the view comes does not matter. */
static void test_rank_joins (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    set_step (&f, 1, 3);
    contribute (&f, 0, 1);
    set_step (&f, 3, 4);
    f.push.epoch++;
    contribute (&f, 0, 1);
    expect (&f, 0, CHUNK_STALE);
    resize (&f, 4);
    set_step (&f, 1, 3); /* was open */
    contribute (&f, 3, 1);
    expect_refusal (&f, 3, NEXUS_INVALID, "rank 3 is not in its group, which has 3 ranks");
    contribute (&f, 1, 1);
    contribute (&f, 2, 1);
    expect_all (&f, 1, 3);
    set_step (&f, 2, 3); /* begins after the view */
    complete (&f, 3, 1, 3);
    set_step (&f, 3, 4);
    for (unsigned rank = 0; rank < 3; rank++)
        contribute (&f, rank, 1);
    push (&f, 0, PUSH_ASK, NULL);
    assert_string_equal (expect (&f, 0, CHUNK_PENDING)->text, "rank 3");
    contribute (&f, 3, 1);
    for (unsigned rank = 0; rank < 4; rank++)
        expect_floats (&f, rank, 3, 4);
    tear_down (&f);
}

/*  The parameters stay. The mean is over the group of each step. */
static void test_rank_leaves_and_returns (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    begin_updates (&f, 10);
    set_step (&f, 1, 2);
    complete (&f, 2, 1, 9);
    push (&f, 2, PUSH_READ, NULL); /* it can still read */
    expect_floats (&f, 2, 0, 10);
    set_step (&f, 2, 3);
    contribute (&f, 2, 99);
    contribute (&f, 0, 1);
    resize (&f, 2); /* it is gone, and so is its contribution */
    contribute (&f, 1, 3);
    expect_floats (&f, 0, 2, 7);
    expect_floats (&f, 1, 2, 7);
    resize (&f, 5);
    set_step (&f, 3, 5);
    complete (&f, 5, 2, 5);
    tear_down (&f);
}

static void test_ranks_disagree (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    resize (&f, 4);
    set_step (&f, 1, 3);
    contribute (&f, 0, 1);
    set_step (&f, 1, 4);
    contribute (&f, 1, 1);
    expect_refusal (&f, 0, NEXUS_INVALID, "group is 4 on rank 1, but 3 on rank 0");
    expect_refusal (&f, 1, NEXUS_INVALID, "group is 4 on rank 1, but 3 on rank 0");
    tear_down (&f);
}

/*  Terms without a group mean the ranks of the view in which the step begins. */
static void test_no_group (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    contribute (&f, 0, 1);
    resize (&f, 4);
    contribute (&f, 3, 1);
    expect_refusal (&f, 3, NEXUS_INVALID, "rank 3 is not in its group");
    contribute (&f, 1, 1);
    contribute (&f, 2, 1);
    expect_all (&f, 1, 3);
    set_step (&f, 2, 0);
    complete (&f, 4, 1, 4);
    tear_down (&f);
}

/*  A late contribution counts in the next step, also if that has another group and other terms. */
static void test_late_before_change (void **state)
{
    (void)state;
    fixture_t f;
    prepare (&f);
    f.view.aggregation.quorum = 2;
    start (&f);
    begin_updates (&f, 10);
    set_step (&f, 1, 3);
    complete (&f, 2, 1, 9);
    contribute (&f, 2, 7);
    assert_true (expect (&f, 2, CHUNK_DONE)->late);
    resize (&f, 4);
    f.push.terms.update.learning_rate = 2;
    set_step (&f, 2, 4);
    contribute (&f, 0, 1);
    contribute (&f, 3, 1);
    expect_floats (&f, 0, 2, 3); /* 9 - 2 * (1 + 1 + 7) / 3 */
    expect_floats (&f, 3, 2, 3);
    tear_down (&f);
}

/*  Rank 3 joins on the worker of ranks 0 and 1. Their relay waits for it only in its group. */
static void test_relay (void **state)
{
    (void)state;
    fixture_t f;
    prepare (&f);
    group_host_t host = {.node = f.shards[1].node, .site = "", .endpoint = "tcp://10.0.0.2:7"};
    f.view.hosts.items = &host;
    f.view.hosts.count = 1;
    f.members[0].node = f.members[1].node = f.members[3].node = host.node;
    f.args = (shard_args_t){.job_id = "job-1", .relay = RELAY_OF_WORKER};
    f.push.shard = SHARD_RELAY;
    f.push.generation = 0;
    start (&f);
    resize (&f, 4);
    for (uint64_t group = 3; group <= 4; group++) {
        harness_clear (f.h);
        set_step (&f, group, group);
        contribute (&f, 0, 1);
        contribute (&f, 1, 1);
        if (group == 4)
            contribute (&f, 3, 1);
        const chunk_push_t *sum = harness_expect (f.h, chunk_push);
        assert_non_null (sum);
        assert_int_equal (sum->terms.group, group);
        assert_true (sum->weight == (double)(group - 1));
    }
    tear_down (&f);
}

/*  ---- names ---------------------------------------------------------------------------------- */

static size_t allocated (void)
{
    struct mallinfo2 info = mallinfo2 ();
    return info.uordblks + info.hblkhd;
}

static void set_name (fixture_t *f, unsigned number)
{
    static char name[20];
    snprintf (name, sizeof (name), "t%u", number);
    f->push.terms.tensor = name;
}

/*  The first ranks add 1 under each of these names. */
static void use_names (fixture_t *f, unsigned ranks, unsigned from, unsigned to)
{
    for (unsigned number = from; number < to; number++) {
        set_name (f, number);
        for (unsigned rank = 0; rank < ranks; rank++)
            push (f, rank, PUSH_CONTRIBUTE, floats (f->push.terms.count, 1));
        for (unsigned rank = 0; rank < ranks; rank++)
            expect (f, rank, CHUNK_DONE);
    }
}

/*  Restarts rank 0. The others end. */
static void leave_alone (fixture_t *f)
{
    f->members[0].key = key_of ('r', 0, ++f->members[0].attempt);
    f->members[1].done = f->members[2].done = true;
    give_view (f);
}

static void expect_first (fixture_t *f, float value)
{
    expect (f, 0, CHUNK_DONE);
    assert_memory_equal (harness_message (f->h)->payload->data, &value, sizeof (value));
}

static void test_many_names (void **state)
{
    (void)state;
    enum { KEPT = 16384, MORE = 4000 };
    fixture_t f;
    prepare (&f);
    f.view.members.count = 2;
    start (&f);
    set_count (&f, 1);
    f.push.terms.tensor = "open";
    push (&f, 1, PUSH_CONTRIBUTE, floats (1, 5));
    use_names (&f, 2, 0, KEPT + 10);
    double held = held_bytes (&f);
    size_t before = allocated ();
    use_names (&f, 2, KEPT + 10, KEPT + MORE);
    assert_true (held_bytes (&f) == held);
    assert_true (allocated () < before + (size_t)100 * MORE);
    leave_alone (&f);
    f.push.terms.tensor = "open"; /* a round that waits is not dropped */
    push (&f, 0, PUSH_CONTRIBUTE, floats (1, 1));
    expect_first (&f, 6);
    harness_clear (f.h);
    set_name (&f, MORE + 100); /* the restarted rank gets the same result ... */
    push (&f, 0, PUSH_CONTRIBUTE, floats (1, 1));
    expect_first (&f, 2);
    set_name (&f, 7); /* ... or none, but never the sum of itself */
    push (&f, 0, PUSH_CONTRIBUTE, floats (1, 1));
    expect_refusal (&f, 0, NEXUS_NOT_FOUND, "t7: its result is not kept any more");
    use_names (&f, 1, KEPT + MORE, KEPT + MORE + 10); /* it can go on alone */
    tear_down (&f);
}

/*  Old names make room before memory runs out. All ranks together can repeat them. */
static void test_names_and_memory (void **state)
{
    (void)state;
    fixture_t f;
    prepare (&f);
    f.args.bytes_max = 200000;
    start (&f);
    use_names (&f, WORLD, 0, 300);
    set_name (&f, 295);
    contribute (&f, 0, 99);
    expect_first (&f, 3);
    set_name (&f, 0);
    complete (&f, WORLD, 1, 3);
    tear_down (&f);
}

/*  The same for old steps. A step that the rank has done alone, it can repeat. */
static void test_dropped_steps (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    expect_unharmed (&f, 1);
    leave_alone (&f);
    for (f.push.terms.step = 2; f.push.terms.step < 20; f.push.terms.step++)
        complete (&f, 1, 1, 1);
    f.push.terms.step = 1;
    contribute (&f, 0, 1);
    expect_refusal (&f, 0, NEXUS_NOT_FOUND, "ranks that took part have ended");
    f.push.terms.step = 2;
    complete (&f, 1, 1, 1);
    tear_down (&f);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_rank_joins),         cmocka_unit_test (test_rank_leaves_and_returns),
        cmocka_unit_test (test_ranks_disagree),     cmocka_unit_test (test_no_group),
        cmocka_unit_test (test_late_before_change), cmocka_unit_test (test_relay),
        cmocka_unit_test (test_many_names),         cmocka_unit_test (test_names_and_memory),
        cmocka_unit_test (test_dropped_steps),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
