/*  givers - which member sends a chunk of the first parameters */
#include "actors/aggregator/shard/givers.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#define SECOND_NS INT64_C (1000000000)
/*  So long, an offer waits for a nearer member. The ranks of an elastic job do not start together. */
#define SITE_PATIENCE_NS (SECOND_NS / 5)
#define FAR_PATIENCE_NS  (5 * SECOND_NS)
/*  An offer waits for a faster member as long as its own chunk would travel, but at most so long. */
#define FASTER_PATIENCE_NS (30 * SECOND_NS)
/*  If a member has delivered nothing for so long, an idle one is asked for its chunks, too. Its link
    also carries the chunks of other shards, so the time grows with that of the quickest chunk. */
#define SLOW_NS            (10 * SECOND_NS)
#define UNKNOWN_CHUNK_NS   (4 * SECOND_NS)
#define CHUNKS_OF_PATIENCE 16
/*  Members repeat their pushes at least twice in this time. */
#define SILENT_NS (35 * SECOND_NS)
/*  Far above the windows of ranks. A push beyond these waits until it is repeated. */
enum { MISSING_MAX = 4096, WAITERS_MAX = 8192 };

static int64_t later (int64_t a, int64_t b)
{
    return a > b ? a : b;
}

/*  Of two times in which 0 means unknown. */
static int64_t shorter (int64_t a, int64_t b)
{
    return a && (!b || a < b) ? a : b;
}

/*  Tests of links are not exact, so a smaller difference does not count. */
static bool is_slower (int64_t chunk_ns, int64_t other_ns)
{
    return other_ns && chunk_ns > 2 * other_ns;
}

/*  ---- members -------------------------------------------------------------------------------- */

static void drop_waiters (missing_chunk_t *chunk, size_t member)
{
    for (size_t i = chunk->waiters.count; i > 0; i--)
        if (chunk->waiters.items[i - 1].member == member)
            array_remove (&chunk->waiters, i - 1);
}

static void review_members (givers_t *self)
{
    bool has_offered = false;
    self->nearest = DISTANCE_NONE;
    self->fastest_chunk_ns = 0;
    for (size_t i = 0; i < self->members.count; i++) {
        const giver_t *giver = &self->members.items[i];
        has_offered |= giver->has_offered;
        if (giver->distance < self->nearest)
            self->nearest = giver->distance;
        self->fastest_chunk_ns = shorter (self->fastest_chunk_ns, giver->chunk_ns);
    }
    if (!has_offered) /* readers must not wait for a member that is gone */
        self->offered_ns = 0;
}

void givers_set_member (givers_t *self, size_t member, uint64_t incarnation, distance_t distance)
{
    while (self->members.count <= member)
        *array_add (&self->members) = (giver_t){.distance = DISTANCE_NONE};
    giver_t *giver = &self->members.items[member];
    if (giver->incarnation == incarnation && giver->distance == distance)
        return;
    *giver = (giver_t){.incarnation = incarnation, .distance = distance};
    for (size_t i = 0; i < self->missing.count; i++)
        drop_waiters (&self->missing.items[i], member);
    review_members (self);
}

void givers_set_link (givers_t *self, size_t member, int64_t chunk_ns)
{
    assert (member < self->members.count);
    giver_t *giver = &self->members.items[member];
    const int64_t before_ns = giver->chunk_ns;
    giver->chunk_ns = giver->distance == DISTANCE_FAR ? chunk_ns : 0;
    if (giver->chunk_ns != before_ns)
        review_members (self);
}

static void count_delivery (giver_t *giver, int64_t now_ns)
{
    if (now_ns - giver->counted_ns >= SECOND_NS) {
        giver->delivered[1] = now_ns - giver->counted_ns < 2 * SECOND_NS ? giver->delivered[0] : 0;
        giver->delivered[0] = 0;
        giver->counted_ns = now_ns;
    }
    giver->delivered[0]++;
    giver->delivered_ns = now_ns;
}

/*  Returns how many chunks a member may have on their way. */
static size_t find_window (const giver_t *giver)
{
    if (giver->distance == DISTANCE_WORKER)
        return SIZE_MAX;
    const size_t *counts = giver->delivered;
    const size_t rate = counts[0] > counts[1] ? counts[0] : counts[1];
    return rate ? rate : 1;
}

