#include "transport/paths/probe.h"

#include "runtime/array.h"
#include "transport/connect/connector.h"
#include "transport/cut.h"
#include "transport/handover.h"
#include "transport/keyring.h"
#include "transport/resolve.h"
#include "transport/tcp_state.h"

#include <errno.h>
#include <sodium.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

/* clang-format off */
#define RECORD_SELF probe_ask_t
RECORD_DEFINE (probe_ask, 331, 0, "Tests whether a node answers at its addresses.", PROBE_ASK)
#undef RECORD_SELF
#define RECORD_SELF probe_answer_t
RECORD_DEFINE (probe_answer, 332, 0, "A node has answered.", PROBE_ANSWER)
#undef RECORD_SELF
/* clang-format on */

enum { ATTEMPTS_MAX = 512, TICK_MS = 100 };

/*  What a client sends first, and what the server answers (ZeroMQ RFC 23 and 26). */
typedef struct {
    uint8_t signature[10], version[2];
    char mechanism[20];
    uint8_t rest[32];
} greeting_t;
typedef struct {
    greeting_t greeting;
    uint8_t frame[2];
    char name[6];
    uint8_t version[2], padding[72], key[32], nonce[8], box[80];
} hello_t;
typedef struct {
    greeting_t greeting;
    uint8_t frame[2];
    char name[8];
    uint8_t nonce[16], box[144];
} welcome_t;

/*  One endpoint of a request. */
typedef struct {
    message_t *request; /* retained */
    const char *endpoint;
    record_key_t key; /* that the node must show */
    uint64_t opening; /* the request to the connector; 0: answered */
    int fd;           /* -1: none yet */
    int64_t sent_ns, deadline_ns;
    uint8_t secret[32];
    welcome_t welcome;
    size_t received;
} attempt_t;

typedef struct {
    ARRAY (attempt_t) attempts;
    address_t connector;
    bool has_connector, ticks;
    cut_t cut;
} probe_t;

/*  ---- the handshake ---------------------------------------------------------- */

static bool make_hello (attempt_t *attempt, hello_t *hello)
{
    const uint8_t zeros[64] = {0}, nonce[] = "CurveZMQHELLO---\0\0\0\0\0\0\0\1";
    *hello = (hello_t){
        .greeting = {.signature = {0xff, [9] = 0x7f}, .version = {3, 0}, .mechanism = "CURVE"},
        .frame = {4, 200},
        .name = {5, 'H', 'E', 'L', 'L', 'O'},
        .version = {1, 0},
        .nonce = {[7] = 1}};
    crypto_box_keypair (hello->key, attempt->secret);
    return !crypto_box_easy (hello->box, zeros, sizeof zeros, nonce, attempt->key.bytes,
                             attempt->secret);
}

static bool is_welcome (const attempt_t *attempt)
{
    const welcome_t *welcome = &attempt->welcome;
    uint8_t nonce[24] = "WELCOME-", plain[sizeof welcome->box];
    memcpy (nonce + 8, welcome->nonce, sizeof welcome->nonce);
    return !crypto_box_open_easy (plain, welcome->box, sizeof welcome->box, nonce,
                                  attempt->key.bytes, attempt->secret);
}

/*  ---- attempts ----------------------------------------------------------------- */

static void remove_attempt (probe_t *self, context_t *ctx, size_t i)
{
    attempt_t *attempt = &self->attempts.items[i];
    if (attempt->fd != -1) {
        context_poll (ctx, NULL, attempt->fd, 0, NULL);
        close (attempt->fd);
    }
    message_release (&attempt->request);
    array_remove_unordered (&self->attempts, i);
}

static void succeed (probe_t *self, context_t *ctx, const attempt_t *attempt)
{
    message_t *request = message_retain (attempt->request);
    probe_answer_t answer = {attempt->endpoint,
                             (uint64_t)(context_now (ctx) - attempt->sent_ns) / 1000};
    tcp_state_t tcp;
    /*  The kernel's measurement leaves out the time that a busy machine needs to answer. */
    if (tcp_state_read (attempt->fd, &tcp) && tcp.base_us > 0 &&
        (uint64_t)tcp.base_us < answer.round_trip_us)
        answer.round_trip_us = (uint64_t)tcp.base_us;
    context_reply (ctx, request, &probe_answer_record, &answer);
    for (size_t i = self->attempts.count; i > 0; i--)
        if (self->attempts.items[i - 1].request == request)
            remove_attempt (self, ctx, i - 1);
    message_release (&request);
}

/*  The last attempt of a request gives the reason. */
static void fail (probe_t *self, context_t *ctx, size_t i, const char *reason)
{
    const attempt_t *attempt = &self->attempts.items[i];
    size_t siblings = 0;
    for (size_t k = 0; k < self->attempts.count; k++)
        siblings += self->attempts.items[k].request == attempt->request;
    if (siblings == 1)
        context_reply_failure (ctx, attempt->request, NEXUS_UNAVAILABLE, "%.200s: %.200s",
                               attempt->endpoint, reason);
    remove_attempt (self, ctx, i);
}

