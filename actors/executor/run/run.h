/*  run - a rank on this worker, from its order to its stored outputs

        new -> fetching -> preparing <-> ready -> starting -> running -> copying -> storing -> ended

    A run skips the stages that its job does not need, and begins again with each attempt.

    A run is pure: it has no context, clock or socket. The caller passes an event to run_step, and carries
    out the actions before the next step. It sends RUN_PURSUE after each change, and at run_due_ns. It may
    read the fields. A file uses only those in later lines:

        run                               the step and its invariants
        start adopt                       up to the start of the program; a restart of the worker
        processes files                   signals and memory; checkpoints and outputs
        state                             the data, and what is reported
*/
#pragma once

#include "actors/executor/run/state.h"

void run_init (run_t *self, const char *job_id, uint64_t rank);
void run_free (run_t *self);
/*  Takes an event, replaces self->actions, and asserts the invariants. */
void run_step (run_t *self, const run_facts_t *facts, const run_event_t *event);
/*  Returns INT64_MAX if it waits for no time. */
int64_t run_due_ns (const run_t *self);
/*  Returns true if it needs the reply to its last request, other than RUN_COPY. */
bool run_awaits_reply (const run_t *self);
/*  Returns true if it is live, and a stop would wait for no process and no file. */
bool run_stops_at_once (const run_t *self);
/*  Returns true if a worker that ends must still wait for it. */
bool run_delays_end (const run_t *self, worker_ending_t ending);
