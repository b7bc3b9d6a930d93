/*  processes - stops the processes of a run, follows their memory, and says how they have ended */
#pragma once

#include "actors/executor/run/state.h"

/*  Sends the stop signal. */
void run_stop (run_t *self);
/*  Sends the markers and the SIGKILL that the order and the time require. */
void run_pursue_processes (run_t *self);
void run_report_peak (run_t *self);
void run_take_peak (run_t *self, const memory_peak_t *peak);
void run_take_excess (run_t *self, const memory_excess_t *excess);
void run_take_first_ended (run_t *self);
/*  Sets the outcome, and forgets the processes. The caller changes the stage. */
void run_take_ended (run_t *self, const process_ended_t *ended, char ret_how[RUN_REASON_SIZE]);
