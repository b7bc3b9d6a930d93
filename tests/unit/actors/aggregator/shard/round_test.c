/*  round_test - the decisions of a round, without an actor */
#include "actors/aggregator/shard/round.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

enum { RANKS = 3, BYTES = 100 };

typedef struct {
    group_member_t members[RANKS];
    group_view_t view;
    round_terms_t terms;
    quota_t quota;
    round_t round;
} fixture_t;

static void set_up (fixture_t *f)
{
    *f = (fixture_t){.terms = {.operation = OPERATION_UPDATE, .step = 1}, .quota = {0, 10000}};
    for (unsigned i = 0; i < RANKS; i++)
        f->members[i] = (group_member_t){.rank = i, .key = {{1, (uint8_t)i}}};
    f->view = (group_view_t){.aggregation = {.shards = 1}, .members = {f->members, RANKS}};
    const roster_t *roster = roster_new (&f->view, 0, &(relay_t){0}, RANKS);
    assert_true (round_enrol (&f->round, &f->quota, roster));
    roster_release (&roster);
}

static void tear_down (fixture_t *f)
{
    assert_int_equal (round_count_bytes (&f->round), f->quota.bytes);
    round_free (&f->round, &f->quota);
    assert_int_equal (f->quota.bytes, 0);
}

/*  Returns the verdict, and adds the contribution if it says so. */
static round_verdict_t push (fixture_t *f, unsigned rank, push_mode_t mode)
{
    uint8_t *data;
    chunk_push_t push = {.terms = f->terms, .member = rank, .mode = (int)mode};
    round_verdict_t verdict = round_take_push (&f->round, &(round_push_t){&push});
    summand_t summand = {.payload = payload_alloc (BYTES, &data)};
    if (verdict == VERDICT_ADD)
        assert_true (round_add (&f->round, &f->quota, &push, &summand, 1));
    payload_release (&summand.payload);
    assert_null (round_check (&f->round));
    return verdict;
}

static round_progress_t poll_at (fixture_t *f, int64_t ms)
{
    return round_poll (&f->round, &f->terms, &f->view.aggregation, NULL, ms * 1000000);
}

static bool regroup (fixture_t *f)
{
    const roster_t *roster = roster_new (&f->view, 0, &(relay_t){0}, RANKS);
    bool dropped = round_regroup (&f->round, &f->quota, roster, false);
    roster_release (&roster);
    assert_null (round_check (&f->round));
    return dropped;
}

static void test_life (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    assert_int_equal (push (&f, 0, PUSH_ASK), VERDICT_MISSING);
    assert_int_equal (push (&f, 0, PUSH_HOLD), VERDICT_HOLD);
    assert_int_equal (push (&f, 0, PUSH_RESULT), VERDICT_ADOPT);
    for (unsigned rank = 0; rank < RANKS; rank++) {
        assert_int_equal (poll_at (&f, 1), PROGRESS_WAIT);
        assert_int_equal (push (&f, rank, PUSH_CONTRIBUTE), VERDICT_ADD);
        assert_int_equal (push (&f, rank, PUSH_CONTRIBUTE), VERDICT_PENDING);
    }
    assert_int_equal (poll_at (&f, 1), PROGRESS_COMPLETE);
    round_close (&f.round);
    assert_int_equal (poll_at (&f, 1), PROGRESS_WAIT);
    assert_int_equal (push (&f, 0, PUSH_ASK), VERDICT_PENDING);
    assert_int_equal (push (&f, 0, PUSH_HOLD), VERDICT_KNOWN);
    round_finish (&f.round);
    round_clear (&f.round, &f.quota);
    assert_int_equal (push (&f, 0, PUSH_CONTRIBUTE), VERDICT_DELIVER);
    tear_down (&f);
}

static void test_grace (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    f.view.aggregation.quorum = 2;
    f.view.aggregation.grace_ms = 500;
    push (&f, 0, PUSH_CONTRIBUTE);
    assert_int_equal (poll_at (&f, 1000), PROGRESS_WAIT);
    push (&f, 1, PUSH_CONTRIBUTE);
    assert_int_equal (poll_at (&f, 2000), PROGRESS_GRACE);
    assert_int_equal (poll_at (&f, 2499), PROGRESS_WAIT);
    assert_int_equal (poll_at (&f, 2500), PROGRESS_COMPLETE);
    tear_down (&f);
}

/*  A view changes nothing in a round until the round gets its roster. */
static void test_rosters (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    push (&f, 0, PUSH_CONTRIBUTE);
    push (&f, 1, PUSH_CONTRIBUTE);
    f.members[1].done = f.members[2].done = true;
    assert_int_equal (poll_at (&f, 1), PROGRESS_WAIT);
    assert_false (regroup (&f));
    assert_int_equal (poll_at (&f, 1), PROGRESS_COMPLETE);
    assert_int_equal (round_count_absent (&f.round), 1);
    f.members[0].attempt++;
    assert_true (regroup (&f));
    assert_int_equal (poll_at (&f, 1), PROGRESS_WAIT);
    assert_int_equal (push (&f, 0, PUSH_CONTRIBUTE), VERDICT_ADD);
    f.round.members[0].incarnation++;
    assert_non_null (round_check (&f.round));
    tear_down (&f);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_life),
        cmocka_unit_test (test_grace),
        cmocka_unit_test (test_rosters),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
