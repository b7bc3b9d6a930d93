/*  reservation - the resources that are kept for the first job in the queue */
#include "actors/scheduler/reservation.h"

#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/rules/gpu_range.h"
#include "actors/protocol/rules/preparation.h"
#include "actors/scheduler/devices.h"
#include "actors/scheduler/resources.h"
#include "actors/scheduler/tenancy.h"

#include <stdio.h>

enum { PATIENCE_MS = 600000, UNKNOWN_MIN_MS = 60000 };

/*  Returns which share of the needed resources is free, from 0 to 1, for the scarcest of them. */
static double share_of (resources_t need, resources_t free)
{
    double share = need.cpu > free.cpu ? free.cpu / need.cpu : 1;
    if (need.memory > free.memory && (double)free.memory / (double)need.memory < share)
        share = (double)free.memory / (double)need.memory;
    if (need.gpus > free.gpus && (double)free.gpus / (double)need.gpus < share)
        share = (double)free.gpus / (double)need.gpus;
    return share;
}

/*  ---- when resources become free -------------------------------------------------------- */

/*  The end of a rank, and what becomes free then. */
typedef struct {
    int64_t end_ms;
    bool certain; /* not only expected */
    resources_t used;
} release_t;

static int64_t find_end (const job_t *job, int64_t clock_ms, bool *ret_certain)
{
    const job_spec_t *spec = &job->spec;
    int64_t ran_ms = preparation_net_runtime_ms (job, clock_ms);
    *ret_certain = spec->max_runtime_ms && spec->max_runtime_ms < INT64_MAX / 4;
    if (*ret_certain) {
        int64_t end_ms = clock_ms - ran_ms + (int64_t)(spec->max_runtime_ms + spec->stop.grace_ms);
        return end_ms > clock_ms ? end_ms : clock_ms;
    }
    return clock_ms + (ran_ms > UNKNOWN_MIN_MS ? ran_ms : UNKNOWN_MIN_MS);
}

static int by_end (const void *a, const void *b)
{
    const release_t *x = a, *y = b;
    return x->end_ms < y->end_ms ? -1 : x->end_ms > y->end_ms;
}

/*  Returns what the present plan has placed on the worker: no job's record has it yet. */
static resources_t placed_now (const cluster_worker_t *worker, resources_t known)
{
    return resources_subtract (resources_subtract (worker->worker.resources, worker->free), known);
}

/*  Lists the other jobs' ranks on a worker in the order in which they end. Free the result. */
static release_t *list_releases (const cluster_worker_t *worker, const cluster_job_t *except,
                                 int64_t clock_ms, size_t *ret_count)
{
    size_t count = 0, room = 2;
    resources_t known = {.cpu = 0};
    for (size_t i = 0; i < worker->jobs.count; i++)
        room += worker->jobs.items[i]->task_count;
    release_t *releases = memory_new (room * sizeof (*releases));
    for (size_t i = 0; i < worker->jobs.count; i++) {
        const cluster_job_t *job = worker->jobs.items[i];
        release_t release = {.certain = false};
        release.end_ms = find_end (&job->job, clock_ms, &release.certain);
        for (size_t t = 0; t < job->task_count; t++) {
            if (!task_is_placed (&job->tasks[t]) ||
                !record_key_equal (&job->tasks[t].worker, &worker->worker.key))
                continue;
            release.used = task_resources (&job->job.spec, &job->tasks[t]);
            known = resources_add (known, release.used);
            if (job != except)
                releases[count++] = release;
        }
    }
    resources_t placed = placed_now (worker, known);
    if (placed.cpu > 1e-6 || placed.memory || placed.gpus)
        releases[count++] = (release_t){.end_ms = clock_ms + UNKNOWN_MIN_MS, .used = placed};
    qsort (releases, count, sizeof (*releases), by_end);
    *ret_count = count;
    return releases;
}

/*  ---- choosing workers ------------------------------------------------------------------ */

/*  A place for one more rank on a worker, from that time on. */
typedef struct {
    int64_t from_ms;
    size_t worker;
    bool certain;
} slot_t;

typedef ARRAY (slot_t) slots_t;

/*  Adds the slots that a worker has for the job, at most as many as the job needs. */
static void add_slots (slots_t *slots, const cluster_state_t *cluster, size_t index,
                       const cluster_job_t *job, int64_t clock_ms)
{
    const cluster_worker_t *worker = &cluster->workers[index];
    const resources_t *need = &job->job.spec.resources;
    const resources_t capacity = devices_capacity (worker, job);
    size_t count, next = 0, needed = resources_count_fitting (&capacity, need, job->needed);
    release_t *releases = list_releases (worker, job, clock_ms, &count);
    resources_t room = devices_room (worker, job);
    slot_t slot = {.from_ms = clock_ms, .worker = index, .certain = true};
    if (!tenancy_admits (worker, job)) { /* all that is there must end, also aggregators */
        room = capacity;
        next = count;
        slot.from_ms = count ? releases[count - 1].end_ms : clock_ms + UNKNOWN_MIN_MS;
        slot.certain = false;
    }
    for (size_t found = 0; found < needed;) {
        if (resources_fit (&room, need)) {
            room = resources_subtract (room, *need);
            *array_add (slots) = slot;
            found++;
        } else if (next == count)
            break;
        else {
            room = resources_add (room, releases[next].used);
            slot.from_ms = releases[next].end_ms;
            slot.certain &= releases[next++].certain;
        }
    }
    free (releases);
}

