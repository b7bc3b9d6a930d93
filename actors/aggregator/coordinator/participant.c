#include "actors/aggregator/coordinator/participant.h"

#include "actors/aggregator/coordinator/rounds.h"
#include "actors/aggregator/coordinator/timelines.h"
#include "actors/protocol/rules/kept_changes.h"
#include "runtime/planted.h"

#include <inttypes.h>
#include <stdio.h>

#define MS_NS(ms)      (UINT64_C (1000000) * (ms))
#define SETS_PERIOD_NS MS_NS (2000)
#define PERIOD_NS_MIN  MS_NS (200) /* of reports */
#define PIECE_NS       MS_NS (50)  /* of work that the program gets at once */
#define QUEUE_NS_MIN   MS_NS (100) /* of work in the queue, besides the time for a request */
#define UNANSWERED_NS  MS_NS (10000)
#define LEFT_NS_MAX    MS_NS (30000)

enum {
    QUEUE_BATCHES_MIN = 16,
    ISSUED_MAX = 65536,
    UNMERGED_MAX = COORDINATION_RANK_RANGES_MAX / 2,
    OPEN_ROUNDS_MAX = 2,
    SMALL_NOTE = 1024,
};

/*  ---- the progress --------------------------------------------------------------------------- */

/*  Adds the rank's batches that the coordinator has not counted yet. */
static uint64_t estimate_progress (const participant_t *self)
{
    const position_t *position = &self->position;
    const uint64_t progress = position_progress (position) + self->fresh - self->counted;
    return position_has_leases (position)
               ? least_of (progress, position->counters.before + position->opening.batches)
               : progress;
}

static uint64_t count_unmerged (const participant_t *self)
{
    return self->stint.trains ? self->batches - sends_lowest_ended (&self->stint.sends).batches : 0;
}

/*  Returns the part of the progress that is merged. Without leases, that has lost batches too. */
static uint64_t count_merged (const participant_t *self)
{
    const position_t *position = &self->position;
    const bool has_leases = position->opening.batches;
    const uint64_t progress = has_leases ? position_progress (position) : estimate_progress (self);
    const uint64_t unmerged = has_leases ? position_count_unmerged (position)
                                         : self->stint.others_unmerged + count_unmerged (self) +
                                               self->stint.late_batches;
    return progress - least_of (progress, unmerged);
}

static merged_work_t find_merged_work (const participant_t *self)
{
    const group_counters_t *counters = &self->position.counters;
    /*  A push that is late for a sealed cycle does not count as merged. Without the note of an open
        pass, the position looks sealed. */
    const bool is_open = self->stint.awaited_note > counters->passes;
    const uint64_t late = position_is_sealed (&self->position) && !is_open ? 0 : counters->late;
    return (merged_work_t){count_merged (self), counters->opened, late};
}

/*  Returns whether the base has the results of all rounds of that work. A base that was only read may lack one. */
static bool base_has (const participant_t *self, const merged_work_t *work)
{
    const send_t lowest = sends_lowest_ended (&self->stint.sends);
    return self->stint.trains && lowest.serial && lowest.round + self->fragments > work->opened &&
           lowest.round > work->late;
}

static uint64_t update_base_progress (participant_t *self)
{
    stint_t *stint = &self->stint;
    const merged_work_t now = find_merged_work (self);
    const merged_work_t *const works[] = {&stint->awaited, &stint->requested, &now};
    for (size_t i = 0; i < sizeof (works) / sizeof (works[0]); i++)
        if (base_has (self, works[i]))
            stint->base_progress = most_of (stint->base_progress, works[i]->progress);
    if (stint->awaited.progress <= stint->base_progress)
        stint->awaited = now;
    return stint->base_progress;
}

/*  ---- timelines ------------------------------------------------------------------------------ */

static void end_stint (participant_t *self)
{
    stint_t *stint = &self->stint;
    free ((void *)stint->pass.note.data);
    holdings_free (&stint->holdings);
    restore_point_free (&stint->restore);
    array_free (&stint->expected[0]);
    array_free (&stint->expected[1]);
    *stint = (stint_t){.base_round = self->position.counters.opened};
    self->counted = self->fresh;
    self->is_founder = false;
    self->is_due = true;
    self->changes++;
}

void participant_init (participant_t *self, uint64_t rank, uint64_t world)
{
    *self = (participant_t){.rank = rank, .world = world, .width = 1};
}

void participant_free (participant_t *self)
{
    end_stint (self);
    position_free (&self->position);
    position_free (&self->founding);
}

static int check_model (const participant_t *self, const group_counters_t *counters,
                        const char *whose, nexus_error_t *error)
{
    if (counters->model == self->model && counters->fragments == self->fragments)
        return 0;
    return nexus_error_set (error, NEXUS_INVALID,
                            "rank %" PRIu64 " has another model than %s (hash %016" PRIx64
                            " in %" PRIu64 " fragments, not %016" PRIx64 " in %" PRIu64
                            "): all must have the same parameters in the same order",
                            self->rank, whose, self->model, self->fragments, counters->model,
                            counters->fragments);
}

static void check_fit (participant_t *self)
{
    const pass_opening_t *own = &self->stint.pass, *agreed = &self->position.opening;
    if (!position_timeline (&self->position) ||
        check_model (self, &self->position.counters, "the other ranks", &self->failure) < 0)
        return;
    if (own->begun == agreed->begun && own->batches != agreed->batches && !self->step_batches)
        nexus_error_set (&self->failure, NEXUS_INVALID,
                         "epoch %" PRIu64 " has %" PRIu64 " batches on rank %" PRIu64 " and %" PRIu64
                         " on another rank: all ranks must have the same data and batch size",
                         own->begun - 1, own->batches, self->rank, agreed->batches);
}

