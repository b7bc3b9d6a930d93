/*  gpus_test - which GPUs a worker finds, and what it does with broken ones. tests/doubles
    stands for the driver. */
#include "actors/agent/gpus.h"
#include "actors/agent/nvml_probe.h"
#include "runtime/simulator/harness.h"
#include "temp_dir.h"

#include <dlfcn.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <sys/wait.h>
#include <cmocka.h>

static char dir[64], path[100];
static void *nvml;

static void write_states (const char *text)
{
    FILE *file = fopen (path, "w");
    assert_non_null (file);
    fputs (text, file);
    fclose (file);
}

/*  Runs the actor until its next check, and returns what it has sent, or NULL. */
static const gpu_states_t *next_states (harness_t *harness)
{
    harness_advance (harness, 10001);
    return harness_find (harness, gpu_states);
}

static void test_configured_gpus_without_a_driver (void **state)
{
    (void)state;
    void *driver = dlopen ("libnvidia-ml.so.1", RTLD_NOW);
    if (driver)
        skip (); /* this machine has GPUs */
    harness_t *harness = harness_new (&gpus_behaviour, &(gpus_args_t){.configured = 3}, NULL, NULL);
    const gpu_states_t *states = next_states (harness);
    assert_non_null (states);
    assert_int_equal (states->gpus.count, 3);
    assert_int_equal (states->gpus.items[2].index, 2);
    assert_string_equal (states->gpus.items[2].fault, "");
    assert_null (next_states (harness));
    harness_destroy (&harness);
}

static void test_broken_gpus_are_named (void **state)
{
    (void)state;
    /*  A library that is loaded already is found by its name. */
    nvml = dlopen ("tests/doubles/libnvidia-ml.so.1", RTLD_NOW);
    if (!nvml)
        fail_msg ("%s", dlerror ());
    write_states ("ok ok ok");
    const gpus_args_t without = {.program = "./no-such-program"};
    harness_t *harness = harness_new (&gpus_behaviour, &without, NULL, NULL);
    const gpu_states_t *states = next_states (harness);
    assert_non_null (states);
    assert_int_equal (states->gpus.count, 3);
    assert_int_equal (*(int *)dlsym (nvml, "nvml_double_users"), 0); /* a GPU can be reset */
    assert_string_equal (states->gpus.items[1].name, "Test double");
    assert_int_equal (states->gpus.items[1].memory, 1 << 30);
    assert_null (next_states (harness));
    write_states ("ok lost ecc");
    states = next_states (harness);
    assert_non_null (states);
    assert_string_equal (states->gpus.items[0].fault, "");
    assert_string_equal (states->gpus.items[1].fault, "GPU is lost");
    assert_non_null (strstr (states->gpus.items[2].fault, "ECC"));
    harness_destroy (&harness);
}

static void test_unsupported_figures_are_unknown (void **state)
{
    (void)state;
    write_states ("busy ok old mig");
    const gpus_args_t direct = {.program = NULL};
    harness_t *harness = harness_new (&gpus_behaviour, &direct, NULL, NULL);
    gpu_sample_t expected[] = {{0, {-1, 1 << 29, 90, 70, -1, -1}}, {1, {-1, 0, 0, 30, -1, -1}},
                               {2, {-1, 16 << 20, -1, -1, -1, -1}}, {4, {-1, 0, -1, 30, -1, -1}},
                               {5, {-1, 0, -1, 30, -1, -1}}};
    for (size_t lost = 0; lost < 2; lost++) {
        harness_advance (harness, lost ? 10001 : 1);
        const gpu_samples_t *samples = harness_find (harness, gpu_samples);
        const gpu_samples_t rest = {{expected + lost, 5 - lost}};
        assert_true (samples && record_equal (&gpu_samples_record, samples, &rest));
        write_states ("lost ok old mig");
    }
    harness_destroy (&harness);
}

static void test_the_workers_own_variable_limits_them (void **state)
{
    (void)state;
    write_states ("ok ok ok ok");
    setenv ("CUDA_VISIBLE_DEVICES", "3,GPU-01", 1);
    harness_t *harness = harness_new (&gpus_behaviour, &(gpus_args_t){.configured = 0}, NULL, NULL);
    const gpu_states_t *states = next_states (harness);
    assert_non_null (states);
    assert_int_equal (states->gpus.count, 2);
    assert_int_equal (states->gpus.items[0].index, 1);
    assert_int_equal (states->gpus.items[1].index, 3);
    harness_destroy (&harness);
    unsetenv ("CUDA_VISIBLE_DEVICES");
}

/*  ---- numbers and names ---------------------------------------------------------------------- */

#define ZEROS "0000-0000-0000-0000-000000000000"

static gpus_args_t args;
static harness_t *actor;
static arena_t arena;

static int set_up (void **state)
{
    (void)state;
    args = (gpus_args_t){.program = "./nexus", .names = gpu_names_new ()};
    arena_init (&arena, 0, NULL, 0);
    return 0;
}

