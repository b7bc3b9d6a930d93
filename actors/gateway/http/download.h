/*  download - sends a file, or a range of it, that an operation reads piece by piece

    The operation's input is a model_file_query, and its output a model_file_piece. The server repeats
    the call until the range is sent, so the response needs the memory of one piece. The calls after
    the first name the model that the first has answered with.

    If-Range selects a model. If that is gone, the answer is 404, where the RFC wants the whole newest
    one: a client that relies on the documented 404 would append that to its part.

    Source: RFC 9110, sections 13.1.2, 13.1.5 and 14.
*/
#pragma once

#include "actors/protocol/messages/model_download.h"

/*  A response. A zeroed one has not begun. */
typedef struct {
    const char *known; /* the header If-None-Match, which the caller owns; NULL: none */
    bool ranged;       /* the request has a Range that counts */
    bool begun;        /* the first piece is known, and so are these: */
    int status;        /* 200, 206, 304 or 416 */
    uint64_t bytes;    /* of the whole content */
    char range[80];    /* for Content-Range; "": none */
} download_t;

/*  Applies the headers Range and If-Range ("": not sent) to the query. It ignores a Range other than
    "bytes=FIRST-" and "bytes=FIRST-LAST", as a server may. */
void download_begin (download_t *self, const char *range, const char *if_range,
                     model_file_query_t *query, arena_t *arena);

/*  Takes a piece, and changes the query so that it asks for the next one. Returns whether there is one.
    The query then points into the piece. With the status 304, the piece is not sent. */
bool download_continue (download_t *self, const model_file_piece_t *piece,
                        model_file_query_t *query);
