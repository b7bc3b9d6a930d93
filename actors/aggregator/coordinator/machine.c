#include "actors/aggregator/coordinator/machine.h"

#include "runtime/planted.h"

#include <math.h>
#include <stdio.h>

enum {
    SMALL_RANGES = 128, /* so many intervals go with each directive */
    SMALL_NOTE = 1024,
    /*  A rank gets larger sets after this time for each interval and each rank: 0.5 MB/s in all. */
    RANGE_NS = 10000,
    LEADER_RANKS = 10, /* the leader gets them as often as if there were so many ranks */
    TOLD_RANKS = 128,  /* in a larger job, a rank that comes or goes is no news for all */
};
#define RECOVERY_NS INT64_C (5000000000)

void machine_init (machine_t *self, uint64_t random, int64_t now_ns)
{
    *self = (machine_t){.serial = random >> 2, .start_ns = now_ns, .timelines.founder = PEER_NONE};
}

void machine_free (machine_t *self)
{
    for (size_t rank = 0; rank < self->peers.count; rank++)
        peer_reset (&self->peers.items[rank]);
    free (self->peers.items);
    position_free (&self->position);
    free ((void *)self->offer.note.data);
    grants_free (&self->grants);
    rounds_free (&self->rounds);
}

/*  ---- views and reports ---------------------------------------------------------------------- */

void machine_set_view (machine_t *self, const group_view_t *view, bool decides)
{
    const bool is_first = !self->peers.items;
    if (is_first) {
        self->peers.count = view->members.count;
        self->peers.items = memory_new ((self->peers.count + 1) * sizeof (peer_t));
        self->is_first_start = true;
    }
    if (view->members.count != self->peers.count)
        return;
    self->min_ranks = view->min_ranks;
    for (size_t i = 0; i < view->shards.count; i++)
        self->is_first_start &= view->shards.items[i].generation == 0;
    for (size_t rank = 0; rank < self->peers.count; rank++) {
        const group_member_t *member = &view->members.items[rank];
        const record_key_t key = member->done ? (record_key_t){{0}} : member->key;
        peer_t *peer = &self->peers.items[rank];
        if (is_first || !record_key_equal (&peer->key, &key)) {
            peer_reset (peer);
            if (rank == 0) /* its last report may not have come here */
                self->ended_at = member->done ? most_of (self->ended_at, 1) : 0;
            peer->key = key;
            peer->is_old = is_first && !record_key_is_zero (&key);
            peer->serial = self->serial += UINT32_MAX; /* a process may return to the view */
        }
        self->is_first_start &= member->attempt == 0;
        peer->is_placed = !member->done && !record_key_is_zero (&member->node);
        peer->is_due |= decides && !self->decides;
        if (member->done && !PLANTED (MIN_BLOCKS_THE_END))
            self->min_ranks = 0;
    }
    self->decides = decides;
}

static void add_to (uint64_t *counter, uint64_t now, uint64_t before)
{
    if (now > before)
        *counter = least_of (*counter + (now - before), COORDINATION_COUNT_MAX);
}

/*  Adds the batches since the last report. Those before a first report may be counted already. */
static void count_batches (machine_t *self, const peer_t *peer, const rank_state_t *state)
{
    group_counters_t *counters = &self->position.counters;
    const bool is_stream =
        position_is_open (&self->position) && !position_has_leases (&self->position);
    if (!self->decides || !peer->heard_ns)
        return;
    add_to (&counters->batches, state->batches, peer->state.batches);
    add_to (is_stream ? &counters->pass_progress : &counters->before, state->streamed,
            peer->state.streamed);
}

static bool has_got (const peer_t *peer, uint64_t serial)
{
    return peer->directive >= serial && peer->directive <= peer->serial;
}

static void take_ranges (machine_t *self, peer_t *peer, const rank_report_t *report)
{
    intervals_t merged = {0};
    intervals_decode (&merged, &report->merged);
    position_add_merged (&self->position, &merged);
    array_free (&merged);
    intervals_decode (&peer->unmerged, &report->unmerged);
    position_add_trained (&self->position, &peer->unmerged);
    if (has_got (peer, peer->lease_serial) || !self->decides || !report->state.trains)
        peer->lease_serial = 0;
    if (!peer->lease_serial && peer->passes >= self->position.counters.passes) {
        intervals_decode (&peer->leased, &report->leased);
        peer->held = intervals_size (&peer->leased);
    }
}

