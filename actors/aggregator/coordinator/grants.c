#include "actors/aggregator/coordinator/grants.h"

#include "runtime/planted.h"

#include <math.h>

enum {
    LEASE_BATCHES_MIN = 32, /* more than a loader prefetches at once */
    LEASE_RANGES_MAX = 64,
    TRIAL_BATCHES = 4, /* an idle rank trains them, so that its speed is known */
    TAKINGS_MAX = 32, /* in one decision, because each one looks at all ranks */
};
#define LEASE_NS_MIN 250e6
/*  Ranks without a free step cannot repeat the batches of a stalled or lost rank, so they wait so long for it. */
#define STALL_NS_MAX   INT64_C (10000000000)
#define RESTART_NS_MAX INT64_C (30000000000)

/*  Returns whether a rank should have reported the end of its leases, and the others should not wait to learn
    whether it is lost. That would save its unmerged batches, but in a large job each step of waiting costs more. */
static bool is_overdue (const peers_t *peers, const peer_t *peer)
{
    const rank_state_t *state = &peer->state;
    const int64_t since_ns = peer->heard_ns > peer->granted_ns ? peer->heard_ns : peer->granted_ns;
    const double needs_ns = (double)peer->held * peer->batch_ns +
                            (double)(state->step_ns + 2 * state->trip_ns + state->delivery_ns);
    return peer->leased.count && state->step_ns && (double)(peers->now_ns - since_ns) > needs_ns &&
           (double)intervals_size (&peer->unmerged) < peers->speed * (double)state->step_ns;
}

/*  Returns whether the end of a pass waits for the batches of a rank. Other ranks take those of the others, when
    nothing else is free. */
static bool is_awaited (const peer_t *peer)
{
    return peer->is_healthy && peer->role == RANK_PROMPT;
}

void grants_count (grants_t *self, peers_t *peers, const position_t *position)
{
    intervals_t covered = {0}, leased = {0}, stalled = {0};
    intervals_append (&covered, &position->done);
    for (const peer_t *peer = peers->items; peer < peers->items + peers->count; peer++)
        intervals_append (is_awaited (peer) ? &covered : &stalled, &peer->unmerged);
    if (PLANTED (LOST_STAYS_TRAINED))
        intervals_append (&covered, &position->trained);
    intervals_sort (&covered);
    for (peer_t *peer = peers->items; peer < peers->items + peers->count; peer++) {
        intervals_subtract (&peer->leased, &covered);
        intervals_subtract (&peer->yielded, &covered);
        intervals_subtract (&peer->leased, &peer->unmerged);
        peer->keeps_leases = is_awaited (peer) && !is_overdue (peers, peer);
        intervals_append (peer->keeps_leases ? &leased : &stalled, &peer->leased);
    }
    intervals_sort (&leased);
    intervals_sort (&stalled);
    self->untrained.count = 0;
    intervals_add (&self->untrained, 0,
                   position_place (position->counters.passes,
                                   position_is_open (position) ? position->opening.batches : 0));
    intervals_subtract (&self->untrained, &covered);
    intervals_assign (&self->stalled, &self->untrained);
    if (!PLANTED (LEASE_TWICE))
        intervals_subtract (&self->stalled, &leased);
    intervals_assign (&self->free, &self->stalled);
    intervals_subtract (&self->free, &stalled);
    intervals_subtract (&self->stalled, &self->free);
    array_free (&covered);
    array_free (&leased);
    array_free (&stalled);
}

static bool wants_lease (const peer_t *peer)
{
    return peer->is_in_pass && (peer->keeps_leases || peer->role != RANK_PROMPT) &&
           peer->state.wants_lease && !peer->lease_serial &&
           peer->leased.count < COORDINATION_RANK_RANGES_MAX / 2;
}

static void add_lease (peer_t *peer, interval_t range, int64_t now_ns)
{
    peer->granted_ns = now_ns;
    intervals_add (&peer->leased, range.start, range.stop);
    intervals_remove (&peer->yielded, range.start, range.stop);
    peer->held += range.stop - range.start;
    peer_change_leases (peer);
}

