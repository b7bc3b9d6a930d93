/*  cgroup_test - when a worker uses its cgroup, and what it writes there

    A plain folder stands for /proc and /sys. topologies/cgroup_test.sh uses the kernel. */
#include "actors/executor/resources/cgroup.h"
#include "actors/executor/resources/kernel_file.h"
#include "actors/protocol/messages/adopted.h"
#include "temp_dir.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>
#include <cmocka.h>

enum { NOBODY = 65534 };

static char root[64];
static int unit; /* the worker's group */
static uid_t user;

static void put (const char *path, const char *text)
{
    int fd = openat (unit, path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    assert_int_equal (write (fd, text, strlen (text)), strlen (text));
    close (fd);
}

static void expect_file (const char *group, const char *file, const char *expected)
{
    char path[200], text[KERNEL_FILE_MAX];
    snprintf (path, sizeof (path), "%s/%s", group, file);
    kernel_file_read (unit, path, text);
    assert_string_equal (text, expected);
}

static int setup (void **state)
{
    static const char *const dirs[] = {"proc",   "proc/self",     "sys",
                                       "sys/fs", "sys/fs/cgroup", "sys/fs/cgroup/unit"};
    char own[24];
    (void)state;
    int top = open (temp_dir_new (root), O_RDONLY | O_CLOEXEC);
    for (size_t i = 0; i < sizeof (dirs) / sizeof (dirs[0]); i++)
        assert_int_equal (mkdirat (top, dirs[i], 0700), 0);
    unit = openat (top, "sys/fs/cgroup/unit", O_RDONLY | O_CLOEXEC);
    close (top);
    snprintf (own, sizeof (own), "%d\n", (int)getpid ());
    put ("../../../../proc/self/cgroup", "1:name=systemd:/other\n0::/unit\n");
    put ("cgroup.controllers", "cpuset cpu io memory pids\n");
    put ("cgroup.procs", own);
    put ("cgroup.subtree_control", "");
    put ("memory.max", "max\n");
    user = geteuid () ? geteuid () : NOBODY;
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    close (unit);
    temp_dir_remove (root);
    return 0;
}

/*  Gives the group to the user as systemd does. Without root, a missing file stands for one of
    another user. */
static void delegate (void)
{
    static const char *const files[] = {".", "cgroup.procs", "cgroup.subtree_control"};
    for (size_t i = 0; i < sizeof (files) / sizeof (files[0]); i++)
        assert_int_equal (fchownat (unit, files[i], user, (gid_t)-1, 0), 0);
    if (geteuid ())
        unlinkat (unit, "memory.max", 0);
}

static void expect_untouched (uid_t as, const char *reason)
{
    nexus_error_t error;
    assert_null (cgroup_tree_new (root, as, &error));
    assert_non_null (strstr (error.text, reason));
    assert_int_equal (faccessat (unit, "worker", F_OK, 0), -1);
    expect_file (".", "cgroup.subtree_control", "");
}

static cgroup_tree_t *expect_tree (uid_t as)
{
    nexus_error_t error;
    cgroup_tree_t *tree = cgroup_tree_new (root, as, &error);
    assert_non_null (tree);
    expect_file ("worker", "cgroup.procs", "0");
    return tree;
}

static void test_being_root_is_no_delegation (void **state)
{
    (void)state;
    expect_untouched (0, "not delegated");
    unlinkat (unit, "memory.max", 0); /* as in the topmost group */
    expect_untouched (0, "not delegated");
}

static void test_the_mark_of_systemd_is_one (void **state)
{
    (void)state;
    if (fsetxattr (unit, "user.delegate", "0", 1, 0))
        skip ();
    expect_untouched (0, "not delegated");
    assert_int_equal (fsetxattr (unit, "user.delegate", "1", 1, 0), 0);
    cgroup_tree_t *tree = expect_tree (0);
    cgroup_tree_destroy (&tree);
}

static void test_a_group_of_a_desktop_session_is_not_used (void **state)
{
    (void)state;
    expect_untouched (user + 1, "not delegated");
    delegate ();
    put ("memory.max", "max\n");
    assert_int_equal (fchownat (unit, "memory.max", user, (gid_t)-1, 0), 0);
    expect_untouched (user, "not delegated");
}

static void test_a_group_with_other_processes_is_not_used (void **state)
{
    char processes[40];
    (void)state;
    delegate ();
    snprintf (processes, sizeof (processes), "%d\n1\n", (int)getpid ());
    put ("cgroup.procs", processes);
    expect_untouched (user, "other processes");
}

static void test_it_needs_the_memory_controller_of_v2 (void **state)
{
    static const char *const groups[] = {"", "4:memory:/unit\n", "0::/../cgroup/unit\n", "0::"};
    (void)state;
    delegate ();
    put ("cgroup.controllers", "cpu memory_x\n");
    expect_untouched (user, "memory controller");
    put ("cgroup.controllers", "memory\n");
    for (size_t i = 0; i < sizeof (groups) / sizeof (groups[0]); i++) {
        put ("../../../../proc/self/cgroup", groups[i]);
        expect_untouched (user, "memory controller");
    }
}

static void test_a_task_gets_its_limits (void **state)
{
    nexus_error_t error;
    cgroup_t group, other;
    (void)state;
    delegate ();
    cgroup_tree_t *tree = expect_tree (user);
    expect_file (".", "cgroup.subtree_control", "+memory +cpu");
    int fd =
        cgroup_make (tree, "a-1", 3, &(resources_t){.cpu = 2.5, .memory = 1 << 25}, &group, &error);
    assert_true (cgroup_enter (fd));
    close (fd);
    expect_file (group.name, "cgroup.procs", "0");
    expect_file (group.name, "memory.max", "33554432");
    expect_file (group.name, "memory.swap.max", "0");
    expect_file (group.name, "memory.oom.group", "1");
    expect_file (group.name, "cpu.weight", "250");

    close (cgroup_make (tree, "a-1", 3, &(resources_t){.cpu = 500}, &other, &error));
    expect_file (other.name, "memory.max", "");
    expect_file (other.name, "cpu.weight", "10000");
    cgroup_tree_destroy (&tree);
}

static void test_only_its_own_limit_is_blamed_on_a_task (void **state)
{
    static const struct {
        const char *events;
        bool hit;
    } cases[] = {{"low 0\nhigh 0\nmax 41\noom 1\noom_kill 2\noom_group_kill 1\n", true},
                 {"low 0\nhigh 0\nmax 900\noom 0\noom_kill 0\n", false}, /* page cache was freed */
                 {"low 0\nhigh 0\nmax 0\noom 0\noom_kill 1\n", false}};  /* the machine was full */
    nexus_error_t error;
    cgroup_t group;
    char path[200];
    (void)state;
    delegate ();
    put ("cgroup.controllers", "memory\n");
    cgroup_tree_t *tree = expect_tree (user);
    expect_file (".", "cgroup.subtree_control", "+memory");
    close (cgroup_make (tree, "a-1", 0, &(resources_t){.memory = 1 << 25}, &group, &error));
    snprintf (path, sizeof (path), "%s/memory.events", group.name);
    for (size_t i = 0; i < sizeof (cases) / sizeof (cases[0]); i++) {
        put (path, cases[i].events);
        assert_int_equal (cgroup_hit_limit (tree, &group), cases[i].hit);
    }
    cgroup_tree_destroy (&tree);
}

/*  After a restart, the worker is in a group of its own, beside shims: it could not take over anew. */
static void test_the_next_process_adopts_the_tree (void **state)
{
    const resources_t limits = {.cpu = 1, .memory = 1 << 25};
    nexus_error_t error;
    cgroup_t group, later;
    char path[200];
    (void)state;
    delegate ();
    cgroup_tree_t *tree = expect_tree (user);
    close (cgroup_make (tree, "a-1", 0, &limits, &group, &error));
    adoption_t *adoption = adoption_new ();
    assert_int_equal (adoption_prepare (adoption, &error), 0);
    adoption_begin (adoption);
    cgroup_tree_leave (tree, adoption);
    cgroup_tree_destroy (&tree);
    assert_int_equal (
        adoption_load (adoption, adoption_end (adoption, &error), adopted_kinds, &error), 0);
    tree = cgroup_tree_adopt (adoption, true);
    cgroup_tree_t *lenient = cgroup_tree_adopt (adoption, false);
    adoption_finish (adoption);
    adoption_destroy (&adoption);

    snprintf (path, sizeof (path), "%s/memory.events", group.name);
    put (path, "oom 1\noom_kill 1\n");
    assert_true (cgroup_hit_limit (tree, &group));
    close (cgroup_make (tree, "a-1", 0, &limits, &later, &error));
    assert_string_not_equal (later.name, group.name);
    expect_file (later.name, "memory.max", "33554432");
    expect_file (later.name, "cpu.weight", "100");
    close (cgroup_make (lenient, "b-2", 0, &limits, &later, &error));
    expect_file (later.name, "memory.max", "");
    cgroup_tree_destroy (&tree);
    cgroup_tree_destroy (&lenient);
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST (test_being_root_is_no_delegation),
        TEST (test_the_mark_of_systemd_is_one),
        TEST (test_a_group_of_a_desktop_session_is_not_used),
        TEST (test_a_group_with_other_processes_is_not_used),
        TEST (test_it_needs_the_memory_controller_of_v2),
        TEST (test_a_task_gets_its_limits),
        TEST (test_the_next_process_adopts_the_tree),
        TEST (test_only_its_own_limit_is_blamed_on_a_task),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
