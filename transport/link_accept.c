#include "transport/link_flows.h"

#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

/*  ---- connections -------------------------------------------------------------- */

void accept_count_anonymous (link_t *self, int fd)
{
    link_budget_allow (self->budget, fd, ANONYMOUS_BYTES);
    int ends = link_anonymous_add (self->anonymous, fd, NS_TO_MS (context_now (self->ctx)));
    if (ends != -1)
        shutdown (ends, SHUT_RDWR); /* accept_read_events then reads its end */
}

/*  The number of connections is limited because libzmq uses a whole core when descriptors run
    out. */
static void opened (link_t *self, int fd)
{
    size_t max = self->config->connections_max ? self->config->connections_max : 8192;
    if (++self->connections > max ||
        !link_budget_watch (self->budget, fd, &self->server.rounds, ANONYMOUS_BYTES))
        shutdown (fd, SHUT_RDWR);
    else
        accept_count_anonymous (self, fd);
}

static void closed (link_t *self, int fd)
{
    link_anonymous_remove (self->anonymous, fd);
    if (self->connections)
        self->connections--;
    link_budget_forget_socket (self->budget, fd, &self->server.rounds);
    bundles_note_end (self, fd);
    for (peer_t *peer = self->peers; peer; peer = peer->next)
        if (peer->in.open && peer->in.fd == fd)
            peer_close_connection (self, peer, &peer->in);
}

void accept_read_events (link_t *self)
{
    link_event_t event;
    int value;
    while (self->server.monitor && link_socket_event (&self->server, &event, &value)) {
        if (event == LINK_EVENT_REFUSED)
            metric_add (self->metrics.refused, 1);
        else if (event == LINK_EVENT_HANDSHAKE_FAILED)
            metric_add (self->metrics.failed, 1);
        else if (event == LINK_EVENT_ACCEPTED)
            opened (self, value);
        else if (event == LINK_EVENT_DISCONNECTED)
            closed (self, value);
    }
    metric_set (self->metrics.connections, (double)self->connections);
}

void accept_catch_up (link_t *self, int fd)
{
    do
        accept_read_events (self);
    while (link_socket_await_accepted (&self->server, fd));
}

/*  ---- start and stop ------------------------------------------------------------- */

/*  "*" takes IPv4, and IPv6 if the machine has it. libzmq would take only IPv4 for 0.0.0.0, and
    fail for [::] on a machine without IPv6. Returns -1 for any other address. */
static int bind_all_addresses (link_t *self, const char *endpoint)
{
    static const char *const prefixes[] = {"tcp://0.0.0.0:", "tcp://[::]:"};
    char all[64];
    for (size_t i = 0; i < sizeof prefixes / sizeof prefixes[0]; i++)
        if (strncmp (endpoint, prefixes[i], strlen (prefixes[i])) == 0) {
            snprintf (all, sizeof all, "tcp://*:%.16s", endpoint + strlen (prefixes[i]));
            return zmq_bind (self->server.socket, all);
        }
    return -1;
}

/*  After a restart of the link, its old socket may still be closing. */
static int bind_endpoint (link_t *self, const char *endpoint, nexus_error_t *error)
{
    /*  A door connects for many peers at once, and libzmq's default is 100. */
    const int backlog = SOMAXCONN;
    zmq_setsockopt (self->server.socket, ZMQ_BACKLOG, &backlog, sizeof backlog);
    int rc = bind_all_addresses (self, endpoint);
    for (int i = 0; i < 20 && rc == -1; i++) {
        rc = zmq_bind (self->server.socket, endpoint);
        if (rc == -1 && errno != EADDRINUSE)
            break;
        if (rc == -1)
            zmq_poll (NULL, 0, 50);
    }
    if (rc == -1 && errno == EADDRINUSE)
        return nexus_error_set (error, NEXUS_EXISTS,
                                "cannot listen on %s: another program uses this port already "
                                "(ss -ltnp shows which); stop it, or choose another port",
                                endpoint);
    if (rc == -1)
        return nexus_error_set (error, NEXUS_UNAVAILABLE, "cannot listen on %s: %s", endpoint,
                                zmq_strerror (errno));
    size_t size = sizeof self->bound[0];
    zmq_getsockopt (self->server.socket, ZMQ_LAST_ENDPOINT, self->bound[self->bound_count], &size);
    self->bound_count++;
    return 0;
}

int accept_start (link_t *self, nexus_error_t *error)
{
    void *zmq = runtime_zmq (context_runtime (self->ctx));
    self->anonymous = link_anonymous_new ();
    if (!self->config->endpoint_count)
        return 0;
    int rc = link_socket_server (&self->server, zmq, &self->profile, error);
    if (rc == -1)
        nexus_error_prefix (error, "link: ");
    for (size_t i = 0; i < self->config->endpoint_count && rc == 0; i++)
        rc = bind_endpoint (self, self->config->endpoints[i], error);
    if (rc == -1) {
        link_socket_close (&self->server);
        link_anonymous_destroy (&self->anonymous);
        return -1;
    }
    context_poll (self->ctx, self->server.socket, -1, POLLIN | POLL_DRAINS, receive_server);
    context_poll (self->ctx, self->server.monitor, -1, POLLIN | POLL_DRAINS, receive_server_events);
    return 0;
}

void accept_stop (link_t *self)
{
    if (self->server.socket) {
        context_poll (self->ctx, self->server.socket, -1, 0, NULL);
        context_poll (self->ctx, self->server.monitor, -1, 0, NULL);
        for (size_t i = 0; i < self->bound_count; i++)
            zmq_unbind (self->server.socket, self->bound[i]);
        link_socket_close (&self->server);
    }
    link_anonymous_destroy (&self->anonymous);
}