void participant_open (participant_t *self, uint64_t model, uint64_t seed, uint64_t fragments)
{
    self->is_open = self->is_due = true;
    self->has_left = false;
    self->model = model;
    self->seed = seed;
    self->fragments = fragments;
    self->step_batches = 0;
    self->failure = (nexus_error_t){0};
    check_fit (self);
}

void participant_close (participant_t *self)
{
    const uint64_t ended_at = self->stint.ended_at; /* a rank that is stopped has not ended the training */
    participant_train (self, 0, 0);
    self->stint.ended_at = ended_at;
    position_free (&self->founding);
    self->is_open = false;
    self->has_left = self->is_due = true;
}

int participant_begin_timeline (participant_t *self, const void *saved, size_t size,
                                uint64_t *ret_timeline, nexus_error_t *error)
{
    const group_counters_t *known = &self->position.counters;
    position_t position = {
        .counters = {.model = self->model, .seed = self->seed, .fragments = self->fragments}};
    if (!self->is_founder)
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "rank %" PRIu64 " is not the founder: wait for the next timeline",
                                self->rank);
    if (saved && (position_restore (&position, saved, size, error) < 0 ||
                  check_model (self, &position.counters, "the checkpoint", error) < 0)) {
        position_free (&position);
        return -1;
    }
    const uint64_t timeline =
        timelines_next (most_of (most_of (known->timeline, known->lost),
                                 most_of (self->founded, position.counters.timeline)),
                        self->epoch, self->rank, self->world);
    if (timeline > COORDINATION_COUNT_MAX) {
        position_free (&position);
        return nexus_error_set (error, NEXUS_CORRUPT, "no timeline is left above the last one");
    }
    *ret_timeline = self->founded = position.counters.timeline = timeline;
    position.counters.lost = 0;
    position_free (&self->founding);
    self->founding = position;
    self->is_due = true;
    return 0;
}

int participant_begin_timeline_at (participant_t *self, const group_counters_t *counters,
                                   const pass_opening_t *opening, uint64_t done,
                                   uint64_t *ret_timeline, nexus_error_t *error)
{
    position_t position = {.counters = *counters};
    buffer_t saved = {0};
    position.counters.timeline = 1;
    position.counters.model = self->model;
    position.counters.fragments = self->fragments;
    position.counters.opened = self->fragments; /* the founder may use round 1 to set a momentum */
    position_copy_opening (&position.opening, opening);
    intervals_add (&position.done, 0, position_place (counters->passes, done));
    position_save (&position, &saved);
    const int rc = participant_begin_timeline (self, saved.data, saved.size, ret_timeline, error);
    position_free (&position);
    buffer_free (&saved);
    return rc;
}

int participant_publish_timeline (participant_t *self, nexus_error_t *error)
{
    const group_counters_t known = self->position.counters;
    if (!self->founding.counters.timeline)
        return nexus_error_set (error, NEXUS_INVALID, "this rank has not begun a timeline");
    /*  Another founder may have replaced this one. */
    if (self->founding.counters.timeline > most_of (known.timeline, known.lost)) {
        position_free (&self->position);
        self->position = self->founding;
        self->position.counters.lost = known.lost;
        self->founding = (position_t){0};
        end_stint (self);
        position_save (&self->position, &self->stint.restore.ready);
        self->stint.base_progress = count_merged (self);
        self->sends_position = true;
        self->waits_for[0] = '\0';
    }
    position_free (&self->founding);
    return 0;
}

void participant_lose_timeline (participant_t *self, uint64_t timeline)
{
    group_counters_t *counters = &self->position.counters;
    const uint64_t before = position_timeline (&self->position);
    if (timeline <= most_of (counters->timeline, self->founded))
        counters->lost = most_of (counters->lost, timeline);
    if (position_timeline (&self->position) != before)
        end_stint (self);
    self->is_due = true;
}

void participant_train (participant_t *self, uint64_t timeline, int64_t now_ns)
{
    stint_t *stint = &self->stint;
    const bool trains = timeline && timeline == position_timeline (&self->position);
    if (trains == stint->trains)
        return;
    /*  No later round will come for a late push, so the base is all that there will be. */
    if (!trains && participant_status (self).is_merged && self->position.counters.passes &&
        !position_is_open (&self->position))
        position_save (&self->position, &stint->restore.ready);
    stint->trains = trains;
    stint->ended_at = !trains && self->position.counters.closing ? stint->progress : 0;
    stint->is_working = stint->is_leader = false;
    stint->credit = stint->wants_round = stint->lates = 0;
    stint->holdings.queued.count = stint->holdings.issued.count = 0;
    stint->holdings.unmerged.count = 0;
    stint->lap = (lap_t){0};
    if (trains) {
        self->timing.active_ns = now_ns;
        timing_begin_step (&self->timing, now_ns);
    } else {
        stint->base_round = self->position.counters.opened;
    }
    sends_init (&stint->sends, trains ? self->fragments : 0, stint->base_round, self->batches);
    if (position_is_between_passes (&self->position)) /* it may have read its base during that cycle */
        sends_rewind (&stint->sends, self->position.counters.closing);
    self->is_due = true;
}

void participant_set_width (participant_t *self, uint64_t width)
{
    self->width = width;
}

void participant_set_step (participant_t *self, uint64_t batches)
{
    self->step_batches = batches;
}

void participant_propose (participant_t *self, const merge_pace_t *pace)
{
    self->is_due |= !record_equal (&merge_pace_record, pace, &self->proposal);
    self->proposal = *pace;
}

