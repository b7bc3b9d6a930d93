#include "actors/aggregator/coordinator/rounds.h"

#include "runtime/planted.h"

#include <math.h>

/*  A rank whose step is longer than so many cycles adds too little to be worth longer cycles. */
enum { STEP_CYCLES_MAX = 16 };
/*  A round waits for the ranks that train this share of the batches. A late push counts a cycle later, and
    if most do, the outer momentum makes the model oscillate. */
#define MAIN_SHARE          0.7
#define SIMILAR             1.25 /* steps that differ by at most this factor */
#define GRACE_NS_MIN        20e6
#define GRACE_NS_MAX        3600e9
#define CLOSING_NS_MIN      2e9
#define UNKNOWN_DELIVERY_NS 10e9
/*  A closing cycle without any other work waits so long for that of a stalled rank. */
#define STALLED_WORK_NS INT64_C (10000000000)

static bool contributes (const peer_t *peer)
{
    return peer->is_healthy && peer->state.contributes && peer->role == RANK_PROMPT;
}

/*  Of the prompt ranks that contribute; 0: not known. The usual times are those that MAIN_SHARE of the work keeps. */
typedef struct {
    double shortest_step_ns, cycle_ns;
    double step_ns, delivery_ns, byte_ns;
} times_t;

typedef struct {
    double ns, speed;
} sample_t;
typedef ARRAY (sample_t) sample_list_t;

static int compare_samples (const void *a, const void *b)
{
    const sample_t *first = a, *second = b;
    return (first->ns > second->ns) - (first->ns < second->ns);
}

/*  Returns the weighted quantile at MAIN_SHARE, and frees the samples. */
static double take_usual (sample_list_t *samples)
{
    double total = 0, sum = 0, ns = 0;
    if (samples->count)
        qsort (samples->items, samples->count, sizeof (sample_t), compare_samples);
    for (size_t i = 0; i < samples->count; i++)
        total += samples->items[i].speed;
    for (size_t i = 0; i < samples->count && sum < MAIN_SHARE * total; i++) {
        sum += samples->items[i].speed;
        ns = samples->items[i].ns;
    }
    array_free (samples);
    return ns;
}

static times_t measure (const peers_t *peers, uint64_t every)
{
    sample_list_t steps = {0}, deliveries = {0}, bytes = {0};
    sample_t fast = {0}; /* all ranks without a slow link */
    uint64_t step_ns = UINT64_MAX, batch_ns = UINT64_MAX;
    for (const peer_t *peer = peers->items; peer < peers->items + peers->count; peer++) {
        if (contributes (peer) && peer->state.step_ns) {
            step_ns = least_of (step_ns, peer->state.step_ns);
            batch_ns = least_of (batch_ns, peer->state.batch_ns);
            *array_add (&steps) = (sample_t){(double)peer->state.step_ns, 1 / peer->batch_ns};
        }
        const double rate = (double)peer->state.link_rate;
        if (contributes (peer) && rate > 0)
            *array_add (&bytes) = (sample_t){1e9 / rate, 1 / peer->batch_ns};
        else if (contributes (peer))
            fast.speed += 1 / peer->batch_ns;
        if (contributes (peer) && peer->state.delivery_ns)
            *array_add (&deliveries) =
                (sample_t){(double)peer->state.delivery_ns, 1 / peer->batch_ns};
    }
    *array_add (&bytes) = fast;
    times_t times = {.step_ns = take_usual (&steps),
                     .delivery_ns = take_usual (&deliveries),
                     .byte_ns = take_usual (&bytes)};
    if (step_ns < UINT64_MAX) {
        times.shortest_step_ns = (double)step_ns;
        times.cycle_ns = fmax (times.step_ns, (double)every * (double)batch_ns);
    }
    return times;
}

/*  Returns whether an ordinary round waits for a rank. The pushes of the others count if they arrive in
    time, or else in the next round. */
