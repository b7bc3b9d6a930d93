/*  connection - a connection of the HTTPS API: TLS, a request at a time, its response */
#include "actors/gateway/http/connection.h"

#include <errno.h>
#include <inttypes.h>
#include <string.h>
#include <sys/socket.h>

enum {
    THROWN_BYTES_MAX = 8 << 20 /* input to discard after the last response */
};

enum {
    SHAKES_HANDS,
    READS_HEAD,
    READS_BODY,
    IS_ASKED, /* the owner must answer */
    SENDS,
    LINGERS /* discards input, because a reset could destroy the last response */
};

/*  Internal: continue with the next state. */
enum { GOES_ON = HTTP_OVER + 1 };

void http_connection_init (http_connection_t *self, tls_stream_t *stream, size_t body_max)
{
    *self = (http_connection_t){.stream = stream, .body = {.limit = body_max}};
}

static void release_answer (http_connection_t *self)
{
    if (self->answer.release)
        self->answer.release (self->answer.owner);
    self->answer = (http_answer_t){0};
}

void http_connection_free (http_connection_t *self)
{
    release_answer (self);
    buffer_free (&self->in);
    buffer_free (&self->body);
    buffer_free (&self->out);
}

static int next_of (tls_next_t next)
{
    static const int all[] = {[TLS_DONE] = GOES_ON,
                              [TLS_READS] = HTTP_READS,
                              [TLS_WRITES] = HTTP_WRITES,
                              [TLS_OVER] = HTTP_OVER};
    return all[next];
}

static int shake_hands (http_connection_t *self, const tls_identity_t *identity)
{
    tls_next_t next = tls_stream_handshake (self->stream, identity, NULL);
    if (next == TLS_DONE)
        self->state = READS_HEAD;
    return next_of (next);
}

/*  ---- reading ----------------------------------------------------------------------- */

static int receive (http_connection_t *self)
{
    uint8_t record[TLS_RECORD_BYTES_MAX];
    size_t got;
    tls_next_t next = tls_stream_receive (self->stream, record, sizeof (record), &got);
    buffer_append (&self->in, record, got);
    if (!self->in.size) /* an idle connection needs no memory */
        buffer_free (&self->in);
    return self->in.failed ? (int)HTTP_OVER : next_of (next);
}

static int break_off (http_connection_t *self, const char *fault)
{
    self->fault = fault;
    self->state = IS_ASKED;
    return HTTP_BROKEN;
}

static int read_head (http_connection_t *self)
{
    switch (http_head_parse (&self->head, (char *)self->in.data, self->in.size, &self->head_size)) {
    case HTTP_INCOMPLETE:
        return receive (self);
    case HTTP_REFUSED:
        return break_off (self, self->head.fault);
    case HTTP_COMPLETE:
        break;
    }
    self->without_content = strcmp (self->head.method, "HEAD") == 0;
    self->state = READS_BODY;
    return HTTP_HEAD;
}

static void forget_input (http_connection_t *self, size_t size)
{
    self->in.size -= size;
    if (size && self->in.size)
        memmove (self->in.data, self->in.data + size, self->in.size);
}

/*  Receives a body of a known length without a copy, except for its last byte, at which the parser
    ends it. */
static int receive_content (http_connection_t *self)
{
    size_t got, wanted = (size_t)self->head.body.left - 1;
    tls_next_t next =
        tls_stream_receive (self->stream, self->body.data + self->body.size, wanted, &got);
    self->body.size += got;
    self->head.body.left -= got;
    return next_of (next);
}

static int read_body (http_connection_t *self)
{
    size_t used = 0;
    forget_input (self, self->head_size);
    self->head_size = 0;
    if (self->head.expects && !self->in.size) {
        buffer_printf (&self->out, "HTTP/1.1 100 Continue\r\n\r\n");
        self->after = READS_BODY;
        self->state = SENDS;
        self->head.expects = false;
        return GOES_ON;
    }
    /*  The owner has accepted this length. A buffer that grows would copy the body again. */
    if (self->head.body.state == HTTP_BODY_LENGTH && !self->body.data && self->in.size &&
        self->head.body.left <= self->body.limit)
        (void)buffer_reserve (&self->body, (size_t)self->head.body.left);
    http_parse_t found = http_body_parse (&self->head.body, (const char *)self->in.data,
                                          self->in.size, &self->body, &used);
    forget_input (self, used);
    if (found == HTTP_INCOMPLETE)
        return self->head.body.state == HTTP_BODY_LENGTH && self->head.body.left > 1 &&
                       self->head.body.left <= self->body.capacity - self->body.size
                   ? receive_content (self)
                   : receive (self);
    if (found == HTTP_REFUSED)
        return break_off (self, self->head.body.fault);
    self->state = IS_ASKED;
    return HTTP_REQUEST;
}

/*  ---- answering ---------------------------------------------------------------------- */