void participant_propose_roles (participant_t *self, const link_class_t *own, uint64_t prompt_rate,
                                uint64_t late_rate)
{
    self->is_due |= !self->knows_roles || (prompt_rate && !self->prompt_rate);
    self->knows_roles = true;
    self->own_class = *own;
    self->prompt_rate = prompt_rate;
    self->late_rate = late_rate;
}

void participant_touch (participant_t *self, int64_t now_ns)
{
    self->timing.active_ns = now_ns;
    self->is_due |= self->seems_stalled;
    self->seems_stalled = false;
}

/*  ---- passes and leases ---------------------------------------------------------------------- */

static merge_pace_t current_pace (const participant_t *self)
{
    const merge_pace_t *agreed = &self->position.counters.pace;
    merge_pace_t pace = agreed->every ? *agreed : (merge_pace_t){.learning_rate = 1};
    if (self->proposal.every && (self->stint.is_leader || !agreed->every))
        pace = self->proposal;
    pace.waits &= self->stint.role == RANK_PROMPT;
    return pace;
}

/*  Returns the batches of a cycle, if this rank is the fastest. */
static uint64_t cycle_batches (const participant_t *self)
{
    return current_pace (self).every * self->width;
}

static bool takes_leases (const participant_t *self)
{
    const stint_t *stint = &self->stint;
    return stint->trains && position_has_leases (&self->position) &&
           stint->pass.begun == self->position.opening.begun && stint->ends < stint->pass.begun &&
           !stint->left_at;
}

static bool is_between_passes (const participant_t *self)
{
    return position_is_between_passes (&self->position) &&
           self->stint.pass.begun <= self->position.counters.passes;
}

/*  A step may have begun before the end of a stream. A program that makes more trains on without a pass. */
static bool keeps_seal (const participant_t *self)
{
    const uint64_t steps_max = self->position.opening.batches ? 0 : 1;
    return self->stint.stray_steps <= steps_max && !PLANTED (ROUND_AFTER_SEAL);
}

/*  Returns whether the rank needs no other rounds than those of the closing cycle. */
static bool rests (const participant_t *self)
{
    return is_between_passes (self) && keeps_seal (self);
}

/*  Returns whether no round follows. A push is late then: it gets the final result, and counts in the next pass. */
static bool is_sealed (const participant_t *self)
{
    return position_is_sealed (&self->position) && keeps_seal (self);
}

static bool is_idle (const holdings_t *holdings)
{
    return !holdings->queued.count && !holdings->issued.count;
}

/*  Returns how many rounds have opened since the oldest one that the base has. */
static uint64_t count_behind (const participant_t *self)
{
    const uint64_t opened = self->position.counters.opened;
    return opened - least_of (opened, sends_lowest_ended (&self->stint.sends).round);
}

/*  Returns whether the shards would reject what the rank trains now. */
static bool is_stale (const participant_t *self)
{
    return count_behind (self) > MERGE_AGE_MAX * self->fragments && !PLANTED (TRAIN_ON_STALE_BASE);
}

static bool wants_lease (const participant_t *self)
{
    const holdings_t *holdings = &self->stint.holdings;
    const uint64_t step = most_of (self->width, self->step_batches);
    const uint64_t ahead_ns = QUEUE_NS_MIN + timing_request_ns (&self->timing);
    const uint64_t ahead = self->timing.steps.unit_ns ? ahead_ns / self->timing.steps.unit_ns : 0;
    return self->stint.trains && self->stint.pass.batches && !self->stint.left_at &&
           self->stint.pass.begun > most_of (self->position.counters.passes, self->stint.ends) &&
           holdings->unmerged.count < UNMERGED_MAX && !is_stale (self) &&
           intervals_size (&holdings->queued) <
               most_of (most_of (QUEUE_BATCHES_MIN, 2 * step), ahead);
}

static participant_lease_t wait_for_lease (participant_t *self, int64_t now_ns)
{
    if (!self->stint.holdings.issued.count) {
        self->timing.lacks_lease = true;
        timing_begin_wait (&self->timing, now_ns);
    }
    return (participant_lease_t){0};
}

void participant_begin_pass (participant_t *self, const pass_opening_t *pass, int64_t now_ns)
{
    stint_t *stint = &self->stint;
    participant_touch (self, now_ns);
    if (!position_timeline (&self->position) || pass->begun <= self->position.counters.passes ||
        pass->begun < stint->pass.begun)
        return;
    position_copy_opening (&stint->pass, pass);
    stint->holdings.issued.count = stint->holdings.queued.count = 0;
    stint->is_working = self->is_due = true;
    stint->stray_steps = stint->left_at = 0;
    if (pass->batches) { /* what the program does between two passes is no step */
        timing_begin_step (&self->timing, now_ns);
        wait_for_lease (self, now_ns);
    }
    self->sends_position |=
        pass->note.size > SMALL_NOTE && pass->begun > self->position.opening.begun;
    check_fit (self);
}

void participant_end_pass (participant_t *self, uint64_t number, int64_t now_ns)
{
    participant_touch (self, now_ns);
    if (self->stint.trains &&
        number >= most_of (self->position.counters.passes, self->stint.ends)) {
        self->stint.ends = number + 1;
        self->is_due = true;
    }
}

void participant_leave_pass (participant_t *self, uint64_t number, uint64_t batches, int64_t now_ns)
{
    stint_t *stint = &self->stint;
    participant_touch (self, now_ns);
    if (stint->pass.begun != number + 1 || stint->left_at)
        return;
    stint->left_at = batches + 1;
    stint->left_ns = (uint64_t)now_ns;
    stint->holdings.queued.count = stint->holdings.issued.count = 0;
    wait_for_lease (self, now_ns);
    self->is_due = true;
}

