/*  environment_test - the GPUs, the settings and the proxies that a task gets */
#include "actors/executor/process/environment.h"

#include "actors/executor/settings/other_variables.h"
#include "actors/executor/settings/settings.h"
#include "temp_dir.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include <cmocka.h>

static arena_t arena;
static task_order_t order;
static launch_config_t config;
static char dir[64]; /* empty: the task is not isolated */
static confinement_t confined;
static bool prepares;
static const char *notes;

/*  Returns the value that the task gets; "unset" if there is none. */
static const char *get (const char *name)
{
    environment_t environment = {.isolation = *dir ? &confined : NULL};
    (prepares ? environment_make_for_preparer : environment_make) (&config, &order, "task.yaml",
                                                                   &arena, &environment);
    notes = environment.notes ? environment.notes : "";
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
    if (*dir)
        temp_dir_remove (dir);
    *dir = 0;
    prepares = false;
    array_free (&confined.view.entries);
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
    static const char *const names[] = {
        "UV_SYSTEM_CERTS",    "UV_NATIVE_TLS",    "PIP_PROXY",       "PIP_CERT",
        "REQUESTS_CA_BUNDLE", "UV_TORCH_BACKEND", "UV_HTTP_TIMEOUT", "UV_PYTHON_INSTALL_MIRROR",
        "UV_PYTHON_DOWNLOADS"};
    for (size_t i = 0; i < sizeof (names) / sizeof (*names); i++) {
        environment_t environment = {0};
        setenv (names[i], "set", 1);
        environment_make_for_preparer (&config, &order, "task.yaml", &arena, &environment);
        assert_non_null (environment_get (&environment, names[i]));
    }
}

/*  ---- isolated tasks ------------------------------------------------------------------------- */

static const char *in_dir (const char *name)
{
    return arena_printf (&arena, "%s/%s", dir, name);
}

static void write_file (const char *name, const char *text, size_t size)
{
    for (const char *at = name; (at = strchr (at, '/')); at++)
        (void)mkdir (in_dir (arena_strndup (&arena, name, (size_t)(at - name))), 0700);
    const int fd = open (in_dir (name), O_WRONLY | O_CREAT | O_TRUNC, 0600);
    assert_int_equal (write (fd, text, size), size);
    close (fd);
}
#define WRITE(name, text)      write_file (name, text, sizeof (text) - 1)
#define assert_has(text, part) assert_non_null (strstr (text, part))

/*  dir is the owner's home. The task can read its folder "read", and write in "written". */
static void isolate (void)
{
    static enclosure_t enclosure = {.home = "/cache/ann/home-1"};
    setenv ("HOME", temp_dir_new (dir), 1);
    confined = (confinement_t){.enclosure = &enclosure, .view = {.arena = &arena}};
    WRITE ("read/file", "");
    WRITE ("written/file", "");
    view_add (&confined.view, VIEW_READ, in_dir ("read"));
    view_add (&confined.view, VIEW_WRITE, in_dir ("written"));
}

static void test_the_log_names_paths_that_do_not_work (void **state)
{
    (void)state;
    isolate ();
    setenv ("HF_HOME", in_dir ("written/hub"), 1);
    assert_string_equal (get ("HF_HOME"), in_dir ("written/hub"));
    assert_string_equal (notes, "");
    setenv ("HF_HOME", in_dir ("read/hub"), 1);
    assert_string_equal (get ("HF_HOME"), in_dir ("read/hub"));
    assert_has (notes, "HF_HOME is read-only");
    setenv ("HF_HOME", in_dir ("hub"), 1);
    assert_string_equal (get ("HF_HOME"), "unset");
    assert_has (notes, "HF_HOME is not used");
    assert_has (notes, "--share PATH:rw");
    assert_null (strstr (notes, dir));
    prepares = true;
    setenv ("PIP_FIND_LINKS", arena_printf (&arena, "%s/read file://%s/wheels", dir, dir), 1);
    assert_string_equal (get ("PIP_FIND_LINKS"), "unset");
    assert_has (notes, "PIP_FIND_LINKS is not used");
}

