/*  mask_test - secrets in the output of a task, and in its order */
#include "actors/executor/logs/mask.h"

#include "actors/executor/task_secrets.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

/*  The last zero byte is that of the literal. */
#define SECRETS(text) ((record_bytes_t){(const uint8_t *)(text), sizeof (text)})

static record_bytes_t take (mask_t *mask, const char *text, size_t size, bool end)
{
    return mask_take (mask, (record_bytes_t){(const uint8_t *)text, size}, end);
}

/*  The result is the same for each size of the pieces. */
static void expect_masked (record_bytes_t secrets, const char *text, const char *expected)
{
    char *whole = mask_text (&secrets, text);
    assert_string_equal (whole, expected);
    free (whole);
    for (size_t step = 1, size = strlen (text); step <= size; step++) {
        mask_t *mask = mask_new (&secrets);
        buffer_t out = {0};
        for (size_t at = 0; at < size; at += step) {
            bool last = at + step >= size;
            record_bytes_t shown = take (mask, text + at, last ? size - at : step, last);
            if (shown.size)
                buffer_append (&out, shown.data, shown.size);
        }
        buffer_append (&out, "", 1);
        assert_string_equal ((const char *)out.data, expected);
        buffer_free (&out);
        mask_destroy (&mask);
    }
}

static void test_values (void **state)
{
    (void)state;
    expect_masked (SECRETS ("A=hf_abc"), "A=hf_abc, hf_ab hhf_abcc hf_abchf_abc hf_",
                   "A=***, hf_ab h***c ****** hf_");
    expect_masked (SECRETS ("A=x=y=z"), "(x=y=z)", "(***)");
    expect_masked (SECRETS ("A=123"), "step 123", "step 123");
    expect_masked ((record_bytes_t){NULL, 0}, "text", "text");
}

static void test_overlaps (void **state)
{
    (void)state;
    expect_masked (SECRETS ("A=abcdef\0B=defghi"), "<abcdefghi>", "<***>");
    expect_masked (SECRETS ("A=pass\0B=my-password"), "my-password my-passport", "*** my-***port");
    expect_masked (SECRETS ("A=aaaa"), "baaaaaab", "b***b");
}

static void test_other_forms (void **state)
{
    (void)state;
    expect_masked (SECRETS ("A=p@ss/\"w\\"),
                   "https://u:p%40ss%2F%22w%5C@h {\"a\": \"p@ss/\\\"w\\\\\"}",
                   "https://u:***@h {\"a\": \"***\"}");
    record_bytes_t key = SECRETS ("KEY={\n  first long line\n  second long line\n}\n");
    expect_masked (key, "{\n  first long line\n  second long line\n}\nnext", "***\nnext");
    expect_masked (key, "> {\r\n> first long line\r\n> second long line\r\n",
                   "> {\r\n> ***\r\n> ***\r\n");
}

/*  A progress bar has no line end, and must not wait for one. */
static void test_holds_only_a_start (void **state)
{
    (void)state;
    mask_t *mask = mask_new (&SECRETS ("A=hf_abc"));
    assert_int_equal (take (mask, "\r 50%", 5, false).size, 5);
    assert_int_equal (take (mask, " hf_", 4, false).size, 1);
    assert_int_equal (take (mask, "abc", 3, false).size, 3);
    mask_destroy (&mask);
}

static void test_order (void **state)
{
    (void)state;
    const char *names[] = {"AB", "A", "C"};
    task_order_t order = {.spec.secrets = {names, 2}, .secrets = SECRETS ("AB=1\0A=C=2")};
    nexus_error_t error;
    assert_string_equal (task_secrets_find (&order.secrets, "A"), "C=2");
    assert_int_equal (task_secrets_check (&order, &error), 0);
    order.spec.secrets.count = 3;
    assert_int_equal (task_secrets_check (&order, &error), -1);
    assert_non_null (strstr (error.text, "secret C"));
    order.secrets.size--; /* no end */
    assert_null (task_secrets_find (&order.secrets, "A"));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_values),      cmocka_unit_test (test_overlaps),
        cmocka_unit_test (test_other_forms), cmocka_unit_test (test_holds_only_a_start),
        cmocka_unit_test (test_order),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
