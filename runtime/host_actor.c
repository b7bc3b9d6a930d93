#include "runtime/host_private.h"

#include "runtime/clock.h"
#include "runtime/memory.h"

#include <stdlib.h>
#include <string.h>

#define SHUTDOWN_MS_DEFAULT 5000
#define REAP_MS             5000 /* for a thread whose actors have ended */
#define DEPTH_MAX           64   /* of the tree of actors */

static const context_ops_t actor_ops;

static actor_t *actor_of (const context_t *ctx)
{
    return (actor_t *)(uintptr_t)ctx;
}

static child_actor_t **child_actor_link (actor_t *actor, const address_t *address)
{
    child_actor_t **link = &actor->child_actors;
    while (*link && !actor_directory_same (&(*link)->address, address))
        link = &(*link)->next;
    return link;
}

void actor_report_depth (actor_t *actor, double depth)
{
    if (depth != actor->reported)
        metric_add (actor->waiting, depth - actor->reported);
    actor->reported = depth;
}

/*  ---- start ------------------------------------------------------------------- */

static metric_t *depth_gauge (runtime_t *runtime, const char *name)
{
    buffer_t labels = {0};
    metrics_label (&labels, "actor", name);
    metric_t *gauge =
        metrics_gauge (runtime_metrics (runtime), "nexus_mailbox_messages",
                       "Messages that wait in the mailboxes of actors with this name.",
                       labels.failed ? NULL : (const char *)labels.data);
    buffer_free (&labels);
    return gauge;
}

static void free_actor (actor_t *actor)
{
    mailbox_release (&actor->mailbox);
    log_destroy (&actor->context.log);
    free (actor->reason);
    free (actor);
}

static actor_t *new_actor (host_t *self, const child_t *child)
{
    actor_t *actor = memory_new (sizeof *actor + child->behaviour->state_size);
    actor->host = self;
    actor->behaviour = child->behaviour;
    context_t *ctx = &actor->context;
    ctx->ops = &actor_ops;
    ctx->self = address_local (child->name, child->instance);
    ctx->node = *runtime_key (self->runtime);
    ctx->runtime = self->runtime;
    ctx->metrics = runtime_metrics (self->runtime);
    char name[64];
    ctx->log = log_derive (runtime_log (self->runtime), address_text (&ctx->self, name));
    actor->mailbox = mailbox_new (self->inbox, &ctx->self, child->mailbox_count_max,
                                  child->mailbox_bytes_max, actor);
    actor->waiting = depth_gauge (self->runtime, child->name);
    return actor;
}

actor_t *actor_begin (host_t *self, const child_t *child, actor_t *parent, mailbox_t *watcher,
                      nexus_error_t *error)
{
    if (actor_check (child, error) == -1)
        return NULL;
    actor_t *actor = new_actor (self, child);
    actor_directory_t *directory = runtime_actor_directory (self->runtime);
    if (actor_directory_add (directory, actor->mailbox, error) == -1) {
        mailbox_disown (actor->mailbox);
        free_actor (actor);
        return NULL;
    }
    actor->parent = parent;
    actor->depth = parent ? parent->depth + 1 : 0;
    nexus_error_t failure = {NEXUS_INVALID, "its start function reported no reason"};
    if (child->behaviour->start &&
        child->behaviour->start (actor->state, &actor->context, child->args, &failure) == -1) {
        actor->code = failure.code;
        actor->reason = memory_copy_text (failure.text);
        actor_end (actor);
        nexus_error_set (error, failure.code, "%s", failure.text);
        return NULL;
    }
    actor->started = true;
    if (watcher)
        actor_directory_watch (directory, &actor->context.self, watcher);
    host_touch (actor);
    return actor;
}

/*  ---- end ----------------------------------------------------------------------

    An actor ends only in its own turn, or together with its parent: never inside one of its
    callbacks. Everything else calls actor_mark_ending. */

void actor_mark_ending (actor_t *actor, const nexus_error_t *error)
{
    if (actor->ending)
        return;
    actor->ending = true;
    actor->code = !error ? NEXUS_OK : error->code ? error->code : NEXUS_INVALID;
    actor->reason = memory_copy_text (error ? error->text : "done");
    host_touch (actor);
}

/*  Removes and frees the entry of a child that has ended or was abandoned. */
static void drop_child_actor (actor_t *actor, child_actor_t *child_actor)
{
    child_actor_t **link = &actor->child_actors;
    while (*link != child_actor)
        link = &(*link)->next;
    *link = child_actor->next;
    if (child_actor->timer)
        timers_cancel (actor->host->timers, actor, child_actor->timer);
    if (child_actor->host)
        host_release (child_actor->host);
    free (child_actor);
}

/*  A thread can't be ended from outside. The actor is removed from the directory, so that it can be
    restarted, and the runtime keeps the thread until its own end. */
