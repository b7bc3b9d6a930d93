/*  exchange - turns an HTTP request into a call of an operation, and the answer into a response

        http_exchange_begin     checks the request and prepares the call; on an error it
                                prepares the response
        http_exchange_end       prepares the response from the answer

    If the client follows something (stream.h) or downloads a file (download.h), http_exchange_end
    prepares the next piece of the response, and the next call.

        http_exchange_free      releases the memory

    It does not use connections or actors.
*/
#pragma once

#include "actors/gateway/http/download.h"
#include "actors/gateway/http/routes.h"
#include "actors/gateway/http/stream.h"
#include "runtime/message.h"

enum { HTTP_RESPONSE_HEADERS_MAX = 20 };

typedef struct {
    const char *method;
    const char *path;     /* percent-decoded, without the query */
    record_map_t query;   /* percent-decoded */
    record_map_t headers; /* with lower-case names */
    record_bytes_t body;
    const char *user;
    const char *address; /* of the client */
    api_role_t role;
    record_key_t token, file_token; /* of access_caller_t */
} http_request_t;

typedef struct {
    int status;
    const char *content_type;
    record_pair_t headers[HTTP_RESPONSE_HEADERS_MAX];
    size_t header_count;
    buffer_t body;
    bool more; /* body is a piece of the response: send it, then self->call again */
} http_response_t;

/*  What the exchange must know: a request to a local actor. */
typedef struct {
    const char *actor;
    const record_t *kind;
    const void *body;
} http_question_t;

typedef struct {
    http_request_t request; /* borrowed until http_exchange_free */
    http_response_t response;
    route_t route;
    route_arguments_t arguments;
    http_question_t question;
    api_call_t call;
    void *value;    /* the operation's input */
    buffer_t input; /* the same, encoded for call */
    const follow_t *follow;
    stream_t stream; /* STREAM_NONE: the response is one output */
    download_t download;
    arena_t output;
    record_faults_t faults;
    arena_t arena;
} http_exchange_t;

/*  The request headers that an exchange uses. The caller may omit all others, except for a request
    to a plugin (plugin_exchange.h). */
extern const char *const http_exchange_headers[];
enum { HTTP_EXCHANGE_HEADERS = 10 };

/*  Starts with a request. Returns true if the caller must ask self->question, or false if the
    response is complete. */
bool http_exchange_begin (http_exchange_t *self, const http_request_t *request);
/*  Prepares the response from the reply to the question, or from a failure. If an error ends a
    response that has begun, response.status is the error's. */
void http_exchange_end (http_exchange_t *self, const message_t *reply);
void http_exchange_free (http_exchange_t *self);

/*  Adds a header to the response. The texts are borrowed. */
void http_exchange_add_header (http_exchange_t *self, const char *name, const char *value);
/*  Responds with an error (RFC 9457). Returns false. */
bool http_exchange_refuse (http_exchange_t *self, int status, const char *code, const char *format,
                           ...) __attribute__ ((format (printf, 4, 5)));
