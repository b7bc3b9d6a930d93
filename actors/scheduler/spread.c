/*  spread - moves the aggregators of a running job to better workers */
#include "actors/scheduler/spread.h"

#include "actors/scheduler/host_memory.h"
#include "actors/scheduler/host_sites.h"
#include "actors/scheduler/reach_table.h"
#include "actors/scheduler/tenancy.h"
#include "runtime/planted.h"

#include <math.h>

typedef struct {
    const cluster_state_t *cluster;
    const cluster_job_t *job;
    size_t parts;
    bool is_elastic;
    bool spans_sites;              /* with its ranks */
    size_t *hosts;                 /* by shard: its worker */
    size_t *ranks, *detours;       /* by worker */
    size_t *serves, *copies;       /* by worker: those in use, and all */
    size_t *settled;               /* by worker: its ranks that have run for long enough */
    size_t *site_ranks;            /* by site */
    size_t *site_serves, *shares;  /* by site: the parts that it serves, and that it should */
    size_t *targets, target_count; /* workers that may get a copy, or take over */
    host_sites_t *sites;
    exchange_time_t now;
    double gain; /* with the shares */
} spread_t;

typedef enum { FOR_NOTHING, FOR_BALANCE, FOR_NEARNESS, FOR_SPEED, FOR_ESCAPE } motive_t;

typedef struct {
    motive_t motive;
    size_t shard, worker; /* a standby that is on that worker takes over */
} move_t;

static bool is_past (int64_t due_ms, int64_t clock_ms, int64_t *next_ms)
{
    if (due_ms > clock_ms && due_ms < *next_ms)
        *next_ms = due_ms;
    return due_ms <= clock_ms;
}

/*  ---- where the copies are ------------------------------------------------------------------ */

static size_t site_of (const spread_t *self, size_t worker)
{
    return self->cluster->workers[worker].site;
}

static size_t find_used (const spread_t *self, size_t part)
{
    return self->job->shards[part + self->parts].preferred ? part + self->parts : part;
}

static size_t find_standby (const spread_t *self, size_t part)
{
    return find_used (self, part) == part ? part + self->parts : part;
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
        self->copies[self->hosts[i]]++;
    }
    for (size_t part = 0; part < self->parts; part++) {
        const size_t host = self->hosts[find_used (self, part)];
        self->serves[host]++;
        self->site_serves[site_of (self, host)]++;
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
        self->settled[index] +=
            task->phase == TASK_RUNNING && !task->leaving &&
            is_past (task->running_clock_ms + SPREAD_SETTLE_MS, clock_ms, next_ms);
    }
    for (size_t i = 0; i < self->cluster->worker_count; i++) {
        const cluster_worker_t *worker = &self->cluster->workers[i];
        if ((self->ranks[i] ? self->settled[i] > 0 : self->spans_sites) && !worker->is_marked &&
            cluster_worker_can_host (worker, job) &&
            (self->ranks[i] || is_past (worker->active_ms + SPREAD_STEADY_MS, clock_ms, next_ms)))
            self->targets[self->target_count++] = i;
    }
}

/*  Returns how many further copies fit on a worker. */
static size_t count_room (const spread_t *self, size_t worker)
{
    const uint64_t bytes = self->job->job.shard_memory;
    const uint64_t room = host_memory_find_room (&self->cluster->workers[worker]);
    return bytes && room / bytes < self->parts ? (size_t)(room / bytes) : self->parts;
}

/*  Finds the shares, and what they gain. Returns false if the arena is full. */
static bool compare_sites (spread_t *self, arena_t *arena)
{
    const size_t site_count = self->cluster->site_count;
    size_t *most = self->shares, left = self->parts;
    for (size_t site = 0; site < site_count; site++)
        most[site] = self->site_serves[site];
    for (const size_t *to = self->targets; to < self->targets + self->target_count; to++)
        most[site_of (self, *to)] += self->copies[*to] - self->serves[*to] + count_room (self, *to);
    self->sites =
        host_sites_new (self->cluster, self->job, self->site_ranks, self->detours, most, arena);
    if (!self->sites)
        return false;
    for (size_t site = 0; site < site_count; site++) {
        self->shares[site] = host_sites_list_shares (self->sites)[site];
        left -= self->shares[site];
    }
    for (size_t site = 0; site < site_count; site++) /* parts without room stay */
        for (; left && self->shares[site] < self->site_serves[site]; left--)
            self->shares[site]++;
    const exchange_time_t best = host_sites_estimate (self->sites, self->shares);
    self->now = host_sites_estimate (self->sites, self->site_serves);
    self->gain = exchange_time_find_gain (&self->now, &best);
    for (size_t part = 0; part < self->parts; part++) {
        const size_t used = site_of (self, self->hosts[find_used (self, part)]);
        const size_t standby = site_of (self, self->hosts[find_standby (self, part)]);
        host_sites_add (self->sites, used);
        if (standby != used)
            host_sites_add_copy (self->sites, standby);
    }
    return true;
}

