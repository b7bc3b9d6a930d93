/*  clients - limits the connections of a server of the API */
#include "actors/gateway/tls/clients.h"

#include "transport/origin.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

/*  The number of connections that are accepted at a time. It is below the limit for an address,
    so that each one can start TLS before others close it. */
enum { ACCEPTED_MAX = CLIENTS_PER_ADDRESS_MAX / 2 };

int clients_init (clients_t *self, const clients_config_t *config)
{
    struct rlimit files = {.rlim_cur = 1024};
    (void)getrlimit (RLIMIT_NOFILE, &files);
    rlim_t part = files.rlim_cur / config->share;
    size_t all = part < SIZE_MAX ? (size_t)part : SIZE_MAX;
    size_t anonymous = all / 4 < CLIENTS_ANONYMOUS_MAX ? all / 4 : CLIENTS_ANONYMOUS_MAX;
    size_t authenticated =
        all - anonymous < CLIENTS_AUTHENTICATED_MAX ? all - anonymous : CLIENTS_AUTHENTICATED_MAX;
    *self = (clients_t){.config = *config};
    self->groups[CLIENT_ANONYMOUS] = (client_list_t){.max = anonymous ? anonymous : 1,
                                                     .epoll_fd = epoll_create1 (EPOLL_CLOEXEC)};
    self->groups[CLIENT_AUTHENTICATED] = (client_list_t){.max = authenticated ? authenticated : 1,
                                                         .epoll_fd = epoll_create1 (EPOLL_CLOEXEC)};
    if (self->groups[CLIENT_ANONYMOUS].epoll_fd >= 0 &&
        self->groups[CLIENT_AUTHENTICATED].epoll_fd >= 0)
        return 0;
    int why = errno;
    clients_free (self);
    *self = (clients_t){0};
    errno = why;
    return -1;
}

void clients_free (clients_t *self)
{
    for (int group = 0; group < CLIENT_GROUPS; group++) {
        while (self->groups[group].first)
            clients_drop (self, self->groups[group].first);
        if (self->groups[group].epoll_fd >= 0)
            close (self->groups[group].epoll_fd);
    }
    clients_collect (self);
}

/*  ---- the groups --------------------------------------------------------------------- */

static void join (clients_t *self, client_t *client, client_group_t group)
{
    client_list_t *list = &self->groups[group];
    struct epoll_event event = {.events = client->watched, .data.ptr = client};
    client->group = group;
    client->next = NULL;
    client->prev = list->last;
    if (list->last)
        list->last->next = client;
    else
        list->first = client;
    list->last = client;
    list->count++;
    (void)epoll_ctl (list->epoll_fd, EPOLL_CTL_ADD, client->stream.fd, &event);
}

static void leave (clients_t *self, client_t *client)
{
    client_list_t *list = &self->groups[client->group];
    *(client->prev ? &client->prev->next : &list->first) = client->next;
    *(client->next ? &client->next->prev : &list->last) = client->prev;
    list->count--;
    (void)epoll_ctl (list->epoll_fd, EPOLL_CTL_DEL, client->stream.fd, NULL);
}

void clients_drop (clients_t *self, client_t *client)
{
    if (client->gone)
        return;
    leave (self, client);
    client->gone = true;
    client->next = self->dropped;
    self->dropped = client;
    metric_add (self->config.open, -1);
    if (self->config.end)
        self->config.end (self->config.owner, client);
    tls_stream_free (&client->stream);
}

void clients_collect (clients_t *self)
{
    while (self->dropped) {
        client_t *client = self->dropped;
        self->dropped = client->next;
        free (client);
    }
}

/*  Drops the connection with a reset. After a clean close, the kernel would keep its state for a
    minute. */
static void cut (clients_t *self, client_t *client)
{
    const struct linger at_once = {1, 0};
    (void)setsockopt (client->stream.fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof (at_once));
    metric_add (self->config.cut, 1);
    clients_drop (self, client);
}

void clients_expire (clients_t *self, int64_t now_ns)
{
    for (int group = 0; group < CLIENT_GROUPS; group++)
        for (client_t *client = self->groups[group].first, *next; client; client = next) {
            next = client->next;
            if (now_ns > client->deadline_ns)
                cut (self, client);
        }
}

bool clients_authenticate (clients_t *self, client_t *client, bool admin)
{
    client_list_t *group = &self->groups[CLIENT_AUTHENTICATED];
    size_t max = admin ? group->max : group->max - group->max / CLIENTS_ADMIN_PART;
    if (client->group == CLIENT_AUTHENTICATED)
        return true;
    client_t *idle = group->count < max ? NULL : group->first;
    while (idle && !idle->idle)
        idle = idle->next;
    if (idle)
        cut (self, idle);
    if (group->count >= max)
        return false;
    leave (self, client);
    join (self, client, CLIENT_AUTHENTICATED);
    return true;
}

