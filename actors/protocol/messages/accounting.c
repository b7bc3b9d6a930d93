/*  accounting - the core hours, the GPU hours and the cost of a period */
#include "actors/protocol/messages/accounting.h"

#include <assert.h>
#include <math.h>

/* clang-format off */
#define RECORD_SELF account_totals_t
RECORD_DEFINE (account_totals, 0, 0, "Hours and cost.", ACCOUNT_TOTALS)
#undef RECORD_SELF
#define RECORD_SELF account_reading_t
RECORD_DEFINE (account_reading, 0, 0, "The totals of a job at one time.", ACCOUNT_READING)
#undef RECORD_SELF
#define RECORD_SELF job_account_t
RECORD_DEFINE (job_account, 0, 0, "When a job has claimed its hours.", JOB_ACCOUNT)
#undef RECORD_SELF
#define RECORD_SELF accounting_query_t
RECORD_DEFINE (accounting_query, 0, 0, "Asks for the hours and the cost of a period.", ACCOUNTING_QUERY)
#undef RECORD_SELF
#define RECORD_SELF user_account_t
RECORD_DEFINE (user_account, 0, 0, "The hours and the cost of a user.", USER_ACCOUNT)
#undef RECORD_SELF
#define RECORD_SELF accounting_t
RECORD_DEFINE (accounting, 0, 0, "The hours and the cost of a period.", ACCOUNTING)
#undef RECORD_SELF
/* clang-format on */

static double advance (double start, double rate, double span)
{
    return start + rate * span;
}

static account_totals_t interpolate (const account_reading_t *before,
                                     const account_reading_t *after, int64_t time_ms)
{
    const account_totals_t *a = &before->totals;
    const account_totals_t *b = &after->totals;
    const double span = (double)(after->time_ms - before->time_ms);
    const double part = span > 0 ? (double)(time_ms - before->time_ms) / span : 1;
    return (account_totals_t){advance (a->core_hours, b->core_hours - a->core_hours, part),
                              advance (a->gpu_hours, b->gpu_hours - a->gpu_hours, part),
                              advance (a->cost, b->cost - a->cost, part)};
}

static double relative (double difference, double total)
{
    return total > 0 ? fabs (difference) / total : 0;
}

/*  Returns the inner reading that its neighbours predict best. */
static size_t find_redundant (const account_reading_t *all, size_t count)
{
    const account_totals_t *total = &all[count - 1].totals;
    size_t best = 1;
    double least = HUGE_VAL;
    for (size_t i = 1; i + 1 < count; i++) {
        const account_totals_t *real = &all[i].totals;
        const account_totals_t guess = interpolate (&all[i - 1], &all[i + 1], all[i].time_ms);
        const double loss = relative (guess.core_hours - real->core_hours, total->core_hours) +
                            relative (guess.gpu_hours - real->gpu_hours, total->gpu_hours) +
                            relative (guess.cost - real->cost, total->cost);
        best = loss < least ? i : best;
        least = fmin (loss, least);
    }
    return best;
}

/*  A command can carry any time. */
static int64_t clamp_ms (int64_t ms, int64_t min_ms)
{
    return (int64_t)fmin (fmax ((double)ms, (double)min_ms), 1e15);
}

void account_add_reading (job_account_t *self, int64_t time_ms, int64_t clock_ms, double cost,
                          account_reading_t room[ACCOUNT_READINGS_MAX + 1])
{
    size_t count = self->readings.count;
    assert (count <= ACCOUNT_READINGS_MAX);
    for (size_t i = 0; i < count; i++)
        room[i] = self->readings.items[i];
    const account_reading_t last = count ? room[count - 1] : (account_reading_t){0};
    const int64_t passed_ms = clamp_ms (clock_ms, self->clock_ms) - self->clock_ms;
    const double hours = (double)passed_ms / 3600000;
    room[count++] = (account_reading_t){
        .time_ms = clamp_ms (time_ms ? time_ms : last.time_ms + passed_ms, last.time_ms),
        .totals = {advance (last.totals.core_hours, self->cores, hours),
                   advance (last.totals.gpu_hours, (double)self->gpus, hours), cost}};
    if (count > ACCOUNT_READINGS_MAX) {
        const size_t i = find_redundant (room, count--);
        memmove (&room[i], &room[i + 1], (count - i) * sizeof (*room));
    }
    self->readings.items = room;
    self->readings.count = count;
    self->clock_ms += passed_ms;
}

static account_totals_t find_totals (const job_account_t *self, int64_t time_ms)
{
    const account_reading_t *all = self->readings.items;
    for (size_t i = 0; i < self->readings.count; i++)
        if (all[i].time_ms > time_ms)
            return i ? interpolate (&all[i - 1], &all[i], time_ms) : all[0].totals;
    return self->readings.count ? all[self->readings.count - 1].totals : (account_totals_t){0};
}

bool account_sum (const job_account_t *self, int64_t since_ms, int64_t until_ms,
                  account_totals_t *sum)
{
    const account_totals_t start = find_totals (self, since_ms);
    const account_totals_t end = find_totals (self, until_ms);
    sum->core_hours += end.core_hours - start.core_hours;
    sum->gpu_hours += end.gpu_hours - start.gpu_hours;
    sum->cost += end.cost - start.cost;
    return !record_equal (&account_totals_record, &start, &end);
}
