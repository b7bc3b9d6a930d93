/*  choose_workers - which worker runs each rank and each aggregator of a job */
#include "actors/scheduler/choose_workers.h"

#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/gpu_range.h"
#include "actors/scheduler/devices.h"
#include "actors/scheduler/host_memory.h"
#include "actors/scheduler/host_sites.h"
#include "actors/scheduler/rank_sites.h"
#include "actors/scheduler/reach_table.h"
#include "actors/scheduler/refusals.h"
#include "actors/scheduler/resources.h"
#include "actors/scheduler/shares.h"
#include "actors/scheduler/shortlist.h"
#include "actors/scheduler/tenancy.h"

#include <string.h>

/*  ---- what the job has where ------------------------------------------------------------ */

/*  A rank that is placed for a trial, and what its worker had free before. */
typedef struct {
    size_t worker;
    resources_t free;
} trial_t;

/*  How much speaks against a worker. */
enum { DOUBT_NONE, DOUBT_SOME, DOUBT_JUST_LEFT };

/*  How many ranks and aggregators of the job each worker has, with those that are planned now. */
typedef struct {
    size_t *ranks;      /* by worker */
    size_t *shards;     /* by worker */
    size_t *site_ranks; /* by site */
    size_t *detours;    /* by worker: how much tunnelling it would need as a host */
    bool *planned;      /* by rank: it has a worker in the plan */
    size_t *hosts;      /* by shard: its worker, or worker_count if it has none */
    uint8_t *doubts;    /* by worker; NULL: no rank of the job has left one after failures */
    const site_offer_t *offers; /* by site: which ones get its ranks; NULL: all alike */
    host_sites_t *host_sites;
    bool *has_room;          /* by site: scratch for host_sites_choose */
    trial_t *taken;          /* for each rank in the plan */
    bool spreads_over_sites; /* cluster_spreads_over_sites */
    double quota_gpus;       /* with a range of GPUs: how many the owner's quota still allows */
    bool is_optional;        /* the job can run without the ranks of this plan */
} share_t;

/*  Returns false if the arena is full. */
static bool add_doubts (share_t *self, const cluster_state_t *cluster, const task_t *task,
                        arena_t *arena)
{
    for (size_t i = 0; i < task->runs.count; i++) {
        const task_run_t *run = &task->runs.items[i];
        const cluster_worker_t *worker =
            run->moved ? cluster_find_worker (cluster, &run->worker) : NULL;
        if (!worker)
            continue;
        self->doubts = self->doubts ? self->doubts : arena_alloc (arena, cluster->worker_count);
        if (!self->doubts)
            return false;
        uint8_t *doubt = &self->doubts[worker - cluster->workers];
        if (*doubt != DOUBT_JUST_LEFT)
            *doubt = i + 1 == task->runs.count ? DOUBT_JUST_LEFT : DOUBT_SOME;
    }
    return true;
}

static int find_doubt (const cluster_state_t *cluster, const share_t *share, size_t worker)
{
    if (share->doubts && share->doubts[worker])
        return share->doubts[worker];
    return cluster->workers[worker].is_marked ? DOUBT_SOME : DOUBT_NONE;
}

/*  With lost, aggregators that may move away from a lost worker count as if they had none. */
static bool count_share (share_t *self, const cluster_state_t *cluster, const cluster_job_t *job,
                         bool lost, arena_t *arena)
{
    const size_t count = cluster->worker_count + 1;
    memset (cluster->counters, 0, CLUSTER_COUNTERS * count * sizeof (size_t));
    *self = (share_t){.ranks = cluster->counters,
                      .shards = cluster->counters + count,
                      .site_ranks = cluster->counters + 2 * count,
                      .detours = cluster->counters + 3 * count,
                      .spreads_over_sites = cluster_spreads_over_sites (job)};
    self->planned = arena_alloc (arena, job->task_count + 1);
    self->taken = arena_alloc (arena, job->task_count * sizeof (trial_t));
    self->hosts = arena_alloc (arena, (job->shard_count + 1) * sizeof (size_t));
    if (!self->planned || !self->taken || !self->hosts)
        return false;
    for (size_t i = 0; i < job->task_count; i++) {
        const cluster_worker_t *worker = cluster_worker_of_task (cluster, &job->tasks[i]);
        if (worker) {
            self->ranks[worker - cluster->workers]++;
            self->site_ranks[worker->site]++;
        }
        if (!add_doubts (self, cluster, &job->tasks[i], arena))
            return false;
    }
    for (size_t i = 0; i < job->shard_count; i++) {
        const cluster_worker_t *worker = cluster_shard_waits (job, i, lost)
                                             ? NULL
                                             : cluster_worker_of_shard (cluster, &job->shards[i]);
        self->hosts[i] = worker ? (size_t)(worker - cluster->workers) : cluster->worker_count;
        if (worker)
            self->shards[self->hosts[i]]++;
    }
    return true;
}

/*  ---- ranks ----------------------------------------------------------------------------- */

