/*  link_dial - what the files share that open a connection and keep it open

    A file calls only files that come before it in this list:

    link_attempt.c    tries one way: the name, the connector, the socket, the handshake
    link_failures.c   why ways have failed
    link_directory.c  asks the directory for ways, and reports to it
    link_race.c       tries all ways, in rounds, until one shows the right key
    link_dial.c       uses the winner, and begins the next race
    link_holders.c    which actors need the connection
    link_watch.c      finds connections that make no progress
*/
#pragma once

#include "transport/link/link_private.h"

enum {
    CONNECT_MS = 10000,  /* ZMQ_CONNECT_TIMEOUT */
    HANDSHAKE_MS = 30000 /* ZMQ_HANDSHAKE_IVL */
};

static inline int64_t link_now_ms (const link_t *self)
{
    return NS_TO_MS (context_now (self->ctx));
}

/*  ---- link_attempt.c ------------------------------------------------------- */

typedef enum {
    ATTEMPT_RUNS,
    ATTEMPT_WON,           /* the peer has shown its key, and accepts ours */
    ATTEMPT_REJECTED,      /* the peer has shown its key, and does not accept ours */
    ATTEMPT_STRANGER,      /* something else has answered */
    ATTEMPT_NOT_CONNECTED, /* libzmq does not say why */
    ATTEMPT_FAILED
} attempt_end_t;

typedef struct {
    attempt_end_t end;
    const char *reason; /* valid until the end of the callback */
} attempt_t;

void endpoints_set (endpoints_t *self, const record_strings_t *endpoints);
bool endpoints_have (const endpoints_t *self, const char *endpoint);
/*  Makes a way that waits. address is NULL, or what the name of the endpoint stands for. */
way_t way_make (way_kind_t kind, const char *endpoint, const char *address);
/*  Returns the address of the resolver, which it starts if necessary; NULL if that fails. */
const address_t *attempt_resolver (link_t *self);

attempt_t attempt_start (link_t *self, dial_t *dial, way_t *way);
/*  Handles the reply to way->query. A name that was resolved becomes one way for each address, so
    pointers to ways are invalid if the result is ATTEMPT_RUNS. */
attempt_t attempt_take_reply (link_t *self, dial_t *dial, way_t *way, const message_t *reply);
attempt_t attempt_read_events (link_t *self, way_t *way);
/*  Closes the socket of a way, and marks it as failed. */
void attempt_close (link_t *self, way_t *way);

/*  ---- link_failures.c ------------------------------------------------------ */

/*  Notes why a way has failed. With explain, the resolver looks for a better reason. */
void failures_note (link_t *self, dial_t *dial, const way_name_t *way, const char *reason,
                    bool explain);
/*  Returns false if the reply is not for a failure of this dial. */
bool failures_take_reply (dial_t *dial, const message_t *reply);
bool failures_have_recent (const dial_t *dial, const way_name_t *way);
/*  Forgets what does not explain why the connection takes its way. */
void failures_end (dial_t *dial);
/*  Forgets the failures of endpoints that are not tried any more. */
void failures_keep (dial_t *dial, const endpoints_t *endpoints);
/*  Writes "HOST:PORT: REASON; ...". Returns text. */
const char *failures_text (const dial_t *dial, char *text, size_t size);
/*  These log now and then that there is no connection. */
void failures_log (link_t *self, dial_t *dial);
void failures_log_rejection (link_t *self, dial_t *dial, const way_name_t *way);

/*  ---- link_directory.c ----------------------------------------------------- */

/*  Asks where the peer is. Returns false if this link has no directory. */
bool directory_ask (link_t *self, dial_t *dial);
/*  Returns false if the reply is not the answer to that. */
bool directory_take_reply (dial_t *dial, const message_t *reply);
/*  Returns the direct endpoints of the peer: those from the directory, or else the given ones. */
const endpoints_t *directory_endpoints (const dial_t *dial);
void directory_report (link_t *self, dial_t *dial, bool wanted);

/*  ---- link_race.c ---------------------------------------------------------- */

/*  Tries all ways until one wins, after this delay. Attempts that are running go on. */
void race_start (link_t *self, dial_t *dial, int64_t delay_ms);
/*  Tries each way once, down to that kind, and no door instead of a direct connection. Does nothing while a race of race_start is on. */
void race_start_once (link_t *self, dial_t *dial, way_kind_t worst);
void race_stop (link_t *self, dial_t *dial);
/*  Does what is due, and sets the timer. */
void race_step (link_t *self, dial_t *dial);
/*  Ends attempts whose end libzmq has not reported in time. */
void race_expire (link_t *self, dial_t *dial);
/*  Returns false if the reply is not for this race. */
bool race_take_reply (link_t *self, dial_t *dial, const message_t *reply);
/*  Reads what has happened to an attempt. If it has won, this ends the race, and passes the way and
    its socket to the caller. */
bool race_read_events (link_t *self, dial_t *dial, way_t *way, way_t *ret_winner);

/*  ---- link_dial.c ---------------------------------------------------------- */

poll_fn dial_attempt_events; /* for link_attempt.c */
/*  Dials anew beside a connection that makes no progress, or stops that. */
void dial_stalled (link_t *self, dial_t *dial, const char *reason);
void dial_recovered (link_t *self, dial_t *dial);
/*  Closes the connection, and opens another one at once. */
void dial_renew (link_t *self, dial_t *dial);
/*  Follows a change of the peer's entry in the keyring. */
void dial_follow_credentials (link_t *self, dial_t *dial);
/*  Handles deadlines and reports. Call it every STALL_STEP_MS. */
void dial_tick (link_t *self, dial_t *dial);
