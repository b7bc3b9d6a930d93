/*  shard - the actor: its messages and timers, and the invariants after each of them */
#include "actors/aggregator/shard/answers.h"
#include "actors/aggregator/shard/invariants.h"
#include "actors/aggregator/shard/spilling.h"
#include "transport/link.h"

#include <stdio.h>

enum { HELLOS = 30, HELLO_MS = 2000, PROFILE_MS = 2000, GRANT_MS = 1000 };
enum { TIMER_TICK = PART_TIMER_ROUNDS + 1, TIMER_HELLO };
/*  A store with more series is walked less often, so that tests take linear time. */
enum { WALKED_SERIES = 64 };

typedef struct {
    part_t part;
    const shard_role_t *role;
    void *state;        /* of the role */
    uint64_t held;      /* bytes, as the metric has them */
    int64_t profile_at; /* when the agent got the last measurement */
    int64_t expired_at; /* when the quota last forgot what the worker can spare */
    size_t unwalked;    /* steps since all invariants were checked */
} shard_actor_t;

static void end_step (shard_actor_t *self, context_t *ctx)
{
    part_t *part = &self->part;
    spilling_give_back (part);
    if (part->fault.code)
        context_fail (ctx, &part->fault);
    if (self->held != part->store.quota.bytes)
        metric_add (part->held, (double)part->store.quota.bytes - (double)self->held);
    self->held = part->store.quota.bytes;
    invariants_check (part);
    bool is_simulated = !context_runtime (ctx);
    if (is_simulated &&
        (part->store.count <= WALKED_SERIES || ++self->unwalked >= part->store.count)) {
        self->unwalked = 0;
        invariants_check_all (part, self->role, self->state);
    }
}

/*  ---- messages ------------------------------------------------------------------------------- */

static void receive_view (shard_actor_t *self, context_t *ctx, const group_view_t *view)
{
    part_t *part = &self->part;
    const roster_t *before = roster_retain (part->roster);
    if (part_set_view (part, ctx, view)) {
        bool any = !part_is_used (part);
        for (size_t member = 0; member < before->ranks; member++)
            any |= roster_is_replaced (before, part->roster, member);
        if (any) /* the rank whose call differed may be among the replaced ones */
            store_expire_faults (&part->store);
        self->role->set_view (self->state, ctx);
    }
    roster_release (&before);
}

static void receive_load (part_t *part, context_t *ctx, const link_load_t *load)
{
    const codec_auto_t *encoding = &part->encoding;
    if (!codec_auto_report (&part->encoding, load))
        return;
    log_info (context_log (ctx), "another codec for gradients on the way to other workers",
              LOG_TEXT ("job", part->job_id), LOG_UINT ("shard", part->number),
              LOG_TEXT ("codec", record_choice_name (&data_codec_choices,
                                                     (int)codec_auto_choice (encoding))),
              LOG_UINT ("link_bytes_per_s", encoding->bytes_per_s),
              LOG_UINT ("busy_percent_without", encoding->percent));
}

static void receive_result (part_t *part, context_t *ctx, const message_t *message,
                            const chunk_result_t *result)
{
    if (uplink_receive (&part->up, ctx, message, result) && result->status == CHUNK_PENDING &&
        result->code == NEXUS_EXHAUSTED)
        snprintf (part->shortage, sizeof (part->shortage), "%s", result->text);
}

static void shard_receive (void *state, context_t *ctx, const message_t *message)
{
    shard_actor_t *self = state;
    part_t *part = &self->part;
    const chunk_result_t *result = message_body (message, chunk_result);
    const group_view_t *view = message_body (message, group_view);
    const peer_event_t *event = message_body (message, peer_event);
    const link_load_t *load = message_body (message, link_load);
    if (!result && message->kind->flags & RECORD_DATA_PLANE) {
        metric_add (part->pushes, 1);
        if (message->payload)
            metric_add (part->bytes_in, (double)message->payload->size);
    }
    if (result)
        receive_result (part, ctx, message, result);
    else if (view && message->role == ROLE_LOCAL)
        receive_view (self, ctx, view);
    else if (load && message->role == ROLE_LOCAL)
        receive_load (part, ctx, load);
    else if (event && message->role == ROLE_LOCAL && event->up)
        uplink_reconnected (&part->up, ctx, &event->node);
    else
        self->role->receive (self->state, ctx, message);
    end_step (self, ctx);
}

/*  ---- timers --------------------------------------------------------------------------------- */

/*  Repeats the last measurement, because the agent forgets those of aggregators that have ended. */
static void send_profile (shard_actor_t *self, context_t *ctx)
{
    address_t agent = address_local ("agent", 0);
    exchange_profile_t profile = self->part.profiler.result;
    if (!profile.rounds || context_now (ctx) - self->profile_at < MS_TO_NS (PROFILE_MS))
        return;
    self->profile_at = context_now (ctx);
    profile.job_id = self->part.job_id;
    profile.aggregator = true;
    profile.nccl_fault = "";
    codec_auto_describe (&self->part.encoding, &profile);
    if (self->role->describe)
        self->role->describe (self->state, &profile);
    context_send (ctx, &agent, &exchange_profile_record, &profile);
}

static void expire_grant (shard_actor_t *self, const context_t *ctx)
{
    if (context_now (ctx) - self->expired_at < MS_TO_NS (GRANT_MS))
        return;
    self->expired_at = context_now (ctx);
    quota_expire (&self->part.store.quota);
}

static void shard_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    shard_actor_t *self = state;
    if (data == PART_TIMER_ROUNDS) {
        self->role->poll (self->state, ctx);
    } else if (data == TIMER_TICK) {
        expire_grant (self, ctx);
        uplink_tick (&self->part.up, ctx);
        self->role->poll (self->state, ctx);
        if (self->role->tick)
            self->role->tick (self->state, ctx);
        send_profile (self, ctx);
        context_after (ctx, MS_TO_NS (UPLINK_TICK_MS), TIMER_TICK);
    } else {
        /*  Members may think that this shard has what an earlier one had. */
        answer_hello (&self->part, ctx);
        if (data < TIMER_HELLO + HELLOS)
            context_after (ctx, MS_TO_NS (HELLO_MS), data + 1);
    }
    end_step (self, ctx);
}

/*  ---- its life ------------------------------------------------------------------------------- */

static int shard_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    shard_actor_t *self = state;
    if (part_init (&self->part, ctx, args, error) < 0)
        return -1;
    self->role = !self->part.args->relay     ? &copy_role
                 : self->part.view.min_ranks ? &collector_role
                                             : &relay_role;
    self->state = memory_new (self->role->size);
    self->role->start (self->state, &self->part);
    if (self->role->adopt)
        self->role->adopt (self->state, ctx);
    address_t lane = address_local ("lane", 0);
    context_send (ctx, &lane, &link_subscribe_record, &(link_subscribe_t){0});
    self->role->set_view (self->state, ctx);
    context_after (ctx, 0, TIMER_HELLO);
    context_after (ctx, MS_TO_NS (UPLINK_TICK_MS), TIMER_TICK);
    end_step (self, ctx);
    return 0;
}

static void shard_stop (void *state, context_t *ctx)
{
    (void)ctx;
    shard_actor_t *self = state;
    metric_add (self->part.held, -(double)self->held);
    self->role->stop (self->state);
    part_free (&self->part);
    free (self->state);
}

const behaviour_t shard_behaviour = {
    .name = "shard",
    .state_size = sizeof (shard_actor_t),
    .start = shard_start,
    .receive = shard_receive,
    .timer = shard_timer,
    .stop = shard_stop,
};
