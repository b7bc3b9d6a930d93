/*  participant - the state machine of a rank in an elastic job

    It has two sides. The program calls it for each batch and round; nexus_elastic.h describes these
    calls. The actor (participant_actor.h) takes its reports and gives it directives. It answers the
    program from its own state, so no call waits for the network.

        holdings        its batches
        sends           its rounds
        lap             how it catches up
        timing          its times
        restore_point   its position for checkpoints

    Pure functions. The caller serialises them.
*/
#pragma once

#include "actors/aggregator/coordinator/holdings.h"
#include "actors/aggregator/coordinator/lap.h"
#include "actors/aggregator/coordinator/restore_point.h"
#include "actors/aggregator/coordinator/roles.h"
#include "actors/aggregator/coordinator/timing.h"

/*  What the group had merged at some moment, and the counters of its position then. */
typedef struct {
    uint64_t progress, opened, late;
} merged_work_t;

/*  What a rank forgets when the timeline changes. */
typedef struct {
    bool trains;
    bool is_working;     /* it is in a pass; otherwise it sends only what it must */
    uint64_t base_round; /* its base, if it reads one now, has at least this round */
    pass_opening_t pass; /* that the program has entered; owns its note */
    uint64_t ends, wants_round;
    uint64_t left_at, left_ns; /* as in its reports, and since when */
    uint64_t lates;    /* a bit for each fragment: a late push of it may still wait for a round */
    uint64_t closed;   /* the last closing round of which the coordinator has said is_closed */
    uint64_t credit;   /* batches times fragments since its last sends */
    uint64_t progress; /* the highest that the program has seen */
    uint64_t base_progress; /* the part of it that the base surely has */
    merged_work_t awaited, requested; /* the oldest that the base lacks; that of its last request */
    uint64_t awaited_note;  /* the coordinator's newest pass, if that has no leases */
    uint64_t shown_passes;  /* the ended passes that the program has seen */
    uint64_t stray_steps;   /* without a lease, since the last pass has ended */
    uint64_t late_batches;  /* in its late pushes to a closing cycle */
    uint64_t ended_at;      /* as in its reports */
    holdings_t holdings;
    sends_t sends;
    lap_t lap; /* of reading, or of merges if it trains */
    restore_point_t restore;
    /*  From the last directive. */
    bool is_leader;
    rank_role_t role;
    link_classes_t classes;
    rate_sample_t rank_0_rate;
    double share;
    uint64_t ranks, dropped, round_limit, others_unmerged, rank_0_ended_at;
    intervals_t expected[2]; /* by "is closing" */
    uint64_t grace_ns[2];
} stint_t;

typedef struct {
    uint64_t rank, world, width;
    uint64_t step_batches;   /* of the group, in a step; 0: the program has the group's batch size */
    uint64_t epoch, running; /* as in the view; the actor sets them */
    uint64_t link_rate;      /* of its uplink; 0: it is not slow. The actor sets it. */

    /*  The program. */
    bool is_open, has_left;
    uint64_t model, seed, fragments;
    merge_pace_t proposal;
    rate_sample_t rate;
    bool knows_roles;
    link_class_t own_class;          /* without its rate */
    uint64_t prompt_rate, late_rate; /* as in its reports */
    nexus_error_t failure; /* this rank does not fit to the group */
    position_t founding;   /* begun and not published */
    uint64_t batches, streamed, fresh;

    position_t position;
    stint_t stint;
    uint64_t changes; /* grows when a directive changes what the program can see */
    timing_t timing;
    model_transfer_t transfer;

    /*  Reports and directives. */
    bool is_due; /* a report should leave now */
    bool sends_position, has_new_sets, seems_stalled, is_unanswered;
    uint64_t sequence; /* of the last report: its time, if that has advanced */
    uint64_t position_sequence, sets_sequence, answered_sequence;
    uint64_t directive, counted, founded;
    bool is_founder;
    char waits_for[200];
} participant_t;

void participant_init (participant_t *self, uint64_t rank, uint64_t world);
void participant_free (participant_t *self);

/*  ---- the actor ------------------------------------------------------------------------------ */

