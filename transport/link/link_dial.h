/*  link_dial - the sockets and messages of a dialer (dial/dialer.h), which makes the decisions

    link_attempt.c    tries one way: the name, the connector, the socket, the handshake
    link_dial_log.c   logs why there is no connection
    link_directory.c  asks the directory for ways, and reports to it
    link_dial.c       passes events to the dialer, and carries out its actions
    link_holders.c    which actors need the connection
*/
#pragma once

#include "transport/link/link_private.h"

static inline int64_t link_now_ms (const link_t *self)
{
    return NS_TO_MS (context_now (self->ctx));
}

/*  ---- link_attempt.c ------------------------------------------------------- */

typedef struct {
    attempt_end_t end;
    const char *reason; /* valid until the end of the callback */
} attempt_t;

way_t way_make (way_kind_t kind, const char *endpoint, const char *address);
/*  Returns the address of the resolver, which it starts if necessary; NULL if that fails. */
const address_t *attempt_resolver (link_t *self);

attempt_t attempt_start (link_t *self, dial_t *dial, way_t *way);
/*  Handles the reply to way->query. It must not be the addresses of a name. */
attempt_t attempt_take_reply (link_t *self, dial_t *dial, way_t *way, const message_t *reply);
attempt_t attempt_read_events (link_t *self, way_t *way);
/*  Closes the socket of a way, and marks it as failed. */
void attempt_close (link_t *self, way_t *way);

/*  ---- link_dial_log.c ------------------------------------------------------ */

/*  Carries out one of the actions DIAL_LOG_*. */
void dial_log (link_t *self, dial_t *dial, const dial_action_t *action);

/*  ---- link_directory.c ----------------------------------------------------- */

/*  Asks where the peer is. */
void directory_ask (link_t *self, dial_t *dial);
/*  Takes the answer to that. Returns the event for the dialer, which borrows from the reply. */
dial_event_t directory_take_reply (dial_t *dial, const message_t *reply);
void directory_report (link_t *self, dial_t *dial, bool wanted);
