/*  link_anonymous - limits the connections without a hello of a member

    Each connection costs memory, up to 40 KiB, before its peer is known. So
    connections without a hello are counted, in all and by address, and so are those of
    joiners. When there are too many, one of them is closed: the oldest, if
    it is older than a second, else the newest. So silent connections cannot keep others out,
    and many correct nodes are served in their order.

    For one thread.
*/
#pragma once

#include <stdint.h>

enum {
    ANONYMOUS_MAX = 1024,
    ANONYMOUS_ADDRESS_MAX = 512, /* of one IPv4 address, or of one IPv6 network (/64) */
    ANONYMOUS_PATIENCE_MS = 1000
};

typedef struct link_strangers link_anonymous_t;

/*  NULL if memory ended. */
link_anonymous_t *link_anonymous_new (void);
void link_anonymous_destroy (link_anonymous_t **self_p);

/*  Counts a connection. Returns the descriptor of the one that has to go, which is counted no more;
    -1: none has to. */
int link_anonymous_add (link_anonymous_t *self, int fd, int64_t now_ms);
/*  It is no stranger any more, or gone; does nothing if it isn't counted. */
void link_anonymous_remove (link_anonymous_t *self, int fd);
