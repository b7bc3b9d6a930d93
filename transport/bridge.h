/*  bridge - copies bytes between two sockets, in both directions, without reading them

        self->bridges = bridges_new (ended, self, error);
        context_poll (ctx, NULL, bridges_fd (self->bridges), POLLIN, ready); // calls bridges_serve
        bridge_join (self->bridges, a, b, data);

    A set of bridges belongs to one I/O actor. The bytes pass a pipe (splice). A bridge holds at most
    64 KiB for each direction, and only while its receiver is slow. It ends when one of its sockets
    has ended and all bytes from there were passed on, or when a peer has been dead for 25 s.
*/
#pragma once

#include "runtime/error.h"
#include "transport/origin.h"

typedef struct bridges bridges_t;
typedef struct bridge bridge_t;

/*  Called by bridges_serve before a bridge is closed and freed. It may close other bridges. */
typedef void (bridge_ended_fn) (void *owner, bridge_t *bridge);

/*  Call it on the actor's thread: it blocks SIGPIPE there. ended may be NULL. */
bridges_t *bridges_new (bridge_ended_fn *ended, void *owner, nexus_error_t *error);
/*  Closes all bridges, without calling ended. */
void bridges_destroy (bridges_t **self_p);
/*  Returns a descriptor that is readable while bridges_serve has work. */
int bridges_fd (const bridges_t *self);
void bridges_serve (bridges_t *self);

/*  These three take over their sockets, also if they fail. Then they return NULL with errno. data is
    for the caller. */
bridge_t *bridge_join (bridges_t *set, int a, int b, void *data);
/*  Joins a socket to a link of this process that listens on 127.0.0.1:port. The link finds the
    origin with origin_of. */
bridge_t *bridge_inward (bridges_t *set, int fd, const origin_t *origin, uint16_t port, void *data);
/*  Joins a socket to the first connection that is made to ret_endpoint, within 25 s. If a link of this
    process makes it, that link finds the origin with origin_of. */
bridge_t *bridge_outward (bridges_t *set, int fd, const origin_t *origin,
                          char ret_endpoint[ORIGIN_TEXT_MAX], void *data);
/*  Closes both sockets, without calling ended. */
void bridge_close (bridge_t **self_p);

/*  Gives a socket the options of a bridge: no delay, and an end when its peer is dead. */
void bridge_tune (int fd);

void *bridge_data (const bridge_t *self);
/*  Side 0 is the first socket of the functions above, side 1 the other one. */
int bridge_socket (const bridge_t *self, int side);
/*  Returns how many bytes have come from a side. */
uint64_t bridge_bytes (const bridge_t *self, int side);

/*  Subtracts all bytes from *allowance, which several bridges may share, and pauses while it is not
    positive. After adding to allowances, call bridges_resume. NULL: no limit. */
void bridge_limit (bridge_t *self, int64_t *allowance);
void bridges_resume (bridges_t *self);
/*  Returns whether bytes wait for the allowance. */
bool bridge_is_paused (const bridge_t *self);
