/*  preemption - ranks of elastic jobs make room for a job of a higher priority */
#include "actors/scheduler/preemption.h"

#include "actors/scheduler/resources.h"
#include "runtime/planted.h"

#include <stdlib.h>

enum { FAILURES_MAX = 8 }; /* jobs in a plan for which it looks for room in vain */

/*  An elastic job. */
typedef struct {
    const cluster_job_t *job;
    size_t spare; /* ranks that it can still give */
} donor_t;

typedef struct candidate candidate_t;
struct candidate {
    donor_t *donor;
    const task_t *task;
    size_t worker;
    candidate_t *next;            /* on the same worker */
    const cluster_job_t *for_job; /* gets its resources; or NULL */
};

struct preemption {
    cluster_state_t *cluster;
    arena_t *arena;
    donor_t *donors;
    size_t donor_count;
    candidate_t *candidates; /* in the order in which they leave */
    size_t count;
    size_t failures;
};

/*  A worker, while room is made for one job. */
typedef struct {
    bool is_open;     /* more ranks of the job may fit there */
    resources_t room; /* free after the chosen ranks have left */
    size_t ranks;     /* of the job that fit into that */
} offer_t;

/*  ---- who could leave --------------------------------------------------------------------- */

/*  First those that leave anyway, then those whose loss costs least. */
static int by_cost (const void *a, const void *b)
{
    const candidate_t *x = a, *y = b;
    const job_t *of_x = &x->donor->job->job, *of_y = &y->donor->job->job;
    if (x->task->leaving != y->task->leaving)
        return x->task->leaving ? -1 : 1;
    if (of_x->spec.priority != of_y->spec.priority)
        return of_x->spec.priority < of_y->spec.priority ? -1 : 1;
    if (x->task->phase != y->task->phase)
        return x->task->phase == TASK_ASSIGNED ? -1 : 1;
    if (x->task->rank != y->task->rank)
        return x->task->rank > y->task->rank ? -1 : 1;
    return of_x->number > of_y->number ? -1 : of_x->number < of_y->number;
}

static bool may_give (const cluster_job_t *job)
{
    return job_is_elastic (&job->job) && job->job.epoch && job->job.phase != JOB_STOPPING;
}

static void add_donor (preemption_t *self, const cluster_job_t *job)
{
    donor_t *donor = &self->donors[self->donor_count++];
    size_t kept = job->counts.needed;
    for (const task_t *task = job->tasks; task < job->tasks + job->task_count; task++) {
        const cluster_worker_t *worker = cluster_worker_of_task (self->cluster, task);
        if (worker && worker_is_silent (&worker->worker))
            kept += !task->lost && !task->leaving; /* it is no replacement for another one */
        else if (worker && task->rank && strcmp (task->yields_to, job->job.id) != 0)
            self->candidates[self->count++] = (candidate_t){
                .donor = donor, .task = task, .worker = (size_t)(worker - self->cluster->workers)};
    }
    bool has_spare = !job->counts.is_finished && job->counts.staying > kept;
    *donor = (donor_t){job, has_spare ? job->counts.staying - kept : 0};
}

preemption_t *preemption_new (cluster_state_t *cluster, arena_t *arena)
{
    size_t jobs = 0, ranks = 0;
    for (size_t i = 0; i < cluster->job_count; i++)
        if (may_give (cluster->jobs[i])) {
            jobs++;
            ranks += cluster->jobs[i]->counts.placed;
        }
    preemption_t *self = ranks ? arena_alloc (arena, sizeof (*self)) : NULL;
    if (!self)
        return NULL;
    *self = (preemption_t){.cluster = cluster,
                           .arena = arena,
                           .donors = arena_alloc (arena, jobs * sizeof (donor_t)),
                           .candidates = arena_alloc (arena, ranks * sizeof (candidate_t))};
    candidate_t **first = arena_alloc (arena, (cluster->worker_count + 1) * sizeof (candidate_t *));
    if (!self->donors || !self->candidates || !first)
        return NULL;
    for (size_t i = 0; i < cluster->job_count; i++)
        if (may_give (cluster->jobs[i]))
            add_donor (self, cluster->jobs[i]);
    qsort (self->candidates, self->count, sizeof (candidate_t), by_cost);
    for (size_t i = self->count; i-- > 0;) {
        candidate_t *candidate = &self->candidates[i];
        candidate->next = first[candidate->worker];
        first[candidate->worker] = candidate;
    }
    return self;
}

/*  ---- who leaves ---------------------------------------------------------------------------- */

static bool may_take (const candidate_t *candidate, const cluster_job_t *job)
{
    int64_t priority = candidate->donor->job->job.spec.priority - PLANTED (PREEMPT_EQUALS);
    return !candidate->for_job && priority < job->job.spec.priority &&
           (candidate->task->leaving || candidate->donor->spare);
}

static void take (candidate_t *candidate, const cluster_job_t *job)
{
    candidate->for_job = job;
    candidate->donor->spare -= !candidate->task->leaving;
}

static void give_back (candidate_t *candidate, const cluster_job_t *job)
{
    if (candidate->for_job != job)
        return;
    candidate->for_job = NULL;
    candidate->donor->spare += !candidate->task->leaving;
}

/*  Takes ranks of one worker, from first on, until more ranks of the job fit there. Returns how many
    more. A worker's candidates are taken in their order, so none from first on is taken yet. */
