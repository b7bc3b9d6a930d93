/*  preemption - ranks of elastic jobs, and preemptible jobs, make room for a job of a higher priority */
#include "actors/scheduler/preemption.h"

#include "actors/scheduler/devices.h"
#include "actors/scheduler/gang_limits.h"
#include "actors/scheduler/resources.h"
#include "actors/scheduler/tenancy.h"
#include "runtime/planted.h"

#include <stdlib.h>
#include <string.h>

enum { TRIALS_MAX = 64 }; /* chosen jobs for which it checks whether the others are enough */

/*  An elastic or a preemptible job. */
typedef struct {
    const cluster_job_t *job;
    size_t spare;  /* ranks that it can still give, and run on */
    size_t taken;  /* its ranks whose resources the present job gets */
    bool may_stop; /* as a whole, and that is not decided yet */
    bool stops;    /* as a whole: decided, or on trial */
} donor_t;

typedef struct candidate candidate_t;
struct candidate {
    donor_t *donor;
    const task_t *task;
    size_t worker;
    bool is_essential;            /* it leaves only with its whole job */
    candidate_t *next;            /* on the same worker */
    const cluster_job_t *for_job; /* gets its resources; or NULL */
};

/*  A worker, while room is made for one job. */
typedef struct {
    bool is_open;     /* more ranks of the job may fit there */
    resources_t room; /* free after the chosen ranks have left */
    size_t ranks;     /* of the job that fit into that */
} offer_t;

struct preemption {
    cluster_state_t *cluster;
    arena_t *arena;
    donor_t *donors;
    size_t donor_count;
    candidate_t *candidates; /* in the order in which they leave */
    size_t count;
    candidate_t **first; /* by worker */
    bool is_sorted;      /* false after a change of which jobs stop */
    donor_t **victims;   /* those that may stop, in the order in which they do */
    size_t victim_count;
    const cluster_job_t *helped;    /* the last job that got room */
    const cluster_job_t *stops_for; /* the last job that waits for a whole job */
    offer_t *offers;                /* for each search */
    size_t *ranks;
    bool *is_used;
};

/*  ---- who could leave --------------------------------------------------------------------- */

static bool is_leaving (const candidate_t *candidate)
{
    return candidate->task->leaving || candidate->donor->stops;
}

/*  First those that leave anyway, then those whose loss costs least. */
static int by_cost (const void *a, const void *b)
{
    const candidate_t *x = a, *y = b;
    const job_t *of_x = &x->donor->job->job, *of_y = &y->donor->job->job;
    if (is_leaving (x) != is_leaving (y))
        return is_leaving (x) ? -1 : 1;
    if (of_x->spec.priority != of_y->spec.priority)
        return of_x->spec.priority < of_y->spec.priority ? -1 : 1;
    if (x->task->phase != y->task->phase)
        return x->task->phase == TASK_ASSIGNED ? -1 : 1;
    if (x->task->rank != y->task->rank)
        return x->task->rank > y->task->rank ? -1 : 1;
    return of_x->number > of_y->number ? -1 : of_x->number < of_y->number;
}

/*  The lowest priority first, then the youngest job, which loses the least work. */
static int by_loss (const void *a, const void *b)
{
    const job_t *x = &(*(donor_t *const *)a)->job->job, *y = &(*(donor_t *const *)b)->job->job;
    if (x->spec.priority != y->spec.priority)
        return x->spec.priority < y->spec.priority ? -1 : 1;
    if (x->started_clock_ms != y->started_clock_ms)
        return x->started_clock_ms > y->started_clock_ms ? -1 : 1;
    return x->number > y->number ? -1 : x->number < y->number;
}

static bool may_give (const cluster_job_t *job)
{
    return (job_is_elastic (&job->job) || job->job.spec.preemptible || PLANTED (PREEMPT_ANY)) &&
           job->job.epoch && job->job.phase != JOB_STOPPING && job->job.phase != JOB_QUEUED;
}

