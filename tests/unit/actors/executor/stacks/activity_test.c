/*  activity_test - what counts as work, and the form of stacks */
#include "actors/executor/stacks/activity.h"
#include "actors/executor/stacks/stack_text.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

typedef struct {
    const char *name;
    activity_sample_t each_s;
    uint64_t stack, stack_step;
    int64_t named_s, overdue_s; /* 0: not within two hours */
    bool is_asked;
} story_t;

static void run_story (const story_t *story)
{
    activity_sample_t sample = story->each_s;
    activity_t activity = activity_begin (HANG_TIMEOUT_MS, &sample, 0);
    int64_t named_s = 0, overdue_s = 0;
    uint64_t asked = 0;
    for (int64_t s = 1; s < 7200 && !overdue_s; s++) {
        sample.processor_ms += story->each_s.processor_ms;
        sample.bytes += story->each_s.bytes;
        sample.written += story->each_s.written;
        sample.pids += story->each_s.pids;
        if (activity_needs_sample (&activity, 1000 * s))
            activity_take_sample (&activity, &sample, 1000 * s);
        if (activity_needs_stack (&activity)) {
            const activity_sample_t before = sample;
            sample.written += 500;
            activity_ignore (&activity, &before, &sample);
            activity_take_stack (&activity, story->stack + story->stack_step * asked++);
        }
        named_s = !named_s && activity_judge (&activity).inactive ? s : named_s;
        overdue_s = activity_judge (&activity).overdue ? s : 0;
    }
    if (named_s != story->named_s || overdue_s != story->overdue_s ||
        (asked > 0) != story->is_asked)
        fail_msg ("%s: named at %d, overdue at %d, asked %d times", story->name, (int)named_s,
                  (int)overdue_s, (int)asked);
}

static void test_only_a_rank_without_effects_hangs (void **state)
{
    /* clang-format off */
    static const story_t stories[] = {
        {"a deadlock",          {0},                                     1, 0, 60,  300,  true},
        {"a deadlock in C",     {0},                                     0, 0, 60,  300,  true},
        {"with heartbeats",     {.processor_ms = 10, .bytes = 1000},     1, 0, 60,  300,  true},
        {"a spin",              {.processor_ms = 1000},                  1, 0, 900, 1200, true},
        {"a test",              {.processor_ms = 1000},                  1, 1, 0,   0,    true},
        {"a computation in C",  {.processor_ms = 1000},                  0, 0, 0,   0,    true},
        {"on a loaded machine", {.is_runnable = true},                   0, 0, 0,   0,    true},
        {"different sleeps",    {0},                                     1, 1, 60,  0,    true},
        {"a compilation",       {.processor_ms = 1000, .bytes = 100000}, 1, 0, 0,   0,    false},
        {"a slow download",     {.bytes = 8000},                         1, 0, 0,   0,    false},
        {"printed dots",        {.written = 1},                          1, 0, 0,   0,    false},
        {"short children",      {.pids = 1},                             1, 0, 0,   0,    false},
        {"a debugger",          {.is_traced = true},                     1, 0, 0,   0,    false},
    };
    /* clang-format on */
    (void)state;
    for (size_t i = 0; i < sizeof (stories) / sizeof (*stories); i++)
        run_story (&stories[i]);
}

static void test_work_has_a_name_while_it_lasts (void **state)
{
    activity_t activity = activity_begin (HANG_TIMEOUT_MS, &(activity_sample_t){0}, 1000);
    activity_sample_t sample = {.bytes = 1 << 20, .processor_ms = 5000};
    (void)state;
    assert_string_equal (activity_judge (&activity).work, "");
    activity_take_sample (&activity, &sample, 10000);
    assert_string_equal (activity_judge (&activity).work, "reads or writes data");
    sample.processor_ms += 60000;
    activity_take_sample (&activity, &sample, 70000);
    assert_string_equal (activity_judge (&activity).work, "computes");
    activity_take_sample (&activity, &sample, 130000);
    assert_string_equal (activity_judge (&activity).work, "");
}

static void test_both_sources_give_the_same_text (void **state)
{
    static const char expected[] = "f (t.py:1)\nanother thread:\n  wait (threading.py:3)\n";
    char text[STACK_TEXT_MAX];
    (void)state;
    stack_text_from_faulthandler ("Thread 0x1 (most recent call first):\n"
                                  "  File \"/usr/lib/python3.11/threading.py\", line 3 in wait\n\n"
                                  "Current thread 0x2 (most recent call first):\n"
                                  "  File \"/w1/tasks/a-1.0/t.py\", line 1 in f\n",
                                  "/a-1.0/", text);
    assert_string_equal (text, expected);
    stack_text_from_py_spy ("[{\"frames\": [{\"name\": \"wait\", \"line\": 3,"
                            "  \"filename\": \"/opt/lib/python3.11/threading.py\"}]},"
                            " {\"frames\": [{\"name\": \"f\", \"line\": 1,"
                            "  \"filename\": \"/w2/tasks/a-1.3/t.py\"}]}]",
                            "/a-1.3/", text);
    assert_string_equal (text, expected);
    stack_text_from_faulthandler ("Thread 0x1:\n  File \"t.py\", line 1 in f\n\n...\n", "/", text);
    assert_non_null (strstr (text, "only py-spy shows the main one)\nanother thread:\n  f (t.py:1)"));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_only_a_rank_without_effects_hangs),
        cmocka_unit_test (test_work_has_a_name_while_it_lasts),
        cmocka_unit_test (test_both_sources_give_the_same_text),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
