/*  event_order - puts the events of accepted connections in order

    libzmq's listener hands a connection to an I/O thread, and only then reports that it has
    accepted it. If that is another thread, the first message or the end of the connection can
    overtake the report.
*/
#pragma once

#include <stdbool.h>

typedef struct event_order event_order_t;

event_order_t *event_order_new (void);
void event_order_destroy (event_order_t **self_p);

/*  Notes a listening socket of the server. */
void event_order_listening (event_order_t *self, int fd);
/*  Each notes an event, and returns whether it counts. If the end of a connection comes first,
    neither counts. */
bool event_order_accepted (event_order_t *self, int fd);
bool event_order_ended (event_order_t *self, int fd);
/*  Returns whether fd is an open connection of the server that the events do not show as open. That
    ends soon: its event comes, or libzmq closes it. */
bool event_order_is_due (const event_order_t *self, int fd);
