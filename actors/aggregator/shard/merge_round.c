/*  merge_round - who takes part in the elastic rounds of one chunk */
#include "actors/aggregator/shard/merge_round.h"

#include "runtime/planted.h"

/*  ---- pushes --------------------------------------------------------------------------------- */

asker_t merge_asker (const chunk_push_t *push)
{
    return (asker_t){.member = push->member,
                     .incarnation = push->incarnation,
                     .ticket = push->ticket,
                     .version = push->base_version,
                     .hash = push->hash,
                     .sequence = push->terms.step ? push->sequence : 0,
                     .is_collected = push->collected.count,
                     .wants_int2 = push->wants_int2};
}

/*  Returns a collection's push as that of one of its ranks. */
static chunk_push_t pick_rank (const chunk_push_t *collection, size_t i)
{
    chunk_push_t push = *collection;
    push.member = collection->collected.items[i].member;
    push.incarnation = collection->collected.items[i].incarnation;
    push.sequence = collection->collected.items[i].sequence;
    return push;
}

static seat_t *find_seat (merge_round_t *self, uint64_t member)
{
    for (size_t i = 0; i < self->seats.count; i++)
        if (self->seats.items[i].tally.member == member)
            return &self->seats.items[i];
    return NULL;
}

kept_tally_t *merge_round_find_tally (merge_round_t *self, uint64_t member, uint64_t incarnation)
{
    kept_tally_t *kept = member < self->tallies.count ? &self->tallies.items[member] : NULL;
    return kept && kept->tally.sequence && kept->tally.incarnation == incarnation ? kept : NULL;
}

static merge_verdict_t judge_rank (merge_round_t *self, const chunk_push_t *push)
{
    seat_t *seat = find_seat (self, push->member);
    if (seat && seat->tally.incarnation == push->incarnation &&
        seat->tally.sequence >= push->sequence) {
        if (seat->tally.sequence == push->sequence &&
            (seat->asker.is_collected || !push->collected.count))
            seat->asker = merge_asker (push);
        return MERGE_PENDING;
    }
    const kept_tally_t *kept = merge_round_find_tally (self, push->member, push->incarnation);
    if (!kept || kept->tally.sequence < push->sequence)
        return push->mode == PUSH_CONTRIBUTE ? MERGE_NEW : MERGE_MISSING;
    return push->mode == PUSH_ASK && kept->is_told && !push->lost ? MERGE_SENT : MERGE_DELIVER;
}

/*  The tallies of a collection's ranks may come from their own pushes, so one answer might not fit all. */
merge_verdict_t merge_round_judge (merge_round_t *self, const chunk_push_t *push)
{
    const merge_verdict_t verdict = judge_rank (self, push);
    for (size_t i = 0; i < push->collected.count && !PLANTED (COLLECTION_COUNTS_AGAIN); i++) {
        const chunk_push_t one = pick_rank (push, i);
        if (judge_rank (self, &one) != verdict)
            return MERGE_ALONE;
    }
    return push->collected.count && verdict == MERGE_DELIVER ? MERGE_ALONE : verdict;
}

void merge_round_excuse (merge_round_t *self, size_t rank)
{
    if (rank / 8 < self->expected.count)
        self->expected.items[rank / 8] &= (uint8_t) ~(1U << rank % 8);
}

/*  The push is the first one of the highest round so far. */
static void open_round (merge_round_t *self, const chunk_push_t *push, int64_t now_ns)
{
    int64_t due_ns = now_ns + (int64_t)push->grace_us * 1000;
    if (!self->number || due_ns < self->due_ns)
        self->due_ns = due_ns;
    self->number = push->round;
    self->update = push->terms.update;
    self->has_weight = false;
    self->expected.count = 0;
    for (size_t i = 0; i < push->expected.size; i++)
        *array_add (&self->expected) = push->expected.data[i];
    for (size_t i = 0; i < self->seats.count; i++)
        if (self->seats.items[i].stage == SEAT_OPEN)
            merge_round_excuse (self, self->seats.items[i].tally.member);
}

