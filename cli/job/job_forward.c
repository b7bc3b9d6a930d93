/*  job_forward - nexus job forward: brings a port of a rank to this machine's loopback */
#include "cli/client/printable.h"
#include "cli/client/session.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/tunnel.h"

#include <fcntl.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <sys/socket.h>

static const option_t forward_options[] = {
    {"rank", 'r', "N", .max = 4095, .doc = "Use this rank. Default: the first one that runs."},
    {"port", 'p', "PORT", .max = 65535,
     .doc = "Use this port of 127.0.0.1. Default: the same one, or else a free one."},
    CLUSTER_OPTIONS,
    {0},
};

enum { RETRY_MS = 500, RETRY_MAX_MS = 4000 };

typedef struct {
    client_t *client;
    forward_request_t request;
    int listener;
    uint16_t port;
    nexus_error_t told;
} forward_t;

static void warn_once (forward_t *self, const nexus_error_t *error)
{
    if (strcmp (self->told.text, error->text) != 0)
        printable_print (stderr, "nexus: %s\n", error->text);
    self->told = *error;
}

static void take_frame (void *owner, const frame_t *frame)
{
    nexus_error_t error;
    if (frame->type != FRAME_ERROR)
        return;
    nexus_error_set (&error, NEXUS_UNAVAILABLE, "%.*s", (int)frame->size, frame->data);
    warn_once (owner, &error);
}

/*  While all channels are in use, new connections wait in the kernel. */
static void relay (forward_t *self, session_t *session)
{
    channel_io_t *io = channel_io_new (session_wire (session), take_frame, self);
    while (!io->has_ended) {
        uint8_t number = 0;
        while (number < CHANNELS_MAX && io->channels.items[number].is_used)
            number++;
        if (number == CHANNELS_MAX)
            warn_once (self, &(nexus_error_t){.text = "64 connections are open; others must wait"});
        struct pollfd ready = {number < CHANNELS_MAX ? self->listener : -1, POLLIN, 0};
        channel_io_turn (io, &ready, 1);
        const int fd = ready.revents && !io->has_ended
                           ? accept4 (self->listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK)
                           : -1;
        if (fd < 0)
            continue;
        setsockopt (fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof (int));
        channels_tell (&io->channels, (frame_t){FRAME_OPEN, number, NULL, 0});
        channel_io_attach (io, number, fd, fd);
    }
    channel_io_destroy (&io);
}

static session_t *open_session (forward_t *self, nexus_error_t *error)
{
    return session_new (self->client, self->request.job_id, &forward_request_record, &self->request,
                        error);
}

/*  Outlasts a lost master and a restarted rank. */
static session_t *open_again (forward_t *self, nexus_error_t *error)
{
    warn_once (self, &(nexus_error_t){.text = "the connection has ended; connecting again"});
    for (int pause_ms = RETRY_MS;; pause_ms *= pause_ms < RETRY_MAX_MS ? 2 : 1) {
        (void)poll (NULL, 0, pause_ms);
        session_t *session = open_session (self, error);
        if (session || error->code == NEXUS_DENIED || error->code == NEXUS_NOT_FOUND)
            return session;
        warn_once (self, error);
    }
}

static int open_listener (forward_t *self, const options_t *options, nexus_error_t *error)
{
    const bool is_chosen = options_text (options, "port");
    self->port = (uint16_t)(is_chosen ? options_number (options, "port") : self->request.port);
    self->listener = tunnel_listen (&self->port, error);
    if (self->listener < 0 && !is_chosen) {
        self->port = 0;
        self->listener = tunnel_listen (&self->port, error);
    }
    return self->listener < 0 ? -1 : fcntl (self->listener, F_SETFL, O_NONBLOCK);
}

static int run_forward (options_t *options)
{
    nexus_error_t error;
    char *end;
    forward_t self = {
        .request = {options_argument (options, 0),
                    options_text (options, "rank") ? (int64_t)options_number (options, "rank") : -1,
                    strtoull (options_argument (options, 1), &end, 10)}};
    if (*end || !self.request.port || self.request.port > UINT16_MAX)
        return command_fail_usage (
            "PORT: expected the rank's port, from 1 to 65535; --port chooses that of this machine");
    signal (SIGPIPE, SIG_IGN);
    self.client = client_new (options, &error);
    session_t *session = self.client ? open_session (&self, &error) : NULL;
    if (session && open_listener (&self, options, &error))
        session_destroy (&session);
    for (; session; session = open_again (&self, &error)) {
        const session_ticket_t *ticket = session_ticket (session);
        self.request.rank = (int64_t)ticket->rank;
        *self.told.text = 0;
        printable_print (stdout,
                         "127.0.0.1:%u leads to port %" PRIu64 " of rank %" PRIu64
                         " on worker %s. Ctrl-C ends this.\n",
                         self.port, self.request.port, ticket->rank, ticket->worker);
        (void)fflush (stdout);
        relay (&self, session);
        session_destroy (&session);
    }
    client_destroy (&self.client);
    return command_fail (&error);
}

const command_t command_job_forward = {
    .name = "job forward",
    .arguments = "ID PORT",
    .summary = "Bring a port of a rank to this machine",
    .details = "A process of the rank must listen on this TCP port. All users of this machine\n"
               "can connect. If a master fails or the rank restarts, it connects again.",
    .example =
        "nexus job forward mnist-1 6006\nnexus job forward mnist-1 5678 --rank 2 --port 15678",
    .options = forward_options,
    .run = run_forward,
};
