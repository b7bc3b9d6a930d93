/*  shard - the actor: checks of a push, and the group's view */
#include "actors/aggregator/shard/shard_private.h"

#include "transport/link.h"

#include <stdio.h>

#define BYTES_MAX (UINT64_C (16) << 30)
enum { HELLOS = 30, HELLO_MS = 2000, PROFILE_MS = 2000 };
enum { TIMER_ROUNDS, TIMER_TICK, TIMER_HELLO };

/* clang-format off */
#define RECORD_SELF shard_ready_note_t
RECORD_DEFINE (shard_ready_note, 0, 0, "A shard can serve.", SHARD_READY_NOTE)
#undef RECORD_SELF
/* clang-format on */

/*  ---- accepted senders ----------------------------------------------------------------------- */

static const record_key_t *sender_key (context_t *ctx, const message_t *message)
{
    return message->role == ROLE_LOCAL ? context_node (ctx) : &message->from.node;
}

static bool is_from_copy (const shard_actor_t *self, context_t *ctx, const message_t *message)
{
    size_t other = self->args->relay ? self->index : level_other_copy (&self->view, self->index);
    return other != self->index && message->from.instance == shard_instance (self->job_id, other) &&
           record_key_equal (&self->view.shards.items[other].node, sender_key (ctx, message));
}

/*  Returns why this shard does not accept the push now, or an empty text. */
static void find_why_stale (shard_actor_t *self, context_t *ctx, const message_t *message,
                            const chunk_push_t *push, char text[200])
{
    const member_t *member = push->member < self->world ? &self->members[push->member] : NULL;
    text[0] = '\0';
    if (strcmp (push->job_id ? push->job_id : "", self->job_id) != 0 || push->shard != self->index)
        snprintf (text, 200, "this is aggregator %llu of job %s", (unsigned long long)self->index,
                  self->job_id);
    else if (push->generation != self->generation)
        snprintf (text, 200, "generation %llu of aggregator %llu is gone",
                  (unsigned long long)push->generation, (unsigned long long)self->index);
    else if (!self->args->relay && level_copy_in_use (&self->view, self->part) != self->index)
        snprintf (text, 200, "the other copy of aggregator %llu is in use",
                  (unsigned long long)self->part);
    else if (!member || !member->exists ||
             !record_key_equal (&member->key, sender_key (ctx, message)) ||
             member->incarnation != push->incarnation)
        snprintf (text, 200,
                  "rank %llu is another process, or contributes in another way (epoch %llu, here "
                  "%llu)",
                  (unsigned long long)push->member, (unsigned long long)push->epoch,
                  (unsigned long long)self->view.epoch);
}

/*  Finds the payload of a push: in the message, or in the memory that the sender shares. Returns
    false if it is not there. */
static bool find_payload (shard_actor_t *self, context_t *ctx, const message_t *message,
                          const chunk_push_t *push, payload_t **ret_payload)
{
    *ret_payload = NULL;
    if (push->place) {
        *ret_payload = self->args->memory
                           ? shared_memory_read (self->args->memory, sender_key (ctx, message),
                                                 push->place, push->size)
                           : NULL;
        return *ret_payload;
    }
    if (message->payload && message->payload->size)
        *ret_payload = payload_retain (message->payload);
    return true;
}

/*  Counts the payload of a push that was accepted. */
static void count_received (shard_actor_t *self, context_t *ctx, const message_t *message,
                            const chunk_push_t *push, const payload_t *payload)
{
    const record_key_t *node =
        message->role == ROLE_TASK ? &self->members[push->member].node : sender_key (ctx, message);
    if (payload)
        shard_count_traffic (self, ctx, node, (data_codec_t)push->codec, 0, payload->size);
}

const char *shard_find_fault (const shard_actor_t *self, const chunk_push_t *push)
{
    const round_terms_t *terms = &push->terms;
    uint64_t count = 1;
    if (push->chunk >= chunk_total (terms->count, self->view.aggregation.chunk_bytes) ||
        push->chunk % self->parts != self->part)
        return "the chunk is not in this aggregator's part";
    for (size_t i = 0; i < terms->shape.count; i++) {
        uint64_t size = (uint64_t)terms->shape.items[i];
        if (size > TENSOR_COUNT_MAX || (size && count > TENSOR_COUNT_MAX / size))
            return "the shape is too large";
        count *= size;
    }
    if (terms->operation == OPERATION_BARRIER && terms->count)
        return "a barrier has no elements";
    if (terms->operation != OPERATION_BARRIER && count != terms->count)
        return "the shape does not fit the number of elements";
    if (terms->operation == OPERATION_UPDATE && terms->type != TYPE_FLOAT32)
        return "parameters are float32";
    if (push->codec == CODEC_AUTO ||
        (push->mode == PUSH_MIRROR && push->result_codec == CODEC_AUTO))
        return "the payload has no codec";
    return terms->root >= self->world ? "the root is not a rank" : NULL;
}