static void test_compiled_kernels_are_kept (void **state)
{
    (void)state;
    assert_string_equal (get ("TRITON_CACHE_DIR"), "unset");
    isolate ();
    assert_string_equal (get ("TORCHINDUCTOR_CACHE_DIR"), "/cache/ann/user-cache/torchinductor");
    setenv ("TRITON_CACHE_DIR", in_dir ("read"), 1);
    assert_string_equal (get ("TRITON_CACHE_DIR"), "/cache/ann/user-cache/triton");
    assert_has (notes, "TRITON_CACHE_DIR is not used, because it is read-only");
    setenv ("TRITON_CACHE_DIR", in_dir ("written"), 1);
    assert_string_equal (get ("TRITON_CACHE_DIR"), in_dir ("written"));
}

static void test_files_in_the_home_become_variables (void **state)
{
    (void)state;
    isolate ();
    WRITE (".pip/pip.conf",
           "[global]\r\n  index-url = https://old.example.org\r\n  timeout: 60\r\n");
    WRITE (".config/pip/pip.conf", "[install]\nindex_url = https://pip.example.org/simple\n"
                                   "[global]\nindex-url = https://global.example.org\n"
                                   "; retries = 9\nuser = true\ncert = ~/read/my ca.pem\n"
                                   "extra-index-url =\n    https://a.example.org\n"
                                   "    # https://b.example.org\n    https://c.example.org\n"
                                   "[download]\nno-index = true");
    WRITE (".config/uv/uv.toml", "native-tls = true # for the proxy\ncache-dir = \"/cache\"\n"
                                 "allow-insecure-host = [\n\"a.example.org\",\n'b.example.org'\n]\n"
                                 "[[index]]\nurl = \"https://a.example.org\"\n"
                                 "[[index]]\nurl = \"https://uv.example.org\"\ndefault = true\n"
                                 "[[index]]\nexplicit = true\nurl = \"https://b.example.org\"\n"
                                 "[[index]]\nurl = \"https://c.example.org\"\n");
    WRITE (".condarc", "---\nchannels: &own\n- one\n- https://two.example.org\n'ssl_verify': false\n"
                       "default_channels: [a, b]\nchannel_alias: >\n  https://conda.example.org\n");
    WRITE (".mambarc", "offline: true\nchannels: [\n");
    WRITE (".nccl.conf", "NCCL_IB_HCA=mlx5_0,mlx5_1\nNCCL_SOCKET_IFNAME=ib0\nHOME=/\n");
    const char *const expected[][2] = {
        {"PIP_INDEX_URL", "https://pip.example.org/simple"},
        {"PIP_EXTRA_INDEX_URL", "https://a.example.org https://c.example.org"},
        {"PIP_TIMEOUT", "60"},
        {"PIP_CERT", in_dir ("read/my ca.pem")},
        {"PIP_RETRIES", "unset"},
        {"PIP_USER", "unset"},
        {"PIP_NO_INDEX", "unset"},
        {"UV_NATIVE_TLS", "true"},
        {"UV_CACHE_DIR", "unset"},
        {"UV_INSECURE_HOST", "a.example.org b.example.org"},
        {"UV_INDEX_URL", "https://uv.example.org"},
        {"UV_INDEX", "https://a.example.org https://c.example.org"},
        {"CONDA_CHANNELS", "one,https://two.example.org"},
        {"CONDA_SSL_VERIFY", "false"},
        {"CONDA_OFFLINE", "unset"},
        {"MAMBA_DEFAULT_CHANNELS", "a,b"},
        {"MAMBA_CHANNEL_ALIAS", "https://conda.example.org"},
        {"NCCL_IB_HCA", "mlx5_0,mlx5_1"},
        {"NCCL_SOCKET_IFNAME", "lo"},
        {"HOME", "/cache/ann/home-1"}};
    for (size_t i = 0; i < sizeof (expected) / sizeof (*expected); i++)
        assert_string_equal (get (expected[i][0]), expected[i][1]);

    setenv ("PIP_TIMEOUT", "5", 1);
    assert_string_equal (get ("PIP_TIMEOUT"), "5");
    order.spec.env = (record_map_t){(record_pair_t[]){{"PIP_INDEX_URL", "own"}}, 1};
    assert_string_equal (get ("UV_INDEX_URL"), "unset");
    order.spec.env.items[0].key = "PIP_CONFIG_FILE";
    assert_string_equal (get ("PIP_INDEX_URL"), "unset");
}

