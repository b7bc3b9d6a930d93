/*  python_flags_test - which commands hide the start-up code of Nexus from their Python */
#include "actors/executor/process/python_flags.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

static void test_commands (void **state)
{
    (void)state;
    /* clang-format off */
    struct {
        const char *program;
        char words[2][12];
        const char *start;
        bool hides;
    } rows[] = {
        {"/bin/python3",   {"-u", "-sE"},  "",                          true},
        {"python3.12",     {"-Im", "trl"}, "",                          true},
        {"/bin/python3",   {"a.py", "-S"}, "",                          false},
        {"/bin/python3",   {"-mISO", "-E"}, "",                         false},
        {"/python/bin/sh", {"-E", ""},     "",                          false},
        {"/bin/trl",       {"sft", ""},    "#!/venv/bin/python -E\n",   true},
        {"/bin/trl",       {"-E", ""},     "#!/venv/bin/python\n-E",    false},
        {"/bin/trl",       {"", ""},       "#! /python/bin/bash -E\n",  false},
        {"/bin/trl",       {"", ""},       "#!/bin/env -S python3 -u",  false}};
    /* clang-format on */
    for (size_t i = 0; i < sizeof (rows) / sizeof (*rows); i++) {
        char *arguments[] = {rows[i].words[0], rows[i].words[1], NULL};
        assert_int_equal (python_flags_hide_nexus (rows[i].program, arguments, rows[i].start),
                          rows[i].hides);
    }
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_commands)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