static void take_position (machine_t *self, const group_position_t *other)
{
    group_counters_t *counters = &self->position.counters;
    const uint64_t timeline = counters->timeline, passes = counters->passes;
    position_join (&self->position, other);
    if (counters->timeline != timeline || counters->passes != passes)
        grants_clear (&self->peers);
    for (size_t rank = 0; counters->timeline != timeline && rank < self->peers.count; rank++)
        self->peers.items[rank].unmerged.count = 0;
    if (other->counters.timeline == counters->timeline && other->counters.pace.every &&
        (!self->decides || !counters->pace.every))
        counters->pace = other->counters.pace;
}

/*  Keeps the first offer for a later pass, until the earlier passes have ended. */
static void take_offer (machine_t *self, const pass_opening_t *offer)
{
    if (self->decides && offer->has_note &&
        offer->begun > most_of (self->position.opening.begun, self->offer.begun))
        position_copy_opening (&self->offer, offer);
}

bool machine_receive (machine_t *self, const record_key_t *sender, const rank_report_t *report,
                      int64_t now_ns)
{
    peer_t *peer = report->rank < self->peers.count ? &self->peers.items[report->rank] : NULL;
    if (!peer || record_key_is_zero (&peer->key) || !record_key_equal (&peer->key, sender) ||
        report->sequence <= peer->sequence || !position_is_valid (&report->position) ||
        !intervals_are_valid (&report->leased) || !intervals_are_valid (&report->unmerged) ||
        !intervals_are_valid (&report->merged))
        return false;
    const uint64_t timeline = self->position.counters.timeline;
    take_position (self, &report->position);
    if (self->position.counters.timeline != timeline)
        position_copy_opening (&self->offer, &(pass_opening_t){0});
    peer->sequence = report->sequence;
    peer->directive = report->directive;
    peer->timeline = report->position.counters.timeline;
    peer->passes = report->position.counters.passes;
    peer->begun = report->position.opening.begun;
    if (has_got (peer, peer->bulk_serial))
        peer->bulk_serial = 0;
    if (peer->timeline && peer->timeline == self->position.counters.timeline) {
        peer->has_told |= report->position.has_sets;
        count_batches (self, peer, &report->state);
        take_ranges (self, peer, report);
        take_offer (self, &report->offer);
    }
    peer->state = report->state;
    self->ended_at = report->rank == 0 ? report->state.ended_at : self->ended_at;
    peer->heard_ns = now_ns;
    peer->is_due = true;
    return true;
}

/*  ---- decisions ------------------------------------------------------------------------------ */

static void count (machine_t *self, int64_t now_ns)
{
    peers_count (&self->peers, &self->position, now_ns);
    const int leader = self->peers.leader;
    if (leader != PEER_NONE && self->peers.items[leader].state.proposal.every)
        self->position.counters.pace = self->peers.items[leader].state.proposal;
    self->classes = roles_list_classes (&self->peers);
    grants_count (&self->grants, &self->peers, &self->position);
    rounds_plan (&self->rounds, &self->peers, &self->position);
}

/*  Returns a rank whose leases this coordinator may not know yet, or PEER_NONE. */
static int find_unheard (const machine_t *self, int64_t now_ns)
{
    if (self->timelines.has_chosen || now_ns - self->start_ns >= RECOVERY_NS)
        return PEER_NONE;
    for (size_t rank = 0; rank < self->peers.count; rank++) {
        const peer_t *peer = &self->peers.items[rank];
        if (peer->is_old && (!peer->heard_ns || (peer->timeline && !peer->has_told)))
            return (int)rank;
    }
    return PEER_NONE;
}

/*  Ranks that end a stream at the same time may name different passes. They share one closing
    cycle, because the first of them may end its training with that result. */
static bool ends_closed_stream (const peer_t *peer, const position_t *position)
{
    const group_counters_t *counters = &position->counters;
    return position_is_between_passes (position) && !position->opening.batches &&
           counters->closing && counters->closing == counters->opened && peer->state.keeps_seal &&
           peer->state.begun <= counters->passes;
}

/*  Ends the open pass if all of it is trained, if a rank ends it, or if the ranks have left it. Returns whether it has. */
static bool end_pass (machine_t *self)
{
    position_t *position = &self->position;
    group_counters_t *counters = &position->counters;
    const bool has_leases = position_has_leases (position);
    const bool is_complete = has_leases && !self->grants.untrained.count;
    uint64_t reached = 0;
    const bool is_left = has_leases && grants_is_left (&self->grants, &self->peers, position, &reached);
    uint64_t ends = counters->passes + (is_complete || is_left);
    /*  A stream that only gets a new note needs no closing cycle. */
    bool closes = has_leases;
    for (const peer_t *peer = self->peers.items; peer < self->peers.items + self->peers.count; peer++)
        if (peer->trains && peer->state.ends > counters->passes) {
            ends = most_of (ends, peer->state.ends);
            closes |= !ends_closed_stream (peer, position);
        }
    ends = most_of (ends, self->offer.begun ? self->offer.begun - 1 : 0);
    if (ends == counters->passes || (closes && !self->rounds.may_open_cycle))
        return false;
    if (is_left) { /* these batches are free again, as those of a lost rank are */
        const uint64_t first = position_place (counters->passes, 0);
        position_add_trained (position, &(intervals_t){.items = &(interval_t){first, first + reached}, .count = 1});
    }
    position_end_passes (position, ends, !is_complete);
    grants_clear (&self->peers);
    if (closes)
        counters->closing = counters->opened += counters->fragments;
    return true;
}

