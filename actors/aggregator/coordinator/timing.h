/*  timing - how long the steps, merges and reports of one rank take, and whether it is stalled

    All zero knows no times. Pure functions.
*/
#pragma once

#include "actors/aggregator/coordinator/sends.h"

enum { TIMING_SAMPLES = 16 };

/*  The last durations of something. The results leave out the longest one, because it may be a
    compilation, a test of the model or a checkpoint. They are 0 without samples. */
typedef struct {
    uint64_t ns[TIMING_SAMPLES], units[TIMING_SAMPLES];
    size_t count; /* of all that were added */
    uint64_t mean_ns, unit_ns, high_ns;
} samples_t;

/*  The highest recent rate of a link. A busy machine, or a slow link at the other end, lowers single ones. */
typedef struct {
    uint64_t rates[2]; /* of the current period, and of the one before */
    int64_t since_ns;
} peak_rate_t;

/*  Takes a rate in bytes a second, or 0. Returns the highest one of the last 10 to 20 s. */
uint64_t peak_rate_add (peak_rate_t *self, uint64_t rate, int64_t now_ns);

typedef struct {
    samples_t steps; /* their units are batches */
    samples_t deliveries, trips;
    int64_t active_ns; /* the last call of the program, or when one was open last */
    int64_t step_ns;   /* when the current step began, plus its waits so far */
    int64_t wait_ns;   /* since when the program may be waiting; 0: it works */
    bool lacks_lease;  /* it has found none, and has no batch */
    int64_t short_ns;  /* of steps that were too short for a sample */
    uint64_t short_batches;
    uint64_t fragment_bytes; /* the actor sets it; it serves until a merge is measured */
} timing_t;

/*  A step lasts from one report of batches to the next, because a program also works after its report. Only
    its waits for a lease or a merge do not count. The program is ready for them when it asks for either. */
void timing_begin_wait (timing_t *self, int64_t now_ns);
void timing_end_wait (timing_t *self, int64_t now_ns);
/*  Notes that the program has worked since it was ready to wait. */
void timing_cancel_wait (timing_t *self);
void timing_begin_step (timing_t *self, int64_t now_ns);
void timing_end_step (timing_t *self, uint64_t batches, int64_t now_ns);
void timing_end_merge (timing_t *self, const fragment_sends_t *fragment, int64_t waited_ns,
                       int64_t now_ns);
void timing_add_trip (timing_t *self, int64_t ns);

/*  Returns how long a request for a lease may take. It can wait behind a merge on a slow link. */
uint64_t timing_request_ns (const timing_t *self);
/*  Returns by how much reports may be delayed, besides the patience. On some lanes they wait behind
    merges. */
uint64_t timing_silence_ns (const timing_t *self);
/*  Returns for how long the program may stay without a call; 0: it is stalled. */
uint64_t timing_patience_ns (const timing_t *self, int64_t now_ns);
/*  Returns the duration of the current step if that is far above the usual one; else 0. */
uint64_t timing_overrun_ns (const timing_t *self, int64_t now_ns);
