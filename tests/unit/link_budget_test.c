/*  link_budget_test - limits for the data that a peer has sent but that is not complete

    The peers in this test implement CurveZMQ themselves, because libzmq sends a message only
    when its last part exists. These peers never send the last part. One node listens. */
#include "tests/unit/link_node.h"

#include "transport/link/link_budget.h"
#include "transport/link/link_frame.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <cmocka.h>
#include <arpa/inet.h>
#include <sodium.h>
#include <sys/socket.h>

#define MIB ((size_t)1 << 20)

static node_t node;

static int open_node (void **state)
{
    (void)state;
    node_init (&node, "n", "tcp://127.0.0.1:*");
    node_start (&node);
    return 0;
}

static int close_node (void **state)
{
    (void)state;
    node_free (&node);
    return 0;
}

/*  ---- a CurveZMQ client (ZMTP 3.1, RFC 26) ------------------------------------------ */

typedef struct {
    int fd;
    keypair_t pair;
    uint8_t key[crypto_box_BEFORENMBYTES]; /* the key of the connection */
    uint64_t nonce;
} raw_t;

static uint8_t *put (uint8_t *at, const void *data, size_t size)
{
    return (uint8_t *)memcpy (at, data, size) + size;
}

static uint8_t *put_number (uint8_t *at, uint64_t number)
{
    for (int i = 7; i >= 0; i--)
        *at++ = (uint8_t)(number >> (8 * i));
    return at;
}

/*  Returns false if the node has closed the connection. */
static bool raw_send (const raw_t *self, const void *data, size_t size)
{
    const uint8_t *at = data, *end = at + size;
    while (at < end) {
        ssize_t sent = send (self->fd, at, (size_t)(end - at), MSG_NOSIGNAL);
        if (sent <= 0)
            return false;
        at += sent;
    }
    return true;
}

static void raw_receive (const raw_t *self, void *data, size_t size)
{
    assert_int_equal (recv (self->fd, data, size, MSG_WAITALL), size);
}

/*  Receives a frame, and stores at most 256 bytes of it. Returns its size. */
static size_t raw_receive_frame (const raw_t *self, uint8_t body[256])
{
    uint8_t head[2];
    raw_receive (self, head, 2);
    assert_int_equal (head[0] & 2, 0); /* a short frame */
    raw_receive (self, body, head[1]);
    return head[1];
}

static bool raw_command (const raw_t *self, const uint8_t *body, const uint8_t *end)
{
    uint8_t frame[512], *at = frame;
    size_t size = (size_t)(end - body);
    *at++ = size < 256 ? 4 : 6;
    if (size < 256)
        *at++ = (uint8_t)size;
    else
        at = put_number (at, size);
    at = put (at, body, size);
    return raw_send (self, frame, (size_t)(at - frame));
}