/*  Returns the time between two reports if none is due. */
int64_t participant_period_ns (const participant_t *self);
/*  Takes the state of the calls that move tensors. Call it before each report. */
void participant_set_transfer (participant_t *self, const model_transfer_t *transfer,
                               bool has_open_call, int64_t now_ns);
/*  Returns whether its merges only bring it up to date. */
bool participant_catches_up (const participant_t *self);
/*  Returns the next report. It borrows from the participant and from the arena. */
rank_report_t participant_report (participant_t *self, int64_t now_ns, arena_t *arena);
void participant_receive (participant_t *self, const rank_directive_t *directive, int64_t now_ns);

/*  ---- the program ---------------------------------------------------------------------------- */

typedef struct {
    uint64_t timeline, seed, cycle, passes, begun;
    uint64_t progress, pass_progress, base_progress, repeated, dropped, ranks;
    bool is_answered, is_founder, is_leader, is_merged;
    const char *waits_for;
} participant_status_t;

typedef struct {
    uint64_t number, origin, start, stop; /* stop 0: none */
} participant_lease_t;

typedef struct {
    uint64_t number; /* 0: none */
    uint64_t fragment, grace_ns;
    merge_pace_t pace;
    const intervals_t *expected; /* valid until the next call; the rank itself is expected, too */
    bool is_closing;
} participant_round_t;

void participant_open (participant_t *self, uint64_t model, uint64_t seed, uint64_t fragments);
void participant_close (participant_t *self);
/*  Notes that the program is not stalled. The calls below that take a time do so, too. */
void participant_touch (participant_t *self, int64_t now_ns);
participant_status_t participant_status (participant_t *self);
/*  Returns the position for a checkpoint. It is empty if the rank should write none. */
record_bytes_t participant_state (const participant_t *self);

int participant_begin_timeline (participant_t *self, const void *saved, size_t size,
                                uint64_t *ret_timeline, nexus_error_t *error);
/*  done: the first batches of the open pass. */
int participant_begin_timeline_at (participant_t *self, const group_counters_t *counters,
                                   const pass_opening_t *opening, uint64_t done,
                                   uint64_t *ret_timeline, nexus_error_t *error);
int participant_publish_timeline (participant_t *self, nexus_error_t *error);
void participant_lose_timeline (participant_t *self, uint64_t timeline);
/*  Begins to train in this timeline, if it is the current one. 0: stops. */
void participant_train (participant_t *self, uint64_t timeline, int64_t now_ns);
/*  Says how many batches the rank trains side by side. They count as one for the pace. */
void participant_set_width (participant_t *self, uint64_t width);
/*  Says that the rank cuts its own steps out of its leases. It then accepts any length of a pass. */
void participant_set_step (participant_t *self, uint64_t batches);
void participant_propose (participant_t *self, const merge_pace_t *pace);
/*  Says that the program follows its role, how fast it is, and which rates should divide the roles. */
void participant_propose_roles (participant_t *self, const link_class_t *own, uint64_t prompt_rate,
                                uint64_t late_rate);

void participant_begin_pass (participant_t *self, const pass_opening_t *pass, int64_t now_ns);
void participant_end_pass (participant_t *self, uint64_t number, int64_t now_ns);
void participant_leave_pass (participant_t *self, uint64_t number, uint64_t batches, int64_t now_ns);
participant_lease_t participant_next_lease (participant_t *self, int64_t now_ns);
/*  lease may be NULL. */
int participant_trained (participant_t *self, const participant_lease_t *lease, uint64_t batches,
                         int64_t now_ns, nexus_error_t *error);

participant_round_t participant_next_round (participant_t *self, int64_t now_ns);
/*  Returns the weight. */
uint64_t participant_send (participant_t *self, uint64_t round, int64_t now_ns);
/*  waited_ns: for how long the merge has waited for other ranks. */
void participant_sent (participant_t *self, uint64_t round, bool is_accepted, bool is_late,
                       int64_t waited_ns, int64_t now_ns);
void participant_request_cycle (participant_t *self, int64_t now_ns);