/*  Returns whether the offered pass has begun. */
static bool begin_pass (machine_t *self)
{
    const uint64_t next = self->position.counters.passes + 1;
    if (self->offer.begun != next || self->position.opening.begun >= next)
        return false;
    position_copy_opening (&self->position.opening, &self->offer);
    return true;
}

/*  Says what the group waits for, and how far the model of that rank is. */
static void explain (machine_t *self, int rank, const char *task)
{
    const model_transfer_t *transfer = &self->peers.items[rank].state.transfer;
    snprintf (self->waits_for, sizeof (self->waits_for), "rank %d %s%s%s", rank, task,
              transfer->bytes_total ? ": " : "",
              transfer->bytes_total ? model_transfer_describe (transfer).text : "");
}

/*  Returns whether all batches are trained, and the ranks wait for merges. */
static bool awaits_merges (const machine_t *self)
{
    return position_has_leases (&self->position) ? !self->grants.untrained.count : !self->is_closed;
}

/*  Returns a rank that will train when it has the model, or PEER_NONE. */
static int find_reader (const peers_t *peers)
{
    for (size_t rank = 0; rank < peers->count; rank++)
        if (!peers->items[rank].trains && peers->items[rank].state.transfer.bytes_total)
            return (int)rank;
    return PEER_NONE;
}

static void explain_shortage (machine_t *self)
{
    const int reader = find_reader (&self->peers);
    char *text = self->waits_for;
    const size_t room = sizeof (self->waits_for);
    snprintf (text, room, "%zu of the job's ranks can train, and gang.min is %zu",
              self->peers.training, self->min_ranks);
    if (reader != PEER_NONE)
        snprintf (text + strlen (text), room - strlen (text), "; rank %d reads the model: %s", reader,
                  model_transfer_describe (&self->peers.items[reader].state.transfer).text);
}

static void decide (machine_t *self, int64_t now_ns)
{
    const int unheard = find_unheard (self, now_ns);
    char *text = self->waits_for;
    const size_t room = sizeof (self->waits_for);
    text[0] = '\0';
    self->is_closed = false;
    count (self, now_ns);
    timelines_choose (&self->timelines, &self->peers, &self->position, self->is_first_start,
                      now_ns);
    if (self->timelines.founder != PEER_NONE) {
        explain (self, self->timelines.founder, "sets the parameters");
    } else if (self->timelines.awaited != PEER_NONE || unheard != PEER_NONE) {
        snprintf (text, room, "rank %d has not reported to the coordinator yet",
                  self->timelines.awaited != PEER_NONE ? self->timelines.awaited : unheard);
    } else if (position_timeline (&self->position)) {
        const bool has_ended = end_pass (self);
        if (!has_ended)
            rounds_open_requested (&self->rounds, &self->peers, &self->position);
        if (begin_pass (self) || has_ended)
            count (self, now_ns);
        self->is_closed = rounds_close (&self->rounds, &self->peers, &self->position);
        if (self->rounds.last != PEER_NONE && awaits_merges (self))
            explain (self, self->rounds.last, "still sends or gets changes of the model");
        if (self->peers.training + self->peers.left < self->min_ranks)
            explain_shortage (self);
        else if (position_has_leases (&self->position))
            grants_make (&self->grants, &self->peers, &self->position, now_ns);
    }
}

/*  ---- directives ----------------------------------------------------------------------------- */

static bool wants_position (const machine_t *self, const peer_t *peer)
{
    const position_t *own = &self->position;
    if (peer->timeline != own->counters.timeline || !peer->timeline)
        return peer->timeline > own->counters.timeline;
    return (peer->is_old && !peer->has_told) || peer->passes > own->counters.passes ||
           peer->begun > own->opening.begun ||
           (self->decides && peer->state.begun > own->counters.passes &&
            peer->state.begun > most_of (own->opening.begun, self->offer.begun));
}

