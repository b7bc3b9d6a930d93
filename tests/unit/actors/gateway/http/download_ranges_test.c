/*  download_ranges_test - which bytes the headers Range and If-Range choose of a file */
#include "actors/gateway/http/download.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

enum { SIZE = 100, PIECE = 30 };

static void test_ranges (void **state)
{
    (void)state;
    /* clang-format off */
    static const struct {
        const char *range, *if_range, *model;
        int status;
        uint64_t first, bytes;
        const char *content_range, *asked_model;
    } rows[] = {
        {"",                "",       "",   200, 0,   100, "",               ""},
        {"bytes=10-",       "",       "ab", 206, 10,  90,  "bytes 10-99/100", "ab"},
        {"bytes=0-0",       "",       "",   206, 0,   1,   "bytes 0-0/100",   ""},
        {"bytes=95-500",    "\"ab\"", "",   206, 95,  5,   "bytes 95-99/100", "ab"},
        {"bytes=100-",      "",       "ab", 416, 100, 0,   "bytes */100",     "ab"},
        {"bytes=10-",       "\"cd\"", "ab", 200, 0,   100, "",               "ab"},
        {"bytes=10-",       "Monday", "",   200, 0,   100, "",               ""},
        {"bytes=-10",       "",       "",   200, 0,   100, "",               ""},
        {"bytes=9-8",       "",       "",   200, 0,   100, "",               ""},
        {"bytes=1-2,4-5",   "",       "",   200, 0,   100, "",               ""}};
    /* clang-format on */
    for (size_t i = 0; i < sizeof (rows) / sizeof (*rows); i++) {
        arena_t arena = {0};
        download_t download = {0};
        model_file_query_t query = {.model = rows[i].model};
        download_begin (&download, rows[i].range, rows[i].if_range, &query, &arena);
        assert_string_equal (query.model, rows[i].asked_model);
        assert_int_equal (query.offset, rows[i].first);
        for (bool more = true; more;) {
            uint64_t left = SIZE - query.offset;
            left = query.length && query.length < left ? query.length : left;
            model_file_piece_t piece = {{NULL, left < PIECE ? left : PIECE}, "ab", SIZE};
            more = download_continue (&download, &piece, &query);
            assert_string_equal (query.model, "ab");
        }
        assert_int_equal (download.status, rows[i].status);
        assert_int_equal (download.bytes, rows[i].bytes);
        assert_int_equal (query.offset, rows[i].first + rows[i].bytes);
        assert_string_equal (download.range, rows[i].content_range);
        arena_reset (&arena);
    }
}

static void test_a_known_model_is_not_sent (void **state)
{
    (void)state;
    static const struct {
        const char *known;
        int status;
    } rows[] = {{"\"ab\"", 304}, {"\"cd\", W/\"ab\"", 304}, {"*", 304},
                {"", 200},       {"\"abc\"", 200},          {"ab", 200}};
    for (size_t i = 0; i < sizeof (rows) / sizeof (*rows); i++) {
        download_t download = {.known = rows[i].known};
        model_file_query_t query = {.model = ""};
        const model_file_piece_t piece = {{NULL, PIECE}, "ab", SIZE};
        assert_int_equal (download_continue (&download, &piece, &query), rows[i].status == 200);
        assert_int_equal (download.status, rows[i].status);
        assert_int_equal (download.bytes, rows[i].status == 200 ? SIZE : 0);
    }
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_ranges),
                                       cmocka_unit_test (test_a_known_model_is_not_sent)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
