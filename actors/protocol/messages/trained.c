/*  trained - how far a training has got, for the comparison with its newest model */
#include "actors/protocol/messages/trained.h"

/* clang-format off */
#define RECORD_SELF trained_t
RECORD_DEFINE (trained, 0, 0, "How far a training has got.", TRAINED)
#undef RECORD_SELF
/* clang-format on */

/*  The highest progress need not be the newest: a restart can take the training back. */
static bool is_news (const trained_t *known, const trained_t *report, int64_t clock_ms)
{
    return report->progress && report->progress != known->progress && report->step_ms >= 0 &&
           report->step_ms <= clock_ms - known->step_ms;
}

bool trained_is_due (const trained_t *known, const trained_t *report, int64_t clock_ms)
{
    return is_news (known, report, clock_ms) &&
           (!known->progress || clock_ms - known->step_ms >= TRAINED_PERIOD_MS);
}

void trained_take (trained_t *known, const trained_t *report, int64_t clock_ms)
{
    if (!is_news (known, report, clock_ms))
        return;
    /*  A rank that has just started does not know the last exchange. */
    const uint64_t former = known->common <= report->progress ? known->common : 0;
    *known = (trained_t){.progress = report->progress,
                         .common = report->common ? report->common : former,
                         .step_ms = clock_ms - report->step_ms};
}
