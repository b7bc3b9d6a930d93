/*  shim - the process between a worker and one of its tasks */
#include "actors/executor/process/shim.h"

#include "actors/executor/session/entrance.h"
#include "actors/executor/session/passing.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

/*  Sanitizers keep their state in the memory that drop_memory releases. */
#if defined __has_feature
#if __has_feature(address_sanitizer) || __has_feature(thread_sanitizer)
#define KEEP_MEMORY
#endif
#endif
#if defined __SANITIZE_ADDRESS__ || defined __SANITIZE_THREAD__
#define KEEP_MEMORY
#endif

#ifndef SYS_close_range
#define SYS_close_range 436
#endif

enum {
    PROCESSES_MAX = 65536,
    LOOKS_MAX = 10, /* limit, because some systems hide the parents of other users' processes */
    DESCRIPTORS_MAX = 1 << 20, /* the default of fs.nr_open */
    KILL_AGAIN_MS = 20,
    LARGE_MEMORY = 1 << 20,
    CONTROL = 0 /* the shim keeps only this descriptor, and those of its entrance */
};

/*  A process on this machine. */
typedef struct {
    pid_t pid, parent, group;
    bool ours;
} entry_t;

/*  The worker never writes to these arrays, so they use no memory there. */
static entry_t entries[PROCESSES_MAX];
static size_t entry_count;
static pid_t groups[PROCESSES_MAX]; /* groups that already got the current signal */
static size_t group_count;

/*  ---- which processes there are --------------------------------------------------------- */

/*  Reads a number. Returns the text after it. */
static const char *read_number (const char *text, unsigned base, uint64_t *ret_number)
{
    uint64_t number = 0;
    for (;; text++) {
        unsigned digit = *text >= '0' && *text <= '9'   ? (unsigned)(*text - '0')
                         : *text >= 'a' && *text <= 'f' ? (unsigned)(*text - 'a' + 10)
                                                        : 16;
        if (digit >= base)
            break;
        number = number * base + digit;
    }
    *ret_number = number;
    return text;
}

static size_t read_file (int dir, const char *path, char *out, size_t size)
{
    int fd = openat (dir, path, O_RDONLY | O_CLOEXEC);
    ssize_t got = fd < 0 ? -1 : read (fd, out, size - 1);
    if (fd >= 0)
        close (fd);
    out[got > 0 ? got : 0] = 0;
    return got > 0 ? (size_t)got : 0;
}

/*  Reads "PID (NAME) STATE PARENT GROUP ...". The name may contain any character. */
static bool read_entry (int proc, const char *pid, entry_t *entry)
{
    char path[32], text[512];
    size_t size = strlen (pid);
    if (size > 20 || *pid < '0' || *pid > '9')
        return false;
    memcpy (path, pid, size);
    memcpy (path + size, "/stat", 6);
    if (!read_file (proc, path, text, sizeof (text)))
        return false;
    const char *at = strrchr (text, ')');
    if (!at || strlen (at) < 5)
        return false;
    uint64_t number[3];
    read_number (pid, 10, &number[0]);
    at = read_number (at + 4, 10, &number[1]);
    read_number (at + 1, 10, &number[2]);
    *entry = (entry_t){(pid_t)number[0], (pid_t)number[1], (pid_t)number[2], false};
    return true;
}

typedef struct {
    uint64_t inode;
    int64_t offset;
    unsigned short size;
    unsigned char type;
    char name[];
} dirent_t;

/*  Calls visit for each name in a directory. Returns false if it cannot read all of them. */
static bool list_dir (const char *path, void (*visit) (int dir, const char *name, int argument),
                      int argument)
{
    _Alignas(dirent_t) char buffer[8192];
    int dir = open (path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    long got = -1;
    while (dir >= 0 && (got = syscall (SYS_getdents64, dir, buffer, sizeof (buffer))) > 0)
        for (long at = 0; at < got;) {
            const dirent_t *item = (const dirent_t *)(const void *)(buffer + at);
            visit (dir, item->name, argument);
            at += item->size;
        }
    if (dir >= 0)
        close (dir);
    return got == 0;
}

static void add_process (int proc, const char *name, int count_max)
{
    if (entry_count < (size_t)count_max && read_entry (proc, name, &entries[entry_count]))
        entry_count++;
}

/*  Lists all processes. Returns false if the system does not allow it. */
static bool list_processes (void)
{
    entry_count = 0;
    list_dir ("/proc", add_process, PROCESSES_MAX);
    return entry_count > 0;
}

/*  Uses a binary search, because /proc lists processes in the order of their ids. */
static const entry_t *find_entry (pid_t pid)
{
    size_t low = 0, high = entry_count;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (entries[middle].pid == pid)
            return &entries[middle];
        if (entries[middle].pid < pid)
            low = middle + 1;
        else
            high = middle;
    }
    return NULL;
}

