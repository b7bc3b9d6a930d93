/*  launcher - starts the command of a rank several times, as torchrun --standalone does */
#include "actors/executor/process/launcher.h"

#include "actors/executor/process/error_file.h"
#include "actors/executor/logs/error_line.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/job_processes.h"
#include "actors/protocol/rules/task_variables.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/ioctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <sysexits.h>
#include <time.h>
#include <unistd.h>

enum {
    LINE_BYTES_MAX = 65536, /* a line of another process may interrupt a longer one */
    /*  A process that fails closes its connections before it ends, so its peers may end first. */
    MOMENT_MS = 1000,
    LOST_PEER_MS = 5000,
    EXIT_NOT_STARTED = 127
};

/*  How well the end of a process explains the failure of the rank. */
typedef enum { BLAME_NONE, BLAME_LOST_PEER, BLAME_ERROR, BLAME_SIGNAL, BLAME_REFUSAL } blame_t;

typedef struct {
    pid_t pid; /* also of its process group; 0: it has ended */
    int output;
    bool has_lost_peer;
    size_t size; /* of the unfinished line */
    char line[LINE_BYTES_MAX];
} member_t;

typedef struct {
    member_t *members;
    unsigned count, running;
    const member_t *writer; /* whose line the log has not ended with \n; or NULL */
    bool has_returned;      /* that line ends with \r */
    bool is_stopping, has_killed;
    blame_t blame; /* of the culprit */
    unsigned culprit;
    int exit_code;
    int64_t failed_ms; /* when the first process failed */
} launcher_t;

static int64_t now_ms (void)
{
    struct timespec now;
    clock_gettime (CLOCK_MONOTONIC, &now);
    return (now.tv_sec * 1000) + (now.tv_nsec / 1000000);
}

/*  ---- output ---------------------------------------------------------------------------- */

static bool tells_of_lost_peer (const char *line, size_t size)
{
    /*  The words of gloo, NCCL and PyTorch's store. */
    static const char *const texts[] = {"closed by peer", "reset by peer", "Broken pipe",
                                        "remote process exited", "Connection was likely closed"};
    for (size_t i = 0; i < sizeof (texts) / sizeof (*texts); i++)
        if (memmem (line, size, texts[i], strlen (texts[i])))
            return true;
    return false;
}

static void put_line (launcher_t *self, member_t *member, const char *line, size_t size)
{
    const char last = line[size - 1];
    const bool is_blank = size == 1 && (last == '\n' || last == '\r');
    if (self->writer && self->writer != member)
        (void)putchar ('\n');
    if (member != self->members && (self->writer != member || (self->has_returned && !is_blank)))
        (void)printf (ERROR_LINE_MARK "%td] ", member - self->members);
    (void)fwrite (line, 1, size, stdout);
    self->writer = last == '\n' ? NULL : member;
    self->has_returned = last == '\r';
    member->has_lost_peer |= tells_of_lost_peer (line, size);
}

/*  Passes on the whole lines that the pipe has now. Progress bars end theirs with \r. */
static void relay (launcher_t *self, member_t *member)
{
    int left = 0;
    (void)ioctl (member->output, FIONREAD, &left);
    while (left > 0) {
        const ssize_t got =
            read (member->output, member->line + member->size, LINE_BYTES_MAX - member->size);
        if (got <= 0)
            return;
        left -= (int)got;
        size_t start = 0;
        const size_t end = member->size + (size_t)got;
        for (size_t at = member->size; at < end; at++)
            if (member->line[at] == '\n' || member->line[at] == '\r' ||
                at + 1 - start == LINE_BYTES_MAX) {
                put_line (self, member, member->line + start, at + 1 - start);
                start = at + 1;
            }
        member->size = end - start;
        memmove (member->line, member->line + start, member->size);
    }
}

static void end_output (launcher_t *self, member_t *member)
{
    relay (self, member);
    if (member->size)
        put_line (self, member, member->line, member->size);
    member->size = 0;
    close (member->output);
    member->output = -1;
}

/*  ---- starting -------------------------------------------------------------------------- */

static void set_variables (task_value_t value, unsigned number)
{
    char text[16];
    (void)snprintf (text, sizeof (text), "%u", number);
    for (size_t i = 0; i < task_variables_count; i++)
        if (task_variables[i].value == value)
            setenv (task_variables[i].name, text, 1); /* NOLINT(concurrency-mt-unsafe): one thread */
}

/*  The socket stays bound, so the kernel gives its port to nobody who asks for a free one. It does not
    listen, so process 0 can, with SO_REUSEADDR. */
static int reserve_port (void)
{
    struct sockaddr_in address = {.sin_family = AF_INET};
    socklen_t size = sizeof (address);
    const int fd = socket (AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0), on = 1;
    if (fd < 0 || bind (fd, (struct sockaddr *)&address, size) ||
        setsockopt (fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof (on)) ||
        getsockname (fd, (struct sockaddr *)&address, &size))
        return -1;
    set_variables (TASK_VALUE_LOCAL_PORT, ntohs (address.sin_port));
    return 0;
}

/*  Tells the worker errno. It then kills what has started. */
_Noreturn static void fail_start (void)
{
    const int reason = errno;
    _exit (write (LAUNCHER_STATUS_FD, &reason, sizeof (reason)) < 0 ? EX_OSERR : EXIT_NOT_STARTED);
}

