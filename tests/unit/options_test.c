/*  options_test - parsing the command line, and the text of --help */
#include "cli/common/options.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static const option_t table[] = {
    {"endpoint", 'e', "URL", {"TEST_FIRST", "TEST_SECOND"}, "default", "Where."},
    {"follow", 'f', .doc = "Go on."},
    {"rank", 'r', "N", .def = "3", .min = 1, .max = 10, .doc = "Which."},
    {"timeout", 0, "SECONDS", .def = "0", .max = 60, .is_time = true, .doc = "How long."},
    {"token", 0, "TEXT", .doc = "Who."},
    {"password", 'p', "TEXT", .doc = "What.", .is_secret = true},
    {0},
};

static options_t *parse (char **words, nexus_error_t *error)
{
    int count = 0;
    while (words[count])
        count++;
    return options_parse (table, count, words, error);
}
#define PARSE(error, ...) parse ((char *[]){__VA_ARGS__, NULL}, error)

static void test_options_and_arguments_may_mix (void **state)
{
    (void)state;
    options_t *options =
        PARSE (NULL, "a", "--rank", "3", "-f", "b", "--token=x=y", "-ehttp", "--", "--rank", "-");
    assert_non_null (options);
    assert_string_equal (options_text (options, "rank"), "3");
    assert_true (options_flag (options, "follow"));
    assert_string_equal (options_text (options, "token"), "x=y");
    assert_string_equal (options_text (options, "endpoint"), "http");
    assert_int_equal (options_count (options), 4);
    assert_string_equal (options_argument (options, 1), "b");
    assert_string_equal (options_argument (options, 2), "--rank");
    assert_string_equal (options_argument (options, 3), "-");
    assert_null (options_argument (options, 4));
    assert_false (options_help (options));
    options_destroy (&options);
    assert_null (options);
}

/*  Other users can read the arguments of a process. */
static void test_secrets_do_not_stay_in_the_arguments (void **state)
{
    (void)state;
    char one[] = "-pone", two[] = "--password=two", three[] = "three";
    options_t *options = PARSE (NULL, one, two, "--password", three);
    assert_non_null (options);
    assert_string_equal (options_text (options, "password"), "three");
    assert_string_equal (options_repeated (options, "password", 0), "one");
    assert_string_equal (one, "-p***");
    assert_string_equal (two, "--password=***");
    assert_string_equal (three, "*****");
    options_destroy (&options);
}

static void test_the_command_line_overrides_the_environment (void **state)
{
    (void)state;
    options_t *options = PARSE (NULL, "x");
    assert_string_equal (options_text (options, "endpoint"), "default");
    assert_int_equal (options_source (options, "endpoint"), OPTION_DEFAULT);
    assert_int_equal (options_source (options, "token"), OPTION_UNSET);
    assert_null (options_text (options, "token"));
    options_destroy (&options);
    setenv ("TEST_SECOND", "second", 1);
    options = PARSE (NULL, "x");
    assert_string_equal (options_text (options, "endpoint"), "second");
    options_destroy (&options);
    setenv ("TEST_FIRST", "first", 1);
    options = PARSE (NULL, "x");
    assert_string_equal (options_text (options, "endpoint"), "first");
    options_destroy (&options);
    options = PARSE (NULL, "--endpoint", "line");
    assert_string_equal (options_text (options, "endpoint"), "line");
    options_destroy (&options);
    unsetenv ("TEST_FIRST");
    unsetenv ("TEST_SECOND");
}

static void test_a_wrong_option_is_named (void **state)
{
    (void)state;
    nexus_error_t error;
    assert_null (PARSE (&error, "--rnak", "3"));
    assert_non_null (strstr (error.text, "did you mean --rank?"));
    assert_null (PARSE (&error, "--ran", "3"));
    assert_non_null (strstr (error.text, "did you mean --rank?"));
    assert_null (PARSE (&error, "--zebra"));
    assert_null (strstr (error.text, "did you mean"));
    assert_null (PARSE (&error, "--rank"));
    assert_non_null (strstr (error.text, "--rank N"));
    assert_null (PARSE (&error, "--follow=yes"));
    assert_int_equal (error.code, NEXUS_INVALID);
    assert_null (PARSE (&error, "-x"));
    assert_int_equal (error.code, NEXUS_NOT_FOUND);
}

static void test_an_option_may_be_repeated (void **state)
{
    (void)state;
    options_t *options = PARSE (NULL, "--token", "a", "-f", "--token=b", "--", "--token=c");
    assert_string_equal (options_repeated (options, "token", 0), "a");
    assert_string_equal (options_repeated (options, "token", 1), "b");
    assert_null (options_repeated (options, "token", 2));
    assert_string_equal (options_text (options, "token"), "b");
    assert_null (options_repeated (options, "rank", 0)); /* it has only a default */
    options_destroy (&options);
}

