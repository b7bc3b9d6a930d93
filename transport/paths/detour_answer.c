/*  The caller tries several tunnels and uses one. So a tunnel reaches the lane only when the caller has
    sent something other than a probe. */
#include "transport/paths/detour_private.h"

#include "transport/pace/pacer.h"

/*  A job reaches the caller and this worker at slightly different times. If the first way were refused
    for that reason, a worse one would win. */
enum { VIEW_MS = 3000 };

struct detour_answer {
    message_t *order; /* or a tunnel_dial; retained */
    int64_t start_ns;
    bool has_begun;
    leg_t leg;
};

static void refuse (detours_t *self, const message_t *message, const char *reason)
{
    const tunnel_order_t *order = message->body;
    address_t broker = address_remote (&message->from.node, "broker", 0);
    context_send (self->ctx, &broker, &tunnel_failed_record,
                  &(tunnel_failed_t){
                      .id = order->id, .peer = order->caller, .text = reason, .flow = order->flow});
}

static bool has_room (const detours_t *self, bool flow)
{
    return flow ? routes_have_room_for_flow (self, false)
                : self->answers.count - self->flow_answers < DETOUR_OPENING_MAX &&
                      routes_have_room (self, true);
}

void answer_start (detours_t *self, const message_t *order)
{
    const tunnel_order_t *body = order->body;
    const record_key_t *ticket = &body->ticket;
    if (!self->lane_port)
        refuse (self, order, "it has no lane");
    else if (record_key_is_zero (ticket))
        refuse (self, order, "it got no ticket");
    else if (!has_room (self, body->flow))
        refuse (self, order, "it has too many tunnels");
    else {
        detour_answer_t *answer = memory_new (sizeof *answer);
        *answer = (detour_answer_t){.order = message_retain ((message_t *)order),
                                    .start_ns = context_now (self->ctx),
                                    .leg = leg_make (ticket)};
        answer->leg.flow = body->flow;
        self->flow_answers += body->flow;
        *array_add (&self->answers) = answer;
    }
}

void answer_dial (detours_t *self, const message_t *request)
{
    const tunnel_dial_t *dial = request->body;
    detour_answer_t *answer = memory_new (sizeof *answer);
    *answer = (detour_answer_t){.order = message_retain ((message_t *)request),
                                .leg = leg_make (&dial->ticket)};
    *array_add (&self->answers) = answer;
    detour_connect_host (self, &answer->leg, &(record_strings_t){0}, &dial->master);
}

/*  On a slow uplink, a session gives way to tensors as files do. */
static bool step_dial (detours_t *self, detour_answer_t *answer)
{
    const tunnel_dial_t *dial = answer->order->body;
    leg_t *leg = &answer->leg;
    payload_t *socket = NULL;
    nexus_error_t error;
    const detour_outcome_t outcome = leg_step (leg, &self->poll);
    if (outcome == DETOUR_PENDING)
        return context_now (self->ctx) < answer->order->deadline_ns;
    nexus_error_set (&error, NEXUS_UNAVAILABLE, "%s", leg->failures);
    if (outcome == DETOUR_WORKS) {
        if (self->lane_port)
            pacer_watch (self->ctx, leg->origin.wire, &dial->master, PACE_FILES);
        leg_poll_forget (&self->poll, leg->fd);
        socket = websockets_secure (&self->websockets, self->ctx, leg->fd, &dial->secret, &error);
        leg->fd = -1;
    }
    if (socket)
        context_reply_payload (self->ctx, answer->order, &done_record, &(done_t){0}, &socket);
    else
        context_reply_failure (self->ctx, answer->order, error.code, "%s", error.text);
    return false;
}

static void begin (detours_t *self, detour_answer_t *answer)
{
    const tunnel_order_t *order = answer->order->body;
    const detour_route_t *leading = route_find_leading (self, &order->caller, false);
    answer->has_begun = true;
    if (order->flow && leading)
        answer->leg.door = leading->door;
    detour_connect_host (self, &answer->leg, &order->doors, &answer->order->from.node);
}

bool answers_take_reply (detours_t *self, const message_t *reply)
{
    for (size_t i = 0; i < self->answers.count; i++)
        if (leg_take_reply (&self->answers.items[i]->leg, reply))
            return true;
    return false;
}

/*  Returns false when there is nothing more to do. */
static bool step_answer (detours_t *self, detour_answer_t *answer)
{
    if (answer->order->kind == &tunnel_dial_record)
        return step_dial (self, answer);
    const record_key_t *caller = &((const tunnel_order_t *)answer->order->body)->caller;
    int64_t age_ms = NS_TO_MS (context_now (self->ctx) - answer->start_ns);
    if (!directory_find (self->directory, caller)) {
        if (age_ms >= VIEW_MS)
            refuse (self, answer->order, "it has no job with this worker");
        return age_ms < VIEW_MS && !answer->has_begun;
    }
    if (age_ms >= TUNNEL_TICKET_MS)
        return false;
    if (!answer->has_begun)
        begin (self, answer);
    detour_outcome_t outcome = leg_step (&answer->leg, &self->poll);
    if (outcome == DETOUR_FAILED)
        refuse (self, answer->order, answer->leg.failures);
    if (outcome != DETOUR_WORKS)
        return outcome == DETOUR_PENDING;
    int byte = leg_read (&self->poll, answer->leg.fd, TUNNEL_PROBE);
    if (byte == TUNNEL_PROBE)
        return leg_write (answer->leg.fd, &(uint8_t){TUNNEL_PROBE}, 1);
    if (byte < 0)
        return byte == LEG_NOTHING;
    nexus_error_t error;
    detour_route_t route = {.peer = *caller, .flow = answer->leg.flow};
    if (route_open (self, &route, &answer->leg, -1, &error))
        refuse (self, answer->order, error.text);
    return false;
}

static void remove_answer (detours_t *self, size_t i)
{
    self->flow_answers -= self->answers.items[i]->leg.flow;
    leg_close (&self->answers.items[i]->leg, &self->poll);
    message_release (&self->answers.items[i]->order);
    free (self->answers.items[i]);
    array_remove_unordered (&self->answers, i);
}

void answers_step (detours_t *self)
{
    for (size_t i = self->answers.count; i-- > 0;)
        if (!step_answer (self, self->answers.items[i]))
            remove_answer (self, i);
}

void answers_clear (detours_t *self)
{
    while (self->answers.count)
        remove_answer (self, 0);
    array_free (&self->answers);
}
