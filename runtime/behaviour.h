/*  behaviour - how to write an actor

    An actor has a behaviour: functions that are called when something happens. A counter that
    replies to each ping, and logs once a minute:

        typedef struct {
            uint64_t pings;
        } counter_t;

        static int counter_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
        {
            context_after (ctx, MS_TO_NS (60000), 0);
            return 0;
        }

        static void counter_receive (void *state, context_t *ctx, const message_t *message)
        {
            counter_t *self = state;
            const ping_t *ping = message_body (message, ping);
            if (ping)
                context_reply (ctx, message, &pong_record, &(pong_t){.number = ++self->pings});
        }

        static void counter_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
        {
            counter_t *self = state;
            log_info (context_log (ctx), "still counting", LOG_UINT ("pings", self->pings));
            context_after (ctx, MS_TO_NS (60000), 0);
        }

        const behaviour_t counter_behaviour = {.name = "counter",
                                               .state_size = sizeof (counter_t),
                                               .start = counter_start,
                                               .receive = counter_receive,
                                               .timer = counter_timer};

    Shells. Two programs run behaviours: the host in production (host.h) and the simulator, in
    virtual time (simulator/simulator.h). Such a program is called a shell. The same behaviour runs
    in both, and takes the same decisions from the same inputs.

    Rules. A behaviour is deterministic: it uses no socket, file, thread, clock or random source of
    its own. Everything comes from its context. It never blocks: slow work (a flush of the disk, the
    start of a process, a name lookup) is a request to an I/O actor.

    I/O actors may also wait for sockets and file descriptors (context_poll). They run only in
    production.

    Turns. A shell calls receive and timer for everything that is waiting (at most 1,024 messages).
    Then it calls end_turn once. Do work there that is cheaper for many messages together, for
    example one disk flush. At low load a turn has one message.

    Threads. Call the functions of a context only inside a callback of its own actor.
*/
#pragma once

#include "runtime/log.h"
#include "runtime/message.h"
#include "runtime/metrics.h"

#include <poll.h>

typedef struct context context_t;
typedef struct behaviour behaviour_t;

struct behaviour {
    const char *name;
    size_t state_size; /* of the actor's state, which is zeroed before start */
    /*  Starts the actor. args belong to the actor's creator, and live longer than the actor.
        Returns -1 with an error if the actor can't work; then stop is not called. May be NULL. */
    int (*start) (void *self, context_t *ctx, const void *args, nexus_error_t *error);
    /*  Receives a message. Call message_retain to keep it longer than this call. */
    void (*receive) (void *self, context_t *ctx, const message_t *message);
    /*  Handles a timer that has expired: see context_after. May be NULL. */
    void (*timer) (void *self, context_t *ctx, uint64_t timer, uint64_t data);
    /*  Ends a turn. May be NULL. */
    void (*end_turn) (void *self, context_t *ctx);
    /*  Releases what the actor holds. Its children have ended before. May be NULL. */
    void (*stop) (void *self, context_t *ctx);
};

/*  ---- identity, time, random numbers --------------------------------------- */

/*  Returns the address of this actor. */
const address_t *context_self (const context_t *ctx);
/*  Returns the public key of this actor's node. */
const record_key_t *context_node (const context_t *ctx);
/*  Returns the monotonic time in nanoseconds. It does not change within a callback. */
int64_t context_now (const context_t *ctx);
/*  Returns the time of day in milliseconds since 1970. It can jump: show it to users, but take no
    decision from it. */
int64_t context_wall_ms (const context_t *ctx);
/*  Returns a random number; the same one in each run of a simulation with the same seed. */
uint64_t context_random (context_t *ctx);

/*  ---- messages ---------------------------------------------------------- */

/*  Sends a message; body is a value of kind, and is copied. Never blocks and never fails: a message
    that can't be delivered becomes a dead letter (dead_letter.h). */
void context_send (context_t *ctx, const address_t *to, const record_t *kind, const void *body);
/*  Sends a message with a payload. Takes over *payload_p, which becomes NULL. */
void context_send_payload (context_t *ctx, const address_t *to, const record_t *kind,
                           const void *body, payload_t **payload_p);
/*  Sends a request and returns its correlation. Exactly one reply comes to receive, with
    MESSAGE_REPLY and this correlation. It is a failure record if the request could not be delivered
    or handled, and with the code NEXUS_DEADLINE if no reply came in time. */
uint64_t context_request (context_t *ctx, const address_t *to, const record_t *kind,
                          const void *body, int64_t timeout_ms);
/*  Replies to a request; does nothing if the message is not a request. To reply later, keep the
    request with message_retain. */
void context_reply (context_t *ctx, const message_t *request, const record_t *kind,
                    const void *body);
void context_reply_payload (context_t *ctx, const message_t *request, const record_t *kind,
                            const void *body, payload_t **payload_p);
/*  Replies with a failure record. The text says what failed, where, why, and what to do. */
void context_reply_failure (context_t *ctx, const message_t *request, nexus_code_t code,
                            const char *format, ...) __attribute__ ((format (printf, 4, 5)));
/*  Sends a message on to another local actor, unchanged. The reply to a request goes to its first
    sender. */
