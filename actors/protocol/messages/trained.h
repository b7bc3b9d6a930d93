/*  trained - how far a training has got, for the comparison with its newest model

    A rank tells its worker every second, and the worker's reports carry the figures. The job in the ledger
    gets those of the newest step: every few seconds, and with the end of each run. So they outlast the ranks
    and their workers. The functions are pure.
*/
#pragma once

#include "runtime/record/record.h"

#define TRAINED_MAX UINT64_C (1000000000000000)
enum { TRAINED_PERIOD_MS = 10000 };

/* clang-format off */
#define TRAINED(F) \
    F (UINT, progress, _, .since = 5, .max = TRAINED_MAX, .doc = "As run.progress counts; 0: not known.") \
    F (UINT, common, _, .since = 5, .max = TRAINED_MAX, .doc = "The model of the last exchange has at least this progress; 0: not known.") \
    F (INT, step_ms, _, .since = 5, .unit = "ms", .doc = "When that step was: in a job on the cluster clock, in a report the time since then.")
RECORD_DECLARE (trained, TRAINED)
/* clang-format on */

/*  Returns true if the job's figures are old enough for a command only for this report. */
bool trained_is_due (const trained_t *known, const trained_t *report, int64_t clock_ms);
/*  Takes the report into the job's figures, unless these are of a later step. */
void trained_take (trained_t *known, const trained_t *report, int64_t clock_ms);
