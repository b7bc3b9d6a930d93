#include "actors/aggregator/coordinator/timelines.h"

#include "runtime/planted.h"

#define SILENCE_NS INT64_C (30000000000)
enum { TIMELINES_PER_EPOCH = 100, DOUBLINGS_MAX = 12 };

static bool is_silent (const timelines_t *self, const peers_t *peers, int rank, int64_t now_ns)
{
    const int64_t limit_ns = SILENCE_NS << (rank == self->founder ? self->replaced : 0);
    return peers->items[rank].heard_ns && now_ns - peers->items[rank].heard_ns >= limit_ns;
}

static bool may_found (const timelines_t *self, const peers_t *peers, int rank, int64_t now_ns)
{
    const peer_t *peer = &peers->items[rank];
    return peer->heard_ns && !is_silent (self, peers, rank, now_ns) && !peer->state.has_left;
}

/*  Returns the rank that is at work on the highest timeline, or else the lowest rank. */
static int find_candidate (const timelines_t *self, const peers_t *peers, uint64_t lost,
                           int64_t now_ns)
{
    int best = PEER_NONE;
    for (size_t rank = 0; rank < peers->count; rank++) {
        const peer_t *peer = &peers->items[rank];
        if (may_found (self, peers, (int)rank, now_ns) &&
            (best == PEER_NONE ||
             peer->state.founding > most_of (lost, peers->items[best].state.founding)))
            best = (int)rank;
    }
    return best;
}

/*  Returns a rank that may know a timeline, or that is lower than the candidate and will report soon. */
static int find_awaited (const peers_t *peers, const position_t *position, int candidate,
                         bool is_first_start)
{
    const uint64_t known = most_of (position->counters.timeline, position->counters.lost);
    for (size_t rank = 0; rank < peers->count; rank++) {
        const peer_t *peer = &peers->items[rank];
        const bool may_know = peer->is_old && !(is_first_start && candidate == 0);
        if (peer->heard_ns ? peer->timeline > known
                           : may_know || (peer->is_placed && (int)rank < candidate))
            return (int)rank;
    }
    return PEER_NONE;
}

void timelines_choose (timelines_t *self, const peers_t *peers, const position_t *position,
                       bool is_first_start, int64_t now_ns)
{
    const int before = self->founder;
    int candidate = find_candidate (self, peers, position->counters.lost, now_ns);
    /*  It may be reading a checkpoint, or its report of the new timeline may wait behind its model. */
    if (before != PEER_NONE && may_found (self, peers, before, now_ns) &&
        !peers->items[candidate].state.founding)
        candidate = before;
    if (before != PEER_NONE && is_silent (self, peers, before, now_ns) &&
        self->replaced < DOUBLINGS_MAX && !PLANTED (UPLOAD_IS_SILENCE))
        self->replaced++;
    self->founder = self->awaited = PEER_NONE;
    for (const peer_t *peer = peers->items; peer < peers->items + peers->count; peer++)
        self->founded = most_of (self->founded, peer->state.founding);
    if (position_timeline (position))
        self->replaced = 0;
    if (position_timeline (position) || candidate == PEER_NONE) {
        self->since_ns = 0;
        return;
    }
    self->since_ns = self->since_ns ? self->since_ns : now_ns;
    if (now_ns - self->since_ns < SILENCE_NS && !PLANTED (FOUND_AT_ONCE))
        self->awaited = find_awaited (peers, position, candidate, is_first_start);
    if (self->awaited == PEER_NONE) {
        self->founder = candidate;
        self->has_chosen = true;
    }
}

uint64_t timelines_next (uint64_t known, uint64_t epoch, uint64_t rank, uint64_t world)
{
    return most_of (known / world + 1, epoch * TIMELINES_PER_EPOCH) * world + rank;
}
