/*  tunnel - lets a browser on this machine reach the masters without their certificates */
#include "cli/common/tunnel.h"

#include "actors/protocol/messages/api_token.h"
#include "cli/client/master_socket.h"

#include <arpa/inet.h>
#include <curl/curl.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <unistd.h>

enum { CONNECT_MS = 3000, BLOCK_SIZE = 16384, PAUSE_MS = 100, HEAD_MS = 15000 };

typedef struct {
    tunnel_t *tunnel;
    int browser;
    master_socket_t master;
} connection_t;

static bool has_certificate (const tunnel_t *self)
{
    return !*self->access->token && *self->access->identity.certificate;
}

static void choose_token (tunnel_t *self)
{
    unsigned char secret[16];
    char hex[2 * sizeof (secret) + 1];
    snprintf (self->token, sizeof (self->token), "%s", self->access->token);
    if (!has_certificate (self))
        return;
    randombytes_buf (secret, sizeof (secret));
    snprintf (self->token, sizeof (self->token), API_TOKEN_CERTIFICATE "-%s",
              sodium_bin2hex (hex, sizeof (hex), secret, sizeof (secret)));
}

int tunnel_listen (uint16_t *port, nexus_error_t *error)
{
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons (*port), .sin_addr = {htonl (INADDR_LOOPBACK)}};
    socklen_t size = sizeof (address);
    const int yes = 1, fd = socket (AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd >= 0 && !setsockopt (fd, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof (yes)) &&
        !bind (fd, (struct sockaddr *)&address, size) && !listen (fd, SOMAXCONN) &&
        !getsockname (fd, (struct sockaddr *)&address, &size)) {
        *port = ntohs (address.sin_port);
        return fd;
    }
    nexus_error_set (error, errno == EADDRINUSE ? NEXUS_EXISTS : NEXUS_IO,
                     "cannot listen on 127.0.0.1 port %u: %s; choose another --port", *port,
                     strerror (errno));
    if (fd >= 0)
        close (fd);
    return -1;
}

int tunnel_open (tunnel_t *self, const cluster_access_t *access, uint16_t port,
                 nexus_error_t *error)
{
    *self = (tunnel_t){.access = access, .port = port};
    self->fd = tunnel_listen (&self->port, error);
    choose_token (self);
    return self->fd < 0 ? -1 : 0;
}

/*  ---- one connection ------------------------------------------------------------------ */

/*  Connects to the master that answered last, or else to the next one that answers. */
static bool connect_to_any (connection_t *self)
{
    tunnel_t *tunnel = self->tunnel;
    const cluster_access_t *access = tunnel->access;
    name_address_t addresses[NAME_ADDRESSES_MAX] = {{""}};
    bool single = access->endpoint_count == 1; /* it may stand for all masters */
    size_t count =
        single ? name_addresses_find (access->endpoints[0], addresses) : access->endpoint_count;
    size_t first = tunnel->endpoint;
    for (size_t i = 0; i < count; i++) {
        size_t endpoint = (first + i) % count;
        if (!master_socket_open (&self->master, access, access->endpoints[single ? 0 : endpoint],
                                 &addresses[single ? endpoint : 0], CONNECT_MS)) {
            tunnel->endpoint = endpoint;
            return true;
        }
    }
    return false;
}

static bool send_to_browser (const connection_t *self, const char *data, size_t size)
{
    while (size) {
        ssize_t sent = send (self->browser, data, size, MSG_NOSIGNAL);
        if (sent < 0)
            return false;
        data += sent;
        size -= (size_t)sent;
    }
    return true;
}

/*  Passes on what the browser has sent. Returns false at the end of the connection. */
static bool copy_request (connection_t *self)
{
    char block[BLOCK_SIZE];
    ssize_t size = recv (self->browser, block, sizeof (block), MSG_DONTWAIT);
    return size < 0 ? errno == EAGAIN : size && master_socket_send (&self->master, block, (size_t)size);
}