static void read_welcome (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)socket, (void)events;
    probe_t *self = state;
    size_t i = 0;
    while (i < self->attempts.count && self->attempts.items[i].fd != fd)
        i++;
    if (i == self->attempts.count)
        return;
    attempt_t *attempt = &self->attempts.items[i];
    ssize_t size = recv (fd, (uint8_t *)&attempt->welcome + attempt->received,
                         sizeof attempt->welcome - attempt->received, MSG_DONTWAIT);
    if (size == -1 && (errno == EAGAIN || errno == EINTR))
        return;
    if (size > 0)
        attempt->received += (size_t)size;
    if (size > 0 && attempt->received < sizeof attempt->welcome)
        return;
    if (size > 0 && is_welcome (attempt))
        succeed (self, ctx, attempt);
    else
        fail (self, ctx, i, "the node there has another key, or is not Nexus");
}

static void take_socket (probe_t *self, context_t *ctx, const message_t *reply)
{
    const failure_t *failure = message_body (reply, failure);
    hello_t hello;
    size_t i = 0;
    while (i < self->attempts.count && self->attempts.items[i].opening != reply->correlation)
        i++;
    if (i == self->attempts.count)
        return;
    attempt_t *attempt = &self->attempts.items[i];
    attempt->opening = 0;
    attempt->sent_ns = context_now (ctx);
    attempt->fd = handover_take (reply, NULL);
    if (attempt->fd != -1 && make_hello (attempt, &hello) &&
        send (attempt->fd, &hello, sizeof hello, MSG_NOSIGNAL | MSG_DONTWAIT) == sizeof hello)
        context_poll (ctx, NULL, attempt->fd, POLLIN, read_welcome);
    else
        fail (self, ctx, i, failure ? failure->text : "the connection was closed");
}

/*  ---- the actor ------------------------------------------------------------------ */

static bool start_connector (probe_t *self, context_t *ctx)
{
    nexus_error_t error;
    child_t child = {
        .behaviour = &connector_behaviour, .name = "probe.connect", .restart = RESTART_TEMPORARY};
    self->connector = address_local (child.name, 0);
    self->has_connector = self->has_connector || context_spawn (ctx, &child, &error) == 0;
    return self->has_connector;
}

static void take_request (probe_t *self, context_t *ctx, const message_t *request)
{
    const probe_ask_t *ask = request->body;
    credentials_t keys = keyring_entry_credentials (&(keyring_entry_t){
        .key = ask->node, .credential = ask->credential, .next_credential = ask->next_credential});
    size_t before = self->attempts.count, count = ask->endpoints.count * keys.count;
    if (cut_blocks (&self->cut, &ask->node, context_now (ctx))) {
        context_reply_failure (ctx, request, NEXUS_UNAVAILABLE, CUT_REASON);
        return;
    }
    if (before + count > ATTEMPTS_MAX || !start_connector (self, ctx)) {
        context_reply_failure (ctx, request, NEXUS_EXHAUSTED, "too many probes are under way");
        return;
    }
    for (size_t i = 0; i < count; i++) {
        const char *endpoint = ask->endpoints.items[i / keys.count];
        char host[256], port[16];
        if (resolve_split (endpoint, host, port) == -1)
            continue;
        connect_open_t open = {.host = host, .port = strtoul (port, NULL, 10), .direct = true};
        *array_add (&self->attempts) =
            (attempt_t){.request = message_retain ((message_t *)request),
                        .endpoint = endpoint,
                        .key = keys.items[i % keys.count],
                        .opening = context_request (ctx, &self->connector, &connect_open_record,
                                                    &open, (int64_t)ask->timeout_ms),
                        .fd = -1,
                        .deadline_ns = context_now (ctx) + MS_TO_NS (ask->timeout_ms)};
    }
    if (self->attempts.count == before)
        context_reply_failure (ctx, request, NEXUS_INVALID, "there is no valid endpoint to test");
    else if (!self->ticks)
        context_after (ctx, MS_TO_NS (TICK_MS), 0);
    self->ticks |= self->attempts.count > 0;
}

static void probe_receive (void *state, context_t *ctx, const message_t *message)
{
    probe_t *self = state;
    if (message->flags & MESSAGE_REPLY)
        take_socket (self, ctx, message);
    else if (message_body (message, probe_ask))
        take_request (self, ctx, message);
    else if (message_body (message, cut_order))
        cut_take (&self->cut, message->body);
    else if (message_body (message, down))
        self->has_connector = false;
}

static void probe_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    probe_t *self = state;
    for (size_t i = self->attempts.count; i > 0; i--)
        if (context_now (ctx) >= self->attempts.items[i - 1].deadline_ns)
            fail (self, ctx, i - 1, "no answer in time");
    self->ticks = self->attempts.count > 0;
    if (self->ticks)
        context_after (ctx, MS_TO_NS (TICK_MS), 0);
}

static void probe_stop (void *state, context_t *ctx)
{
    probe_t *self = state;
    while (self->attempts.count)
        remove_attempt (self, ctx, 0);
    array_free (&self->attempts);
    cut_free (&self->cut);
}

const behaviour_t probe_behaviour = {
    .name = "probe",
    .state_size = sizeof (probe_t),
    .receive = probe_receive,
    .timer = probe_timer,
    .stop = probe_stop,
};