static int by_time (const void *a, const void *b)
{
    const slot_t *x = a, *y = b;
    if (x->from_ms != y->from_ms)
        return x->from_ms < y->from_ms ? -1 : 1;
    return x->worker < y->worker ? -1 : x->worker > y->worker;
}

static int by_worker (const void *a, const void *b)
{
    size_t x = ((const slot_t *)a)->worker, y = ((const slot_t *)b)->worker;
    return x < y ? -1 : x > y;
}

/*  Keeps the slots of the site that is the first to have enough. They are sorted by time. */
static void keep_one_site (slots_t *slots, const cluster_state_t *cluster, size_t needed)
{
    size_t *counts = memory_new ((cluster->site_count + 1) * sizeof (*counts));
    size_t site = CLUSTER_NO_SITE, kept = 0;
    for (size_t i = 0; i < slots->count && site == CLUSTER_NO_SITE; i++)
        if (++counts[cluster->workers[slots->items[i].worker].site] == needed)
            site = cluster->workers[slots->items[i].worker].site;
    for (size_t i = 0; i < slots->count; i++)
        if (cluster->workers[slots->items[i].worker].site == site)
            slots->items[kept++] = slots->items[i];
    slots->count = kept;
    free (counts);
}

/*  Chooses the workers where the job fits first. Returns false if it never fits. */
static bool choose_places (reservation_t *self, const cluster_state_t *cluster,
                           const cluster_job_t *job, int64_t clock_ms)
{
    slots_t slots = {.items = NULL};
    size_t needed = job->needed;
    bool certain = true;
    for (size_t i = 0; i < cluster->worker_count; i++)
        if (cluster_worker_is_allowed (cluster, i, job))
            add_slots (&slots, cluster, i, job, clock_ms);
    self->places.count = 0;
    if (slots.count)
        qsort (slots.items, slots.count, sizeof (slot_t), by_time);
    if (job->one_site)
        keep_one_site (&slots, cluster, needed);
    if (!needed || slots.count < needed) {
        array_free (&slots);
        return false;
    }
    for (size_t i = 0; i < needed; i++)
        certain &= slots.items[i].certain;
    self->start_ms = certain ? slots.items[needed - 1].from_ms : 0;
    qsort (slots.items, needed, sizeof (slot_t), by_worker);
    for (size_t i = 0; i < needed; i++) {
        if (!i || slots.items[i].worker != slots.items[i - 1].worker)
            array_add (&self->places)->worker = cluster->workers[slots.items[i].worker].worker.key;
        self->places.items[self->places.count - 1].ranks++;
    }
    array_free (&slots);
    return true;
}

/*  ---- keeping resources ----------------------------------------------------------------- */

/*  Returns what other jobs may use on the worker without a time limit: what is left when the
    reserved ranks run beside all ranks that do not end before them. */
static resources_t find_gap (const reservation_t *self, const cluster_worker_t *worker,
                             const cluster_job_t *job, resources_t kept, int64_t clock_ms)
{
    resources_t room = worker->free;
    size_t count = 0;
    release_t *releases = self->start_ms ? list_releases (worker, job, clock_ms, &count) : NULL;
    for (size_t i = 0; i < count; i++)
        if (releases[i].certain && releases[i].end_ms <= self->start_ms)
            room = resources_add (room, releases[i].used);
    free (releases);
    return resources_min (worker->free, resources_subtract (room, kept));
}

/*  Returns true if the ranks can still go to the chosen workers. */
static bool is_valid (const reservation_t *self, const cluster_state_t *cluster,
                      const cluster_job_t *job)
{
    uint64_t ranks = 0;
    size_t site = CLUSTER_NO_SITE;
    for (size_t i = 0; i < self->places.count; i++) {
        const cluster_worker_t *worker =
            cluster_find_worker (cluster, &self->places.items[i].worker);
        resources_t kept =
            resources_multiply (&job->job.spec.resources, self->places.items[i].ranks);
        if (!worker ||
            !cluster_worker_is_allowed (cluster, (size_t)(worker - cluster->workers), job) ||
            !resources_fit (&worker->worker.resources, &kept) ||
            (job->one_site && i && worker->site != site))
            return false;
        site = worker->site;
        ranks += self->places.items[i].ranks;
    }
    return ranks && ranks == job->needed;
}

