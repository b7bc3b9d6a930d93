/*  ranges_test - random use of an address space, compared with a map of its units */
#include "runtime/random.h"
#include "runtime/ranges.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <cmocka.h>

enum { UNIT = 64, UNITS = 1000, PARTS = 100 };

typedef struct {
    uint64_t begin, size;
} part_t;

static uint64_t units_of (uint64_t size)
{
    return (size + UNIT - 1) / UNIT;
}

/*  Returns the lowest place with so many free units, or 0. */
static uint64_t lowest_place (const char *used, uint64_t units)
{
    for (uint64_t i = 1, run = 0; i < UNITS; i++) {
        run = used[i] ? 0 : run + 1;
        if (run == units)
            return (i + 1 - units) * UNIT;
    }
    return 0;
}

static uint64_t used_end (const char *used)
{
    uint64_t i = UNITS;
    while (i > 1 && !used[i - 1])
        i--;
    return i * UNIT;
}

static void test_each_part_gets_the_lowest_free_place (void **state)
{
    (void)state;
    ranges_t ranges;
    random_t random;
    part_t parts[PARTS] = {{0}};
    char used[UNITS] = {1}; /* place 0 is never free */
    int full = 0;
    random_seed (&random, 1);
    ranges_init (&ranges, UNIT, UNITS * UNIT);
    for (int step = 0; step < 200000; step++) {
        part_t *part = &parts[random_below (&random, PARTS)];
        if (part->begin) {
            ranges_free (&ranges, part->begin, part->size);
            memset (used + part->begin / UNIT, 0, units_of (part->size));
            part->begin = 0;
        } else {
            part->size = 1 + random_below (&random, random_below (&random, 2) ? 200 : 4000);
            part->begin = ranges_alloc (&ranges, part->size);
            assert_int_equal (part->begin, lowest_place (used, units_of (part->size)));
            full += !part->begin;
            if (part->begin)
                memset (used + part->begin / UNIT, 1, units_of (part->size));
        }
        assert_int_equal (ranges_used_end (&ranges), used_end (used));
    }
    assert_true (full > 100);
    for (int i = 0; i < PARTS; i++)
        if (parts[i].begin)
            ranges_free (&ranges, parts[i].begin, parts[i].size);
    assert_int_equal (ranges.free.count, 1);
    assert_int_equal (ranges_alloc (&ranges, 0), 0);
    assert_int_equal (ranges_alloc (&ranges, UINT64_MAX), 0);
    assert_int_equal (ranges_alloc (&ranges, (UNITS - 1) * UNIT + 1), 0);
    assert_int_equal (ranges_alloc (&ranges, (UNITS - 1) * UNIT), UNIT);
    ranges_clear (&ranges);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_each_part_gets_the_lowest_free_place),
    };
    return cmocka_run_group_tests_name ("ranges", tests, NULL, NULL);
}
