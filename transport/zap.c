#include "transport/zap.h"
#include "transport/identity.h"
#include "transport/origin.h"
#include "transport/refusal.h"

#include "runtime/fnv.h"
#include "runtime/host.h"

#include <assert.h>
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <zmq.h>

#define ENDPOINT   "inproc://zeromq.zap.01"
#define TEXT_MAX   255 /* maximum size of an address, a domain or a request ID */
#define BATCH_MAX  256
#define KEY_DIGITS 64

/*  The frames of a request, starting with the ROUTER's routing ID. */
enum {
    ROUTE,
    DELIMITER,
    VERSION,
    REQUEST_ID,
    DOMAIN,
    ADDRESS,
    IDENTITY,
    MECHANISM,
    CREDENTIALS,
    FRAMES
};

typedef struct {
    uint8_t data[TEXT_MAX + 1]; /* followed by zeros */
    size_t size;                /* TEXT_MAX + 1: the frame was longer */
} frame_t;

typedef enum { GRANTED, REFUSED, THROTTLED, MALFORMED, STATUSES } status_t;

static const struct {
    const char *code, *text, *label;
} statuses[STATUSES] = {
    {"200", "OK", "status=\"200\""},
    {"400", "this key is not known here", "status=\"400\""},
    {"300", "too many handshakes from this address", "status=\"300\""},
    {"500", "malformed request", "status=\"500\""},
};

/*  One token bucket for each address, or key. The table is a cache: if two addresses have the same slot,
    the newer one replaces the older one and starts with a full bucket. */
#define BUCKETS 4096
typedef struct {
    uint64_t address; /* hash of the address; 0: free */
    double tokens;
    int64_t filled_ns;
} bucket_t;

typedef struct {
    const zap_config_t *config;
    void *socket;
    frame_t frames[FRAMES];
    bucket_t buckets[BUCKETS];
    metric_t *counters[STATUSES];
} zap_t;

static uint64_t hash (const uint8_t *data, size_t size)
{
    uint64_t h = fnv_add (FNV_EMPTY, data, size);
    return h ? h : 1;
}

static uint64_t hash_address (const frame_t *address)
{
    origin_t origin;
    return origin_of_host ((const char *)address->data, &origin)
               ? hash (origin.address, sizeof origin.address)
               : hash (address->data, address->size);
}

static bool take_token (zap_t *self, uint64_t h, int64_t now)
{
    double rate = self->config->rate_per_s > 0 ? self->config->rate_per_s : 100;
    double burst = self->config->burst > 0 ? self->config->burst : 1000;
    bucket_t *bucket = &self->buckets[h % BUCKETS];
    if (bucket->address != h)
        *bucket = (bucket_t){h, burst, now};
    bucket->tokens += (double)(now - bucket->filled_ns) * 1e-9 * rate;
    bucket->filled_ns = now;
    if (bucket->tokens > burst)
        bucket->tokens = burst;
    if (bucket->tokens < 1)
        return false;
    bucket->tokens -= 1;
    return true;
}

/*  Reads one request. Ignores frames after the last known one. Returns the number of frames, or
    0 if no request waits. */
static size_t read_question (zap_t *self)
{
    size_t count = 0;
    bool more = true;
    while (more) {
        zmq_msg_t part;
        zmq_msg_init (&part);
        if (zmq_msg_recv (&part, self->socket, ZMQ_DONTWAIT) == -1) {
            zmq_msg_close (&part);
            return 0;
        }
        if (count < FRAMES) {
            frame_t *frame = &self->frames[count];
            size_t size = zmq_msg_size (&part);
            memset (frame->data, 0, sizeof frame->data);
            frame->size = size <= TEXT_MAX ? size : TEXT_MAX + 1;
            memcpy (frame->data, zmq_msg_data (&part), size <= TEXT_MAX ? size : 0);
        }
        count++;
        more = zmq_msg_more (&part);
        zmq_msg_close (&part);
    }
    return count;
}

static bool frame_is (const frame_t *frame, const char *text)
{
    return frame->size == strlen (text) && memcmp (frame->data, text, frame->size) == 0;
}

static status_t judge (zap_t *self, context_t *ctx, size_t count, keyring_entry_t *ret_entry)
{
    const frame_t *f = self->frames;
    if (count != FRAMES || !frame_is (&f[VERSION], "1.0") || f[DOMAIN].size >= KEYRING_DOMAIN_MAX ||
        strlen ((const char *)f[DOMAIN].data) != f[DOMAIN].size || f[ADDRESS].size > TEXT_MAX)
        return MALFORMED;
    record_key_t key;
    memcpy (key.bytes, f[CREDENTIALS].data, sizeof key.bytes);
    bool known = frame_is (&f[MECHANISM], "CURVE") && f[CREDENTIALS].size == sizeof key.bytes &&
                 keyring_authenticate (self->config->keyring, (const char *)f[DOMAIN].data, &key,
                                       NS_TO_MS (context_now (ctx)), ret_entry);
    if (!known && self->config->reports)
        refusal_report_key (ctx, (const char *)f[ADDRESS].data);
    /*  All ranks of a site may have one address. The flows of some must not keep the others out. */
    uint64_t sender = known && frame_is (&f[DOMAIN], "lane")
                          ? hash (ret_entry->key.bytes, sizeof ret_entry->key.bytes)
                          : hash_address (&f[ADDRESS]);
    if (!take_token (self, sender, context_now (ctx)))
        return THROTTLED;
    return known ? GRANTED : REFUSED;
}

