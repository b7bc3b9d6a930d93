#include "transport/dial/stall.h"

enum {
    ROUND_TRIPS = 8,
    QUIET_MS_MAX = 5000, /* between two messages of a healthy peer */
    ANSWERED_MS = 2000,  /* what was on its way has arrived by then */
    YOUNG_MS = 60000,
    CARRIED_BYTES = 4096, /* more than a handshake and a few small messages */
    BULK_BYTES = 2048     /* more than the link's own records in the time of a stall */
};

void stall_step (stall_t *self, const stall_sample_t *sample)
{
    self->age_ms += STALL_STEP_MS;
    if (sample->is_blind) {
        *self = (stall_t){.last = *sample, .age_ms = self->age_ms, .has_carried = true};
        return;
    }
    self->silent_ms = sample->received == self->last.received ? self->silent_ms + STALL_STEP_MS : 0;
    self->peer_acknowledges = self->silent_ms > ANSWERED_MS &&
                              (self->peer_acknowledges || sample->segments != self->last.segments);
    /*  While much comes from the peer, its confirmations may wait behind that. */
    if (sample->waiting && sample->delivered == self->last.delivered &&
        sample->received - self->received_before < BULK_BYTES) {
        self->stuck_ms += STALL_STEP_MS;
        self->was_cut |= self->silent_ms >= QUIET_MS_MAX;
    } else {
        self->stuck_ms = 0;
        self->was_cut = false;
        self->received_before = sample->received;
    }
    self->has_carried |= !self->stuck_ms && sample->received >= CARRIED_BYTES;
    self->last = *sample;
}

static bool is_long (const stall_t *self, int64_t duration_ms, int64_t patience_ms)
{
    return duration_ms >= patience_ms &&
           duration_ms >= ROUND_TRIPS * self->last.round_trip_us / 1000;
}

bool stall_is_silent (const stall_t *self, int64_t patience_ms)
{
    return is_long (self, self->silent_ms, patience_ms);
}

bool stall_is_stalled (const stall_t *self, int64_t patience_ms)
{
    return stall_is_silent (self, patience_ms) || is_long (self, self->stuck_ms, patience_ms);
}

unsigned stall_count_before (const stall_t *self, unsigned stalls)
{
    return self->age_ms < YOUNG_MS ? stalls : 0;
}

static bool has_lasted (const stall_t *self)
{
    int64_t troubled_ms = self->silent_ms > self->stuck_ms ? self->silent_ms : self->stuck_ms;
    return self->age_ms - troubled_ms > QUIET_MS_MAX;
}

bool stall_is_unproven (const stall_t *self, unsigned stalls)
{
    return stall_count_before (self, stalls) && !self->has_carried && !has_lasted (self);
}

bool stall_suggests_mtu (const stall_t *self, unsigned stalls)
{
    /*  What was lost is sent again at once, so the next connection stalls at its start. */
    bool repeated = stall_count_before (self, stalls) >= (has_lasted (self) ? 3 : 1);
    bool outward = self->stuck_ms > QUIET_MS_MAX + STALL_STEP_MS && !self->was_cut;
    bool inward = self->silent_ms > QUIET_MS_MAX && self->peer_acknowledges && self->last.gap;
    return outward || inward || repeated;
}
