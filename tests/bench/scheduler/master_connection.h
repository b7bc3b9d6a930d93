/*  master_connection - the least that speaks the protocol of links to a master

    A real link has threads and timers of its own, so one machine cannot run thousands. This is one
    socket with the same encryption, frames, hello, credit and heartbeats (docs/internals/links.md).
    It sends little, so it does not wait for credit. It never reconnects.
*/
#pragma once

#include "transport/join_token.h"
#include "transport/link_frame.h"

typedef struct {
    void *socket;
    int fd;    /* becomes readable when frames may have arrived; edge-triggered */
    bool open; /* the master has answered the hello */
    uint64_t received, credited;
} master_connection_t;

typedef void (master_message_fn) (void *owner, const link_envelope_t *envelope);

/*  Ends the program with this message. */
_Noreturn void bench_fail (const char *what, const char *why);

/*  Connects from an address on loopback that belongs to this number alone, as a machine has one. */
void master_connection_open (master_connection_t *self, void *zmq,
                             const join_token_master_t *master, const keypair_t *key,
                             const char *name, size_t number);
/*  Sends a message. Afterwards call master_connection_read, because fd may miss frames. */
void master_connection_send (master_connection_t *self, link_envelope_t envelope,
                             const record_t *kind, const void *body);
void master_connection_send_credit (master_connection_t *self);
/*  Calls take for each message that has arrived. */
void master_connection_read (master_connection_t *self, master_message_fn *take, void *owner);
