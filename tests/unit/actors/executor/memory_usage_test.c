/*  memory_usage_test - what counts as the memory of real processes */
#include "actors/executor/resources/memory_usage.h"

#include <sched.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>
#include <cmocka.h>

enum { BLOCK = 32 << 20, PAGE = 4096 };

static int ready[2], end[2];

/*  Sanitizers would add their shadow of the block. */
__attribute__ ((no_sanitize ("address", "thread"))) static void touch (volatile char *block,
                                                                       bool writes)
{
    for (size_t i = 0; i < BLOCK; i += PAGE)
        if (writes)
            block[i] = 1;
        else
            (void)block[i];
}

static char *fill (int flags)
{
    char *block = mmap (NULL, BLOCK, PROT_READ | PROT_WRITE, flags | MAP_ANONYMOUS, -1, 0);
    touch (block, true);
    return block;
}

/*  Each process of a task ends with this. */
static int rest (void *unused)
{
    char byte = 0;
    (void)unused;
    _exit (write (ready[1], &byte, 1) != 1 || read (end[0], &byte, 1) != 0);
}

/*  Returns the number of blocks that a task with so many resting processes uses. */
static uint64_t count_blocks (void (*task) (void), int processes)
{
    process_list_t list = {0};
    char byte;
    bool is_exact;
    process_list_update (&list); /* the task is new to the list */
    assert_int_equal (pipe (ready) | pipe (end), 0);
    pid_t shim = fork ();
    if (shim == 0) {
        close (end[1]);
        prctl (PR_SET_CHILD_SUBREAPER, 1);
        if (fork () == 0) {
            task ();
            rest (NULL);
        }
        fill (MAP_PRIVATE); /* the shim's own memory does not count */
        while (wait (NULL) > 0)
            ;
        _exit (0);
    }
    for (int i = 0; i < processes; i++)
        assert_int_equal (read (ready[0], &byte, 1), 1);
    process_list_update (&list);
    uint64_t bytes = memory_usage_measure (&list, shim, 0);
    assert_true (memory_usage_bound (&list, shim, &is_exact) >= bytes);
    assert_true (processes == 1 || !is_exact);
    close (end[1]);
    waitpid (shim, NULL, 0);
    assert_int_equal (memory_usage_measure (&list, shim, 5), 5);
    close (end[0]);
    close (ready[0]);
    close (ready[1]);
    process_list_free (&list);
    return (bytes + BLOCK / 4) / BLOCK;
}

static void share_with_forks (void)
{
    fill (MAP_PRIVATE);
    char *shared = fill (MAP_SHARED);
    fork ();
    fork ();
    touch (shared, false);
}

static void test_shared_pages_count_once (void **state)
{
    (void)state;
    assert_int_equal (count_blocks (share_with_forks, 4), 2);
}

static void write_in_a_daemon (void)
{
    char *block = fill (MAP_PRIVATE);
    if (fork () != 0)
        return;
    setsid ();
    pid_t parent = getpid ();
    if (fork () != 0)
        _exit (0);
    while (getppid () == parent)
        usleep (1000);
    touch (block, true);
}

static void test_copies_in_a_daemon_count (void **state)
{
    (void)state;
    assert_int_equal (count_blocks (write_in_a_daemon, 2), 2);
}

static void map_a_file (void)
{
    /*  Not in /tmp, which can be shared memory. */
    char path[] = "memory_usage_test.XXXXXX";
    int fd = mkstemp (path);
    unlink (path);
    if (ftruncate (fd, BLOCK) == 0)
        touch (mmap (NULL, BLOCK, PROT_READ, MAP_SHARED, fd, 0), false);
    if (mmap (NULL, BLOCK, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0))
        fill (MAP_PRIVATE);
}

static void test_files_and_unused_pages_do_not_count (void **state)
{
    (void)state;
    assert_int_equal (count_blocks (map_a_file, 1), 1);
}

static void spawn_slowly (void)
{
    _Alignas(16) static char stack[1 << 18];
    fill (MAP_PRIVATE);
    clone (rest, stack + sizeof (stack), CLONE_VM | CLONE_VFORK | SIGCHLD, NULL);
}

static void test_a_child_before_its_exec_does_not_double_its_parent (void **state)
{
    (void)state;
#if defined __SANITIZE_THREAD__
    skip (); /* it takes each clone for a fork */
#elif defined __has_feature
#if __has_feature(thread_sanitizer)
    skip ();
#endif
#endif
    assert_int_equal (count_blocks (spawn_slowly, 1), 1);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_shared_pages_count_once),
        cmocka_unit_test (test_copies_in_a_daemon_count),
        cmocka_unit_test (test_files_and_unused_pages_do_not_count),
        cmocka_unit_test (test_a_child_before_its_exec_does_not_double_its_parent),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
