#include "transport/link/link_flows.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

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

static size_t count_endpoints (const link_t *self)
{
    return self->config->endpoint_count + (self->config->local_endpoint != NULL);
}

static const keypair_t *key_of_endpoint (const link_t *self, size_t index)
{
    return index < self->config->endpoint_count ? &self->key : self->config->key;
}

/*  "*" takes IPv4, and IPv6 if the machine has it. libzmq would take only IPv4 for 0.0.0.0, and
    fail for [::] on a machine without IPv6. Returns -1 for any other address. */
static int bind_all_addresses (link_t *self, const char *endpoint, const keypair_t *key)
{
    static const char *const prefixes[] = {"tcp://0.0.0.0:", "tcp://[::]:"};
    char all[64];
    for (size_t i = 0; i < sizeof prefixes / sizeof prefixes[0]; i++)
        if (strncmp (endpoint, prefixes[i], strlen (prefixes[i])) == 0) {
            snprintf (all, sizeof all, "tcp://*:%.16s", endpoint + strlen (prefixes[i]));
            return link_socket_bind (&self->server, all, key, -1);
        }
    return -1;
}

/*  After a restart of the link, its old socket may still be closing. */
static int bind_endpoint (link_t *self, const char *endpoint, nexus_error_t *error)
{
    const keypair_t *key = key_of_endpoint (self, self->bound_count);
    int rc = bind_all_addresses (self, endpoint, key);
    for (int i = 0; i < 20 && rc == -1; i++) {
        rc = link_socket_bind (&self->server, endpoint, key, -1);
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

static int open_server (link_t *self, nexus_error_t *error)
{
    void *zmq = runtime_zmq (context_runtime (self->ctx));
    if (link_socket_server (&self->server, zmq, &self->profile, error) == -1)
        return nexus_error_prefix (error, "link: ");
    context_poll (self->ctx, self->server.socket, -1, POLLIN | POLL_DRAINS, self->handlers.server);
    context_poll (self->ctx, self->server.monitor, -1, POLLIN | POLL_DRAINS, self->handlers.server_events);
    return 0;
}

int accept_start (link_t *self, nexus_error_t *error)
{
    const link_config_t *config = self->config;
    self->anonymous = link_anonymous_new ();
    int rc = count_endpoints (self) ? open_server (self, error) : 0;
    for (size_t i = 0; i < count_endpoints (self) && rc == 0; i++)
        rc = bind_endpoint (
            self, i < config->endpoint_count ? config->endpoints[i] : config->local_endpoint,
            error);
    if (rc == -1)
        accept_stop (self);
    return rc;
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

/*  ---- a new key -------------------------------------------------------------------- */

static uint16_t own_port (int fd)
{
    struct sockaddr_in6 address = {0}; /* the port of IPv4 is at the same place */
    getsockname (fd, (struct sockaddr *)&address, &(socklen_t){sizeof address});
    return address.sin6_port;
}

bool accept_is_local (const link_t *self, int fd)
{
    size_t index = self->config->endpoint_count;
    return index < self->server.listeners.count &&
           own_port (fd) == own_port (self->server.listeners.items[index]);
}

/*  libzmq reports no end for the connections of a socket that is closed. */
static void end_all (link_t *self)
{
    for (peer_t *peer = self->peers; peer; peer = peer->next)
        peer_close_connection (self, peer, &peer->in);
    link_budget_forget_all (self->budget, &self->server.rounds);
    self->connections = 0;
    zmq_setsockopt (self->server.socket, ZMQ_LINGER, &(int){0}, sizeof (int));
    accept_stop (self);
    self->anonymous = link_anonymous_new ();
}

/*  A bound endpoint cannot change its key, so a new socket takes over the listeners. The ports stay
    open: no other program can get them, and no caller is refused and turns to a tunnel. */
int accept_renew (link_t *self, nexus_error_t *error)
{
    int listeners[ENDPOINTS_MAX + 1];
    if (!self->config->endpoint_count)
        return 0;
    accept_read_events (self);
    size_t count = self->server.listeners.count;
    for (size_t i = 0; i < count; i++) {
        /*  For a moment both sockets accept, and the slower one must not block its I/O thread. */
        fcntl (self->server.listeners.items[i], F_SETFL, O_NONBLOCK);
        listeners[i] = fcntl (self->server.listeners.items[i], F_DUPFD_CLOEXEC, 0);
    }
    end_all (self);
    int rc = open_server (self, error);
    for (size_t i = 0; i < count; i++) {
        if (rc == 0 && link_socket_bind (&self->server, self->bound[i], key_of_endpoint (self, i),
                                         listeners[i]) == -1)
            rc = nexus_error_set (error, NEXUS_UNAVAILABLE, "cannot listen on %s again: %s",
                                  self->bound[i], zmq_strerror (errno));
        if (rc == -1 && listeners[i] != -1)
            close (listeners[i]);
    }
    return rc;
}
