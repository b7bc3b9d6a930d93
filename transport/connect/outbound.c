#include "transport/connect/outbound.h"

#include "nexus_version.h"
#include "runtime/clock.h"
#include "runtime/memory.h"
#include "transport/connect/proxy.h"
#include "transport/connect/websocket.h"

#include <ctype.h>
#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

enum { STAGGER_NS = 250 * 1000 * 1000 };

static int fail_with (nexus_code_t code, const char *reason, nexus_error_t *error)
{
    return nexus_error_set (error, code, "%c%s", tolower ((unsigned char)*reason), reason + 1);
}

static int fail_with_errno (int code, nexus_error_t *error)
{
    char text[128];
    return fail_with (code == ETIMEDOUT ? NEXUS_DEADLINE : NEXUS_UNAVAILABLE,
                      strerror_r (code, text, sizeof text), error);
}

/*  Polls until a time, or fails at the deadline. fds has room for one more than count. */
static int poll_until (const outbound_t *self, struct pollfd *fds, size_t count, int64_t until_ns,
                       nexus_error_t *error)
{
    int64_t now = clock_now_ns ();
    if (now >= self->deadline_ns)
        return fail_with_errno (ETIMEDOUT, error);
    int64_t left = (until_ns < self->deadline_ns ? until_ns : self->deadline_ns) - now;
    struct timespec timeout = {0, 0};
    if (left > 0)
        timeout = (struct timespec){left / 1000000000, left % 1000000000};
    fds[count] = (struct pollfd){.fd = self->cancel ? *self->cancel : -1, .events = POLLIN};
    for (size_t i = 0; i < count; i++)
        fds[i].revents = 0;
    if (ppoll (fds, count + 1, &timeout, NULL) < 0 && errno != EINTR)
        return fail_with_errno (errno, error);
    return fds[count].revents ? nexus_error_set (error, NEXUS_CANCELLED, "cancelled") : 0;
}

static int await_socket (const outbound_t *self, int fd, short events, nexus_error_t *error)
{
    struct pollfd fds[2] = {{.fd = fd, .events = events}};
    while (!fds[0].revents)
        if (poll_until (self, fds, 1, INT64_MAX, error))
            return -1;
    return 0;
}

/*  ---- names ------------------------------------------------------------- */

/*  Returns the first address from at on that has, or does not have, this family. */
static const struct addrinfo *find_family (const struct addrinfo *at, int family, bool same)
{
    while (at && (at->ai_family == family) != same)
        at = at->ai_next;
    return at;
}

/*  IPv6 and IPv4 take turns, so that a broken family costs only 250 ms. */
static outbound_addresses_t look_up (const host_port_t *server, int flags)
{
    outbound_addresses_t found = {.count = 0};
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = flags | AI_NUMERICSERV}, *list;
    char port[8];
    (void)snprintf (port, sizeof port, "%u", server->port);
    found.failure = getaddrinfo (server->host, port, &hints, &list);
    if (found.failure)
        return found;
    const struct addrinfo *next[2] = {list, find_family (list, list->ai_family, false)};
    for (size_t i = 0; (next[0] || next[1]) && found.count < OUTBOUND_ADDRESSES_MAX; i = 1 - i)
        if (next[i]) {
            memcpy (&found.items[found.count++], next[i]->ai_addr, next[i]->ai_addrlen);
            next[i] = find_family (next[i]->ai_next, list->ai_family, i == 0);
        }
    freeaddrinfo (list);
    return found;
}

typedef struct {
    host_port_t server;
    int answer_fd;
} lookup_t;

static void *run_lookup (void *argument)
{
    lookup_t *lookup = argument;
    outbound_addresses_t found = look_up (&lookup->server, 0);
    (void)send (lookup->answer_fd, &found, sizeof found, MSG_NOSIGNAL);
    close (lookup->answer_fd);
    free (lookup);
    return NULL;
}

/*  Nothing interrupts getaddrinfo. So it runs on a thread that shares only a socket with the caller,
    and may outlive it. */
static int ask_resolver (const outbound_t *self, const host_port_t *server,
                         outbound_addresses_t *ret_found, nexus_error_t *error)
{
    int ends[2];
    if (socketpair (AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends))
        return fail_with_errno (errno, error);
    lookup_t *lookup = memory_new (sizeof *lookup);
    *lookup = (lookup_t){*server, ends[1]};
    pthread_t thread;
    int rc = pthread_create (&thread, NULL, run_lookup, lookup);
    if (rc) {
        free (lookup);
        close (ends[1]);
        rc = fail_with_errno (rc, error);
    } else {
        pthread_detach (thread);
        rc = await_socket (self, ends[0], POLLIN, error);
    }
    if (!rc && recv (ends[0], ret_found, sizeof *ret_found, 0) != sizeof *ret_found)
        rc = fail_with_errno (EIO, error);
    close (ends[0]);
    return rc;
}

