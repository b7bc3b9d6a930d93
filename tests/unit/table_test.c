/*  table_test - tables, numbers and curves as users see them */
#include "cli/job/curve.h"
#include "cli/common/table.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static char *printed (const table_t *table, int width)
{
    char *text = NULL;
    size_t size = 0;
    FILE *file = open_memstream (&text, &size);
    table_print (table, file, 2, width);
    fclose (file);
    return text;
}

static void test_text_is_aligned_left (void **state)
{
    (void)state;
    table_t *table = table_new ("");
    table_headers (table, "a_name,last");
    table_cell (table, "%s", "\xc3\xa9"); /* one character of two bytes */
    table_cell (table, "%d", 1);
    table_cell (table, "%s", "");
    table_cell (table, "x\033[2Jy\n\xe2\x80\xa8\xc2\x9b\xe2\x82");
    char *text = printed (table, 0);
    assert_string_equal (
        text,
        "  A NAME  LAST\n  \xc3\xa9       1\n  -       x\\x1b[2Jy\\n\\u2028\\xc2\\x9b\\xe2\\x82\n");
    free (text);
    table_destroy (&table);
    assert_null (table);
}

static void test_numbers_are_aligned_right (void **state)
{
    (void)state;
    table_t *table = table_new ("");
    metric_point_t point = {"loss", 12, 0.25, 99};
    table_record_headers (table, &metric_point_record);
    table_record (table, &metric_point_record, &point);
    char *text = printed (table, 0);
    assert_string_equal (text, "  NAME  STEP   VALUE\n  loss    12  0.2500\n");
    free (text);
    table_destroy (&table);
}

static void test_a_narrow_terminal_gets_fewer_columns (void **state)
{
    (void)state;
    table_t *table = table_new ("api,site");
    table_headers (table, "name,site,api,>load,reason");
    table_cell (table, "w1");
    table_cell (table, "berlin");
    table_cell (table, "https://127.0.0.1:7400");
    table_cell (table, "0.5");
    table_cell (table, "the operator replaces its disk");
    char *text = printed (table, 54);
    assert_string_equal (text, "  NAME  SITE    LOAD  REASON\n"
                               "  w1    berlin   0.5  the operator replaces its disk\n");
    free (text);
    text = printed (table, 32);
    assert_string_equal (text, "  NAME  LOAD  REASON\n  w1     0.5  the operator re...\n");
    free (text);
    table_destroy (&table);
}

static void test_numbers_have_units (void **state)
{
    (void)state;
    assert_string_equal (figure_count (1234567).text, "1,234,567");
    assert_string_equal (figure_count (-123).text, "-123");
    assert_string_equal (figure_count (-1234).text, "-1,234");
    assert_string_equal (figure_real (0.12345).text, "0.1235");
    assert_string_equal (figure_real (1e-7).text, "1e-07");
    assert_string_equal (figure_real (-12345.67).text, "-12345.7");
}

static void test_ticks_are_round (void **state)
{
    (void)state;
    static const double ranges[][2] = {{0, 1},     {0.13, 2.4}, {-5, 5},
                                       {0, 60000}, {97, 97.9},  {1e-9, 3e-9}};
    for (size_t i = 0; i < sizeof (ranges) / sizeof (ranges[0]); i++) {
        double first, step;
        curve_ticks (ranges[i][0], ranges[i][1], 5, &first, &step);
        assert_true (step > 0 && first <= ranges[i][0] && ranges[i][0] - first < step);
        double count = (ranges[i][1] - ranges[i][0]) / step;
        assert_true (count > 1.9 && count <= 5.001);
    }
}

static size_t count_of (const char *text, const char *part)
{
    size_t count = 0;
    for (; (text = strstr (text, part)) != NULL; text++)
        count++;
    return count;
}

static char *drawn (size_t left_count, size_t right_count)
{
    static metric_point_t losses[5000], accuracies[5000];
    for (size_t i = 0; i < 5000; i++) {
        losses[i] = (metric_point_t){"a<b&c", i * 10, 2.3 * exp (-(double)i / 500), 0};
        accuracies[i] = (metric_point_t){"test_accuracy", i * 10, 1 - exp (-(double)i / 400), 0};
    }
    curve_t left = {"a<b&c", losses, left_count},
            right = {"test_accuracy", accuracies, right_count};
    buffer_t out = {0};
    curve_draw ("job <1>", &left, &right, &out);
    buffer_append (&out, "", 1);
    return (char *)out.data;
}

static void test_a_curve_is_drawn (void **state)
{
    (void)state;
    char *text = drawn (5000, 5000);
    assert_int_equal (count_of (text, "<polyline"), 2);
    assert_non_null (strstr (text, "a&lt;b&amp;c"));
    assert_non_null (strstr (text, "job &lt;1>"));
    assert_non_null (strstr (text, "prefers-color-scheme: dark"));
    assert_true (strlen (text) < 64 << 10); /* only some of the points are drawn */
    assert_null (strstr (text, "nan"));
    assert_null (strstr (text, "inf"));
    free (text);
    text = drawn (1, 0); /* with one point, the axis still has a length */
    assert_int_equal (count_of (text, "<polyline"), 1);
    assert_null (strstr (text, "nan"));
    assert_null (strstr (text, "inf"));
    free (text);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_text_is_aligned_left),
        cmocka_unit_test (test_numbers_are_aligned_right),
        cmocka_unit_test (test_a_narrow_terminal_gets_fewer_columns),
        cmocka_unit_test (test_numbers_have_units),
        cmocka_unit_test (test_ticks_are_round),
        cmocka_unit_test (test_a_curve_is_drawn),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
