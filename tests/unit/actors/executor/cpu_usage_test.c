/*  cpu_usage_test - the processor time of real processes */
#include "actors/executor/resources/cpu_usage.h"

#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

static void test_ended_children_count_and_names_do_not (void **state)
{
    (void)state;
    const pid_t shim = fork ();
    if (!shim) {
        prctl (PR_SET_NAME, "a) 9 9\n9 9 (9");
        const pid_t child = fork ();
        while (clock () < CLOCKS_PER_SEC / 5) {
        }
        _exit (child && (wait (NULL) < 0 || raise (SIGSTOP)));
    }
    process_list_t list = {0};
    waitpid (shim, NULL, WUNTRACED);
    process_list_update (&list);
    const double seconds = cpu_usage_of_task (&list, shim);
    kill (shim, SIGKILL);
    waitpid (shim, NULL, 0);
    process_list_free (&list);
    assert_true (seconds > 0.3 && seconds < 1);
    assert_true (cpu_usage_of_machine () > seconds);
}

static void test_cores_need_two_readings (void **state)
{
    (void)state;
    const int64_t second_ns = 1000000000;
    cpu_meter_t meter = {0};
    assert_true (cpu_meter_advance (&meter, 500, second_ns) < 0);
    assert_true (cpu_meter_advance (&meter, 500, second_ns + 1) < 0);
    assert_true (cpu_meter_advance (&meter, -1, 2 * second_ns) < 0);
    assert_float_equal (cpu_meter_advance (&meter, 501, 5 * second_ns), 0.25, 1e-6);
    assert_true (cpu_meter_advance (&meter, 100, 9 * second_ns) < 0);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_ended_children_count_and_names_do_not),
        cmocka_unit_test (test_cores_need_two_readings),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
