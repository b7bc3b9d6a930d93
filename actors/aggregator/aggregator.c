/*  aggregator - starts and stops shards, relays and coordinators */
#include "actors/aggregator/aggregator.h"

#include "actors/aggregator/coordinator/coordinator.h"
#include "actors/aggregator/level.h"
#include "actors/protocol/messages/adopted.h"
#include "actors/protocol/messages/coordination.h"
#include "actors/protocol/messages/part_save.h"
#include "actors/protocol/rules/reach.h"
#include "actors/protocol/messages/restart.h"
#include "runtime/array.h"

#include <stdio.h>
#include <unistd.h>

enum { RETRY_MS = 2000 };

/*  What should run. */
typedef struct {
    const char *job_id;
    uint64_t index; /* of a relay: its part */
    uint64_t generation;
    relay_kind_t relay;
    bool coordinates; /* it is the coordinator beside that shard */
} wanted_t;

typedef enum { HOSTED_RUNNING, HOSTED_STOPPING, HOSTED_FAILED } hosted_state_t;

/*  A shard, a relay or a coordinator that runs, or did. */
typedef struct {
    char job_id[64];
    uint64_t index, generation;
    uint64_t part, parts;
    relay_kind_t relay;
    bool coordinates;
    address_t address;
    hosted_state_t state;
    bool ready;              /* it has said so */
    bool thread;             /* it has one of its own */
    uint64_t epoch, version; /* of the last view that it got */
    void *args;              /* until it ends */
} hosted_t;

typedef struct {
    const aggregator_args_t *args;
    ARRAY (hosted_t) hosted;
    ARRAY (wanted_t) wanted; /* its texts belong to orders */
    unsigned threads, threads_max;
    message_t *orders; /* the last ones; or NULL */
    bool adopts;       /* during its start: the state of the former process can be read */
} aggregator_t;

/*  ---- what should run ------------------------------------------------------------------------ */

static const shard_orders_t *orders_of (const aggregator_t *self)
{
    static const shard_orders_t none = {0};
    return self->orders ? self->orders->body : &none;
}

static const group_view_t *find_view (const aggregator_t *self, const char *job_id)
{
    const shard_orders_t *orders = orders_of (self);
    for (size_t i = 0; i < orders->groups.count; i++)
        if (strcmp (orders->groups.items[i].job_id, job_id) == 0)
            return &orders->groups.items[i];
    return NULL;
}

static uint64_t part_of (const group_view_t *view, uint64_t shard)
{
    return view->aggregation.shards ? shard % view->aggregation.shards : 0;
}

static void list_wanted (aggregator_t *self, context_t *ctx)
{
    const shard_orders_t *orders = orders_of (self);
    self->wanted.count = 0;
    for (size_t i = 0; i < orders->shards.count; i++) {
        const shard_order_t *order = &orders->shards.items[i];
        *array_add (&self->wanted) =
            (wanted_t){order->job_id, order->index, order->generation, RELAY_NONE};
        const group_view_t *view = find_view (self, order->job_id);
        if (view && view->min_ranks && view->aggregation.shards && !part_of (view, order->index))
            *array_add (&self->wanted) =
                (wanted_t){order->job_id, order->index, order->generation, RELAY_NONE, true};
    }
    for (size_t i = 0; i < orders->groups.count; i++) {
        const group_view_t *view = &orders->groups.items[i];
        level_t *level = level_new (view);
        for (size_t part = 0; part < view->aggregation.shards; part++)
            for (relay_kind_t kind = RELAY_OF_WORKER; kind < RELAY_KINDS; kind++)
                if (level_has_relay (level, part, &(relay_t){kind, *context_node (ctx)}))
                    *array_add (&self->wanted) = (wanted_t){view->job_id, part, 0, kind};
        level_destroy (&level);
    }
}

static bool is_same (const hosted_t *hosted, const wanted_t *wanted)
{
    return hosted->index == wanted->index && hosted->relay == wanted->relay &&
           hosted->coordinates == wanted->coordinates &&
           strcmp (hosted->job_id, wanted->job_id) == 0;
}

static bool is_wanted (const aggregator_t *self, const hosted_t *hosted)
{
    const group_view_t *view = find_view (self, hosted->job_id);
    if (view && view->aggregation.shards != hosted->parts) /* a relay has no generation */
        return false;
    for (size_t i = 0; i < self->wanted.count; i++)
        if (is_same (hosted, &self->wanted.items[i]) &&
            hosted->generation == self->wanted.items[i].generation)
            return true;
    return false;
}

static bool is_hosted (const aggregator_t *self, const wanted_t *wanted)
{
    for (size_t i = 0; i < self->hosted.count; i++)
        if (is_same (&self->hosted.items[i], wanted))
            return true;
    return false;
}

