/*  spread - moves the aggregators of an elastic job to the workers that have joined it */
#include "actors/scheduler/spread.h"

#include "actors/scheduler/host_memory.h"
#include "actors/scheduler/host_sites.h"
#include "actors/scheduler/reach_table.h"
#include "runtime/planted.h"

typedef struct {
    const cluster_state_t *cluster;
    const cluster_job_t *job;
    size_t parts;
    size_t *hosts;                 /* by shard: its worker */
    size_t *ranks, *detours;       /* by worker */
    size_t *firsts, *copies;       /* by worker */
    size_t *site_ranks;            /* by site */
    size_t *targets, target_count; /* workers that may get a copy */
    arena_t *arena;
} spread_t;

static bool is_past (int64_t due_ms, int64_t clock_ms, int64_t *next_ms)
{
    if (due_ms > clock_ms && due_ms < *next_ms)
        *next_ms = due_ms;
    return due_ms <= clock_ms;
}

/*  Returns false unless all copies are ready on workers that answer. */
static bool count_copies (spread_t *self)
{
    for (size_t i = 0; i < self->job->shard_count; i++) {
        const shard_t *shard = &self->job->shards[i];
        const cluster_worker_t *worker = cluster_worker_of_shard (self->cluster, shard);
        if (!worker || worker_is_silent (&worker->worker) || shard->leaving ||
            (shard->phase != SHARD_READY && !PLANTED (DROP_ONLY_COPY)))
            return false;
        self->hosts[i] = (size_t)(worker - self->cluster->workers);
        self->firsts[self->hosts[i]] += i < self->parts;
        self->copies[self->hosts[i]]++;
    }
    return true;
}

static void list_targets (spread_t *self, int64_t clock_ms, int64_t *next_ms)
{
    const cluster_job_t *job = self->job;
    for (const task_t *task = job->tasks; task < job->tasks + job->task_count; task++) {
        const cluster_worker_t *worker = cluster_worker_of_task (self->cluster, task);
        if (!worker)
            continue;
        const size_t index = (size_t)(worker - self->cluster->workers);
        self->ranks[index]++;
        self->site_ranks[worker->site]++;
        if (task->phase == TASK_RUNNING && !task->leaving && !worker->is_marked &&
            cluster_worker_can_host (worker, job) &&
            host_memory_find_room (worker) >= job->job.shard_memory &&
            is_past (task->running_clock_ms + SPREAD_SETTLE_MS, clock_ms, next_ms))
            self->targets[self->target_count++] = index;
    }
}

static size_t site_of (const spread_t *self, size_t worker)
{
    return self->cluster->workers[worker].site;
}

static bool is_too_slow (const spread_t *self, size_t from, size_t to)
{
    const cluster_worker_t *workers = self->cluster->workers;
    const site_path_t *path = site_map_find_path (&self->cluster->map, workers[from].worker.site,
                                                  workers[to].worker.site);
    return site_of (self, from) != site_of (self, to) && path && path->bytes_per_s &&
           self->job->job.shard_memory / path->bytes_per_s > SPREAD_COPY_MAX_S;
}

static bool is_gain (const spread_t *self, size_t shard, size_t to)
{
    const size_t from = self->hosts[shard];
    const size_t other = self->hosts[(shard + self->parts) % (2 * self->parts)];
    const size_t gap = PLANTED (MOVE_FOR_NOTHING) ? 1 : 2;
    const bool was_near = site_of (self, from) == site_of (self, other);
    const bool is_near = site_of (self, to) == site_of (self, other);
    const bool is_better = shard < self->parts   ? self->firsts[to] + gap <= self->firsts[from]
                           : was_near != is_near ? is_near
                                                 : self->copies[to] + gap <= self->copies[from];
    return is_better && to != other && self->detours[to] <= self->detours[from] &&
           !is_too_slow (self, other, to);
}

/*  Returns the best sites for the first copy of a part if all others stay, or NULL if the arena is full. */
static const bool *choose_sites (const spread_t *self, size_t part)
{
    host_sites_t *sites =
        host_sites_new (self->cluster, self->job, self->site_ranks, self->detours, self->arena);
    for (size_t i = 0; sites && i < self->parts; i++)
        if (i != part)
            host_sites_add (sites, site_of (self, self->hosts[i]));
    return sites ? host_sites_choose (sites) : NULL;
}

/*  Returns the best new worker for a copy, or SIZE_MAX. */
static size_t choose_target (const spread_t *self, size_t shard)
{
    const size_t *load = shard < self->parts ? self->firsts : self->copies;
    const bool *sites = NULL;
    size_t best = SIZE_MAX;
    for (size_t i = 0; i < self->target_count; i++) {
        const size_t to = self->targets[i];
        if ((best != SIZE_MAX && load[to] >= load[best]) || !is_gain (self, shard, to))
            continue;
        if (shard < self->parts && !sites)
            sites = choose_sites (self, shard);
        if (shard >= self->parts || (sites && sites[site_of (self, to)]))
            best = to;
    }
    return best;
}

/*  Chooses among the first or the second copies: one of the worker that has the most. Part 0 comes last,
    because the coordinator moves with it. */
static bool choose_move (const spread_t *self, size_t begin, size_t *ret_shard, size_t *ret_worker)
{
    const size_t *load = begin ? self->copies : self->firsts;
    size_t most = 0;
    for (size_t shard = begin + self->parts; shard-- > begin;) {
        const size_t to = load[self->hosts[shard]] > most ? choose_target (self, shard) : SIZE_MAX;
        if (to == SIZE_MAX)
            continue;
        most = load[self->hosts[shard]];
        *ret_shard = shard;
        *ret_worker = to;
    }
    return most > 0;
}

bool spread_choose (cluster_state_t *cluster, const cluster_job_t *job, int64_t clock_ms,
                    int64_t *next_ms, arena_t *arena, place_t *ret_move)
{
    const size_t parts = (size_t)job->job.spec.aggregation.shards,
                 count = cluster->worker_count + 1;
    if (job->job.phase != JOB_RUNNING || !parts ||
        job->shard_count != 2 * parts || job->host_count < 3 || host_memory_is_due (job) ||
        !is_past (job->job.moved_clock_ms + SPREAD_PAUSE_MS, clock_ms, next_ms))
        return false;
    size_t *numbers =
        arena_alloc (arena, (5 * count + job->shard_count + job->task_count) * sizeof (*numbers));
    if (!numbers)
        return false;
    spread_t self = {.cluster = cluster,
                     .job = job,
                     .parts = parts,
                     .ranks = numbers,
                     .detours = numbers + count,
                     .firsts = numbers + 2 * count,
                     .copies = numbers + 3 * count,
                     .site_ranks = numbers + 4 * count,
                     .hosts = numbers + 5 * count,
                     .targets = numbers + 5 * count + job->shard_count,
                     .arena = arena};
    if (!count_copies (&self))
        return false;
    list_targets (&self, clock_ms, next_ms);
    reach_table_costs (cluster->reach, cluster, self.ranks, self.detours);
    size_t shard = 0, worker = 0;
    if (!choose_move (&self, 0, &shard, &worker) && !choose_move (&self, parts, &shard, &worker))
        return false;
    cluster->workers[worker].free.memory -= job->job.shard_memory;
    *ret_move = (place_t){shard, cluster->workers[worker].worker.key};
    return true;
}
