/*  elastic - nexus_elastic.h: checks the arguments of a call, and makes it on the rank's participant */
#include "group_private.h"

#include "runtime/clock.h"

#include <inttypes.h>
#include <stdatomic.h>

/*  nexus_leave must wait for a call, so a long wait consists of short ones. */
enum { SLICE_MS = 100 };

struct nexus_elastic {
    nexus_group_t *group;
    uint64_t session; /* of the group */
    int expected[];   /* room for all ranks */
};

/*  Ends a call, and wakes the actor if a report is due. Returns rc. */
static int unlock (nexus_group_t *group, int rc)
{
    const bool wakes = participant_shared_must_wake (group->participant);
    pthread_mutex_unlock (&group->participant->lock);
    if (wakes)
        group_tell (group, COORDINATION_PARTICIPANT, &participant_wake_record,
                    &(participant_wake_t){0});
    group_exit ();
    return rc;
}

static participant_t *lock_group (nexus_group_t *group, uint64_t session, nexus_error_t *error)
{
    if (group_enter (session, error) < 0)
        return NULL;
    pthread_mutex_lock (&group->participant->lock);
    return &group->participant->participant;
}

/*  Begins a call. Returns NULL with an error if the rank cannot take part. */
static participant_t *lock (nexus_elastic_t *self, nexus_error_t *error)
{
    if (!self) {
        nexus_error_set (error, NEXUS_INVALID, "elastic is NULL: call nexus_elastic_new first");
        return NULL;
    }
    participant_t *participant = lock_group (self->group, self->session, error);
    if (!participant || !participant->failure.code)
        return participant;
    if (error)
        *error = participant->failure;
    unlock (self->group, -1);
    return NULL;
}

static int check_pointer (const char *name, const void *pointer, nexus_error_t *error)
{
    return pointer ? 0 : nexus_error_set (error, NEXUS_INVALID, "%s is NULL", name);
}

static int check_number (const char *name, uint64_t value, uint64_t min, uint64_t max,
                         nexus_error_t *error)
{
    if (value >= min && value <= max)
        return 0;
    return nexus_error_set (error, NEXUS_INVALID,
                            "%s: expected a number from %" PRIu64 " to %" PRIu64 ", found %" PRId64,
                            name, min, max, (int64_t)value);
}

static int copy_out (const void *bytes, size_t count, void *data, size_t size, size_t *ret_size,
                     nexus_error_t *error)
{
    if (check_pointer ("ret_size", ret_size, error) < 0 ||
        (size && check_pointer ("data", data, error) < 0))
        return -1;
    if (size && count)
        memcpy (data, bytes, least_of (size, count));
    *ret_size = count;
    return 0;
}

nexus_elastic_t *nexus_elastic_new (nexus_group_t *group, uint64_t model, uint64_t seed,
                                    int fragments, nexus_error_t *error)
{
    if (group_check (group, error) < 0 ||
        check_number ("fragments", (uint64_t)fragments, 1, COORDINATION_FRAGMENTS_MAX, error) < 0)
        return NULL;
    if (!nexus_min_ranks (group)) {
        nexus_error_set (
            error, NEXUS_INVALID,
            "job %s is not elastic: submit it with --ranks MIN:MAX, or set gang.elastic",
            nexus_job (group));
        return NULL;
    }
    if (!atomic_load (&group->shared.has_aggregators)) { /* the coordinator runs beside them */
        nexus_error_set (error, NEXUS_INVALID, CONTRIBUTOR_NEEDS_AGGREGATORS, nexus_job (group));
        return NULL;
    }
    participant_t *participant = lock_group (group, group->session, error);
    nexus_elastic_t *self = NULL;
    if (!participant)
        return NULL;
    if (participant->is_open) {
        nexus_error_set (
            error, NEXUS_EXISTS,
            "this rank takes part in the elastic training already: it can train one model");
    } else {
        participant_open (participant, model, seed, (uint64_t)fragments);
        self = memory_new (sizeof (*self) + participant->world * sizeof (int));
        self->group = group;
        self->session = group->session;
    }
    unlock (group, 0);
    return self;
}

