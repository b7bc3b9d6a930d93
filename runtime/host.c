#include "runtime/host_private.h"

#include "runtime/clock.h"
#include "runtime/memory.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

#define TURN_MESSAGES_MAX 1024
#define TIMERS_MAX        1024 /* in one pass of the loop */
#define PROBES            4 /* descriptors of a host: two for the pipe, one for the inbox, one spare */

int64_t host_now (host_t *self)
{
    if (!self->now)
        self->now = clock_now_ns ();
    return self->now;
}

/*  ---- turns --------------------------------------------------------------- */

static void enqueue (host_t *self, mailbox_t *mailbox)
{
    mailbox_set_next (mailbox, NULL);
    if (self->ready_first)
        mailbox_set_next (self->ready_last, mailbox);
    else
        self->ready_first = mailbox;
    self->ready_last = mailbox;
}

void host_touch (actor_t *actor)
{
    actor->touched = true;
    if (mailbox_claim (actor->mailbox))
        enqueue (actor->host, mailbox_retain (actor->mailbox));
}

void host_enter (actor_t *actor, uint64_t trace)
{
    actor->host->now = 0;
    actor->context.trace = trace;
}

static void receive (actor_t *actor, const message_t *message)
{
    host_enter (actor, message->trace);
    actor->behaviour->receive (actor->state, &actor->context, message);
}

/*  Returns false if the message came too late for the actor: then it is a dead letter. */
static bool admit (actor_t *actor, message_t **message_p)
{
    host_t *self = actor->host;
    message_t *message = *message_p;
    /* A link also gets replies that it must send to other nodes. */
    bool local = runtime_is_local (self->runtime, &message->to);
    if (message->flags & MESSAGE_REPLY && local) {
        const pending_entry_t *request = pending_find (self->pending, actor, message->correlation);
        if (!request || !runtime_may_answer (self->runtime, &request->to, &message->from)) {
            runtime_drop_message (self->runtime, message_p, DEAD_LETTER_LATE);
            return false;
        }
        timers_cancel (self->timers, actor, request->timer);
        pending_take (self->pending, actor, message->correlation, NULL);
    } else if (message->deadline_ns) {
        self->now = 0;
        if (host_now (self) > message->deadline_ns) {
            runtime_drop_message (self->runtime, message_p, DEAD_LETTER_DEADLINE);
            return false;
        }
    }
    return true;
}

static void deliver (actor_t *actor, message_t *message)
{
    if ((message->flags || message->deadline_ns) && !admit (actor, &message))
        return;
    if (message->kind == &down_record && message->role == ROLE_LOCAL)
        actor_reap (actor, message->body);
    receive (actor, message);
    message_release (&message);
    sender_wake (&actor->host->sender);
}

static void take_inbox (host_t *self)
{
    mailbox_t *taken = inbox_take (self->inbox);
    while (taken) {
        mailbox_t *next = mailbox_next (taken);
        enqueue (self, taken);
        taken = next;
    }
}

/*  Takes over the caller's reference on the mailbox. */
static void run_turn (host_t *self, mailbox_t *mailbox)
{
    actor_t *actor = mailbox_owner (mailbox);
    if (!actor) {
        mailbox_release (&mailbox); /* the actor has ended */
        return;
    }
    for (int i = 0; i < TURN_MESSAGES_MAX && !actor->ending; i++) {
        if (runtime_out_of_memory (self->runtime))
            break;
        message_t *message = mailbox_pop (mailbox);
        if (!message)
            break;
        actor->touched = true;
        deliver (actor, message);
    }
    if (actor->touched && !actor->ending && actor->behaviour->end_turn) {
        host_enter (actor, 0);
        actor->behaviour->end_turn (actor->state, &actor->context);
    }
    actor->touched = false;
    if (actor->polls)
        host_sockets_used (actor);
    if (actor->ending) {
        actor_end (actor);
        sender_wake (&self->sender);
        mailbox_release (&mailbox);
        return;
    }
    sender_wake (&self->sender);
    bool idle = mailbox_idle (mailbox);
    actor_report_depth (actor, (double)mailbox_depth (mailbox));
    if (idle) {
        mailbox_release (&mailbox);
        return;
    }
    take_inbox (self); /* the receivers of this turn's messages come before the actor's next turn */
    enqueue (self, mailbox);
}

/*  Gives one turn to each actor that has something to do. */
static void run_ready (host_t *self)
{
    take_inbox (self);
    mailbox_t *mailbox = self->ready_first;
    self->ready_first = self->ready_last = NULL;
    while (mailbox) {
        mailbox_t *next = mailbox_next (mailbox);
        run_turn (self, mailbox);
        mailbox = next;
    }
}

