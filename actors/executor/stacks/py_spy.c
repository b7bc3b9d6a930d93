/*  py_spy - reads the stacks of a Python process with the worker's py-spy */
#include "actors/executor/stacks/py_spy.h"

#include "actors/executor/process/shim.h"
#include "runtime/behaviour.h"
#include "runtime/clock.h"

#include <fcntl.h>
#include <limits.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

enum { ANSWER_BYTES_MAX = 4 << 20 };

static py_spy_t open_in (const char *folder, size_t size)
{
    char path[PATH_MAX];
    struct stat status;
    (void)snprintf (path, sizeof (path), "%.*s/py-spy", (int)size, folder);
    py_spy_t self = {.fd = *folder == '/' ? open (path, O_PATH | O_CLOEXEC) : -1};
    if (self.fd >= 0 && !fstat (self.fd, &status) && S_ISREG (status.st_mode) &&
        !(status.st_mode & S_IWOTH) && (!status.st_uid || status.st_uid == geteuid ()))
        self.changed = status.st_ctim;
    else
        py_spy_close (&self);
    return self;
}

py_spy_t py_spy_open (void)
{
    py_spy_t self = {.fd = -1};
    for (const char *path = getenv ("PATH"); path && *path && self.fd < 0;) {
        const size_t size = strcspn (path, ":");
        self = open_in (path, size);
        path += size + (path[size] == ':');
    }
    return self;
}

void py_spy_close (py_spy_t *self)
{
    if (self->fd >= 0)
        close (self->fd);
    self->fd = -1;
}

static bool is_unchanged (const py_spy_t *self)
{
    struct stat status;
    return self->fd >= 0 && !fstat (self->fd, &status) &&
           status.st_ctim.tv_sec == self->changed.tv_sec &&
           status.st_ctim.tv_nsec == self->changed.tv_nsec;
}

/*  Runs in the child: system calls only. */
_Noreturn static void exec_py_spy (int program, const task_user_t *user, char *pid, int output)
{
    char words[][16] = {"py-spy", "dump", "--json", "--nonblocking", "--pid"};
    const int null = open ("/dev/null", O_RDWR);
    if (null < 0 || dup2 (null, 0) < 0 || dup2 (output, 1) < 0 || dup2 (null, 2) < 0 ||
        dup2 (program, 3) < 0 || chdir ("/") || prctl (PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) ||
        task_user_become (user))
        _exit (126);
    shim_close_from (4);
    fexecve (3, (char *[]){words[0], words[1], words[2], words[3], words[4], pid, NULL},
             (char *[]){NULL});
    _exit (127);
}

void py_spy_dump (const py_spy_t *self, const task_user_t *user, pid_t pid, bool is_isolated,
                  int64_t until_ns, buffer_t *out)
{
    char text[4096], user_namespace[40];
    int ends[2];
    /*  py-spy is outside of the sandbox, where root could read what an isolated job must not. */
    if (is_isolated && !(user->name ? user->uid : geteuid ()))
        return;
    if (!is_unchanged (self) || clock_now_ns () >= until_ns || pipe2 (ends, O_CLOEXEC))
        return;
    (void)snprintf (text, sizeof (text), "%d", pid);
    (void)snprintf (user_namespace, sizeof (user_namespace), "/proc/%d/ns/user", pid);
    const pid_t child = fork ();
    /*  With tasks.user, it may read the process only from its user namespace. A job that is not
        isolated could trace it there, and so leave its sandbox. */
    if (!child && is_isolated && user->name)
        setns (open (user_namespace, O_RDONLY | O_CLOEXEC), CLONE_NEWUSER);
    if (!child)
        exec_py_spy (self->fd, user, text, ends[1]);
    close (ends[1]);
    while (out->size < ANSWER_BYTES_MAX) {
        const int left_ms = (int)NS_TO_MS (until_ns - clock_now_ns ());
        const bool is_ready =
            left_ms > 0 && poll (&(struct pollfd){ends[0], POLLIN, 0}, 1, left_ms) > 0;
        const ssize_t size = is_ready ? read (ends[0], text, sizeof (text)) : 0;
        if (size <= 0)
            break;
        buffer_append (out, text, (size_t)size);
    }
    close (ends[0]);
    if (child > 0)
        shim_reap (child, 0);
}
