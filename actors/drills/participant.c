#include "actors/drills/participant.h"

#include "actors/drills/observations.h"
#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/messages/profile.h"
#include "transport/cut.h"

enum {
    TICK_MS = 100, /* between two reads of a master: the precision of an outage */
    READ_MS = 3000,
    AFTERWARDS_MS = 30000 /* a master measures so long after the cut, and after each question */
};

typedef ARRAY (record_key_t) keys_t;

typedef struct {
    const drill_participant_args_t *args;
    message_t *assignment; /* the newest, retained; or NULL */
    message_t *order;      /* the same */
    int64_t begin_ns, end_ns;
    int64_t measure_until_ns;
    bool ticks, is_cut;
    leadership_t leadership;
    outages_t outages;
    pauses_t pauses;
    metric_t *cut_gauge;
} participant_t;

static void retain (message_t **slot, const message_t *message)
{
    message_release (slot);
    *slot = message_retain ((message_t *)message);
}

static int64_t elapsed_ms (const participant_t *self, const context_t *ctx)
{
    return NS_TO_MS (context_now (ctx) - self->begin_ns);
}

/*  ---- the other side ---------------------------------------------------------------------- */

static bool is_far (const drill_order_t *order, const char *site)
{
    return (strcmp (site, order->site) == 0) != order->inside;
}

/*  A master has connections to all workers. */
static void add_far_workers (const participant_t *self, context_t *ctx, keys_t *far)
{
    arena_t arena;
    nexus_error_t error;
    worker_t *workers = NULL;
    size_t count = 0;
    arena_init (&arena, 0, NULL, 0);
    tables_txn_t *txn = tables_begin (self->args->tables, false, &error);
    if (!txn || ledger_list_workers (txn, &arena, &workers, &count, &error))
        log_error (context_log (ctx), "cannot read the workers for a drill",
                   LOG_TEXT ("reason", error.text));
    for (size_t i = 0; i < count; i++)
        if (is_far (self->order->body, workers[i].site))
            *array_add (far) = workers[i].key;
    tables_abort (&txn);
    arena_reset (&arena);
}

/*  A worker has connections to the workers and ranks of its jobs. */
static void add_far_peers (const drill_order_t *order, const group_view_t *view, keys_t *far)
{
    for (size_t i = 0; i < view->hosts.count; i++) {
        const group_host_t *host = &view->hosts.items[i];
        if (!is_far (order, host->site))
            continue;
        *array_add (far) = host->node;
        for (size_t m = 0; m < view->members.count; m++)
            if (record_key_equal (&view->members.items[m].node, &host->node))
                *array_add (far) = view->members.items[m].key;
    }
}

static void send_cut (const participant_t *self, context_t *ctx)
{
    const drill_order_t *order = self->order->body;
    const assignment_t *assignment = self->assignment ? self->assignment->body : NULL;
    keys_t far = {0};
    for (size_t at = 0; at + sizeof (record_key_t) <= order->nodes.size;
         at += sizeof (record_key_t))
        memcpy (array_add (&far), order->nodes.data + at, sizeof (record_key_t));
    if (self->args->tables)
        add_far_workers (self, ctx, &far);
    for (size_t i = 0; assignment && i < assignment->groups.count; i++)
        add_far_peers (order, &assignment->groups.items[i], &far);
    const cut_order_t cut = {.nodes = {(const uint8_t *)far.items, far.count * sizeof *far.items},
                             .begin_ns = self->begin_ns,
                             .end_ns = self->end_ns};
    const char *const actors[] = {"link", "probe", self->args->tables ? NULL : "lane",
                                  self->args->has_tunnels ? "tunnels" : NULL};
    for (size_t i = 0; i < sizeof actors / sizeof actors[0]; i++) {
        if (!actors[i])
            continue;
        address_t to = address_local (actors[i], 0);
        context_send (ctx, &to, &cut_order_record, &cut);
    }
    array_free (&far);
}

/*  ---- messages ---------------------------------------------------------------------------- */

static bool has_order (const participant_t *self, uint64_t nonce)
{
    return self->order && ((const drill_order_t *)self->order->body)->nonce == nonce;
}

static void measure_until (participant_t *self, context_t *ctx, int64_t time_ns)
{
    if (time_ns > self->measure_until_ns)
        self->measure_until_ns = time_ns;
    if (!self->ticks)
        context_after (ctx, 0, 0);
    self->ticks = true;
}

static void take_order (participant_t *self, context_t *ctx, const message_t *message)
{
    const drill_order_t *order = message->body;
    context_reply (ctx, message, &done_record, &(done_t){0});
    if (has_order (self, order->nonce))
        return;
    retain (&self->order, message);
    self->begin_ns = context_now (ctx) + MS_TO_NS (order->delay_ms);
    self->end_ns = self->begin_ns + MS_TO_NS (order->duration_ms);
    self->outages = (outages_t){.count = 0};
    self->pauses.count = 0;
    send_cut (self, ctx);
    measure_until (self, ctx, self->end_ns + MS_TO_NS (AFTERWARDS_MS));
}