/*  ---- timers --------------------------------------------------------------- */

static void fail_pending (actor_t *actor, uint64_t correlation)
{
    pending_entry_t entry;
    if (!pending_take (actor->host->pending, actor, correlation, &entry))
        return;
    char name[64], text[128];
    snprintf (text, sizeof text, "no answer from %s before the deadline",
              address_text (&entry.to, name));
    failure_t failure = {.code = NEXUS_DEADLINE, .text = text};
    message_t *message =
        message_new (&failure_record, &failure, NULL, &actor->context.self, &entry.to);
    message->flags = MESSAGE_REPLY;
    message->correlation = correlation;
    message->trace = entry.trace;
    receive (actor, message);
    message_release (&message);
}

static void run_timers (host_t *self)
{
    int64_t now = clock_now_ns ();
    timer_entry_t entry;
    for (int i = 0; i < TIMERS_MAX && timers_pop (self->timers, now, &entry); i++) {
        actor_t *actor = entry.owner;
        if (entry.tag == TIMER_SHUTDOWN) {
            actor_abandon (actor, (child_actor_t *)(uintptr_t)entry.data);
        } else if (!actor->ending) {
            if (entry.tag == TIMER_DEADLINE) {
                fail_pending (actor, entry.data);
            } else if (actor->behaviour->timer) {
                host_enter (actor, 0);
                actor->behaviour->timer (actor->state, &actor->context, entry.id, entry.data);
            }
            host_touch (actor);
        }
        sender_wake (&self->sender);
    }
}

/*  ---- the thread ---------------------------------------------------------------- */

/*  Ends the root if memory has run out. The down record wakes the host of its parent, which then
    does the same, until the node has stopped. */
static bool stop_without_memory (host_t *self)
{
    if (!runtime_out_of_memory (self->runtime))
        return false;
    nexus_error_t error;
    memory_error (&error);
    actor_mark_ending (self->root, &error);
    actor_end (self->root);
    return true;
}

void host_read_pipe (host_t *self)
{
    while (self->root && zsock_events (self->pipe) & ZMQ_POLLIN) {
        char *command = zstr_recv (self->pipe);
        if (!command || streq (command, "$TERM"))
            actor_end (self->root);
        zstr_free (&command);
    }
}

static void loop (host_t *self)
{
    host_read_pipe (self);
    while (self->root && !stop_without_memory (self)) {
        if (timers_count (self->timers))
            run_timers (self);
        run_ready (self);
        sender_flush (&self->sender);
        if (!self->root)
            break;
        bool busy = self->ready_first || inbox_waiting (self->inbox);
        if (!busy || host_poll_is_due (self))
            host_poll (self);
    }
}

static int open_host (host_t *self, nexus_error_t *error)
{
    poller_init (&self->poller);
    self->inbox = inbox_new (error);
    if (!self->inbox)
        return -1;
    random_seed (&self->random, random_entropy ());
    self->timers = timers_new ();
    self->pending = pending_new (random_next (&self->random));
    sender_init (&self->sender, self->runtime);
    sender_enter (&self->sender);
    self->root = actor_begin (self, &self->child, NULL, self->parent, error);
    return self->root ? 0 : -1;
}

static void close_host (host_t *self)
{
    while (self->ready_first) {
        mailbox_t *mailbox = self->ready_first;
        self->ready_first = mailbox_next (mailbox);
        mailbox_release (&mailbox);
    }
    inbox_close (&self->inbox);
    if (self->timers) {
        sender_enter (NULL);
        sender_close (&self->sender);
    }
    timers_destroy (&self->timers);
    pending_destroy (&self->pending);
    poller_free (&self->poller);
}

/*  Ends the thread. Do not use self after this. */
static void finish (host_t *self)
{
    runtime_t *runtime = self->runtime;
    pthread_mutex_lock (&self->lock);
    self->ended = true;
    pthread_cond_broadcast (&self->changed);
    pthread_mutex_unlock (&self->lock);
    host_release (self);
    runtime_host_ended (runtime);
}