/*  ---- chunks --------------------------------------------------------------------------------- */

static missing_chunk_t *find_chunk (const givers_t *self, const chunk_push_t *push)
{
    for (size_t i = 0; i < self->missing.count; i++) {
        missing_chunk_t *chunk = &self->missing.items[i];
        if (chunk->chunk == push->chunk && chunk->timeline == push->terms.timeline &&
            !strcmp (chunk->tensor, data_tensor_name (&push->terms)))
            return chunk;
    }
    return NULL;
}

static bool has_offers (const givers_t *self, int64_t now_ns)
{
    return self->offered_ns && now_ns - self->offered_ns < SILENT_NS;
}

/*  A read of an elastic job may be ahead of the offers. In a fixed job, a missing chunk is usual. */
static bool may_be_offered (const givers_t *self, const chunk_push_t *push, int64_t now_ns)
{
    if (push->mode != PUSH_READ)
        return true;
    return push->terms.timeline && push->terms.timeline == self->timeline &&
           has_offers (self, now_ns);
}

static missing_chunk_t *add_chunk (givers_t *self, const chunk_push_t *push)
{
    missing_chunk_t *chunk = array_add (&self->missing);
    *chunk = (missing_chunk_t){.timeline = push->terms.timeline, .chunk = push->chunk};
    snprintf (chunk->tensor, sizeof (chunk->tensor), "%s", data_tensor_name (&push->terms));
    return chunk;
}

static waiter_t *upsert_waiter (missing_chunk_t *chunk, const chunk_push_t *push)
{
    for (size_t i = 0; i < chunk->waiters.count; i++) {
        waiter_t *waiter = &chunk->waiters.items[i];
        if (waiter->member == push->member && waiter->ticket == push->ticket)
            return waiter;
    }
    if (chunk->waiters.count == WAITERS_MAX)
        return NULL;
    waiter_t *waiter = array_add (&chunk->waiters);
    *waiter = (waiter_t){push->member, push->ticket, (push_mode_t)push->mode};
    return waiter;
}

static bool is_offered (const missing_chunk_t *chunk)
{
    for (size_t i = 0; i < chunk->waiters.count; i++)
        if (chunk->waiters.items[i].mode == PUSH_HOLD)
            return true;
    return false;
}

givers_verdict_t givers_add (givers_t *self, const chunk_push_t *push, int64_t now_ns)
{
    assert (push->member < self->members.count);
    giver_t *giver = &self->members.items[push->member];
    missing_chunk_t *chunk = find_chunk (self, push);
    if (!(chunk && is_offered (chunk)) && !may_be_offered (self, push, now_ns))
        return GIVERS_IGNORED;
    giver->heard_ns = now_ns;
    if (giver->distance == self->nearest || !has_offers (self, now_ns))
        self->nearest_ns = now_ns;
    if (!is_slower (giver->chunk_ns, self->fastest_chunk_ns) || !has_offers (self, now_ns))
        self->fastest_ns = now_ns;
    if (push->mode == PUSH_HOLD) {
        giver->has_offered = true;
        self->timeline = push->terms.timeline;
        self->offered_ns = now_ns + !now_ns; /* never 0 */
    }
    if (!chunk && self->missing.count == MISSING_MAX)
        return GIVERS_PENDING;
    if (!chunk)
        chunk = add_chunk (self, push);
    chunk->heard_ns = now_ns;
    waiter_t *waiter = upsert_waiter (chunk, push);
    if (!waiter || !waiter->asked_ns)
        return GIVERS_PENDING;
    if (!push->lost)
        return GIVERS_ASKED;
    waiter->asked_ns = 0;
    giver->asked--;
    return GIVERS_PENDING;
}

bool givers_pause (givers_t *self, const chunk_push_t *push, bool is_paused)
{
    missing_chunk_t *chunk = find_chunk (self, push);
    if (!chunk || chunk->is_paused == is_paused)
        return false;
    chunk->is_paused = is_paused;
    return true;
}