static void test_a_number_outside_its_range_is_refused (void **state)
{
    (void)state;
    static const char *const bad[] = {"x", "-1", "3x", " 3", "0", "11", "99999999999999999999"};
    nexus_error_t error;
    for (size_t i = 0; i < sizeof (bad) / sizeof (bad[0]); i++) {
        assert_null (PARSE (&error, "--rank", (char *)(uintptr_t)bad[i]));
        assert_non_null (strstr (error.text, "--rank: expected a number from 1 to 10"));
    }
    options_t *options = PARSE (NULL, "--rank", "10");
    assert_int_equal (options_number (options, "rank"), 10);
    options_destroy (&options);
}

static void test_an_option_as_a_value_gets_a_warning (void **state)
{
    (void)state;
    options_t *options = PARSE (NULL, "--token", "--follow", "-e", "--password=secret");
    assert_string_equal (options_text (options, "token"), "--follow");
    assert_false (options_flag (options, "follow"));
    assert_non_null (strstr (options_warning (options, 0), "--token takes the option --follow"));
    assert_null (strstr (options_warning (options, 1), "secret"));
    options_destroy (&options);
    options = PARSE (NULL, "--token=--follow", "--endpoint", "--other");
    assert_string_equal (options_text (options, "token"), "--follow");
    assert_string_equal (options_text (options, "endpoint"), "--other");
    assert_null (options_warning (options, 0));
    options_destroy (&options);
}

static void test_an_empty_value_gets_a_warning (void **state)
{
    (void)state;
    assert_null (PARSE (NULL, "-r", ""));
    options_t *options = PARSE (NULL, "--token", "", "--endpoint=");
    assert_string_equal (options_text (options, "token"), "");
    assert_string_equal (options_text (options, "endpoint"), "");
    assert_non_null (strstr (options_warning (options, 0), "--endpoint: expected URL, found an empty"));
    assert_null (options_warning (options, 1));
    options_destroy (&options);
    assert_true (options_may_be_empty ("[ARGUMENT...]"));
    assert_false (options_may_be_empty ("KEY [VALUE]"));
    assert_false (options_may_be_empty ("NAME=VALUE"));
}

static void test_a_time_without_unit_is_in_seconds (void **state)
{
    (void)state;
    nexus_error_t error;
    options_t *options = PARSE (NULL, "--timeout", "60");
    assert_int_equal (options_time_ms (options, "timeout"), 60000);
    options_destroy (&options);
    options = PARSE (NULL, "--timeout", "1m");
    assert_int_equal (options_time_ms (options, "timeout"), 60000);
    options_destroy (&options);
    assert_null (PARSE (&error, "--timeout", "61"));
    assert_non_null (strstr (error.text, "--timeout: expected a time from 0ms to 1m"));
    assert_null (PARSE (&error, "--timeout", "soon"));
    assert_non_null (strstr (error.text, "--timeout: "));
}

static void test_a_required_option_must_be_given (void **state)
{
    (void)state;
    static const option_t strict[] = {
        {"config", 'c', "FILE", .required = true, .doc = "Read FILE."}, {0}};
    nexus_error_t error;
    char *help[] = {"--help"};
    assert_null (options_parse (strict, 0, NULL, &error));
    assert_string_equal (error.text, "--config FILE is required. Read FILE.");
    options_t *options = options_parse (strict, 1, help, &error);
    assert_true (options_help (options));
    options_destroy (&options);
}

static void test_distance_counts_changed_letters (void **state)
{
    (void)state;
    assert_int_equal (edit_distance ("", "abc"), 3);
    assert_int_equal (edit_distance ("job list", "job list"), 0);
    assert_int_equal (edit_distance ("kitten", "sitting"), 3);
    char word[200];
    memset (word, 'x', sizeof (word) - 1);
    word[sizeof (word) - 1] = 0;
    assert_true (edit_distance (word, "x") > 10);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_options_and_arguments_may_mix),
        cmocka_unit_test (test_secrets_do_not_stay_in_the_arguments),
        cmocka_unit_test (test_the_command_line_overrides_the_environment),
        cmocka_unit_test (test_a_wrong_option_is_named),
        cmocka_unit_test (test_an_option_may_be_repeated),
        cmocka_unit_test (test_a_number_outside_its_range_is_refused),
        cmocka_unit_test (test_an_option_as_a_value_gets_a_warning),
        cmocka_unit_test (test_an_empty_value_gets_a_warning),
        cmocka_unit_test (test_a_time_without_unit_is_in_seconds),
        cmocka_unit_test (test_a_required_option_must_be_given),
        cmocka_unit_test (test_distance_counts_changed_letters),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