static size_t find_order (const share_t *share, const cluster_worker_t *worker)
{
    return share->offers ? share->offers[worker->site].order : 0;
}

/*  Returns how many GPUs a rank with a range could take there. */
static uint64_t count_offered_gpus (const cluster_worker_t *worker, const cluster_job_t *job)
{
    const uint64_t free = devices_room (worker, job).gpus;
    return free < job->job.spec.max_gpus ? free : job->job.spec.max_gpus;
}

/*  Returns true if worker a is a better choice than b.
    Workers that may be broken go last. Then the sites are filled in their order (rank_sites.h),
    and within a site:
    spread: the worker with the fewest ranks of this job, then the one with the most free cores.
    pack: the site, then the worker, with the most ranks of this job, then the fullest worker.
    A job that is spread over sites takes the worker, then the site, with the fewest ranks.
    Ranks with a range of GPUs should be large: with spread they share a worker last, and of two workers
    that have as many of them, they take the one that offers more. */
static bool is_better (const cluster_state_t *cluster, const share_t *share,
                       const cluster_job_t *job, size_t a, size_t b)
{
    const cluster_worker_t *x = &cluster->workers[a], *y = &cluster->workers[b];
    const size_t at_x = share->site_ranks[x->site], at_y = share->site_ranks[y->site];
    if (find_doubt (cluster, share, a) != find_doubt (cluster, share, b))
        return find_doubt (cluster, share, a) < find_doubt (cluster, share, b);
    const bool has_range = job_has_gpu_range (&job->job.spec);
    if ((share->spreads_over_sites || (has_range && job->job.spec.placement == PLACE_SPREAD)) &&
        share->ranks[a] != share->ranks[b])
        return share->ranks[a] < share->ranks[b];
    if (share->spreads_over_sites && at_x != at_y)
        return at_x < at_y;
    if (find_order (share, x) != find_order (share, y))
        return find_order (share, x) < find_order (share, y);
    if (has_range && share->ranks[a] == share->ranks[b] &&
        count_offered_gpus (x, job) != count_offered_gpus (y, job))
        return count_offered_gpus (x, job) > count_offered_gpus (y, job);
    if (job->job.spec.placement == PLACE_SPREAD) {
        if (share->ranks[a] != share->ranks[b])
            return share->ranks[a] < share->ranks[b];
        return x->free.cpu > y->free.cpu;
    }
    if (at_x != at_y)
        return at_x > at_y;
    if (share->ranks[a] != share->ranks[b])
        return share->ranks[a] > share->ranks[b];
    return x->free.cpu < y->free.cpu;
}

/*  Returns whether a worker has room for one more rank of the job. */
static bool can_run (const cluster_state_t *cluster, const share_t *share, const cluster_job_t *job,
                     size_t worker)
{
    const resources_t room = devices_room (&cluster->workers[worker], job);
    return resources_fit (&room, &job->job.spec.resources) &&
           !(job->one_site && find_order (share, &cluster->workers[worker]) == SITE_UNCHOSEN) &&
           cluster_worker_is_allowed (cluster, worker, job) &&
           (!share->is_optional || !cluster->workers[worker].shard_memory ||
            host_memory_find_room (&cluster->workers[worker]) >= job->rank_memory) &&
           (cluster->workers[worker].gate == GATE_OPEN || !share->ranks[worker]);
}

/*  Returns the index of the best worker for one more rank, or worker_count if it fits nowhere. With
    the site NULL, all workers compete. */
static size_t choose_worker (const cluster_state_t *cluster, const share_t *share,
                             const cluster_job_t *job, const cluster_site_t *site)
{
    size_t best = cluster->worker_count;
    for (size_t k = 0; k < (site ? site->worker_count : cluster->worker_count); k++) {
        const size_t i = site ? site->workers[k] : k;
        /*  The cheap tests come first: there may be thousands of workers. */
        if (resources_fit (&cluster->workers[i].free, &job->job.spec.resources) &&
            (best == cluster->worker_count || is_better (cluster, share, job, i, best)) &&
            can_run (cluster, share, job, i))
            best = i;
    }
    return best;
}

static const cluster_worker_t *find_worker_of_last_run (const cluster_state_t *cluster,
                                                        const task_t *task)
{
    return task->runs.count
               ? cluster_find_worker (cluster, &task->runs.items[task->runs.count - 1].worker)
               : NULL;
}

/*  Returns the worker of the rank's last run, or worker_count if it can't run the rank now, or the rank
    has left it. That worker has the rank's files and checkpoints. */
static size_t find_last_worker (const cluster_state_t *cluster, const share_t *share,
                                const cluster_job_t *job, const task_t *task)
{
    const cluster_worker_t *worker =
        task_is_moving (task) ? NULL : find_worker_of_last_run (cluster, task);
    size_t i = worker ? (size_t)(worker - cluster->workers) : cluster->worker_count;
    return worker && can_run (cluster, share, job, i) ? i : cluster->worker_count;
}