/*  ---- one move ------------------------------------------------------------------------------ */

/*  Returns true if a copy fits on the worker, and gets its state from the source in time. */
static bool can_fill (const spread_t *self, size_t source, size_t to)
{
    const site_map_t *map = &self->cluster->map;
    const cluster_worker_t *workers = self->cluster->workers;
    if (source == to || !count_room (self, to))
        return false;
    if (site_of (self, source) == site_of (self, to))
        return true;
    const uint64_t up = site_map_link (map, workers[source].worker.site).uplink;
    const uint64_t down = site_map_link (map, workers[to].worker.site).downlink;
    const uint64_t rate = down && (down < up || !up) ? down : up;
    return !rate || self->job->job.shard_memory / rate <= SPREAD_COPY_MAX_S;
}

static double lag_of (const spread_t *self, size_t worker)
{
    return host_sites_get_lag (self->sites, site_of (self, worker));
}

/*  Returns true if a copy may change between these workers by the rules 1 to 3. */
static bool is_no_worse (const spread_t *self, size_t from, size_t to)
{
    return self->detours[to] <= self->detours[from] &&
           slow_link_may_change (lag_of (self, from), lag_of (self, to));
}

static bool is_gain (const size_t *load, size_t from, size_t to)
{
    return load[to] + (PLANTED (MOVE_FOR_NOTHING) ? 1 : 2) <= load[from];
}

/*  The rules 1 and 2. */
static motive_t judge_serving (const spread_t *self, size_t from, size_t to)
{
    const size_t old = site_of (self, from), new = site_of (self, to);
    const bool balances = self->is_elastic && self->ranks[to] && is_gain (self->serves, from, to);
    if (old == new)
        return balances ? FOR_BALANCE : FOR_NOTHING;
    if (self->site_serves[old] <= self->shares[old] || self->site_serves[new] >= self->shares[new])
        return FOR_NOTHING;
    const bool has_begun = !self->site_ranks[new] && self->site_serves[new];
    if (self->spans_sites && self->gain >= (has_begun ? 1 + 1e-6 : HOST_SITES_GAIN))
        return FOR_SPEED;
    return balances && self->gain >= 1 - 1e-6 ? FOR_BALANCE : FOR_NOTHING;
}

static move_t plan_serving (const spread_t *self, size_t part, size_t to)
{
    const size_t used = find_used (self, part), standby = find_standby (self, part);
    const size_t from = self->hosts[used];
    const motive_t motive =
        is_no_worse (self, from, to) ? judge_serving (self, from, to) : FOR_NOTHING;
    /*  A preferred copy that moved itself would come back as the standby. */
    const bool by_standby =
        used != part || (self->spans_sites && site_of (self, from) != site_of (self, to));
    const bool is_possible =
        motive && (by_standby ? self->hosts[standby] == to || can_fill (self, from, to)
                              : can_fill (self, self->hosts[standby], to));
    return (move_t){is_possible ? motive : FOR_NOTHING, by_standby ? standby : used, to};
}

/*  A move takes a slow uplink from the exchanges for long. That is too much for a balance of standbys. */
static bool has_slow_uplink (const spread_t *self, size_t worker)
{
    const char *site = self->cluster->workers[worker].worker.site;
    const uint64_t uplink = site_map_link (&self->cluster->map, site).uplink;
    return uplink && uplink < SLOW_LINK_FAST;
}

