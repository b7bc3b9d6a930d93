/*  cut - drops the traffic with some nodes for a time, as a cut cable does

    Each actor that owns connections has a cut_t, and gets a cut_order when a drill begins. It mutes
    its sockets to those nodes: the kernel drops all packets that arrive there, also
    acknowledgements. So TCP retransmits, backs off and gives up as in a real partition, and a
    connection that outlasts the cut loses no byte. Where the kernel cannot do that, the
    connection is ended instead.

    The end is a time on this machine's monotonic clock, so it needs no message. Nothing is stored: a
    process that restarts is not cut.
*/
#pragma once

#include "runtime/array.h"
#include "runtime/record/record.h"

/* clang-format off */

/*  From a local actor. It replaces the one before. There is no reply. */
#define CUT_ORDER(F) \
    F (BYTES, nodes, _, .max = 16777216, .doc = "The nodes and ranks on the other side: 32 bytes each.") \
    F (INT, begin_ns, _, .doc = "When the cut begins, by the monotonic clock.") \
    F (INT, end_ns, _, .doc = "When it ends.")
RECORD_DECLARE (cut_order, CUT_ORDER)

/* clang-format on */

/*  Why a connection is not even tried. */
#define CUT_REASON "a drill has cut this path"

typedef struct {
    uint64_t cookie; /* of the socket, because libzmq may close the descriptor; 0: not muted */
    bool has_lost;   /* its owner has dropped a message of it */
} cut_socket_t;

/*  All zero: nothing is cut. */
typedef struct {
    ARRAY (record_key_t) nodes; /* sorted */
    int64_t begin_ns, end_ns;
    ARRAY (cut_socket_t) sockets; /* by descriptor */
} cut_t;

void cut_take (cut_t *self, const cut_order_t *order);
/*  Mends all sockets, and forgets the order. */
void cut_free (cut_t *self);

/*  Returns whether the cut is in force. Calls cut_free once it has ended, so call this regularly. */
bool cut_update (cut_t *self, int64_t now_ns);
/*  Returns whether the cut is in force, and the node is on its other side. */
bool cut_blocks (const cut_t *self, const record_key_t *node, int64_t now_ns);

/*  Mutes a socket until the cut ends. Ignores -1, and a socket that is muted already. */
void cut_mute (cut_t *self, int fd);
/*  The same for a connection of which the caller has dropped a message. It ends with the cut, so that
    its peer connects again at once. */
void cut_refuse (cut_t *self, int fd);