participant_lease_t participant_next_lease (participant_t *self, int64_t now_ns)
{
    holdings_t *holdings = &self->stint.holdings;
    participant_touch (self, now_ns);
    if (!takes_leases (self))
        return wait_for_lease (self, now_ns);
    self->stint.is_working = true;
    if (!holdings->queued.count || holdings->issued.count >= ISSUED_MAX || is_stale (self))
        return wait_for_lease (self, now_ns);
    if (self->timing.lacks_lease)
        timing_end_wait (&self->timing, now_ns);
    self->timing.lacks_lease = false;
    if (!holdings->issued.count && PLANTED (STEP_BEGINS_AT_LEASE))
        timing_begin_step (&self->timing, now_ns);
    const bool wanted = wants_lease (self);
    /*  The first samples may be far too short. */
    const uint64_t size = self->timing.steps.count > 2 ? PIECE_NS / self->timing.steps.unit_ns : 1;
    const interval_t range = holdings_issue (holdings, most_of (1, size));
    const uint64_t start = range.start & COORDINATION_BATCHES_MAX;
    self->is_due |= wants_lease (self) != wanted;
    return (participant_lease_t){self->position.counters.passes,
                                 range.start >> COORDINATION_PASS_SHIFT, start,
                                 start + range.stop - range.start};
}

static issued_t *find_issued (const participant_t *self, const participant_lease_t *lease)
{
    if (!lease || lease->number != self->position.counters.passes)
        return NULL;
    return holdings_find_issued (&self->stint.holdings,
                                 (interval_t){position_place (lease->origin, lease->start),
                                              position_place (lease->origin, lease->stop)});
}

int participant_trained (participant_t *self, const participant_lease_t *lease, uint64_t batches,
                         int64_t now_ns, nexus_error_t *error)
{
    stint_t *stint = &self->stint;
    issued_t *issued = find_issued (self, lease);
    const uint64_t most = issued ? issued->range.stop - issued->next : UINT32_MAX;
    if (batches > most)
        return nexus_error_set (error, NEXUS_INVALID,
                                "%" PRIu64
                                " batches are reported as trained: expected at most %" PRIu64,
                                batches, most);
    participant_touch (self, now_ns);
    if (issued && !batches && self->step_batches) {
        holdings_train_part (&stint->holdings, stint->sends.serial);
        timing_cancel_wait (&self->timing);
    }
    if (!stint->trains || !batches)
        return 0;
    timing_end_step (&self->timing, batches, now_ns);
    self->is_due |= self->timing.steps.count - 1 < 2; /* the first times */
    if (!lease && stint->role == RANK_IDLE) /* no rank would repeat them, so they are no progress */
        return 0;
    self->batches += batches;
    const uint64_t every = cycle_batches (self);
    /*  Rounds that could not open in time are not made up for. */
    stint->credit = least_of (stint->credit, every ? every - 1 : 0) + batches * self->fragments;
    stint->stray_steps += !lease && is_between_passes (self);
    stint->is_working |= issued || (!lease && !rests (self));
    if (issued) {
        const interval_t range =
            holdings_train (&stint->holdings, issued, batches, stint->sends.serial);
        if (lease->origin == lease->number)
            self->fresh +=
                batches - intervals_size_within (&self->position.trained, range.start, range.stop);
        self->is_due |= is_idle (&stint->holdings);
    } else if (!lease) {
        self->streamed += batches;
        self->fresh += batches;
    }
    return 0;
}

/*  ---- rounds --------------------------------------------------------------------------------- */

static duties_t find_duties (const participant_t *self)
{
    const group_counters_t *counters = &self->position.counters;
    /*  Each answer would be the whole model, and take the aggregators' links from the other ranks. */
    const bool is_left_behind =
        self->stint.role == RANK_IDLE && count_behind (self) > KEPT_CHANGES_MAX * self->fragments;
    return (duties_t){.opened = counters->opened,
                      .closing = counters->closing,
                      .required = self->stint.is_working && !is_left_behind
                                      ? counters->opened
                                      : most_of (counters->closing, self->stint.wants_round),
                      .batches = self->batches};
}

static bool has_unmerged (const participant_t *self)
{
    return count_unmerged (self) > 0;
}

/*  A late push changes the parameters in the next round. After the last pass there would be none. */
static bool is_late_at_end (const participant_t *self)
{
    return self->stint.lates && position_is_between_passes (&self->position);
}

/*  Returns whether the closing cycle may be repeated for a late rank, which may be this one. */
static bool awaits_closing (const participant_t *self)
{
    if (!self->stint.trains || !position_is_between_passes (&self->position) || is_sealed (self))
        return false;
    return is_late_at_end (self) || self->stint.closed < self->position.counters.closing;
}

/*  Returns whether a repeated closing cycle would get the weight of this rank again. */
static bool repeats_weight (const participant_t *self)
{
    bool has_weight = false;
    for (size_t i = 0; i < self->fragments; i++) {
        const fragment_sends_t *fragment = &self->stint.sends.fragments[i];
        has_weight |=
            fragment->closing_weight && fragment->passes == self->position.counters.passes;
    }
    return has_weight && awaits_closing (self);
}

static bool contributes (const participant_t *self)
{
    return self->stint.is_working || has_unmerged (self) || is_late_at_end (self) ||
           repeats_weight (self);
}

/*  Any other rank limits the rounds by the age of its base, so that its work counts. */
static bool needs_lap (const participant_t *self)
{
    return is_stale (self) || !contributes (self);
}

bool participant_catches_up (const participant_t *self)
{
    return self->stint.trains && self->stint.lap.rounds && needs_lap (self);
}