/*  Rule 3. */
static move_t plan_standby (const spread_t *self, size_t part, size_t to)
{
    const size_t standby = find_standby (self, part), from = self->hosts[standby];
    const size_t source = self->hosts[find_used (self, part)];
    const size_t old = site_of (self, from), new = site_of (self, to);
    const bool was_near = old == site_of (self, source), is_near = new == site_of (self, source);
    motive_t motive = FOR_NOTHING;
    if (was_near != is_near)
        motive = is_near ? FOR_NEARNESS : FOR_NOTHING;
    else if (self->is_elastic && self->ranks[to] && is_gain (self->copies, from, to) &&
             (is_near || !has_slow_uplink (self, source)) &&
             (old == new || host_sites_time_copies (self->sites, new, 1) <=
                                HOST_SITES_GAIN * host_sites_time_copies (self->sites, old, 0)))
        motive = FOR_BALANCE;
    const bool is_possible = motive && is_no_worse (self, from, to) && can_fill (self, source, to);
    return (move_t){is_possible ? motive : FOR_NOTHING, standby, to};
}

static bool takes_over (const spread_t *self, const move_t *move)
{
    return move->motive && self->hosts[move->shard] == move->worker;
}

/*  A takeover goes first, because no state travels. Then the worker with the highest load gives a copy to the
    one with the lowest. Part 0 comes last, because the coordinator moves with it. */
static move_t choose_move (const spread_t *self, bool of_standby)
{
    const size_t *load = of_standby ? self->copies : self->serves;
    move_t best = {FOR_NOTHING};
    size_t most = 0;
    for (size_t part = self->parts; part-- > 0;) {
        const size_t from =
            self->hosts[of_standby ? find_standby (self, part) : find_used (self, part)];
        for (const size_t *to = self->targets; to < self->targets + self->target_count; to++) {
            const bool is_better = !best.motive || load[from] > most ||
                                   (load[from] == most && load[*to] < load[best.worker]);
            if (!is_better && *to != self->hosts[find_standby (self, part)])
                continue;
            const move_t move =
                of_standby ? plan_standby (self, part, *to) : plan_serving (self, part, *to);
            if (!of_standby && takes_over (self, &move))
                return move;
            if (move.motive && is_better && !takes_over (self, &move)) {
                best = move;
                most = load[from];
            }
        }
    }
    return best;
}

static bool should_leave (const spread_t *self, size_t from, size_t to)
{
    return slow_link_should_leave (lag_of (self, from), lag_of (self, to)) &&
           site_map_find (&self->cluster->map, self->cluster->workers[to].worker.site)->uplink;
}

/*  Compares two workers for a standby that leaves a slow link. source has the copy in use. */
static bool is_better_refuge (const spread_t *self, size_t source, size_t a, size_t b)
{
    const size_t site = site_of (self, source);
    if (should_leave (self, a, b) || should_leave (self, b, a))
        return should_leave (self, b, a);
    if (self->detours[a] != self->detours[b])
        return self->detours[a] < self->detours[b];
    if ((site_of (self, a) == site) != (site_of (self, b) == site))
        return site_of (self, a) == site;
    return self->copies[a] < self->copies[b];
}

static move_t choose_escape (const spread_t *self)
{
    move_t best = {FOR_NOTHING};
    for (size_t part = self->parts; part-- > 0;) {
        const size_t standby = find_standby (self, part), to = self->hosts[standby];
        if (should_leave (self, self->hosts[find_used (self, part)], to) &&
            !self->cluster->workers[to].is_marked &&
            cluster_worker_can_host (&self->cluster->workers[to], self->job))
            return (move_t){FOR_ESCAPE, standby, to};
    }
    for (size_t part = self->parts; !best.motive && part-- > 0;) {
        const size_t standby = find_standby (self, part);
        const size_t source = self->hosts[find_used (self, part)];
        for (const size_t *to = self->targets; to < self->targets + self->target_count; to++)
            if (should_leave (self, self->hosts[standby], *to) && can_fill (self, source, *to) &&
                (!best.motive || is_better_refuge (self, source, *to, best.worker)))
                best = (move_t){FOR_ESCAPE, standby, *to};
    }
    return best;
}

static const char *explain_escape (const spread_t *self, const move_t *move, arena_t *arena)
{
    const size_t part = move->shard % self->parts;
    const size_t from = self->hosts[takes_over (self, move) ? find_used (self, part) : move->shard];
    return arena_printf (arena, "the uplink of site %s is %.0f times as slow as that of the others",
                         self->cluster->workers[from].worker.site, lag_of (self, from));
}

