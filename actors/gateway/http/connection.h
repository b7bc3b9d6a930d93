/*  connection - one connection of the HTTPS API: TLS, and one request and response at a time

    It does not use tokens, operations or other connections. The owner calls http_connection_run
    when the connection can continue, and acts on the result:

        HTTP_READS, HTTP_WRITES   call again when the descriptor is readable, or writable
        HTTP_HEAD                 the head has arrived: call again to read the body, or answer
                                  with closes
        HTTP_REQUEST              the whole request has arrived: answer now or later, then call
                                  again
        HTTP_BROKEN               this is not a valid request (see fault): answer 400 with closes
        HTTP_WAITS                the request is not answered yet
        HTTP_PIECE_SENT           a piece of the response is sent: http_connection_continue sends
                                  the next one
        HTTP_ANSWERED             the response is sent; call again to read the next request
        HTTP_LAST_ANSWERED        the response is sent; call again until the client has closed
        HTTP_OVER                 free the connection
*/
#pragma once

#include "actors/gateway/http/parser.h"
#include "actors/gateway/tls/tls_stream.h"

typedef enum {
    HTTP_READS,
    HTTP_WRITES,
    HTTP_HEAD,
    HTTP_REQUEST,
    HTTP_BROKEN,
    HTTP_WAITS,
    HTTP_PIECE_SENT,
    HTTP_ANSWERED,
    HTTP_LAST_ANSWERED,
    HTTP_OVER
} http_next_t;

typedef struct {
    unsigned status;
    const char *reason;
    record_map_t headers; /* besides Content-Length and Connection */
    const uint8_t *data;  /* the content; valid until release is called */
    size_t size;
    void (*release) (void *owner); /* may be NULL */
    void *owner;
    bool closes;    /* close the connection after this response */
    bool more;      /* data is the first piece of the content */
    uint64_t total; /* with more: bytes of all pieces; 0: unknown */
} http_answer_t;

typedef struct {
    tls_stream_t *stream;
    int state, after;     /* after: the state after sending */
    buffer_t in;          /* received, not read yet */
    http_head_t head;     /* its texts are valid after HTTP_HEAD, until the next run */
    size_t head_size;     /* of in */
    bool without_content; /* HEAD asks for headers only */
    buffer_t body;        /* failed: it exceeds the limit */
    const char *fault;
    buffer_t out; /* the response's head, and a short content */
    http_answer_t answer;
    bool more;    /* the content has more pieces than this one */
    bool chunked; /* the pieces are sent with their sizes */
    size_t sent, thrown;
} http_connection_t;

/*  If the content exceeds body_max bytes, body.failed is set. */
void http_connection_init (http_connection_t *self, tls_stream_t *stream, size_t body_max);
void http_connection_free (http_connection_t *self);

http_next_t http_connection_run (http_connection_t *self, const tls_identity_t *identity);

/*  Prepares the response; http_connection_run sends it. */
void http_connection_answer (http_connection_t *self, const http_answer_t *answer);
/*  Does the same with the next piece of the content. more: it is not the last one. */
void http_connection_continue (http_connection_t *self, const uint8_t *data, size_t size,
                               bool more);
