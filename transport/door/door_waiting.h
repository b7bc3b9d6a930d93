/*  door_waiting - limits the connections that have not shown yet what they are for

    There may be 64 from each address (IPv6: each /64 network), and 512 in all; fewer if the process
    may open few files. One more closes the oldest one; those that have sent nothing are closed
    first. These are the limits of the API for clients without a token.

    For one thread.
*/
#pragma once

#include "runtime/array.h"
#include "runtime/metrics.h"
#include "runtime/record/record.h"
#include "transport/descriptors.h"
#include "transport/origin.h"

enum { DOOR_WAITING_MAX = 512, DOOR_WAITING_PER_ADDRESS_MAX = 64, DOOR_WAITING_MS = 15000 };

typedef struct {
    int fd;
    origin_t origin;
    int64_t since_ns;
    bool silent;         /* it has sent nothing */
    bool nested;         /* it is the content of another connection */
    record_key_t ticket; /* of a tunnel's end */
} door_waiter_t;

typedef struct {
    ARRAY (door_waiter_t) list; /* oldest first */
    size_t max;
    int epoll_fd;  /* reports each arrival of bytes once, with the descriptor; -1: not wanted */
    metric_t *cut; /* counts those that were closed because of a limit */
} door_waiting_t;

/*  epoll_fd is borrowed. */
void door_waiting_init (door_waiting_t *self, int epoll_fd, metric_t *cut);
/*  Closes all connections. */
void door_waiting_free (door_waiting_t *self);

/*  Takes over the connection, and closes another one if there are too many. */
void door_waiting_add (door_waiting_t *self, const door_waiter_t *waiter);
/*  Removes the connection at this index of the list. It belongs to the caller from now on. */
door_waiter_t door_waiting_take (door_waiting_t *self, size_t index);
/*  Closes the connection at this index of the list. */
void door_waiting_cut (door_waiting_t *self, size_t index);
/*  Closes the connections that came before this time. */
void door_waiting_expire (door_waiting_t *self, int64_t before_ns);