static void keep_log (void *context, log_level_t level, const char *actor, const char *msg,
                      const log_field_t *fields, size_t count)
{
    const char **text = context;
    (void)level;
    (void)actor;
    *text = arena_printf (&arena, "%s\n%s", *text, msg);
    for (size_t i = 0; i < count; i++)
        *text = arena_printf (&arena, "%s %s", *text, fields[i].text);
}

static void test_passwords_pass_only_in_variables (void **state)
{
    (void)state;
    isolate ();
    prepares = true;
    WRITE (".config/pip/pip.conf", "[global]\nindex-url = https://me:hunter2@pip.example.org\n"
                                   "proxy = me:hunter2@proxy.example.org:3128\n"
                                   "extra-index-url = https://netrc.example.org:8443/simple\n"
                                   "find-links = https://a.example.org/?token=hunter2\n"
                                   "client-cert = ~/read/file\n");
    WRITE (".netrc", "machine netrc.example.org\n  login me password hunter2\n");
    WRITE (".config/uv/uv.toml", "[[index]]\nurl = \"https://hunter2@a.example.org\"\n"
                                 "[[index]]\nurl = \"https://me:hunter2,'x@c.example.org\"\n"
                                 "[[index]]\nurl = \"https://b.example.org\"\n");
    WRITE (".condarc", "channel_alias: https://conda.example.org/t/hunter2/\n"
                       "channels:\n- https://me:hunter2,x@conda.example.org\n"
                       "custom_channels:\n  offline: https://conda.example.org\n");
    static const char *const names[] = {
        "PIP_INDEX_URL",   "PIP_PROXY",           "PIP_EXTRA_INDEX_URL", "PIP_FIND_LINKS",
        "PIP_CLIENT_CERT", "CONDA_CHANNEL_ALIAS", "MAMBA_CHANNEL_ALIAS", "CONDA_OFFLINE"};
    for (size_t i = 0; i < sizeof (names) / sizeof (*names); i++)
        assert_string_equal (get (names[i]), "unset");
    assert_string_equal (get ("CONDA_CHANNELS"), "unset");
    assert_string_equal (get ("UV_INDEX"), "https://b.example.org");
    assert_has (notes, "index-url in pip.conf is not used, because it needs a password: the "
                       "machine's owner can give jobs the whole file with PIP_CONFIG_FILE");
    assert_has (notes, "url in uv.toml is not used");
    assert_has (notes, "custom_channels in .condarc is not used");

    setenv ("PIP_INDEX_URL", "https://jobs:hunter2@pip.example.org", 1);
    setenv ("HF_TOKEN", "hunter2", 1);
    assert_has (get ("PIP_INDEX_URL"), "hunter2");
    prepares = false;
    assert_string_equal (get ("PIP_INDEX_URL"), "unset");
    assert_string_equal (notes, "");

    WRITE ("token", "hunter2");
    setenv ("HF_HOME", in_dir ("."), 1);
    const char *text = "";
    log_t *log = log_new_sink (LOG_LEVEL_INFO, keep_log, (void *)&text);
    settings_log (&confined.view, log);
    log_destroy (&log);
    assert_has (text, "proxy in pip.conf is not used");
    assert_has (text, "HF_HOME can read your token");
    assert_has (text, "env and secrets HF_TOKEN\n");
    assert_has (text, "unset them if that is wrong PIP_INDEX_URL");
    assert_null (strstr (text, "hunter2"));
}

