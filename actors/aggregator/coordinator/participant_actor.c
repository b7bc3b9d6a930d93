#include "actors/aggregator/coordinator/participant_actor.h"

#include "actors/aggregator/level.h"
#include "transport/link.h"

#include <stdatomic.h>

/* clang-format off */
#define RECORD_SELF participant_wake_t
RECORD_DEFINE (participant_wake, 0, 0, "The program has changed its participant.", PARTICIPANT_WAKE)
#undef RECORD_SELF
/* clang-format on */

enum { COPIES = 2, PAUSE_NS = 1000000 /* between two reports, at least */ };
/*  An idle rank sends nothing, so only a test shows that its link has become faster. */
#define LINK_TEST_PERIOD_NS INT64_C (60000000000)
enum { LINK_TEST_SECONDS = 4 }; /* of a link on which the rank would be prompt */

typedef struct {
    participant_shared_t *shared;
    message_t *view;
    bool is_connected;              /* coordinators is of that view */
    address_t coordinators[COPIES]; /* the one in use first; a zero node: none */
    uint64_t tested_rate;           /* of the uplink, if the job has several sites; else 0 */
    peak_rate_t peak;
    int64_t reported_ns;
    int64_t idle_ns; /* since then the rank is idle, and has not tested its link */
    uint64_t timer;
    int64_t timer_ns; /* when it expires; 0: there is none */
} participant_actor_t;

participant_shared_t *participant_shared_new (const contributor_args_t *args)
{
    participant_shared_t *self = memory_new (sizeof (*self));
    pthread_condattr_t attributes;
    pthread_condattr_init (&attributes);
    pthread_condattr_setclock (&attributes, CLOCK_MONOTONIC);
    pthread_cond_init (&self->changed, &attributes);
    pthread_condattr_destroy (&attributes);
    pthread_mutex_init (&self->lock, NULL);
    participant_init (&self->participant, args->rank, args->world);
    self->counters = args->shared;
    return self;
}

void participant_shared_destroy (participant_shared_t **self_p)
{
    participant_shared_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    participant_free (&self->participant);
    pthread_cond_destroy (&self->changed);
    pthread_mutex_destroy (&self->lock);
    free (self);
}

bool participant_shared_must_wake (participant_shared_t *self)
{
    const bool must = self->participant.is_due && !self->is_woken;
    self->is_woken |= must;
    return must;
}

/*  ---- the coordinators ----------------------------------------------------------------------- */

static bool has_node (const address_t *addresses, const record_key_t *node)
{
    return record_key_equal (&addresses[0].node, node) ||
           record_key_equal (&addresses[1].node, node);
}

/*  Returns whether the view has an endpoint of that worker. */
static bool dial_host (context_t *ctx, const group_view_t *view, const record_key_t *node)
{
    const address_t lane = address_local ("lane", 0);
    for (size_t i = 0; i < view->hosts.count; i++) {
        const group_host_t *host = &view->hosts.items[i];
        const char *endpoints[] = {host->endpoint};
        if (!record_key_equal (&host->node, node) || !host->endpoint || !*host->endpoint)
            continue;
        context_send (ctx, &lane, &link_dial_record,
                      &(link_dial_t){.node = *node,
                                     .endpoints = {endpoints, 1},
                                     .role = ROLE_WORKER,
                                     .name = host->name,
                                     .held = true});
        return true;
    }
    return false;
}

static uint64_t find_tested_rate (const group_view_t *view, uint64_t rank)
{
    const group_host_t *const hosts = view->hosts.items, *own = NULL;
    for (size_t i = 0; rank < view->members.count && i < view->hosts.count; i++)
        if (record_key_equal (&hosts[i].node, &view->members.items[rank].node))
            own = &hosts[i];
    for (size_t i = 0; own && own->site && i < view->hosts.count; i++)
        if (hosts[i].site && strcmp (hosts[i].site, own->site) != 0)
            return own->uplink;
    return 0;
}

static void connect_coordinators (participant_actor_t *self, context_t *ctx)
{
    const group_view_t *view = self->view->body;
    const size_t in_use = level_copy_in_use (view, 0);
    const size_t shards[COPIES] = {in_use, level_other_copy (view, in_use)};
    const address_t lane = address_local ("lane", 0);
    address_t now[COPIES] = {0};
    for (size_t i = 0; i < (shards[1] == in_use ? 1 : COPIES); i++) {
        const record_key_t *node = &view->shards.items[shards[i]].node;
        if (!record_key_is_zero (node) &&
            (has_node (self->coordinators, node) || dial_host (ctx, view, node)))
            now[i] = address_remote (node, COORDINATION_COORDINATOR,
                                     shard_instance (view->job_id, shards[i]));
    }
    for (size_t i = 0; i < COPIES; i++) {
        const record_key_t *node = &self->coordinators[i].node;
        if (!record_key_is_zero (node) && !has_node (now, node))
            context_send (ctx, &lane, &link_hangup_record, &(link_hangup_t){.node = *node});
    }
    participant_t *participant = &self->shared->participant;
    participant->is_due |= !address_equal (&now[0], &self->coordinators[0]);
    memcpy (self->coordinators, now, sizeof (now));
    participant->epoch = view->epoch;
    participant->running = 0;
    for (size_t i = 0; i < view->members.count; i++)
        participant->running += !record_key_is_zero (&view->members.items[i].key);
    self->tested_rate = find_tested_rate (view, participant->rank);
    self->is_connected = true;
}

