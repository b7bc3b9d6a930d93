/*  exchange_time - estimates how long an exchange takes, from the places of a job's aggregators

    Each site has one link to all others. The parts of the parameters are equally large. For each part:

    - each site with ranks sends its sums to the site that serves the part, and gets as many results;
    - that site sends the update to the second copy, if this is at another site.

    All of it travels at once, so the slowest direction of a link decides. Amounts are in models, as they are
    encoded. So times are in seconds for each byte of such a model. Round trips are left out.

    Pure.
*/
#pragma once

#include "actors/protocol/messages/job.h"

typedef struct {
    double uplink, downlink; /* bytes a second; above 0 */
    size_t sums;             /* that it sends for a part that another site serves; 0: no ranks */
    size_t serves;           /* parts whose copy in use is here */
    size_t far_copies;       /* those of them whose second copy is at another site */
    size_t guest_copies;     /* second copies of parts that other sites serve */
} exchange_site_t;

/*  A part that no site serves yet counts as if a site outside the list served it. */
typedef struct {
    exchange_site_t *sites;
    size_t site_count;
    size_t parts; /* above 0 */
    size_t sums;  /* of all sites */
} exchange_plan_t;

typedef struct {
    double slowest; /* until all ranks have the result */
    /*  The geometric mean over the sites with ranks. Each waits for its own link, and for those of the sites
        that serve. It shows what the others gain although one site is very slow. */
    double typical;
    size_t bottleneck; /* the site with the slowest link */
} exchange_time_t;

/*  Returns the sums of a site with so many ranks: one, unless the job has no relays (actors/aggregator/level.h). */
size_t exchange_count_sums (const job_t *job, size_t ranks);

/*  Return how many models a site sends and receives in an exchange. It need not be in the plan's list. */
double exchange_count_sent (const exchange_plan_t *plan, const exchange_site_t *site);
double exchange_count_received (const exchange_plan_t *plan, const exchange_site_t *site);
/*  Returns the time that the site's link needs for that. */
double exchange_time_of_site (const exchange_plan_t *plan, const exchange_site_t *site);

exchange_time_t exchange_time_estimate (const exchange_plan_t *plan);
/*  Returns how many times as fast an exchange becomes; at most 1 if its slowest link needs longer. */
double exchange_time_find_gain (const exchange_time_t *before, const exchange_time_t *after);
