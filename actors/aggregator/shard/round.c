/*  round - one chunk of one step

    Combined contributions. With NCCL, the GPUs of a worker compute the sum of their ranks. Then one
    rank sends the sum of a chunk to the relay, and the others only say that their contribution is in
    it. The round is complete when all have said so. A rank says it only after its own part of the
    work has ended well. So a sum is never used if one of the ranks has aborted it, although the
    others may not know that.

    Before the GPUs add, each rank announces the call with a question about chunk 0. That is no
    contribution, but it gets the same answer if the ranks must contribute alone.

    Combined contributions are never mixed with others. If a rank contributes alone, because its GPU
    or NCCL has failed, or if another rank belongs to the relay now, all ranks are told to contribute
    alone to this round. Then the rules for failures are those of every round. */
#include "actors/aggregator/shard/round.h"

#include "runtime/memory.h"
#include "runtime/planted.h"

#include <assert.h>
#include <stdlib.h>

/*  So much is always allowed: refusing it would not save the worker. */
#define UNCHECKED_BYTES (UINT64_C (8) << 20)
/*  One question grants a share of the spare memory, because the other shards of the worker ask too. */
#define GRANT_BYTES_MAX (UINT64_C (64) << 20)
enum { GRANT_SHARE = 32 };

bool quota_allows (quota_t *self, uint64_t size)
{
    self->is_short = false;
    if (size > self->bytes_max || self->bytes > self->bytes_max - size)
        return false;
    uint64_t wanted = self->bytes + size;
    if (!self->find_spare || wanted <= self->granted || wanted <= UNCHECKED_BYTES)
        return true;
    self->spare = self->find_spare ();
    self->is_short = self->spare < size;
    if (self->is_short)
        return false;
    uint64_t share = (self->spare - size) / GRANT_SHARE;
    self->granted = wanted + (share < GRANT_BYTES_MAX ? share : GRANT_BYTES_MAX);
    return true;
}

void quota_expire (quota_t *self)
{
    self->granted = 0;
}

bool quota_take (quota_t *self, uint64_t size)
{
    if (!quota_allows (self, size))
        return false;
    self->bytes += size;
    return true;
}

void quota_give (quota_t *self, uint64_t size)
{
    assert (self->bytes >= size);
    self->bytes -= size;
}

bool round_wants_int2 (const round_t *self)
{
    size_t present = 0, wishes = 0;
    for (size_t i = 0; i < round_size (self); i++) {
        present += self->members[i].present;
        wishes += self->members[i].present && self->members[i].wants_int2;
    }
    return wishes && wishes == present;
}

bool round_is_broadcast (const round_terms_t *terms)
{
    return terms->operation == OPERATION_BROADCAST || terms->operation == OPERATION_BARRIER ||
           (terms->operation == OPERATION_UPDATE && !terms->step);
}

/*  ---- members -------------------------------------------------------------------------------- */

static uint64_t size_of (const summand_t *summand)
{
    return summand->payload ? summand->payload->size : 0;
}

static void drop (contribution_t *contribution, quota_t *quota)
{
    quota_give (quota, size_of (&contribution->own));
    payload_release (&contribution->own.payload);
    *contribution = (contribution_t){0};
}

bool round_enrol (round_t *self, quota_t *quota, const roster_t *roster)
{
    size_t size = roster->ranks * sizeof (*self->members);
    if (self->members)
        return true;
    if (!quota_take (quota, size))
        return false;
    self->members = memory_new (size);
    self->roster = roster_retain (roster);
    return true;
}

void round_clear (round_t *self, quota_t *quota)
{
    for (size_t i = 0; i < round_size (self); i++)
        drop (&self->members[i], quota);
    if (!PLANTED (QUOTA_LEAKS))
        quota_give (quota, round_size (self) * sizeof (*self->members));
    free (self->members);
    self->members = NULL;
    self->combined = false;
    roster_release (&self->roster);
}

void round_free (round_t *self, quota_t *quota)
{
    round_clear (self, quota);
    payload_release (&self->reduced);
    payload_release (&self->result);
    payload_release (&self->encoded);
    *self = (round_t){0};
}

bool round_regroup (round_t *self, quota_t *quota, const roster_t *roster, bool is_deposed)
{
    bool any = false;
    assert (roster->ranks == round_size (self));
    for (size_t i = 0; i < roster->ranks; i++) {
        bool is_replaced = roster_is_replaced (self->roster, roster, i);
        if (!(is_deposed && !roster->members[i].done) &&
            (!is_replaced || PLANTED (REPLACED_RANK_COUNTS)))
            continue;
        any |= self->members[i].present;
        drop (&self->members[i], quota);
    }
    const roster_t *before = self->roster;
    self->roster = roster_retain (roster);
    roster_release (&before);
    return any;
}