void actor_abandon (actor_t *actor, child_actor_t *child_actor)
{
    host_t *self = actor->host;
    char name[64], reason[128];
    snprintf (reason, sizeof reason, "did not stop within %lld ms",
              (long long)child_actor->shutdown_ms);
    log_error (actor->context.log, "a child did not stop in time; its thread continues to run",
               LOG_TEXT ("child", address_text (&child_actor->address, name)),
               LOG_TEXT ("reason", reason));
    runtime_abandon (self->runtime, child_actor->host, child_actor->zactor);
    child_actor->host = NULL;

    mailbox_t *mailbox =
        actor_directory_find (runtime_actor_directory (self->runtime), &child_actor->address);
    if (mailbox)
        runtime_leave (self->runtime, mailbox, NEXUS_DEADLINE, reason);
    mailbox_release (&mailbox);
    drop_child_actor (actor, child_actor);
}

void actor_reap (actor_t *actor, const down_t *down)
{
    if (!record_key_is_zero (&down->node))
        return;
    address_t address = address_local (down->actor, down->instance);
    child_actor_t *child_actor = *child_actor_link (actor, &address);
    if (!child_actor || !child_actor->host)
        return;
    if (host_wait (child_actor->host, REAP_MS)) {
        zactor_destroy (&child_actor->zactor);
        drop_child_actor (actor, child_actor);
    } else {
        actor_abandon (actor, child_actor);
    }
}

/*  Ends a child together with its parent, which gets no down record. */
static void end_child_actor (actor_t *actor, child_actor_t *child_actor)
{
    actor_directory_t *directory = runtime_actor_directory (actor->host->runtime);
    actor_directory_unwatch (directory, &child_actor->address, actor->mailbox);
    if (child_actor->actor) {
        if (!child_actor->actor->ending)
            child_actor->actor->reason = memory_copy_text ("its parent ended");
        actor_end (child_actor->actor);
        return;
    }
    if (!child_actor->timer) /* it was not asked to stop */
        zstr_send (child_actor->zactor, "$TERM");
    if (host_wait (child_actor->host, child_actor->shutdown_ms)) {
        zactor_destroy (&child_actor->zactor);
        drop_child_actor (actor, child_actor);
    } else {
        actor_abandon (actor, child_actor);
    }
}

static void drop_timers (actor_t *actor)
{
    timer_entry_t entry;
    while (timers_drop (actor->host->timers, &actor->timers, &entry))
        if (entry.tag == TIMER_DEADLINE)
            pending_take (actor->host->pending, actor, entry.data, NULL);
}

/*  Makes waiting messages dead letters, frees the address, and sends down records to the
    watchers. */
static void leave (actor_t *actor)
{
    runtime_t *runtime = actor->host->runtime;
    mailbox_close (actor->mailbox);
    message_t *message;
    while ((message = mailbox_pop (actor->mailbox)))
        runtime_drop_message (runtime, &message, DEAD_LETTER_ENDED);
    runtime_leave (runtime, actor->mailbox, actor->code, actor->reason ? actor->reason : "done");
    actor_report_depth (actor, 0);
}

void actor_end (actor_t *actor)
{
    host_t *self = actor->host;
    actor->ending = true;
    while (actor->child_actors)
        end_child_actor (actor, actor->child_actors);
    if (actor->started && actor->behaviour->stop) {
        host_enter (actor, 0);
        actor->behaviour->stop (actor->state, &actor->context);
    }
    drop_timers (actor);
    host_unwatch (actor);
    leave (actor);
    if (actor->parent) {
        child_actor_t *child_actor = *child_actor_link (actor->parent, &actor->context.self);
        if (child_actor && child_actor->actor == actor)
            drop_child_actor (actor->parent, child_actor);
    }
    if (self->root == actor) {
        self->root = NULL;
        self->root_code = actor->code;
        snprintf (self->root_reason, sizeof self->root_reason, "%s",
                  actor->reason ? actor->reason : "stopped");
    }
    mailbox_disown (actor->mailbox);
    free_actor (actor);
}

/*  ---- the actor's context ------------------------------------------------------- */

static int64_t op_now (const context_t *ctx)
{
    return host_now (actor_of (ctx)->host);
}

static int64_t op_wall_ms (const context_t *ctx)
{
    (void)ctx;
    return clock_wall_ms ();
}

static uint64_t op_random (context_t *ctx)
{
    return random_next (&actor_of (ctx)->host->random);
}

static void op_send (context_t *ctx, message_t **message_p)
{
    host_t *self = actor_of (ctx)->host;
    runtime_post (self->runtime, &self->sender, message_p);
}

static void op_flush (context_t *ctx)
{
    sender_wake (&actor_of (ctx)->host->sender);
}