/*  Returns true if the parent of a listed process is missing. The parent has ended during the
    listing, and the new parent is not known yet. */
static bool lacks_parents (void)
{
    for (size_t i = 0; i < entry_count; i++)
        if (entries[i].parent && !find_entry (entries[i].parent))
            return true;
    return false;
}

/*  Marks all descendants of this process. A parent can have a higher id than its child, and then
    another pass is needed. */
static void mark_ours (pid_t self)
{
    for (bool changed = true; changed;) {
        changed = false;
        for (size_t i = 0; i < entry_count; i++) {
            entry_t *entry = &entries[i];
            const entry_t *parent = entry->ours ? NULL : find_entry (entry->parent);
            if (entry->parent == self || (parent && parent->ours))
                changed |= !entry->ours, entry->ours = true;
        }
    }
}

/*  Adds a group to the list. Returns false if it was already there. */
static bool is_new_group (pid_t group)
{
    for (size_t i = 0; i < group_count; i++)
        if (groups[i] == group)
            return false;
    if (group_count < PROCESSES_MAX)
        groups[group_count++] = group;
    return true;
}

/*  Sends a signal to every process of the task. It signals whole groups, so that a child that is
    forked at the same time also gets the signal. The task has its own session, so its groups
    contain no other processes. Another pass finds processes that have changed their group in the
    meantime. */
static void signal_all (pid_t first, int number)
{
    pid_t self = getpid ();
    bool again = true;
    group_count = 0;
    for (int look = 0; again && look < LOOKS_MAX; look++) {
        if (!list_processes ()) {
            kill (-first, number);
            return;
        }
        again = lacks_parents ();
        mark_ours (self);
        for (size_t i = 0; i < entry_count; i++) {
            bool begun = entries[i].group != self; /* false: it has not created its session yet */
            pid_t group = begun ? entries[i].group : entries[i].pid;
            if (entries[i].ours && is_new_group (group)) {
                kill (begun ? -group : group, number);
                again = true;
            }
        }
    }
}

/*  ---- the copies of the worker's descriptors ------------------------------------------- */

static void close_listed (int dir, const char *name, int first)
{
    uint64_t fd;
    if (!*read_number (name, 10, &fd) && (int)fd >= first && (int)fd != dir)
        close ((int)fd);
}

/*  close_range is new in Linux 5.9, and some containers forbid it. */
void shim_close_from (int first)
{
    if (!syscall (SYS_close_range, (unsigned)first, ~0U, 0U) ||
        list_dir ("/proc/self/fd", close_listed, first))
        return;
    struct rlimit limit = {.rlim_max = DESCRIPTORS_MAX};
    getrlimit (RLIMIT_NOFILE, &limit);
    for (int fd = first; fd < DESCRIPTORS_MAX && (rlim_t)fd < limit.rlim_max; fd++)
        close (fd);
}

/*  ---- the copy of the worker's memory --------------------------------------------------- */

/*  Releases the worker's large memory blocks. Otherwise the kernel would copy each page that the
    worker changes from now on, and keep the copy as long as the task runs. */
#ifdef KEEP_MEMORY
static void drop_memory (void)
{
}
#else
/*  Releases one mapping: "START-END rw-p OFFSET DEVICE INODE NAME". Keeps the memory that this
    function itself uses: the stack and the thread's variables. */