static int tear_down (void **state)
{
    (void)state;
    harness_destroy (&actor);
    gpu_names_destroy (&args.names);
    arena_reset (&arena);
    return unsetenv ("CUDA_VISIBLE_DEVICES");
}

/*  Gives the machine these GPUs, and returns the last thing that the actor says about them. */
static const gpu_states_t *find (const char *states)
{
    const gpu_states_t *found = NULL;
    write_states (states);
    if (!actor)
        actor = harness_new (&gpus_behaviour, &args, NULL, NULL);
    harness_advance (actor, 10001);
    while (harness_count (actor, &gpu_states_record))
        found = harness_find (actor, gpu_states);
    return found;
}

/*  Expects the numbers that are offered, with "!" after broken ones: "0 1! 2". */
static void expect_numbers (const gpu_states_t *states, const char *expected)
{
    const char *text = "";
    assert_non_null (states);
    for (size_t i = 0; i < states->gpus.count; i++)
        text = arena_printf (&arena, "%s%s%u%s", text, i ? " " : "",
                             (unsigned)states->gpus.items[i].index,
                             *states->gpus.items[i].fault ? "!" : "");
    assert_string_equal (text, expected);
}

static void expect_name (int64_t number, const char *name)
{
    assert_string_equal (
        gpu_names_list_among (args.names, &(record_ints_t){&number, 1}, NULL, &arena), name);
}

static void test_gpus_keep_their_numbers (void **state)
{
    (void)state;
    expect_numbers (find ("ok ok ok"), "0 1 2");
    expect_name (2, "2");
    expect_numbers (find ("ok gone ok"), "0 1! 2");
    expect_name (0, "0");
    expect_name (2, "GPU-0200" ZEROS);
    expect_numbers (find ("ok ok ok"), "0 1 2");
    expect_name (2, "2");
}

static void test_gpu_that_is_lost_at_the_start (void **state)
{
    (void)state;
    expect_numbers (find ("lost ok"), "0! 1");
    expect_numbers (find ("gone ok"), "0! 1");
    expect_name (1, "GPU-0100" ZEROS);
    expect_numbers (find ("ok ok"), "0 1");
}

/*  NVML shows nothing unusual. */
static void test_cuda_skips_a_gpu (void **state)
{
    (void)state;
    expect_numbers (find ("skipped ok"), "0 1");
    expect_name (1, "GPU-0100" ZEROS);
}

/*  As under Slurm: the worker may open one GPU, which CUDA calls 0. */
static void test_forbidden_gpus (void **state)
{
    (void)state;
    setenv ("CUDA_VISIBLE_DEVICES", "0", 1);
    expect_numbers (find ("forbidden ok forbidden"), "1");
    expect_name (1, "GPU-0100" ZEROS);
}

static void test_mig (void **state)
{
    (void)state;
    const gpu_states_t *states = find ("mig ok mig-empty");
    expect_numbers (states, "1 2! 3 4");
    assert_non_null (strstr (states->gpus.items[1].fault, "MIG mode"));
    assert_int_equal (states->gpus.items[2].memory, 1 << 29);
    expect_name (3, "MIG-0001" ZEROS);
    expect_name (4, "MIG-0003" ZEROS);
    expect_numbers (find ("ok ok mig"), "0 1 5 6");
}

static void test_one_mig_instance (void **state)
{
    (void)state;
    setenv ("CUDA_VISIBLE_DEVICES", "MIG-0003" ZEROS, 1);
    expect_numbers (find ("mig ok"), "3");
}

static void test_gpu_that_is_too_old (void **state)
{
    (void)state;
    const gpu_states_t *states = find ("ok old");
    expect_numbers (states, "0 1");
    assert_string_equal (states->gpus.items[0].lacks, "");
    assert_non_null (strstr (states->gpus.items[1].lacks, "compute capability 7.0"));
}

#define GPUS(...) \
    (&(record_ints_t){(int64_t[]){__VA_ARGS__}, sizeof ((int64_t[]){__VA_ARGS__}) / sizeof (int64_t)})

static void expect_devices (gpu_names_t *names, const record_ints_t *gpus, const char *expected)
{
    bool known;
    const record_strings_t files = gpu_names_devices (names, gpus, &arena, &known);
    const char *text = known ? "" : "unknown";
    for (size_t i = 0; i < files.count; i++)
        text = arena_printf (&arena, "%s%s%s", text, i ? " " : "", files.items[i]);
    assert_string_equal (text, expected);
}

static void test_device_files (void **state)
{
    (void)state;
    expect_numbers (find ("ok old mig"), "0 1 3 4");
    expect_devices (args.names, GPUS (3, 0, 4), "/dev/nvidia3 /dev/nvidia1");
    expect_devices (args.names, GPUS (0, 1), "unknown");
    expect_devices (args.names, GPUS (9), "unknown");
    expect_devices (NULL, GPUS (0), "unknown");
    expect_devices (NULL, &(record_ints_t){NULL, 0}, "");
    expect_numbers (find ("gone old mig"), "0! 1 3 4");
    expect_devices (args.names, GPUS (4), "/dev/nvidia3");
}

