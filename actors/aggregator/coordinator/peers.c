#include "actors/aggregator/coordinator/peers.h"

#include "actors/aggregator/coordinator/roles.h"
#include "runtime/planted.h"

/*  A rank that tests its model for a short time still leads, and still sets the pace. */
#define PRESENCE_NS INT64_C (60000000000)
/*  The first rank in a pass leaves work for those that follow within this time. */
#define BETWEEN_PASSES_NS INT64_C (1000000000)

void peer_reset (peer_t *self)
{
    array_free (&self->unmerged);
    array_free (&self->leased);
    array_free (&self->yielded);
    *self = (peer_t){0};
}

void peer_change_leases (peer_t *self)
{
    self->lease_serial = self->serial + 1;
    self->is_due = true;
}

static void count_speeds (peers_t *self)
{
    double known = 0, speed = 0;
    for (const peer_t *peer = self->items; peer < self->items + self->count; peer++)
        if (peer->has_share && peer->state.batch_ns) {
            known++;
            speed += 1 / (double)peer->state.batch_ns;
        }
    self->speed = self->batch_ns = 0;
    for (peer_t *peer = self->items; peer < self->items + self->count; peer++) {
        peer->batch_ns = peer->state.batch_ns ? (double)peer->state.batch_ns
                         : known > 0          ? known / speed
                                              : 1e9;
        if (!peer->has_share)
            continue;
        self->speed += 1 / peer->batch_ns;
        if (peer->role == RANK_PROMPT && (self->batch_ns <= 0 || peer->batch_ns < self->batch_ns))
            self->batch_ns = peer->batch_ns;
    }
}

void peers_count (peers_t *self, const position_t *position, int64_t now_ns)
{
    const uint64_t timeline = position_timeline (position), passes = position->counters.passes;
    int lowest = PEER_NONE;
    self->now_ns = now_ns;
    self->training = self->left = self->unmerged = 0;
    for (size_t rank = self->count; rank-- > 0;) {
        peer_t *peer = &self->items[rank];
        const int64_t overdue_ns = now_ns - peer->heard_ns - (int64_t)peer->state.patience_ns;
        peer->trains = timeline && peer->timeline == timeline && peer->state.trains;
        peer->is_active = timeline && peer->timeline == timeline &&
                          (overdue_ns < 0 || PLANTED (SILENT_IS_HEALTHY));
        peer->is_healthy = peer->trains && peer->is_active;
        peer->is_in_pass =
            peer->is_healthy && position_is_open (position) && peer->state.begun == passes + 1;
        if (peer->is_healthy && peer->state.contributes)
            peer->contributed_ns = now_ns;
        self->training += peer->trains;
        self->unmerged += peer->trains ? peer->state.unmerged : 0;
        self->left += peer->state.has_left;
        if (peer->is_healthy)
            peer->healthy_ns = now_ns;
        if (peer->trains)
            lowest = (int)rank;
        peer->is_present = peer->trains && now_ns - peer->healthy_ns < PRESENCE_NS;
    }
    roles_assign (self, position);
    const int leader = roles_choose_leader (self);
    self->leader = leader == PEER_NONE ? lowest : leader;
    for (size_t rank = self->count; rank-- > 0;) {
        peer_t *peer = &self->items[rank];
        const bool comes_soon = peer->is_healthy && now_ns - peer->contributed_ns < BETWEEN_PASSES_NS;
        const bool has_left_pass = peer->is_in_pass && peer->state.left_at;
        peer->has_share = peer->role != RANK_IDLE && (peer->is_in_pass || comes_soon) && !has_left_pass;
    }
    count_speeds (self);
}