/*  ---- pushes --------------------------------------------------------------------------------- */

static contribution_t *seat (round_t *self, size_t member)
{
    assert (member < round_size (self));
    self->members[member].incarnation = self->roster->members[member].incarnation;
    return &self->members[member];
}

static bool keep (summand_t *to, quota_t *quota, const summand_t *summand)
{
    if (summand->payload && !quota_take (quota, summand->payload->size))
        return false;
    *to = *summand;
    if (to->payload)
        payload_retain (to->payload);
    return true;
}

static void set_present (contribution_t *mine, const chunk_push_t *push)
{
    mine->own.step = push->terms.step;
    mine->ticket = push->ticket;
    mine->has_base = push->has_base;
    mine->wants_int2 = push->wants_int2;
    mine->present = true;
}

bool round_add (round_t *self, quota_t *quota, const chunk_push_t *push, const summand_t *summand,
                int64_t now_ns)
{
    contribution_t *mine = seat (self, push->member);
    assert (self->state == ROUND_OPEN && !mine->present);
    if (!keep (&mine->own, quota, summand))
        return false;
    set_present (mine, push);
    mine->arrived_ns = now_ns;
    self->combined |= push->combined != 0;
    return true;
}

bool round_announce (round_t *self, const chunk_push_t *push)
{
    contribution_t *mine = seat (self, push->member);
    bool was_known = mine->is_announced;
    mine->is_announced = true;
    mine->ticket = push->ticket;
    self->combined |= push->combined != 0;
    return was_known;
}

void round_await (round_t *self, const chunk_push_t *push)
{
    assert (self->state == ROUND_CLOSED && push->member < round_size (self));
    set_present (seat (self, push->member), push);
}

/*  Returns whether the members of this relay can combine their contributions to the round. */
static bool can_combine (const round_t *self, const round_push_t *event)
{
    const round_terms_t *terms = &event->push->terms;
    bool adds = terms->operation == OPERATION_UPDATE
                    ? terms->step > 0
                    : terms->operation == OPERATION_ALL_REDUCE &&
                          (terms->reduction == REDUCTION_SUM || terms->reduction == REDUCTION_MEAN);
    return adds && event->push->combined == event->relay && (!self->members || self->combined);
}

/*  Returns the place of a member that is present, or NULL. */
static contribution_t *find_present (round_t *self, const chunk_push_t *push)
{
    contribution_t *mine = push->member < round_size (self) ? &self->members[push->member] : NULL;
    if (!mine || !mine->present)
        return NULL;
    /*  The call may be another one, which repeats it. An announcement may have been delayed. */
    if (push->mode <= PUSH_ASK && !push->announces) {
        mine->ticket = push->ticket;
        mine->has_base = push->has_base;
        mine->wants_int2 = push->wants_int2;
    }
    return mine;
}

static round_verdict_t judge_open (round_t *self, const round_push_t *event)
{
    const chunk_push_t *push = event->push;
    if (push->mode == PUSH_ASK && !push->announces) {
        bool fits = self->combined == (push->combined != 0);
        return fits && find_present (self, push) ? VERDICT_PENDING : VERDICT_MISSING;
    }
    if (push->mode <= PUSH_ASK && push->combined && !can_combine (self, event))
        return VERDICT_ALONE;
    if (push->mode <= PUSH_ASK && !push->combined && self->combined &&
        !PLANTED (COMBINED_AND_ALONE))
        return VERDICT_DIVIDE;
    if (find_present (self, push))
        return VERDICT_PENDING;
    switch (push->mode) {
    case PUSH_HOLD:
        return VERDICT_HOLD;
    case PUSH_RESULT:
        return VERDICT_ADOPT;
    case PUSH_ASK:
        return VERDICT_ANNOUNCE;
    default:
        return VERDICT_ADD;
    }
}

round_verdict_t round_take_push (round_t *self, const round_push_t *event)
{
    if (self->state == ROUND_OPEN)
        return judge_open (self, event);
    if (event->push->mode > PUSH_ASK)
        return VERDICT_KNOWN;
    bool is_present = find_present (self, event->push);
    if (event->misses)
        return VERDICT_LATE;
    if (self->state == ROUND_DONE)
        return VERDICT_DELIVER;
    if (!is_present)
        round_await (self, event->push);
    return VERDICT_PENDING;
}

/*  ---- progress ------------------------------------------------------------------------------- */