/*  Call it before a send. */
static void begin_lap (participant_t *self, int64_t now_ns)
{
    stint_t *stint = &self->stint;
    const uint64_t behind = count_behind (self);
    if (!needs_lap (self))
        stint->lap = (lap_t){0};
    else if (!stint->lap.rounds && behind > ROUNDS_LAG_CYCLES * self->fragments)
        lap_begin (&stint->lap, &self->position.counters, behind, stint->sends.serial, now_ns);
}

/*  Call it after the end of a send. */
static void advance_lap (participant_t *self, int64_t now_ns)
{
    stint_t *stint = &self->stint;
    const duties_t duties = find_duties (self);
    if (!stint->lap.rounds)
        return;
    lap_advance (&stint->lap, lap_count_merged (&stint->lap, &stint->sends), now_ns);
    if (stint->lap.share >= 1 || !(stint->sends.flying || sends_owes (&stint->sends, &duties)))
        stint->lap = (lap_t){0};
}

static void want_cycle (participant_t *self)
{
    self->stint.requested = find_merged_work (self);
    self->stint.wants_round =
        least_of (self->position.counters.opened + self->fragments, COORDINATION_COUNT_MAX);
    self->is_due = true;
}

static bool owes_closing (const participant_t *self)
{
    const uint64_t completed = sends_lowest_ended (&self->stint.sends).round;
    return position_is_between_passes (&self->position) &&
           completed + self->fragments <= self->position.counters.closing;
}

void participant_request_cycle (participant_t *self, int64_t now_ns)
{
    participant_touch (self, now_ns);
    self->stint.is_working = false;
    const bool closing_serves = owes_closing (self) || rests (self) ||
                                self->stint.ends > self->position.counters.passes;
    if (self->stint.trains && !closing_serves)
        want_cycle (self);
}

/*  For a rank that owes no round: its own sends on their way are then the open rounds. */
static bool may_open_round (participant_t *self)
{
    stint_t *stint = &self->stint;
    const uint64_t every = cycle_batches (self), next = self->position.counters.opened + 1;
    /*  After its last lease, the next round should belong to the closing cycle. */
    const bool may_be_at_end = stint->pass.batches && is_idle (&stint->holdings);
    return stint->is_working && stint->role == RANK_PROMPT && !may_be_at_end && every &&
           stint->credit >= every &&
           next <= least_of (stint->round_limit, COORDINATION_COUNT_MAX) &&
           stint->sends.flying < OPEN_ROUNDS_MAX &&
           !sends_is_flying (sends_of_round (&stint->sends, next));
}

static void open_rounds (participant_t *self)
{
    stint_t *stint = &self->stint;
    if (is_sealed (self) && rests (self)) {
        if (has_unmerged (self) && !stint->sends.flying)
            sends_rewind (&stint->sends, self->position.counters.closing);
    } else if (may_open_round (self)) {
        self->position.counters.opened++;
        self->is_due = true;
    } else if ((!stint->is_working || stint->holdings.unmerged.count >= UNMERGED_MAX) &&
               has_unmerged (self) && !stint->sends.flying &&
               stint->wants_round <= self->position.counters.opened &&
               stint->ends <= self->position.counters.passes) {
        want_cycle (self); /* no other round would merge these batches */
    }
}

static bool is_closing (const participant_t *self, uint64_t round)
{
    return round <= self->position.counters.closing;
}

participant_round_t participant_next_round (participant_t *self, int64_t now_ns)
{
    stint_t *stint = &self->stint;
    duties_t duties = find_duties (self);
    participant_touch (self, now_ns);
    timing_begin_wait (&self->timing, now_ns);
    if (stint->trains && !sends_owes (&stint->sends, &duties)) {
        open_rounds (self);
        duties = find_duties (self);
    }
    const uint64_t round = sends_choose (&stint->sends, &duties);
    if (!round)
        return (participant_round_t){0};
    const uint64_t fragment = (round - 1) % self->fragments;
    return (participant_round_t){.number = round,
                                 .fragment = fragment,
                                 .pace = current_pace (self),
                                 .grace_ns = stint->grace_ns[is_closing (self, round)],
                                 .expected = &stint->expected[is_closing (self, round)],
                                 .is_closing =
                                     stint->sends.fragments[fragment].begun.round <
                                     sends_last_round (&stint->sends, fragment, duties.closing)};
}

/*  In a repeated closing cycle, the ranks that were in time push no difference, but their weight again.
    Otherwise the late push would count as if it were the mean of all. */
static uint64_t weigh (const participant_t *self, fragment_sends_t *fragment)
{
    const uint64_t passes = self->position.counters.passes;
    const bool closes = is_closing (self, fragment->begun.round);
    uint64_t weight = self->batches - fragment->ended.batches;
    if (!weight && closes && fragment->passes == passes && !is_sealed (self))
        weight = fragment->closing_weight;
    fragment->closing_weight = closes ? weight : 0;
    fragment->passes = passes;
    return weight;
}

uint64_t participant_send (participant_t *self, uint64_t round, int64_t now_ns)
{
    stint_t *stint = &self->stint;
    const merge_pace_t pace = current_pace (self);
    participant_touch (self, now_ns);
    if (!stint->trains || !round || round > self->position.counters.opened)
        return 0;
    fragment_sends_t *fragment = sends_of_round (&stint->sends, round);
    if (sends_is_flying (fragment) || round <= fragment->begun.round)
        return 0;
    begin_lap (self, now_ns);
    fragment->begun = (send_t){round, ++stint->sends.serial, self->batches};
    fragment->begun_ns = now_ns;
    fragment->waits = pace.waits;
    stint->sends.flying++;
    stint->credit -= least_of (stint->credit, cycle_batches (self));
    return weigh (self, fragment);
}

