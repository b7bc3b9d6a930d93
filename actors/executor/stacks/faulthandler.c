/*  faulthandler - asks a Python process for its stacks with a signal */
#include "actors/executor/stacks/faulthandler.h"

#include "actors/executor/stacks/process_state.h"
#include "runtime/clock.h"

#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { DESCRIPTORS_MAX = 4096, ANSWER_BYTES_MAX = 1 << 20, POLL_US = 2000 };

static bool names_answer (int dir, const char *link)
{
    static const char ending[] = ".nexus-stack (deleted)";
    char path[PATH_MAX];
    const ssize_t start = readlinkat (dir, link, path, sizeof (path)) - (ssize_t)strlen (ending);
    return start >= 0 && !memcmp (path + start, ending, strlen (ending));
}

/*  The job can replace its descriptor at any time. So the file is pinned without being opened, and is
    opened only if it is a deleted, regular file of the job's user. */
static int open_checked (int dir, const char *link, uid_t uid)
{
    const int pinned = openat (dir, link, O_PATH | O_CLOEXEC);
    char own[40];
    struct stat status;
    if (pinned < 0)
        return -1;
    (void)snprintf (own, sizeof (own), "/proc/self/fd/%d", pinned);
    const bool is_answer = names_answer (AT_FDCWD, own) && !fstat (pinned, &status) &&
                           S_ISREG (status.st_mode) && !status.st_nlink && status.st_uid == uid;
    const int fd = is_answer ? open (own, O_RDONLY | O_NONBLOCK | O_CLOEXEC) : -1;
    close (pinned);
    return fd;
}

static int open_answer (pid_t pid, uid_t uid)
{
    char path[40];
    int fd = -1;
    (void)snprintf (path, sizeof (path), "/proc/%d/fd", pid);
    DIR *links = opendir (path);
    if (!links)
        return -1;
    const struct dirent *entry = readdir (links);
    for (int i = 0; entry && fd < 0 && i < DESCRIPTORS_MAX; i++, entry = readdir (links))
        if (names_answer (dirfd (links), entry->d_name))
            fd = open_checked (dirfd (links), entry->d_name, uid);
    closedir (links);
    return fd;
}

/*  A signal that stays pending until an exec would end the process, and a debugger would stop at it. */
static bool can_answer (process_state_t state)
{
    return state.catches && !state.holds && !state.is_traced && !state.is_young &&
           (state.state == 'R' || state.state == 'S');
}

/*  The signal is blocked while its handler runs. */
static bool await_answer (pid_t pid, int fd, off_t offset, int64_t until_ns)
{
    while (lseek (fd, 0, SEEK_END) <= offset || process_state_read (pid).holds) {
        if (clock_now_ns () >= until_ns)
            return false;
        usleep (POLL_US);
    }
    return true;
}

void faulthandler_dump (pid_t pid, int64_t until_ns, buffer_t *out)
{
    const int fd =
        clock_now_ns () < until_ns ? open_answer (pid, process_state_read (pid).uid) : -1;
    if (fd < 0)
        return;
    const off_t offset = lseek (fd, 0, SEEK_END);
    if (can_answer (process_state_read (pid)) && !syscall (SYS_tgkill, pid, pid, STACK_SIGNAL) &&
        await_answer (pid, fd, offset, until_ns)) {
        uint8_t *room = buffer_reserve (out, ANSWER_BYTES_MAX);
        const ssize_t size = room ? pread (fd, room, ANSWER_BYTES_MAX, offset) : 0;
        if (size > 0 && size < ANSWER_BYTES_MAX) /* a part could end within a secret */
            out->size += (size_t)size;
    }
    close (fd);
}
