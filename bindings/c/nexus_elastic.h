/*  nexus_elastic.h - elastic jobs: who trains which batches, and when the ranks merge

    nexus.h includes this file. In an elastic job (gang.elastic) ranks come and go, and each works at its
    own speed. A coordinator beside the aggregators leases batches to them. The parameters travel with
    nexus_start_merge; the functions here say when.

    Timeline. One history of the parameters. While status.timeline is 0, one rank becomes the founder. It
    calls nexus_timeline_begin, sets the parameters of that timeline, and calls nexus_timeline_publish.
    Whenever status.timeline changes, a rank has no pass, leases or rounds any more. It reads the base,
    and calls nexus_elastic_train and nexus_pass_begin.

    Passes. All ranks derive the order of a pass from status.seed. A rank takes leases with
    nexus_lease_next, and reports each batch with nexus_lease_trained. The pass is over when status.passes
    is above its number; then the rank merges until status.is_merged.

    Rounds. The parameters are divided into fragments. After each step, and while it is idle, a rank calls
    nexus_round_next. For each round it calls nexus_round_send, merges that fragment, and calls
    nexus_round_sent.

    Roles. A program that calls nexus_elastic_propose_roles lets the group go on without its rank, if the
    link of that rank is too slow. Any other rank is prompt.

    Only nexus_elastic_wait blocks. Any thread may call. A rank that makes no call, except for status, note
    and state, for three of its steps and at least 2 s counts as stalled until its next call: rounds do
    not expect it, and at the end of a pass others repeat its unmerged batches.

    Functions return 0, or -1 with an error. They fail with NEXUS_INVALID if an argument is wrong, and
    from the moment that the group turns out to have another model, other fragments or another length of
    the pass.
*/
#ifndef NEXUS_ELASTIC_H
#define NEXUS_ELASTIC_H

#include "nexus.h"

