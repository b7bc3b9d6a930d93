/*  tls_stream - the TLS connection of a client, without waiting */
#include "actors/gateway/tls/tls_stream.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

void tls_stream_free (tls_stream_t *self)
{
    if (self->session)
        gnutls_deinit (self->session);
    if (self->fd >= 0)
        close (self->fd);
    *self = (tls_stream_t){.fd = -1};
}

static bool is_brief (ssize_t result)
{
    return result == GNUTLS_E_INTERRUPTED || result == GNUTLS_E_WARNING_ALERT_RECEIVED;
}

/*  Translates a result of GnuTLS. A request to renegotiate ends the connection, because it would
    cost the server more than the client. */
static tls_next_t next_of (const tls_stream_t *self, ssize_t result)
{
    if (result > 0)
        return TLS_DONE;
    if (result == GNUTLS_E_AGAIN)
        return gnutls_record_get_direction (self->session) ? TLS_WRITES : TLS_READS;
    return TLS_OVER;
}

static tls_next_t begin (tls_stream_t *self, const tls_identity_t *identity, const char *protocol)
{
    char byte;
    ssize_t got = recv (self->fd, &byte, 1, MSG_PEEK);
    if (got <= 0)
        return got < 0 && (errno == EAGAIN || errno == EINTR) ? TLS_READS : TLS_OVER;
    self->session = tls_identity_accept (identity, self->fd, protocol);
    return self->session ? TLS_DONE : TLS_OVER;
}

tls_next_t tls_stream_handshake (tls_stream_t *self, const tls_identity_t *identity,
                                 const char *protocol)
{
    tls_next_t next = self->session ? TLS_DONE : begin (self, identity, protocol);
    if (next != TLS_DONE)
        return next;
    int rc;
    do
        rc = gnutls_handshake (self->session);
    while (is_brief (rc));
    if (rc == GNUTLS_E_SUCCESS)
        return TLS_DONE;
    next = next_of (self, rc);
    if (next == TLS_OVER)
        (void)gnutls_alert_send_appropriate (self->session,
                                             rc); /* sends the reason to the client */
    return next;
}

tls_next_t tls_stream_receive (tls_stream_t *self, void *data, size_t size, size_t *ret_size)
{
    ssize_t got;
    do
        got = gnutls_record_recv (self->session, data, size);
    while (is_brief (got));
    *ret_size = got > 0 ? (size_t)got : 0;
    return next_of (self, got);
}

tls_next_t tls_stream_send (tls_stream_t *self, const void *data, size_t size, size_t *ret_size)
{
    ssize_t sent;
    do
        sent = gnutls_record_send (self->session, data, size);
    while (is_brief (sent));
    *ret_size = sent > 0 ? (size_t)sent : 0;
    return next_of (self, sent);
}

void tls_stream_cork (const tls_stream_t *self, bool corked)
{
    const int value = corked;
    (void)setsockopt (self->fd, IPPROTO_TCP, TCP_CORK, &value, sizeof (value));
}

void tls_stream_end (tls_stream_t *self)
{
    (void)gnutls_bye (self->session, GNUTLS_SHUT_WR);
    (void)shutdown (self->fd, SHUT_WR);
}
