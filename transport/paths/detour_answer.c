/*  The caller tries several tunnels and uses one. So a tunnel reaches the lane only when the caller has
    sent something other than a probe. */
#include "transport/paths/detour_private.h"

/*  A job reaches the caller and this worker at slightly different times. If the first way were refused
    for that reason, a worse one would win. */
enum { VIEW_MS = 3000 };

struct detour_answer {
    message_t *order; /* retained */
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