static void add_donor (preemption_t *self, const cluster_job_t *job)
{
    donor_t *donor = &self->donors[self->donor_count++];
    const bool is_elastic = job_is_elastic (&job->job);
    size_t kept = job->counts.needed;
    for (const task_t *task = job->tasks; task < job->tasks + job->task_count; task++) {
        const cluster_worker_t *worker = cluster_worker_of_task (self->cluster, task);
        if (worker && worker_is_silent (&worker->worker))
            kept += !task->lost && !task->leaving; /* it is no replacement for another one */
        else if (worker)
            self->candidates[self->count++] =
                (candidate_t){.donor = donor,
                              .task = task,
                              .worker = (size_t)(worker - self->cluster->workers),
                              .is_essential = !is_elastic || !task->rank ||
                                              strcmp (task->yields_to, job->job.id) == 0};
    }
    bool has_spare = !job->counts.is_finished && job->counts.staying > kept;
    *donor = (donor_t){.job = job,
                       .spare = has_spare ? job->counts.staying - kept : 0,
                       .may_stop = job_may_be_preempted (&job->job, job->tasks, job->task_count),
                       .stops = job_is_yielding (&job->job)};
    if (donor->may_stop)
        self->victims[self->victim_count++] = donor;
}

static void sort_candidates (preemption_t *self)
{
    qsort (self->candidates, self->count, sizeof (candidate_t), by_cost);
    memset (self->first, 0, self->cluster->worker_count * sizeof (candidate_t *));
    for (size_t i = self->count; i-- > 0;) {
        candidate_t *candidate = &self->candidates[i];
        candidate->next = self->first[candidate->worker];
        self->first[candidate->worker] = candidate;
    }
    self->is_sorted = true;
}

int64_t preemption_find_floor (const cluster_state_t *cluster)
{
    int64_t floor = INT64_MAX;
    for (size_t i = 0; i < cluster->job_count; i++) {
        const int64_t priority = cluster->jobs[i]->job.spec.priority - PLANTED (PREEMPT_EQUALS);
        if (priority < floor && may_give (cluster->jobs[i]))
            floor = priority;
    }
    return floor;
}

preemption_t *preemption_new (cluster_state_t *cluster, arena_t *arena)
{
    size_t jobs = 0, ranks = 0;
    for (size_t i = 0; i < cluster->job_count; i++)
        if (may_give (cluster->jobs[i])) {
            jobs++;
            ranks += cluster->jobs[i]->task_count;
        }
    preemption_t *self = ranks ? arena_alloc (arena, sizeof (*self)) : NULL;
    if (!self)
        return NULL;
    *self = (preemption_t){
        .cluster = cluster,
        .arena = arena,
        .donors = arena_alloc (arena, jobs * sizeof (donor_t)),
        .candidates = arena_alloc (arena, ranks * sizeof (candidate_t)),
        .first = arena_alloc (arena, (cluster->worker_count + 1) * sizeof (candidate_t *)),
        .victims = arena_alloc (arena, jobs * sizeof (donor_t *)),
        .offers = arena_alloc (arena, (cluster->worker_count + 1) * sizeof (offer_t)),
        .ranks = arena_alloc (arena, (cluster->site_count + 1) * sizeof (size_t)),
        .is_used = arena_alloc (arena, jobs)};
    if (!self->donors || !self->candidates || !self->first || !self->victims || !self->offers ||
        !self->ranks || !self->is_used)
        return NULL;
    for (size_t i = 0; i < cluster->job_count; i++)
        if (may_give (cluster->jobs[i]))
            add_donor (self, cluster->jobs[i]);
    qsort (self->victims, self->victim_count, sizeof (donor_t *), by_loss);
    return self;
}

/*  ---- who leaves ---------------------------------------------------------------------------- */

static bool may_take (const candidate_t *candidate, const cluster_job_t *job)
{
    int64_t priority = candidate->donor->job->job.spec.priority - PLANTED (PREEMPT_EQUALS);
    return !candidate->for_job && priority < job->job.spec.priority &&
           (candidate->donor->stops ||
            (!candidate->is_essential && (candidate->task->leaving || candidate->donor->spare)));
}

static void take (candidate_t *candidate, const cluster_job_t *job)
{
    candidate->for_job = job;
    candidate->donor->spare -= !is_leaving (candidate);
    candidate->donor->taken++;
}

