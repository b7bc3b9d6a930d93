/*  The caller tries several tunnels and uses one. So a tunnel reaches the lane only when the caller has
    sent something other than a probe. */
#include "transport/detour_private.h"

struct detour_answer {
    record_key_t master, caller;
    uint64_t id;
    int64_t deadline_ns;
    leg_t leg;
};

static void refuse (detours_t *self, const detour_answer_t *answer, const char *reason)
{
    address_t broker = address_remote (&answer->master, "broker", 0);
    context_send (self->ctx, &broker, &tunnel_failed_record,
                  &(tunnel_failed_t){.id = answer->id, .peer = answer->caller, .text = reason});
}

/*  Returns why this worker opens no end for that caller, or NULL. */
static const char *check_order (const detours_t *self, const record_key_t *caller)
{
    if (!self->lane_port)
        return "it has no lane";
    if (!directory_find (self->directory, caller))
        return "it has no job with this worker yet";
    if (self->answers.count >= DETOUR_OPENING_MAX || self->routes.count >= DETOURS_MAX)
        return "it has too many tunnels";
    return NULL;
}

void answer_start (detours_t *self, const message_t *message)
{
    const tunnel_order_t *order = message->body;
    detour_answer_t answer = {.master = message->from.node,
                              .caller = order->caller,
                              .id = order->id,
                              .deadline_ns = context_now (self->ctx) + MS_TO_NS (TUNNEL_TICKET_MS),
                              .leg = leg_make (&order->ticket)};
    const char *reason = check_order (self, &order->caller);
    if (reason || record_key_is_zero (&order->ticket)) {
        refuse (self, &answer, reason ? reason : "it got no ticket");
        return;
    }
    if (order->doors.count)
        leg_connect_all (&answer.leg, &self->poll, &order->doors, order->small_segments);
    else
        detour_connect_master (self, &answer.leg, &answer.master, order->small_segments);
    detour_answer_t *copy = memory_new (sizeof *copy);
    *copy = answer;
    *array_add (&self->answers) = copy;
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
    if (context_now (self->ctx) >= answer->deadline_ns ||
        !directory_find (self->directory, &answer->caller))
        return false;
    detour_outcome_t outcome = leg_step (&answer->leg, &self->poll);
    if (outcome == DETOUR_FAILED)
        refuse (self, answer, answer->leg.failures);
    if (outcome != DETOUR_WORKS)
        return outcome == DETOUR_PENDING;
    int byte = leg_read (&self->poll, answer->leg.fd, TUNNEL_PROBE);
    if (byte == TUNNEL_PROBE)
        return leg_write (answer->leg.fd, &(uint8_t){TUNNEL_PROBE}, 1);
    if (byte < 0)
        return byte == LEG_NOTHING;
    nexus_error_t error;
    detour_route_t route = {.peer = answer->caller};
    if (route_open (self, &route, &answer->leg, -1, &error))
        refuse (self, answer, error.text);
    return false;
}

static void remove_answer (detours_t *self, size_t i)
{
    leg_close (&self->answers.items[i]->leg, &self->poll);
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