/*  Returns a quarter cycle of work, or more if requests would be too frequent. Near the end of the pass
    it returns less, so that all ranks finish together. */
static uint64_t choose_size (const peers_t *peers, const peer_t *peer, uint64_t every,
                             uint64_t untrained)
{
    const double time_ns =
        fmax ((double)every * peers->batch_ns / 4,
              LEASE_NS_MIN + (double)(2 * peer->state.trip_ns + peer->state.delivery_ns));
    const double usual = fmax (LEASE_BATCHES_MIN, time_ns / peer->batch_ns);
    const double share = (double)untrained / (peer->batch_ns * peers->speed);
    /*  All would wait for a last batch of a slow rank. */
    const double fair = peer->batch_ns <= 2 * peers->batch_ns ? ceil (share) : floor (share);
    return (uint64_t)fmax (0, fmin (usual, fair - (double)peer->held));
}

/*  A late rank stops so early that its last change arrives before the pass ends. One exchange may be on its way
    before that change. */
static uint64_t choose_slow_size (const peers_t *peers, const peer_t *peer, const group_counters_t *counters,
                                  uint64_t untrained)
{
    if (peer->role == RANK_IDLE)
        return TRIAL_BATCHES - least_of (TRIAL_BATCHES, peer->state.batches + peer->held);
    const double cycle_ns = (double)counters->pace.every * peers->batch_ns;
    const double exchange_ns = fmax (cycle_ns, (double)peer->state.own_class.exchange_ns);
    const double meanwhile = (2 * exchange_ns + cycle_ns) * (peers->speed - 1 / peer->batch_ns);
    return choose_size (peers, peer, counters->pace.every, (uint64_t)fmax (0, (double)untrained - meanwhile));
}

static void revoke_stalled (peers_t *peers, interval_t range)
{
    for (peer_t *peer = peers->items; peer < peers->items + peers->count; peer++)
        if (!peer->keeps_leases && intervals_size_within (&peer->leased, range.start, range.stop)) {
            intervals_remove (&peer->leased, range.start, range.stop);
            peer_change_leases (peer);
        }
}

static void grant (grants_t *self, peers_t *peers, peer_t *peer, uint64_t size)
{
    for (int i = 0; size && i < LEASE_RANGES_MAX && (self->free.count || self->stalled.count);
         i++) {
        const bool is_free = self->free.count;
        /*  A stalled rank that returns begins with its lowest batches. */
        const interval_t range = is_free ? intervals_take_first (&self->free, size)
                                         : intervals_take_last (&self->stalled, size);
        if (!is_free)
            revoke_stalled (peers, range);
        add_lease (peer, range, peers->now_ns);
        size -= range.stop - range.start;
    }
}

/*  ---- the end of a pass ---------------------------------------------------------------------- */

typedef struct {
    peer_t *peer;
    double needs_ns; /* for its leases that no other rank has taken */
} slowest_t;

static slowest_t find_slowest (peers_t *peers, int64_t now_ns)
{
    slowest_t slowest = {0};
    for (peer_t *peer = peers->items; peer < peers->items + peers->count; peer++) {
        uint64_t own = 0;
        for (size_t i = 0; peer->is_healthy && i < peer->leased.count; i++) {
            const interval_t *range = &peer->leased.items[i];
            own += range->stop - range->start -
                   intervals_size_within (&peer->yielded, range->start, range->stop);
        }
        const double needs_ns = (double)own * peer->batch_ns - (double)(now_ns - peer->heard_ns);
        if (needs_ns > slowest.needs_ns)
            slowest = (slowest_t){peer, needs_ns};
    }
    return slowest;
}

/*  Moves the last batches of the slowest rank to an idle one, so that both finish together. They are
    trained twice only if the slow rank has already handed them to its loader. Speeds change, so
    another rank may take them from the new one. */
