/*  environment_test - the GPUs, the settings and the proxies that a task gets */
#include "actors/executor/environment.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <cmocka.h>

static arena_t arena;
static task_order_t order;
static launch_config_t config;

/*  Returns the value that the task gets; "unset" if there is none. */
static const char *get (const char *name)
{
    environment_t environment = {0};
    environment_make (&config, &order, "task.yaml", &arena, &environment);
    const char *value = environment_get (&environment, name);
    return value ? value : "unset";
}

static int set_up (void **state)
{
    (void)state;
    clearenv ();
    arena_init (&arena, 0, NULL, 0);
    config = (launch_config_t){0};
    order = (task_order_t){.job_id = "job-1", .rank = 3, .world = 4, .place.address = "10.0.0.7"};
    return 0;
}

static int tear_down (void **state)
{
    (void)state;
    gpu_names_destroy (&config.gpu_names);
    arena_reset (&arena);
    return 0;
}

/*  ---- GPUs ----------------------------------------------------------------------------------- */

/*  The task is the second of two ranks on its worker, in a job with launch: torchrun. */
static void place (uint64_t gpus, const char *command)
{
    static int64_t numbers[] = {4, 5, 6, 7};
    static const char *words[1];
    words[0] = command;
    order.spec.launch = LAUNCH_TORCHRUN;
    order.spec.command = (record_strings_t){words, 1};
    order.spec.resources.gpus = gpus;
    order.place.local_rank = order.place.group_rank = 1;
    order.place.local_world = order.place.group_world = 2;
    order.place.gpus = (record_ints_t){numbers, 2 * gpus};
}

static void expect_place (const char *gpus, const char *local_rank, const char *local_world)
{
    assert_string_equal (get ("CUDA_VISIBLE_DEVICES"), gpus);
    assert_string_equal (get ("LOCAL_RANK"), local_rank);
    assert_string_equal (get ("LOCAL_WORLD_SIZE"), local_world);
    assert_string_equal (get ("NEXUS_LOCAL_RANK"), "1");
}

static void test_rank_with_one_gpu_sees_those_of_its_neighbours (void **state)
{
    (void)state;
    static const char *const commands[] = {"train.py", "examples/torchrun/train.py", "my_torchrun"};
    for (size_t i = 0; i < sizeof (commands) / sizeof (*commands); i++) {
        place (1, commands[i]);
        expect_place ("4,5", "1", "2");
    }
    place (0, "torchrun");
    expect_place ("", "1", "2");
}

static void test_rank_with_several_gpus_sees_its_own (void **state)
{
    (void)state;
    place (2, "train.py");
    expect_place ("6,7", "0", "1");
    assert_string_equal (get ("GROUP_RANK"), "3");
    assert_string_equal (get ("GROUP_WORLD_SIZE"), "4");
}

static void test_torchrun_sees_its_own (void **state)
{
    (void)state;
    static const char *const commands[] = {"torchrun", "/opt/env/bin/torchrun",
                                           "cd src && python3 -m torch.distributed.run train.py"};
    for (size_t i = 0; i < sizeof (commands) / sizeof (*commands); i++) {
        place (1, commands[i]);
        expect_place ("5", "0", "1");
    }
}

static void test_uuids_where_numbers_differ (void **state)
{
    (void)state;
    gpu_name_t names[] = {{4, "GPU-a", true}, {5, "GPU-b", true}, {6, "GPU-c", false}};
    config.gpu_names = gpu_names_new ();
    gpu_names_set (config.gpu_names, names, 3);
    order.place.gpus = (record_ints_t){(int64_t[]){4, 5}, 2};
    assert_string_equal (get ("CUDA_VISIBLE_DEVICES"), "4,5");
    order.place.gpus = (record_ints_t){(int64_t[]){5, 6}, 2};
    assert_string_equal (get ("CUDA_VISIBLE_DEVICES"), "GPU-b,GPU-c");
}

/*  ---- settings of the machine ---------------------------------------------------------------- */

static void test_settings_are_inherited_without_secrets (void **state)
{
    (void)state;
    static const char *const passed[] = {"NCCL_P2P_DISABLE", "NCCL_IB_PKEY", "FI_PROVIDER", "UCX_TLS",
                                         "CUDA_HOME",        "HF_HOME",      "HF_HUB_CACHE",
                                         "HF_HUB_DISABLE_XET", "HF_XET_HIGH_PERFORMANCE", "DO_NOT_TRACK"};
    static const char *const kept[] = {"HF_TOKEN",     "HF_TOKEN_PATH", "FI_VERBS_AUTH_KEY",
                                       "NCCL_COMM_ID", "MY_NCCL_DEBUG", "AWS_SECRET_ACCESS_KEY",
                                       "HF_BASIC_AUTH"};
    for (size_t i = 0; i < sizeof (passed) / sizeof (*passed); i++) {
        setenv (passed[i], "a=b", 1);
        assert_string_equal (get (passed[i]), "a=b");
    }
    for (size_t i = 0; i < sizeof (kept) / sizeof (*kept); i++) {
        setenv (kept[i], "set", 1);
        assert_string_equal (get (kept[i]), "unset");
    }
}