static void place_rank (cluster_state_t *cluster, const cluster_job_t *job, size_t rank,
                        size_t worker, share_t *share, place_job_t *plan)
{
    share->taken[plan->tasks.count] = (trial_t){worker, cluster->workers[worker].free};
    cluster->workers[worker].rank_memory += job->rank_memory;
    share->planned[rank] = true;
    share->ranks[worker]++;
    share->site_ranks[cluster->workers[worker].site]++;
    resources_take (&cluster->workers[worker].free, &job->job.spec.resources);
    plan->tasks.items[plan->tasks.count++] =
        (place_t){job->tasks[rank].rank, cluster->workers[worker].worker.key};
}

/*  Ranks that ran before return to their workers; then the others get a place. All ranks need the
    same: if one fits nowhere, the later ones don't fit either. */
static void place_ranks (cluster_state_t *cluster, const cluster_job_t *job, bool lost,
                         size_t most, share_t *share, place_job_t *plan)
{
    for (size_t i = 0; i < job->task_count && plan->tasks.count < most; i++) {
        size_t last = cluster_rank_waits (job, i, lost)
                          ? find_last_worker (cluster, share, job, &job->tasks[i])
                          : cluster->worker_count;
        if (last < cluster->worker_count)
            place_rank (cluster, job, i, last, share, plan);
    }
    for (size_t i = 0; i < job->task_count && plan->tasks.count < most; i++) {
        if (share->planned[i] || !cluster_rank_waits (job, i, lost))
            continue;
        size_t best = choose_worker (cluster, share, job, NULL);
        if (best == cluster->worker_count)
            return;
        place_rank (cluster, job, i, best, share, plan);
    }
}

/*  Ranks that have returned to their workers may leave numbers out. The highest ranks get these. */
static void close_gaps (const share_t *share, place_job_t *plan)
{
    size_t gap = 0;
    for (size_t i = 0; i < plan->tasks.count; i++) {
        if (plan->tasks.items[i].number < plan->tasks.count)
            continue;
        while (share->planned[gap])
            gap++;
        plan->tasks.items[i].number = gap++;
    }
}

/*  Gives the ranks of the plan, from first on, the free GPUs of their workers. Each gets one in turn, so
    that they share a worker or a quota evenly. */
static void add_gpus (cluster_state_t *cluster, const cluster_job_t *job, size_t first,
                      share_t *share, place_job_t *plan)
{
    for (bool has_added = true; has_added;) {
        has_added = false;
        for (size_t i = first; i < plan->tasks.count && share->quota_gpus >= 1; i++) {
            cluster_worker_t *worker = &cluster->workers[share->taken[i].worker];
            if (plan->tasks.items[i].gpus == job->job.spec.max_gpus ||
                !devices_room (worker, job).gpus)
                continue;
            plan->tasks.items[i].gpus++;
            worker->free.gpus--;
            share->quota_gpus--;
            has_added = true;
        }
    }
}

/*  Returns false if the rank fits nowhere. With a range of GPUs, no rank gets more than the fewest until the
    plan has its least ranks. */
static bool fill_rank (cluster_state_t *cluster, const cluster_job_t *job, size_t rank, size_t least,
                       share_t *share, place_job_t *plan)
{
    const job_spec_t *spec = &job->job.spec;
    const task_t *task = &job->tasks[rank];
    const size_t index = plan->tasks.count;
    if (job_has_gpu_range (spec) && index >= least &&
        share->quota_gpus < (double)spec->resources.gpus)
        return false;
    size_t worker = find_last_worker (cluster, share, job, task);
    if (worker == cluster->worker_count)
        worker = choose_worker (cluster, share, job, NULL);
    if (worker == cluster->worker_count)
        return false;
    place_rank (cluster, job, rank, worker, share, plan);
    if (!job_has_gpu_range (spec))
        return true;
    plan->tasks.items[index].gpus = spec->resources.gpus;
    share->quota_gpus -= (double)spec->resources.gpus;
    if (task_is_placed (task)) /* it leaves a lost worker */
        share->quota_gpus += (double)task_resources (spec, task).gpus;
    if (index + 1 >= least)
        add_gpus (cluster, job, index < least ? 0 : index, share, plan);
    return true;
}

/*  Places at most so many ranks of an elastic job, the lowest first. Ranks on lost workers may still
    run, so they move only if the job needs more ranks: rank 0 first, the others last. */
static void fill_ranks (cluster_state_t *cluster, const cluster_job_t *job, size_t least,
                        size_t most, share_t *share, place_job_t *plan)
{
    share->quota_gpus = shares_count_gpus (cluster->shares, job);
    for (size_t i = 0; i < job->task_count && plan->tasks.count < most; i++)
        if (cluster_rank_waits (job, i, least && !i) &&
            !fill_rank (cluster, job, i, least, share, plan))
            return;
    for (size_t i = 0; i < job->task_count && plan->tasks.count < least; i++)
        if (!share->planned[i] && cluster_rank_waits (job, i, true) &&
            !fill_rank (cluster, job, i, least, share, plan))
            return;
}