static void drop_mapping (const char *line)
{
    uint64_t start, end, number;
    uintptr_t stack = (uintptr_t)__builtin_frame_address (0), variables = (uintptr_t)&errno;
    const char *at = read_number (line, 16, &start);
    at = read_number (at + 1, 16, &end);
    if (strncmp (at, " rw-p ", 6) || end - start < LARGE_MEMORY ||
        (stack >= start && stack < end) || (variables >= start && variables < end))
        return;
    at = read_number (at + 6, 16, &number);
    at = strchr (at + 1, ' '); /* after the device */
    if (!at || at[1] != '0' || strstr (at, "[stack]"))
        return; /* the memory belongs to a file */
    madvise ((void *)(uintptr_t)start, end - start, MADV_DONTNEED); /* NOLINT */
}

static void drop_memory (void)
{
    char text[4096 + 1];
    const char *preloaded = getenv ("LD_PRELOAD");
    size_t used = 0;
    if (preloaded && strstr (preloaded, "/vgpreload"))
        return; /* valgrind keeps its state in such memory, too */
    int fd = open ("/proc/self/maps", O_RDONLY | O_CLOEXEC);
    for (ssize_t got; fd >= 0 && (got = read (fd, text + used, sizeof (text) - 1 - used)) > 0;) {
        text[used + (size_t)got] = 0;
        char *line = text;
        for (char *end; (end = strchr (line, '\n')); line = end + 1) {
            *end = 0;
            drop_mapping (line);
        }
        used = strlen (line);
        memmove (text, line, used);
        if (used == sizeof (text) - 1)
            break; /* no line is that long */
    }
    if (fd >= 0)
        close (fd);
}
#endif

/*  Changes the name that ps shows. The new name replaces the worker's arguments in memory. */
static void rename_process (const char *name)
{
    static const char title[] = "nexus-task ";
    const size_t title_size = sizeof (title) - 1;
    char text[4096], *arguments = program_invocation_name;
    size_t size = read_file (AT_FDCWD, "/proc/self/cmdline", text, sizeof (text));
    prctl (PR_SET_NAME, "nexus-task");
    if (size <= title_size || strcmp (arguments, text) || memcmp (arguments, text, size))
        return; /* there is not enough space, or the program has moved its arguments */
    memset (arguments, 0, size);
    memcpy (arguments, title, title_size);
    for (size_t i = title_size; *name && i + 1 < size; i++)
        arguments[i] = *name++;
}

void shim_forget_worker (const char *name)
{
    rename_process (name);
    drop_memory ();
}

/*  ---- the loop -------------------------------------------------------------------------- */

/*  Reaps the processes that have ended. Returns false when no process is left. */
static bool reap (shim_report_t *report)
{
    int status;
    pid_t pid;
    while ((pid = waitpid (-1, &status, WNOHANG)) > 0)
        if (pid == report->pid)
            report->exit_code = WIFEXITED (status) ? WEXITSTATUS (status) : 128 + WTERMSIG (status);
    return pid == 0;
}

/*  Reads a signal number from the worker. Returns false if all processes must be killed, because
    the worker requests it or has ended. */
static bool take_order (pid_t first, const entrance_t *entrance)
{
    int number = SIGKILL, fds[PASSING_MAX];
    ssize_t size = passing_receive (CONTROL, &number, sizeof (number), fds);
    if (size < 0)
        return errno == EAGAIN || errno == EINTR;
    if (fds[0] >= 0 && entrance)
        entrance_start (entrance, fds[0]);
    passing_close (fds);
    if (number == SIGKILL || !number)
        return !number;
    signal_all (first, number);
    signal_all (first, SIGCONT); /* a stopped process handles the signal only then */
    return true;
}

/*  Slurm, systemd and a shutdown send SIGTERM to all processes, in any order. A program that ends of it has
    neither succeeded nor failed, and the worker knows that only if it has ordered the stop before it hears
    of the end. Returns true if an order has come. */
static bool await_order (bool is_revocable)
{
    struct pollfd control = {.fd = CONTROL, .events = POLLIN};
    sigset_t pending;
    return (is_revocable && poll (&control, 1, SHIM_SETTLE_MS) > 0) ||
           (!sigpending (&pending) && sigismember (&pending, SIGTERM) &&
            poll (&control, 1, SHIM_SIGNALLED_MS) > 0);
}

static void wake (int number)
{
    (void)number;
}

