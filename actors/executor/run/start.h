/*  start - brings a run from its order to the start of its program */
#pragma once

#include "actors/executor/run/state.h"

/*  Follows the attempt of the order. */
void run_begin (run_t *self);
/*  Leaves RUN_READY if the order permits it. */
void run_start_unless_held (run_t *self);
void run_stop_unstarted (run_t *self);
/*  Returns true if its set-up must stop now. It may extend the limit instead. */
bool run_review_setup_limit (run_t *self);
void run_take_files (run_t *self, const run_event_t *reply);
void run_take_started (run_t *self, const run_event_t *reply);
/*  Continues after run_take_ended, which has written how. */
void run_end_setup (run_t *self, const process_ended_t *ended, const char *how);