static void receive_push (shard_actor_t *self, context_t *ctx, const message_t *message,
                          const chunk_push_t *push)
{
    char why[200];
    payload_t *payload;
    metric_add (self->pushes, 1);
    if (message->payload)
        metric_add (self->bytes_in, (double)message->payload->size);
    bool copy = is_from_copy (self, ctx, message);
    if (copy || push->mode >= PUSH_MIRROR) {
        if (copy && push->generation == self->generation && push->shard == self->index &&
            (push->mode == PUSH_COMPLETE || push->mode == PUSH_CLAIM ||
             !shard_find_fault (self, push))) {
            count_received (self, ctx, message, push, message->payload);
            copy_receive (self, ctx, message, push);
        } else
            shard_answer (self, ctx, message, push, CHUNK_STALE, "not the other copy");
        return;
    }
    find_why_stale (self, ctx, message, push, why);
    if (why[0]) {
        shard_count_refused (ctx, "stale");
        shard_answer (self, ctx, message, push, CHUNK_STALE, why);
        return;
    }
    const char *fault = shard_find_fault (self, push);
    if (fault || !find_payload (self, ctx, message, push, &payload)) {
        shard_refuse (self, ctx, message, push, "malformed", NEXUS_INVALID, "%s of tensor %s: %s",
                      record_choice_name (&data_operation_choices, push->terms.operation),
                      data_tensor_name (&push->terms),
                      fault ? fault : "there is no such shared memory");
        return;
    }
    count_received (self, ctx, message, push, payload);
    shard_take_push (self, ctx, message, push, payload);
    payload_release (&payload);
}

/*  ---- the view ------------------------------------------------------------------------------- */

static bool is_newer (const group_view_t *view, const group_view_t *than)
{
    return view->epoch != than->epoch ? view->epoch > than->epoch : view->version > than->version;
}

/*  Marks the members whose contributions do not count any more. What a rank contributed before it
    ended counts; what it contributed before it was replaced does not. If the other copy is in use
    now, the members contribute there. */
static bool mark_replaced (shard_actor_t *self, const member_t *before)
{
    bool any = false;
    bool used = self->args->relay || level_copy_in_use (&self->view, self->part) == self->index;
    for (size_t rank = 0; rank < self->world; rank++) {
        const member_t *now = &self->members[rank];
        self->marks[rank] =
            before[rank].exists && !(now->exists && now->done) &&
            (!used || !now->exists || now->incarnation != before[rank].incarnation ||
             !record_key_equal (&now->key, &before[rank].key));
        any |= self->marks[rank];
    }
    return any;
}

void shard_set_peer (shard_actor_t *self, context_t *ctx, const shard_address_t *address,
                     const char *endpoint)
{
    address_t lane = address_local ("lane", 0);
    record_key_t node = address->node;
    if (record_key_equal (&node, context_node (ctx)) || !endpoint || !*endpoint)
        node = (record_key_t){{0}};
    link_dial_t dial = {
        .node = node, .endpoints = {&endpoint, 1}, .role = ROLE_WORKER, .held = true};
    if (!record_key_is_zero (&self->dialled) && !record_key_equal (&self->dialled, &node))
        context_send (ctx, &lane, &link_hangup_record, &(link_hangup_t){.node = self->dialled});
    if (!record_key_is_zero (&node))
        context_send (ctx, &lane, &link_dial_record, &dial);
    self->dialled = node;
    uplink_set_peer (&self->up, ctx, 0, address);
}

void shard_become_ready (shard_actor_t *self, context_t *ctx)
{
    if (self->ready)
        return;
    self->ready = true;
    address_t aggregator = address_local ("aggregator", 0);
    shard_ready_note_t note = {.instance = context_self (ctx)->instance};
    context_send (ctx, &aggregator, &shard_ready_note_record, &note);
}