/*  ---- what the sites offer -------------------------------------------------------------- */

static size_t count_room (const cluster_state_t *cluster, const share_t *share,
                          const cluster_job_t *job, const cluster_site_t *site)
{
    size_t room = 0;
    for (size_t i = 0; i < site->worker_count; i++) {
        const cluster_worker_t *worker = &cluster->workers[site->workers[i]];
        const resources_t free = devices_room (worker, job);
        if (can_run (cluster, share, job, site->workers[i]))
            room += resources_count_fitting (&free, &job->job.spec.resources,
                                             worker->gate == GATE_OPEN ? UINT16_MAX : 1);
    }
    return room;
}

/*  Returns the mean share of a worker that so many ranks would claim at the site. Workers differ, so it
    places the ranks for a trial. taken has room for them. */
static double try_site (cluster_state_t *cluster, share_t *share, const cluster_job_t *job,
                        const cluster_site_t *site, size_t ranks, trial_t *taken)
{
    const resources_t *need = &job->job.spec.resources;
    double sum = 0;
    size_t count = 0;
    for (; count < ranks; count++) {
        const size_t i = choose_worker (cluster, share, job, site);
        if (i == cluster->worker_count)
            break;
        taken[count] = (trial_t){i, cluster->workers[i].free};
        sum += site_share (need, &cluster->workers[i].worker.resources);
        share->ranks[i]++;
        resources_take (&cluster->workers[i].free, need);
    }
    for (size_t k = count; k-- > 0;) {
        share->ranks[taken[k].worker]--;
        cluster->workers[taken[k].worker].free = taken[k].free;
    }
    return count ? sum / (double)count : 0;
}

/*  Marks the sites that have ranks of the job, or had those that wait. Returns how many wait. */
static size_t find_homes (const cluster_state_t *cluster, const share_t *share,
                          const cluster_job_t *job, bool lost, site_offer_t *offers)
{
    size_t waiting = 0;
    for (size_t site = 0; site < cluster->site_count; site++)
        offers[site].is_home = share->site_ranks[site] > 0;
    for (size_t i = 0; i < job->task_count; i++) {
        if (!cluster_rank_waits (job, i, lost))
            continue;
        const cluster_worker_t *last = find_worker_of_last_run (cluster, &job->tasks[i]);
        if (last)
            offers[last->site].is_home = true;
        waiting++;
    }
    return waiting;
}

/*  Chooses the sites for at most so many of the ranks that wait. Chooses none if fewer than least fit:
    that takes long, and the plan fails anyway. Returns false if the arena is full. */
static bool choose_sites (cluster_state_t *cluster, share_t *share, const cluster_job_t *job,
                          bool lost, size_t least, size_t most, arena_t *arena)
{
    if (cluster->site_count < 2 && !job->choice)
        return true;
    rank_sites_t *choice = rank_sites_new (cluster, arena);
    trial_t *taken = arena_alloc (arena, (job->task_count + 1) * sizeof (*taken));
    if (!choice || !taken)
        return false;
    const size_t waiting = find_homes (cluster, share, job, lost, choice->offers);
    const size_t ranks = waiting < most ? waiting : most;
    size_t room = 0;
    for (size_t i = 0; ranks && i < cluster->site_count; i++) {
        choice->offers[i].room = count_room (cluster, share, job, &cluster->sites[i]);
        room += choice->offers[i].room;
    }
    if (room < least && !job->one_site && !job->choice)
        return true;
    for (size_t i = 0; ranks && i < cluster->site_count; i++) {
        const cluster_site_t *site = &cluster->sites[i];
        const double price = site_map_find (&cluster->map, site->name)->price_hour;
        if (price > 0)
            choice->offers[i].cost = price * try_site (cluster, share, job, site, ranks, taken);
    }
    share->offers = choice->offers;
    if (job->choice)
        *job->choice = choice;
    return rank_sites_choose (choice, cluster, job, ranks, arena);
}

/*  ---- aggregators ----------------------------------------------------------------------- */

/*  Returns the worker of the other copy of the shard's part, or worker_count if there is none. */
static size_t find_other_host (const cluster_state_t *cluster, const share_t *share,
                               const cluster_job_t *job, size_t shard)
{
    size_t other = job_other_copy (&job->job.spec.aggregation, job->shard_count, shard);
    return other < job->shard_count ? share->hosts[other] : cluster->worker_count;
}

static bool can_host (const cluster_state_t *cluster, const share_t *share,
                      const cluster_job_t *job, size_t shard, size_t worker)
{
    return cluster_worker_can_host (&cluster->workers[worker], job) &&
           find_other_host (cluster, share, job, shard) != worker;
}

/*  A second copy leaves room for a rank that an elastic job may still put on the worker. */
static bool has_room (const cluster_state_t *cluster, const share_t *share,
                      const cluster_job_t *job, bool is_second, size_t worker)
{
    uint64_t bytes = job->job.shard_memory;
    if (bytes && is_second && job_is_elastic (&job->job) && !share->ranks[worker] &&
        job->counts.placed < job->task_count && cluster_worker_is_allowed (cluster, worker, job))
        bytes += job->job.spec.resources.memory + job->rank_memory;
    return host_memory_find_room (&cluster->workers[worker]) >= bytes;
}

