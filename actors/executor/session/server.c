#include "actors/executor/session/server.h"

#include "actors/executor/session/passing.h"
#include "actors/executor/session/rank_port.h"
#include "actors/executor/process/shim.h"
#include "runtime/clock.h"
#include "transport/session/channel_io.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <termios.h>
#include <unistd.h>

enum { LAST_OUTPUT_NS = 500 * 1000 * 1000 }; /* after the end of the rank */

typedef struct {
    session_order_t order;
    channel_io_t *io;
    rank_port_t port;
    int terminal[2]; /* or -1 */
    int streams[3];  /* the command's own ends */
    int shim;        /* its socket; -1: no process is left */
    int exit_code;
    int64_t end_ns; /* 0: the rank goes on */
} server_t;

/*  ---- a command ------------------------------------------------------------------------- */

bool server_open_terminal (int ret_ends[2])
{
    const int flags = O_RDWR | O_NOCTTY | O_CLOEXEC, outer = open ("/dev/ptmx", flags);
    char name[64];
    if (outer < 0)
        return false;
    const int inner =
        unlockpt (outer) || ptsname_r (outer, name, sizeof name) ? -1 : open (name, flags);
    if (inner < 0) {
        close (outer);
        return false;
    }
    ret_ends[0] = outer;
    ret_ends[1] = inner;
    return true;
}

static void resize (const server_t *self, uint64_t rows, uint64_t columns)
{
    ioctl (self->terminal[0], TIOCSWINSZ,
           &(struct winsize){.ws_row = (unsigned short)rows, .ws_col = (unsigned short)columns});
}

/*  The rules of a rank are fixed before the worker opens a terminal for it. */
static bool can_open_stdout (void)
{
    const int fd = open ("/proc/self/fd/1", O_WRONLY | O_NOCTTY | O_CLOEXEC);
    return fd >= 0 && !close (fd);
}

static void run_command (const void *argument)
{
    const server_t *self = argument;
    const session_command_t *exec = &self->order.exec;
    const char *argv[4096 + 1] = {"sh"};
    struct termios modes;
    sigset_t none;
    for (int i = 0; i < 3; i++)
        dup2 (self->streams[i], i);
    if (*exec->terminal && !ioctl (0, TIOCSCTTY, 0) && !tcgetattr (0, &modes)) {
        modes.c_iflag |= IUTF8;
        tcsetattr (0, TCSANOW, &modes);
        setenv ("TERM", exec->terminal, 1); /* NOLINT(concurrency-mt-unsafe): one thread */
    }
    for (int i = 1; i < NSIG; i++)
        signal (i, SIG_DFL);
    sigemptyset (&none);
    pthread_sigmask (SIG_SETMASK, &none, NULL);
    if (exec->command.count)
        memcpy (argv, exec->command.items, exec->command.count * sizeof *argv);
    else {
        if (*exec->terminal && !can_open_stdout ())
            dprintf (2, "nexus: Landlock lets this shell open no /dev/stdout: use /dev/tty or >&1\n");
        execlp ("bash", "bash", (char *)NULL);
    }
    execvp (*argv, (char **)argv);
    const int reason = errno;
    dprintf (2, "nexus: cannot run \"%s\" in the rank: %s%s\n", *argv, strerror (reason),
             strchr (*argv, ' ') ? ". For a line of the shell, use: sh -c LINE" : "");
    _exit (reason == ENOENT ? 127 : 126);
}

/*  Connects descriptor number of the command to the channel with that number. */
static int open_stream (server_t *self, uint8_t number)
{
    int ends[2]; /* ours, and its */
    if (*self->order.exec.terminal)
        for (int i = 0; i < 2; i++)
            ends[i] = fcntl (self->terminal[i], F_DUPFD_CLOEXEC, 0);
    else if (pipe2 (ends, O_CLOEXEC))
        return -1;
    else if (number == STDIN_FILENO)
        memcpy (ends, (int[]){ends[1], ends[0]}, sizeof ends);
    self->streams[number] = ends[1];
    const bool has_output = number == STDOUT_FILENO || (number && !*self->order.exec.terminal);
    channel_io_attach (self->io, number, has_output ? ends[0] : -1, number ? -1 : ends[0]);
    return fcntl (ends[0], F_SETFL, O_NONBLOCK);
}

/*  Returns -1 with errno. */
static int start_command (server_t *self)
{
    int ends[2];
    /*  A terminal of the sandbox is better than the worker's, because it has a name there. */
    if (*self->order.exec.terminal && !server_open_terminal (self->terminal) && *self->terminal < 0)
        return -1;
    resize (self, self->order.exec.rows, self->order.exec.columns);
    if (open_stream (self, 0) || open_stream (self, 1) || open_stream (self, 2) ||
        socketpair (AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends))
        return -1;
    const pid_t pid = fork ();
    if (!pid)
        shim_run (ends[1], "exec", false, run_command, self, NULL);
    if (pid < 0)
        return -1;
    self->shim = ends[0];
    passing_close (self->streams);
    passing_close ((int[]){ends[1], self->terminal[1], -1});
    return 0;
}