/*  A client that knows only HTTP/1.0 reads until the connection ends. */
static void append_piece (http_connection_t *self, const uint8_t *data, size_t size)
{
    buffer_t *out = &self->out;
    bool chunked = self->chunked;
    if (chunked && size)
        buffer_printf (out, "%zx\r\n", size);
    buffer_append (out, data, size);
    if (chunked && size)
        buffer_append (out, "\r\n", 2);
    if (chunked && !self->more)
        buffer_append (out, "0\r\n\r\n", 5);
}

void http_connection_continue (http_connection_t *self, const uint8_t *data, size_t size, bool more)
{
    buffer_clear (&self->out);
    self->more = more;
    append_piece (self, data, size);
    self->state = SENDS;
}

void http_connection_answer (http_connection_t *self, const http_answer_t *answer)
{
    buffer_t *out = &self->out;
    bool closes = answer->closes || self->head.closes;
    self->chunked = answer->more && !answer->total && self->head.http_1_1;
    buffer_clear (out);
    buffer_printf (out, "HTTP/1.1 %u %s\r\n", answer->status, answer->reason);
    for (size_t i = 0; i < answer->headers.count; i++) {
        const record_pair_t *header = &answer->headers.items[i];
        if (!header->value[strcspn (header->value,
                                    "\r\n")]) /* a line break would start another header */
            buffer_printf (out, "%s: %s\r\n", header->key, header->value);
    }
    if (answer->status == 101 || answer->status == 204 || answer->status == 304)
        ; /* has no content: RFC 9110, section 8.6 */
    else if (!answer->more)
        buffer_printf (out, "Content-Length: %zu\r\n", answer->size);
    else if (answer->total)
        buffer_printf (out, "Content-Length: %" PRIu64 "\r\n", answer->total);
    else if (self->chunked)
        buffer_printf (out, "Transfer-Encoding: chunked\r\n");
    buffer_printf (out, "%s\r\n", closes ? "Connection: close\r\n" : "");
    self->answer = *answer;
    self->more = answer->more && !self->without_content;
    if (self->without_content)
        self->answer.size = 0;
    if (self->more) {
        append_piece (self, answer->data, answer->size);
        release_answer (self);
    } else if (out->size + self->answer.size <= TLS_RECORD_BYTES_MAX) {
        buffer_append (out, answer->data, self->answer.size);
        release_answer (self);
    }
    if (self->answer.size)
        tls_stream_cork (self->stream, true);
    self->sent = 0;
    self->after = closes ? LINGERS : READS_HEAD;
    self->state = SENDS;
}

/*  Runs after the response, after each piece of it, and after "100 Continue". */
static int end_sending (http_connection_t *self)
{
    if (self->answer.size)
        tls_stream_cork (self->stream, false);
    buffer_free (&self->out);
    release_answer (self);
    self->sent = 0;
    if (self->more) {
        self->state = IS_ASKED;
        return HTTP_PIECE_SENT;
    }
    self->state = self->after;
    if (self->state == READS_BODY)
        return GOES_ON;
    buffer_free (&self->body);
    forget_input (self, self->head_size); /* if the response was sent before the body was read */
    self->head_size = 0;
    self->head = (http_head_t){0};
    if (self->state == LINGERS) {
        tls_stream_end (self->stream);
        return HTTP_LAST_ANSWERED;
    }
    return HTTP_ANSWERED;
}

static int send_answer (http_connection_t *self)
{
    if (self->out.failed)
        return HTTP_OVER;
    bool begins = self->sent < self->out.size;
    size_t at = begins ? self->sent : self->sent - self->out.size;
    const uint8_t *data = begins ? self->out.data : self->answer.data;
    size_t left = (begins ? self->out.size : self->answer.size) - at;
    if (!left)
        return end_sending (self);
    size_t sent;
    tls_next_t next = tls_stream_send (self->stream, data + at, left, &sent);
    self->sent += sent;
    return next_of (next);
}

static int linger (http_connection_t *self)
{
    char scratch[TLS_RECORD_BYTES_MAX];
    ssize_t got = recv (self->stream->fd, scratch, sizeof (scratch), 0);
    if (got < 0)
        return errno == EAGAIN || errno == EINTR ? HTTP_READS : HTTP_OVER;
    self->thrown += (size_t)got;
    return got && self->thrown < THROWN_BYTES_MAX ? (int)GOES_ON : (int)HTTP_OVER;
}

http_next_t http_connection_run (http_connection_t *self, const tls_identity_t *identity)
{
    int next = GOES_ON;
    while (next == GOES_ON) {
        switch (self->state) {
        case SHAKES_HANDS:
            next = shake_hands (self, identity);
            break;
        case READS_HEAD:
            next = read_head (self);
            break;
        case READS_BODY:
            next = read_body (self);
            break;
        case IS_ASKED:
            next = HTTP_WAITS;
            break;
        case SENDS:
            next = send_answer (self);
            break;
        default:
            next = linger (self);
        }
    }
    return (http_next_t)next;
}
