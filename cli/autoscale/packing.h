/*  packing - how many machines of which pool the waiting jobs need

    Pure. Places the demand in its order on the free resources of workers and of machines that are
    on their way (first fit), and then on new machines. A gang gets machines for all its ranks or for
    none, and at one site if that is possible.
*/
#pragma once

#include "actors/protocol/messages/scaling.h"
#include "cli/autoscale/pools.h"

/*  A worker, or a machine that will be one. */
typedef struct {
    const machine_pool_t *pool; /* NULL: it belongs to none */
    const worker_t *worker;     /* NULL: the pool describes it */
    resources_t free;
    bool needed; /* result: waiting jobs need it */
} bin_t;

typedef struct {
    const machine_pool_t *pool;
    double price_hour;
    size_t room;    /* machines that it may still add */
    bool is_paused; /* for the jobs that are placed next */
} offer_t;

typedef struct {
    bin_t *bins; /* with space for the room of all offers */
    size_t bin_count;
    offer_t offers[POOLS_MAX];
    size_t offer_count;
} packing_t;

/*  Appends the bin of a new machine, and takes it off the offer's room, which must not be 0. */
bin_t *packing_add (packing_t *self, offer_t *offer);

/*  Places one group of jobs, and appends bins for it. Returns whether all its jobs have a place. */
bool packing_place (packing_t *self, const demand_t *demand);

/*  Returns whether a rank of these jobs can run on a machine of the pool. */
bool packing_suits (const machine_pool_t *pool, const demand_t *demand);
/*  Returns why the worker runs none of these jobs, whatever its size; or NULL. */
const char *packing_find_refusal (const worker_t *worker, const demand_t *demand);
/*  Returns whether these jobs cannot use a worker, even if it is empty, although its pool suits them. */
bool packing_disappoints (const machine_pool_t *pool, const worker_t *worker,
                          const demand_t *demand);