/*  The result comes as a link_load, to the contributor. */
static void test_idle_link (participant_actor_t *self, context_t *ctx)
{
    const participant_t *participant = &self->shared->participant;
    const address_t lane = address_local ("lane", 0);
    const bool is_idle = participant->stint.role == RANK_IDLE;
    if (is_idle && context_now (ctx) - self->idle_ns < LINK_TEST_PERIOD_NS)
        return;
    if (is_idle)
        context_send (ctx, &lane, &link_measure_record,
                      &(link_measure_t){LINK_TEST_SECONDS * participant->prompt_rate});
    self->idle_ns = context_now (ctx);
}

static void send_report (participant_actor_t *self, context_t *ctx)
{
    participant_t *participant = &self->shared->participant;
    contributor_shared_t *counters = self->shared->counters;
    const model_transfer_t transfer = {.bytes_done = atomic_load (&counters->transfer_done),
                                       .bytes_total = atomic_load (&counters->transfer_total),
                                       .left_ms = atomic_load (&counters->transfer_left_ms)};
    arena_t arena;
    participant_set_transfer (participant, &transfer, atomic_load (&counters->open_calls) > 0,
                              context_now (ctx));
    atomic_store (&counters->catches_up, participant_catches_up (participant));
    participant->timing.fragment_bytes = atomic_load (&counters->base_bytes);
    atomic_store (&counters->batches, participant->batches);
    atomic_store (&counters->base_progress, participant_status (participant).base_progress);
    const uint64_t link_rate = atomic_load (&counters->link_rate);
    participant->link_rate =
        peak_rate_add (&self->peak, link_rate ? link_rate : self->tested_rate, context_now (ctx));
    test_idle_link (self, ctx);
    arena_init (&arena, 0, NULL, 0);
    rank_report_t report = participant_report (participant, context_now (ctx), &arena);
    report.state.link_rate = link_rate;
    for (size_t i = 0; i < COPIES; i++)
        if (!record_key_is_zero (&self->coordinators[i].node))
            context_send (ctx, &self->coordinators[i], &rank_report_record, &report);
    arena_reset (&arena);
    self->reported_ns = context_now (ctx);
}

/*  ---- the behaviour -------------------------------------------------------------------------- */

static int64_t find_next_report (const participant_actor_t *self)
{
    const participant_t *participant = &self->shared->participant;
    return self->reported_ns +
           (participant->is_due ? PAUSE_NS : participant_period_ns (participant));
}

static void participant_end_turn (void *state, context_t *ctx)
{
    participant_actor_t *self = state;
    participant_shared_t *shared = self->shared;
    pthread_mutex_lock (&shared->lock);
    const bool reports =
        self->view && (shared->participant.is_open || shared->participant.has_left);
    if (reports && !self->is_connected)
        connect_coordinators (self, ctx);
    if (reports && context_now (ctx) >= find_next_report (self))
        send_report (self, ctx);
    const int64_t next_ns = find_next_report (self);
    shared->is_woken = shared->participant.is_due && reports; /* then the timer serves as well */
    pthread_mutex_unlock (&shared->lock);
    if (!reports || (self->timer_ns && self->timer_ns <= next_ns))
        return;
    if (self->timer_ns)
        context_cancel (ctx, self->timer);
    self->timer = context_after (ctx, next_ns - context_now (ctx), 0);
    self->timer_ns = next_ns;
}

static void take_directive (participant_actor_t *self, context_t *ctx, const message_t *message)
{
    participant_shared_t *shared = self->shared;
    const rank_directive_t *directive = message->body;
    const address_t *from = &message->from;
    if (!address_equal (from, &self->coordinators[0]) &&
        (directive->decides || !address_equal (from, &self->coordinators[1])))
        return;
    if (directive->decides)
        atomic_store (&shared->counters->usual_link_rate, directive->link_rate);
    pthread_mutex_lock (&shared->lock);
    const uint64_t changes = shared->participant.changes;
    participant_receive (&shared->participant, directive, context_now (ctx));
    if (shared->participant.changes != changes)
        pthread_cond_broadcast (&shared->changed);
    pthread_mutex_unlock (&shared->lock);
}

static void participant_actor_receive (void *state, context_t *ctx, const message_t *message)
{
    participant_actor_t *self = state;
    const group_view_t *view = message_body (message, group_view);
    if (view && message->role == ROLE_LOCAL && view->min_ranks && view->aggregation.shards &&
        view->shards.count) {
        message_release (&self->view);
        self->view = message_retain ((message_t *)message);
        self->is_connected = false;
    } else if (message_body (message, rank_directive) && message->role == ROLE_WORKER) {
        take_directive (self, ctx, message);
    }
}

static void participant_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)ctx, (void)timer, (void)data;
    ((participant_actor_t *)state)->timer_ns = 0;
}

static int participant_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)ctx, (void)error;
    ((participant_actor_t *)state)->shared = (participant_shared_t *)args;
    return 0;
}

static void participant_stop (void *state, context_t *ctx)
{
    (void)ctx;
    message_release (&((participant_actor_t *)state)->view);
}

const behaviour_t participant_behaviour = {
    .name = COORDINATION_PARTICIPANT,
    .state_size = sizeof (participant_actor_t),
    .start = participant_start,
    .receive = participant_actor_receive,
    .timer = participant_timer,
    .end_turn = participant_end_turn,
    .stop = participant_stop,
};