void nexus_elastic_destroy (nexus_elastic_t **elastic_p)
{
    nexus_elastic_t *self = elastic_p ? *elastic_p : NULL;
    if (!self)
        return;
    *elastic_p = NULL;
    participant_t *participant = lock_group (self->group, self->session, NULL);
    if (participant) {
        participant_close (participant);
        unlock (self->group, 0);
    }
    free (self);
}

int nexus_elastic_status (nexus_elastic_t *elastic, nexus_elastic_status_t *ret_status,
                          nexus_error_t *error)
{
    participant_t *participant =
        check_pointer ("ret_status", ret_status, error) < 0 ? NULL : lock (elastic, error);
    if (!participant)
        return -1;
    const participant_status_t status = participant_status (participant);
    *ret_status = (nexus_elastic_status_t){.changes = participant->changes,
                                           .timeline = status.timeline,
                                           .seed = status.seed,
                                           .cycle = status.cycle,
                                           .passes = status.passes,
                                           .begun = status.begun,
                                           .progress = status.progress,
                                           .pass_progress = status.pass_progress,
                                           .repeated = status.repeated,
                                           .dropped = status.dropped,
                                           .ranks = (int)status.ranks,
                                           .is_answered = status.is_answered,
                                           .is_founder = status.is_founder,
                                           .is_leader = status.is_leader,
                                           .is_merged = status.is_merged};
    snprintf (ret_status->waits_for, sizeof (ret_status->waits_for), "%s", status.waits_for);
    return unlock (elastic->group, 0);
}

static void wait_for_change (participant_shared_t *shared, uint64_t changes, int64_t ms)
{
    struct timespec until;
    clock_gettime (CLOCK_MONOTONIC, &until);
    const int64_t ns = until.tv_nsec + MS_TO_NS (ms);
    until.tv_sec += ns / MS_TO_NS (1000);
    until.tv_nsec = ns % MS_TO_NS (1000);
    while (shared->participant.changes == changes &&
           pthread_cond_timedwait (&shared->changed, &shared->lock, &until) == 0)
        continue;
}

int nexus_elastic_wait (nexus_group_t *group, uint64_t changes, int64_t timeout_ms,
                        int *ret_changed, nexus_error_t *error)
{
    if (group_check (group, error) < 0 ||
        check_number ("timeout_ms", (uint64_t)timeout_ms, 0, INT64_MAX, error) < 0)
        return -1;
    const uint64_t session = group->session;
    bool is_changed = false;
    for (int64_t left_ms = timeout_ms; left_ms >= 0 && !is_changed; left_ms -= SLICE_MS) {
        participant_t *participant = lock_group (group, session, error);
        if (!participant)
            return -1;
        const int64_t begun_ns = clock_now_ns ();
        wait_for_change (group->participant, changes, left_ms < SLICE_MS ? left_ms : SLICE_MS);
        atomic_fetch_add (&group->shared.steps.coordinator_ns, clock_now_ns () - begun_ns);
        participant_touch (participant, clock_now_ns ());
        is_changed = participant->changes != changes;
        unlock (group, 0);
    }
    if (ret_changed)
        *ret_changed = is_changed;
    return 0;
}

int nexus_elastic_train (nexus_elastic_t *elastic, uint64_t timeline, nexus_error_t *error)
{
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    participant_train (participant, timeline, clock_now_ns ());
    return unlock (elastic->group, 0);
}

int nexus_elastic_set_width (nexus_elastic_t *elastic, uint64_t width, nexus_error_t *error)
{
    if (check_number ("width", width, 1, 1024, error) < 0)
        return -1;
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    participant_set_width (participant, width);
    return unlock (elastic->group, 0);
}

int nexus_elastic_set_step (nexus_elastic_t *elastic, uint64_t batches, nexus_error_t *error)
{
    if (check_number ("batches", batches, 1, COORDINATION_BATCHES_MAX, error) < 0)
        return -1;
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    participant_set_step (participant, batches);
    return unlock (elastic->group, 0);
}