static void use_view (shard_actor_t *self, context_t *ctx)
{
    level_t *level = level_new (&self->view);
    relay_t relay = {self->args->relay, *context_node (ctx)};
    level_list_members (level, self->part, &relay, self->members);
    self->up.epoch = self->view.epoch;
    if (self->args->relay)
        relay_set_view (self, ctx, level);
    level_destroy (&level);
    if (self->args->relay)
        return;
    copy_set_view (self, ctx);
    saved_decide (self, ctx);
}

static bool copy_view (const group_view_t *view, arena_t *arena, group_view_t *out)
{
    arena_init (arena, 0, NULL, 0);
    if (record_clone (&group_view_record, view, arena, out) == 0)
        return true;
    arena_reset (arena);
    return false;
}

static void receive_view (shard_actor_t *self, context_t *ctx, const group_view_t *view)
{
    arena_t arena;
    group_view_t copy;
    if (strcmp (view->job_id ? view->job_id : "", self->job_id) != 0 ||
        !is_newer (view, &self->view))
        return;
    if (view->members.count != self->world || view->aggregation.shards != self->parts ||
        view->shards.count != self->view.shards.count) {
        log_error (context_log (ctx), "a group changed its size: view ignored",
                   LOG_TEXT ("job", self->job_id), LOG_UINT ("epoch", view->epoch));
        return;
    }
    if (!copy_view (view, &arena, &copy))
        return;
    member_t *before = memory_new (self->world * sizeof (*before));
    memcpy (before, self->members, self->world * sizeof (*before));
    arena_reset (&self->arena);
    self->arena = arena;
    self->view = copy;
    use_view (self, ctx);
    if (mark_replaced (self, before))
        shard_drop_marked (self, ctx);
    free (before);
    shard_advance_all (self, ctx);
}

/*  ---- measurements --------------------------------------------------------------------------- */

void shard_count_traffic (shard_actor_t *self, context_t *ctx, const record_key_t *node,
                          data_codec_t codec, size_t sent, size_t received)
{
    profiler_add_traffic (&self->profiler, !record_key_equal (node, context_node (ctx)), codec,
                          sent, received);
}

/*  Repeats the last measurement, because the agent forgets those of aggregators that have ended. */
static void send_profile (shard_actor_t *self, context_t *ctx)
{
    address_t agent = address_local ("agent", 0);
    exchange_profile_t profile = self->profiler.result;
    if (!profile.rounds || context_now (ctx) - self->profile_at < MS_TO_NS (PROFILE_MS))
        return;
    self->profile_at = context_now (ctx);
    profile.job_id = self->job_id;
    profile.aggregator = true;
    codec_auto_describe (&self->encoding, &profile);
    profile.nccl_fault = self->rendezvous.has_failed ? self->rendezvous.fault : "";
    context_send (ctx, &agent, &exchange_profile_record, &profile);
}

/*  ---- the behaviour -------------------------------------------------------------------------- */

static void receive_load (shard_actor_t *self, context_t *ctx, const link_load_t *load)
{
    const codec_auto_t *encoding = &self->encoding;
    if (!codec_auto_report (&self->encoding, load))
        return;
    log_info (context_log (ctx), "another codec for gradients on the way to other workers",
              LOG_TEXT ("job", self->job_id), LOG_UINT ("shard", self->part),
              LOG_TEXT ("codec", record_choice_name (&data_codec_choices,
                                                     (int)codec_auto_choice (encoding))),
              LOG_UINT ("link_bytes_per_s", encoding->bytes_per_s),
              LOG_UINT ("busy_percent_without", encoding->percent));
}

static void shard_receive (void *state, context_t *ctx, const message_t *message)
{
    shard_actor_t *self = state;
    const chunk_push_t *push = message_body (message, chunk_push);
    const chunk_result_t *result = message_body (message, chunk_result);
    const group_view_t *view = message_body (message, group_view);
    const peer_event_t *event = message_body (message, peer_event);
    const link_load_t *load = message_body (message, link_load);
    const sum_offer_t *offer = message_body (message, sum_offer);
    uint64_t before = self->bytes;
    if (push)
        receive_push (self, ctx, message, push);
    else if (result)
        uplink_receive (&self->up, ctx, message, result);
    else if (offer)
        combined_take_offer (self, ctx, message, offer);
    else if (view && message->role == ROLE_LOCAL)
        receive_view (self, ctx, view);
    else if (load && message->role == ROLE_LOCAL)
        receive_load (self, ctx, load);
    else if (event && message->role == ROLE_LOCAL && event->up)
        uplink_reconnected (&self->up, ctx, &event->node);
    metric_add (self->held, (double)self->bytes - (double)before);
}

