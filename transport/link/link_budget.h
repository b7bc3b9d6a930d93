/*  link_budget - how much a connection may make this process keep

    libzmq gathers the parts of a message until the last one has come, and its
    high-water mark counts whole messages only. So a peer could fill the memory with
    a message that never ends, and the link would not see a byte of it. This
    compares what the kernel has received on each connection with what the link has
    taken out of libzmq, and names the connections where the difference is more than
    they may have on its way.

    The kernel counts for TCP only. Its count also has the heartbeats and the
    handshake, which are never taken out: a message that comes while nothing else
    waited shows that all before it was taken, so they don't add up.

    For one thread.
*/
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

typedef struct link_budget link_budget_t;

/*  NULL if memory ended. */
link_budget_t *link_budget_new (void);
void link_budget_destroy (link_budget_t **self_p);

/*  Watches a connection from now on. rounds belongs to its socket, and grows whenever that has
    been read until nothing was left. False if memory ended: the connection must be closed. */
bool link_budget_watch (link_budget_t *self, int fd, const uint64_t *rounds, uint64_t bytes_max);
/*  Changes what it may have on its way. */
void link_budget_allow (link_budget_t *self, int fd, uint64_t bytes_max);
/*  Lets a flow count for the connection first, as long as that is watched. */
void link_budget_share (link_budget_t *self, int fd, int first);
void link_budget_forget (link_budget_t *self, int fd);
/*  The same, unless the descriptor belongs to a connection of another socket by now. */
void link_budget_forget_socket (link_budget_t *self, int fd, const uint64_t *rounds);
/*  Forgets all connections of a socket. */
void link_budget_forget_all (link_budget_t *self, const uint64_t *rounds);

/*  Bytes that a part of that size takes on the wire. */
size_t link_budget_wire_size (size_t part);
/*  Notes that a whole message was taken out, of that size on the wire. */
void link_budget_taken (link_budget_t *self, int fd, size_t wire_size);

/*  Compares all connections if this process has worked enough since the last time to have received
    much. Calls exceeded for each that is over its budget, and forgets it. True if one has used
    half of it: then read the sockets until nothing is left, so that its next message shows
    whether that is heartbeats. */
bool link_budget_check (link_budget_t *self,
                        void (*exceeded) (void *context, int fd, uint64_t bytes), void *context);
