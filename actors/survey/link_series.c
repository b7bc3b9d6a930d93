/*  link_series - one series of tests between the leader and a worker at each of some sites */
#include "actors/survey/link_series.h"

#include "actors/protocol/messages/link_test.h"

#include <assert.h>

enum { ANSWER_MS = 8000 };

static uint64_t higher (uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static void send_burst (link_series_t *self, context_t *ctx, size_t index)
{
    static const uint8_t zeros[ECHO_BYTES_MAX];
    link_member_t *member = &self->members[index];
    const address_t to = address_remote (&member->worker, "echo", 0);
    for (uint64_t left = member->bursts.bytes; left;) {
        const size_t size = left < sizeof (zeros) ? (size_t)left : sizeof (zeros);
        const echo_ask_t ask = self->step == SERIES_DOWN
                                   ? (echo_ask_t){.padding = {zeros, size}}
                                   : (echo_ask_t){.padding = {zeros, 0}, .wanted = size};
        const uint64_t request = context_request (ctx, &to, &echo_ask_record, &ask, ANSWER_MS);
        *array_add (&self->open) = (link_request_t){request, index};
        member->unanswered++;
        left -= size;
    }
}

static void send_bursts (link_series_t *self, context_t *ctx)
{
    self->began_ns = context_now (ctx);
    self->arrived = 0;
    self->trip_us = UINT64_MAX;
    for (size_t i = 0; i < self->count; i++) {
        const link_member_t *member = &self->members[i];
        if (member->takes_part && !member->has_failed && !member->bursts.is_done)
            send_burst (self, ctx, i);
    }
}

/*  A downlink counts as at least as fast as its uplink. So an upload far below the leader's uplink was free. */
static bool may_have_limited (const link_series_t *self)
{
    uint64_t sum = 0;
    size_t count = 0;
    for (size_t i = 0; i < self->count; i++) {
        sum += self->members[i].uplink;
        count += self->members[i].uplink > 0;
    }
    return count > 1 && 3 * sum > 2 * self->uplink;
}

static void begin_next_step (link_series_t *self)
{
    const size_t alone = self->next;
    if (self->step < SERIES_UP)
        self->step = self->step == SERIES_IDLE ? SERIES_DOWN : SERIES_UP;
    else if (alone < self->count && (self->step == SERIES_ALONE || may_have_limited (self)))
        self->step = SERIES_ALONE;
    else
        self->step = SERIES_IDLE;
    self->next += self->step == SERIES_ALONE;
    for (size_t i = 0; i < self->count; i++) {
        link_member_t *member = &self->members[i];
        member->bursts = bursts_begin (member->round_trip_us);
        member->takes_part = self->step == SERIES_DOWN ||
                             (member->is_due && (self->step == SERIES_UP || i == alone));
    }
}

static void advance (link_series_t *self, context_t *ctx)
{
    while (self->step != SERIES_IDLE && !self->open.count) {
        send_bursts (self, ctx);
        if (!self->open.count)
            begin_next_step (self);
    }
}

void link_series_start (link_series_t *self, context_t *ctx)
{
    assert (self->step == SERIES_IDLE && !self->open.count && self->count <= LINK_SERIES_SITES_MAX);
    self->next = 0;
    begin_next_step (self);
    advance (self, ctx);
}

static void end_burst (link_series_t *self, link_member_t *member, int64_t now_ns)
{
    const uint64_t elapsed_us = (uint64_t)(now_ns - self->began_ns) / 1000;
    const uint64_t bytes = member->bursts.bytes;
    const bool is_down = self->step == SERIES_DOWN;
    uint64_t *of_site = is_down ? &member->downlink : &member->uplink;
    uint64_t *of_leader = is_down ? &self->uplink : &self->downlink;
    if (!bursts_note (&member->bursts, elapsed_us))
        return;
    self->arrived += bytes;
    self->trip_us = member->round_trip_us < self->trip_us ? member->round_trip_us : self->trip_us;
    *of_site = higher (*of_site, member->bursts.bytes_per_s);
    *of_leader = higher (higher (*of_leader, *of_site),
                         bursts_find_rate (self->arrived, elapsed_us, self->trip_us));
}

bool link_series_take_reply (link_series_t *self, context_t *ctx, const message_t *reply)
{
    size_t i = 0;
    while (i < self->open.count && self->open.items[i].request != reply->correlation)
        i++;
    if (i == self->open.count)
        return false;
    link_member_t *member = &self->members[self->open.items[i].member];
    array_remove_unordered (&self->open, i);
    assert (member->unanswered > 0);
    member->has_failed |= !message_body (reply, echo_answer);
    if (!--member->unanswered && !member->has_failed)
        end_burst (self, member, context_now (ctx));
    advance (self, ctx);
    return true;
}

void link_series_clear (link_series_t *self)
{
    array_free (&self->open);
    *self = (link_series_t){.step = SERIES_IDLE};
}