/*  ---- accepting -------------------------------------------------------------------------- */

static void describe (client_t *client)
{
    char host[ORIGIN_TEXT_MAX];
    origin_t origin = {.wire = -1};
    bool known = origin_of (client->stream.fd, &origin);
    client->sender = origin_hash (&origin);
    snprintf (client->peer, sizeof (client->peer), "%.45s %u",
              known ? origin_host (&origin, host) : "?", origin.port);
}

/*  Finds the anonymous client to close when a new one connects: the oldest one that has sent
    nothing, or else the oldest one. If added is not NULL, only clients with its address count. */
static client_t *find_oldest (const clients_t *self, const client_t *added, size_t *ret_count)
{
    client_t *oldest = NULL, *silent = NULL;
    *ret_count = 0;
    for (client_t *client = self->groups[CLIENT_ANONYMOUS].last; client; client = client->prev) {
        if (added && client->sender != added->sender)
            continue;
        oldest = client;
        silent = client->stream.session ? silent : client;
        (*ret_count)++;
    }
    return silent ? silent : oldest;
}

static void make_room (clients_t *self, const client_t *added)
{
    const client_list_t *anonymous = &self->groups[CLIENT_ANONYMOUS];
    size_t count;
    client_t *oldest = find_oldest (self, added, &count);
    bool full = count >= CLIENTS_PER_ADDRESS_MAX || count >= anonymous->max / 2;
    if (!full && anonymous->count >= anonymous->max) {
        oldest = find_oldest (self, NULL, &count);
        full = true;
    }
    if (full && oldest)
        cut (self, oldest);
}

/*  Makes the kernel close the connection of a client that has not answered for a minute. Otherwise
    a client that follows a stream and has failed would use a connection forever. */
static void watch_peer (int fd)
{
    enum { ALL = 4 };
    static const int options[ALL][2] = {
        {TCP_KEEPIDLE, 20}, {TCP_KEEPINTVL, 10}, {TCP_KEEPCNT, 4}, {TCP_USER_TIMEOUT, 60000}};
    const int yes = 1;
    (void)setsockopt (fd, SOL_SOCKET, SO_KEEPALIVE, &yes, sizeof (yes));
    for (size_t i = 0; i < ALL; i++)
        (void)setsockopt (fd, IPPROTO_TCP, options[i][0], &options[i][1], sizeof (int));
}

void clients_add (clients_t *self, int fd, int64_t accepted_ns)
{
    const int yes = 1;
    client_t *client = calloc (1, self->config.client_size);
    if (!client) {
        close (fd);
        return;
    }
    (void)setsockopt (fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof (yes));
    watch_peer (fd);
    client->stream.fd = fd;
    describe (client);
    make_room (self, client);
    client->watched = EPOLLIN;
    client->deadline_ns = accepted_ns + (int64_t)CLIENTS_ANONYMOUS_MS * 1000000;
    metric_add (self->config.open, 1);
    join (self, client, CLIENT_ANONYMOUS);
    if (self->config.begin)
        self->config.begin (self->config.owner, client);
}

bool clients_accept (clients_t *self, int listen_fd, int64_t now_ns)
{
    for (int i = 0; i < ACCEPTED_MAX; i++) {
        int fd = accept4 (listen_fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd >= 0) {
            clients_add (self, fd, now_ns);
            continue;
        }
        if (errno == EAGAIN)
            return true;
        if (errno != EMFILE && errno != ENFILE && errno != ENOBUFS && errno != ENOMEM)
            continue; /* the client has closed it already */
        if (i) /* the kernel returns this error also if no connection waits, so poll decides */
            return true;
        if (!self->groups[CLIENT_ANONYMOUS].first)
            return false;
        cut (self, self->groups[CLIENT_ANONYMOUS].first);
    }
    return true;
}

/*  ---- events ----------------------------------------------------------------------------- */

size_t clients_ready (clients_t *self, client_group_t group, client_t *ready[CLIENTS_READY_MAX])
{
    struct epoll_event events[CLIENTS_READY_MAX];
    int count = epoll_wait (self->groups[group].epoll_fd, events, CLIENTS_READY_MAX, 0);
    size_t kept = 0;
    for (int i = 0; i < count; i++) {
        client_t *client = events[i].data.ptr;
        if (client->watched) /* otherwise it is the end of the connection */
            ready[kept++] = client;
        else
            clients_drop (self, client);
    }
    return kept;
}

void clients_watch (clients_t *self, client_t *client, uint32_t events)
{
    struct epoll_event event = {.events = events, .data.ptr = client};
    if (client->watched == events)
        return;
    client->watched = events;
    (void)epoll_ctl (self->groups[client->group].epoll_fd, EPOLL_CTL_MOD, client->stream.fd,
                     &event);
}