static void test_settings_replace_defaults_and_the_job_replaces_them (void **state)
{
    (void)state;
    config.interface = "eth0";
    setenv ("NCCL_SOCKET_IFNAME", "ib0", 1);
    setenv ("CUDA_VISIBLE_DEVICES", "4,5,6,7", 1);
    setenv ("CUDA_DEVICE_ORDER", "FASTEST_FIRST", 1);
    assert_string_equal (get ("NCCL_SOCKET_IFNAME"), "lo");
    place (1, "train.py");
    assert_string_equal (get ("NCCL_SOCKET_IFNAME"), "ib0");
    assert_string_equal (get ("CUDA_VISIBLE_DEVICES"), "4,5");
    assert_string_equal (get ("CUDA_DEVICE_ORDER"), "PCI_BUS_ID");
    order.spec.env = (record_map_t){(record_pair_t[]){{"NCCL_SOCKET_IFNAME", "eth1"}}, 1};
    assert_string_equal (get ("NCCL_SOCKET_IFNAME"), "eth1");
}

/*  ---- proxies -------------------------------------------------------------------------------- */

static void test_proxies_are_inherited (void **state)
{
    (void)state;
    assert_string_equal (get ("NO_PROXY"), "unset");
    setenv ("HTTPS_PROXY", "http://proxy.example.org:3128", 1);
    setenv ("all_proxy", "socks5://proxy.example.org", 1);
    setenv ("SSL_CERT_FILE", "/etc/company.pem", 1);
    setenv ("HF_TOKEN", "secret", 1);
    assert_string_equal (get ("HTTPS_PROXY"), "http://proxy.example.org:3128");
    assert_string_equal (get ("all_proxy"), "socks5://proxy.example.org");
    assert_string_equal (get ("SSL_CERT_FILE"), "/etc/company.pem");
    assert_string_equal (get ("HF_TOKEN"), "unset");
    assert_string_equal (get ("no_proxy"), "localhost,127.0.0.1,10.0.0.7");
    setenv ("NO_PROXY", ".example.org", 1);
    order.place.address = "fd00::7";
    assert_string_equal (get ("NO_PROXY"), ".example.org,localhost,127.0.0.1");
    assert_string_equal (get ("no_proxy"), ".example.org,localhost,127.0.0.1");
    setenv ("NO_PROXY", "*", 1);
    assert_string_equal (get ("no_proxy"), "*");
}

static void test_proxies_of_the_job_win_in_any_spelling (void **state)
{
    (void)state;
    record_pair_t pairs[] = {{"HTTPS_PROXY", ""}, {"NO_PROXY", "data.example.org"}};
    order.spec.env = (record_map_t){pairs, 2};
    setenv ("https_proxy", "http://proxy.example.org:3128", 1);
    setenv ("http_proxy", "http://proxy.example.org:3128", 1);
    setenv ("no_proxy", ".example.org", 1);
    assert_string_equal (get ("HTTPS_PROXY"), "");
    assert_string_equal (get ("https_proxy"), "unset");
    assert_string_equal (get ("http_proxy"), "http://proxy.example.org:3128");
    assert_string_equal (get ("NO_PROXY"), "data.example.org");
    assert_string_equal (get ("no_proxy"), "unset");
}

static void test_installers_get_the_settings_of_the_worker (void **state)
{
    (void)state;
    static const char *const names[] = {"UV_SYSTEM_CERTS", "UV_NATIVE_TLS", "PIP_PROXY", "PIP_CERT",
                                        "REQUESTS_CA_BUNDLE"};
    for (size_t i = 0; i < sizeof (names) / sizeof (*names); i++) {
        environment_t environment = {0};
        setenv (names[i], "set", 1);
        environment_make_for_preparer (&config, &order, "task.yaml", &arena, &environment);
        assert_non_null (environment_get (&environment, names[i]));
    }
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST (test_rank_with_one_gpu_sees_those_of_its_neighbours),
        TEST (test_rank_with_several_gpus_sees_its_own),
        TEST (test_torchrun_sees_its_own),
        TEST (test_uuids_where_numbers_differ),
        TEST (test_settings_are_inherited_without_secrets),
        TEST (test_settings_replace_defaults_and_the_job_replaces_them),
        TEST (test_proxies_are_inherited),
        TEST (test_installers_get_the_settings_of_the_worker),
        TEST (test_proxies_of_the_job_win_in_any_spelling),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
