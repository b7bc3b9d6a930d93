/*  packing - how many machines of which pool the waiting jobs need */
#include "cli/autoscale/packing.h"

#include "actors/protocol/rules/consent.h"
#include "actors/protocol/rules/constraints.h"
#include "actors/scheduler/resources.h"

#include <assert.h>
#include <math.h>

/*  Later gangs of a group get their machines when these have started. */
enum { GANGS_MAX = 1024 };

/*  Ranks that are placed in one step. */
typedef struct {
    const demand_t *demand;
    size_t ranks;
    size_t following; /* equal ranks that are placed next, and can use the rest of a machine */
    const char *site; /* NULL: any that the jobs allow */
} request_t;

typedef struct {
    size_t ranks; /* that have a place */
    size_t machines;
    double price_hour;
} result_t;

/*  ---- requirements ------------------------------------------------------------------ */

static bool allows_site (const demand_t *demand, const char *site)
{
    return !demand->sites.count || record_strings_has (&demand->sites, site);
}

static bool hosts_aggregators (const bin_t *bin)
{
    return !bin->worker || (bin->worker->lane && *bin->worker->lane);
}

const char *packing_find_refusal (const worker_t *worker, const demand_t *demand)
{
    if (demand->gang && demand->images && !(worker->features & WORKER_FEATURE_IMAGES))
        return "it cannot run images";
    return demand->user && *demand->user && !consent_accepts_user (worker, demand->user)
               ? "it accepts no jobs of this user"
               : NULL;
}

static size_t count_fitting (const bin_t *bin, const demand_t *demand, size_t max)
{
    const worker_t *worker = bin->worker;
    const machine_pool_t *pool = bin->pool;
    resources_t left = bin->free;
    constraints_t constraints = {.labels = demand->labels,
                                 .gpu_models = demand->gpu_models,
                                 .gpu_memory = demand->gpu_memory};
    if (!allows_site (demand, worker ? worker->site : pool->site) ||
        (worker && packing_find_refusal (worker, demand)))
        return 0;
    if (!demand->gang && demand->aggregators) /* no other worker could host them */
        return pool && hosts_aggregators (bin) ? max : 0;
    if (constraints_find_missing_label (&constraints,
                                        worker ? &worker->labels : &pool->machine.labels))
        return 0;
    if (worker && constraints_name_gpus (&constraints)) {
        uint64_t gpus = constraints_count_gpus (&constraints, worker);
        left.gpus = gpus < left.gpus ? gpus : left.gpus;
    } else if (!worker && !constraints_accept_gpu (&constraints, pool->machine.gpu_model,
                                                   pool->machine.gpu_memory))
        left.gpus = 0;
    return resources_count_fitting (&left, &demand->resources, max);
}

static size_t count_on_new (const machine_pool_t *pool, const demand_t *demand, size_t max)
{
    bin_t bin = {.pool = pool, .free = pool_resources (pool)};
    return demand->optional && !pool->grow_elastic ? 0 : count_fitting (&bin, demand, max);
}

bool packing_suits (const machine_pool_t *pool, const demand_t *demand)
{
    return count_on_new (pool, demand, 1) > 0;
}

bool packing_disappoints (const machine_pool_t *pool, const worker_t *worker,
                          const demand_t *demand)
{
    const bin_t bin = {.pool = pool, .worker = worker, .free = worker->resources};
    return packing_suits (pool, demand) &&
           (!count_fitting (&bin, demand, 1) || (demand->aggregators && !hosts_aggregators (&bin)));
}

/*  ---- placing ------------------------------------------------------------------------ */

static const char *site_of (const bin_t *bin)
{
    return bin->worker ? bin->worker->site : bin->pool->site;
}

static bool is_at (const request_t *request, const char *site)
{
    return !request->site || strcmp (request->site, site) == 0;
}