void participant_sent (participant_t *self, uint64_t round, bool is_accepted, bool is_late,
                       int64_t waited_ns, int64_t now_ns)
{
    stint_t *stint = &self->stint;
    participant_touch (self, now_ns);
    fragment_sends_t *fragment =
        stint->trains && round ? sends_of_round (&stint->sends, round) : NULL;
    if (!fragment || !sends_is_flying (fragment) || fragment->begun.round != round)
        return;
    const uint64_t bit = UINT64_C (1) << (round - 1) % self->fragments;
    const bool has_weight =
        fragment->begun.batches > fragment->ended.batches || fragment->closing_weight;
    if (!is_late)
        stint->lates &= ~bit;
    else if (is_accepted && has_weight)
        stint->lates |= bit;
    if (stint->lates & bit)
        self->position.counters.late = self->position.counters.opened;
    if (is_late || !is_accepted)
        fragment->closing_weight = 0;
    timing_end_merge (&self->timing, fragment, waited_ns, now_ns);
    if (is_accepted)
        restore_point_cover (&stint->restore, &fragment->begun, self->fragments, is_late);
    else if (!PLANTED (REJECTED_IS_MERGED))
        holdings_reject (&stint->holdings, fragment->ended.serial, fragment->begun.serial);
    const uint64_t unmerged = count_unmerged (self);
    fragment->ended = fragment->begun;
    stint->late_batches = is_late_at_end (self) ? stint->late_batches + unmerged - count_unmerged (self) : 0;
    stint->sends.flying--;
    if (!is_late_at_end (self))
        holdings_merge (&stint->holdings,
                        PLANTED (ONE_FRAGMENT_MERGES) ? fragment->ended.serial
                                                      : sends_lowest_ended (&stint->sends).serial,
                        &self->position.done);
    advance_lap (self, now_ns);
    self->is_due = true;
}

/*  ---- the status ----------------------------------------------------------------------------- */

static const char *explain_wait (const participant_t *self)
{
    if (!self->answered_sequence || self->is_unanswered)
        return "the coordinator, beside the first aggregator, does not answer";
    if (self->stint.role == RANK_IDLE && position_has_leases (&self->position))
        return "the link of this rank is too slow, so the other ranks train all batches";
    return participant_catches_up (self) ? "this rank gets the changes that it has missed"
                                         : self->waits_for;
}

participant_status_t participant_status (participant_t *self)
{
    stint_t *stint = &self->stint;
    const group_counters_t *counters = &self->position.counters;
    const duties_t duties = find_duties (self);
    participant_status_t status = {
        .timeline = position_timeline (&self->position),
        .seed = self->seed,
        .is_answered = self->answered_sequence,
        .is_founder = self->is_founder,
        .is_merged = !has_unmerged (self) && !stint->sends.flying && !awaits_closing (self) &&
                     !sends_owes (&stint->sends, &duties) && stint->wants_round <= counters->opened &&
                     (!stint->trains || stint->ends <= counters->passes),
        .waits_for = explain_wait (self)};
    if (!status.timeline)
        return status;
    stint->progress = most_of (stint->progress, estimate_progress (self));
    status.seed = counters->seed;
    status.cycle = counters->opened / counters->fragments;
    /*  A large note comes later than the counters. With the former note, the program would offer
        the next pass, and so undo the end of its stream. */
    if (stint->awaited_note <= self->position.opening.begun)
        stint->shown_passes = counters->passes;
    status.passes = stint->shown_passes;
    status.begun = self->position.opening.begun;
    status.progress = stint->progress;
    status.base_progress = update_base_progress (self);
    if (position_is_open (&self->position))
        status.pass_progress = stint->progress - least_of (stint->progress, counters->before);
    status.repeated =
        counters->batches - least_of (counters->batches, position_progress (&self->position));
    status.dropped = is_sealed (self) ? position_count_unmerged (&self->position) : stint->dropped;
    status.ranks = stint->ranks;
    status.is_leader = stint->is_leader;
    return status;
}

/*  Without leases, a rank may train on after rank 0 has ended. Its checkpoints would replace the final model. */
record_bytes_t participant_state (const participant_t *self)
{
    const stint_t *stint = &self->stint;
    const bool is_past_end = self->rank && !self->position.opening.batches && stint->rank_0_ended_at &&
                             stint->progress > stint->rank_0_ended_at;
    return (record_bytes_t){stint->restore.ready.data, is_past_end ? 0 : stint->restore.ready.size};
}

/*  ---- reports -------------------------------------------------------------------------------- */

int64_t participant_period_ns (const participant_t *self)
{
    return (int64_t)most_of (PERIOD_NS_MIN, MS_NS (self->running));
}

void participant_set_transfer (participant_t *self, const model_transfer_t *transfer,
                               bool has_open_call, int64_t now_ns)
{
    stint_t *stint = &self->stint;
    const uint64_t total = transfer->bytes_total;
    self->transfer = *transfer;
    if (has_open_call) /* a program that waits for bytes is not stalled */
        participant_touch (self, now_ns);
    if (stint->trains)
        return;
    if (!total || !position_timeline (&self->position)) {
        stint->lap = (lap_t){0};
        return;
    }
    if (!stint->lap.rounds)
        lap_begin (&stint->lap, &self->position.counters, UINT64_MAX, 0, now_ns);
    lap_advance (&stint->lap, (double)least_of (transfer->bytes_done, total) / (double)total,
                 now_ns);
}

static uint64_t find_round_limit (const participant_t *self, int64_t now_ns)
{
    const lap_t *lap = &self->stint.lap;
    const bool limits =
        self->stint.trains ? participant_catches_up (self) : !lap_is_stuck (lap, now_ns);
    return limits && !self->failure.code && !PLANTED (GROUP_OUTRUNS_RANK)
               ? lap_limit (lap, self->position.counters.fragments)
               : 0;
}

