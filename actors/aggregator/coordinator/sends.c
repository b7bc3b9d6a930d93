#include "actors/aggregator/coordinator/sends.h"

#include <assert.h>

void sends_init (sends_t *self, uint64_t count, uint64_t round, uint64_t batches)
{
    *self = (sends_t){.count = count, .serial = self->serial};
    for (uint64_t i = 0; i < count; i++)
        self->fragments[i].begun = self->fragments[i].ended =
            (send_t){sends_last_round (self, i, round), self->serial, batches};
}

void sends_rewind (sends_t *self, uint64_t round)
{
    assert (!self->flying);
    for (uint64_t i = 0; i < self->count; i++) {
        fragment_sends_t *fragment = &self->fragments[i];
        const uint64_t before = sends_last_round (self, i, round - least_of (round, self->count));
        fragment->begun.round = fragment->ended.round = least_of (fragment->ended.round, before);
    }
}

uint64_t sends_last_round (const sends_t *self, uint64_t fragment, uint64_t round)
{
    return round > fragment ? round - (round - 1 - fragment) % self->count : 0;
}

fragment_sends_t *sends_of_round (sends_t *self, uint64_t round)
{
    return &self->fragments[(round - 1) % self->count];
}

bool sends_is_flying (const fragment_sends_t *fragment)
{
    return fragment->begun.serial != fragment->ended.serial;
}

send_t sends_lowest_ended (const sends_t *self)
{
    send_t lowest = self->fragments[0].ended;
    for (uint64_t i = 1; i < self->count; i++) {
        const send_t *ended = &self->fragments[i].ended;
        lowest =
            (send_t){least_of (lowest.round, ended->round), least_of (lowest.serial, ended->serial),
                     least_of (lowest.batches, ended->batches)};
    }
    return lowest;
}

static bool owes_fragment (const sends_t *self, uint64_t fragment, const duties_t *duties)
{
    const send_t *begun = &self->fragments[fragment].begun;
    const uint64_t last = begun->batches < duties->batches
                              ? duties->opened
                              : least_of (duties->opened, duties->required);
    return begun->round < sends_last_round (self, fragment, last);
}

bool sends_owes (const sends_t *self, const duties_t *duties)
{
    for (uint64_t i = 0; i < self->count; i++)
        if (owes_fragment (self, i, duties))
            return true;
    return false;
}

uint64_t sends_choose (const sends_t *self, const duties_t *duties)
{
    uint64_t chosen = 0, best = UINT64_MAX;
    for (uint64_t i = 0; i < self->count; i++) {
        if (sends_is_flying (&self->fragments[i]) || !owes_fragment (self, i, duties))
            continue;
        /*  Closing rounds wait long for all ranks, so all must send them in the same order. Otherwise
            the fragment that has waited longest goes first, so that a slow link starves none. */
        const uint64_t round = sends_last_round (self, i, duties->opened);
        const uint64_t sent = self->fragments[i].begun.round;
        const uint64_t order = round <= duties->closing ? round : duties->closing + 1 + sent;
        if (order < best) {
            best = order;
            chosen = round;
        }
    }
    return chosen;
}