static bool is_expected (const rank_state_t *rank, const times_t *times, bool waits)
{
    const double step_ns = (double)rank->step_ns;
    if (!rank->step_ns)
        return times->step_ns <= 0;
    if (!waits)
        return step_ns <= fmax (2 * times->step_ns, times->cycle_ns / 4);
    return step_ns <= SIMILAR * times->step_ns &&
           (double)rank->delivery_ns <= 3 * times->delivery_ns + times->step_ns;
}

/*  Returns the time of a rank's merge and of a usual one. A large job always has a rank without a merge so far,
    and all would wait its grace for a lost rank. If it is slower than the others, the closing cycle is repeated. */
static double guess_delivery (const rank_state_t *rank, const times_t *times)
{
    if (rank->delivery_ns)
        return (double)rank->delivery_ns + times->delivery_ns;
    return times->delivery_ns > 0 ? 2 * times->delivery_ns : UNKNOWN_DELIVERY_NS;
}

static void expect (plan_for_round_t *plan, size_t rank, double grace_ns)
{
    intervals_add (&plan->expected, rank, rank + 1);
    plan->grace_ns = most_of (plan->grace_ns, (uint64_t)fmin (grace_ns, GRACE_NS_MAX));
}

/*  Decides which rounds may open. A lap does not delay a closing cycle, because all ranks would wait. */
static void set_limits (rounds_t *self, const peers_t *peers, const group_counters_t *counters,
                        const times_t *times)
{
    const uint64_t lag =
        (counters->pace.waits ? MERGE_AGE_MAX : ROUNDS_LAG_CYCLES) * counters->fragments;
    uint64_t completed = counters->opened;
    self->limit = counters->opened + lag;
    self->last = PEER_NONE;
    for (size_t rank = 0; rank < peers->count && !PLANTED (NO_ROUND_LIMIT); rank++) {
        const peer_t *peer = &peers->items[rank];
        const rank_state_t *state = &peer->state;
        if (!peer->is_active || peer->role != RANK_PROMPT ||
            (double)state->step_ns > STEP_CYCLES_MAX * times->cycle_ns)
            continue;
        if (state->round_limit)
            self->limit = least_of (self->limit, state->round_limit);
        else if (contributes (peer))
            self->limit = least_of (self->limit, state->completed + lag);
        if (contributes (peer) && state->completed < completed) {
            completed = state->completed;
            self->last = (int)rank;
        }
    }
    self->may_open_cycle =
        counters->opened <= completed + (MERGE_AGE_MAX - 1) * counters->fragments &&
        counters->opened + counters->fragments <= COORDINATION_COUNT_MAX;
}

void rounds_plan (rounds_t *self, const peers_t *peers, const position_t *position)
{
    const group_counters_t *counters = &position->counters;
    const bool waits = counters->pace.waits;
    const times_t times = measure (peers, counters->pace.every);
    self->ordinary.expected.count = self->closing.expected.count = 0;
    self->ordinary.grace_ns = self->closing.grace_ns = (uint64_t)GRACE_NS_MIN;
    for (size_t rank = 0; rank < peers->count; rank++) {
        const rank_state_t *state = &peers->items[rank].state;
        const double step_ns = (double)state->step_ns, trip_ns = (double)state->trip_ns;
        if (!contributes (&peers->items[rank]))
            continue;
        /*  Similar ranks that have waited for one result also end their steps together. */
        const double steps = waits && step_ns <= SIMILAR * times.shortest_step_ns ? 0.5 : 1.5;
        if (is_expected (state, &times, waits) || PLANTED (EXPECT_SLOW_RANKS))
            expect (&self->ordinary, rank,
                    GRACE_NS_MIN + 2 * times.delivery_ns + trip_ns + steps * step_ns);
        /*  A late push would cost all ranks another closing cycle. */
        expect (&self->closing, rank,
                CLOSING_NS_MIN + 2 * step_ns + 2 * trip_ns + 3 * guess_delivery (state, &times));
    }
    self->link_rate = times.byte_ns > 0 ? (uint64_t)round (1e9 / times.byte_ns) : 0;
    set_limits (self, peers, counters, &times);
}