static void test_positions_among_visible_gpus (void **state)
{
    (void)state;
    expect_numbers (find ("ok ok ok ok skipped"), "0 1 2 3 4");
    assert_string_equal (gpu_names_list_among (args.names, GPUS (3, 1), GPUS (3, 1, 2, 1), &arena),
                         "2,0");
    assert_string_equal (gpu_names_list_among (args.names, GPUS (1), GPUS (4, 1), &arena),
                         "GPU-0100" ZEROS);
    assert_string_equal (gpu_names_list_among (NULL, GPUS (5), GPUS (5, 2), &arena), "1");
}

static void expect_no_child (void)
{
    assert_int_equal (waitpid (-1, NULL, WNOHANG), -1);
}

static void test_driver_that_hangs_or_crashes (void **state)
{
    (void)state;
    expect_numbers (find ("ok ok"), "0 1");
    args.limit_ms = 250; /* more than one wait */
    const gpu_states_t *states = find ("ok hung");
    expect_numbers (states, "0! 1!");
    assert_non_null (strstr (states->gpus.items[0].fault, "driver has not answered"));
    expect_no_child ();
    args.limit_ms = 0;
    states = find ("ok crashing");
    expect_numbers (states, "0! 1!");
    assert_non_null (strstr (states->gpus.items[0].fault, "has crashed"));
    expect_numbers (find ("ok ok"), "0 1");
}

static void test_hung_driver_does_not_delay_a_stop (void **state)
{
    (void)state;
    nvml_devices_t devices = {0};
    self_query_t query = nvml_probe_query ("./nexus");
    write_states ("hung");
    assert_int_equal (nvml_probe_list (&query, SELF_QUERY_MS, &devices, NULL), 0);
    self_query_cancel (&query);
    expect_no_child ();
}

/*  A child of the test stands for one that the kernel cannot kill. */
static void test_stuck_probes_do_not_pile_up (void **state)
{
    (void)state;
    nexus_error_t error;
    nvml_devices_t devices = {0};
    self_query_t query = nvml_probe_query ("./nexus");
    write_states ("hung");
    assert_int_equal (nvml_probe_list (&query, SELF_QUERY_MS, &devices, NULL), 0);
    self_query_t stuck = nvml_probe_query ("./nexus");
    stuck.pid = query.pid;
    assert_int_equal (nvml_probe_list (&stuck, SELF_QUERY_MS, &devices, &error), -1);
    assert_int_equal (error.code, NEXUS_DEADLINE);
    self_query_cancel (&query);
    expect_no_child ();
    write_states ("ok");
    while (!nvml_probe_list (&stuck, SELF_QUERY_MS, &devices, &error))
        continue;
    assert_int_equal (devices.count, 1);
    array_free (&devices);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_configured_gpus_without_a_driver),
        cmocka_unit_test (test_broken_gpus_are_named),
        cmocka_unit_test (test_unsupported_figures_are_unknown),
        cmocka_unit_test (test_the_workers_own_variable_limits_them),
        cmocka_unit_test_setup_teardown (test_gpus_keep_their_numbers, set_up, tear_down),
        cmocka_unit_test_setup_teardown (test_gpu_that_is_lost_at_the_start, set_up, tear_down),
        cmocka_unit_test_setup_teardown (test_cuda_skips_a_gpu, set_up, tear_down),
        cmocka_unit_test_setup_teardown (test_forbidden_gpus, set_up, tear_down),
        cmocka_unit_test_setup_teardown (test_mig, set_up, tear_down),
        cmocka_unit_test_setup_teardown (test_one_mig_instance, set_up, tear_down),
        cmocka_unit_test_setup_teardown (test_gpu_that_is_too_old, set_up, tear_down),
        cmocka_unit_test_setup_teardown (test_device_files, set_up, tear_down),
        cmocka_unit_test_setup_teardown (test_positions_among_visible_gpus, set_up, tear_down),
        cmocka_unit_test_setup_teardown (test_driver_that_hangs_or_crashes, set_up, tear_down),
        cmocka_unit_test (test_hung_driver_does_not_delay_a_stop),
        cmocka_unit_test (test_stuck_probes_do_not_pile_up),
    };
    unsetenv ("CUDA_VISIBLE_DEVICES");
    snprintf (path, sizeof (path), "%s/gpus", temp_dir_new (dir));
    setenv ("NEXUS_TEST_GPUS", path, 1);
    setenv ("LD_LIBRARY_PATH", "tests/doubles", 1); /* for the probe */
    int rc = cmocka_run_group_tests (tests, NULL, NULL);
    temp_dir_remove (dir);
    return rc;
}
