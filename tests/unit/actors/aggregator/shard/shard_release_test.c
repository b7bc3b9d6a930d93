/*  shard_release_test - the ranks of a job may differ by one release */
#include "actors/protocol/messages/release.h"
#include "shard_fixture.h"

static void contribute_with (fixture_t *f, unsigned rank, uint64_t release)
{
    f->push.release = release;
    contribute (f, rank, 1);
}

static void replace_rank (fixture_t *f, unsigned rank)
{
    f->members[rank].key = key_of ('r', rank, ++f->members[rank].attempt);
    give_view (f);
}

static void test_one_release_apart (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    contribute_with (&f, 0, RELEASE_OLDEST);
    contribute_with (&f, 1, RELEASE);
    contribute_with (&f, 2, RELEASE_OLDEST);
    expect_all (&f, 1, 3);
    tear_down (&f);
}

/*  A relay of 0.4.0 names its own release for the ranks behind it. */
static void test_old_libraries_work_together (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    contribute_with (&f, 0, 4);
    contribute_with (&f, 1, 1);
    contribute_with (&f, 2, 1);
    expect_all (&f, 1, 3);
    tear_down (&f);
}

static void test_the_older_rank_is_refused (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    contribute_with (&f, 0, 3);
    contribute_with (&f, 1, 5);
    assert_true (harness_quiet (f.h));
    f.push.release = 3;
    push (&f, 0, PUSH_ASK, NULL);
    expect_refusal (&f, 0, NEXUS_UNAVAILABLE,
                    "rank 0 has Nexus 0.3, which is too old for rank 1 with Nexus 0.5");
    contribute_with (&f, 2, 3);
    expect_refusal (&f, 2, NEXUS_UNAVAILABLE, RELEASE_ADVICE);
    /*  Their restarts bring the new library. */
    replace_rank (&f, 0);
    replace_rank (&f, 2);
    contribute_with (&f, 0, 5);
    contribute_with (&f, 2, 5);
    expect_all (&f, 1, 3);
    tear_down (&f);
}

static void test_a_replaced_rank_does_not_count (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    contribute_with (&f, 1, 5);
    replace_rank (&f, 1);
    for (unsigned rank = 0; rank < WORLD; rank++)
        contribute_with (&f, rank, 3);
    expect_all (&f, 1, 3);
    tear_down (&f);
}

/*  Releases before 0.5.0 do not name themselves, but each has added fields to a push. */
static void test_a_push_shows_its_release (void **state)
{
    (void)state;
    const chunk_push_t sent = {.release = 9};
    record_t older = chunk_push_record;
    for (int release = RELEASE; release >= 1; release--) {
        while (older.fields[older.field_count - 1].since > release)
            older.field_count--;
        buffer_t bytes = {0};
        arena_t arena;
        chunk_push_t push;
        arena_init (&arena, 0, NULL, 0);
        record_encode (&older, &sent, &bytes);
        assert_int_equal (
            record_decode (&chunk_push_record, bytes.data, bytes.size, &arena, &push, NULL), 0);
        assert_int_equal (push.release, release >= RELEASE_0_5 ? 9 : release);
        arena_reset (&arena);
        buffer_free (&bytes);
    }
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_one_release_apart),
                                       cmocka_unit_test (test_old_libraries_work_together),
                                       cmocka_unit_test (test_the_older_rank_is_refused),
                                       cmocka_unit_test (test_a_replaced_rank_does_not_count),
                                       cmocka_unit_test (test_a_push_shows_its_release)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