static const char *explain (const spread_t *self, const move_t *move, arena_t *arena)
{
    const cluster_site_t *sites = self->cluster->sites;
    const size_t site = site_of (self, move->worker);
    if (move->motive == FOR_ESCAPE)
        return explain_escape (self, move, arena);
    if (move->motive == FOR_NEARNESS)
        return "the copy in use is at that site";
    if (move->motive == FOR_BALANCE)
        return "it has fewer aggregators of the job";
    return arena_printf (
        arena,
        "an exchange will be about %.2f times as fast when site %s serves %zu of %zu parts; "
        "now it waits longest for the link of site %s",
        fmin (self->gain, 1000), sites[site].name, self->shares[site], self->parts,
        sites[self->now.bottleneck].name);
}

/*  ---- the job ------------------------------------------------------------------------------- */

static bool loses_precision (int codec)
{
    return codec != CODEC_AUTO && codec != CODEC_NONE;
}

static bool has_tested_site (const site_map_t *map)
{
    for (size_t i = 0; i < map->site_count; i++)
        if (map->sites[i].uplink)
            return true;
    return false;
}

/*  A rank that restarts or has ended may need results that only the copy in use has. */
static bool may_move_fixed_job (const cluster_state_t *cluster, const cluster_job_t *job)
{
    const job_spec_t *spec = &job->job.spec;
    for (size_t i = 0; i < job->task_count; i++)
        if (job->tasks[i].phase != TASK_RUNNING || job->tasks[i].finishing || job->tasks[i].leaving)
            return false;
    return !job->job.model.is_pinned && !loses_precision (spec->aggregation.codec) &&
           !(spec->diloco && loses_precision (spec->diloco_options.codec)) &&
           has_tested_site (&cluster->map);
}

/*  Returns false if the arena is full. */
static bool allocate (spread_t *self, arena_t *arena)
{
    const size_t count = self->cluster->worker_count + 1;
    size_t **arrays[] = {&self->ranks,       &self->detours, &self->serves,
                         &self->copies,      &self->settled, &self->site_ranks,
                         &self->site_serves, &self->shares,  &self->targets};
    for (size_t i = 0; i < sizeof (arrays) / sizeof (arrays[0]); i++)
        *arrays[i] = arena_alloc (arena, count * sizeof (size_t));
    self->hosts = arena_alloc (arena, self->job->shard_count * sizeof (size_t));
    return !arena->failed;
}

static move_t find_move (spread_t *self, int64_t clock_ms, int64_t *next_ms, arena_t *scratch)
{
    const move_t none = {FOR_NOTHING};
    if (!allocate (self, scratch) || !count_copies (self))
        return none;
    list_targets (self, clock_ms, next_ms);
    reach_table_costs (self->cluster->reach, self->cluster, self->ranks, self->detours);
    if (!compare_sites (self, scratch))
        return none;
    move_t move = choose_escape (self);
    if (!move.motive)
        move = choose_move (self, false);
    if (!move.motive)
        move = choose_move (self, true);
    const int64_t pause_ms = move.motive >= FOR_SPEED ? SPREAD_HASTE_MS : SPREAD_PAUSE_MS;
    return move.motive && (takes_over (self, &move) ||
                           is_past (self->job->job.moved_clock_ms + pause_ms, clock_ms, next_ms))
               ? move
               : none;
}

bool spread_choose (cluster_state_t *cluster, const cluster_job_t *job, int64_t clock_ms,
                    int64_t *next_ms, arena_t *arena, move_shard_t *ret_move)
{
    spread_t self = {.cluster = cluster,
                     .job = job,
                     .parts = (size_t)job->job.spec.aggregation.shards,
                     .is_elastic = job_is_elastic (&job->job),
                     .spans_sites = cluster_job_spans_sites (cluster, job)};
    if (job->job.phase != JOB_RUNNING || !self.parts || job->shard_count != 2 * self.parts ||
        (!self.spans_sites && job->host_count < 3) || host_memory_is_due (job) ||
        (!self.is_elastic && !may_move_fixed_job (cluster, job)))
        return false;
    arena_t scratch = {.limit = arena->limit};
    const move_t move = find_move (&self, clock_ms, next_ms, &scratch);
    const char *why = move.motive ? explain (&self, &move, arena) : NULL;
    if (why) {
        cluster_worker_t *worker = &cluster->workers[move.worker];
        *ret_move = (move_shard_t){.job_id = job->job.id,
                                   .epoch = job->job.epoch,
                                   .to = {move.shard, worker->worker.key},
                                   .takes_over = takes_over (&self, &move),
                                   .why = why};
        if (!ret_move->takes_over) {
            worker->free.memory -= job->job.shard_memory;
            tenancy_add (worker, job);
        }
    }
    arena_reset (&scratch);
    return why != NULL;
}
