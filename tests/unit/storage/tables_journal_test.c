/*  tables_journal_test - a reader learns which keys have changed, or that it must read all again */
#include "storage/tables.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

static const char *const names[] = {"watched", "other"};
static tables_t *tables;
static uint64_t position;
static char seen[64];

static void write_key (size_t table, const char *key)
{
    tables_txn_t *txn = tables_begin (tables, true, NULL);
    if (!tables_get (txn, table, SLICE (key), NULL))
        assert_int_equal (tables_put (txn, table, SLICE (key), SLICE (""), NULL), 0);
    else
        assert_true (tables_delete (txn, table, SLICE (key)));
    assert_int_equal (tables_commit (&txn, NULL), 0);
}

static void note_key (void *context, size_t table, slice_t key)
{
    const size_t size = strlen (seen);
    (void)context;
    assert_int_equal (table, 0);
    if (size + 1 < sizeof (seen) && (!size || seen[size - 1] != *(const char *)key.data))
        seen[size] = *(const char *)key.data;
}

/*  Returns the first letters of the keys, or "?". Ends the transaction. */
static const char *follow_in (tables_txn_t *txn)
{
    memset (seen, 0, sizeof (seen));
    const bool is_known = tables_each_change (txn, 1, &position, note_key, NULL);
    tables_abort (&txn);
    return is_known ? seen : "?";
}

static const char *follow (void)
{
    return follow_in (tables_begin (tables, false, NULL));
}

static int setup (void **state)
{
    (void)state;
    tables = tables_open_memory (names, 2);
    position = 0;
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    tables_close (&tables);
    return 0;
}

static void test_a_key_comes_until_a_reader_has_seen_its_row (void **state)
{
    (void)state;
    write_key (0, "a");
    assert_string_equal (follow (), "?");
    write_key (0, "b");
    write_key (1, "x");
    write_key (0, "a");
    tables_txn_t *early = tables_begin (tables, false, NULL);
    write_key (0, "c");
    assert_string_equal (follow_in (early), "bac");
    assert_string_equal (follow (), "c");
    assert_string_equal (follow (), "");
}

static void test_a_write_that_began_before_the_watch_is_not_missed (void **state)
{
    (void)state;
    tables_txn_t *writer = tables_begin (tables, true, NULL);
    assert_int_equal (tables_put (writer, 0, SLICE ("a"), SLICE (""), NULL), 0);
    assert_string_equal (follow (), "?");
    assert_int_equal (tables_commit (&writer, NULL), 0);
    assert_string_equal (follow (), "?");
    assert_string_equal (follow (), "");
}

static void test_only_a_reader_that_lags_far_must_read_all (void **state)
{
    char key[500] = "";
    (void)state;
    memset (key, 'k', sizeof (key) - 1);
    tables_watch (tables, 1);
    assert_string_equal (follow (), "?");
    const uint64_t first = position;
    for (size_t i = 1; i <= 9000; i++) {
        write_key (0, key);
        if (i % 900 == 0)
            assert_string_equal (follow (), "k");
    }
    position = first;
    assert_string_equal (follow (), "?");
    write_key (0, "a");
    assert_string_equal (follow (), "a");
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_a_key_comes_until_a_reader_has_seen_its_row),
        TEST (test_a_write_that_began_before_the_watch_is_not_missed),
        TEST (test_only_a_reader_that_lags_far_must_read_all),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