/*  ---- starting and stopping ------------------------------------------------------------------ */

static void remove_hosted (aggregator_t *self, hosted_t *hosted)
{
    self->threads -= hosted->thread;
    free (hosted->args);
    array_remove_unordered (&self->hosted, (size_t)(hosted - self->hosted.items));
}

static bool is_shard (const hosted_t *hosted)
{
    return !hosted->relay && !hosted->coordinates;
}

static int spawn_coordinator (context_t *ctx, hosted_t *hosted, const group_view_t *view,
                              nexus_error_t *error)
{
    coordinator_args_t *args = hosted->args = memory_new (sizeof (*args));
    *args = (coordinator_args_t){hosted->index, view};
    child_t child = {.behaviour = &coordinator_behaviour,
                     .name = COORDINATION_COORDINATOR,
                     .instance = hosted->address.instance,
                     .args = args,
                     .thread = true, /* leases must not wait while a shard adds */
                     .restart = RESTART_TEMPORARY};
    return context_spawn (ctx, &child, error);
}

static bool is_adopted (const aggregator_t *self, const hosted_t *hosted)
{
    message_t *item = self->adopts ? adoption_find (self->args->adoption, &adopted_shard_record,
                                                    hosted->address.instance)
                                   : NULL;
    const adopted_shard_t *shard = item ? item->body : NULL;
    bool is_it = shard && shard->generation == hosted->generation &&
                 strcmp (shard->job_id, hosted->job_id) == 0;
    message_release (&item);
    return is_it;
}

static int spawn (aggregator_t *self, context_t *ctx, hosted_t *hosted, const group_view_t *view,
                  nexus_error_t *error)
{
    if (hosted->coordinates)
        return spawn_coordinator (ctx, hosted, view, error);
    shard_args_t *args = hosted->args = memory_new (sizeof (*args));
    hosted->thread = self->threads < self->threads_max;
    *args = (shard_args_t){.job_id = view->job_id,
                           .index = hosted->index,
                           .generation = hosted->generation,
                           .relay = hosted->relay,
                           .view = view, /* only its start function reads it */
                           .bytes_max = self->args->shard_bytes_max,
                           .host = &self->args->host,
                           .memory = self->args->memory,
                           .store = self->args->store,
                           .adoption = self->args->adoption,
                           .adopts = is_adopted (self, hosted)};
    hosted->ready = args->adopts; /* the masters would replace a shard that is not ready any more */
    child_t child = {.behaviour = &shard_behaviour,
                     .name = "shard",
                     .instance = hosted->address.instance,
                     .args = hosted->args,
                     .thread = hosted->thread,
                     .restart = RESTART_TEMPORARY,
                     .shutdown_ms = self->args->adoption ? RESTART_MAX_MS : 0,
                     .mailbox_bytes_max = (size_t)512 << 20};
    int rc = context_spawn (ctx, &child, error);
    hosted->thread &= rc == 0;
    self->threads += hosted->thread;
    return rc;
}

static void fail (context_t *ctx, hosted_t *hosted, const char *reason)
{
    log_error (context_log (ctx), "an aggregator has failed", LOG_TEXT ("job", hosted->job_id),
               LOG_UINT ("shard", hosted->index), LOG_TEXT ("reason", reason));
    hosted->state = HOSTED_FAILED;
    hosted->ready = false;
    context_after (ctx, MS_TO_NS (RETRY_MS), 0);
}

static void start_hosted (aggregator_t *self, context_t *ctx, const wanted_t *wanted)
{
    nexus_error_t error = {0};
    const group_view_t *view = find_view (self, wanted->job_id);
    if (!view)
        return;
    hosted_t *hosted = array_add (&self->hosted);
    *hosted = (hosted_t){.index = wanted->index,
                         .part = part_of (view, wanted->index),
                         .parts = view->aggregation.shards,
                         .generation = wanted->generation,
                         .relay = wanted->relay,
                         .coordinates = wanted->coordinates,
                         .epoch = view->epoch,
                         .version = view->version};
    snprintf (hosted->job_id, sizeof (hosted->job_id), "%s", wanted->job_id);
    uint64_t number = shard_relay_index (wanted->relay, wanted->index);
    hosted->address = address_local (wanted->coordinates ? COORDINATION_COORDINATOR : "shard",
                                     shard_instance (wanted->job_id, number));
    if (spawn (self, ctx, hosted, view, &error) < 0)
        fail (ctx, hosted, error.text);
    else
        log_info (context_log (ctx),
                  wanted->relay         ? "relay started"
                  : wanted->coordinates ? "coordinator started"
                                        : "aggregator started",
                  LOG_TEXT ("job", hosted->job_id), LOG_UINT ("shard", hosted->index),
                  LOG_UINT ("generation", hosted->generation));
}