/*  Returns whether a rank has sent its closing rounds before it has heard of the end of the pass. It then wants
    another cycle for what it has trained since. If it merged alone, the others would end with another model. */
static bool has_overrun (const peer_t *peer, const position_t *position)
{
    return position_is_between_passes (position) && peer->state.batches &&
           peer->state.wants_round > position->counters.closing;
}

void rounds_open_requested (const rounds_t *self, const peers_t *peers, position_t *position)
{
    group_counters_t *counters = &position->counters;
    const uint64_t most = counters->opened + counters->fragments;
    for (const peer_t *peer = peers->items; peer < peers->items + peers->count; peer++) {
        const bool takes_closing = has_overrun (peer, position) ||
                                   (peer->state.keeps_seal && position_is_between_passes (position));
        if (self->may_open_cycle && peer->trains && !takes_closing)
            counters->opened = most_of (counters->opened, least_of (peer->state.wants_round, most));
    }
}

/*  ---- the closing cycle ---------------------------------------------------------------------- */

/*  What the ranks say about it. Each fact holds if it holds for any rank. */
typedef struct {
    bool is_awaited;   /* a healthy rank has yet to send it */
    bool is_completed; /* a rank has its result */
    bool has_work;     /* and has contributed to it */
    bool lacks_work;   /* a rank that has just stalled has batches that no other rank has trained */
    bool must_repeat;
} closing_t;

static bool has_only_copy (const peer_t *peer, const position_t *position)
{
    uint64_t merged = 0;
    for (size_t i = 0; i < peer->unmerged.count; i++)
        merged += intervals_size_within (&position->done, peer->unmerged.items[i].start,
                                         peer->unmerged.items[i].stop);
    return merged < intervals_size (&peer->unmerged);
}

static void add_to_closing (closing_t *self, const peer_t *peer, const position_t *position,
                            int64_t now_ns)
{
    const group_counters_t *counters = &position->counters;
    const rank_state_t *state = &peer->state;
    const bool has_sent = state->completed + counters->fragments > counters->closing;
    const bool has_completed = has_sent && peer->passes >= counters->passes;
    const bool is_overtaken = state->keeps_seal && counters->opened > counters->closing;
    self->is_awaited |= !has_completed && contributes (peer);
    self->is_completed |= has_completed && peer->is_healthy;
    self->has_work |= has_completed && contributes (peer);
    self->lacks_work |= now_ns - peer->healthy_ns < STALLED_WORK_NS && has_only_copy (peer, position);
    self->must_repeat |= has_sent && (state->is_late || has_overrun (peer, position) || is_overtaken);
}

bool rounds_close (const rounds_t *self, const peers_t *peers, position_t *position)
{
    group_counters_t *counters = &position->counters;
    const bool is_sealed = position_is_sealed (position);
    closing_t closing = {0};
    if (!position_is_between_passes (position)) /* the open pass has its own closing cycle */
        return true;
    for (const peer_t *peer = peers->items; peer < peers->items + peers->count; peer++)
        if (peer->trains && peer->role == RANK_PROMPT && !(is_sealed && peer->state.keeps_seal))
            add_to_closing (&closing, peer, position, peers->now_ns);
    if (closing.is_awaited)
        return false;
    if (closing.must_repeat && self->may_open_cycle)
        counters->closing = counters->opened += counters->fragments;
    if (!closing.must_repeat && closing.is_completed && (closing.has_work || !closing.lacks_work))
        counters->sealed = counters->closing;
    return position_is_sealed (position) && !closing.must_repeat;
}

void rounds_free (rounds_t *self)
{
    array_free (&self->ordinary.expected);
    array_free (&self->closing.expected);
}