/*  Returns -1 if worker a is clearly nearer to the first copy than b, 1 if b is, and else 0. */
static int compare_distances (const cluster_worker_t *first, const cluster_worker_t *a,
                              const cluster_worker_t *b, const cluster_state_t *cluster)
{
    if (a->site == b->site)
        return 0;
    const double to_a = cluster_round_trip (cluster, first->worker.site, a->worker.site);
    const double to_b = cluster_round_trip (cluster, first->worker.site, b->worker.site);
    return (to_a > tolerance_limit (&tolerance_of_round_trips, to_b)) -
           (to_b > tolerance_limit (&tolerance_of_round_trips, to_a));
}

/*  Returns true if worker a is a better choice than b. One that may be broken loses, and then one behind a
    slow uplink. Else the one that more ranks reach directly wins. Else a second copy goes to the site of the first
    one; to a worker with ranks of the job, which then need no new connections for it; to the downlink with the most
    time to spare; and to the nearest site. Apart from that, the worker with the fewest aggregators is the best; of
    those, the one with the most ranks. */
static bool is_better_host (const cluster_state_t *cluster, const share_t *share, size_t first,
                            size_t a, size_t b)
{
    if (find_doubt (cluster, share, a) != find_doubt (cluster, share, b))
        return find_doubt (cluster, share, a) < find_doubt (cluster, share, b);
    const double lag_a = host_sites_get_lag (share->host_sites, cluster->workers[a].site);
    const double lag_b = host_sites_get_lag (share->host_sites, cluster->workers[b].site);
    if (slow_link_should_leave (lag_a, lag_b) || slow_link_should_leave (lag_b, lag_a))
        return lag_a < lag_b;
    if (share->detours[a] != share->detours[b])
        return share->detours[a] < share->detours[b];
    if (first < cluster->worker_count) {
        size_t site = cluster->workers[first].site;
        bool near_a = cluster->workers[a].site == site, near_b = cluster->workers[b].site == site;
        if (near_a != near_b)
            return near_a;
        if (!share->ranks[a] != !share->ranks[b])
            return share->ranks[a] > 0;
        const double at_a = host_sites_time_copies (share->host_sites, cluster->workers[a].site, 1);
        const double at_b = host_sites_time_copies (share->host_sites, cluster->workers[b].site, 1);
        if (at_a < at_b || at_a > at_b)
            return at_a < at_b;
        int order = compare_distances (&cluster->workers[first], &cluster->workers[a],
                                       &cluster->workers[b], cluster);
        if (order)
            return order < 0;
    }
    if (share->shards[a] != share->shards[b])
        return share->shards[a] < share->shards[b];
    return share->ranks[a] > share->ranks[b];
}

/*  Returns the best worker for the shard at these sites (NULL: at any), or worker_count if none can host it. */
static size_t choose_host_at (const cluster_state_t *cluster, const share_t *share,
                              const cluster_job_t *job, size_t shard, const bool *sites)
{
    const size_t none = cluster->worker_count, first = find_other_host (cluster, share, job, shard);
    size_t best = none;
    for (size_t i = 0; i < none; i++)
        if ((!sites || sites[cluster->workers[i].site]) &&
            can_host (cluster, share, job, shard, i) &&
            has_room (cluster, share, job, first < none, i) &&
            (best == none || is_better_host (cluster, share, first, i, best)))
            best = i;
    return best;
}

/*  Returns true if the ranks will use this copy when it is ready. */
static bool will_serve (const cluster_state_t *cluster, const share_t *share,
                        const cluster_job_t *job, size_t shard)
{
    const size_t parts = (size_t)job->job.spec.aggregation.shards, second = shard % parts + parts;
    const bool prefers_second = second < job->shard_count && job->shards[second].preferred &&
                                !job->shards[second].lost &&
                                share->hosts[second] < cluster->worker_count;
    return (shard == second) == prefers_second;
}

/*  A copy that will serve goes to the best sites that have the memory. But it joins the other copy at its site if
    it can, because it gets the state from there. */
static size_t choose_host (const cluster_state_t *cluster, const share_t *share,
                           const cluster_job_t *job, size_t shard)
{
    const size_t none = cluster->worker_count, other = find_other_host (cluster, share, job, shard);
    size_t best = none;
    if (other == none || will_serve (cluster, share, job, shard)) {
        memset (share->has_room, 0, cluster->site_count);
        for (size_t i = 0; i < none; i++)
            share->has_room[cluster->workers[i].site] =
                share->has_room[cluster->workers[i].site] ||
                (can_host (cluster, share, job, shard, i) &&
                 has_room (cluster, share, job, other < none, i));
        if (other == none || !share->has_room[cluster->workers[other].site])
            best = choose_host_at (cluster, share, job, shard,
                                   host_sites_choose (share->host_sites, share->has_room));
    }
    return best < none ? best : choose_host_at (cluster, share, job, shard, NULL);
}

