/*  shard_release_test - a shard refuses a rank with an older library than another one */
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

static void test_the_older_rank_is_refused (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    contribute_with (&f, 0, 6);
    contribute_with (&f, 1, 7);
    assert_true (harness_quiet (f.h));
    f.push.release = 6;
    push (&f, 0, PUSH_ASK, NULL);
    expect_refusal (&f, 0, NEXUS_UNAVAILABLE,
                    "rank 0 has Nexus 0.6, which is too old for rank 1 with Nexus 0.7");
    contribute_with (&f, 2, 6);
    expect_refusal (&f, 2, NEXUS_UNAVAILABLE, "need the same release");
    /*  Their restarts bring the new library. */
    replace_rank (&f, 0);
    replace_rank (&f, 2);
    contribute_with (&f, 0, 7);
    contribute_with (&f, 2, 7);
    expect_all (&f, 1, 3);
    tear_down (&f);
}

static void test_a_replaced_rank_does_not_count (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    contribute_with (&f, 1, 7);
    replace_rank (&f, 1);
    for (unsigned rank = 0; rank < WORLD; rank++)
        contribute_with (&f, rank, 6);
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
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_the_older_rank_is_refused),
                                       cmocka_unit_test (test_a_replaced_rank_does_not_count),
                                       cmocka_unit_test (test_a_push_shows_its_release)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
