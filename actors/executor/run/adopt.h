/*  adopt - carries a run through a restart of its worker, in the format that all releases read */
#pragma once

#include "actors/executor/run/state.h"
#include "actors/protocol/messages/adopted.h"

/*  For a run that has its files; others begin again. The result points into the run. */
adopted_run_t run_leave (const run_t *self);
/*  Repeats the request that the former process had open. */
void run_adopt (run_t *self, const adopted_run_t *former);
