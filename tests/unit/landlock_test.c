/*  landlock_test - what the kernel's sandbox forbids, and what it allows */
#include "actors/executor/sandbox/landlock.h"
#include "temp_dir.h"

#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/utsname.h>
#include <sys/wait.h>
#include <unistd.h>
#include <cmocka.h>

enum { UNAVAILABLE = 77 };

static char root[64];

static const char *in_root (const char *name)
{
    static char paths[8][200];
    static int next;
    char *path = paths[next++ % 8];
    snprintf (path, sizeof (paths[0]), "%s/%s", root, name);
    return path;
}

static void write_file (const char *name)
{
    int fd = open (in_root (name), O_WRONLY | O_CREAT, 0600);
    assert_true (fd >= 0 && write (fd, "x", 1) == 1);
    close (fd);
}

/*  Opens a file with these flags. Returns 0 or the errno. */
static int try_open (const char *path, int flags)
{
    int fd = open (path, flags, 0600);
    if (fd < 0)
        return errno;
    close (fd);
    return 0;
}

#define EXPECT(condition)                                               \
    do {                                                                \
        if (!(condition)) {                                             \
            fprintf (stderr, "%s: %s\n", #condition, strerror (errno)); \
            _exit (1);                                                  \
        }                                                               \
    } while (0)

/*  Returns whether the kernel can restrict signals. */
static bool has_scopes (void)
{
    struct utsname system;
    int major = 0, minor = 0;
    return !uname (&system) && sscanf (system.release, "%d.%d", &major, &minor) == 2 &&
           (major > 6 || (major == 6 && minor >= 12));
}

static void live_in_sandbox (pid_t outside)
{
    view_t view = {.arena = &(arena_t){0}};
    view_add (&view, VIEW_WRITE, "/");
    view_add (&view, VIEW_HIDDEN, in_root ("node"));
    view_add (&view, VIEW_WRITE, in_root ("node/tasks"));
    char their_root[64];
    int rules = landlock_make_rules (&view);
    if (rules < 0 && (errno == ENOSYS || errno == EOPNOTSUPP))
        _exit (UNAVAILABLE);
    EXPECT (rules >= 0 && !landlock_restrict (landlock_make_scope (true)) && !landlock_restrict (rules));
    EXPECT (try_open (in_root ("node/node.key"), O_RDONLY) == EACCES);
    EXPECT (try_open (in_root ("node/node.key"), O_WRONLY) == EACCES);
    EXPECT (try_open (in_root ("node/new"), O_WRONLY | O_CREAT) == EACCES);
    EXPECT (unlink (in_root ("node/node.key")) && errno == EACCES);
    EXPECT (rename (in_root ("node/node.key"), in_root ("work/key")) && errno == EACCES);
    EXPECT (rename (in_root ("node"), in_root ("work/node")) && errno == EACCES);

    EXPECT (!try_open (in_root ("node/tasks/file"), O_RDWR));
    EXPECT (!try_open (in_root ("node/tasks/new"), O_WRONLY | O_CREAT));
    EXPECT (!try_open (in_root ("work/new"), O_WRONLY | O_CREAT));
    EXPECT (!try_open (in_root ("work/new"), O_RDONLY));
    EXPECT (!mkdir (in_root ("work/directory"), 0700));
    EXPECT (!rename (in_root ("work/new"), in_root ("work/directory/new")));
    EXPECT (!try_open ("/dev/null", O_RDWR));
    EXPECT (!try_open ("/proc/self/environ", O_RDONLY));

    snprintf (their_root, sizeof (their_root), "/proc/%d/root", (int)outside);
    EXPECT (try_open (their_root, O_RDONLY));
    EXPECT (!has_scopes () || (kill (outside, 0) && errno == EPERM));
    /*  Processes in the same sandbox may do this to each other. */
    pid_t child = fork ();
    if (!child)
        for (;;)
            pause ();
    snprintf (their_root, sizeof (their_root), "/proc/%d/root", (int)child);
    EXPECT (!try_open (their_root, O_RDONLY));
    EXPECT (!kill (child, SIGKILL));
    _exit (0);
}

static void test_hidden_files_cannot_be_opened_and_others_can (void **state)
{
    (void)state;
    temp_dir_new (root);
    assert_int_equal (mkdir (in_root ("node"), 0700), 0);
    assert_int_equal (mkdir (in_root ("node/tasks"), 0700), 0);
    assert_int_equal (mkdir (in_root ("work"), 0700), 0);
    write_file ("node/node.key");
    write_file ("node/tasks/file");
    pid_t self = getpid (), child = fork ();
    if (!child)
        live_in_sandbox (self);
    int status = -1;
    assert_int_equal (waitpid (child, &status, 0), child);
    assert_int_equal (access (in_root ("node/node.key"), F_OK), 0);
    temp_dir_remove (root);
    if (WIFEXITED (status) && WEXITSTATUS (status) == UNAVAILABLE)
        skip ();
    assert_int_equal (status, 0);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_hidden_files_cannot_be_opened_and_others_can),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