static rank_state_t describe (const participant_t *self, int64_t now_ns)
{
    const stint_t *stint = &self->stint;
    const bool is_in_step =
        (stint->holdings.issued.count || (stint->is_working && !stint->pass.batches)) &&
        !(stint->sends.flying && current_pace (self).waits);
    const uint64_t overrun_ns = is_in_step ? timing_overrun_ns (&self->timing, now_ns) : 0;
    const uint64_t patience_ns = timing_patience_ns (&self->timing, now_ns);
    const uint64_t silence_ns =
        (uint64_t)participant_period_ns (self) + PERIOD_NS_MIN + timing_silence_ns (&self->timing);
    link_class_t own_class = self->own_class;
    own_class.rate = least_of (self->link_rate, COORDINATION_COUNT_MAX);
    return (rank_state_t){.trains = stint->trains && !self->failure.code,
                          .contributes = contributes (self),
                          .has_left = self->has_left,
                          .wants_lease = wants_lease (self),
                          .founding = self->founding.counters.timeline,
                          .begun = stint->pass.begun,
                          .ends = stint->ends,
                          .wants_round = stint->wants_round,
                          .completed = sends_lowest_ended (&stint->sends).round,
                          .batches = least_of (self->batches, COORDINATION_COUNT_MAX),
                          .streamed = least_of (self->streamed, COORDINATION_COUNT_MAX),
                          .fresh = least_of (self->fresh, COORDINATION_COUNT_MAX),
                          .patience_ns = patience_ns ? patience_ns + silence_ns : 0,
                          .batch_ns = most_of (self->timing.steps.unit_ns, overrun_ns),
                          .step_ns = most_of (self->timing.steps.mean_ns, overrun_ns),
                          .delivery_ns = self->timing.deliveries.mean_ns,
                          .trip_ns = self->timing.trips.mean_ns,
                          .proposal = self->proposal,
                          .is_late = is_late_at_end (self),
                          .round_limit = find_round_limit (self, now_ns),
                          .transfer = self->transfer,
                          .keeps_seal = keeps_seal (self),
                          .unmerged = least_of (count_unmerged (self) + stint->late_batches,
                                                COORDINATION_COUNT_MAX),
                          .ended_at = least_of (stint->ended_at, COORDINATION_COUNT_MAX),
                          .knows_roles = self->knows_roles,
                          .own_class = own_class,
                          .prompt_rate = self->prompt_rate,
                          .late_rate = self->late_rate,
                          .left_at = stint->left_at,
                          .rate = self->rate};
}

static record_ints_t encode_and_clear (intervals_t *places, arena_t *arena)
{
    const record_ints_t pairs = intervals_encode (places, COORDINATION_RANK_RANGES_MAX, arena);
    array_free (places);
    return pairs;
}

rank_report_t participant_report (participant_t *self, int64_t now_ns, arena_t *arena)
{
    stint_t *stint = &self->stint;
    intervals_t places = {0};
    const uint64_t sequence = self->sequence = most_of (self->sequence + 1, (uint64_t)now_ns);
    /*  The second coordinator gets no directives, so it learns the sets from time to time. */
    const bool with_sets = self->sends_position ||
                           (self->has_new_sets && sequence - self->sets_sequence >= SETS_PERIOD_NS);
    rank_report_t report = {
        .rank = self->rank,
        .sequence = sequence,
        .directive = self->directive,
        .state = describe (self, now_ns),
        .position = position_encode (&self->position, with_sets, self->sends_position, arena)};
    if (stint->pass.begun > self->position.opening.begun && !self->failure.code &&
        (self->sends_position || stint->pass.note.size <= SMALL_NOTE)) {
        report.offer = stint->pass;
        report.offer.has_note = true;
    }
    holdings_list_leased (&stint->holdings, &places);
    report.leased = encode_and_clear (&places, arena);
    holdings_list_unmerged (&stint->holdings, &places);
    report.unmerged = encode_and_clear (&places, arena);
    holdings_tell (&stint->holdings, sequence, &places);
    report.merged = encode_and_clear (&places, arena);
    self->sets_sequence = with_sets ? sequence : self->sets_sequence;
    self->position_sequence = self->sends_position ? sequence : self->position_sequence;
    self->has_new_sets &= !with_sets;
    self->seems_stalled = !report.state.patience_ns;
    if (self->seems_stalled) /* the group goes on, so the next send begins another lap */
        stint->lap = (lap_t){0};
    self->is_unanswered =
        sequence - self->answered_sequence > UNANSWERED_NS + 3 * self->timing.trips.high_ns;
    self->is_due = self->sends_position = false;
    return report;
}

/*  ---- directives ----------------------------------------------------------------------------- */

static void take_position (participant_t *self, const group_position_t *other)
{
    stint_t *stint = &self->stint;
    position_t *position = &self->position;
    const group_counters_t before = position->counters;
    const uint64_t timeline = position_timeline (position);
    const bool had_leases = position_has_leases (position);
    position_join (position, other);
    self->has_new_sets |= other->has_sets;
    if (position_timeline (position) != timeline) {
        end_stint (self);
        return;
    }
    const bool closes = position->counters.closing > before.closing;
    if (position->counters.passes > before.passes) {
        stint->holdings.queued.count = stint->holdings.issued.count = 0;
        stint->stray_steps = 0;
        self->counted = had_leases ? self->fresh : self->counted;
    }
    if (stint->pass.begun <= position->counters.passes && (closes || stint->pass.batches))
        stint->is_working = false;
    /*  It has sent a round of the closing cycle as an ordinary one, so others may be late in it. */
    for (uint64_t i = 0; closes && i < stint->sends.count; i++)
        if (stint->sends.fragments[i].begun.round + self->fragments > position->counters.closing &&
            stint->sends.fragments[i].begun.round)
            want_cycle (self);
    if (rests (self) && (is_sealed (self) || !self->batches))
        stint->wants_round = 0;
}