static int reply_part (zap_t *self, const void *data, size_t size, bool more)
{
    return zmq_send (self->socket, data, size, ZMQ_DONTWAIT | (more ? ZMQ_SNDMORE : 0));
}

/*  Ignores send errors: the connection may already be closed. */
static void answer (zap_t *self, status_t status, const char *user)
{
    const frame_t *f = self->frames;
    if (reply_part (self, f[ROUTE].data, f[ROUTE].size, true) == -1)
        return;
    reply_part (self, NULL, 0, true);
    reply_part (self, "1.0", 3, true);
    reply_part (self, f[REQUEST_ID].data, f[REQUEST_ID].size, true);
    reply_part (self, statuses[status].code, 3, true);
    reply_part (self, statuses[status].text, strlen (statuses[status].text), true);
    reply_part (self, user, strlen (user), true);
    reply_part (self, NULL, 0, false);
}

static void write_user (const record_key_t *node, const frame_t *credentials,
                        char text[2 * KEY_DIGITS + 1])
{
    record_key_t credential;
    memcpy (credential.bytes, credentials->data, sizeof credential.bytes);
    key_to_hex (node, text);
    if (!record_key_equal (node, &credential))
        key_to_hex (&credential, text + KEY_DIGITS);
}

int zap_read_user (const char *text, zap_user_t *ret_user)
{
    char node[KEY_DIGITS + 1] = "";
    if (strlen (text) < KEY_DIGITS)
        return -1;
    memcpy (node, text, KEY_DIGITS);
    if (key_from_hex (&ret_user->node, node) == -1)
        return -1;
    ret_user->credential = ret_user->node;
    return text[KEY_DIGITS] ? key_from_hex (&ret_user->credential, text + KEY_DIGITS) : 0;
}

static void ready (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)socket, (void)fd, (void)events;
    zap_t *self = state;
    for (int i = 0; i < BATCH_MAX; i++) {
        size_t count = read_question (self);
        if (count == 0)
            return;
        keyring_entry_t entry;
        status_t status = judge (self, ctx, count, &entry);
        metric_add (self->counters[status], 1);
        bool answerable = count > REQUEST_ID && self->frames[ROUTE].size <= TEXT_MAX &&
                          self->frames[DELIMITER].size == 0 &&
                          self->frames[REQUEST_ID].size <= TEXT_MAX;
        char user[2 * KEY_DIGITS + 1] = "";
        if (status == GRANTED)
            write_user (&entry.key, &self->frames[CREDENTIALS], user);
        if (answerable)
            answer (self, status, user);
    }
}

static int zap_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    zap_t *self = state;
    self->config = args;
    assert (self->config && self->config->keyring);
    self->socket = zmq_socket (runtime_zmq (context_runtime (ctx)), ZMQ_ROUTER);
    if (!self->socket)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "zap: can't open a socket: %s",
                                zmq_strerror (errno));
    int zero = 0;
    zmq_setsockopt (self->socket, ZMQ_LINGER, &zero, sizeof zero);
    if (zmq_bind (self->socket, ENDPOINT) == -1) {
        int rc = nexus_error_set (error, NEXUS_EXISTS, "zap: can't bind %s: %s (one a node)",
                                  ENDPOINT, zmq_strerror (errno));
        zmq_close (self->socket);
        return rc;
    }
    for (int i = 0; i < STATUSES; i++)
        self->counters[i] = metrics_counter (context_metrics (ctx), "nexus_zap_requests_total",
                                             "Handshakes judged, by answer.", statuses[i].label);
    context_poll (ctx, self->socket, -1, POLLIN, ready);
    return 0;
}

static void zap_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state;
    context_reply_failure (ctx, message, NEXUS_INVALID, "zap takes no messages");
}

static void zap_stop (void *state, context_t *ctx)
{
    zap_t *self = state;
    context_poll (ctx, self->socket, -1, 0, NULL);
    /*  zmq_close frees the name later, in another thread. A worker that has joined needs it at once. */
    zmq_unbind (self->socket, ENDPOINT);
    zmq_close (self->socket);
}

const behaviour_t zap_behaviour = {
    .name = "zap",
    .state_size = sizeof (zap_t),
    .start = zap_start,
    .receive = zap_receive,
    .stop = zap_stop,
};