/*  Takes the reserved resources off the workers. */
static void keep_resources (reservation_t *self, cluster_state_t *cluster, const cluster_job_t *job,
                            int64_t clock_ms)
{
    double share = 0;
    for (size_t i = 0; i < self->places.count; i++) {
        cluster_worker_t *worker = cluster_find_worker (cluster, &self->places.items[i].worker);
        resources_t kept = devices_reserve (worker, job, self->places.items[i].ranks);
        share += share_of (kept, worker->free);
        resources_t left = find_gap (self, worker, job, kept, clock_ms);
        if (worker->devices.reserved_for) /* the GPUs that become free may be of another kind */
            left.gpus = resources_subtract (worker->free, kept).gpus;
        worker->reserved = resources_subtract (worker->free, left);
        worker->free = left;
        tenancy_keep (worker, job);
    }
    if (share > self->share + 1e-6) {
        self->share = share;
        self->progress_ms = clock_ms;
    }
}

void reservation_clear (reservation_t *self)
{
    array_free (&self->places);
    *self = (reservation_t){.start_ms = 0};
}

reservation_t reservation_copy (const reservation_t *self)
{
    reservation_t copy = *self;
    memset (&copy.places, 0, sizeof (copy.places));
    for (size_t i = 0; i < self->places.count; i++)
        *array_add (&copy.places) = self->places.items[i];
    return copy;
}

bool reservation_make (reservation_t *self, cluster_state_t *cluster, const cluster_job_t *job,
                       int64_t clock_ms)
{
    if (strcmp (self->job_id, job->job.id) != 0) {
        reservation_clear (self);
        snprintf (self->job_id, sizeof (self->job_id), "%s", job->job.id);
        self->patience_ms = PATIENCE_MS;
        self->progress_ms = clock_ms;
    }
    bool stuck = clock_ms - self->progress_ms >= self->patience_ms;
    if (!self->places.count || stuck || !is_valid (self, cluster, job)) {
        if (!choose_places (self, cluster, job, clock_ms)) {
            reservation_clear (self);
            return false;
        }
        self->share = 0;
        self->progress_ms = clock_ms;
        self->patience_ms *= stuck && self->patience_ms < INT64_MAX / 4 ? 2 : 1;
    }
    keep_resources (self, cluster, job, clock_ms);
    return true;
}

/*  ---- lending --------------------------------------------------------------------------- */

/*  Returns true if the job has a rank, or an aggregator that takes memory or the whole worker, on a
    worker of the reservation. */
static bool is_in_the_way (const reservation_t *self, const cluster_state_t *cluster,
                           const cluster_job_t *job)
{
    for (size_t t = 0; job->job.epoch && t < job->task_count; t++)
        for (size_t i = 0; task_is_placed (&job->tasks[t]) && i < self->places.count; i++)
            if (record_key_equal (&job->tasks[t].worker, &self->places.items[i].worker))
                return true;
    for (size_t s = 0; job->job.epoch && s < job->shard_count; s++)
        for (size_t i = 0; i < self->places.count; i++)
            if (record_key_equal (&job->shards[s].worker, &self->places.items[i].worker) &&
                (job->job.shard_memory ||
                 cluster_find_worker (cluster, &job->shards[s].worker)->tenancy.is_limited))
                return true;
    return false;
}

static bool ends_in_time (const reservation_t *self, const cluster_job_t *job, int64_t clock_ms)
{
    const job_spec_t *spec = &job->job.spec;
    int64_t left_ms = self->start_ms - clock_ms;
    /*  Nobody knows how long a set-up takes. */
    if (job_needed_features (spec) & WORKER_FEATURE_SETUP)
        return false;
    return !job->job.epoch && left_ms > 0 && spec->max_runtime_ms &&
           spec->max_runtime_ms < (uint64_t)left_ms &&
           spec->max_runtime_ms + spec->stop.grace_ms <= (uint64_t)left_ms;
}

bool reservation_lend (const reservation_t *self, cluster_state_t *cluster,
                       const cluster_job_t *job, int64_t clock_ms)
{
    if (!ends_in_time (self, job, clock_ms) && !is_in_the_way (self, cluster, job))
        return false;
    for (size_t i = 0; i < self->places.count; i++) {
        cluster_worker_t *worker = cluster_find_worker (cluster, &self->places.items[i].worker);
        worker->gap = worker->free;
        worker->devices.is_lent = true;
        worker->free = resources_add (worker->free, worker->reserved);
    }
    return true;
}

void reservation_return (const reservation_t *self, cluster_state_t *cluster)
{
    /*  What the job uses comes from the reserved resources first: they are free again in time. */
    for (size_t i = 0; i < self->places.count; i++) {
        cluster_worker_t *worker = cluster_find_worker (cluster, &self->places.items[i].worker);
        resources_t gap = resources_min (worker->free, worker->gap);
        worker->reserved = resources_subtract (worker->free, gap);
        worker->free = gap;
        worker->devices.is_lent = false;
    }
}