/*  Returns the waiters of the chunk. */
static waiters_t remove_chunk (givers_t *self, missing_chunk_t *chunk)
{
    const waiters_t waiters = chunk->waiters;
    for (size_t i = 0; i < waiters.count; i++)
        self->members.items[waiters.items[i].member].asked -= waiters.items[i].asked_ns != 0;
    const size_t index = (size_t)(chunk - self->missing.items);
    array_remove (&self->missing, index);
    return waiters;
}

static void time_delivery (givers_t *self, const missing_chunk_t *chunk, size_t member,
                           int64_t now_ns)
{
    for (size_t i = 0; i < chunk->waiters.count; i++) {
        const waiter_t *waiter = &chunk->waiters.items[i];
        const int64_t taken_ns = later (now_ns - waiter->asked_ns, 1);
        if (waiter->member == member && waiter->asked_ns &&
            (!self->quickest_ns || taken_ns < self->quickest_ns))
            self->quickest_ns = taken_ns;
    }
}

waiters_t givers_remove (givers_t *self, const chunk_push_t *push, int64_t now_ns)
{
    missing_chunk_t *chunk = find_chunk (self, push);
    if (chunk && push->mode == PUSH_RESULT)
        time_delivery (self, chunk, push->member, now_ns);
    if (push->mode == PUSH_RESULT && push->member < self->members.count && self->offered_ns) {
        count_delivery (&self->members.items[push->member], now_ns);
        self->offered_ns = now_ns + !now_ns;
    }
    return chunk ? remove_chunk (self, chunk) : (waiters_t){0};
}

void givers_expire (givers_t *self, int64_t now_ns)
{
    for (size_t i = self->missing.count; i > 0; i--) {
        missing_chunk_t *chunk = &self->missing.items[i - 1];
        if (now_ns - chunk->heard_ns < SILENT_NS)
            continue;
        waiters_t waiters = remove_chunk (self, chunk);
        array_free (&waiters);
    }
}

void givers_free (givers_t *self)
{
    for (size_t i = 0; i < self->missing.count; i++)
        array_free (&self->missing.items[i].waiters);
    array_free (&self->missing);
    array_free (&self->members);
    *self = (givers_t){0};
}

/*  ---- requests ------------------------------------------------------------------------------- */

/*  What the pushes for a chunk say. */
typedef struct {
    distance_t offered, lacked; /* the nearest member that does so */
    int64_t asked_ns;           /* the last sign of life of those that were asked; 0: none was */
    int64_t due_ns;             /* when the first of those will deliver, by its uplink */
    int64_t asked_chunk_ns;     /* the lowest chunk_ns of those */
    int64_t offered_chunk_ns;   /* the lowest chunk_ns of the offers whose members are not silent */
    double speed;               /* chunks in a ns, of these offers together */
} survey_t;

static survey_t survey (const givers_t *self, const missing_chunk_t *chunk, int64_t now_ns)
{
    survey_t found = {DISTANCE_NONE, DISTANCE_NONE};
    for (size_t i = 0; i < chunk->waiters.count; i++) {
        const waiter_t *waiter = &chunk->waiters.items[i];
        const giver_t *giver = &self->members.items[waiter->member];
        distance_t *nearest = waiter->mode == PUSH_HOLD ? &found.offered : &found.lacked;
        if (waiter->asked_ns) {
            found.asked_ns = later (found.asked_ns, later (waiter->asked_ns, giver->delivered_ns));
            found.due_ns = shorter (found.due_ns, waiter->asked_ns + giver->chunk_ns);
            found.asked_chunk_ns = shorter (found.asked_chunk_ns, giver->chunk_ns);
        } else if (giver->distance < *nearest)
            *nearest = giver->distance;
        if (waiter->mode == PUSH_HOLD && giver->chunk_ns &&
            now_ns - later (giver->heard_ns, giver->delivered_ns) < SILENT_NS) {
            found.offered_chunk_ns = shorter (found.offered_chunk_ns, giver->chunk_ns);
            found.speed += 1 / (double)giver->chunk_ns;
        }
    }
    return found;
}

static bool awaits_nearer (const givers_t *self, const survey_t *found, int64_t now_ns)
{
    const int64_t patience_ns = found->offered == DISTANCE_FAR ? FAR_PATIENCE_NS : SITE_PATIENCE_NS;
    return found->offered > self->nearest && found->lacked > self->nearest &&
           now_ns - self->nearest_ns < patience_ns;
}