static void raw_connect (raw_t *self)
{
    static const uint8_t greeting[64] = {0xff, 0, 0, 0,   0,   0,   0,   0,  0,
                                         0x7f, 3, 1, 'C', 'U', 'R', 'V', 'E'};
    struct sockaddr_in address = {.sin_family = AF_INET,
                                  .sin_port =
                                      htons ((uint16_t)atoi (strrchr (node.bound, ':') + 1)),
                                  .sin_addr.s_addr = htonl (INADDR_LOOPBACK)};
    self->fd = socket (AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    struct timeval timeout = {.tv_sec = 5};
    setsockopt (self->fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    setsockopt (self->fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
    assert_int_equal (connect (self->fd, (struct sockaddr *)&address, sizeof address), 0);
    assert_true (raw_send (self, greeting, sizeof greeting));
    uint8_t theirs[64];
    raw_receive (self, theirs, sizeof theirs);
}

static void raw_shake_hands (raw_t *self)
{
    const uint8_t *server = node.pair.public_key.bytes;
    uint8_t public[32], secret[32], nonce[24], body[512], frame[256], welcome[128], plain[256];
    static const uint8_t zeros[72];
    crypto_box_keypair (public, secret);

    put_number (put (nonce, "CurveZMQHELLO---", 16), 1);
    uint8_t *at = put (body, "\5HELLO\1\0", 8);
    at = put_number (put (put (at, zeros, 72), public, 32), 1);
    (void)!crypto_box_easy (at, zeros, 64, nonce, server, secret);
    assert_true (raw_command (self, body, at + 80));

    assert_int_equal (raw_receive_frame (self, frame), 168);
    put (put (nonce, "WELCOME-", 8), frame + 8, 16);
    assert_int_equal (crypto_box_open_easy (welcome, frame + 24, 144, nonce, server, secret), 0);

    at = put (plain, self->pair.public_key.bytes, 32);
    uint8_t *vouch = at;
    randombytes_buf (vouch, 16);
    uint8_t both[64];
    put (put (both, public, 32), server, 32);
    put (put (nonce, "VOUCH---", 8), vouch, 16);
    (void)!crypto_box_easy (vouch + 16, both, 64, nonce, welcome, self->pair.secret_key.bytes);
    at = put (vouch + 96, "\x0bSocket-Type\0\0\0\6DEALER", 22);
    size_t size = (size_t)(at - plain);
    put_number (put (nonce, "CurveZMQINITIATE", 16), 2);
    at = put_number (put (put (body, "\x08INITIATE", 9), welcome + 32, 96), 2);
    (void)!crypto_box_easy (at, plain, size, nonce, welcome, secret);
    assert_true (raw_command (self, body, at + size + 16));
    raw_receive_frame (self, frame); /* READY */
    assert_int_equal (crypto_box_beforenm (self->key, welcome, secret), 0);
    self->nonce = 3;
}

enum { LAST = 0, MORE = 1, COMMAND = 2 };

static bool raw_part (raw_t *self, const void *data, size_t size, uint8_t flags)
{
    uint8_t nonce[24], *plain = malloc (size + 1), *frame = malloc (size + 64);
    plain[0] = flags;
    memcpy (plain + 1, data, size);
    size_t body = 33 + size;
    frame[0] = body < 256 ? 0 : 2;
    uint8_t *at = frame + 1;
    if (body < 256)
        *at++ = (uint8_t)body;
    else
        at = put_number (at, body);
    at = put_number (put (at, "\7MESSAGE", 8), self->nonce);
    put_number (put (nonce, "CurveZMQMESSAGEC", 16), self->nonce++);
    crypto_box_easy_afternm (at, plain, size + 1, nonce, self->key);
    bool sent = raw_send (self, frame, (size_t)(at - frame) + size + 17);
    free (plain);
    free (frame);
    return sent;
}

static bool raw_say (raw_t *self, const record_t *kind, const void *body, const char *to)
{
    buffer_t out = {0};
    link_envelope_t envelope = {.kind = kind->id};
    strcpy (envelope.to_actor, to);
    strcpy (envelope.from_actor, *to ? "app" : "");
    link_frame_append (&out, &envelope, kind, body);
    bool sent = raw_part (self, out.data, out.size, LAST);
    buffer_free (&out);
    return sent;
}

/*  Connects a peer with this role, and sends its hello. */
static void raw_open (raw_t *self, role_t role)
{
    uint8_t frame[256];
    keypair_generate (&self->pair);
    keyring_entry_t entry = {.key = self->pair.public_key, .role = role, .name = "raw"};
    keyring_allow (node.keyring, TEST_DOMAIN, &entry, NULL);
    raw_connect (self);
    raw_shake_hands (self);
    link_hello_t hello = {.version = 2, .name = "raw", .incarnation = 1, .window = 1 << 20};
    assert_true (raw_say (self, &link_hello_record, &hello, ""));
    raw_receive_frame (self, frame); /* the node's hello */
}

/*  Returns how many MiB of a message the peer can send before the node closes the connection, at
    most 200. Some of them are in the kernel's buffers at that time. */
static size_t raw_send_endless (raw_t *self)
{
    uint8_t *data = calloc (1, MIB);
    size_t sent = 0;
    while (sent < 200 && raw_part (self, data, MIB, MORE))
        sent++;
    free (data);
    return sent;
}

static double ended (void)
{
    return metric_value (
        metrics_counter (runtime_metrics (node.runtime), "nexus_link_exceeded_total",
                         "Connections ended because their peer sent too much.", "link=\"link\""));
}

/*  ---- tests ---------------------------------------------------------------------------- */

static double taken_in (void)
{
    return metric_value (metrics_counter (runtime_metrics (node.runtime),
                                          "nexus_link_messages_total", "",
                                          "link=\"link\",direction=\"in\""));
}

static void a_message_without_end_ends_its_connection (void **state)
{
    (void)state;
    static const role_t roles[] = {ROLE_JOINER, ROLE_TASK, ROLE_WORKER, ROLE_MASTER};
    for (size_t i = 0; i < 4; i++) {
        raw_t raw;
        raw_open (&raw, roles[i]);
        assert_true (raw_send_endless (&raw) < 200);
        assert_true (WAIT_FOR (ended () == (double)i + 1, 20000));
        close (raw.fd);
    }
}

static void a_stranger_is_cut_short_before_the_handshake (void **state)
{
    (void)state;
    raw_t raw;
    raw_connect (&raw);
    uint8_t *data = calloc (1, MIB);
    static const uint8_t head[9] = {0x06, 0, 0, 0, 0, 0, 0x3f, 0, 0}; /* a command of 4 MB */
    raw_send (&raw, head, sizeof head);
    raw_send (&raw, data, MIB);
    assert_true (WAIT_FOR (ended () == 1, 20000));
    assert_int_equal (recv (raw.fd, data, 1, 0), 0);
    free (data);
    close (raw.fd);
}

/*  The kernel counts heartbeats as received, but the node never reads them as messages. So their
    bytes must not add up. */
static void heartbeats_do_not_add_up (void **state)
{
    (void)state;
    raw_t raw;
    raw_open (&raw, ROLE_JOINER); /* may send 8 KiB before a message is complete */
    for (int round = 0; round < 20; round++) {
        for (int i = 0; i < 50; i++)
            assert_true (raw_part (&raw, "\4PING\0", 7, COMMAND));
        assert_true (raw_say (&raw, &join_record, &(join_t){0}, "app"));
        assert_true (WAIT_FOR (taken_in () == round + 1, 10000));
        clock_t until = clock () + CLOCKS_PER_SEC / 100;
        while (clock () < until) /* the node checks only after its process has worked */
            continue;
        usleep (50000);
    }
    assert_int_equal (ended (), 0);
    close (raw.fd);
}

/*  ---- flows ------------------------------------------------------------------------- */

/*  Returns a TCP socket on which that many bytes have arrived. */
static int socket_with_bytes (size_t size)
{
    char bytes[1000] = {0};
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl (INADDR_LOOPBACK)}};
    socklen_t length = sizeof address;
    int listener = socket (AF_INET, SOCK_STREAM, 0), sender = socket (AF_INET, SOCK_STREAM, 0);
    assert_int_equal (bind (listener, (struct sockaddr *)&address, length), 0);
    assert_int_equal (listen (listener, 1), 0);
    getsockname (listener, (struct sockaddr *)&address, &length);
    assert_int_equal (connect (sender, (struct sockaddr *)&address, length), 0);
    int fd = accept (listener, NULL, NULL);
    assert_int_equal (send (sender, bytes, size, 0), size);
    assert_int_equal (recv (fd, bytes, size, MSG_WAITALL), size);
    close (sender);
    close (listener);
    return fd;
}

static void note_excess (void *context, int fd, uint64_t bytes)
{
    (void)bytes;
    assert_int_equal (*(int *)context, -1);
    *(int *)context = fd;
}

static void flows_share_the_budget_of_their_connection (void **state)
{
    (void)state;
    link_budget_t *budget = link_budget_new ();
    uint64_t rounds = 0;
    int fds[4], exceeded = -1;
    for (int i = 0; i < 4; i++) {
        fds[i] = socket_with_bytes (400);
        link_budget_watch (budget, fds[i], &rounds, 1000);
    }
    link_budget_share (budget, fds[0], fds[1]);
    link_budget_share (budget, fds[2], fds[1]);
    while (clock () < CLOCKS_PER_SEC / 100) /* it looks only after this process has worked */
        continue;
    link_budget_check (budget, note_excess, &exceeded);
    assert_int_equal (exceeded, fds[1]);
    for (int i = 0; i < 4; i++)
        close (fds[i]);
    link_budget_destroy (&budget);
}

#define NODE(test) cmocka_unit_test_setup_teardown (test, open_node, close_node)

int main (void)
{
    const struct CMUnitTest tests[] = {
        NODE (a_message_without_end_ends_its_connection),
        NODE (a_stranger_is_cut_short_before_the_handshake),
        NODE (heartbeats_do_not_add_up),
        cmocka_unit_test (flows_share_the_budget_of_their_connection),
    };
    return cmocka_run_group_tests_name ("link_budget", tests, NULL, NULL);
}
