#include "cli/client/session.h"

#include "cli/client/master_socket.h"
#include "runtime/clock.h"
#include "transport/bridge.h"
#include "transport/connect/response_head.h"
#include "transport/connect/websocket.h"
#include "transport/connect/websockets.h"
#include "transport/door/tunnel_host.h"

#include <inttypes.h>
#include <sodium.h>

enum {
    CONNECT_MS = 10000,
    TRIES = 12, /* a load balancer may choose a master that does not know the ticket */
    SILENT_MS = 3 * WEBSOCKETS_PING_MS,
    RECORD_BYTES = 16384 /* of TLS */
};

struct session {
    arena_t arena;
    session_ticket_t ticket;
    master_socket_t socket;
    websocket_decoder_t decoder;
    int64_t heard_ns;
    uint8_t frame[RECORD_BYTES];
    size_t frame_size, frame_sent, content_size;
};

static ssize_t read_tls (void *state, uint8_t *data, size_t size)
{
    session_t *self = state;
    size_t got = 0;
    const CURLcode code = curl_easy_recv (self->socket.curl, data, size, &got);
    if (code == CURLE_AGAIN)
        return clock_now_ns () - self->heard_ns < MS_TO_NS (SILENT_MS) ? 0 : -1;
    self->heard_ns = clock_now_ns ();
    return code || !got ? -1 : (ssize_t)got;
}

static ssize_t read_frames (void *state, uint8_t *data, size_t size)
{
    session_t *self = state;
    while (!self->decoder.closed) {
        const ssize_t got = read_tls (self, data, size);
        if (got <= 0)
            return got;
        const size_t content = websocket_decode (&self->decoder, data, (size_t)got);
        if (content)
            return (ssize_t)content;
    }
    return -1;
}

static ssize_t write_frame (void *state, const uint8_t *data, size_t size)
{
    enum { CONTENT_MAX = RECORD_BYTES - WEBSOCKET_HEADER_MAX };
    session_t *self = state;
    if (self->frame_sent == self->frame_size) {
        uint8_t mask[4];
        randombytes_buf (mask, sizeof mask);
        self->content_size = size < CONTENT_MAX ? size : CONTENT_MAX;
        self->frame_size =
            websocket_encode (WEBSOCKET_BINARY, data, self->content_size, mask, self->frame);
        self->frame_sent = 0;
    }
    size_t sent = 0;
    const CURLcode code = curl_easy_send (self->socket.curl, self->frame + self->frame_sent,
                                          self->frame_size - self->frame_sent, &sent);
    self->frame_sent += sent;
    if (code && code != CURLE_AGAIN)
        return -1;
    return self->frame_sent == self->frame_size ? (ssize_t)self->content_size : 0;
}

/*  Returns the next byte, or -1. */
static int await_byte (session_t *self, ssize_t (*receive) (void *, uint8_t *, size_t))
{
    uint8_t byte = 0;
    ssize_t got;
    while (!(got = receive (self, &byte, 1)))
        if (!poll (&(struct pollfd){self->socket.fd, POLLIN, 0}, 1, CONNECT_MS))
            return -1;
    return got < 0 ? -1 : byte;
}