static void host_main (zsock_t *pipe, void *args)
{
    host_t *self = args;
    self->pipe = pipe;
    zsock_set_linger (pipe, 0);
    zsock_set_sndtimeo (pipe, 0);
    char name[16];
    snprintf (name, sizeof name, "%.15s", self->child.name);
    pthread_setname_np (pthread_self (), name);

    nexus_error_t error;
    int rc = open_host (self, &error);
    /*  Also after a success: the parent may free the arguments once it has had this lock.
        ThreadSanitizer does not see the signal. */
    pthread_mutex_lock (&self->lock);
    self->failed = rc == -1;
    if (self->failed)
        self->error = error;
    pthread_mutex_unlock (&self->lock);
    zsock_signal (pipe, rc == 0 ? 0 : 1);
    if (rc == 0) {
        loop (self);
        char code[16];
        snprintf (code, sizeof code, "%d", (int)self->root_code);
        zstr_sendx (pipe, "DOWN", self->root_reason, code, NULL);
    }
    close_host (self);
    finish (self);
}

void host_release (host_t *self)
{
    pthread_mutex_lock (&self->lock);
    bool last = --self->references == 0;
    pthread_mutex_unlock (&self->lock);
    if (!last)
        return;
    mailbox_release (&self->parent);
    pthread_cond_destroy (&self->changed);
    pthread_mutex_destroy (&self->lock);
    free (self);
}

bool host_wait (host_t *self, int64_t timeout_ms)
{
    struct timespec ts;
    clock_gettime (CLOCK_MONOTONIC, &ts); /* the condition's clock */
    int64_t until = ts.tv_sec * INT64_C (1000000000) + ts.tv_nsec + MS_TO_NS (timeout_ms);
    ts = (struct timespec){.tv_sec = until / 1000000000, .tv_nsec = until % 1000000000};
    pthread_mutex_lock (&self->lock);
    int rc = 0;
    while (!self->ended && rc == 0)
        rc = pthread_cond_timedwait (&self->changed, &self->lock, &ts);
    bool ended = self->ended;
    pthread_mutex_unlock (&self->lock);
    return ended;
}

bool host_collect (host_t *self, zactor_t *zactor)
{
    if (!host_wait (self, 0))
        return false;
    zactor_destroy (&zactor);
    host_release (self);
    return true;
}

static host_t *new_host (runtime_t *runtime, const child_t *child, mailbox_t *parent)
{
    host_t *self = memory_new (sizeof *self);
    self->runtime = runtime;
    self->address = address_local (child->name, child->instance);
    self->child = *child;
    self->child.name = self->address.actor;
    if (parent)
        self->parent = mailbox_retain (parent);
    self->references = 2; /* of the starting thread and of the host's thread */
    pthread_condattr_t attributes;
    pthread_condattr_init (&attributes);
    pthread_condattr_setclock (&attributes, CLOCK_MONOTONIC);
    pthread_mutex_init (&self->lock, NULL);
    pthread_cond_init (&self->changed, &attributes);
    pthread_condattr_destroy (&attributes);
    return self;
}

/*  CZMQ aborts the process if it can't create the pipe of a zactor. So check first that enough
    descriptors and sockets are left. */
static int check_sockets (nexus_error_t *error)
{
    int probes[PROBES], made = 0;
    while (made < PROBES && (probes[made] = eventfd (0, EFD_CLOEXEC)) != -1)
        made++;
    int reason = made < PROBES ? errno : 0;
    for (int i = 0; i < made; i++)
        close (probes[i]);
    void *zmq = zsys_init ();
    if (!reason && (!zmq || 2 * runtime_hosts () + PROBES > zmq_ctx_get (zmq, ZMQ_MAX_SOCKETS)))
        reason = EMFILE;
    if (!reason)
        return 0;
    return nexus_error_set (error, NEXUS_EXHAUSTED,
                            "cannot start another thread for actors: %s; raise the limit of open "
                            "files (ulimit -n) or of CZMQ's sockets (ZSYS_MAX_SOCKETS)",
                            zmq_strerror (reason));
}

zactor_t *host_start (runtime_t *runtime, const child_t *child, mailbox_t *parent,
                      host_t **ret_host, nexus_error_t *error)
{
    if (actor_check (child, error) == -1 || check_sockets (error) == -1)
        return NULL;
    host_t *host = new_host (runtime, child, parent);
    runtime_host_began (runtime);
    zactor_t *zactor = zactor_new (host_main, host);
    assert (zactor);
    zsock_set_sndtimeo (zactor_sock (zactor), 0);
    pthread_mutex_lock (&host->lock);
    bool failed = host->failed;
    nexus_error_t failure = host->error;
    pthread_mutex_unlock (&host->lock);
    if (failed) {
        zactor_destroy (&zactor);
        nexus_error_set (error, failure.code, "%s", failure.text);
    }
    if (zactor && ret_host)
        *ret_host = host;
    else
        host_release (host);
    return zactor;
}

zactor_t *host_new (runtime_t *runtime, const child_t *child, nexus_error_t *error)
{
    return host_start (runtime, child, NULL, NULL, error);
}
