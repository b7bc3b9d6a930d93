/*  master_connection - the least that speaks the protocol of links to a master

    A real link has threads and timers of its own, so one machine cannot run thousands. This is one
    socket with the same frames, hello and credit (docs/internals/links.md). It sends little, so it does
    not wait for credit. It never reconnects.
*/
#pragma once

#include "tests/bench/scheduler/curve_client.h"
#include "transport/link/link_frame.h"

typedef void (master_message_fn) (void *owner, const link_envelope_t *envelope);

typedef struct {
    struct sockaddr_in address;
    record_key_t key;
} master_address_t;

/*  Set the first three members before master_connection_open. */
typedef struct {
    const char *name;
    master_message_fn *take; /* gets each message for an actor */
    void *owner;
    curve_client_t client;
    bool open; /* the master has answered the hello */
    uint64_t received, credited;
} master_connection_t;

/*  Connects from an address on loopback that belongs to this number alone, as a machine has one. */
void master_connection_open (master_connection_t *self, const master_address_t *master,
                             const keypair_t *key, size_t number);
void master_connection_send (master_connection_t *self, link_envelope_t envelope,
                             const record_t *kind, const void *body);
void master_connection_send_credit (master_connection_t *self);
/*  Waits for bytes, and handles them. */
void master_connection_read (master_connection_t *self);
