#include "actors/gateway/http/upgrade.h"

#include "transport/door/door.h"

#include <fcntl.h>
#include <string.h>
#include <strings.h>

/*  Returns whether a list with commas has this word. */
static bool has_token (const char *list, const char *token)
{
    while (*(list += strspn (list, ", \t"))) {
        size_t size = strcspn (list, ", \t");
        if (size == strlen (token) && strncasecmp (list, token, size) == 0)
            return true;
        list += size;
    }
    return false;
}

static void add_header (http_upgrade_t *self, const char *name, const char *value)
{
    self->items[self->headers.count++] = (record_pair_t){name, value};
}

static const char *find_fault (http_upgrade_t *self, const http_connection_t *connection)
{
    const http_head_t *head = &connection->head;
    if (strcmp (head->method, "GET") != 0 || !head->http_1_1 || head->closes ||
        !has_token (http_head_header (head, "connection"), "upgrade") ||
        !has_token (http_head_header (head, "upgrade"), "websocket"))
        return "this path is for the WebSockets of nodes: send GET with HTTP/1.1, \"Connection: "
               "Upgrade\" and \"Upgrade: websocket\"; a reverse proxy must pass these on";
    if (strcmp (http_head_header (head, "sec-websocket-version"), "13") != 0)
        return "Sec-WebSocket-Version: expected 13";
    if (!websocket_accept (http_head_header (head, "sec-websocket-key"), self->accept))
        return "Sec-WebSocket-Key: expected 16 bytes in base64";
    if (head->body.state != HTTP_BODY_NONE || connection->in.size > connection->head_size)
        return "the request for a WebSocket has no body: send frames after the response";
    if (strlen (http_head_header (head, WEBSOCKET_PADDING_HEADER)) > WEBSOCKET_PADDING_MAX)
        return WEBSOCKET_PADDING_HEADER ": at most 3,000 bytes";
    return NULL;
}

void http_upgrade_begin (http_upgrade_t *self, const http_connection_t *connection,
                         const char *address)
{
    const char *padding = http_head_header (&connection->head, WEBSOCKET_PADDING_HEADER);
    *self = (http_upgrade_t){.headers = {self->items, 0}};
    self->fault = find_fault (self, connection);
    if (self->fault)
        return;
    add_header (self, "Connection", "Upgrade");
    add_header (self, "Upgrade", "websocket");
    add_header (self, "Sec-WebSocket-Accept", self->accept);
    add_header (self, WEBSOCKET_ADDRESS_HEADER, address);
    if (*padding)
        add_header (self, WEBSOCKET_PADDING_HEADER, padding);
}

void http_upgrade_end (websockets_t *websockets, context_t *ctx, tls_stream_t *stream)
{
    nexus_error_t error = {NEXUS_EXHAUSTED, "too many open files"};
    address_t door = address_local ("door", 0);
    payload_t *socket = NULL;
    int fd = fcntl (stream->fd, F_DUPFD_CLOEXEC, 0);
    if (fd >= 0) {
        websockets->serves = true;
        socket = websockets_open (websockets, ctx, fd, stream->session, &error);
        stream->session = NULL;
    }
    if (socket)
        context_send_payload (ctx, &door, &door_connection_record, &(door_connection_t){0},
                              &socket);
    else /* the door warns about the same cause, and clients must not fill the log */
        log_debug (context_log (ctx), "cannot take a WebSocket", LOG_TEXT ("reason", error.text));
}