static void give_back (candidate_t *candidate, const cluster_job_t *job)
{
    if (candidate->for_job != job)
        return;
    candidate->for_job = NULL;
    candidate->donor->spare += !is_leaving (candidate);
    candidate->donor->taken--;
}

/*  Takes ranks of one worker, from first on, until more ranks of the job fit there. Returns how many
    more. A worker's candidates are taken in their order, so none from first on is taken yet. */
static size_t clear_place (const cluster_worker_t *worker, candidate_t *first,
                           const cluster_job_t *job, offer_t *offer)
{
    resources_t room = offer->room;
    /*  Another user must leave the whole worker. An aggregator never does. */
    size_t foreign = tenancy_is_taken (worker, job) ? worker->tenancy.count : 0;
    for (candidate_t *candidate = first; candidate; candidate = candidate->next) {
        if (!may_take (candidate, job))
            continue;
        take (candidate, job);
        if (!foreign)
            room = resources_add (
                room, devices_freed (worker, candidate->task, candidate->donor->job, job));
        else if (--foreign == 0)
            room = devices_capacity (worker, job);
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
        const resources_t room = devices_room (worker, job);
        offers[i] =
            (offer_t){!is_reserved (reservation, worker) && !tenancy_is_kept (worker, job), room,
                      resources_count_fitting (&room, &job->job.spec.resources, job->needed)};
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
            ranks[pool] += clear_place (&self->cluster->workers[candidate->worker], candidate, job,
                                        &offers[candidate->worker]);
        if (ranks[pool] >= job->needed)
            return pool;
    }
    return CLUSTER_NO_SITE;
}

/*  The search for room for one job. */
typedef struct {
    const cluster_job_t *job;
    const reservation_t *reservation;
    offer_t *offers; /* by worker */
    size_t *ranks;   /* by pool */
    size_t pool;     /* where it fits; or CLUSTER_NO_SITE */
} search_t;

static void give_all_back (preemption_t *self, const cluster_job_t *job)
{
    for (size_t i = 0; i < self->count; i++)
        give_back (&self->candidates[i], job);
}

/*  Takes ranks until the job fits. Returns false, with none taken, if it does not. */
static bool take_ranks (preemption_t *self, search_t *search)
{
    const cluster_state_t *cluster = self->cluster;
    if (!self->is_sorted)
        sort_candidates (self);
    memset (search->offers, 0, cluster->worker_count * sizeof (offer_t));
    memset (search->ranks, 0, (cluster->site_count + 1) * sizeof (size_t));
    list_offers (cluster, search->job, search->reservation, search->offers, search->ranks);
    search->pool = clear_pool (self, search->job, search->offers, search->ranks);
    for (size_t i = 0; i < self->count; i++)
        if (find_pool (cluster, search->job, self->candidates[i].worker) != search->pool)
            give_back (&self->candidates[i], search->job);
    return search->pool != CLUSTER_NO_SITE;
}

/*  ---- which jobs stop ----------------------------------------------------------------------- */

static void set_stops (preemption_t *self, donor_t *victim, bool stops)
{
    if (!victim->may_stop || victim->stops == stops)
        return;
    victim->stops = stops;
    self->is_sorted = false;
}

static bool fits (preemption_t *self, search_t *search)
{
    const bool has_room = take_ranks (self, search);
    give_all_back (self, search->job);
    return has_room;
}

static void stop_first (preemption_t *self, size_t count)
{
    for (size_t i = 0; i < self->victim_count; i++)
        set_stops (self, self->victims[i], i < count);
}

/*  Lets the jobs run on whose resources the search does not take. */
static void spare_unused (preemption_t *self, search_t *search, bool *is_used, size_t count)
{
    (void)take_ranks (self, search);
    for (size_t i = 0; i < count; i++)
        is_used[i] = self->victims[i]->taken > 0;
    give_all_back (self, search->job);
    for (size_t i = 0; i < count; i++)
        set_stops (self, self->victims[i], is_used[i]);
    if (!fits (self, search))
        stop_first (self, count);
}

/*  Chooses jobs that stop: the shortest beginning of the victims that is enough, without those that are not
    needed. Returns false, with none chosen, if all are not enough. */