static uint64_t op_request (context_t *ctx, message_t **message_p, int64_t timeout_ms)
{
    (void)timeout_ms; /* the message has the deadline */
    actor_t *actor = actor_of (ctx);
    host_t *self = actor->host;
    message_t *message = *message_p;
    uint64_t correlation = pending_next (self->pending);
    uint64_t timer = timers_add (self->timers, message->deadline_ns, actor, &actor->timers,
                                 TIMER_DEADLINE, correlation);
    pending_add (self->pending, actor, timer, &message->to, message->trace);
    message->correlation = correlation;
    runtime_post (self->runtime, &self->sender, message_p);
    return correlation;
}

static uint64_t op_after (context_t *ctx, int64_t delay_ns, uint64_t data)
{
    actor_t *actor = actor_of (ctx);
    int64_t now = host_now (actor->host);
    int64_t at = delay_ns < INT64_MAX - now ? now + delay_ns : INT64_MAX;
    return timers_add (actor->host->timers, at, actor, &actor->timers, TIMER_USER, data);
}

static void op_cancel (context_t *ctx, uint64_t timer)
{
    timers_cancel (actor_of (ctx)->host->timers, actor_of (ctx), timer);
}

static int op_spawn (context_t *ctx, const child_t *child, nexus_error_t *error)
{
    actor_t *actor = actor_of (ctx);
    host_t *self = actor->host;
    if (actor->ending)
        return nexus_error_set (error, NEXUS_UNAVAILABLE,
                                "an actor that ends cannot start children");
    if (actor->depth + 1 >= DEPTH_MAX)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "more than %d levels of actors", DEPTH_MAX);
    child_actor_t *child_actor = memory_new (sizeof *child_actor);
    child_actor->shutdown_ms = child->shutdown_ms > 0 ? child->shutdown_ms : SHUTDOWN_MS_DEFAULT;
    sender_wake (&self->sender); /* the start may take long */
    uint64_t trace = ctx->trace;
    int64_t now =
        host_now (self); /* the child's callbacks happen inside this one, which keeps its time */
    if (child->thread)
        child_actor->zactor =
            host_start (self->runtime, child, actor->mailbox, &child_actor->host, error);
    else
        child_actor->actor = actor_begin (self, child, actor, actor->mailbox, error);
    ctx->trace = trace;
    self->now = now;
    if (!child_actor->zactor && !child_actor->actor) {
        free (child_actor);
        return -1;
    }
    child_actor->address = address_local (child->name, child->instance);
    child_actor->next = actor->child_actors;
    actor->child_actors = child_actor;
    return 0;
}

static void op_stop_child (context_t *ctx, const address_t *child)
{
    actor_t *actor = actor_of (ctx);
    child_actor_t *child_actor = *child_actor_link (actor, child);
    if (!child_actor)
        return; /* it has ended, and its down record will come */
    if (child_actor->actor) {
        if (!child_actor->actor->ending) {
            actor_mark_ending (child_actor->actor, NULL);
            free (child_actor->actor->reason);
            child_actor->actor->reason = memory_copy_text ("stopped by its parent");
        }
    } else if (!child_actor->timer) {
        zstr_send (child_actor->zactor, "$TERM");
        child_actor->timer =
            timers_add (actor->host->timers, clock_now_ns () + MS_TO_NS (child_actor->shutdown_ms),
                        actor, &actor->timers, TIMER_SHUTDOWN, (uintptr_t)child_actor);
    }
}

static void op_watch (context_t *ctx, const address_t *target)
{
    runtime_t *runtime = ctx->runtime;
    mailbox_t *self = actor_of (ctx)->mailbox;
    if (!runtime_is_local (runtime, target))
        runtime_down (self, target, NEXUS_INVALID, "actors of other nodes can't be watched");
    else if (!actor_directory_watch (runtime_actor_directory (runtime), target, self))
        runtime_down (self, target, NEXUS_NOT_FOUND, "there is no such actor");
}

static void op_end (context_t *ctx, const nexus_error_t *error)
{
    actor_mark_ending (actor_of (ctx), error);
}

static void op_poll (context_t *ctx, void *socket, int fd, short events, poll_fn *ready)
{
    host_watch (actor_of (ctx), socket, fd, events, ready);
}

static void op_used (context_t *ctx, void *socket)
{
    host_used (actor_of (ctx), socket);
}

static const context_ops_t actor_ops = {.now = op_now,
                                        .wall_ms = op_wall_ms,
                                        .random = op_random,
                                        .send = op_send,
                                        .request = op_request,
                                        .after = op_after,
                                        .cancel = op_cancel,
                                        .spawn = op_spawn,
                                        .stop_child = op_stop_child,
                                        .watch = op_watch,
                                        .end = op_end,
                                        .poll = op_poll,
                                        .used = op_used,
                                        .flush = op_flush};
