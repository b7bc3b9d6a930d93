/*  master_connection - the least that speaks the protocol of links to a master */
#include "tests/bench/scheduler/master_connection.h"

#include "transport/link.h"

enum { VERSION = 2, WINDOW = 8 << 20, FIRST_ADDRESS = 127 << 24 | 1 << 16 | 1 };

void master_connection_open (master_connection_t *self, const master_address_t *master,
                             const keypair_t *key, size_t number)
{
    const struct sockaddr_in from = {.sin_family = AF_INET,
                                     .sin_addr = {htonl ((uint32_t)(FIRST_ADDRESS + number))}};
    curve_client_open (&self->client, &from, &master->address, &master->key, key);
}

void master_connection_send (master_connection_t *self, link_envelope_t envelope,
                             const record_t *kind, const void *body)
{
    static buffer_t frame;
    buffer_clear (&frame);
    envelope.kind = kind->id;
    link_frame_append (&frame, &envelope, kind, body);
    curve_client_send (&self->client, frame.data, frame.size);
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

static void take_frame (void *owner, const uint8_t *data, size_t size)
{
    master_connection_t *self = owner;
    if (!data) {
        link_hello_t hello = {.version = VERSION,
                              .name = self->name,
                              .incarnation = 1,
                              .window = WINDOW,
                              .service = 1};
        master_connection_send (self, (link_envelope_t){0}, &link_hello_record, &hello);
        return;
    }
    link_frame_t frame = {data, data + size};
    link_envelope_t envelope = {0};
    while (link_frame_next (&frame, &envelope) == 1)
        if (*envelope.to_actor)
            self->take (self->owner, &envelope);
        else
            take_own_record (self, &envelope);
    if (*envelope.to_actor)
        self->received += size + WINDOW / 1024;
    if (self->received - self->credited >= WINDOW / 4)
        master_connection_send_credit (self);
}

void master_connection_read (master_connection_t *self)
{
    curve_client_read (&self->client, take_frame, self);
}