static void send_view (const aggregator_t *self, context_t *ctx, hosted_t *hosted)
{
    const group_view_t *view = find_view (self, hosted->job_id);
    if (!view || hosted->state != HOSTED_RUNNING ||
        (view->epoch == hosted->epoch && view->version == hosted->version))
        return;
    hosted->epoch = view->epoch;
    hosted->version = view->version;
    context_send (ctx, &hosted->address, &group_view_record, view);
}

/*  Deletes what a shard has saved, unless a shard of the same part is wanted here. */
static void forget_saved (const aggregator_t *self, const hosted_t *hosted)
{
    for (size_t i = 0; i < self->wanted.count; i++) {
        const wanted_t *wanted = &self->wanted.items[i];
        const group_view_t *view = find_view (self, wanted->job_id);
        if (!wanted->relay && strcmp (wanted->job_id, hosted->job_id) == 0 && view &&
            part_of (view, wanted->index) == hosted->part)
            return;
    }
    if (self->args->store && is_shard (hosted))
        state_store_delete (self->args->store, hosted->job_id, hosted->part);
}

/*  Starts and stops what is necessary now. A shard is replaced when the one before it has
    stopped. */
static void update (aggregator_t *self, context_t *ctx)
{
    list_wanted (self, ctx);
    for (size_t i = self->hosted.count; i > 0; i--) {
        hosted_t *hosted = &self->hosted.items[i - 1];
        if (is_wanted (self, hosted)) {
            send_view (self, ctx, hosted);
        } else if (hosted->state == HOSTED_FAILED) {
            remove_hosted (self, hosted);
        } else if (hosted->state == HOSTED_RUNNING) {
            forget_saved (self, hosted);
            hosted->state = HOSTED_STOPPING;
            context_stop_child (ctx, &hosted->address);
        }
    }
    for (size_t i = 0; i < self->wanted.count; i++)
        if (!is_hosted (self, &self->wanted.items[i]))
            start_hosted (self, ctx, &self->wanted.items[i]);
}

/*  ---- to the agent and the lane -------------------------------------------------------------- */

static void report (const aggregator_t *self, context_t *ctx)
{
    shard_states_t states = {0};
    states.shards.items = memory_new ((self->hosted.count + 1) * sizeof (*states.shards.items));
    for (size_t i = 0; i < self->hosted.count; i++) {
        const hosted_t *hosted = &self->hosted.items[i];
        if (is_shard (hosted))
            states.shards.items[states.shards.count++] =
                (shard_state_t){.job_id = hosted->job_id,
                                .index = hosted->index,
                                .generation = hosted->generation,
                                .ready = hosted->state == HOSTED_RUNNING && hosted->ready};
    }
    address_t agent = address_local ("agent", 0);
    context_send (ctx, &agent, &shard_states_record, &states);
    free (states.shards.items);
}

/*  Permits only the ranks and workers of the groups to connect to the data lane. */
static void permit_members (const aggregator_t *self, context_t *ctx)
{
    const shard_orders_t *orders = orders_of (self);
    ARRAY (keyring_entry_t) entries = {0};
    nexus_error_t error;
    if (!self->args->keyring)
        return;
    for (size_t i = 0; i < orders->groups.count; i++) {
        const group_view_t *view = &orders->groups.items[i];
        for (size_t k = 0; k < view->members.count; k++) {
            const group_member_t *member = &view->members.items[k];
            if (record_key_is_zero (&member->key))
                continue;
            keyring_entry_t *entry = array_add (&entries);
            *entry = (keyring_entry_t){.key = member->key, .role = ROLE_TASK};
            snprintf (entry->name, sizeof (entry->name), "%.50s/%llu", view->job_id,
                      (unsigned long long)member->rank);
        }
        for (size_t k = 0; k < view->hosts.count; k++)
            *array_add (&entries) = reach_keyring_entry (&view->hosts.items[k]);
    }
    if (keyring_replace (self->args->keyring, self->args->domain, entries.items, entries.count,
                         &error) < 0)
        log_error (context_log (ctx), "cannot let the members of the groups connect",
                   LOG_TEXT ("error", error.text));
    array_free (&entries);
}

/*  The forwarder must know a rank before the rank can connect. */
static void tell_forwarder (const aggregator_t *self, context_t *ctx)
{
    if (!self->args->forwarder)
        return;
    address_t forwarder = address_local (self->args->forwarder, 0);
    context_send (ctx, &forwarder, &shard_orders_record, orders_of (self));
    context_flush (ctx);
}