static void take (bin_t *bin, const demand_t *demand, size_t ranks)
{
    resources_t need = resources_multiply (&demand->resources, ranks);
    bin->free = resources_subtract (bin->free, need);
    bin->needed = true;
}

bin_t *packing_add (packing_t *self, offer_t *offer)
{
    assert (offer->room);
    offer->room--;
    self->bins[self->bin_count] =
        (bin_t){.pool = offer->pool, .free = pool_resources (offer->pool)};
    return &self->bins[self->bin_count++];
}

/*  Returns the offer with the lowest price for each rank that would use its machine, or NULL.
    taken counts machines that are not yet off the room. */
static offer_t *find_cheapest (packing_t *self, const request_t *request, size_t ranks,
                               const size_t *taken, double *ret_price_rank)
{
    offer_t *best = NULL;
    for (size_t i = 0; i < self->offer_count; i++) {
        offer_t *offer = &self->offers[i];
        size_t useful =
            !offer->is_paused && offer->room > taken[i] && is_at (request, offer->pool->site)
                ? count_on_new (offer->pool, request->demand, ranks + request->following)
                : 0;
        if (useful && (!best || offer->price_hour / (double)useful < *ret_price_rank)) {
            best = offer;
            *ret_price_rank = offer->price_hour / (double)useful;
        }
    }
    return best;
}

/*  Places as many ranks as possible. Without commit, it changes nothing. */
static result_t fill (packing_t *self, const request_t *request, bool commit)
{
    const demand_t *demand = request->demand;
    size_t taken[POOLS_MAX] = {0}, left = request->ranks;
    result_t result = {0};
    for (size_t i = 0; left && i < self->bin_count; i++) {
        bin_t *bin = &self->bins[i];
        size_t ranks = is_at (request, site_of (bin)) ? count_fitting (bin, demand, left) : 0;
        if (ranks && commit)
            take (bin, demand, ranks);
        left -= ranks;
    }
    double price_rank = 0;
    for (offer_t *offer;
         left && (offer = find_cheapest (self, request, left, taken, &price_rank));) {
        size_t ranks = count_on_new (offer->pool, demand, left);
        if (commit)
            take (packing_add (self, offer), demand, ranks);
        else
            taken[offer - self->offers]++;
        left -= ranks;
        result.machines++;
        result.price_hour += price_rank * (double)ranks;
    }
    result.ranks = request->ranks - left;
    return result;
}

static bool place_gang (packing_t *self, request_t request)
{
    result_t anywhere = fill (self, &request, false);
    bool spreads = !request.demand->one_site;
    if (anywhere.ranks < request.ranks)
        return false;
    const char *best = NULL;
    double lowest = INFINITY;
    for (size_t i = 0; i < self->offer_count && (anywhere.machines || !spreads); i++) {
        request.site = self->offers[i].pool->site;
        result_t result = fill (self, &request, false);
        double price = result.machines ? result.price_hour : -1;
        if (result.ranks == request.ranks && price < lowest) {
            best = request.site;
            lowest = price;
        }
    }
    request.site = best;
    return (best || spreads) && fill (self, &request, true).ranks == request.ranks;
}

static bool place_ranks (packing_t *self, const demand_t *demand)
{
    if (demand->gang <= 1 || demand->optional) {
        request_t request = {.demand = demand, .ranks = demand->ranks};
        return fill (self, &request, true).ranks == request.ranks;
    }
    for (size_t job = 0; job < demand->jobs && job < GANGS_MAX; job++)
        if (!place_gang (self, (request_t){.demand = demand,
                                           .ranks = demand->gang,
                                           .following = (demand->jobs - job - 1) * demand->gang}))
            return false;
    return true;
}

bool packing_place (packing_t *self, const demand_t *demand)
{
    demand_t hosts = {.aggregators = true, .sites = demand->sites};
    return place_ranks (self, demand) &&
           (!demand->aggregators ||
            fill (self, &(request_t){.demand = &hosts, .ranks = 1}, true).ranks);
}