static const seat_t *add_rank (merge_round_t *self, const chunk_push_t *push, uint64_t version,
                               uint64_t first_version, int64_t now_ns)
{
    bool is_late = push->round <= self->closed;
    /*  A version that a rank has given may contain this contribution already. */
    bool is_old = push->base_version < first_version ||
                  (version > push->base_version && version - push->base_version > MERGE_AGE_MAX);
    if (!is_late && push->round > self->number)
        open_round (self, push, now_ns);
    if (!is_late)
        merge_round_excuse (self, push->member);
    /*  An empty push overtakes the others, and its rank does not know how long their cycle was. */
    if (push->round == self->number && push->weight > 0 && !self->has_weight) {
        self->update = push->terms.update;
        self->has_weight = true;
    }
    seat_t *seat = find_seat (self, push->member);
    if (!seat)
        seat = array_add (&self->seats);
    *seat = (seat_t){.tally = {.member = push->member,
                               .incarnation = push->incarnation,
                               .sequence = push->sequence,
                               .late = is_late,
                               .rejected = is_old && push->weight > 0},
                     .asker = merge_asker (push),
                     .stage = is_late ? SEAT_LATE : SEAT_OPEN,
                     .arrived_ns = now_ns};
    return seat;
}

const seat_t *merge_round_add (merge_round_t *self, const chunk_push_t *push, uint64_t version,
                               uint64_t first_version, int64_t now_ns)
{
    for (size_t i = 0; i < push->collected.count; i++) {
        const chunk_push_t one = pick_rank (push, i);
        add_rank (self, &one, version, first_version, now_ns);
    }
    return add_rank (self, push, version, first_version, now_ns);
}

/*  ---- steps ---------------------------------------------------------------------------------- */

size_t merge_round_find_awaited (const merge_round_t *self, const roster_t *roster,
                                 const absences_t *absences, size_t rank)
{
    for (; rank < roster->ranks && rank / 8 < self->expected.count; rank++) {
        const member_t *member = &roster->members[rank];
        bool runs = member->exists && !member->done && !record_key_is_zero (&member->key);
        bool is_absent = rank < absences->count && absences->items[rank] >= self->number;
        if (self->expected.items[rank / 8] & 1U << rank % 8 && runs && !is_absent)
            return rank;
    }
    return LEVEL_NONE;
}

/*  Returns whether the open round closes now, and notes the ranks that have missed it. */
static bool close_round (merge_round_t *self, const roster_t *roster, absences_t *absences,
                         int64_t now_ns)
{
    size_t rank = merge_round_find_awaited (self, roster, absences, 0);
    if (!self->number || (rank != LEVEL_NONE && (now_ns < self->due_ns || PLANTED (NO_GRACE))))
        return false;
    for (; rank != LEVEL_NONE; rank = merge_round_find_awaited (self, roster, absences, rank + 1)) {
        array_extend (absences, rank + 1);
        absences->items[rank] = self->number;
    }
    self->closed = self->number;
    self->number = 0;
    array_free (&self->expected);
    return true;
}

bool merge_round_propose (merge_round_t *self, const roster_t *roster, absences_t *absences,
                          int64_t now_ns, merge_step_t *ret_step)
{
    bool closes = close_round (self, roster, absences, now_ns);
    merge_step_t step = {.round = closes ? self->closed : 0, .update = self->update};
    for (size_t i = 0; i < self->seats.count; i++) {
        seat_t *seat = &self->seats.items[i];
        if (seat->stage == SEAT_OPEN && !closes)
            continue;
        if (!step.tallies.items)
            step.tallies.items = memory_new (self->seats.count * sizeof (merge_tally_t));
        step.tallies.items[step.tallies.count++] = seat->tally;
        seat->stage = SEAT_PROPOSED;
        seat->waited_ns = seat->tally.late ? 0 : now_ns - seat->arrived_ns;
    }
    if (!closes && !step.tallies.count)
        return false;
    *ret_step = step;
    return true;
}

void merge_round_count (merge_round_t *self, const merge_tally_t *tallies, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        array_extend (&self->tallies, tallies[i].member + 1);
        self->tallies.items[tallies[i].member] = (kept_tally_t){.tally = tallies[i]};
    }
}

bool merge_round_take_proposed (merge_round_t *self, seat_t *ret_seat)
{
    for (size_t i = self->seats.count; i > 0; i--) {
        if (self->seats.items[i - 1].stage != SEAT_PROPOSED)
            continue;
        *ret_seat = self->seats.items[i - 1];
        array_remove_unordered (&self->seats, i - 1);
        if (!self->seats.count)
            array_free (&self->seats);
        return true;
    }
    return false;
}

/*  ---- its life ------------------------------------------------------------------------------- */

void merge_round_abandon (merge_round_t *self, uint64_t closed)
{
    array_free (&self->seats);
    array_free (&self->expected);
    self->number = 0;
    self->closed = closed;
}

void merge_round_free (merge_round_t *self)
{
    merge_round_abandon (self, 0);
    array_free (&self->tallies);
}

uint64_t merge_round_count_bytes (const merge_round_t *self)
{
    return self->expected.capacity + self->seats.capacity * sizeof (seat_t) +
           self->tallies.capacity * sizeof (kept_tally_t);
}