static size_t clear_place (candidate_t *first, const cluster_job_t *job, offer_t *offer)
{
    resources_t room = offer->room;
    for (candidate_t *candidate = first; candidate; candidate = candidate->next) {
        if (!may_take (candidate, job))
            continue;
        take (candidate, job);
        room = resources_add (room, candidate->donor->job->job.spec.resources);
        size_t ranks = resources_count_fitting (&room, &job->job.spec.resources, job->needed);
        if (ranks == offer->ranks)
            continue;
        size_t more = ranks - offer->ranks;
        *offer = (offer_t){true, room, ranks};
        return more;
    }
    for (candidate_t *candidate = first; candidate; candidate = candidate->next)
        give_back (candidate, job);
    offer->is_open = false;
    return 0;
}

static bool is_reserved (const reservation_t *reservation, const cluster_worker_t *worker)
{
    for (size_t i = 0; reservation && i < reservation->places.count; i++)
        if (record_key_equal (&reservation->places.items[i].worker, &worker->worker.key))
            return true;
    return false;
}

/*  Returns the pool of a worker: the workers whose room adds up. That is its site if the job needs one. */
static size_t find_pool (const cluster_state_t *cluster, const cluster_job_t *job, size_t worker)
{
    return job->one_site ? cluster->workers[worker].site : 0;
}

/*  Counts for each pool how many ranks of the job fit without any change. */
static void list_offers (const cluster_state_t *cluster, const cluster_job_t *job,
                         const reservation_t *reservation, offer_t *offers, size_t *ranks)
{
    for (size_t i = 0; i < cluster->worker_count; i++) {
        const cluster_worker_t *worker = &cluster->workers[i];
        if (worker->gate != GATE_OPEN || !cluster_worker_is_allowed (cluster, i, job))
            continue;
        offers[i] = (offer_t){
            !is_reserved (reservation, worker), worker->free,
            resources_count_fitting (&worker->free, &job->job.spec.resources, job->needed)};
        ranks[find_pool (cluster, job, i)] += offers[i].ranks;
    }
}

/*  Takes ranks until the job fits into one pool. Returns that pool, or CLUSTER_NO_SITE. */
static size_t clear_pool (preemption_t *self, const cluster_job_t *job, offer_t *offers,
                          size_t *ranks)
{
    for (size_t pool = 0; pool < self->cluster->site_count; pool++)
        if (ranks[pool] >= job->needed)
            return pool;
    for (size_t i = 0; i < self->count; i++) {
        candidate_t *candidate = &self->candidates[i];
        const size_t pool = find_pool (self->cluster, job, candidate->worker);
        if (offers[candidate->worker].is_open && may_take (candidate, job))
            ranks[pool] += clear_place (candidate, job, &offers[candidate->worker]);
        if (ranks[pool] >= job->needed)
            return pool;
    }
    return CLUSTER_NO_SITE;
}

/*  Asks the chosen ranks of a job to leave. If out is full, the next plan does that. */
static void add_decision (const preemption_t *self, const donor_t *donor, const cluster_job_t *job,
                          queue_decisions_t *out)
{
    shrink_job_t shrink = {.job_id = donor->job->job.id, .yields_to = job->job.id};
    shrink.tasks.items =
        arena_alloc (self->arena, (donor->job->counts.placed + 1) * sizeof (place_t));
    for (size_t i = 0; shrink.tasks.items && i < self->count; i++) {
        const candidate_t *candidate = &self->candidates[i];
        if (candidate->donor == donor && candidate->for_job == job && !candidate->task->leaving)
            shrink.tasks.items[shrink.tasks.count++] =
                (place_t){candidate->task->rank, candidate->task->worker};
    }
    if (shrink.tasks.count && out->count < QUEUE_DECISIONS_MAX)
        out->items[out->count++] =
            (queue_decision_t){.job = donor->job, .shrinks = true, .shrink = shrink};
}

static bool has_candidate (const preemption_t *self, const cluster_job_t *job)
{
    for (size_t i = 0; i < self->donor_count; i++)
        if (self->donors[i].job->job.spec.priority - PLANTED (PREEMPT_EQUALS) <
            job->job.spec.priority)
            return true;
    return false;
}

/*  Room for its ranks would not help a job whose aggregators fit nowhere. */
static bool has_host (const cluster_state_t *cluster, const cluster_job_t *job)
{
    for (size_t i = 0; i < cluster->worker_count && job->shard_count; i++)
        if (cluster_worker_can_host (&cluster->workers[i], job))
            return true;
    return !job->shard_count;
}

size_t preemption_make_room (preemption_t *self, const cluster_job_t *job,
                             const reservation_t *reservation, queue_decisions_t *out)
{
    cluster_state_t *cluster = self->cluster;
    if (self->failures == FAILURES_MAX || !has_candidate (self, job) || !has_host (cluster, job))
        return 0;
    offer_t *offers = arena_alloc (self->arena, (cluster->worker_count + 1) * sizeof (*offers));
    size_t *ranks = arena_alloc (self->arena, (cluster->site_count + 1) * sizeof (*ranks));
    if (!offers || !ranks)
        return 0;
    list_offers (cluster, job, reservation, offers, ranks);
    const size_t pool = clear_pool (self, job, offers, ranks);
    size_t leaving = 0;
    for (size_t i = 0; i < self->count; i++) {
        if (find_pool (cluster, job, self->candidates[i].worker) != pool)
            give_back (&self->candidates[i], job);
        leaving += self->candidates[i].for_job == job;
    }
    self->failures += !leaving;
    for (size_t i = 0; leaving && i < cluster->worker_count; i++) {
        resources_t kept = resources_multiply (&job->job.spec.resources, offers[i].ranks);
        resources_t *free = &cluster->workers[i].free;
        if (offers[i].ranks && find_pool (cluster, job, i) == pool)
            *free = resources_min (*free, resources_subtract (offers[i].room, kept));
    }
    for (size_t i = 0; leaving && i < self->donor_count; i++)
        add_decision (self, &self->donors[i], job, out);
    return leaving;
}