static bool choose_victims (preemption_t *self, search_t *search)
{
    size_t too_few = 0, enough = 0;
    while (enough < self->victim_count &&
           self->victims[enough]->job->job.spec.priority < search->job->job.spec.priority)
        enough++;
    stop_first (self, enough);
    if (!enough || !fits (self, search)) {
        stop_first (self, 0);
        return false;
    }
    while (too_few + 1 < enough) {
        const size_t middle = (too_few + enough) / 2;
        stop_first (self, middle);
        *(fits (self, search) ? &enough : &too_few) = middle;
    }
    stop_first (self, enough);
    spare_unused (self, search, self->is_used, enough);
    for (size_t i = enough, trials = 0; i-- > 0 && trials < TRIALS_MAX;) {
        donor_t *victim = self->victims[i];
        if (!victim->may_stop || !victim->stops)
            continue;
        trials++;
        set_stops (self, victim, false);
        set_stops (self, victim, !fits (self, search));
    }
    return true;
}

/*  ---- decisions ----------------------------------------------------------------------------- */

/*  Asks the chosen ranks of a job to leave, or all. If out is full, the next plan does that. */
static void add_decision (preemption_t *self, donor_t *donor, const cluster_job_t *job,
                          queue_decisions_t *out)
{
    queue_decision_t decision = {
        .job = donor->job,
        .yields_to = donor->stops && donor->may_stop ? job : NULL,
        .shrink = {.job_id = donor->job->job.id, .yields_to = job->job.id}};
    place_t *places =
        donor->stops ? NULL : arena_alloc (self->arena, donor->taken * sizeof (place_t));
    decision.shrink.tasks.items = places;
    for (size_t i = 0; places && i < self->count; i++) {
        const candidate_t *candidate = &self->candidates[i];
        if (candidate->donor == donor && candidate->for_job == job && !candidate->task->leaving)
            places[decision.shrink.tasks.count++] =
                (place_t){candidate->task->rank, candidate->task->worker};
    }
    decision.shrinks = decision.shrink.tasks.count > 0;
    if ((decision.shrinks || decision.yields_to) && out->count < QUEUE_DECISIONS_MAX)
        out->items[out->count++] = decision;
    if (donor->stops) {
        donor->may_stop = false;
        self->stops_for = job;
    }
    donor->taken = 0;
}

/*  Room for its ranks would not help a job whose aggregators fit nowhere. */
static bool has_host (const cluster_state_t *cluster, const cluster_job_t *job)
{
    for (size_t i = 0; i < cluster->worker_count && job->shard_count; i++)
        if (cluster_worker_can_host (&cluster->workers[i], job) ||
            (cluster_worker_could_host (&cluster->workers[i], job) &&
             cluster_worker_is_allowed (cluster, i, job)))
            return true;
    return !job->shard_count;
}

size_t preemption_make_room (preemption_t *self, const cluster_job_t *job,
                             const reservation_t *reservation, queue_decisions_t *out)
{
    cluster_state_t *cluster = self->cluster;
    if (!has_host (cluster, job))
        return 0;
    search_t search = {job, reservation, self->offers, self->ranks, CLUSTER_NO_SITE};
    if (!take_ranks (self, &search) && choose_victims (self, &search))
        (void)take_ranks (self, &search);
    size_t leaving = 0;
    for (donor_t *donor = self->donors; donor < self->donors + self->donor_count; donor++) {
        leaving += donor->taken;
        if (donor->taken)
            add_decision (self, donor, job, out);
        else
            set_stops (self, donor, false);
    }
    if (leaving)
        self->helped = job;
    for (size_t i = 0; leaving && i < cluster->worker_count; i++) {
        const offer_t *offer = &search.offers[i];
        resources_t kept = resources_multiply (&job->job.spec.resources, offer->ranks);
        resources_t *free = &cluster->workers[i].free;
        if (!offer->ranks || find_pool (cluster, job, i) != search.pool)
            continue;
        *free = resources_min (*free, resources_subtract (offer->room, kept));
        tenancy_keep (&cluster->workers[i], job);
    }
    return leaving;
}

bool preemption_has_helped (const preemption_t *self, const cluster_job_t *job)
{
    return self->helped == job;
}

bool preemption_stops_jobs (const preemption_t *self, const cluster_job_t *job)
{
    return self->stops_for == job;
}