static void tell_holders (const aggregator_t *self, context_t *ctx, const message_t *message)
{
    const part_holders_get_t *get = message->body;
    const group_view_t *view = find_view (self, get->job_id);
    const size_t parts = view ? view->aggregation.shards : 0;
    part_holders_t holders = {.job_id = get->job_id,
                              .chunk_bytes = view ? view->aggregation.chunk_bytes : 0,
                              .shards.items = memory_new ((parts + 1) * sizeof (group_shard_t))};
    for (size_t part = 0; part < parts && parts <= view->shards.count; part++)
        holders.shards.items[holders.shards.count++] =
            view->shards.items[level_copy_in_use (view, part)];
    context_send (ctx, &message->from, &part_holders_record, &holders);
    free (holders.shards.items);
}

/*  ---- the behaviour -------------------------------------------------------------------------- */

static hosted_t *find_hosted (aggregator_t *self, const char *actor, uint64_t instance)
{
    for (size_t i = 0; i < self->hosted.count; i++)
        if (self->hosted.items[i].address.instance == instance &&
            strcmp (self->hosted.items[i].address.actor, actor) == 0 &&
            self->hosted.items[i].state != HOSTED_FAILED)
            return &self->hosted.items[i];
    return NULL;
}

static void receive_down (aggregator_t *self, context_t *ctx, const down_t *down)
{
    hosted_t *hosted = find_hosted (self, down->actor, down->instance);
    if (!hosted)
        return;
    if (hosted->state == HOSTED_STOPPING)
        remove_hosted (self, hosted);
    else
        fail (ctx, hosted, down->reason);
    memory_give_back ();
    update (self, ctx);
    report (self, ctx);
}

/*  Takes over a reference to the message. */
static void take_orders (aggregator_t *self, context_t *ctx, message_t *message)
{
    message_release (&self->orders);
    self->orders = message;
    tell_forwarder (self, ctx);
    permit_members (self, ctx);
    update (self, ctx);
}

static void aggregator_receive (void *state, context_t *ctx, const message_t *message)
{
    aggregator_t *self = state;
    const down_t *down = message_body (message, down);
    const shard_ready_note_t *ready = message_body (message, shard_ready_note);
    if (message->role != ROLE_LOCAL)
        return;
    if (down) {
        receive_down (self, ctx, down);
    } else if (ready) {
        hosted_t *hosted = find_hosted (self, "shard", ready->instance);
        if (hosted)
            hosted->ready = true;
        report (self, ctx);
    } else if (message_body (message, shard_orders)) {
        take_orders (self, ctx, message_retain ((message_t *)message));
        report (self, ctx);
    } else if (message_body (message, part_holders_get)) {
        tell_holders (self, ctx, message);
    }
}

/*  Starts the shards again that have failed. */
static void aggregator_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    (void)data;
    aggregator_t *self = state;
    for (size_t i = self->hosted.count; i > 0; i--)
        if (self->hosted.items[i - 1].state == HOSTED_FAILED)
            remove_hosted (self, &self->hosted.items[i - 1]);
    update (self, ctx);
    report (self, ctx);
}

/*  Starts the shards of the worker's former process now, while their state can be read. */
static void adopt (aggregator_t *self, context_t *ctx)
{
    message_t *item = adoption_find (self->args->adoption, &assignment_record, 0);
    if (!item)
        return;
    const assignment_t *assignment = item->body;
    shard_orders_t orders = {.shards = {assignment->shards.items, assignment->shards.count},
                             .groups = {assignment->groups.items, assignment->groups.count}};
    self->adopts = true;
    take_orders (self, ctx,
                 message_new (&shard_orders_record, &orders, NULL, &item->to, &item->from));
    self->adopts = false;
    message_release (&item);
}

static int aggregator_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    aggregator_t *self = state;
    self->args = args;
    long processors = sysconf (_SC_NPROCESSORS_ONLN);
    self->threads_max = self->args->threads_max ? self->args->threads_max
                        : processors > 0        ? (unsigned)processors
                                                : 1;
    adopt (self, ctx);
    return 0;
}

static void aggregator_stop (void *state, context_t *ctx)
{
    (void)ctx;
    aggregator_t *self = state;
    for (size_t i = 0; i < self->hosted.count; i++)
        free (self->hosted.items[i].args);
    array_free (&self->hosted);
    array_free (&self->wanted);
    message_release (&self->orders);
}

const behaviour_t aggregator_behaviour = {
    .name = "aggregator",
    .state_size = sizeof (aggregator_t),
    .start = aggregator_start,
    .receive = aggregator_receive,
    .timer = aggregator_timer,
    .stop = aggregator_stop,
};
