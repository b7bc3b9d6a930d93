#include "actors/aggregator/coordinator/roles.h"

#include "runtime/planted.h"

#include <assert.h>
#include <math.h>

/*  Measured rates vary, so a better role needs a rate that is higher by this factor. */
#define HYSTERESIS 1.2
/*  Each octave of rates has two classes. The last class takes all slower links. */
enum { CLASSES_PER_OCTAVE = 2 };
/*  A link that is not slow counts as one with this rate. No slow link is faster (pace_load.h). */
#define FAST_RATE 125e6
/*  A leader needs this share of the fastest uplink, or else this rate. */
#define LEADER_SHARE 0.25
#define LEADER_RATE  1e6

static double find_rate (const peer_t *peer)
{
    const uint64_t rate = peer->state.own_class.rate ? peer->state.own_class.rate : peer->state.link_rate;
    return rate ? fmin ((double)rate, FAST_RATE) : FAST_RATE;
}

/*  Returns the present rank with the fastest link, or NULL. */
static const peer_t *find_fastest (const peers_t *peers, bool must_divide)
{
    const peer_t *fastest = NULL;
    for (const peer_t *peer = peers->items; peer < peers->items + peers->count; peer++)
        if (peer->is_present && (peer->state.prompt_rate || !must_divide) &&
            (!fastest || find_rate (peer) > find_rate (fastest)))
            fastest = peer;
    return fastest;
}

/*  ---- roles ---------------------------------------------------------------------------------- */

static bool reaches (const peer_t *peer, rank_role_t role, uint64_t rate)
{
    return find_rate (peer) >= (double)rate * (peer->role <= role ? 1 : HYSTERESIS);
}

static rank_role_t choose_role (const peer_t *peer, const peer_t *judge)
{
    if (!judge || !peer->state.knows_roles || find_rate (peer) >= find_rate (judge) ||
        reaches (peer, RANK_PROMPT, judge->state.prompt_rate) || PLANTED (WAIT_FOR_SLOW_LINK))
        return RANK_PROMPT;
    return reaches (peer, RANK_LATE, judge->state.late_rate) ? RANK_LATE : RANK_IDLE;
}

void roles_assign (peers_t *peers, const position_t *position)
{
    const peer_t *judge = find_fastest (peers, true);
    /*  The pass has ended because the prompt ranks have all its batches, so its closing cycle needs them. */
    const bool closes = position_is_between_passes (position) && !position_is_sealed (position);
    for (peer_t *peer = peers->items; peer < peers->items + peers->count; peer++)
        if (!(closes && peer->role == RANK_PROMPT && peer->state.contributes))
            peer->role = choose_role (peer, judge);
    assert (!judge || judge->role == RANK_PROMPT);
}

int roles_choose_leader (const peers_t *peers)
{
    double needed = 0;
    for (const peer_t *peer = peers->items; peer < peers->items + peers->count; peer++)
        if (peer->is_present && peer->role == RANK_PROMPT)
            needed = fmax (needed, fmin (LEADER_SHARE * find_rate (peer), LEADER_RATE));
    for (size_t rank = 0; rank < peers->count; rank++) {
        const peer_t *peer = &peers->items[rank];
        if (peer->is_present && peer->role == RANK_PROMPT &&
            find_rate (peer) >= needed * ((int)rank == peers->leader ? 1 : HYSTERESIS))
            return (int)rank;
    }
    return PEER_NONE;
}

/*  ---- classes -------------------------------------------------------------------------------- */

/*  Returns the batches that one process of the fastest rank trains in a ns; 0: not known. */
static double find_pace (const link_class_t *class)
{
    return class->step_ns ? class->step_size / (double)class->step_ns : 0;
}

static double find_mean_speed (const peers_t *peers)
{
    double sum = 0, measured = 0;
    for (const peer_t *peer = peers->items; peer < peers->items + peers->count; peer++)
        if (peer->is_present && peer->state.own_class.speed > 0) {
            sum += peer->state.own_class.speed;
            measured++;
        }
    return measured > 0 ? sum / measured : 1;
}

/*  The sum has the lowest rate, the steps of the fastest rank, and the mean time of an exchange. */
static void add_rank (link_class_t *sum, const peer_t *peer, double mean_speed)
{
    const link_class_t *own = &peer->state.own_class, before = *sum;
    const double speed = own->speed > 0 ? own->speed : mean_speed;
    const double share = !own->exchange_ns ? 0 : before.exchange_ns ? speed / (before.speed + speed) : 1;
    const uint64_t rate = find_rate (peer) < FAST_RATE ? (uint64_t)find_rate (peer) : 0;
    if (find_pace (own) > find_pace (sum))
        *sum = *own;
    sum->rate = rate && before.rate ? least_of (rate, before.rate) : most_of (rate, before.rate);
    sum->ranks = before.ranks + 1;
    sum->speed = fmin (before.speed + speed, COORDINATION_SPEED_MAX);
    sum->exchange_ns = least_of (
        (uint64_t)((1 - share) * (double)before.exchange_ns + share * (double)own->exchange_ns),
        COORDINATION_COUNT_MAX);
}

link_classes_t roles_list_classes (const peers_t *peers)
{
    const peer_t *fastest = find_fastest (peers, false);
    const double mean_speed = find_mean_speed (peers);
    link_classes_t classes = {0};
    for (const peer_t *peer = peers->items; peer < peers->items + peers->count; peer++) {
        if (!peer->is_present)
            continue;
        const double octaves = log2 (find_rate (fastest) / find_rate (peer));
        const size_t number = least_of ((size_t)(octaves * CLASSES_PER_OCTAVE), COORDINATION_CLASSES_MAX - 1);
        add_rank (&classes.items[number], peer, mean_speed);
    }
    for (size_t i = 0; i < COORDINATION_CLASSES_MAX; i++)
        if (classes.items[i].ranks)
            classes.items[classes.count++] = classes.items[i];
    return classes;
}