/*  Passes on what the master has sent. Reads until nothing is left: poll does not see what the TLS
    library has already received. */
static bool copy_response (connection_t *self)
{
    char block[BLOCK_SIZE];
    size_t size = 0;
    CURLcode code;
    while ((code = curl_easy_recv (self->master.curl, block, sizeof (block), &size)) == CURLE_OK)
        if (!size || !send_to_browser (self, block, size))
            return false;
    return code == CURLE_AGAIN;
}

/*  Reads until the head of the first request is complete. Returns the number of bytes, or 0. */
static size_t read_head (const connection_t *self, char head[BLOCK_SIZE + 1])
{
    struct pollfd ready = {self->browser, POLLIN, 0};
    for (size_t size = 0; size < BLOCK_SIZE && poll (&ready, 1, HEAD_MS) > 0;) {
        ssize_t got = recv (self->browser, head + size, BLOCK_SIZE - size, 0);
        if (got <= 0)
            break;
        size += (size_t)got;
        head[size] = 0;
        if (strstr (head, "\r\n\r\n"))
            return size;
    }
    return 0;
}

static bool has_token (const char *head, const char *token)
{
    static const char name[] = "\r\nAuthorization: Bearer ";
    const char *found = strcasestr (head, name), *value = found ? found + strlen (name) : "";
    size_t size = strlen (token);
    return strcspn (value, "\r") == size && sodium_memcmp (value, token, size) == 0;
}

/*  The browser loads the page without the token. That connection ends after one response, because
    it could not serve the page's requests. */
static bool begin_with_certificate (connection_t *self)
{
    static const char closes[] = "Connection: close\r\n";
    char head[BLOCK_SIZE + 1];
    size_t size = read_head (self, head);
    if (!size)
        return false;
    size_t line = (size_t)(strstr (head, "\r\n") - head) + 2;
    self->master.shows_certificate = has_token (head, self->tunnel->token);
    return connect_to_any (self) && master_socket_send (&self->master, head, line) &&
           (self->master.shows_certificate ||
            master_socket_send (&self->master, closes, strlen (closes))) &&
           master_socket_send (&self->master, head + line, size - line);
}

static void *serve_connection (void *context)
{
    connection_t *self = context;
    if (has_certificate (self->tunnel) ? begin_with_certificate (self) : connect_to_any (self)) {
        struct pollfd ready[] = {{self->browser, POLLIN, 0}, {self->master.fd, POLLIN, 0}};
        while (copy_request (self) && copy_response (self))
            poll (ready, 2, -1);
    }
    curl_easy_cleanup (self->master.curl);
    close (self->browser);
    self->tunnel->open--;
    free (self);
    return NULL;
}

/*  ---- all of them ------------------------------------------------------------------------ */

static void start_connection (tunnel_t *self, int browser)
{
    const int yes = 1;
    pthread_t thread;
    connection_t *connection =
        self->open < TUNNEL_CONNECTIONS_MAX ? calloc (1, sizeof (*connection)) : NULL;
    setsockopt (browser, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof (yes));
    if (connection) {
        *connection = (connection_t){.tunnel = self, .browser = browser};
        self->open++;
        if (pthread_create (&thread, NULL, serve_connection, connection) == 0) {
            pthread_detach (thread);
            return;
        }
        self->open--;
    }
    free (connection);
    close (browser);
}

int tunnel_run (tunnel_t *self, nexus_error_t *error)
{
    for (;;) {
        int browser = accept4 (self->fd, NULL, NULL, SOCK_CLOEXEC);
        if (browser >= 0)
            start_connection (self, browser);
        else if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM)
            poll (NULL, 0, PAUSE_MS);
        else if (errno != EINTR && errno != ECONNABORTED)
            return nexus_error_set (error, NEXUS_IO, "cannot accept connections: %s",
                                    strerror (errno));
    }
}