static int upgrade (session_t *self, const client_t *client, nexus_error_t *error)
{
    name_address_t address;
    const char *endpoint = client_last_master (client, &address);
    const char *host = endpoint + strcspn (endpoint, "/");
    host += strspn (host, "/");
    const int host_size = (int)strcspn (host, "/");
    const CURLcode code =
        master_socket_open (&self->socket, client_cluster (client), endpoint, &address, CONNECT_MS);
    if (code)
        return nexus_error_set (error, NEXUS_UNAVAILABLE, "cannot connect to %s again: %s",
                                endpoint, curl_easy_strerror (code));
    char key[WEBSOCKET_KEY_SIZE];
    uint8_t nonce[16];
    randombytes_buf (nonce, sizeof nonce);
    sodium_bin2base64 (key, sizeof key, nonce, sizeof nonce, sodium_base64_VARIANT_ORIGINAL);
    const char *request = arena_printf (
        &self->arena,
        "GET %s" WEBSOCKET_PATH " HTTP/1.1\r\nHost: %.*s\r\nConnection: Upgrade\r\n"
        "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: %s\r\n\r\n",
        host + host_size, host_size, host, key);
    bridge_tune (self->socket.fd);
    self->heard_ns = clock_now_ns ();
    self->decoder = (websocket_decoder_t){.from_client = false};
    master_socket_send (&self->socket, request, strlen (request)); /* reading shows a failure */
    response_head_t head = {.size = 0};
    for (int byte; (byte = await_byte (self, read_tls)) >= 0;)
        if (response_head_add (&head, (char)byte) != RESPONSE_INCOMPLETE)
            break;
    if (head.status == 101)
        return 0;
    return nexus_error_set (error, NEXUS_UNAVAILABLE,
                            "%s has not opened a WebSocket (HTTP status %u): a reverse proxy must "
                            "pass those of " WEBSOCKET_PATH " on",
                            endpoint, head.status);
}

static int join (session_t *self, const client_t *client, nexus_error_t *error)
{
    uint8_t hello[sizeof TUNNEL_MAGIC - 1 + sizeof (record_key_t)] = TUNNEL_MAGIC;
    const int64_t end_ns = clock_now_ns () + MS_TO_NS (TUNNEL_TICKET_MS);
    memcpy (hello + sizeof TUNNEL_MAGIC - 1, &self->ticket.ticket, sizeof (record_key_t));
    self->socket.shows_certificate = !*client_cluster (client)->token;
    for (int i = 0; i < TRIES && clock_now_ns () < end_ns; i++) {
        if (upgrade (self, client, error))
            return -1;
        if (write_frame (self, hello, sizeof hello) > 0 &&
            await_byte (self, read_frames) == TUNNEL_JOINED)
            return 0;
    }
    return nexus_error_set (error, NEXUS_UNAVAILABLE,
                            "the master has refused its ticket: the rank has just ended, or a load "
                            "balancer leads to other masters. Name one with --endpoint");
}

session_t *session_new (client_t *client, const char *job_id, const record_t *kind,
                        const void *request, nexus_error_t *error)
{
    session_t *self = memory_new (sizeof *self);
    json_t *json = record_to_json (kind, request, RECORD_REQUEST);
    json_object_del (json, "job_id");
    char *body = json_dumps (json, 0);
    const char *path = client_path (client, "/api/v1/jobs/{}/{}", job_id,
                                    kind == &exec_request_record ? "exec" : "forward");
    if (client_fetch (client, path, body, &session_ticket_record, &self->arena, &self->ticket,
                      error) ||
        join (self, client, error))
        session_destroy (&self);
    free (body);
    json_decref (json);
    return self;
}

void session_destroy (session_t **self_p)
{
    session_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    curl_easy_cleanup (self->socket.curl);
    arena_reset (&self->arena);
    free (self);
}

const session_ticket_t *session_ticket (const session_t *self)
{
    return &self->ticket;
}

wire_t session_wire (session_t *self)
{
    return (wire_t){self->socket.fd, read_frames, write_frame, self};
}

void session_explain_end (session_t *self, client_t *client, const char *job_id,
                          nexus_error_t *error)
{
    client_response_t response;
    const client_request_t request = {.path = client_path (client, "/api/v1/jobs/{}", job_id)};
    if (!client_send (client, &request, &response, error))
        nexus_error_set (error, NEXUS_UNAVAILABLE,
                         "the rank was killed, or the connection to worker %s or to the master has "
                         "broken: see nexus job show %s",
                         self->ticket.worker, job_id);
    client_response_free (&response);
    nexus_error_prefix (error, "the session with rank %" PRIu64 " has ended: ", self->ticket.rank);
}
