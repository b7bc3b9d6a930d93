/*  dialer - keeps one connection to a peer open, by the best way

        racing --- a handshake succeeds ---> connected --- no progress ---> stalled, and racing
           ^                                   |   ^                              |
           +------------ it ends --------------+   +-- it recovers, or another ---+

    A dialer is pure: it has no context, clock or socket. The caller passes an event to dialer_step,
    carries out what dialer_next returns, and sends DIAL_TIMER at due_ms. It may read the fields.
*/
#pragma once

#include "transport/dial/failures.h"
#include "transport/dial/stall.h"

enum {
    CONNECT_MS = 10000,  /* ZMQ_CONNECT_TIMEOUT */
    HANDSHAKE_MS = 30000 /* ZMQ_HANDSHAKE_IVL */
};

typedef struct dialer dialer_t;

typedef enum {
    ATTEMPT_RUNS,
    ATTEMPT_WON,           /* the peer has shown its key, and accepts ours */
    ATTEMPT_REJECTED,      /* the peer has shown its key, and does not accept ours */
    ATTEMPT_STRANGER,      /* something else has answered */
    ATTEMPT_NOT_CONNECTED, /* libzmq does not say why */
    ATTEMPT_FAILED
} attempt_end_t;

/*  The comments name the fields that an event has. */
typedef enum {
    DIAL_START,          /* endpoints; an open connection stays */
    DIAL_START_BESIDE,   /* other: takes its endpoints, and tries its way first */
    DIAL_TIMER,          /* due_ms has come */
    DIAL_TICK,           /* every STALL_STEP_MS */
    DIAL_FOUND,          /* endpoints, and the detour as text; NULL: the directory has failed */
    DIAL_MOVED,          /* endpoints: the directory reports a change */
    DIAL_RESOLVED,       /* way, endpoints: the addresses of its name */
    DIAL_ATTEMPT,        /* way, connected, end, text: it has made progress, or has failed */
    DIAL_EXPLAINED,      /* way, text */
    DIAL_WON,            /* way: after the actions, its socket is the connection */
    DIAL_HELLO,          /* the peer's hello was accepted */
    DIAL_SAMPLE,         /* stall, lost_address: of the open connection */
    DIAL_ENDED,          /* the connection */
    DIAL_REFUSED,        /* a hello, by either side: connect again soon */
    DIAL_RENEW,          /* a key of the connection is retired: connect again at once */
    DIAL_CREDENTIALS,    /* those of the peer have changed */
    DIAL_SMALL_SEGMENTS, /* other: it has connected with them */
    DIAL_STOP            /* the last event */
} dial_event_kind_t;

typedef struct {
    dial_event_kind_t kind;
    const way_name_t *way;
    const record_strings_t *endpoints;
    const char *text;
    const dialer_t *other;
    const stall_t *stall;
    attempt_end_t end;
    bool connected, lost_address;
} dial_event_t;

/*  What the caller knows at each event. */
typedef struct {
    int64_t now_ms;
    uint64_t random;
    size_t credentials; /* of the peer */
    bool is_master, permitted;
    bool open; /* the connection carries messages */
} dial_facts_t;

typedef enum {
    DIAL_FIND,        /* ask the directory */
    DIAL_TRY,         /* way, credential: start an attempt */
    DIAL_CANCEL,      /* way: close its attempt, and send no more events of it */
    DIAL_EXPLAIN,     /* way: find out why it does not connect */
    DIAL_CLOSE,       /* the connection, if there is one */
    DIAL_ABORT,       /* the same, and drop what waits in it */
    DIAL_REPORT,      /* to the directory */
    DIAL_UNREACHABLE, /* do not wait for this peer as a witness */
    DIAL_LOG_FAILURES,
    DIAL_LOG_REJECTION, /* way */
    DIAL_LOG_STALL,     /* reason */
    DIAL_LOG_MTU,
    DIAL_LOG_RESET /* the failures are over */
} dial_action_kind_t;

typedef struct {
    dial_action_kind_t kind;
    way_name_t way;
    size_t credential;
    const char *reason;
} dial_action_t;

/*  What the dialers of one link share. */
typedef struct {
    dialer_t *first;
    const record_strings_t *shared_endpoints; /* where any master may answer */
    bool has_directory;
    bool (*proxy_applies) (const char *host, uint16_t port);
} dialers_t;

struct dialer {
    dialers_t *all;
    dialer_t *next;
    record_key_t key;
    dial_facts_t facts;
    ARRAY (dial_action_t) actions;
    int64_t due_ms; /* 0: no timer */

    endpoints_t given, found;
    bool has_found; /* the directory has answered, so its endpoints count */
    char detour[64];
    failures_t failures;

    way_name_t way; /* of the connection, or the last one that led to the peer */
    bool connected, stalled;
    bool has_left_direct; /* this detour follows a direct connection */
    bool small_segments, has_small_segments; /* the next connection, and this one */
    bool tiny_segments, has_tiny_segments;   /* small ones were lost, too */
    int64_t won_ms;
    stall_t stall;
    unsigned stalls;   /* of the last connections, in a row */
    unsigned refusals; /* since the last hello */
    unsigned retries;  /* of better ways */
    int64_t retry_ms;  /* when they are tried next; 0: never */

    struct {
        bool on;
        bool once;        /* it has one round only, beside a connection that works */
        way_kind_t worst; /* that may be tried */
        ways_t ways;
        unsigned rounds;
        unsigned misses; /* other masters that have answered at a shared endpoint */
        bool begun, rejected;
        int64_t round_ms;  /* when the next round may begin */
        int64_t asking_ms; /* until when the round waits for the directory; 0: it does not */
        int64_t shared_ms, websocket_ms; /* these ways rest until then */
    } race;
};

/*  The first event must be DIAL_START or DIAL_START_BESIDE. */
void dialer_init (dialer_t *self, dialers_t *all, const record_key_t *key);
/*  Call it after the actions of DIAL_STOP. */
void dialer_free (dialer_t *self);
/*  Takes an event, and asserts the invariants. Its actions follow those that still wait. */
void dialer_step (dialer_t *self, const dial_facts_t *facts, const dial_event_t *event);
/*  Takes the next action. Returns false if there is none. */
bool dialer_next (dialer_t *self, dial_action_t *ret_action);