static round_progress_t judge_combined (const round_t *self)
{
    size_t sums = 0;
    for (size_t i = 0; i < round_size (self); i++) {
        if (self->roster->members[i].exists && !self->members[i].present)
            return PROGRESS_DIVIDE; /* it has ended, and may have aborted the sum */
        sums += self->members[i].own.payload != NULL;
    }
    return sums == 1 ? PROGRESS_COMPLETE : PROGRESS_CORRUPT;
}

/*  A round is complete when all have contributed. An update also is when a quorum has, and the
    others have had their time. What came too late for an earlier round is added to this one, but
    does not complete a quorum: otherwise a rank that is in time would be late instead.

    In an elastic job, only the quorum waits for vacant ranks, and only until a rank has ended: they
    are not placed after that. The first parameters need only rank 0. */
round_progress_t round_poll (round_t *self, const round_terms_t *terms, const aggregation_t *job,
                             const tallies_t *tallies, int64_t now_ns)
{
    size_t present = 0, late = 0, missing = 0, vacant = 0;
    for (size_t i = 0; self->state == ROUND_OPEN && i < round_size (self); i++) {
        const member_t *member = &self->roster->members[i];
        if (self->members[i].present)
            present++;
        else if (!member->exists || member->done)
            continue;
        else if (self->roster->is_elastic && record_key_is_zero (&member->key))
            vacant++;
        else if (tallies && i < tallies->count &&
                 tallies->items[i].accepted > tallies->items[i].counted)
            late++;
        else
            missing++;
    }
    if (!present)
        return PROGRESS_WAIT;
    if (self->roster->is_elastic && terms->operation == OPERATION_UPDATE && !terms->step)
        return self->members[0].present || self->roster->members[0].done ? PROGRESS_COMPLETE
                                                                         : PROGRESS_WAIT;
    if (!job->quorum || terms->operation != OPERATION_UPDATE || !terms->step) {
        if (missing && !PLANTED (ROUND_TOO_EARLY))
            return PROGRESS_WAIT;
        return self->combined ? judge_combined (self) : PROGRESS_COMPLETE;
    }
    if (present < job->quorum && (late + missing || (vacant && !self->roster->ended)))
        return PROGRESS_WAIT;
    if (missing && !self->due_ns && job->grace_ms) {
        self->due_ns = now_ns + (int64_t)job->grace_ms * 1000000;
        return PROGRESS_GRACE;
    }
    return !missing || now_ns >= self->due_ns ? PROGRESS_COMPLETE : PROGRESS_WAIT;
}

size_t round_count_absent (const round_t *self)
{
    size_t absent = self->roster->ended;
    for (size_t i = 0; absent && i < round_size (self); i++) {
        const member_t *member = &self->roster->members[i];
        absent -= member->done && !member->relay && self->members[i].present;
    }
    return absent;
}

void round_close (round_t *self)
{
    assert (self->state == ROUND_OPEN && self->members);
    self->state = ROUND_CLOSED;
}

void round_reopen (round_t *self)
{
    assert (self->state == ROUND_CLOSED);
    payload_release (&self->reduced);
    self->state = ROUND_OPEN;
}

void round_finish (round_t *self)
{
    assert (self->state != ROUND_DONE);
    payload_release (&self->reduced);
    self->state = ROUND_DONE;
}

/*  ---- invariants ----------------------------------------------------------------------------- */

static const char *check_member (const contribution_t *mine, const member_t *member)
{
    if (!mine->present && mine->own.payload)
        return "a member that is not present has a contribution";
    if (!mine->present && !mine->is_announced)
        return NULL;
    if (!member->exists)
        return "a contribution is not from a member";
    if (!member->done && mine->incarnation != member->incarnation)
        return "a contribution is from a process that was replaced";
    return NULL;
}

const char *round_check (const round_t *self)
{
    const char *violated = NULL;
    if (!self->members != !self->roster)
        return "a round has contributions without a roster, or a roster without contributions";
    if (self->state == ROUND_OPEN && (self->reduced || self->result || self->encoded))
        return "an open round has a sum or a result";
    if (self->state == ROUND_CLOSED && !self->members)
        return "a closed round has no members";
    if (self->state == ROUND_DONE && (self->members || self->reduced))
        return "a round that is done still has contributions";
    if (self->restored && (self->state != ROUND_DONE || !self->result))
        return "a restored round has no result";
    for (size_t i = 0; !violated && i < round_size (self); i++)
        violated = check_member (&self->members[i], &self->roster->members[i]);
    return violated;
}

uint64_t round_count_bytes (const round_t *self)
{
    uint64_t bytes = round_size (self) * sizeof (*self->members);
    for (size_t i = 0; i < round_size (self); i++)
        bytes += size_of (&self->members[i].own);
    return bytes;
}