static void test_an_image_replaces_defaults_but_no_devices (void **state)
{
    (void)state;
    isolate ();
    WRITE ("image/manifest", "OMP_NUM_THREADS=4\0PYTHONHASHSEED=5\0CUDA_VISIBLE_DEVICES=0\0"
                             "NCCL_SOCKET_IFNAME=eth0\0CUDA_HOME=/cuda\0PIP_INDEX_URL=of-image\0");
    confined.image = in_dir ("image");
    confined.view.is_image = true;
    setenv ("CUDA_HOME", in_dir ("cuda"), 1);
    setenv ("PIP_INDEX_URL", "of-machine", 1);
    setenv ("TRITON_LIBCUDA_PATH", in_dir ("read"), 1);
    assert_string_equal (get ("OMP_NUM_THREADS"), "4");
    assert_string_equal (get ("PYTHONHASHSEED"), "5");
    assert_string_equal (get ("CUDA_VISIBLE_DEVICES"), "");
    assert_string_equal (get ("NCCL_SOCKET_IFNAME"), "lo");
    assert_string_equal (get ("PIP_INDEX_URL"), "of-image");
    assert_string_equal (get ("CUDA_HOME"), "/cuda");
    assert_null (strstr (notes, "CUDA_HOME"));
    place (1, "train.py");
    assert_string_equal (get ("TRITON_LIBCUDA_PATH"), IMAGE_DRIVER);
}

/*  ---- variables of other software ------------------------------------------------------------ */

typedef enum { NO_JOB, OWNERS_JOB, ANY_JOB } audience_t;

static void test_other_variables_pass_by_their_value (void **state)
{
    (void)state;
    isolate ();
    assert_int_equal (mknod (in_dir ("read/agent"), S_IFSOCK | 0600, 0), 0);
    setenv ("PATH", in_dir ("read"), 1);
    setenv (SETTINGS_OWNER_VARIABLE, "ann", 1);
    /* clang-format off */
    const struct { const char *name, *value; audience_t audience; } cases[] = {
        {"OMPI_MCA_plm_rsh_agent", "", ANY_JOB},           {"OMPI_MCA_plm", "isolated", ANY_JOB},
        {"OMPI_MCA_ess_singleton_isolated", "1", ANY_JOB}, {"OMPI_ALLOW_RUN_AS_ROOT", "1", ANY_JOB},
        {"OPAL_PREFIX", in_dir ("read"), ANY_JOB},         {"PMIX_INSTALL_PREFIX", in_dir ("read"), ANY_JOB},
        {"CC", "file", ANY_JOB},                           {"TOKENIZERS_PARALLELISM", "false", ANY_JOB},
        {"PYTORCH_ALLOC_CONF", "expandable_segments:True", ANY_JOB}, {"LORA_RANK", "16", ANY_JOB},

        {"MUJOCO_GL", "egl", OWNERS_JOB},                  {"DB", "hunter2", OWNERS_JOB},
        {"DOOR", "4711", OWNERS_JOB},                      {"STORE", "/hunter2/word", OWNERS_JOB},

        {"SSHPASS", "1", NO_JOB},                          {"my_token", "1", NO_JOB},
        {"GH", "ghp_a1B2c3D4e5F6g7H8i9J0k1", NO_JOB},      {"TORCH_HUB", "a1B2c3D4e5F6g7H8i9J0k1", NO_JOB},
        {"BASE", "postgres://me:word@db/x", NO_JOB},       {"AGENT", in_dir ("read/agent"), NO_JOB},
        {"ENGINE", "unix:///run/engine", NO_JOB},          {"BASH_FUNC_f%%", "1", NO_JOB},

        {"RANK", "1", NO_JOB},                             {"WORLD_SIZE", "2", NO_JOB},
        {"SLURM_NTASKS", "2", NO_JOB},                     {"PMI_RANK", "1", NO_JOB},
        {"PMIX_RANK", "1", NO_JOB},                        {"OMPI_COMM_WORLD_SIZE", "2", NO_JOB},
        {"OMPI_MCA_ess", "^singleton", NO_JOB},            {"TORCHELASTIC_RESTART_COUNT", "1", NO_JOB},
        {"MKL_NUM_THREADS", "64", NO_JOB},                 {"ROCR_VISIBLE_DEVICES", "1", NO_JOB},
        {"NEXUS_PROCESSES", "2", NO_JOB},                  {"PWD", in_dir ("read"), NO_JOB}};
    /* clang-format on */
    const char first = *dir;
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        setenv (cases[i].name, cases[i].value, 1);
        for (int job = 0; job < 4; job++) {
            const bool is_isolated = job & 1, is_anns = job & 2;
            *dir = (char)(is_isolated ? first : 0);
            order.owner = is_anns ? "ann" : "bob";
            const bool passes = cases[i].audience >= (is_anns && !is_isolated ? OWNERS_JOB : ANY_JOB);
            if (strcmp (get (cases[i].name), passes ? cases[i].value : "unset") != 0)
                fail_msg ("job %d has %s=%s", job, cases[i].name, get (cases[i].name));
        }
    }
    assert_string_equal (get ("NEXUS_WITHHELD"), "MUJOCO_GL DB DOOR STORE GH TORCH_HUB BASE AGENT ENGINE");
    *dir = 0;
    assert_string_equal (get ("NEXUS_WITHHELD"), "SSHPASS my_token GH TORCH_HUB BASE AGENT ENGINE");
    *dir = first;
}

