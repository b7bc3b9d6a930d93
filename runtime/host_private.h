/*  host_private - what the files of the host share

    host.c        the thread, its loop, and the turns of actors
    host_actor.c  how an actor starts and ends, and what its context does
    host_poll.c   sockets and descriptors of I/O actors, and sleep
*/
#pragma once

#include "runtime/array.h"
#include "runtime/pending.h"
#include "runtime/random.h"
#include "runtime/runtime_private.h"
#include "runtime/timers.h"

#include <pthread.h>

enum { TIMER_USER, TIMER_DEADLINE, TIMER_SHUTDOWN };

typedef struct actor actor_t;
typedef struct child_actor child_actor_t;

/*  A child of an actor: on the same host (actor) or on one of its own (host, zactor). */
struct child_actor {
    child_actor_t *next; /* an older one */
    address_t address;
    actor_t *actor;
    host_t *host;
    zactor_t *zactor;
    int64_t shutdown_ms;
    uint64_t timer; /* limits its shutdown; 0: it was not asked to stop */
};

struct actor {
    context_t context; /* first, so that a context_t * is an actor_t * */
    host_t *host;
    const behaviour_t *behaviour;
    mailbox_t *mailbox;
    actor_t *parent;             /* on this host; NULL: this is the root */
    child_actor_t *child_actors; /* newest first */
    timer_list_t timers;
    unsigned polls; /* sockets and descriptors that it polls */
    unsigned depth; /* in the tree of actors */
    bool started;
    bool touched; /* a callback was called since the last end_turn */
    bool ending;
    nexus_code_t code; /* why it failed; NEXUS_OK: it did not fail */
    char *reason;
    metric_t *waiting; /* messages in its mailbox */
    double reported;   /* its share of that metric */
    _Alignas(max_align_t) char state[];
};

typedef struct {
    void *socket; /* of libzmq, or NULL */
    int fd;
    short events;
    poll_fn *ready;
    actor_t *actor; /* NULL: removed */
    bool stale;     /* the libzmq socket was used, so its descriptor may miss events */
    bool found;     /* libzmq reported an event when it was asked */
    bool in_epoll;
    short polled; /* events of its descriptor in the last poll */
} watch_t;

/*  For host_poll.c. */
typedef struct {
    ARRAY (watch_t) watches;
    bool changed;              /* fds must be filled again */
    ARRAY (struct pollfd) fds; /* inbox, pipe, epoll_fd, and the watches that are not in it */
    int epoll_fd;              /* -1: none */
    ARRAY (size_t) by_fd;      /* the indexes of the watches in epoll_fd */
    int64_t polled_ns;         /* the last call of ppoll */
} poller_t;

struct host {
    runtime_t *runtime;
    child_t child;
    address_t address; /* of the root */
    mailbox_t *parent; /* gets a down record when the root ends; or NULL */

    /* Shared by the host's thread and the thread that started it. */
    pthread_mutex_t lock;
    pthread_cond_t changed;
    unsigned references;
    bool failed; /* to start */
    bool ended;
    nexus_error_t error;

    /* For the host's thread. */
    zsock_t *pipe;
    inbox_t *inbox;
    mailbox_t *ready_first, *ready_last; /* actors that get a turn */
    actor_t *root;
    timers_t *timers;
    pending_t *pending;
    sender_t sender;
    random_t random;
    int64_t now; /* in the current callback; 0: the clock was not read yet */
    poller_t poller;
    char root_reason[500];
    nexus_code_t root_code;
};

/*  ---- host.c --------------------------------------------------------------- */

/*  Returns the time of the current callback. */
int64_t host_now (host_t *self);
/*  Prepares a callback: a new time, and the trace of the message. */
void host_enter (actor_t *actor, uint64_t trace);
/*  Gives the actor a turn soon. */
void host_touch (actor_t *actor);
/*  Handles commands of the thread that owns the zactor. */
void host_read_pipe (host_t *self);
/*  Starts a host for a child. parent may be NULL, and gets a down record when the child ends.
    *ret_host gets a reference on the host. */
zactor_t *host_start (runtime_t *runtime, const child_t *child, mailbox_t *parent,
                      host_t **ret_host, nexus_error_t *error);
/*  Waits until the host's thread has ended. Returns false if that takes longer. */
bool host_wait (host_t *self, int64_t timeout_ms);
void host_release (host_t *self);

/*  ---- host_actor.c --------------------------------------------------------- */

/*  Creates and starts an actor. watcher may be NULL, and gets a down record when the actor ends. */
actor_t *actor_begin (host_t *self, const child_t *child, actor_t *parent, mailbox_t *watcher,
                      nexus_error_t *error);
/*  Ends the actor in its next turn. error may be NULL: it did not fail. */
void actor_mark_ending (actor_t *actor, const nexus_error_t *error);
/*  Ends the actor and its children, and frees it. */
void actor_end (actor_t *actor);
/*  Frees a child with a thread of its own, whose down record has come. */
void actor_reap (actor_t *actor, const down_t *down);
/*  Stops waiting for the thread of a child. */
void actor_abandon (actor_t *actor, child_actor_t *child_actor);
/*  Updates the metric of waiting messages. */
void actor_report_depth (actor_t *actor, double depth);

/*  ---- host_poll.c ---------------------------------------------------------- */

void poller_init (poller_t *self);
void poller_free (poller_t *self);
/*  Implement context_poll and context_used. */
void host_watch (actor_t *actor, void *socket, int fd, short events, poll_fn *ready);
void host_used (actor_t *actor, void *socket);
/*  Ends all polls of an actor. */
void host_unwatch (actor_t *actor);
/*  Notes that the actor may have used its sockets, except those with POLL_DRAINS. */
void host_sockets_used (const actor_t *actor);
/*  Returns whether the sockets were not polled for a while. A busy host polls them only then. */
bool host_poll_is_due (const host_t *self);
/*  Polls, and calls the actors whose sockets are ready. Sleeps until then if nothing else is to be
    done. */
void host_poll (host_t *self);