/*  Returns whether the model would be complete later if this member got the chunk. */
static bool would_delay (const givers_t *self, const survey_t *found, const giver_t *giver,
                         int64_t now_ns)
{
    if (is_slower (giver->chunk_ns, found->offered_chunk_ns))
        return (double)(giver->asked + 1) * (double)giver->chunk_ns * found->speed >
               (double)self->missing.count;
    /*  If one member lacks the chunk, the others have probably made their own, too. */
    return is_slower (giver->chunk_ns, self->fastest_chunk_ns) && found->lacked == DISTANCE_NONE &&
           now_ns - self->fastest_ns < shorter (giver->chunk_ns, FASTER_PATIENCE_NS);
}

/*  Returns whether this member should get a chunk for which another one was asked. */
static bool should_take_over (const givers_t *self, const survey_t *found, const giver_t *giver,
                              int64_t now_ns)
{
    const int64_t chunk_ns = self->quickest_ns ? self->quickest_ns : UNKNOWN_CHUNK_NS;
    const bool is_faster =
        giver->distance < DISTANCE_FAR || is_slower (found->asked_chunk_ns, giver->chunk_ns);
    return !giver->asked &&
           (now_ns - found->asked_ns >= SLOW_NS + CHUNKS_OF_PATIENCE * chunk_ns ||
            (is_faster && found->due_ns - now_ns > later (2 * giver->chunk_ns, SECOND_NS)));
}

/*  Returns the offer of the least busy one of the nearest members that may be asked, or NULL. */
static waiter_t *choose_offer (const givers_t *self, const missing_chunk_t *chunk,
                               const survey_t *found, int64_t now_ns)
{
    waiter_t *best = NULL;
    for (size_t i = 0; i < chunk->waiters.count; i++) {
        waiter_t *waiter = &chunk->waiters.items[i];
        const giver_t *giver = &self->members.items[waiter->member];
        if (waiter->mode != PUSH_HOLD || waiter->asked_ns || giver->distance != found->offered)
            continue;
        if (found->asked_ns ? !should_take_over (self, found, giver, now_ns)
                            : giver->asked >= find_window (giver) ||
                                  would_delay (self, found, giver, now_ns))
            continue;
        if (!best || giver->asked < self->members.items[best->member].asked)
            best = waiter;
    }
    return best;
}

/*  is_second: looks at the chunks of slow members, instead of those for which nobody was asked. */
static waiter_t *find_request (const givers_t *self, int64_t now_ns, bool is_second)
{
    for (size_t i = 0; i < self->missing.count; i++) {
        const missing_chunk_t *chunk = &self->missing.items[i];
        const survey_t found = survey (self, chunk, now_ns);
        const bool is_due = is_second ? found.asked_ns != 0
                                      : !found.asked_ns && !awaits_nearer (self, &found, now_ns);
        waiter_t *offer = is_due ? choose_offer (self, chunk, &found, now_ns) : NULL;
        if (offer && !chunk->is_paused)
            return offer;
    }
    return NULL;
}

const waiter_t *givers_next_request (givers_t *self, int64_t now_ns)
{
    waiter_t *offer = find_request (self, now_ns, false);
    if (!offer)
        offer = find_request (self, now_ns, true);
    if (offer) {
        offer->asked_ns = now_ns + !now_ns;
        self->members.items[offer->member].asked++;
    }
    return offer;
}

/*  ---- invariants ----------------------------------------------------------------------------- */

const char *givers_check (const givers_t *self)
{
    size_t asked = 0;
    for (size_t i = 0; i < self->missing.count; i++)
        for (size_t k = 0; k < self->missing.items[i].waiters.count; k++) {
            const waiter_t *waiter = &self->missing.items[i].waiters.items[k];
            if (waiter->asked_ns && waiter->mode != PUSH_HOLD)
                return "a member was asked for a chunk that it has not offered";
            asked += waiter->asked_ns != 0;
        }
    for (size_t i = 0; i < self->members.count; i++)
        asked -= self->members.items[i].asked;
    return asked ? "the members count other requests than the chunks" : NULL;
}
