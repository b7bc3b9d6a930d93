/*  job_exec - nexus job exec: runs a command or a shell in a rank */
#include "cli/client/session.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/ioctl.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <termios.h>
#include <unistd.h>

static const option_t exec_options[] = {
    {"rank", 'r', "N", .max = 4095, .doc = "Use this rank. Default: the first one that runs."},
    {"no-stdin", 'n', .doc = "Do not read standard input, as ssh -n. The command gets no input."},
    CLUSTER_OPTIONS,
    {0},
};

typedef struct {
    channel_io_t *io;
    bool reads_input, has_terminal, gives_up;
    int exit_code; /* -1: it has not come */
    nexus_error_t error;
} exec_t;

static void take_frame (void *owner, const frame_t *frame)
{
    exec_t *self = owner;
    if (frame->type == FRAME_EXIT && frame->size == 1)
        self->exit_code = *frame->data;
    else if (frame->type == FRAME_ERROR)
        nexus_error_set (&self->error, NEXUS_UNAVAILABLE, "%.*s", (int)frame->size, frame->data);
}

static struct winsize find_size (void)
{
    struct winsize size = {.ws_row = 0};
    ioctl (STDOUT_FILENO, TIOCGWINSZ, &size);
    return size;
}

static void tell_size (exec_t *self)
{
    const struct winsize size = find_size ();
    const uint16_t numbers[] = {htobe16 (size.ws_row), htobe16 (size.ws_col)};
    channels_tell (&self->io->channels,
                   (frame_t){FRAME_RESIZE, 0, (const uint8_t *)numbers, sizeof numbers});
}

/*  With a terminal, Ctrl-C travels as a byte, and a shell would ignore a signal. */
static void take_signal (exec_t *self, int signals)
{
    struct signalfd_siginfo info;
    if (read (signals, &info, sizeof info) != sizeof info)
        return;
    const uint8_t number = (uint8_t)info.ssi_signo;
    if (number == SIGWINCH)
        tell_size (self);
    else if (self->has_terminal || number == SIGHUP || self->exit_code >= 0 ||
             self->io->has_ended) {
        self->gives_up = true;
        self->exit_code = 128 + number;
    } else
        channels_tell (&self->io->channels, (frame_t){FRAME_SIGNAL, 0, &number, 1});
}

/*  What nohup has set stays. */
static int watch_signals (sigset_t *ret_before)
{
    static const int numbers[] = {SIGWINCH, SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2};
    struct sigaction action;
    sigset_t signals;
    sigemptyset (&signals);
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++)
        if (!sigaction (numbers[i], NULL, &action) && action.sa_handler != SIG_IGN)
            sigaddset (&signals, numbers[i]);
    pthread_sigmask (SIG_BLOCK, &signals, ret_before);
    return signalfd (-1, &signals, SFD_CLOEXEC);
}

/*  Opens it again, because O_NONBLOCK on the same description would disturb other programs. */
static int open_output (int fd, const char *path)
{
    struct stat status;
    const bool may_block = isatty (fd) || (!fstat (fd, &status) && S_ISFIFO (status.st_mode));
    const int own = may_block ? open (path, O_WRONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC) : -1;
    return own < 0 ? fcntl (fd, F_DUPFD_CLOEXEC, 3) : own;
}

/*  Reading its terminal would stop it. */
static bool is_in_background (void)
{
    const pid_t group = tcgetpgrp (STDIN_FILENO);
    return group > 0 && group != getpgrp ();
}

/*  A closed pipe is none: the command then gets SIGPIPE. nohup gives an input that cannot be read. */
static int find_failure (const exec_t *self, nexus_error_t *error)
{
    for (int i = 0; i < 3; i++) {
        const int reason = self->io->ends[i].failure;
        if (reason && reason != (i ? EPIPE : EBADF))
            return nexus_error_set (error, NEXUS_IO, "cannot %s: %s",
                                    i ? "write the output" : "read the input", strerror (reason));
    }
    return 0;
}

