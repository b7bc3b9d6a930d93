/*  capacity_test - the files of control groups as Docker, Kubernetes and Slurm set them up */
#include "actors/node/capacity.h"
#include "temp_dir.h"

#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <sys/stat.h>
#include <cmocka.h>

#define MIB     ((uint64_t)1 << 20)
#define OTHER   "22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw\n"
#define V2(top) "30 22 0:26 " top " /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
#define V1(top, controllers) \
    "31 22 0:27 " top " /cg/" controllers " ro master:9 - cgroup cgroup rw," controllers "\n"

typedef struct {
    const char *name, *groups, *mounts;
    const char *files[5][2];
    double cores;    /* 0: no limit */
    uint64_t memory; /* the same */
} case_t;

/* clang-format off */
static const case_t cases[] = {
    {"v2, a container with its own namespace", "0::/\n", OTHER V2 ("/"),
     {{"cg/cpu.max", "50000 100000\n"}, {"cg/memory.max", "67108864\n"}}, 0.5, 64 * MIB},
    {"v2, no limits", "0::/a\n", V2 ("/"),
     {{"cg/a/cpu.max", "max 100000\n"}, {"cg/a/memory.max", "max\n"}}, 0, 0},
    {"v2, limits above the machine", "0::/a\n", V2 ("/"),
     {{"cg/a/cpu.max", "9000000000 100000\n"}, {"cg/a/memory.max", "4611686018427387904\n"}}, 0, 0},
    {"v2, the lowest of the ancestors", "0::/job/step/task\n", V2 ("/"),
     {{"cg/job/memory.max", "33554432\n"}, {"cg/job/step/memory.max", "67108864\n"},
      {"cg/job/step/task/cpu.max", "25000 100000\n"}, {"cg/job/cpu.max", "75000 100000\n"},
      {"cg/job/other/memory.max", "1\n"}}, 0.25, 32 * MIB},
    {"v2, escapes and colons", "0::/a\\x2db c/d:e\n", V2 ("/a\\134x2db\\040c"),
     {{"cg/d:e/memory.max", "67108864\n"}, {"memory.max", "1\n"}}, 0, 64 * MIB},
    {"v2, the mounts show other groups", "0::/ab\n", V2 ("/a") V2 ("/other"),
     {{"cg/memory.max", "1\n"}, {"cgb/memory.max", "1\n"}}, 0, 0},
    {"v2, a group outside the namespace", "0::/../a\n", V2 ("/"), {{"cg/memory.max", "1\n"}}, 0, 0},
    {"v1, a container that sees its own group only",
     "5:memory:/docker/1\n4:cpu,cpuacct:/docker/1\n0::/\n",
     OTHER V1 ("/docker/1", "cpu,cpuacct") V1 ("/docker/1", "memory"),
     {{"cg/cpu,cpuacct/cpu.cfs_quota_us", "30000\n"}, {"cg/cpu,cpuacct/cpu.cfs_period_us", "40000\n"},
      {"cg/memory/memory.limit_in_bytes", "67108864\n"}}, 0.75, 64 * MIB},
    {"v1, no limits; each controller has its own group", "5:memory:/a\n4:cpu:/b\n3:cpuset:/c\n",
     V1 ("/", "cpuset") V1 ("/", "cpu") V1 ("/", "memory"),
     {{"cg/cpu/b/cpu.cfs_quota_us", "-1\n"}, {"cg/cpu/b/cpu.cfs_period_us", "100000\n"},
      {"cg/memory/a/memory.limit_in_bytes", "9223372036854771712\n"},
      {"cg/memory/b/memory.limit_in_bytes", "1\n"}}, 0, 0},
    {"lines that are cut short", "0\n0:\n0::/\n", " - cgroup2 \n", {{"cg/memory.max", "1\n"}}, 0, 0},
};
/* clang-format on */

static void write_file (const char *root, const char *name, const char *text)
{
    char path[256];
    snprintf (path, sizeof path, "%s/%s", root, name);
    for (char *slash = path + strlen (root); (slash = strchr (slash + 1, '/')); *slash = '/') {
        *slash = 0;
        mkdir (path, 0700);
    }
    FILE *file = fopen (path, "w");
    assert_non_null (file);
    fputs (text, file);
    fclose (file);
}

static void control_groups_limit_the_capacity (void **state)
{
    (void)state;
    for (const case_t *it = cases; it < cases + sizeof cases / sizeof *cases; it++) {
        char root[64];
        capacity_t machine = capacity_find (temp_dir_new (root));
        write_file (root, "proc/self/cgroup", it->groups);
        write_file (root, "proc/self/mountinfo", it->mounts);
        for (size_t i = 0; i < 5 && it->files[i][0]; i++)
            write_file (root, it->files[i][0], it->files[i][1]);
        capacity_t found = capacity_find (root);
        temp_dir_remove (root);
        if (found.cores != (it->cores > 0 ? it->cores : machine.cores) ||
            found.memory != (it->memory ? it->memory : machine.memory))
            fail_msg ("%s: %g cores, %ju bytes", it->name, found.cores, (uintmax_t)found.memory);
    }
}

static void spare_memory_is_the_least_that_is_free (void **state)
{
    (void)state;
    char root[64];
    write_file (temp_dir_new (root), "proc/self/cgroup", "0::/a/b\n");
    write_file (root, "proc/self/mountinfo", V2 ("/"));
    write_file (root, "proc/meminfo",
                "MemFree: 1 kB\nMemAvailable:   40960 kB\nSwapFree: 10240 kB\n");
    write_file (root, "cg/a/memory.max", "167772160\n"); /* so 10 MiB are the reserve */
    assert_int_equal (capacity_find (root).spare, 40 * MIB);
    write_file (root, "cg/a/memory.current", "157286400\n");
    write_file (root, "cg/a/memory.stat",
                "file 99999999\ninactive_file 2097152\nactive_file 1048576\n");
    assert_int_equal (capacity_find (root).spare, 3 * MIB);
    write_file (root, "cg/a/memory.current", "267286400\n");
    assert_int_equal (capacity_find (root).spare, 0);
    temp_dir_remove (root);
}

static void the_affinity_limits_the_cores (void **state)
{
    (void)state;
    cpu_set_t one;
    CPU_ZERO (&one);
    CPU_SET ((size_t)sched_getcpu (), &one);
    assert_int_equal (sched_setaffinity (0, sizeof one, &one), 0);
    assert_true (capacity_find ("/nonexistent").cores == 1);
}

static void each_core_gets_an_io_thread_beside_that_for_control (void **state)
{
    (void)state;
    assert_int_equal (capacity_io_threads ((capacity_t){.cores = 0.25}, 8), 2);
    assert_int_equal (capacity_io_threads ((capacity_t){.cores = 2.5}, 8), 4);
    assert_int_equal (capacity_io_threads ((capacity_t){.cores = 64}, 8), 9);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (control_groups_limit_the_capacity),
        cmocka_unit_test (spare_memory_is_the_least_that_is_free),
        cmocka_unit_test (the_affinity_limits_the_cores),
        cmocka_unit_test (each_core_gets_an_io_thread_beside_that_for_control)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
