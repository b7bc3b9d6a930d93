/*  spill_test - payloads in a file: their bytes, the length of the file, and disks that fail */
#include "spill_file.h"
#include "storage/spill.h"

#include <setjmp.h>
#include <stdarg.h>
#include <sys/resource.h>
#include <cmocka.h>

enum { SIZE = 10000, COUNT = 8 };

static payload_t *filled (int value)
{
    uint8_t *data;
    payload_t *payload = payload_alloc (SIZE, &data);
    memset (data, value, SIZE);
    return payload;
}

static void expect_filled (payload_t *payload, int value)
{
    payload_t *loaded = spill_load (payload, NULL), *expected = filled (value);
    assert_non_null (loaded);
    assert_memory_equal (loaded->data, expected->data, SIZE);
    payload_release (&loaded);
    payload_release (&expected);
}

static void test_places_are_used_again (void **state)
{
    (void)state;
    char dir[64];
    payload_t *payloads[COUNT] = {0};
    spill_t *spill = spill_new (spill_file_new_dir (dir));
    for (int i = 0; i < 20 * COUNT; i++) {
        payload_t **payload = &payloads[i * 3 % COUNT];
        if (*payload)
            expect_filled (*payload, i - COUNT);
        payload_release (payload);
        *payload = filled (i);
        assert_int_equal (spill_write (spill, payload, NULL), 0);
        assert_int_equal (spill_count_resident (*payload), 0);
    }
    assert_int_equal (spill_count_bytes (spill), COUNT * SIZE);
    assert_in_range (spill_file_length (dir), COUNT * SIZE, (COUNT + 1) * SIZE);
    assert_int_equal (rmdir (dir), 0); /* the file has no name */
    spill_destroy (&spill);
    expect_filled (payloads[0], 19 * COUNT);
    for (int i = 0; i < COUNT; i++)
        payload_release (&payloads[i]);
    assert_int_equal (spill_file_find (dir), -1);
}

static void expect_refusal (const char *dir, const char *reason)
{
    nexus_error_t error;
    spill_t *spill = spill_new (dir);
    payload_t *payload = filled (1);
    assert_int_equal (spill_write (spill, &payload, &error), -1);
    assert_non_null (strstr (error.text, reason));
    assert_int_equal (spill_count_resident (payload), SIZE);
    assert_int_equal (spill_count_bytes (spill), 0);
    payload_release (&payload);
    spill_destroy (&spill);
}

static void test_payload_stays_without_a_disk (void **state)
{
    (void)state;
    char dir[64];
    struct rlimit before;
    expect_refusal ("/dev/shm", "in memory");
    getrlimit (RLIMIT_FSIZE, &before);
    setrlimit (RLIMIT_FSIZE, &(struct rlimit){SIZE, before.rlim_max});
    expect_refusal (spill_file_new_dir (dir), "ulimit -f");
    setrlimit (RLIMIT_FSIZE, &before);
    rmdir (dir);
    expect_refusal (dir, "No such file");
}

static void test_damage_is_found (void **state)
{
    (void)state;
    char dir[64];
    nexus_error_t error;
    spill_t *spill = spill_new (spill_file_new_dir (dir));
    payload_t *payload = filled (1);
    assert_int_equal (spill_write (spill, &payload, NULL), 0);
    assert_int_equal (pwrite (spill_file_find (dir), "x", 1, SIZE), 1);
    assert_null (spill_load (payload, &error));
    assert_non_null (strstr (error.text, "content has changed"));
    assert_int_equal (ftruncate (spill_file_find (dir), SIZE), 0);
    assert_null (spill_load (payload, &error));
    assert_non_null (strstr (error.text, "too short"));
    payload_release (&payload);
    spill_destroy (&spill);
    rmdir (dir);
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_places_are_used_again),
                                       cmocka_unit_test (test_payload_stays_without_a_disk),
                                       cmocka_unit_test (test_damage_is_found)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