int outbound_resolve (const outbound_t *self, const host_port_t *server,
                      outbound_addresses_t *ret_addresses, nexus_error_t *error)
{
    outbound_addresses_t found = look_up (server, AI_NUMERICHOST);
    nexus_error_t why;
    if (found.failure && ask_resolver (self, server, &found, &why))
        return nexus_error_set (error, why.code, "cannot resolve %s: %s", server->host,
                                why.code == NEXUS_DEADLINE ? "the name server does not answer"
                                                           : why.text);
    if (found.failure) {
        fail_with (NEXUS_NOT_FOUND, gai_strerror (found.failure), error);
        return nexus_error_prefix (error, "cannot resolve %s: ", server->host);
    }
    *ret_addresses = found;
    return 0;
}

/*  ---- TCP --------------------------------------------------------------- */

/*  Returns a descriptor that is connecting, or -1 with errno. */
static int start_connect (const outbound_t *self, const struct sockaddr_storage *address)
{
    const int yes = 1;
    const int segment = self->tiny_segments ? OUTBOUND_TINY_SEGMENT : OUTBOUND_SMALL_SEGMENT;
    int fd = socket (address->ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -1;
    (void)setsockopt (fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
    if (self->small_segments) /* before connect, so that it limits the peer's segments too */
        (void)setsockopt (fd, IPPROTO_TCP, TCP_MAXSEG, &segment, sizeof segment);
    if (connect (fd, (const struct sockaddr *)address, sizeof *address) == 0 ||
        errno == EINPROGRESS)
        return fd;
    int code = errno;
    close (fd);
    errno = code;
    return -1;
}

typedef struct {
    struct pollfd fds[OUTBOUND_ADDRESSES_MAX + 1];
    size_t started, open;
    int64_t next_ns; /* when the next address starts */
    int reason;      /* an errno */
} race_t;

static void note_failure (race_t *race, int code)
{
    /*  That this machine lacks one family says less than a failure in the other. */
    if (!race->reason || (code != ENETUNREACH && code != EAFNOSUPPORT && code != EADDRNOTAVAIL))
        race->reason = code;
    race->next_ns = 0;
}

/*  Takes a connected descriptor out of the race, or returns -1. Closes those that have failed. */
static int take_winner (race_t *race)
{
    for (size_t i = 0; i < race->started; i++) {
        int fd = race->fds[i].fd, code = 0;
        if (!race->fds[i].revents)
            continue;
        race->fds[i] = (struct pollfd){.fd = -1};
        race->open--;
        if (getsockopt (fd, SOL_SOCKET, SO_ERROR, &code, &(socklen_t){sizeof code}) == 0 && !code)
            return fd;
        note_failure (race, code ? code : errno);
        close (fd);
    }
    return -1;
}

static int connect_to (const outbound_t *self, const host_port_t *server, nexus_error_t *error)
{
    outbound_addresses_t addresses = {.count = 0};
    if (outbound_resolve (self, server, &addresses, error))
        return -1;
    race_t race = {.started = 0};
    int winner = -1, rc = 0;
    while (winner < 0 && !rc) {
        bool more = race.started < addresses.count;
        if (more && clock_now_ns () >= race.next_ns) {
            int fd = start_connect (self, &addresses.items[race.started]);
            race.fds[race.started++] = (struct pollfd){.fd = fd, .events = POLLOUT};
            if (fd < 0)
                note_failure (&race, errno);
            else {
                race.open++;
                race.next_ns = clock_now_ns () + STAGGER_NS;
            }
        } else if (!more && !race.open)
            rc = fail_with_errno (race.reason, error);
        else {
            rc = poll_until (self, race.fds, race.started, more ? race.next_ns : INT64_MAX, error);
            winner = rc ? -1 : take_winner (&race);
        }
    }
    for (size_t i = 0; i < race.started; i++)
        if (race.fds[i].fd >= 0)
            close (race.fds[i].fd);
    return winner;
}

/*  ---- TLS and HTTP ------------------------------------------------------ */

/*  Returns 0 if the call of GnuTLS with this result should be repeated now. */
static int await_tls (const outbound_t *self, int fd, gnutls_session_t tls, int result,
                      nexus_error_t *error)
{
    if (result == 0 || result == GNUTLS_E_PREMATURE_TERMINATION)
        return nexus_error_set (error, NEXUS_UNAVAILABLE, "the connection was closed");
    if (result == GNUTLS_E_PULL_ERROR || result == GNUTLS_E_PUSH_ERROR)
        return fail_with_errno (errno ? errno : ECONNRESET, error);
    if (result == GNUTLS_E_FATAL_ALERT_RECEIVED)
        return nexus_error_set (error, NEXUS_UNAVAILABLE, "the server sent the alert \"%s\"",
                                gnutls_alert_get_name (gnutls_alert_get (tls)));
    if (result != GNUTLS_E_AGAIN && result != GNUTLS_E_INTERRUPTED &&
        result != GNUTLS_E_WARNING_ALERT_RECEIVED)
        return fail_with (NEXUS_UNAVAILABLE, gnutls_strerror (result), error);
    if (gnutls_record_check_pending (tls))
        return 0;
    return await_socket (self, fd, gnutls_record_get_direction (tls) ? POLLOUT : POLLIN, error);
}

/*  All sessions share these, which are empty and never freed. */
static gnutls_certificate_credentials_t credentials;

static void allocate_credentials (void)
{
    if (gnutls_certificate_allocate_credentials (&credentials) < 0)
        credentials = NULL;
}

gnutls_session_t outbound_start_tls (const outbound_t *self, int fd, nexus_error_t *error)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    static unsigned char http[] = "http/1.1";
    const char *host = self->server.host;
    uint8_t address[16];
    gnutls_session_t tls;
    pthread_once (&once, allocate_credentials);
    if (!credentials ||
        gnutls_init (&tls, GNUTLS_CLIENT | GNUTLS_NONBLOCK | GNUTLS_NO_SIGNAL) < 0) {
        nexus_error_set (error, NEXUS_EXHAUSTED, "GnuTLS has no memory");
        return NULL;
    }
    (void)gnutls_set_default_priority (tls);
    (void)gnutls_credentials_set (tls, GNUTLS_CRD_CERTIFICATE, credentials);
    (void)gnutls_alpn_set_protocols (tls, &(gnutls_datum_t){http, sizeof http - 1}, 1, 0);
    size_t length = strlen (host);
    if (length && !host_port_address (host, address)) /* RFC 6066: a name, without a final dot */
        (void)gnutls_server_name_set (tls, GNUTLS_NAME_DNS, host,
                                      length - (host[length - 1] == '.'));
    gnutls_transport_set_int (tls, fd);
    int result;
    while ((result = gnutls_handshake (tls)) < 0)
        if (await_tls (self, fd, tls, result, error)) {
            nexus_error_prefix (error, "the TLS handshake failed: ");
            gnutls_deinit (tls);
            return NULL;
        }
    return tls;
}

/*  Sends (POLLOUT) or receives (POLLIN) at least one byte. Returns how many, or -1. */
static ssize_t transfer_some (const outbound_t *self, int fd, gnutls_session_t tls, short direction,
                              void *data, size_t size, nexus_error_t *error)
{
    for (;;) {
        ssize_t done;
        if (tls)
            done = direction == POLLOUT ? gnutls_record_send (tls, data, size)
                                        : gnutls_record_recv (tls, data, size);
        else
            done = direction == POLLOUT ? send (fd, data, size, MSG_NOSIGNAL)
                                        : recv (fd, data, size, 0);
        if (done > 0)
            return done;
        if (!tls && done < 0 && errno != EAGAIN && errno != EINTR)
            return fail_with_errno (errno, error);
        if (tls || !done ? await_tls (self, fd, tls, (int)done, error)
                         : await_socket (self, fd, direction, error))
            return -1;
    }
}

int outbound_transfer (const outbound_t *self, int fd, gnutls_session_t tls, short direction,
                       void *data, size_t size, nexus_error_t *error)
{
    for (size_t at = 0; at < size;) {
        ssize_t done =
            transfer_some (self, fd, tls, direction, (char *)data + at, size - at, error);
        if (done < 0)
            return -1;
        at += (size_t)done;
    }
    return 0;
}

int outbound_ask (const outbound_t *self, int fd, gnutls_session_t tls, const char *request,
                  response_head_t *ret_head, nexus_error_t *error)
{
    *ret_head = (response_head_t){.size = 0};
    if (outbound_transfer (self, fd, tls, POLLOUT, (char *)request, strlen (request), error))
        return -1;
    response_state_t state = RESPONSE_INCOMPLETE;
    for (char byte = 0; state == RESPONSE_INCOMPLETE; state = response_head_add (ret_head, byte))
        if (transfer_some (self, fd, tls, POLLIN, &byte, 1, error) < 0)
            return -1;
    return state == RESPONSE_COMPLETE
               ? 0
               : nexus_error_set (error, NEXUS_UNAVAILABLE, "the answer is not HTTP");
}

int outbound_upgrade (const outbound_t *self, int fd, gnutls_session_t tls, bool padded,
                      response_head_t *ret_head, nexus_error_t *error)
{
    char key[WEBSOCKET_KEY_SIZE], expected[WEBSOCKET_ACCEPT_SIZE] = "?", accept[64];
    char server[HOST_PORT_TEXT_SIZE], request[640 + WEBSOCKET_PADDING_MAX];
    uint8_t nonce[16];
    randombytes_buf (nonce, sizeof nonce);
    sodium_bin2base64 (key, sizeof key, nonce, sizeof nonce, sodium_base64_VARIANT_ORIGINAL);
    websocket_accept (key, expected);
    (void)snprintf (request, sizeof request,
                    "GET " WEBSOCKET_PATH " HTTP/1.1\r\nHost: %s\r\n"
                    "User-Agent: nexus/" NEXUS_VERSION "\r\n"
                    "Connection: Upgrade\r\nUpgrade: websocket\r\n"
                    "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: %s\r\n%s%.*d%s\r\n",
                    host_port_text (self->server.host, self->server.port, server), key,
                    padded ? WEBSOCKET_PADDING_HEADER ": " : "", padded ? WEBSOCKET_PADDING_MAX : 0,
                    0, padded ? "\r\n" : "");
    if (outbound_ask (self, fd, tls, request, ret_head, error))
        return nexus_error_prefix (error, "the request for a WebSocket failed: ");
    if (ret_head->status != 101)
        return nexus_error_set (error, NEXUS_UNAVAILABLE,
                                "the request for a WebSocket was answered with %u %s",
                                ret_head->status, ret_head->reason);
    response_head_header (ret_head, "Sec-WebSocket-Accept", accept, sizeof accept);
    if (strcmp (accept, expected) != 0)
        return nexus_error_set (error, NEXUS_UNAVAILABLE,
                                "the request for a WebSocket got a wrong Sec-WebSocket-Accept");
    return 0;
}

/*  ---- the proxy --------------------------------------------------------- */

static int ask_proxy (const outbound_t *self, int fd, const proxy_t *proxy, const char *name,
                      nexus_error_t *error)
{
    char server[HOST_PORT_TEXT_SIZE], request[4096], secret[2 * sizeof proxy->credentials];
    response_head_t head;
    bool logs_in = *proxy->credentials;
    host_port_text (self->server.host, self->server.port, server);
    sodium_bin2base64 (secret, sizeof secret, (const uint8_t *)proxy->credentials,
                       strlen (proxy->credentials), sodium_base64_VARIANT_ORIGINAL);
    (void)snprintf (request, sizeof request,
                    "CONNECT %s HTTP/1.1\r\nHost: %s\r\nUser-Agent: nexus/" NEXUS_VERSION
                    "\r\n%s%s%s\r\n",
                    server, server, logs_in ? "Proxy-Authorization: Basic " : "", secret,
                    logs_in ? "\r\n" : "");
    if (outbound_ask (self, fd, NULL, request, &head, error))
        return nexus_error_prefix (error, "the proxy at %s did not connect to %s: ", name, server);
    if (head.status / 100 == 2)
        return 0;
    if (head.status != 407 && head.status != 401) /* tinyproxy says 401 to a wrong password */
        return nexus_error_set (error, head.status == 403 ? NEXUS_DENIED : NEXUS_UNAVAILABLE,
                                "the proxy at %s answered %u %s", name, head.status, head.reason);
    return nexus_error_set (error, NEXUS_DENIED,
                            logs_in
                                ? "the proxy at %s answered %u %s: check the user and the password "
                                  "in %s (nodes know only Basic authentication)"
                                : "the proxy at %s answered %u %s: set %s to "
                                  "http://USER:PASSWORD@HOST:PORT",
                            name, head.status, head.reason, proxy->variable);
}

int outbound_connect (const outbound_t *self, nexus_error_t *error)
{
    proxy_t proxy;
    char name[HOST_PORT_TEXT_SIZE];
    if (self->direct || !proxy_find (self->server.host, self->server.port, &proxy))
        return connect_to (self, &self->server, error);
    if (!*proxy.server.host || strcmp (proxy.scheme, "http") != 0)
        return nexus_error_set (error, NEXUS_INVALID,
                                "nodes cannot use the proxy in %s: it must be "
                                "http://[USER:PASSWORD@]HOST:PORT",
                                proxy.variable);
    host_port_text (proxy.server.host, proxy.server.port, name);
    int fd = connect_to (self, &proxy.server, error);
    if (fd < 0)
        return nexus_error_prefix (error, "cannot reach the proxy at %s (%s): ", name,
                                   proxy.variable);
    if (ask_proxy (self, fd, &proxy, name, error) == 0)
        return fd;
    close (fd);
    return -1;
}
