/*  master_connection - the least that speaks the protocol of links to a master */
#include "tests/bench/scheduler/master_connection.h"

#include "transport/link.h"

#include <stdio.h>
#include <stdlib.h>
#include <zmq.h>

enum { VERSION = 2, WINDOW = 8 << 20, ZMTP_HEARTBEAT_MS = 2000 };

void bench_fail (const char *what, const char *why)
{
    fprintf (stderr, "simulated_workers: %s: %s\n", what, why);
    _Exit (1);
}

static void set_option (void *socket, int option, const void *value, size_t size)
{
    if (zmq_setsockopt (socket, option, value, size))
        bench_fail ("cannot set a socket option", zmq_strerror (zmq_errno ()));
}

void master_connection_open (master_connection_t *self, void *zmq,
                             const join_token_master_t *master, const keypair_t *key,
                             const char *name, size_t number)
{
    *self = (master_connection_t){.socket = zmq_socket (zmq, ZMQ_DEALER)};
    if (!self->socket)
        bench_fail ("cannot open a socket", zmq_strerror (zmq_errno ()));
    set_option (self->socket, ZMQ_CURVE_SERVERKEY, master->key.bytes, sizeof (master->key));
    set_option (self->socket, ZMQ_CURVE_PUBLICKEY, key->public_key.bytes, sizeof (key->public_key));
    set_option (self->socket, ZMQ_CURVE_SECRETKEY, key->secret_key.bytes, sizeof (key->secret_key));
    set_option (self->socket, ZMQ_RECONNECT_IVL, &(int){-1}, sizeof (int));
    set_option (self->socket, ZMQ_RCVHWM, &(int){0}, sizeof (int));
    set_option (self->socket, ZMQ_HEARTBEAT_IVL, &(int){ZMTP_HEARTBEAT_MS}, sizeof (int));
    set_option (self->socket, ZMQ_HEARTBEAT_TIMEOUT, &(int){0}, sizeof (int));
    char endpoint[256];
    snprintf (endpoint, sizeof (endpoint), "tcp://127.1.%zu.%zu:0;%s", number / 250,
              number % 250 + 1, master->endpoint + strlen ("tcp://"));
    if (zmq_getsockopt (self->socket, ZMQ_FD, &self->fd, &(size_t){sizeof (self->fd)}) ||
        zmq_connect (self->socket, endpoint))
        bench_fail (endpoint, zmq_strerror (zmq_errno ()));
    link_hello_t hello = {.version = VERSION,
                          .name = name,
                          .incarnation = number + 1,
                          .window = WINDOW,
                          .service = 1};
    master_connection_send (self, (link_envelope_t){0}, &link_hello_record, &hello);
}

void master_connection_send (master_connection_t *self, link_envelope_t envelope,
                             const record_t *kind, const void *body)
{
    static buffer_t frame;
    buffer_clear (&frame);
    envelope.kind = kind->id;
    link_frame_append (&frame, &envelope, kind, body);
    if (zmq_send (self->socket, frame.data, frame.size, ZMQ_DONTWAIT) == -1)
        bench_fail ("the master has closed a connection, or does not read",
                    zmq_strerror (zmq_errno ()));
}

void master_connection_send_credit (master_connection_t *self)
{
    self->credited = self->received;
    master_connection_send (self, (link_envelope_t){0}, &link_credit_record,
                            &(link_credit_t){.received = self->received});
}

static void take_own_record (master_connection_t *self, const link_envelope_t *envelope)
{
    if (envelope->kind == link_refusal_record.id)
        bench_fail ("the master has refused a connection", "see its log");
    if (envelope->kind != link_hello_record.id || self->open)
        return;
    self->open = true;
    master_connection_send_credit (self);
}

void master_connection_read (master_connection_t *self, master_message_fn *take, void *owner)
{
    zmq_msg_t part;
    zmq_msg_init (&part);
    while (zmq_msg_recv (&part, self->socket, ZMQ_DONTWAIT) != -1) {
        const uint8_t *data = zmq_msg_data (&part);
        link_frame_t frame = {data, data + zmq_msg_size (&part)};
        link_envelope_t envelope = {0};
        while (link_frame_next (&frame, &envelope) == 1)
            if (*envelope.to_actor)
                take (owner, &envelope);
            else
                take_own_record (self, &envelope);
        if (*envelope.to_actor)
            self->received += zmq_msg_size (&part) + WINDOW / 1024;
        if (self->received - self->credited >= WINDOW / 4)
            master_connection_send_credit (self);
    }
    zmq_msg_close (&part);
}