int nexus_elastic_propose (nexus_elastic_t *elastic, const nexus_pace_t *pace, nexus_error_t *error)
{
    if (check_pointer ("pace", pace, error) < 0 ||
        check_number ("every", pace->every, 1, 1000000000, error) < 0)
        return -1;
    if (!(pace->learning_rate >= 0 && pace->learning_rate <= 1e6 && pace->momentum >= 0 &&
          pace->momentum < 1))
        return nexus_error_set (error, NEXUS_INVALID,
                                "expected a learning rate from 0 to 10^6 and a momentum from 0 to "
                                "below 1, found %g and %g",
                                pace->learning_rate, pace->momentum);
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    participant_propose (participant, &(merge_pace_t){pace->every, pace->waits != 0,
                                                      pace->learning_rate, pace->momentum});
    return unlock (elastic->group, 0);
}

static bool is_within (double value, double max)
{
    return value >= 0 && value <= max;
}

int nexus_elastic_propose_roles (nexus_elastic_t *elastic, const nexus_link_class_t *own,
                                 uint64_t prompt_rate, uint64_t late_rate, nexus_error_t *error)
{
    if (check_pointer ("own", own, error) < 0 ||
        check_number ("prompt_rate", prompt_rate, 0, COORDINATION_COUNT_MAX, error) < 0 ||
        check_number ("late_rate", late_rate, 0, prompt_rate, error) < 0 ||
        check_number ("period", own->period, 0, COORDINATION_COUNT_MAX, error) < 0 ||
        check_number ("cores", own->cores, 0, COORDINATION_COUNT_MAX, error) < 0)
        return -1;
    if (!is_within (own->speed, COORDINATION_SPEED_MAX) || !is_within (own->step_size, COORDINATION_SPEED_MAX) ||
        !is_within (own->exchange_s, 1e6) || !is_within (own->step_s, 1e6))
        return nexus_error_set (error, NEXUS_INVALID,
                                "expected times from 0 to 10^6 s, and a speed and a step size from 0 to 10^15");
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    const link_class_t class = {.ranks = 1,
                                .speed = own->speed,
                                .exchange_ns = (uint64_t)(1e9 * own->exchange_s),
                                .step_ns = (uint64_t)(1e9 * own->step_s),
                                .step_size = own->step_size,
                                .period = own->period,
                                .cores = own->cores};
    participant_propose_roles (participant, &class, prompt_rate, late_rate);
    return unlock (elastic->group, 0);
}

int nexus_elastic_links (nexus_elastic_t *elastic, nexus_links_t *ret_links, nexus_error_t *error)
{
    _Static_assert (sizeof (ret_links->classes) == COORDINATION_CLASSES_MAX * sizeof (nexus_link_class_t),
                    "all classes fit");
    participant_t *participant =
        check_pointer ("ret_links", ret_links, error) < 0 ? NULL : lock (elastic, error);
    if (!participant)
        return -1;
    const link_classes_t *classes = &participant->stint.classes;
    *ret_links = (nexus_links_t){(int)participant->stint.role, participant->link_rate, .count = classes->count};
    for (size_t i = 0; i < classes->count; i++) {
        const link_class_t *class = &classes->items[i];
        ret_links->classes[i] = (nexus_link_class_t){.rate = class->rate,
                                                     .ranks = class->ranks,
                                                     .speed = class->speed,
                                                     .exchange_s = (double)class->exchange_ns / 1e9,
                                                     .step_s = (double)class->step_ns / 1e9,
                                                     .step_size = class->step_size,
                                                     .period = class->period,
                                                     .cores = class->cores};
    }
    return unlock (elastic->group, 0);
}

int nexus_elastic_state (nexus_elastic_t *elastic, void *data, size_t size, size_t *ret_size,
                         nexus_error_t *error)
{
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    const record_bytes_t state = participant_state (participant);
    return unlock (elastic->group,
                   copy_out (state.data, state.size, data, size, ret_size, error));
}

int nexus_elastic_base_progress (nexus_elastic_t *elastic, uint64_t *ret_progress,
                                 nexus_error_t *error)
{
    participant_t *participant =
        check_pointer ("ret_progress", ret_progress, error) < 0 ? NULL : lock (elastic, error);
    if (!participant)
        return -1;
    *ret_progress = participant_status (participant).base_progress;
    return unlock (elastic->group, 0);
}

/*  ---- timelines ------------------------------------------------------------------------------ */

