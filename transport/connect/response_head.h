/*  response_head - reads the head of an HTTP/1 response: of a proxy, or to a WebSocket's request

    Source: RFC 9112, sections 4 and 5. As a client should, it also accepts lines that end with LF.
*/
#pragma once

#include <stdbool.h>
#include <stddef.h>

enum { RESPONSE_HEAD_BYTES_MAX = 16384 };

typedef enum { RESPONSE_INCOMPLETE, RESPONSE_COMPLETE, RESPONSE_MALFORMED } response_state_t;

typedef struct {
    char text[RESPONSE_HEAD_BYTES_MAX];
    size_t size;
    unsigned status; /* of a complete head */
    char reason[64]; /* "Forbidden"; only printable ASCII */
} response_head_t;

/*  Adds the next byte to a head that was zeroed. It takes one byte at a time, because the bytes after
    the head belong to another protocol. */
response_state_t response_head_add (response_head_t *self, char byte);

/*  Copies the value of a header as printable ASCII, cut to size bytes with the NUL. It is empty if
    there is no such header. Returns value. */
const char *response_head_header (const response_head_t *self, const char *name, char *value,
                                  size_t size);