/*  Counts the traffic of a copy that has a worker. */
static void note_copy (const cluster_state_t *cluster, const share_t *share,
                       const cluster_job_t *job, size_t shard, size_t worker)
{
    const size_t other = find_other_host (cluster, share, job, shard);
    const size_t site = cluster->workers[worker].site;
    if (will_serve (cluster, share, job, shard))
        host_sites_add (share->host_sites, site);
    else if (other == cluster->worker_count || cluster->workers[other].site != site)
        host_sites_add_copy (share->host_sites, site);
}

static void place_shard (const cluster_state_t *cluster, const cluster_job_t *job, size_t shard,
                         size_t worker, share_t *share, place_job_t *plan)
{
    note_copy (cluster, share, job, shard, worker);
    share->hosts[shard] = worker;
    share->shards[worker]++;
    cluster->workers[worker].free.memory -= job->job.shard_memory;
    plan->shards.items[plan->shards.count++] =
        (place_t){job->shards[shard].index, cluster->workers[worker].worker.key};
}

/*  Places the shards that wait and, with all, also those whose part has another copy. Returns false
    if a part has no copy anywhere and fits nowhere. */
static bool place_copies (const cluster_state_t *cluster, const cluster_job_t *job, bool all,
                          share_t *share, place_job_t *plan)
{
    size_t none = cluster->worker_count;
    for (size_t s = 0; s < job->shard_count; s++) {
        bool copied = find_other_host (cluster, share, job, s) < none;
        if (share->hosts[s] < none || (copied && !all))
            continue;
        size_t best = choose_host (cluster, share, job, s);
        if (best < none)
            place_shard (cluster, job, s, best, share, plan);
        else if (!copied)
            return false;
        else if (job->shards[s].phase != SHARD_WAITING)
            /*  Its worker is lost: the ranks must use the other copy now. */
            plan->shards.items[plan->shards.count++] = (place_t){.number = job->shards[s].index};
    }
    return true;
}

/*  Prepares the choice of hosts, when all ranks have workers. Returns false if the arena is full. */
static bool survey_hosts (const cluster_state_t *cluster, const cluster_job_t *job, share_t *share,
                          arena_t *arena)
{
    bool waits = false;
    for (size_t s = 0; s < job->shard_count; s++)
        waits |= share->hosts[s] == cluster->worker_count;
    if (!waits)
        return true;
    reach_table_costs (cluster->reach, cluster, share->ranks, share->detours);
    share->has_room = arena_alloc (arena, cluster->site_count + 1);
    share->host_sites =
        host_sites_new (cluster, job, share->site_ranks, share->detours, NULL, arena);
    for (size_t s = 0; share->host_sites && s < job->shard_count; s++)
        if (share->hosts[s] < cluster->worker_count)
            note_copy (cluster, share, job, s, share->hosts[s]);
    return share->host_sites && share->has_room;
}

/*  Shards return to their last workers, which may have stored their state. Then each part gets a
    first copy, and then a second one if there are enough workers. */
static bool place_shards (const cluster_state_t *cluster, const cluster_job_t *job, share_t *share,
                          place_job_t *plan)
{
    for (size_t s = 0; s < job->shard_count; s++) {
        const cluster_worker_t *last = cluster_find_worker (cluster, &job->shards[s].last_worker);
        if (share->hosts[s] == cluster->worker_count && last &&
            last->free.memory >= job->job.shard_memory &&
            can_host (cluster, share, job, s, (size_t)(last - cluster->workers)))
            place_shard (cluster, job, s, (size_t)(last - cluster->workers), share, plan);
    }
    return place_copies (cluster, job, false, share, plan) &&
           place_copies (cluster, job, true, share, plan);
}

/*  ---- why a job must wait --------------------------------------------------------------- */

const char *choose_workers_need (const cluster_job_t *job, size_t ranks, arena_t *arena)
{
    const resources_t *need = &job->job.spec.resources;
    const char *each = resources_text (need, need, arena);
    if (constraints_are_set (&job->job.spec.constraints))
        each = arena_printf (arena, "%s (%.80s)", each,
                             constraints_text (&job->job.spec.constraints, arena));
    return ranks == 1 ? arena_printf (arena, "1 rank with %s", each)
                      : arena_printf (arena, "%zu ranks at the same time%s, each with %s", ranks,
                                      job->one_site ? " at one site" : "", each);
}