int nexus_timeline_begin (nexus_elastic_t *elastic, const void *saved, size_t size,
                          uint64_t *ret_timeline, nexus_error_t *error)
{
    participant_t *participant =
        check_pointer ("ret_timeline", ret_timeline, error) < 0 ? NULL : lock (elastic, error);
    if (!participant)
        return -1;
    return unlock (elastic->group,
                   participant_begin_timeline (participant, saved, size, ret_timeline, error));
}

int nexus_timeline_begin_at (nexus_elastic_t *elastic, uint64_t seed, uint64_t number,
                             uint64_t batches, uint64_t done, uint64_t before, const void *note,
                             size_t note_size, uint64_t *ret_timeline, nexus_error_t *error)
{
    if (number >= COORDINATION_PASSES_MAX || batches > COORDINATION_BATCHES_MAX || done > batches ||
        before > COORDINATION_COUNT_MAX || note_size > COORDINATION_NOTE_MAX ||
        (note_size && !note))
        return nexus_error_set (error, NEXUS_INVALID,
                                "expected a pass as for nexus_pass_begin, of which at most all "
                                "batches are done");
    participant_t *participant =
        check_pointer ("ret_timeline", ret_timeline, error) < 0 ? NULL : lock (elastic, error);
    if (!participant)
        return -1;
    const group_counters_t counters = {.seed = seed, .passes = number, .before = before};
    const pass_opening_t opening = {number + 1, batches, true, {note, note_size}};
    return unlock (elastic->group, participant_begin_timeline_at (participant, &counters, &opening,
                                                                  done, ret_timeline, error));
}

int nexus_timeline_publish (nexus_elastic_t *elastic, nexus_error_t *error)
{
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    return unlock (elastic->group, participant_publish_timeline (participant, error));
}

int nexus_timeline_lost (nexus_elastic_t *elastic, uint64_t timeline, nexus_error_t *error)
{
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    participant_lose_timeline (participant, timeline);
    return unlock (elastic->group, 0);
}

/*  ---- passes and leases ---------------------------------------------------------------------- */

int nexus_pass_begin (nexus_elastic_t *elastic, uint64_t number, uint64_t batches, const void *note,
                      size_t size, nexus_error_t *error)
{
    if (check_number ("number of the pass", number, 0, COORDINATION_PASSES_MAX - 1, error) < 0 ||
        check_number ("batches", batches, 0, COORDINATION_BATCHES_MAX, error) < 0 ||
        check_number ("size of the note", size, 0, COORDINATION_NOTE_MAX, error) < 0 ||
        (size && check_pointer ("note", note, error) < 0))
        return -1;
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    participant_begin_pass (participant, &(pass_opening_t){number + 1, batches, true, {note, size}},
                            clock_now_ns ());
    return unlock (elastic->group, 0);
}

int nexus_pass_end (nexus_elastic_t *elastic, uint64_t number, nexus_error_t *error)
{
    if (check_number ("number of the pass", number, 0, COORDINATION_PASSES_MAX - 1, error) < 0)
        return -1;
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    participant_end_pass (participant, number, clock_now_ns ());
    return unlock (elastic->group, 0);
}

int nexus_pass_leave (nexus_elastic_t *elastic, uint64_t number, uint64_t batches, nexus_error_t *error)
{
    if (check_number ("batches", batches, 0, COORDINATION_BATCHES_MAX, error) < 0)
        return -1;
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    participant_leave_pass (participant, number, batches, clock_now_ns ());
    return unlock (elastic->group, 0);
}

int nexus_pass_share (nexus_elastic_t *elastic, double *ret_share, nexus_error_t *error)
{
    const participant_t *participant =
        check_pointer ("ret_share", ret_share, error) < 0 ? NULL : lock (elastic, error);
    if (!participant)
        return -1;
    *ret_share = participant->stint.share;
    return unlock (elastic->group, 0);
}

