/*  error_line_test - which line of an output says why its program has failed */
#include "actors/executor/logs/error_line.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#define TRACEBACK \
    "Traceback (most recent call last):\n  File \"a.py\", line 1, in <module>\n    f()\n"
#define SEVEN "1\n2\n3\n4\n5\n6\n7\n"

typedef struct {
    int exit_code;
    const char *before, *line, *after;
} case_t;

static void check (const case_t *cases, size_t count, bool is_unrunnable)
{
    for (const case_t *one = cases; one < cases + count; one++) {
        char text[1000];
        const int size =
            snprintf (text, sizeof (text), "%s%s%s", one->before, one->line, one->after);
        const error_line_t found =
            error_line_find ((record_bytes_t){(const uint8_t *)text, (size_t)size}, one->exit_code, 0);
        assert_string_equal (found.text, one->line);
        if (found.is_unrunnable != is_unrunnable)
            fail_msg ("%s", text);
    }
}

static void test_errors_that_no_restart_mends (void **state)
{
    (void)state;
    static const case_t cases[] = {
        {2, "usage: a.py [-h]\n            [--lr LR]\n", "a.py: error: unrecognized arguments: --x",
         "\n"},
        {2, "Usage: a.py [OPTIONS]\nTry 'a.py --help' for help.\n\n", "Error: No such option: --x",
         "\n"},
        {64, "", "usage: train STEPS", ""},
        {2, "", "python3: can't open file '/a/b.py': [Errno 2] No such file or directory", "\n"},
        {1, "  File \"a.py\", line 1\n    f(\n     ^\n", "SyntaxError: '(' was never closed", "\n"},
        {1, TRACEBACK "  File \"b.py\", line 2\n    x\n", "IndentationError: unexpected indent",
         "\n"},
        {1, TRACEBACK, "ModuleNotFoundError: No module named 'timm'", "\r\n\n"},
        {1, TRACEBACK, "ImportError: cannot import name 'x' from 'y'", "\n"},
        {1, "", "/usr/bin/python3: No module named train", "\n"},
        {1, "[rank1]:   File \"a.py\", line 1, in f\n[rank1]: ",
         "ModuleNotFoundError: No module named 'x'", "\n"},
        {127, "", "bash: line 1: pyton: command not found", "\n"},
    };
    check (cases, sizeof (cases) / sizeof (*cases), true);
}

static void test_errors_that_a_restart_may_mend (void **state)
{
    (void)state;
    static const case_t cases[] = {
        {1, "50%\r" TRACEBACK, "ConnectionError: refused", "\n"},
        {1, TRACEBACK, "RuntimeError: CUDA error: ECC", "\nCUDA kernel errors might be late\n"},
        {1, TRACEBACK, "SyntaxError: broken PNG file", "\n"},
        {1, TRACEBACK "ModuleNotFoundError: x\n\nDuring handling\n\n" TRACEBACK, "OSError: full",
         "\n"},
        {1, TRACEBACK, "ModuleNotFoundError: No module named 'apex'", "\ncontinues without it\n"},
        {1, TRACEBACK, "KeyError: 1",
         "\nException ignored in: <function>\n" TRACEBACK "TypeError: x\n"},
        {1, TRACEBACK "KeyError: 1\n" SEVEN SEVEN SEVEN, "", ""},
        {1, TRACEBACK "KeyError: \xff\n", "", ""},
        {2, "error: the server is away\n", "", ""},
        {2, "Usage: 45 %\nepoch 1\n", "", ""},
        {1, "data not found\n", "", ""},
        {1, "", "", ""},
    };
    check (cases, sizeof (cases) / sizeof (*cases), false);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_errors_that_no_restart_mends),
        cmocka_unit_test (test_errors_that_a_restart_may_mend),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