#ifdef __cplusplus
extern "C" {
#endif

typedef struct nexus_elastic nexus_elastic_t;

/*  Within a timeline, cycle, passes and progress only grow. */
typedef struct {
    uint64_t changes;       /* for nexus_elastic_wait */
    uint64_t timeline;      /* 0: none. Timelines grow, but not by 1 */
    uint64_t seed;          /* of the first founder */
    uint64_t cycle;         /* cycles opened; a cycle is one round of each fragment */
    uint64_t passes;        /* that have ended, with their closing cycle opened */
    uint64_t begun;         /* the newest pass that has begun, plus 1 */
    uint64_t progress;      /* the group's trained batches, each once */
    uint64_t pass_progress; /* the same of the open pass */
    uint64_t repeated;      /* batches trained twice */
    uint64_t dropped;       /* batches freed after their pass, and not trained again yet */
    int ranks;              /* that train */
    int is_answered;        /* the coordinator has answered at least once */
    int is_founder;         /* this rank must begin a timeline */
    int is_leader;          /* it is the lowest prompt rank that trains */
    int is_merged;          /* all that it has trained is merged, it owes no round, and after
                               a pass no healthy rank is late */
    char waits_for[200];    /* why there are no leases; or empty */
} nexus_elastic_status_t;

typedef struct {
    uint64_t
        every; /* batches of the fastest rank in a cycle, 1 to 10^9; a slow link stretches it */
    int waits; /* ranks wait for the result of a round before their next step */
    double learning_rate, momentum;
} nexus_pace_t;

typedef struct {
    uint64_t number;      /* the open pass */
    uint64_t origin;      /* the pass whose order the range is in; earlier for ranges freed late */
    uint64_t start, stop; /* batches; stop 0: there is no lease now */
} nexus_lease_t;

typedef struct {
    uint64_t number; /* 0: there is no round now */
    int fragment;
    int waits;
    int closing; /* it belongs to the cycle that ends a pass */
    double learning_rate, momentum;
    int64_t grace_us;
    const int *expected; /* ranks; valid until the next nexus_round_next */
    size_t expected_count;
} nexus_round_t;

typedef enum {
    NEXUS_PROMPT, /* rounds and the end of a pass wait for the rank */
    NEXUS_LATE,   /* nothing waits for it. It should lower its weight, and drop its change in a closing round */
    NEXUS_IDLE    /* it should drop each change. It gets hardly any leases, and a stream does not count it */
} nexus_role_t;

/*  Ranks whose links are similar. 0 is not known. */
typedef struct {
    uint64_t rate; /* bytes a second of the slowest of their uplinks; 0: none is slow */
    uint64_t ranks;
    double speed;      /* batches that they train in a second */
    double exchange_s; /* their mean time for an exchange of all fragments */
    /*  Of the fastest one: */
    double step_s;
    double step_size; /* batches of one process in a step */
    uint64_t period;  /* steps for an update of its model */
    uint64_t cores;
} nexus_link_class_t;

typedef struct {
    int role;      /* of this rank: a nexus_role_t */
    uint64_t rate; /* of its uplink, as above */
    size_t count;  /* 0: the coordinator has not told them */
    nexus_link_class_t classes[32]; /* of the ranks that train, the fastest links first */
} nexus_links_t;

/*  Begins to report to the coordinator, and does not wait for it. A process has one at a time.

    model       a hash of the model's layout
    seed        counts if this rank begins the first timeline
    fragments   1 to 64

    Release it with nexus_elastic_destroy. */
NEXUS_EXPORT nexus_elastic_t *nexus_elastic_new (nexus_group_t *group, uint64_t model,
                                                 uint64_t seed, int fragments,
                                                 nexus_error_t *error);
/*  Leaves the training: unmerged batches become free. Sets *elastic_p to NULL; accepts NULL. It may also
    be called after nexus_leave. */
NEXUS_EXPORT void nexus_elastic_destroy (nexus_elastic_t **elastic_p);

NEXUS_EXPORT int nexus_elastic_status (nexus_elastic_t *elastic, nexus_elastic_status_t *ret_status,
                                       nexus_error_t *error);
/*  Waits until the status, the leases or the rounds differ from the status with these changes, at most
    timeout_ms. Read that status before you ask for leases and rounds. The end of a merge does not end
    the wait. ret_changed may be NULL. */
NEXUS_EXPORT int nexus_elastic_wait (nexus_group_t *group, uint64_t changes, int64_t timeout_ms,
                                     int *ret_changed, nexus_error_t *error);
/*  Says that this rank has the base of a timeline, and takes part: rounds expect it, and it counts for
    gang.min. With any other timeline than the current one, for example 0, it stops to take part, and
    its batches become free. */
NEXUS_EXPORT int nexus_elastic_train (nexus_elastic_t *elastic, uint64_t timeline,
                                      nexus_error_t *error);
/*  Says that this rank trains so many batches side by side, one on each of its processes: 1 to 1,024. They
    count as one for the pace. The default is 1. */
NEXUS_EXPORT int nexus_elastic_set_width (nexus_elastic_t *elastic, uint64_t width,
                                          nexus_error_t *error);
/*  Says that this rank cuts steps of its own size out of its leases, and that a step takes up to so many
    batches of the group. Ranks may then begin a pass with different lengths. The first one counts, so
    its note must say what a batch is. After a step that leaves a batch unfinished, the rank also calls
    nexus_lease_trained with 0 batches. */
NEXUS_EXPORT int nexus_elastic_set_step (nexus_elastic_t *elastic, uint64_t batches,
                                         nexus_error_t *error);
/*  Proposes how to merge. The proposal of the leader counts. */
NEXUS_EXPORT int nexus_elastic_propose (nexus_elastic_t *elastic, const nexus_pace_t *pace,
                                        nexus_error_t *error);
/*  Describes this rank, and proposes the uplinks that a prompt and a late rank need, in bytes a second; 0
    proposes nothing. The proposal of the rank with the fastest link counts. Nexus sets rate and ranks of own.
    A rank drops a change by a merge with the weight 0, which it reports as not accepted. */
NEXUS_EXPORT int nexus_elastic_propose_roles (nexus_elastic_t *elastic, const nexus_link_class_t *own,
                                              uint64_t prompt_rate, uint64_t late_rate,
                                              nexus_error_t *error);
NEXUS_EXPORT int nexus_elastic_links (nexus_elastic_t *elastic, nexus_links_t *ret_links,
                                      nexus_error_t *error);
/*  Copies up to size bytes of the position for a checkpoint; *ret_size gets its whole size, at most 2 MiB.
    The position is a few cycles old, so that this rank's base contains all batches that it calls done.
    Its size is 0 if the rank has joined too recently to know one, or trains a stream on after rank 0 has
    stopped to take part. */
NEXUS_EXPORT int nexus_elastic_state (nexus_elastic_t *elastic, void *data, size_t size,
                                      size_t *ret_size, nexus_error_t *error);
/*  Returns the part of status.progress that this rank's base surely contains: the progress of a model
    that it saves. In a stream, the batches of a lost rank or of a rejected push count too. */
NEXUS_EXPORT int nexus_elastic_base_progress (nexus_elastic_t *elastic, uint64_t *ret_progress,
                                              nexus_error_t *error);

/*  ---- timelines ------------------------------------------------------------------------- */

/*  Returns the number of a new timeline, at the position from nexus_elastic_state, or at the beginning if
    saved is NULL. Fails with NEXUS_CONFLICT if this rank is not the founder, with NEXUS_CORRUPT if saved is
    damaged, and with NEXUS_INVALID if it is of another model. */
NEXUS_EXPORT int nexus_timeline_begin (nexus_elastic_t *elastic, const void *saved, size_t size,
                                       uint64_t *ret_timeline, nexus_error_t *error);
/*  Does the same for a training that had no coordinator so far. Its pass with this number is open, has
    this note and so many batches, and the first `done` of them are merged. before: the progress
    without these. */
NEXUS_EXPORT int nexus_timeline_begin_at (nexus_elastic_t *elastic, uint64_t seed, uint64_t number,
                                          uint64_t batches, uint64_t done, uint64_t before,
                                          const void *note, size_t note_size,
                                          uint64_t *ret_timeline, nexus_error_t *error);
/*  Says that the founder has set the parameters. status.timeline changes for all ranks. */
NEXUS_EXPORT int nexus_timeline_publish (nexus_elastic_t *elastic, nexus_error_t *error);
/*  Says that the parameters of a timeline are gone. A founder is chosen again. */
NEXUS_EXPORT int nexus_timeline_lost (nexus_elastic_t *elastic, uint64_t timeline,
                                      nexus_error_t *error);

/*  ---- passes and leases ----------------------------------------------------------------- */

/*  Enters a pass, and ends all earlier ones for all ranks. Does nothing if the pass has ended.

    number    below 2^26; the first is 0
    batches   below 2^36, the same on all ranks. 0: a stream, which has no leases. A later pass ends a
              stream without a closing cycle.
    note      up to 64 KiB for the other ranks; the first one counts */
NEXUS_EXPORT int nexus_pass_begin (nexus_elastic_t *elastic, uint64_t number, uint64_t batches,
                                   const void *note, size_t size, nexus_error_t *error);
/*  Ends a pass for all ranks. Its untrained batches are skipped. */
NEXUS_EXPORT int nexus_pass_end (nexus_elastic_t *elastic, uint64_t number, nexus_error_t *error);
/*  Says that this rank's loop has left a pass with leases after so many batches of the group. The rank gives its leases
    back, and the others train on. The pass ends when all batches before the place of rank 0 are trained, or when no
    rank can train on. The untrained batches before that place then go into the next pass, and later ones are skipped. */
NEXUS_EXPORT int nexus_pass_leave (nexus_elastic_t *elastic, uint64_t number, uint64_t batches,
                                   nexus_error_t *error);
/*  Returns which part of the untrained batches this rank will get at the present speeds, from 0 to 1. */
NEXUS_EXPORT int nexus_pass_share (nexus_elastic_t *elastic, double *ret_share, nexus_error_t *error);

typedef struct {
    double position, rate; /* as it has last told them; 0: not known */
    int has_ended;         /* its program has ended the training */
} nexus_rank_0_t;

/*  Tells the learning rate that this rank has at a position of its training, and returns that of rank 0. Both numbers
    are from 0 to 10^15. */
NEXUS_EXPORT int nexus_elastic_follow (nexus_elastic_t *elastic, double position, double rate,
                                       nexus_rank_0_t *ret_rank_0, nexus_error_t *error);
/*  Copies up to size bytes of the note of the newest pass that has begun; *ret_size gets its whole size. */
NEXUS_EXPORT int nexus_pass_note (nexus_elastic_t *elastic, void *data, size_t size,
                                  size_t *ret_size, nexus_error_t *error);

/*  Returns the next batches to train: about 50 ms of work, and at least one batch. A rank may hold many
    leases. If there is none now, it trains those that it holds, merges, waits, and asks again. */
NEXUS_EXPORT int nexus_lease_next (nexus_elastic_t *elastic, nexus_lease_t *ret_lease,
                                   nexus_error_t *error);
/*  Says that the next batches of a lease are in the model. lease is NULL for a stream. */
NEXUS_EXPORT int nexus_lease_trained (nexus_elastic_t *elastic, const nexus_lease_t *lease,
                                      uint64_t batches, nexus_error_t *error);

/*  ---- rounds ---------------------------------------------------------------------------- */

/*  Returns the round to send now. It returns the same fragment until nexus_round_send. */
NEXUS_EXPORT int nexus_round_next (nexus_elastic_t *elastic, nexus_round_t *ret_round,
                                   nexus_error_t *error);
/*  Says that the fragment is copied now. *ret_weight gets the batches since its last send. A rank with
    weight 0 merges too, to get the result. In a repeated closing cycle it gets the weight of the first. */
NEXUS_EXPORT int nexus_round_send (nexus_elastic_t *elastic, uint64_t round, uint64_t *ret_weight,
                                   nexus_error_t *error);
/*  Says how the merge has ended. A late push is accepted. The batches in a rejected one become free, and
    the rank trains on from the new base. */
NEXUS_EXPORT int nexus_round_sent (nexus_elastic_t *elastic, uint64_t round, int accepted, int late,
                                   nexus_error_t *error);
/*  Opens one round of each fragment as soon as possible. status.is_merged is 0 until this rank has
    merged them. After a pass, its closing cycle serves instead. */
NEXUS_EXPORT int nexus_round_request_cycle (nexus_elastic_t *elastic, nexus_error_t *error);

#ifdef __cplusplus
}
#endif

#endif