/*  Names the sites that the job wants, and those that have active workers. */
static const char *explain_sites (const cluster_state_t *cluster, const job_spec_t *spec,
                                  arena_t *arena)
{
    enum { SHOWN = 10 };
    const char *wanted = "", *active = "";
    size_t count = 0;
    bool *seen = arena_alloc (arena, cluster->worker_count + 1);
    for (size_t i = 0; i < spec->sites.count && i < SHOWN; i++)
        wanted = arena_printf (arena, "%s%s%.63s", wanted, i ? " or " : "", spec->sites.items[i]);
    for (size_t i = 0; seen && i < cluster->worker_count; i++) {
        const cluster_worker_t *worker = &cluster->workers[i];
        if (worker->worker.state != WORKER_ACTIVE || seen[worker->site] || count > SHOWN)
            continue;
        seen[worker->site] = true;
        active = arena_printf (arena, "%s%s%.63s", active, count ? ", " : "",
                               count == SHOWN ? "..." : worker->worker.site);
        count++;
    }
    /*  A job's message has 500 bytes at most. */
    return count ? arena_printf (arena,
                                 "the job file asks for site %.200s, where no worker is active; "
                                 "active workers are at: %.200s",
                                 wanted, active)
                 : "no worker is active: start workers (nexus worker list shows their state)";
}

/*  For a job that no active worker may run. */
static const char *explain_absence (const cluster_state_t *cluster, const cluster_job_t *job,
                                    arena_t *arena)
{
    const job_spec_t *spec = &job->job.spec;
    bool has_others = spec->constraints.workers.count;
    for (size_t i = 0; i < cluster->worker_count && !has_others; i++) {
        const worker_t *worker = &cluster->workers[i].worker;
        has_others =
            worker->state == WORKER_ACTIVE && job_matches (spec, worker->site, &spec->resources);
    }
    return has_others ? arena_printf (arena,
                                      "needs %s; no worker that may run it is active (nexus worker "
                                      "list shows their state)",
                                      choose_workers_need (job, job->needed, arena))
                      : explain_sites (cluster, spec, arena);
}

static void explain (const cluster_state_t *cluster, const cluster_job_t *job, bool lost,
                     size_t placed, arena_t *arena, wait_reason_t *ret_reason,
                     const char **ret_message)
{
    size_t matching = 0;
    resources_t most = {.cpu = 0};
    for (size_t i = 0; i < cluster->worker_count; i++) {
        const resources_t room = devices_room (&cluster->workers[i], job), *free = &room;
        if (!cluster_worker_matches (&cluster->workers[i], &job->job) ||
            !cluster_worker_has_release (&cluster->workers[i], job) ||
            !worker_has_features (&cluster->workers[i].worker, &job->job.spec))
            continue;
        matching++;
        most.cpu = free->cpu > most.cpu ? free->cpu : most.cpu;
        most.memory = free->memory > most.memory ? free->memory : most.memory;
        most.gpus = free->gpus > most.gpus ? free->gpus : most.gpus;
    }
    const char *unmet = matching ? NULL : devices_explain (cluster, &job->job, arena);
    const char *refusal = refusals_explain (cluster, job, false, arena);
    *ret_reason = matching ? WAIT_CAPACITY : WAIT_NO_WORKER;
    *ret_message =
        matching
            ? arena_printf (
                  arena,
                  "needs %s; %zu fit now %s (most free on one worker: %s)",
                  choose_workers_need (job, cluster_ranks_needed (job, lost), arena), placed,
                  job->one_site && cluster->site_count > 1
                      ? "at the site with the most room"
                      : arena_printf (arena, "on %zu matching worker%s", matching,
                                      matching == 1 ? "" : "s"),
                  resources_text (&most, &job->job.spec.resources, arena))
        : refusal ? "no worker can run it"
        : unmet   ? unmet
                  : explain_absence (cluster, job, arena);
    if (refusal)
        *ret_message = arena_printf (arena, "%s; %s", *ret_message, refusal);
}

/*  ---- the whole job --------------------------------------------------------------------- */

/*  What a plan must and may contain. */
typedef struct {
    bool lost;    /* ranks and aggregators move away from lost workers */
    size_t least; /* ranks */
    size_t most;  /* ranks of an elastic job */
    bool only_hosts;
} wish_t;

/*  Notes whose work the workers have now. One that is being probed gets one rank. */
static void occupy_workers (const cluster_state_t *cluster, const cluster_job_t *job,
                            const place_job_t *plan)
{
    for (size_t i = 0; i < plan->shards.count; i++)
        tenancy_add (cluster_find_worker (cluster, &plan->shards.items[i].worker), job);
    for (size_t i = 0; i < plan->tasks.count; i++) {
        cluster_worker_t *worker = cluster_find_worker (cluster, &plan->tasks.items[i].worker);
        tenancy_add (worker, job);
        if (worker->gate == GATE_PROBE)
            worker->gate = GATE_CLOSED;
    }
}

static bool fail_memory (wait_reason_t *ret_reason, const char **ret_message)
{
    *ret_reason = WAIT_NO_MEMORY;
    *ret_message = "the leader has not enough memory to choose workers for this job";
    return false;
}

