/*  program - a simulated rank for ranks_bench

    Its contributor and its participant are the real actors. The program calls them as nexus.torch does
    when it merges in the background, and a timer stands in for each step.
*/
#pragma once

#include "actors/aggregator/contributor/contributor.h"
#include "actors/aggregator/coordinator/participant_actor.h"
#include "runtime/simulator/simulator.h"

enum {
    PARTS = 4,
    CHUNK_BYTES = 4096,
    FRAGMENTS = 2,
    FLOATS = PARTS * CHUNK_BYTES / sizeof (float), /* of a fragment */
    EVERY = 100,                                   /* steps of the fastest rank in a cycle */
};

/*  What all ranks of the job share. */
typedef struct {
    uint64_t batches; /* of the only epoch; 0: it may not begin yet */
    uint64_t trained, dropped, rejected;
    int64_t ended_ns; /* when a rank first saw the end of the epoch; 0: none has */
    simulator_t *sim;
} training_t;

typedef struct {
    contributor_call_t call;
    bool is_open, has_ended;
    float base[FLOATS], sent[FLOATS];
} fragment_t;

typedef enum { STAGE_JOINS, STAGE_WAITS, STAGE_READS, STAGE_TRAINS, STAGE_FINISHED } stage_t;

/*  All zero, except for the first three fields. It must outlive its node. */
typedef struct {
    training_t *training;
    int64_t step_ns;
    contributor_args_t args; /* job, rank, world, attempt and agent */

    stage_t stage;
    contributor_shared_t counters;
    participant_shared_t *shared;
    fragment_t fragments[FRAGMENTS];
    uint64_t timeline;
    bool founds, is_in_epoch, is_in_step;
    participant_lease_t lease;
    uint64_t left; /* batches of the lease */
    uint8_t expected[FRAGMENTS][512];
} program_t;

void program_spawn (program_t *self, unsigned node);
/*  Prints why the benchmark cannot go on, and ends it. */
_Noreturn void ranks_fail (const char *what, const char *why);