void context_forward (context_t *ctx, const message_t *message, const address_t *to);

/*  Delivers now what was sent in this callback, instead of at its end. Call it before a system call
    that takes long. */
void context_flush (context_t *ctx);

/*  ---- timers ------------------------------------------------------------ */

/*  Starts a timer and returns its id. The behaviour's timer function is called once, after at least
    delay_ns, with this id and data. */
uint64_t context_after (context_t *ctx, int64_t delay_ns, uint64_t data);
/*  Stops a timer. Does nothing if the timer has expired or does not exist. */
void context_cancel (context_t *ctx, uint64_t timer);

#define MS_TO_NS(ms) ((int64_t)(ms)*1000000)
#define NS_TO_MS(ns) ((int64_t)(ns) / 1000000)

/*  ---- other actors ------------------------------------------------------ */

typedef enum {
    RESTART_PERMANENT, /* always restarted */
    RESTART_TRANSIENT, /* restarted if it failed */
    RESTART_TEMPORARY  /* never restarted */
} restart_t;

/*  How to start an actor. */
typedef struct {
    const behaviour_t *behaviour;
    const char *name; /* 1 to 23 characters */
    uint64_t instance;
    const void *args;         /* for start; must live until the actor has ended */
    bool thread;              /* runs on a thread of its own, not on its parent's */
    restart_t restart;        /* for a supervisor (supervisor.h) */
    int64_t shutdown_ms;      /* time limit for its stop; 0: 5,000 */
    size_t mailbox_count_max; /* data messages that may wait; 0: 65,536 */
    size_t mailbox_bytes_max; /* and their bytes; 0: 256 MiB */
} child_t;

/*  Returns -1 with an error if the name is invalid. The host and the simulator call it. */
int actor_check (const child_t *child, nexus_error_t *error);

/*  Starts a child and returns when its start function has returned. This actor gets a down record
    when the child ends. Returns -1 with an error if the start failed or the address is in use. */
int context_spawn (context_t *ctx, const child_t *child, nexus_error_t *error);
/*  Asks a child to stop. Its down record comes when it has stopped. */
void context_stop_child (context_t *ctx, const address_t *child);
/*  Sends this actor a down record when the other one ends; at once if there is no such actor. */
void context_watch (context_t *ctx, const address_t *actor);
/*  Ends this actor after the current callback, without an error. */
void context_stop (context_t *ctx);
/*  Ends this actor after the current callback, with an error. */
void context_fail (context_t *ctx, const nexus_error_t *error);

/*  ---- log and metrics --------------------------------------------------- */

/*  Returns the log of this actor: log_info (context_log (ctx), ...). */
log_t *context_log (const context_t *ctx);
/*  Returns the metrics of this actor's node. */
metrics_t *context_metrics (const context_t *ctx);

/*  ---- I/O actors only --------------------------------------------------- */

typedef void (poll_fn) (void *self, context_t *ctx, void *socket, int fd, short events);

/*  An event flag for context_poll: the actor promises to receive until the socket is empty, and to
    call context_used whenever it uses the socket in another way. This saves system calls in each
    turn. */
#define POLL_DRAINS 0x4000

/*  Calls ready whenever the libzmq socket (or, if socket is NULL, the file descriptor) has one of
    the events POLLIN and POLLOUT. Call it again to change the events; 0 ends it. ready is called
    again as long as data is left. Fails an assertion in the simulator. */
void context_poll (context_t *ctx, void *socket, int fd, short events, poll_fn *ready);
/*  Reports that the actor has sent on a socket with POLL_DRAINS, or has left data in it. libzmq
    signals an event only once, and may have done it during that call. Does nothing if the socket is
    not polled. */
void context_used (context_t *ctx, void *socket);

typedef struct runtime runtime_t;
/*  Returns the node's runtime (host.h); NULL in the simulator. */
runtime_t *context_runtime (const context_t *ctx);

/*  ---- shells only ------------------------------------------------------- */

/*  What a shell implements. A behaviour never uses it. */
typedef struct {
    int64_t (*now) (const context_t *);
    int64_t (*wall_ms) (const context_t *);
    uint64_t (*random) (context_t *);
    /*  Takes over the message. */
    void (*send) (context_t *, message_t **message_p);
    uint64_t (*request) (context_t *, message_t **message_p, int64_t timeout_ms);
    uint64_t (*after) (context_t *, int64_t delay_ns, uint64_t data);
    void (*cancel) (context_t *, uint64_t timer);
    int (*spawn) (context_t *, const child_t *, nexus_error_t *);
    void (*stop_child) (context_t *, const address_t *);
    void (*watch) (context_t *, const address_t *);
    void (*end) (context_t *, const nexus_error_t *error); /* NULL: without an error */
    void (*poll) (context_t *, void *socket, int fd, short events, poll_fn *ready);
    void (*used) (context_t *, void *socket);
    void (*flush) (context_t *); /* or NULL */
} context_ops_t;

struct context {
    const context_ops_t *ops;
    address_t self; /* with a zero node */
    record_key_t node;
    log_t *log;
    metrics_t *metrics;
    runtime_t *runtime;
    uint64_t trace; /* of the message that is being handled */
};
