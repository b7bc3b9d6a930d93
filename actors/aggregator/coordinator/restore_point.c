#include "actors/aggregator/coordinator/restore_point.h"

#include "runtime/planted.h"

void restore_point_free (restore_point_t *self)
{
    buffer_free (&self->ready);
    buffer_free (&self->waiting);
}

void restore_point_offer (restore_point_t *self, const position_t *position, const sends_t *sends)
{
    if (self->waiting.size && self->serial != sends->serial)
        return;
    position_save (position, &self->waiting);
    self->serial = sends->serial;
    self->opened = position->counters.opened;
    self->covered = 0;
}

void restore_point_cover (restore_point_t *self, const send_t *send, uint64_t fragments,
                          bool is_late)
{
    /*  The round has closed after the position was taken: it was open when this later push arrived, or
        its number is above all that could have been opened then. */
    if ((send->serial > self->serial && !is_late) ||
        send->round > self->opened + MERGE_AGE_MAX * fragments)
        self->covered |= UINT64_C (1) << (send->round - 1) % fragments;
    if (self->waiting.size &&
        (self->covered == UINT64_MAX >> (64 - fragments) || PLANTED (SAVE_TOO_EARLY))) {
        buffer_free (&self->ready);
        self->ready = self->waiting;
        self->waiting = (buffer_t){0};
    }
}
