/*  exchange_time - estimates how long an exchange takes, from the places of a job's aggregators */
#include "actors/protocol/rules/exchange_time.h"

#include "actors/protocol/rules/gang.h"

#include <assert.h>
#include <math.h>

size_t exchange_count_sums (const job_t *job, size_t ranks)
{
    const aggregation_t *aggregation = &job->spec.aggregation;
    const bool has_relays = !aggregation->exact && (!aggregation->quorum || job_is_elastic (job));
    return ranks && has_relays ? 1 : ranks;
}

/*  Sums and results are as many in both directions. */
static double count_models (const exchange_plan_t *plan, const exchange_site_t *site, size_t copies)
{
    assert (plan->parts > 0 && site->serves <= plan->parts && site->sums <= plan->sums);
    const size_t as_member = (plan->parts - site->serves) * site->sums;
    const size_t as_host = site->serves * (plan->sums - site->sums);
    return (double)(as_member + as_host + copies) / (double)plan->parts;
}

double exchange_count_sent (const exchange_plan_t *plan, const exchange_site_t *site)
{
    return count_models (plan, site, site->far_copies);
}

double exchange_count_received (const exchange_plan_t *plan, const exchange_site_t *site)
{
    return count_models (plan, site, site->guest_copies);
}

double exchange_time_of_site (const exchange_plan_t *plan, const exchange_site_t *site)
{
    assert (site->uplink > 0 && site->downlink > 0);
    return fmax (exchange_count_sent (plan, site) / site->uplink,
                 exchange_count_received (plan, site) / site->downlink);
}

exchange_time_t exchange_time_estimate (const exchange_plan_t *plan)
{
    exchange_time_t estimate = {.slowest = 0};
    double of_hosts = 0, logarithms = 0;
    size_t members = 0;
    for (size_t i = 0; i < plan->site_count; i++) {
        const double time = exchange_time_of_site (plan, &plan->sites[i]);
        if (time > estimate.slowest)
            estimate = (exchange_time_t){.slowest = time, .bottleneck = i};
        if (plan->sites[i].serves)
            of_hosts = fmax (of_hosts, time);
    }
    for (size_t i = 0; estimate.slowest > 0 && i < plan->site_count; i++) {
        if (!plan->sites[i].sums)
            continue;
        logarithms += log (fmax (of_hosts, exchange_time_of_site (plan, &plan->sites[i])));
        members++;
    }
    estimate.typical = members ? exp (logarithms / (double)members) : 0;
    return estimate;
}

static double divide (double before, double after)
{
    if (after > 0)
        return before / after;
    return before > 0 ? HUGE_VAL : 1;
}

double exchange_time_find_gain (const exchange_time_t *before, const exchange_time_t *after)
{
    const double slowest = divide (before->slowest, after->slowest);
    return slowest < 1 - 1e-9 ? slowest : fmax (slowest, divide (before->typical, after->typical));
}