int nexus_elastic_follow (nexus_elastic_t *elastic, double position, double rate,
                          nexus_rank_0_t *ret_rank_0, nexus_error_t *error)
{
    if (!is_within (position, COORDINATION_SPEED_MAX) || !is_within (rate, COORDINATION_SPEED_MAX))
        return nexus_error_set (error, NEXUS_INVALID,
                                "expected a position and a rate from 0 to 10^15, found %g and %g", position, rate);
    participant_t *participant =
        check_pointer ("ret_rank_0", ret_rank_0, error) < 0 ? NULL : lock (elastic, error);
    if (!participant)
        return -1;
    participant->rate = (rate_sample_t){position, rate};
    const stint_t *stint = &participant->stint;
    *ret_rank_0 = (nexus_rank_0_t){stint->rank_0_rate.position, stint->rank_0_rate.rate, stint->rank_0_ended_at != 0};
    return unlock (elastic->group, 0);
}

int nexus_pass_note (nexus_elastic_t *elastic, void *data, size_t size, size_t *ret_size,
                     nexus_error_t *error)
{
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    const record_bytes_t *note = &participant->position.opening.note;
    const size_t count = position_timeline (&participant->position) ? note->size : 0;
    return unlock (elastic->group, copy_out (note->data, count, data, size, ret_size, error));
}

int nexus_lease_next (nexus_elastic_t *elastic, nexus_lease_t *ret_lease, nexus_error_t *error)
{
    participant_t *participant =
        check_pointer ("ret_lease", ret_lease, error) < 0 ? NULL : lock (elastic, error);
    if (!participant)
        return -1;
    const participant_lease_t lease = participant_next_lease (participant, clock_now_ns ());
    *ret_lease = (nexus_lease_t){lease.number, lease.origin, lease.start, lease.stop};
    return unlock (elastic->group, 0);
}

int nexus_lease_trained (nexus_elastic_t *elastic, const nexus_lease_t *lease, uint64_t batches,
                         nexus_error_t *error)
{
    participant_t *participant = lock (elastic, error);
    participant_lease_t own;
    if (!participant)
        return -1;
    if (lease)
        own = (participant_lease_t){lease->number, lease->origin, lease->start, lease->stop};
    return unlock (elastic->group, participant_trained (participant, lease ? &own : NULL, batches,
                                                        clock_now_ns (), error));
}

/*  ---- rounds --------------------------------------------------------------------------------- */

int nexus_round_next (nexus_elastic_t *elastic, nexus_round_t *ret_round, nexus_error_t *error)
{
    participant_t *participant =
        check_pointer ("ret_round", ret_round, error) < 0 ? NULL : lock (elastic, error);
    if (!participant)
        return -1;
    const participant_round_t round = participant_next_round (participant, clock_now_ns ());
    size_t count = 0;
    for (uint64_t rank = 0; round.number && rank < participant->world; rank++)
        if (rank == participant->rank || intervals_size_within (round.expected, rank, rank + 1))
            elastic->expected[count++] = (int)rank;
    *ret_round = (nexus_round_t){.number = round.number,
                                 .fragment = (int)round.fragment,
                                 .waits = round.pace.waits,
                                 .closing = round.is_closing,
                                 .learning_rate = round.pace.learning_rate,
                                 .momentum = round.pace.momentum,
                                 .grace_us = (int64_t)(round.grace_ns / 1000),
                                 .expected = elastic->expected,
                                 .expected_count = count};
    return unlock (elastic->group, 0);
}

int nexus_round_send (nexus_elastic_t *elastic, uint64_t round, uint64_t *ret_weight,
                      nexus_error_t *error)
{
    participant_t *participant =
        check_pointer ("ret_weight", ret_weight, error) < 0 ? NULL : lock (elastic, error);
    if (!participant)
        return -1;
    *ret_weight = participant_send (participant, round, clock_now_ns ());
    return unlock (elastic->group, 0);
}

int nexus_round_sent (nexus_elastic_t *elastic, uint64_t round, int accepted, int late,
                      nexus_error_t *error)
{
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    const int64_t waited_ns =
        atomic_exchange (&elastic->group->shared.round_waits_ns[round % CONTRIBUTOR_ROUNDS], 0);
    participant_sent (participant, round, accepted != 0, late != 0, waited_ns, clock_now_ns ());
    return unlock (elastic->group, 0);
}

int nexus_round_request_cycle (nexus_elastic_t *elastic, nexus_error_t *error)
{
    participant_t *participant = lock (elastic, error);
    if (!participant)
        return -1;
    participant_request_cycle (participant, clock_now_ns ());
    return unlock (elastic->group, 0);
}
