/*  files - copies the checkpoints of a run to the masters, and stores its outputs */
#pragma once

#include "actors/executor/run/state.h"

void run_plan_first_copy (run_t *self);
/*  Returns when to look for a new checkpoint, or INT64_MAX. */
int64_t run_copy_due_ns (const run_t *self);
void run_copy_if_due (run_t *self);
void run_take_copied (run_t *self, const run_event_t *reply);
void run_take_progress (run_t *self, const char *text);

/*  Continues when no process of the program is left. */
void run_finish (run_t *self);
void run_copy_last (run_t *self);
void run_take_last_copied (run_t *self, const run_event_t *reply);
void run_store_outputs (run_t *self);
void run_take_stored (run_t *self, const run_event_t *reply);
