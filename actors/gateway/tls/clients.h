/*  clients - limits the connections of a server of the API

    A connection is anonymous until it has sent a valid token. An anonymous connection is closed 15
    s after it was accepted, whatever it sends. There may be 64 of them from each address, and 512
    in total. One more closes the oldest one; connections that have sent nothing are closed first.
    So a client with a token can connect even while others from the same address keep many
    connections open.

    Each group has its own epoll descriptor, so the TLS handshakes of many new connections do not
    delay the requests of authenticated ones.

    Each server (HTTPS, gRPC) has its own clients_t. Its limits together use at most a part of the
    files that the process may open.
*/
#pragma once

#include "actors/gateway/tls/tls_stream.h"
#include "runtime/metrics.h"

typedef enum { CLIENT_ANONYMOUS, CLIENT_AUTHENTICATED, CLIENT_GROUPS } client_group_t;

enum {
    CLIENTS_ANONYMOUS_MAX = 512,
    CLIENTS_PER_ADDRESS_MAX = 64, /* IPv6: for each /64 network */
    CLIENTS_AUTHENTICATED_MAX = 4096,
    CLIENTS_ADMIN_PART = 8, /* the last eighth of them is only for admins */
    CLIENTS_ANONYMOUS_MS = 15000,
    CLIENTS_READY_MAX = 64 /* served in one call */
};

/*  A connection. The server's struct for it begins with this one. */
typedef struct client {
    struct client *next, *prev;
    tls_stream_t stream;
    client_group_t group;
    uint32_t watched;    /* EPOLLIN ... */
    int64_t deadline_ns; /* closed at this time; does not change while it is anonymous */
    bool idle;           /* it waits for no answer */
    bool gone;           /* dropped: only clients_collect may use it */
    uint32_t sender;     /* its address as the limits count it: origin_hash */
    char peer[64];       /* "ADDRESS PORT" */
} client_t;

typedef struct {
    size_t client_size; /* of the server's struct for a connection */
    unsigned share;     /* 2: half of the files that the process may open */
    void (*begin) (void *owner,
                   client_t *client);            /* called when a client is accepted; may be NULL */
    void (*end) (void *owner, client_t *client); /* called when it is dropped; may be NULL */
    void *owner;
    metric_t *open; /* gauge: open connections */
    metric_t *cut;  /* counter: those that were closed because of a limit */
} clients_config_t;

typedef struct {
    client_t *first, *last; /* oldest first */
    size_t count, max;
    int epoll_fd;
} client_list_t;

typedef struct {
    client_list_t groups[CLIENT_GROUPS];
    client_t *dropped;
    clients_config_t config;
} clients_t;

/*  Returns -1 with errno if the process has no free descriptor. */
int clients_init (clients_t *self, const clients_config_t *config);
/*  Closes all connections. */
void clients_free (clients_t *self);

/*  Takes over a connection that was accepted at that time. It must be non-blocking. */
void clients_add (clients_t *self, int fd, int64_t accepted_ns);
/*  Accepts the connections that wait at the listening socket. Returns false if the process has
    no free descriptor for them; then try again later. */
bool clients_accept (clients_t *self, int listen_fd, int64_t now_ns);

/*  Fills in the clients of a group whose descriptors are ready. Returns their number. */
size_t clients_ready (clients_t *self, client_group_t group, client_t *ready[CLIENTS_READY_MAX]);
/*  Waits for EPOLLIN or EPOLLOUT; with 0, only for the end of the connection. */
void clients_watch (clients_t *self, client_t *client, uint32_t events);

/*  Moves a client that has sent a valid token to the authenticated group. Returns false if that
    group is full and has no idle connection. Others than admins cannot use all of it, so that they
    cannot lock out an admin. */
bool clients_authenticate (clients_t *self, client_t *client, bool admin);

/*  Closes a connection. The struct stays valid until clients_collect. */
void clients_drop (clients_t *self, client_t *client);
/*  Drops the clients whose deadline has passed. */
void clients_expire (clients_t *self, int64_t now_ns);
/*  Frees the dropped clients. Call it at the end of a callback. */
void clients_collect (clients_t *self);