static void test_other_variables_have_only_paths_that_work (void **state)
{
    (void)state;
    isolate ();
    config.python = "/nexus";
    setenv ("PYTHONPATH", arena_printf (&arena, "%s:%s/read:hunter2:%s/written", dir, dir, dir), 1);
    assert_string_equal (get ("PYTHONPATH"),
                         arena_printf (&arena, "/nexus/nexus/_startup:/nexus:%s/read:%s/written", dir, dir));
    setenv ("NUMBA_CACHE_DIR", in_dir ("read"), 1);
    assert_string_equal (get ("NUMBA_CACHE_DIR"), "unset");
    setenv ("NUMBA_CACHE_DIR", in_dir ("written"), 1);
    assert_string_equal (get ("NUMBA_CACHE_DIR"), in_dir ("written"));
    confined.image = in_dir ("image");
    assert_string_equal (get ("NUMBA_CACHE_DIR"), "unset");
}

static void test_other_variables_replace_none (void **state)
{
    (void)state;
    setenv ("PYTHONHASHSEED", "7", 1);
    setenv ("MODE", "slow", 1);
    order.spec.env = (record_map_t){(record_pair_t[]){{"MODE", "fast"}}, 1};
    assert_string_equal (get ("PYTHONHASHSEED"), "0");
    assert_string_equal (get ("MODE"), "fast");
    assert_string_equal (get ("NEXUS_WITHHELD"), "unset");
    for (int i = 0; i < 2 * ENVIRONMENT_MAX; i++)
        setenv (arena_printf (&arena, "SERVICE_%d_PORT", i), "80", 1);
    assert_string_equal (get ("NEXUS_RANK"), "3");
}

static const char *explain (const char *output, const char *former)
{
    static char reason[180];
    (void)snprintf (reason, sizeof (reason), "%s", former);
    other_variables_explain ("DB MUJOCO_GL ACME_CONF_ssh_agent_path",
                             (record_bytes_t){(const uint8_t *)output, strlen (output)}, reason, sizeof (reason));
    return reason;
}

static void test_a_failure_names_the_withheld_variable (void **state)
{
    (void)state;
    assert_string_equal (explain ("KeyError: 'MUJOCO_GL'", "KeyError"),
                         "KeyError; the worker withholds its MUJOCO_GL: use --env or --secret");
    assert_has (explain ("ssh_agent_path: not found", ""), "its ACME_CONF_ssh_agent_path");
    assert_has (explain ("MUJOCO_GL", arena_printf (&arena, "%0179d", 0)), "...; the worker withholds its MUJOCO_GL: use");
    assert_string_equal (explain ("DB path MUJOCO_GLX MY_MUJOCO_GL", "failed"), "failed");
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
        TEST (test_the_log_names_paths_that_do_not_work),
        TEST (test_compiled_kernels_are_kept),
        TEST (test_files_in_the_home_become_variables),
        TEST (test_passwords_pass_only_in_variables),
        TEST (test_an_image_replaces_defaults_but_no_devices),
        TEST (test_other_variables_pass_by_their_value),
        TEST (test_other_variables_have_only_paths_that_work),
        TEST (test_other_variables_replace_none),
        TEST (test_a_failure_names_the_withheld_variable),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