static bool place (cluster_state_t *cluster, const cluster_job_t *job, wish_t wish, arena_t *arena,
                   place_job_t *plan, wait_reason_t *ret_reason, const char **ret_message)
{
    share_t share;
    const size_t quota = shares_count_allowed (cluster->shares, job);
    const size_t allowed = quota > wish.least ? quota : wish.least;
    wish.most = wish.most < allowed ? wish.most : allowed;
    record_init (&place_job_record, plan);
    plan->job_id = job->job.id;
    plan->epoch = job->job.epoch;
    plan->tasks.items = arena_alloc (arena, (job->task_count + 1) * sizeof (place_t));
    plan->shards.items = arena_alloc (arena, (job->shard_count + 1) * sizeof (place_t));
    if (!count_share (&share, cluster, job, wish.lost, arena) || !plan->tasks.items ||
        !plan->shards.items ||
        !choose_sites (cluster, &share, job, wish.lost, wish.least,
                       job_is_elastic (&job->job) || wish.only_hosts ? wish.most : job->task_count,
                       arena))
        return fail_memory (ret_reason, ret_message);
    share.is_optional = !wish.least;
    if (job_is_elastic (&job->job))
        fill_ranks (cluster, job, wish.least, wish.most, &share, plan);
    else if (!wish.only_hosts)
        place_ranks (cluster, job, wish.lost, allowed, &share, plan);
    if (job->is_open)
        close_gaps (&share, plan);
    bool ranks = plan->tasks.count >= wish.least;
    bool has_memory = !ranks || survey_hosts (cluster, job, &share, arena);
    if (ranks && has_memory && place_shards (cluster, job, &share, plan)) {
        occupy_workers (cluster, job, plan);
        return plan->tasks.count + plan->shards.count > 0;
    }
    for (size_t i = 0; i < plan->shards.count; i++) {
        cluster_worker_t *host = cluster_find_worker (cluster, &plan->shards.items[i].worker);
        if (host)
            host->free.memory += job->job.shard_memory;
    }
    const char *shortage =
        ranks && job->job.shard_memory ? host_memory_explain_wait (cluster, job, arena) : NULL;
    for (size_t i = plan->tasks.count; i-- > 0;) {
        cluster->workers[share.taken[i].worker].free = share.taken[i].free;
        cluster->workers[share.taken[i].worker].rank_memory -= job->rank_memory;
    }
    if (!has_memory)
        return fail_memory (ret_reason, ret_message);
    if (shortage) {
        *ret_reason = WAIT_CAPACITY;
        *ret_message = shortage;
    } else if (ranks) {
        const char *refusal = refusals_explain (cluster, job, true, arena);
        *ret_reason = WAIT_NO_WORKER;
        *ret_message =
            arena_printf (arena, "no active worker%s can host its aggregators: %s",
                          job->job.spec.constraints.workers.count ? " that it trusts" : "",
                          refusal ? refusal : "start one without --lane none (lane.bind: none)");
    } else
        explain (cluster, job, wish.lost, plan->tasks.count, arena, ret_reason, ret_message);
    return false;
}

static wish_t make_wish (const cluster_job_t *job, bool lost)
{
    size_t needed = cluster_ranks_needed (job, lost);
    return (wish_t){lost, needed, needed, false};
}

bool choose_workers (cluster_state_t *cluster, const cluster_job_t *job, arena_t *arena,
                     place_job_t *plan, wait_reason_t *ret_reason, const char **ret_message)
{
    /*  Ranks whose worker is lost may still run: they move together with the others, or stay. */
    return place (cluster, job, make_wish (job, true), arena, plan, ret_reason, ret_message) ||
           place (cluster, job, make_wish (job, false), arena, plan, ret_reason, ret_message);
}

bool choose_more_workers (cluster_state_t *cluster, const cluster_job_t *job, arena_t *arena,
                          place_job_t *plan)
{
    wait_reason_t reason;
    const char *message;
    const wish_t wish = {true, job->needed, job->task_count, false};
    return place (cluster, job, wish, arena, plan, &reason, &message);
}

bool choose_hosts (cluster_state_t *cluster, const cluster_job_t *job, arena_t *arena,
                   place_job_t *plan)
{
    wait_reason_t reason;
    const char *message;
    /*  Without a rank that fills them, new aggregators are worse than lost ones, which may return. */
    const wish_t wish = {.lost = job->counts.running > 0, .only_hosts = true};
    return place (cluster, job, wish, arena, plan, &reason, &message);
}

bool choose_has_other_worker (const cluster_state_t *cluster, const cluster_job_t *job,
                              const cluster_worker_t *worker)
{
    const job_spec_t *spec = &job->job.spec;
    for (size_t i = 0; i < cluster->worker_count; i++) {
        const cluster_worker_t *other = &cluster->workers[i];
        if (other == worker || !resources_fit (&other->free, &spec->resources))
            continue;
        const resources_t room = devices_room (other, job);
        if (resources_fit (&room, &spec->resources) && other->gate != GATE_CLOSED &&
            (other->site == worker->site || !job_restarts_together (&job->job)) &&
            worker_has_features (&other->worker, spec) && cluster_worker_has_release (other, job) &&
            cluster_worker_matches (other, &job->job) &&
            !job_could_not_start (job->tasks, job->task_count, &other->worker.key))
            return true;
    }
    return false;
}