/*  Leaves out what is large, unless the rank lacks it and no earlier copy is on its way. */
static void trim_position (const machine_t *self, peer_t *peer, bool is_leader, int64_t now_ns,
                           group_position_t *position)
{
    const group_counters_t *own = &position->counters;
    const uint64_t ranges = (position->done.count + position->trained.count) / 2;
    const uint64_t ranks = least_of (self->peers.training, is_leader ? LEADER_RANKS : UINT64_MAX);
    const bool lacks_all = peer->timeline != own->timeline;
    const bool lacks_note = lacks_all || peer->begun < position->opening.begun;
    const bool lacks_sets = lacks_all || peer->passes < own->passes ||
                            now_ns - peer->sets_ns >= (int64_t)(ranges * ranks * RANGE_NS);
    const bool are_sets_small = ranges <= SMALL_RANGES;
    const bool is_note_small = position->opening.note.size <= SMALL_NOTE;
    position->has_sets &= are_sets_small || (lacks_sets && !peer->bulk_serial);
    position->opening.has_note = lacks_note && (is_note_small || !peer->bulk_serial);
    if ((position->has_sets && !are_sets_small) || (position->opening.has_note && !is_note_small))
        peer->bulk_serial = peer->serial;
    if (position->has_sets)
        peer->sets_ns = now_ns;
    else
        position->done.count = position->trained.count = 0;
    if (!position->opening.has_note)
        position->opening.note.size = 0;
}

static round_plan_t encode_plan (const plan_for_round_t *plan, arena_t *arena)
{
    return (round_plan_t){intervals_encode (&plan->expected, SIZE_MAX, arena), plan->grace_ns};
}

static rank_directive_t make_common_directive (const machine_t *self, arena_t *arena)
{
    const uint64_t ended = position_place (self->position.counters.passes, 0);
    return (rank_directive_t){.decides = true,
                              .position = position_encode (&self->position, true, true, arena),
                              .founded = self->timelines.founded,
                              .ranks = self->peers.training,
                              .dropped = intervals_size_within (&self->grants.untrained, 0, ended),
                              .round_limit = self->rounds.limit,
                              .plan = encode_plan (&self->rounds.ordinary, arena),
                              .closing_plan = encode_plan (&self->rounds.closing, arena),
                              .waits_for = self->waits_for,
                              .is_closed = self->is_closed,
                              .link_rate = self->rounds.link_rate,
                              .ended_at = self->ended_at,
                              .knows_left_at = true,
                              .rate = self->peers.count ? self->peers.items[0].state.rate : (rate_sample_t){0},
                              .classes = {(link_class_t *)self->classes.items, self->classes.count}};
}

/*  Decides, and returns whether all ranks must learn the result now. */
static bool decide_for_all (machine_t *self, int64_t now_ns)
{
    const group_counters_t *counters = &self->position.counters;
    const uint64_t limit = self->rounds.limit;
    const headline_t before = self->headline;
    decide (self, now_ns);
    const uint64_t training = least_of (self->peers.training, TOLD_RANKS);
    self->headline = (headline_t){.timeline = position_timeline (&self->position),
                                  .passes = counters->passes,
                                  .begun = self->position.opening.begun,
                                  .opened = counters->opened,
                                  .training = training,
                                  .is_closed = self->is_closed,
                                  .founder = self->timelines.founder,
                                  .leader = self->peers.leader};
    return memcmp (&before, &self->headline, sizeof (before)) != 0 ||
           (limit <= counters->opened && self->rounds.limit > counters->opened);
}

void machine_decide (machine_t *self, int64_t now_ns, machine_send_fn *send, void *context)
{
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    const bool tells_all = self->decides && decide_for_all (self, now_ns);
    const rank_directive_t common =
        self->decides ? make_common_directive (self, &arena) : (rank_directive_t){0};
    for (size_t rank = 0; rank < self->peers.count; rank++) {
        peer_t *peer = &self->peers.items[rank];
        if (!peer->heard_ns || !(peer->is_due || tells_all))
            continue;
        rank_directive_t directive = common;
        directive.sequence = peer->sequence;
        directive.wants_position = wants_position (self, peer);
        peer->is_due = false;
        if (self->decides) {
            directive.serial = ++peer->serial;
            directive.fresh = peer->state.fresh;
            directive.unmerged = self->peers.unmerged - (peer->trains ? peer->state.unmerged : 0);
            directive.is_founder = self->timelines.founder == (int)rank;
            directive.is_leader = self->peers.leader == (int)rank;
            directive.role = (int)peer->role;
            directive.share = peer->has_share ? fmin (1, 1 / (peer->batch_ns * self->peers.speed)) : 0;
            directive.leased =
                intervals_encode (&peer->leased, COORDINATION_RANK_RANGES_MAX, &arena);
            trim_position (self, peer, directive.is_leader, now_ns, &directive.position);
        }
        if (self->decides || directive.wants_position)
            send (context, &peer->key, &directive);
    }
    arena_reset (&arena);
}