static bool take_over (const slowest_t *slowest, peer_t *idle, int64_t now_ns)
{
    peer_t *slow = slowest->peer;
    const double gain_ns = slowest->needs_ns - 2 * (double)idle->state.trip_ns;
    if (slow == idle || gain_ns <= 2 * idle->batch_ns || PLANTED (NO_TAKE_OVER))
        return false;
    intervals_t own = {0};
    intervals_assign (&own, &slow->leased);
    intervals_subtract (&own, &slow->yielded);
    const interval_t range = intervals_take_last (
        &own, (uint64_t)fmax (1, fmin (gain_ns / (slow->batch_ns + idle->batch_ns),
                                       (double)COORDINATION_BATCHES_MAX)));
    array_free (&own);
    intervals_remove (&slow->leased, range.start, range.stop);
    peer_change_leases (slow);
    intervals_add (&slow->yielded, range.start, range.stop);
    slow->yielded.count = least_of (slow->yielded.count, COORDINATION_RANK_RANGES_MAX);
    add_lease (idle, range, now_ns);
    if (PLANTED (TAKE_OVER_ONCE))
        intervals_add (&idle->yielded, range.start, range.stop);
    return true;
}

void grants_make (grants_t *self, peers_t *peers, const position_t *position, int64_t now_ns)
{
    const uint64_t untrained = intervals_size (&self->untrained);
    peer_t *const end = peers->items + peers->count;
    for (peer_t *peer = peers->items; peer < end; peer++)
        if (peer->role == RANK_IDLE && peer->state.batches >= TRIAL_BATCHES && peer->leased.count) {
            peer->leased.count = 0;
            peer_change_leases (peer);
        } else if (wants_lease (peer) && peer->role == RANK_PROMPT) {
            grant (self, peers, peer, choose_size (peers, peer, position->counters.pace.every, untrained));
        } else if (wants_lease (peer)) {
            const uint64_t size = choose_slow_size (peers, peer, &position->counters, untrained);
            grant (self, peers, peer, least_of (size, intervals_size (&self->free)));
        }
    if (self->free.count || self->stalled.count)
        return;
    slowest_t slowest = find_slowest (peers, now_ns);
    int takings = 0;
    for (peer_t *peer = peers->items; peer < end && slowest.peer && takings < TAKINGS_MAX; peer++)
        if (wants_lease (peer) && peer->keeps_leases && !peer->held && take_over (&slowest, peer, now_ns)) {
            slowest = find_slowest (peers, now_ns);
            takings++;
        }
}

bool grants_is_left (const grants_t *self, const peers_t *peers, const position_t *position,
                     uint64_t *ret_batches)
{
    uint64_t left_at = 0;
    bool has_trainer = false, has_rank_0_left = false;
    for (const peer_t *peer = peers->items; peer < peers->items + peers->count; peer++) {
        const int64_t away_ns = peers->now_ns - peer->healthy_ns;
        if (!peer->trains) {
            has_trainer |= peer->healthy_ns && !peer->state.has_left && away_ns < RESTART_NS_MAX;
        } else if (!peer->state.left_at || peer->state.begun != position->opening.begun) {
            has_trainer |= peer->role == RANK_PROMPT && away_ns < STALL_NS_MAX;
        } else if (!has_rank_0_left) {
            has_rank_0_left = peer == peers->items;
            left_at = most_of (left_at, peer->state.left_at);
        }
    }
    if (!left_at)
        return false;
    *ret_batches = least_of (left_at - 1, position->opening.batches);
    const uint64_t end = position_place (position->counters.passes, *ret_batches);
    return !has_trainer || (has_rank_0_left && !intervals_size_within (&self->untrained, 0, end));
}

void grants_clear (peers_t *peers)
{
    for (peer_t *peer = peers->items; peer < peers->items + peers->count; peer++)
        peer->held = peer->leased.count = peer->yielded.count = peer->lease_serial = 0;
}

void grants_free (grants_t *self)
{
    array_free (&self->untrained);
    array_free (&self->free);
    array_free (&self->stalled);
}