static void shard_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    shard_actor_t *self = state;
    if (data == TIMER_ROUNDS) {
        shard_check_rounds (self, ctx);
        return;
    }
    if (data == TIMER_TICK) {
        uplink_tick (&self->up, ctx);
        shard_check_rounds (self, ctx);
        if (!self->args->relay) {
            saved_tick (self, ctx);
            copy_pump (self, ctx);
        }
        send_profile (self, ctx);
        context_after (ctx, MS_TO_NS (UPLINK_TICK_MS), TIMER_TICK);
        return;
    }
    /*  Members may think that this shard has what an earlier one had. */
    shard_say_hello (self, ctx);
    if (data < TIMER_HELLO + HELLOS)
        context_after (ctx, MS_TO_NS (HELLO_MS), data + 1);
}

static void start_metrics (shard_actor_t *self, context_t *ctx)
{
    metrics_t *metrics = context_metrics (ctx);
    self->pushes = metrics_counter (metrics, "nexus_aggregator_pushes_total",
                                    "Messages from contributors", NULL);
    self->bytes_in = metrics_counter (metrics, "nexus_aggregator_received_bytes_total",
                                      "Payload bytes from contributors", NULL);
    self->bytes_out = metrics_counter (metrics, "nexus_aggregator_sent_bytes_total",
                                       "Payload bytes to contributors", NULL);
    self->rounds = metrics_counter (metrics, "nexus_aggregator_rounds_total",
                                    "Chunks reduced over all ranks", NULL);
    self->held = metrics_gauge (metrics, "nexus_aggregator_held_bytes",
                                "Memory that the node's shards hold", NULL);
}

static int shard_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    shard_actor_t *self = state;
    const shard_args_t *with = args;
    const group_view_t *view = with->view;
    if (!view->members.count || !view->aggregation.shards ||
        with->index >= (with->relay ? view->aggregation.shards : view->shards.count) ||
        view->shards.count < view->aggregation.shards ||
        view->aggregation.chunk_bytes < sizeof (float) ||
        !copy_view (view, &self->arena, &self->view))
        return nexus_error_set (
            error, NEXUS_INVALID, "shard %llu of job %s: its group has %zu ranks and %zu shards",
            (unsigned long long)with->index, with->job_id, view->members.count, view->shards.count);
    self->args = with;
    snprintf (self->job_id, sizeof (self->job_id), "%s", with->job_id);
    self->world = view->members.count;
    self->parts = view->aggregation.shards;
    self->part = with->index % self->parts;
    self->index = shard_relay_index (with->relay, with->index);
    self->generation = with->generation;
    self->start = self->rendezvous.start = context_random (ctx) | 1;
    self->bytes_max = with->bytes_max ? with->bytes_max : BYTES_MAX;
    self->members = memory_new (self->world * sizeof (*self->members));
    self->marks = memory_new (self->world * sizeof (*self->marks));
    self->buffers = memory_new (self->world * sizeof (*self->buffers));
    self->up.events = with->relay ? &relay_events : &copy_events;
    self->up.owner = self;
    self->up.job_id = self->job_id;
    start_metrics (self, ctx);
    profiler_init (&self->profiler, ctx);
    profiler_add_metrics (&self->profiler, ctx);
    saved_start (self);
    address_t lane = address_local ("lane", 0);
    context_send (ctx, &lane, &link_subscribe_record, &(link_subscribe_t){0});
    use_view (self, ctx);
    context_after (ctx, 0, TIMER_HELLO);
    context_after (ctx, MS_TO_NS (UPLINK_TICK_MS), TIMER_TICK);
    return 0;
}

static void shard_stop (void *state, context_t *ctx)
{
    (void)ctx;
    shard_actor_t *self = state;
    metric_add (self->held, -(double)self->bytes);
    saved_stop (self);
    uplink_free (&self->up);
    shard_free_series (self);
    rendezvous_free (&self->rendezvous);
    profiler_free (&self->profiler);
    free (self->members);
    free (self->marks);
    free (self->buffers);
    arena_reset (&self->arena);
}

const behaviour_t shard_behaviour = {
    .name = "shard",
    .state_size = sizeof (shard_actor_t),
    .start = shard_start,
    .receive = shard_receive,
    .timer = shard_timer,
    .stop = shard_stop,
};
