/*  intervals_test - sets of intervals behave as sets of bits */
#include "actors/aggregator/coordinator/intervals.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

static uint64_t draw (uint64_t below)
{
    static uint64_t random = 1;
    random = random * 6364136223846793005U + 1442695040888963407U;
    return (random >> 33) % below;
}

static uint64_t mask (uint64_t start, uint64_t stop)
{
    return start < stop ? (UINT64_C (1) << stop) - (UINT64_C (1) << start) : 0;
}

static uint64_t to_bits (const intervals_t *set)
{
    uint64_t bits = 0;
    for (size_t i = 0; i < set->count; i++) {
        assert_true (set->items[i].start < set->items[i].stop);
        assert_true (!i || set->items[i - 1].stop < set->items[i].start);
        bits |= mask (set->items[i].start, set->items[i].stop);
    }
    return bits;
}

static uint64_t fill (intervals_t *set)
{
    uint64_t bits = 0;
    set->count = 0;
    for (uint64_t i = draw (12); i > 0; i--) {
        const uint64_t start = draw (50), stop = start + draw (13);
        const bool adds = draw (3);
        (adds ? intervals_add : intervals_remove) (set, start, stop);
        bits = adds ? bits | mask (start, stop) : bits & ~mask (start, stop);
        assert_int_equal (to_bits (set), bits);
    }
    return bits;
}

static void operations_agree_with_bits (void **state)
{
    (void)state;
    intervals_t a = {0}, b = {0}, result = {0};
    for (int i = 0; i < 3000; i++) {
        const uint64_t first = fill (&a), second = fill (&b), start = draw (30),
                       stop = start + draw (30);
        intervals_assign (&result, &a);
        intervals_unite (&result, &b);
        assert_int_equal (to_bits (&result), first | second);
        intervals_subtract (&result, &b);
        assert_int_equal (to_bits (&result), first & ~second);
        intervals_append (&result, &b);
        intervals_append (&result, &a);
        intervals_sort (&result);
        assert_int_equal (to_bits (&result), first | second);
        assert_int_equal (intervals_size_within (&a, start, stop),
                          __builtin_popcountll (first & mask (start, stop)));
        if (!a.count)
            continue;
        const interval_t taken = (i % 2 ? intervals_take_first : intervals_take_last) (&a, 3);
        assert_in_range (taken.stop - taken.start, 1, 3);
        assert_int_equal (to_bits (&a) + mask (taken.start, taken.stop), first);
    }
    array_free (&a);
    array_free (&b);
    array_free (&result);
}

static void a_set_travels_as_gaps_and_lengths (void **state)
{
    (void)state;
    interval_t items[] = {{0, 3}, {10, 11}, {UINT64_C (1) << 40, UINT64_C (1) << 41}};
    intervals_t decoded = {0};
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    const record_ints_t pairs = intervals_encode (&(intervals_t){items, 3, 3}, 3, &arena);
    assert_memory_equal (pairs.items, ((int64_t[]){0, 3, 7, 1}), 4 * sizeof (int64_t));
    assert_true (intervals_are_valid (&pairs));
    intervals_decode (&decoded, &pairs);
    assert_int_equal (decoded.count, 3);
    assert_memory_equal (decoded.items, items, sizeof (items));
    assert_int_equal (intervals_encode (&decoded, 2, &arena).count, 4);
    array_free (&decoded);
    arena_reset (&arena);
}

static void malformed_pairs_are_invalid (void **state)
{
    (void)state;
    int64_t cases[][4] = {{-1, 1, 1, 1}, {0, 0, 1, 1}, {0, 1, 0, 1}, {1, INT64_MAX - 2, 1, 1}};
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++)
        assert_false (intervals_are_valid (&(record_ints_t){cases[i], 4}));
    assert_false (intervals_are_valid (&(record_ints_t){(int64_t[]){1, 1, 1}, 3}));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (operations_agree_with_bits),
        cmocka_unit_test (a_set_travels_as_gaps_and_lengths),
        cmocka_unit_test (malformed_pairs_are_invalid),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