static void start_member (launcher_t *self, unsigned number, const char *program, char **argv)
{
    int ends[2];
    set_variables (TASK_VALUE_PROCESS, number);
    const pid_t shim = getppid (), pid = pipe2 (ends, O_CLOEXEC) ? -1 : fork ();
    if (pid < 0)
        fail_start ();
    if (pid == 0) {
        sigset_t none;
        sigemptyset (&none);
        if (setsid () < 0 || dup2 (ends[1], STDOUT_FILENO) < 0 || dup2 (ends[1], STDERR_FILENO) < 0)
            fail_start ();
        prctl (PR_SET_PTRACER, shim); /* Yama then lets a session trace it */
        pthread_sigmask (SIG_SETMASK, &none, NULL);
        (strchr (program, '/') ? execv : execvp) (program, argv); /* a name: in an image */
        fail_start ();
    }
    close (ends[1]);
    self->members[number].pid = pid;
    self->members[number].output = ends[0];
    self->running++;
}

/*  ---- ending ---------------------------------------------------------------------------- */

static blame_t find_blame (const member_t *member, int exit_code)
{
    if (!exit_code)
        return BLAME_NONE;
    if (exit_code == GANG_EXIT_REFUSED)
        return BLAME_REFUSAL;
    /*  gloo and NCCL abort after many errors, also after the loss of a peer. */
    if (exit_code > 128 && exit_code != 128 + SIGABRT && exit_code != 128 + SIGPIPE)
        return BLAME_SIGNAL;
    return member->has_lost_peer ? BLAME_LOST_PEER : BLAME_ERROR;
}

static void take_end (launcher_t *self, unsigned number, int exit_code)
{
    member_t *member = &self->members[number];
    member->pid = 0;
    self->running--;
    relay (self, member);
    const blame_t blame = find_blame (member, exit_code);
    if (self->has_killed || blame <= self->blame)
        return;
    if (self->blame == BLAME_NONE)
        self->failed_ms = now_ms ();
    self->blame = blame;
    self->culprit = number;
    self->exit_code = exit_code;
}

static void take_signal (launcher_t *self, int signals)
{
    struct signalfd_siginfo info;
    if (read (signals, &info, sizeof (info)) == sizeof (info))
        self->is_stopping |= (pid_t)info.ssi_pid == getppid ();
    int status;
    for (pid_t pid; (pid = waitpid (-1, &status, WNOHANG)) > 0;)
        for (unsigned i = 0; i < self->count; i++)
            if (self->members[i].pid == pid)
                take_end (self, i,
                          WIFEXITED (status) ? WEXITSTATUS (status) : 128 + WTERMSIG (status));
}

/*  Kills the processes when a failure has had its time. Returns the time until then, or -1. */
static int kill_if_due (launcher_t *self)
{
    if (self->blame == BLAME_NONE || self->is_stopping || self->has_killed)
        return -1;
    const int64_t left_ms =
        self->failed_ms + (self->blame == BLAME_LOST_PEER ? LOST_PEER_MS : MOMENT_MS) - now_ms ();
    if (left_ms > 0)
        return (int)left_ms;
    for (unsigned i = 0; i < self->count; i++)
        if (self->members[i].pid)
            kill (-self->members[i].pid, SIGKILL);
    self->has_killed = true;
    return -1;
}

static void supervise (launcher_t *self, int signals)
{
    struct pollfd fds[JOB_PROCESSES_MAX + 1];
    while (self->running) {
        for (unsigned i = 0; i < self->count; i++)
            fds[i] = (struct pollfd){.fd = self->members[i].output, .events = POLLIN};
        fds[self->count] = (struct pollfd){.fd = signals, .events = POLLIN};
        (void)poll (fds, self->count + 1, kill_if_due (self));
        for (unsigned i = 0; i < self->count; i++)
            if (fds[i].revents)
                (fds[i].revents & POLLIN ? relay : end_output) (self, &self->members[i]);
        if (fds[self->count].revents)
            take_signal (self, signals);
        (void)fflush (stdout);
    }
    for (unsigned i = 0; i < self->count; i++)
        if (self->members[i].output >= 0)
            end_output (self, &self->members[i]);
    (void)fflush (stdout);
}

int launcher_main (int argc, char **argv)
{
    /* NOLINTNEXTLINE(concurrency-mt-unsafe): one thread */
    const char *count = getenv ("NEXUS_PROCESSES"), *task_file = getenv ("NEXUS_TASK_FILE");
    launcher_t self = {.count = count ? (unsigned)strtoul (count, NULL, 10) : 0};
    if (argc <= LAUNCHER_WORDS || !task_file || !self.count || self.count > JOB_PROCESSES_MAX)
        return EX_USAGE;
    sigset_t all;
    sigfillset (&all);
    const int signals = signalfd (-1, &all, SFD_CLOEXEC);
    if (signals < 0 || fcntl (LAUNCHER_STATUS_FD, F_SETFD, FD_CLOEXEC) || reserve_port () ||
        !(self.members = calloc (self.count, sizeof (member_t))))
        fail_start ();
    for (unsigned i = 0; i < self.count; i++)
        start_member (&self, i, argv[LAUNCHER_WORDS - 1], argv + LAUNCHER_WORDS);
    close (LAUNCHER_STATUS_FD);
    supervise (&self, signals);
    if (self.exit_code)
        error_file_name_process (task_file, self.culprit);
    free (self.members);
    return self.exit_code;
}