static void read_report (server_t *self)
{
    shim_report_t report;
    const ssize_t size = recv (self->shim, &report, sizeof report, 0);
    if (size < 0 && errno == ECONNRESET) /* it has not read a signal; its reports follow */
        return;
    if (size != sizeof report)
        self->shim = -1;
    else if (report.exit_code >= 0) {
        self->exit_code = report.exit_code;
        shutdown (self->shim, SHUT_WR); /* kills what the command has left */
    }
}

/*  Returns true when the command has ended by itself, and all its output is on its way. */
static bool is_complete (const server_t *self)
{
    const channel_t *channels = self->io->channels.items;
    return !self->order.port && self->shim < 0 && !channels[1].sends && !channels[2].sends &&
           (!self->end_ns || self->exit_code < 128);
}

/*  ---- the session ----------------------------------------------------------------------- */

static void tell_error (server_t *self, const char *text)
{
    channels_tell (&self->io->channels,
                   (frame_t){FRAME_ERROR, 0, (const uint8_t *)text, strlen (text)});
}

static void take_frame (void *owner, const frame_t *frame)
{
    server_t *self = owner;
    const uint8_t *data = frame->data;
    if (frame->type == FRAME_OPEN) {
        nexus_error_t error = {NEXUS_INVALID, "this session has no port"};
        const int fd = self->order.port ? rank_port_connect (&self->port, &error) : -1;
        if (fd < 0)
            tell_error (self, error.text);
        channel_io_attach (self->io, frame->channel, fd, fd);
    } else if (frame->type == FRAME_RESIZE && frame->size == 4)
        resize (self, data[0] * 256U + data[1], data[2] * 256U + data[3]);
    else if (frame->type == FRAME_SIGNAL && frame->size == 1)
        send (self->shim, &(int){*data}, sizeof (int), MSG_DONTWAIT);
}

/*  After the exit code it waits until the client closes, so that no byte is lost on the way. */
static void serve (server_t *self, int stop)
{
    bool has_told = false;
    while (!self->io->has_ended) {
        struct pollfd fds[] = {{self->end_ns ? -1 : stop, POLLIN, 0}, {self->shim, POLLIN, 0}};
        channel_io_turn (self->io, fds, 2);
        if (fds[0].revents) {
            self->end_ns = clock_now_ns () + (self->order.port ? 0 : LAST_OUTPUT_NS);
            shutdown (self->shim, SHUT_WR);
        }
        if (fds[1].revents)
            read_report (self);
        if (!has_told && is_complete (self)) {
            has_told = true;
            channels_tell (&self->io->channels,
                           (frame_t){FRAME_EXIT, 0, &(uint8_t){(uint8_t)self->exit_code}, 1});
        }
        const bool was_killed = self->shim < 0 && self->exit_code >= 128;
        if (self->end_ns && (was_killed || clock_now_ns () >= self->end_ns)) {
            tell_error (self, "the rank has ended, or is being stopped");
            return;
        }
    }
}

/*  Returns a descriptor that becomes readable with any stop signal of a job. */
static int watch_stop (void)
{
    static const int numbers[] = {SIGTERM, SIGINT, SIGHUP, SIGUSR1, SIGUSR2};
    sigset_t signals;
    sigemptyset (&signals);
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++)
        sigaddset (&signals, numbers[i]);
    return signalfd (-1, &signals, SFD_CLOEXEC);
}

/*  The tunnel sends one byte when the client has connected. */
static bool await_client (int tunnel, int stop)
{
    struct pollfd fds[] = {{tunnel, POLLIN, 0}, {stop, POLLIN, 0}};
    return poll (fds, 2, -1) > 0 && !fds[1].revents && read (tunnel, &(char){0}, 1) == 1;
}

int server_main (void)
{
    static uint8_t bytes[SERVER_ORDER_MAX];
    static arena_t arena;
    server_t self = {.shim = -1, .exit_code = 128 + SIGKILL};
    nexus_error_t error = {NEXUS_OK, ""};
    int fds[PASSING_MAX];
    const int stop = watch_stop ();
    const ssize_t size = passing_receive (0, bytes, sizeof bytes, fds);
    if (size < 0 ||
        record_decode (&session_order_record, bytes, (size_t)size, &arena, &self.order, NULL))
        return 1;
    memcpy (self.terminal, fds + 1, sizeof self.terminal);
    self.port = (rank_port_t){.shim = getppid (), .number = (uint16_t)self.order.port};
    const bool refuses = self.order.port && rank_port_find (&self.port, &error);
    if (send (0, error.text, strlen (error.text) + 1, 0) < 0 || refuses ||
        !await_client (fds[0], stop))
        return 1;
    self.io = channel_io_new ((wire_t){.fd = fds[0]}, take_frame, &self);
    if (!self.order.port && start_command (&self)) {
        nexus_error_set (&error, NEXUS_IO, "cannot start the command: %s", strerror (errno));
        tell_error (&self, error.text);
    } else
        serve (&self, stop);
    channel_io_flush (self.io);
    channel_io_destroy (&self.io);
    return 0;
}