static void answer (participant_t *self, context_t *ctx, const message_t *request)
{
    drill_observation_t out = {.took_part =
                                   has_order (self, ((const drill_ask_t *)request->body)->nonce)};
    int64_t now_ms = elapsed_ms (self, ctx), end_ms = NS_TO_MS (self->end_ns - self->begin_ns);
    if (out.took_part) {
        measure_until (self, ctx, context_now (ctx) + MS_TO_NS (AFTERWARDS_MS));
        outages_update (&self->outages, now_ms);
        out.is_cut = now_ms < end_ms;
        out.outages.items = self->outages.items;
        out.outages.count = self->outages.count;
        out.pauses.items = memory_new ((self->pauses.count + 1) * sizeof (drill_pause_t));
    }
    for (size_t i = 0; out.took_part && i < self->pauses.count; i++) {
        const rank_pause_t *pause = &self->pauses.items[i];
        out.pauses.items[out.pauses.count++] =
            (drill_pause_t){.job_id = pause->job_id,
                            .rank = pause->rank,
                            .pause_ms = (uint64_t)pause->pause_ms,
                            .waits = pause_lasts (pause, end_ms, now_ms)};
    }
    context_reply (ctx, request, &drill_observation_record, &out);
    free (out.pauses.items);
}

static void take_leadership (participant_t *self, const leadership_t *leadership)
{
    if (self->ticks && (leadership->term != self->leadership.term ||
                        !record_key_equal (&leadership->leader, &self->leadership.leader)))
        outages_note_change (&self->outages);
    self->leadership = *leadership;
}

static void take_local (participant_t *self, context_t *ctx, const message_t *message)
{
    const exchange_profile_t *profile = message_body (message, exchange_profile);
    if (message->flags & MESSAGE_REPLY) {
        if (message_body (message, done))
            outages_note_read (&self->outages, elapsed_ms (self, ctx));
    } else if (message_body (message, leadership))
        take_leadership (self, message->body);
    else if (profile && self->order)
        pauses_note (&self->pauses, profile->job_id, profile->rank, profile->stalled_ms,
                     elapsed_ms (self, ctx));
    else if (message_body (message, assignment)) {
        retain (&self->assignment, message);
        if (self->order && context_now (ctx) < self->end_ns)
            send_cut (self, ctx);
    }
}

static void participant_receive (void *state, context_t *ctx, const message_t *message)
{
    participant_t *self = state;
    if (message_body (message, drill_order))
        take_order (self, ctx, message);
    else if (message_body (message, drill_ask))
        answer (self, ctx, message);
    else if (message->role == ROLE_LOCAL)
        take_local (self, ctx, message);
}

/*  ---- the actor --------------------------------------------------------------------------- */

static void participant_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    participant_t *self = state;
    const drill_order_t *order = self->order->body;
    address_t election = address_local ("election", 0);
    int64_t now_ns = context_now (ctx);
    bool is_cut = now_ns >= self->begin_ns && now_ns < self->end_ns;
    if (is_cut != self->is_cut)
        log_warning (context_log (ctx),
                     is_cut ? "a drill cuts a site off from the others"
                            : "the cut of the drill has ended",
                     LOG_TEXT ("site", order->site), LOG_UINT ("duration_ms", order->duration_ms));
    self->is_cut = is_cut;
    metric_set (self->cut_gauge, is_cut);
    if (self->args->tables)
        context_request (ctx, &election, &read_barrier_record, &(read_barrier_t){0}, READ_MS);
    self->ticks = now_ns < self->measure_until_ns || self->outages.is_open;
    if (self->ticks)
        context_after (ctx, MS_TO_NS (TICK_MS), 0);
}

static int participant_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    participant_t *self = state;
    address_t election = address_local ("election", 0);
    self->args = args;
    self->cut_gauge = metrics_gauge (context_metrics (ctx), "nexus_drill_cut",
                                     "1 while this node drops traffic for a drill.", NULL);
    if (self->args->tables)
        context_send (ctx, &election, &leadership_subscribe_record,
                      &(leadership_subscribe_t){.on = true});
    return 0;
}

static void participant_stop (void *state, context_t *ctx)
{
    (void)ctx;
    participant_t *self = state;
    message_release (&self->assignment);
    message_release (&self->order);
    array_free (&self->pauses);
}

const behaviour_t drill_participant_behaviour = {
    .name = "drill",
    .state_size = sizeof (participant_t),
    .start = participant_start,
    .receive = participant_receive,
    .timer = participant_timer,
    .stop = participant_stop,
};
