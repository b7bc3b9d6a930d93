#include "actors/election/forwards.h"

#include "actors/election/reads.h"
#include "actors/protocol/messages/command.h"

int64_t request_left_ms (context_t *ctx, const message_t *request)
{
    return request->deadline_ns ? NS_TO_MS (request->deadline_ns - context_now (ctx)) : INT64_MAX;
}

/*  Frees the room of the answered requests, if they are more than half. */
static void compact (forwards_t *self)
{
    if (self->first <= self->items.count / 2)
        return;
    self->items.count -= self->first;
    memmove (self->items.items, self->items.items + self->first,
             self->items.count * sizeof (forward_t));
    self->first = 0;
}

forward_t *forwards_add (forwards_t *self, message_t *request, request_id_t id,
                         quota_charge_t charge)
{
    compact (self);
    if (self->items.count == ELECTION_WAITING_MAX)
        return NULL;
    forward_t *forward = array_add (&self->items);
    *forward = (forward_t){.request = request, .id = id, .charge = charge};
    return forward;
}

void forward_send (forward_t *self, context_t *ctx, const record_key_t *leader)
{
    const message_t *request = self->request;
    address_t to = address_remote (leader, "election", 0);
    int64_t left_ms = request_left_ms (ctx, request);
    if (!self->id.client) {
        self->correlation = context_request (ctx, &to, request->kind, request->body, left_ms);
        return;
    }
    propose_t propose = *(const propose_t *)request->body;
    propose.client = self->id.client;
    propose.sequence = self->id.sequence;
    propose.after = self->id.after;
    self->correlation = context_request (ctx, &to, &propose_record, &propose, left_ms);
}

void forwards_postpone (forwards_t *self, forward_t *forward, int64_t retry_ms)
{
    if (!self->unsent++)
        self->retry_ms = retry_ms;
    forward->correlation = 0;
}

forward_t *forwards_find (forwards_t *self, uint64_t correlation)
{
    /* Answers mostly come in the order of the requests. */
    for (size_t i = self->first; i < self->items.count; i++)
        if (self->items.items[i].request && self->items.items[i].correlation == correlation)
            return &self->items.items[i];
    return NULL;
}

void forwards_end (forwards_t *self, forward_t *forward)
{
    message_release (&forward->request);
    while (self->first < self->items.count && !self->items.items[self->first].request)
        self->first++;
}
