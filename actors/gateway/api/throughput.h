/*  throughput - says in a sentence whether further machines help, and how far a training is

    The sentence compares the steps that reach the common model with those that the fastest machine
    makes in the time of its steps alone. Then it names what takes the rest of the time. Further
    sentences name a machine whose steps are lost, and say what helps.

    Pure functions.
*/
#pragma once

#include "actors/protocol/messages/api.h"

/*  What a worker has said about a rank. */
typedef struct {
    record_key_t key;   /* of the worker */
    const char *worker; /* its name */
    const rank_steps_t *steps;
} throughput_report_t;

typedef struct {
    const job_t *job;
    const task_t *tasks; /* by rank */
    size_t task_count;
    const throughput_report_t *reports; /* only those of the present runs count */
    size_t report_count;
    const job_profile_t *profile; /* for its workers and paths */
    int64_t now_ms;               /* since 1970 */
} throughput_facts_t;

/*  Fills out, with texts and ranks in the arena. Returns -1 if that is full. */
int throughput_describe (const throughput_facts_t *facts, arena_t *arena, job_throughput_t *out);