static bool goes_on (const exec_t *self)
{
    const channel_t *channels = self->io->channels.items;
    return !self->gives_up && !find_failure (self, NULL) &&
           (channel_count_waiting (&channels[1]) || channel_count_waiting (&channels[2]) ||
            (self->exit_code < 0 && !self->io->has_ended));
}

static void relay (exec_t *self, session_t *session)
{
    struct termios before;
    sigset_t mask;
    struct pollfd signals = {watch_signals (&mask), POLLIN, 0};
    const bool is_raw = self->has_terminal && !tcgetattr (STDIN_FILENO, &before);
    self->io = channel_io_new (session_wire (session), take_frame, self);
    if (is_raw) {
        struct termios raw = before;
        cfmakeraw (&raw);
        tcsetattr (STDIN_FILENO, TCSADRAIN, &raw);
        tell_size (self);
    }
    channel_io_attach (self->io, 0, self->reads_input ? fcntl (0, F_DUPFD_CLOEXEC, 3) : -1, -1);
    channel_io_attach (self->io, 1, -1, open_output (1, "/dev/stdout"));
    channel_io_attach (self->io, 2, -1, open_output (2, "/dev/stderr"));
    while (goes_on (self)) {
        channel_io_turn (self->io, &signals, 1);
        if (signals.revents)
            take_signal (self, signals.fd);
    }
    if (find_failure (self, &self->error))
        self->exit_code = -1;
    if (is_raw)
        tcsetattr (STDIN_FILENO, TCSADRAIN, &before);
    channel_io_destroy (&self->io);
    pthread_sigmask (SIG_SETMASK, &mask, NULL);
}

static int read_command (const options_t *options, record_strings_t *command, nexus_error_t *error)
{
    command->items = memory_new (options_count (options) * sizeof *command->items);
    for (const char *word; (word = options_argument (options, command->count + 1));) {
        command->items[command->count++] = word;
        if (!record_text_valid (word, strlen (word)))
            return nexus_error_set (error, NEXUS_INVALID,
                                    "word %zu of the command is not UTF-8, or has a control "
                                    "character: send such bytes as input",
                                    command->count);
    }
    return 0;
}

static int run_exec (options_t *options)
{
    const bool reads_input = !options_flag (options, "no-stdin") && !is_in_background ();
    exec_t self = {.reads_input = reads_input,
                   .has_terminal = reads_input && isatty (0) && isatty (1),
                   .exit_code = -1};
    const char *term = getenv ("TERM"), *name = term && *term ? term : "xterm";
    exec_request_t request = {
        .job_id = options_argument (options, 0),
        .rank = options_text (options, "rank") ? (int64_t)options_number (options, "rank") : -1,
        .terminal = self.has_terminal ? name : "",
        .rows = find_size ().ws_row,
        .columns = find_size ().ws_col};
    signal (SIGPIPE, SIG_IGN);
    client_t *client = read_command (options, &request.command, &self.error)
                           ? NULL
                           : client_new (options, &self.error);
    session_t *session =
        client ? session_new (client, request.job_id, &exec_request_record, &request, &self.error)
               : NULL;
    if (session) {
        self.error.code = NEXUS_OK;
        relay (&self, session);
        if (self.exit_code < 0 && !self.error.code)
            session_explain_end (session, client, request.job_id, &self.error);
    }
    session_destroy (&session);
    client_destroy (&client);
    free (request.command.items);
    return self.exit_code < 0 ? command_fail (&self.error) : self.exit_code;
}

const command_t command_job_exec = {
    .name = "job exec",
    .arguments = "ID [COMMAND] [ARGUMENT...]",
    .summary = "Run a command or a shell in a rank",
    .details = "The command has the sandbox, folder and environment of the rank. It gets a\n"
               "terminal if your input and output are one. Its exit code is that of nexus.\n"
               "Options of nexus must come before the command.",
    .example = "nexus job exec mnist-1\n"
               "nexus job exec mnist-1 --rank 3 -- tar c runs | tar x",
    .options = exec_options,
    .options_end = 2,
    .run = run_exec,
};