_Noreturn static void supervise (pid_t first, bool is_revocable, const entrance_t *entrance)
{
    shim_report_t report = {.pid = first, .exit_code = -1};
    const struct timespec again = {.tv_nsec = KILL_AGAIN_MS * 1000000};
    bool told = false, killing = false, has_order = false;
    sigset_t others;
    sigfillset (&others);
    sigdelset (&others, SIGCHLD); /* SIGCHLD is unblocked only during ppoll */
    signal (SIGCHLD, wake);
    for (;;) {
        report.left = reap (&report);
        if (report.exit_code >= 0 && !told && !has_order && await_order (is_revocable))
            killing = !take_order (first, NULL);
        if (report.exit_code >= 0 && (!told || !report.left))
            told = send (CONTROL, &report, sizeof (report), MSG_NOSIGNAL) != 0;
        if (!report.left)
            _exit (0);
        if (killing)
            signal_all (first, SIGKILL); /* repeated, because processes may fork */
        struct pollfd control = {.fd = killing ? -1 : CONTROL, .events = POLLIN};
        if (ppoll (&control, 1, killing ? &again : NULL, &others) > 0) {
            int number = SIGKILL;
            recv (CONTROL, &number, sizeof (number), MSG_DONTWAIT | MSG_PEEK);
            has_order |= number != 0;
            killing = !take_order (first, has_order ? NULL : entrance);
        }
    }
}

_Noreturn void shim_run (int control, const char *name, bool is_revocable,
                         void (*run) (const void *argument), const void *argument,
                         const entrance_t *entrance)
{
    /*  This copy of the worker's memory contains its keys. The task may run as the same user, so
        it must not be able to read this memory. */
    prctl (PR_SET_DUMPABLE, 0);
    prctl (PR_SET_CHILD_SUBREAPER, 1);
    prctl (PR_SET_PDEATHSIG, SIGCONT); /* continues the shim if its task has stopped it */
    setsid ();                         /* signals from the worker's terminal must not reach it */
    sigset_t all;
    sigfillset (&all);
    sigprocmask (SIG_SETMASK, &all, NULL);
    signal (SIGCHLD, SIG_DFL); /* otherwise exit codes could be lost */
    int closed[2];
    pid_t self = getpid (), pid = pipe2 (closed, O_CLOEXEC) ? -1 : fork ();
    shim_report_t report = {.pid = pid < 0 ? -errno : getpid (), .exit_code = -1};
    if (pid == 0) {
        char byte;
        setsid ();
        /*  The worker waits for the end of descriptors that the shim has, too. So the shim must
            close them before the program can stop it. */
        close (closed[1]);
        if (read (closed[0], &byte, 1) != 0)
            _exit (127);
        /*  This process sends the report, because the program can stop the shim as soon as it
            runs. */
        send (control, &report, sizeof (report), MSG_NOSIGNAL);
        /*  If the shim is killed, the kernel kills the task. The parent is checked because the
            shim may have ended before this call. */
        if (!prctl (PR_SET_PDEATHSIG, SIGKILL) && getppid () == self)
            run (argument);
        _exit (127);
    }
    if (pid < 0) {
        send (control, &report, sizeof (report), MSG_NOSIGNAL);
        _exit (1);
    }
    rename_process (name);
    dup2 (control, CONTROL);
    entrance = entrance ? entrance_keep (entrance) : NULL;
    shim_close_from (entrance ? ENTRANCE_FDS : CONTROL + 1);
    drop_memory ();
    supervise (pid, is_revocable, entrance);
}

/*  ---- in the worker --------------------------------------------------------------------- */

bool shim_is_in_state (pid_t shim, int state)
{
    siginfo_t info = {.si_pid = 0};
    if (waitid (P_PID, (id_t)shim, &info, state | WNOHANG | WNOWAIT))
        return state == WEXITED; /* the program ignores SIGCHLD, so the kernel has reaped it */
    return info.si_pid != 0;
}

void shim_reap (pid_t shim, int timeout_ms)
{
    for (int i = 0;
         i < timeout_ms && !shim_is_in_state (shim, WEXITED) && !shim_is_in_state (shim, WSTOPPED);
         i++)
        usleep (1000);
    kill (shim, SIGKILL);
    waitpid (shim, NULL, 0);
}