/*  A coordinator that takes over has not counted the last batches of a stream. The program has seen them,
    and may have ended its loop, so they go into the position. */
static void restore_progress (participant_t *self)
{
    group_counters_t *counters = &self->position.counters;
    const uint64_t estimate = estimate_progress (self);
    if (self->position.opening.batches || estimate >= self->stint.progress)
        return;
    uint64_t *counter = position_is_open (&self->position) ? &counters->pass_progress : &counters->before;
    *counter = least_of (*counter + self->stint.progress - estimate, COORDINATION_COUNT_MAX);
    self->is_due = true;
}

/*  Takes what a directive says about the rank's timeline. */
static void take_orders (participant_t *self, const rank_directive_t *directive)
{
    stint_t *stint = &self->stint;
    const round_plan_t *plans[] = {&directive->plan, &directive->closing_plan};
    const uint64_t queued = intervals_size (&stint->holdings.queued);
    for (size_t i = 0; i < 2; i++) {
        intervals_decode (&stint->expected[i], &plans[i]->expected);
        intervals_remove (&stint->expected[i], self->world, UINT64_MAX);
        stint->grace_ns[i] = plans[i]->grace_ns;
    }
    self->position.counters.pace = directive->position.counters.pace;
    self->changes += directive->round_limit > stint->round_limit &&
                     stint->round_limit <= self->position.counters.opened;
    stint->round_limit = directive->round_limit;
    stint->is_leader = directive->is_leader && stint->trains;
    stint->ranks = directive->ranks;
    self->changes += stint->role != (rank_role_t)directive->role;
    stint->role = (rank_role_t)directive->role;
    stint->classes.count = least_of (directive->classes.count, COORDINATION_CLASSES_MAX);
    for (size_t i = 0; i < stint->classes.count; i++)
        stint->classes.items[i] = directive->classes.items[i];
    stint->rank_0_ended_at = directive->ended_at;
    stint->rank_0_rate = directive->rate;
    stint->share = directive->share;
    /*  A coordinator of release 0.6.0 would wait for ever. */
    if (stint->left_at && !directive->knows_left_at &&
        (stint->left_at <= stint->pass.batches || stint->ranks == 1 ||
         self->sequence > stint->left_ns + LEFT_NS_MAX))
        stint->ends = most_of (stint->ends, stint->pass.begun);
    stint->awaited_note = directive->position.opening.batches ? 0 : directive->position.opening.begun;
    if (directive->is_closed)
        stint->closed = most_of (stint->closed, directive->position.counters.closing);
    holdings_confirm (&stint->holdings, directive->sequence);
    if (directive->position.counters.passes != self->position.counters.passes)
        return;
    stint->dropped = directive->dropped;
    self->counted = most_of (self->counted, least_of (directive->fresh, self->fresh));
    restore_progress (self);
    stint->others_unmerged = directive->unmerged;
    if (directive->position.has_sets)
        restore_point_offer (&stint->restore, &self->position, &stint->sends);
    if (takes_leases (self))
        holdings_set_queue (&stint->holdings, &directive->leased, &self->position.done);
    if (intervals_size (&stint->holdings.queued) != queued) {
        self->is_due = true;
        self->changes++;
    }
}

static bool is_same_status (const participant_status_t *a, const participant_status_t *b)
{
    return a->passes == b->passes && a->begun == b->begun && a->progress == b->progress &&
           a->dropped == b->dropped && a->ranks == b->ranks && a->is_answered == b->is_answered &&
           a->is_founder == b->is_founder && a->is_leader == b->is_leader &&
           a->is_merged == b->is_merged;
}

void participant_receive (participant_t *self, const rank_directive_t *directive, int64_t now_ns)
{
    const char *waits_for = directive->waits_for ? directive->waits_for : "";
    if (directive->sequence > self->sequence || !position_is_valid (&directive->position) ||
        !intervals_are_valid (&directive->leased) ||
        !intervals_are_valid (&directive->plan.expected) ||
        !intervals_are_valid (&directive->closing_plan.expected))
        return;
    if (directive->wants_position && directive->sequence >= self->position_sequence)
        self->sends_position = self->is_due = true;
    const bool is_overtaken = self->directive - directive->serial < 1000; /* or a duplicate */
    if (!directive->decides || is_overtaken || directive->sequence < self->answered_sequence)
        return;
    const participant_status_t before = participant_status (self);
    const uint64_t opened = self->position.counters.opened;
    if (directive->sequence > self->answered_sequence)
        timing_add_trip (&self->timing, now_ns - (int64_t)directive->sequence);
    self->answered_sequence = directive->sequence;
    self->is_unanswered = false;
    self->directive = directive->serial;
    self->founded = most_of (self->founded, directive->founded);
    take_position (self, &directive->position);
    const uint64_t timeline = position_timeline (&self->position);
    if (timeline && directive->position.counters.timeline == timeline)
        take_orders (self, directive);
    self->is_founder = directive->is_founder && !timeline;
    check_fit (self);
    const participant_status_t after = participant_status (self);
    self->changes += !is_same_status (&before, &after) ||
                     opened != self->position.counters.opened ||
                     strcmp (self->waits_for, waits_for) != 0 || self->failure.code;
    snprintf (self->waits_for, sizeof (self->waits_for), "%s", waits_for);
}
