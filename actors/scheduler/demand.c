/*  demand - groups the waiting jobs that more workers would help by what they need */
#include "actors/scheduler/demand.h"

#include "actors/protocol/tables/user.h"
#include "actors/scheduler/queue.h"
#include "actors/scheduler/shares.h"
#include "runtime/buffer.h"
#include "runtime/fnv.h"

#include <stdlib.h>
#include <string.h>

enum { BYTES_MAX = 256 << 10 }; /* of all groups, encoded: they must fit into a message */

/*  ---- shapes ---------------------------------------------------------------------------- */

uint64_t demand_hash_text (uint64_t hash, const char *text)
{
    return fnv_add (hash, text, strlen (text) + 1);
}

/*  Leaves out the user: that field comes and goes with workers, and the back-off of a pool must last. */
uint64_t demand_hash (const demand_t *demand)
{
    const uint64_t numbers[] = {(uint64_t)(demand->resources.cpu * 1e6),
                                demand->resources.memory,
                                demand->resources.gpus,
                                demand->gang,
                                demand->aggregators,
                                demand->optional,
                                demand->one_site,
                                demand->images,
                                demand->gpu_memory};
    uint64_t hash = fnv_add (FNV_EMPTY, numbers, sizeof (numbers));
    hash ^= hash >> 32; /* the table uses the lower bits */
    for (size_t i = 0; i < demand->sites.count; i++)
        hash = demand_hash_text (hash, demand->sites.items[i]);
    for (size_t i = 0; i < demand->gpu_models.count; i++)
        hash = demand_hash_text (hash, demand->gpu_models.items[i]);
    for (size_t i = 0; i < demand->labels.count; i++)
        hash = demand_hash_text (demand_hash_text (hash, demand->labels.items[i].key),
                                 demand->labels.items[i].value);
    return hash ^ hash >> 32;
}

/*  Returns what each job of the group needs, without the figures of the group. */
static demand_t shape_of (const demand_t *demand)
{
    demand_t shape = *demand;
    shape.jobs = shape.ranks = shape.waited_ms = 0;
    shape.priority = shape.since_ms = 0;
    shape.oldest_job = "";
    return shape;
}

static bool is_same_shape (const demand_t *a, const demand_t *b)
{
    const demand_t x = shape_of (a), y = shape_of (b);
    return record_equal (&demand_record, &x, &y);
}

/*  ---- groups ---------------------------------------------------------------------------- */

typedef struct {
    const cluster_state_t *cluster;
    int64_t clock_ms, time_ms;
    arena_t *arena;
    demand_t **slots; /* a hash table that is at most half full */
    size_t slot_count;
    shares_t *shares;
} groups_t;

static int add_to_group (groups_t *self, const demand_t *one)
{
    size_t i = demand_hash (one) % self->slot_count;
    while (self->slots[i] && !is_same_shape (self->slots[i], one))
        i = (i + 1) % self->slot_count;
    demand_t *group = self->slots[i];
    if (!group) {
        self->slots[i] = arena_copy (self->arena, one, sizeof (*one));
        return self->slots[i] ? 0 : -1;
    }
    group->jobs += one->jobs;
    group->ranks += one->ranks;
    if (one->priority > group->priority)
        group->priority = one->priority;
    if (one->waited_ms > group->waited_ms ||
        (one->waited_ms == group->waited_ms &&
         queue_number_of (one->oldest_job) < queue_number_of (group->oldest_job))) {
        group->waited_ms = one->waited_ms;
        group->since_ms = one->since_ms;
        group->oldest_job = one->oldest_job;
    }
    return 0;
}

static demand_t describe_job (const groups_t *self, const cluster_job_t *job, int64_t waited_ms)
{
    const job_spec_t *spec = &job->job.spec;
    demand_t demand = {.resources = spec->resources,
                       .jobs = 1,
                       .sites = spec->sites,
                       .one_site = job_needs_one_site (&job->job),
                       .labels = spec->constraints.labels,
                       .gpu_models = spec->constraints.gpu_models,
                       .gpu_memory = spec->constraints.gpu_memory,
                       .images = job_has_image (spec),
                       .user = self->cluster->limits_users ? user_name (job->job.owner) : "",
                       .priority = spec->priority,
                       .oldest_job = job->job.id,
                       .since_ms = self->time_ms - waited_ms,
                       .waited_ms = (uint64_t)waited_ms};
    /*  Its other ranks run there. */
    if (demand.one_site && job->site != CLUSTER_NO_SITE)
        demand.sites = (record_strings_t){&self->cluster->sites[job->site].name, 1};
    return demand;
}

/*  ---- what a job needs ------------------------------------------------------------------ */

/*  Returns true if a part of the parameters has no copy with a worker. */
static bool lacks_aggregator (const cluster_job_t *job)
{
    for (size_t i = 0; i < job->shard_count; i++) {
        size_t other = job_other_copy (&job->job.spec.aggregation, job->shard_count, i);
        if (cluster_shard_waits (job, i, true) &&
            (other == job->shard_count || cluster_shard_waits (job, other, true)))
            return true;
    }
    return false;
}

/*  A job that was submitted to older masters gets its waiting_clock_ms with its first explanation. */
static int64_t find_waited (const groups_t *self, int64_t since_ms, int64_t submitted_ms)
{
    return since_ms ? self->clock_ms - since_ms : self->time_ms - submitted_ms;
}

/*  Adds so many jobs like this one, as far as their owner's quota allows. */
static int add_needs (groups_t *self, const cluster_job_t *job, int64_t waited_ms, size_t jobs)
{
    demand_t demand = describe_job (self, job, waited_ms);
    demand.jobs = job->job.phase == JOB_QUEUED ? shares_take_jobs (self->shares, job, jobs) : jobs;
    if (demand.jobs < jobs)
        (void)shares_keep (self->shares, self->cluster, job);
    if (job->job.spec.constraints.workers.count) /* it trusts no new worker */
        return 0;
    demand.gang = job->needed;
    demand.ranks = demand.jobs * job->needed;
    demand.aggregators = lacks_aggregator (job);
    return demand.jobs && (demand.ranks || demand.aggregators) ? add_to_group (self, &demand) : 0;
}

static int add_loaded (groups_t *self, const cluster_job_t *job)
{
    const job_t *record = &job->job;
    /*  A job with a lost worker has waited for the end of that worker's time limit already. */
    const int64_t waited_ms =
        record->started_ms && !record->waiting_clock_ms
            ? DEMAND_AFTER_MS
            : find_waited (self, record->waiting_clock_ms, record->submitted_ms);
    if (job->reason == WAIT_PREEMPTING) { /* it needs no new worker */
        (void)shares_keep (self->shares, self->cluster, job);
        return 0;
    }
    return waited_ms < DEMAND_AFTER_MS ? 0 : add_needs (self, job, waited_ms, 1);
}

static int add_line (groups_t *self, const queue_line_t *line)
{
    const queue_entry_t *oldest = NULL;
    int64_t longest_ms = 0, priority = 0;
    size_t jobs = 0;
    for (const queue_level_t *level = line->levels; level < line->levels + line->level_count;
         level++) {
        size_t count = level->count;
        for (const queue_entry_t *entry = level->last;
             entry && find_waited (self, entry->since_ms, entry->submitted_ms) < DEMAND_AFTER_MS;
             entry = entry->previous)
            count--;
        if (!count)
            continue;
        const int64_t waited_ms = find_waited (self, level->since_ms, level->first->submitted_ms);
        priority = oldest ? priority : level->priority;
        jobs += count;
        if (oldest &&
            (waited_ms < longest_ms || (waited_ms == longest_ms && level->number > oldest->number)))
            continue;
        oldest = level->first;
        longest_ms = waited_ms;
    }
    if (!oldest)
        return 0;
    cluster_job_t job;
    cluster_expand_entry (self->cluster, oldest, &job);
    job.job.spec.priority = priority;
    return add_needs (self, &job, longest_ms, jobs);
}

/*  Adds the ranks that an elastic job could have beyond those that it needs, within its owner's
    quota. */
static int add_wish (groups_t *self, const cluster_job_t *job)
{
    if (!job_is_elastic (&job->job) || !job->job.started_ms || job->job.phase == JOB_QUEUED ||
        job->job.phase == JOB_STOPPING || job->counts.is_finished ||
        job->job.spec.constraints.workers.count)
        return 0;
    int64_t since_ms = INT64_MAX;
    size_t vacant = 0;
    for (size_t i = 0; i < job->task_count; i++) {
        const int64_t changed_ms = job->tasks[i].changed_clock_ms ? job->tasks[i].changed_clock_ms
                                                                  : job->job.started_clock_ms;
        if (!cluster_rank_waits (job, i, true) || self->clock_ms - changed_ms < DEMAND_AFTER_MS)
            continue;
        vacant++;
        since_ms = changed_ms < since_ms ? changed_ms : since_ms;
    }
    const size_t allowed = shares_count_allowed (self->shares, job);
    vacant = vacant < allowed ? vacant : allowed;
    if (vacant <= job->needed)
        return 0;
    shares_take (self->shares, job, vacant);
    demand_t demand = describe_job (self, job, self->clock_ms - since_ms);
    demand.optional = true;
    demand.gang = 1;
    demand.ranks = vacant - job->needed;
    return add_to_group (self, &demand);
}

/*  ---- the list -------------------------------------------------------------------------- */

static int by_urgency (const void *a, const void *b)
{
    const demand_t *x = *(demand_t *const *)a, *y = *(demand_t *const *)b;
    if (x->optional != y->optional)
        return x->optional ? 1 : -1;
    if (x->priority != y->priority)
        return x->priority > y->priority ? -1 : 1;
    if (x->waited_ms != y->waited_ms)
        return x->waited_ms > y->waited_ms ? -1 : 1;
    const uint64_t first = queue_number_of (x->oldest_job),
                   second = queue_number_of (y->oldest_job);
    return (first > second) - (first < second);
}

static void list_groups (const groups_t *self, scaling_t *out)
{
    buffer_t encoded = {.size = 0};
    size_t count = 0;
    for (size_t i = 0; i < self->slot_count; i++)
        if (self->slots[i])
            self->slots[count++] = self->slots[i];
    qsort (self->slots, count, sizeof (demand_t *), by_urgency);
    for (size_t i = 0; i < count; i++)
        if (i < SCALING_DEMAND_MAX && encoded.size < BYTES_MAX) {
            record_encode (&demand_record, self->slots[i], &encoded);
            out->demand.items[out->demand.count++] = *self->slots[i];
        } else
            out->omitted_jobs += self->slots[i]->jobs;
    buffer_free (&encoded);
}

int demand_list (const cluster_state_t *cluster, int64_t clock_ms, int64_t time_ms, arena_t *arena,
                 scaling_t *out)
{
    /*  A line is in one group, and a loaded job in two at most. */
    groups_t self = {cluster, clock_ms, time_ms, arena,
                     .slot_count = (2 * cluster->queue.lines.count) + (4 * cluster->job_count) + 1};
    self.slots = arena_alloc (arena, self.slot_count * sizeof (demand_t *));
    out->demand.items = arena_alloc (arena, SCALING_DEMAND_MAX * sizeof (demand_t));
    out->demand.count = out->omitted_jobs = 0;
    /*  The shares of the last plan are used up. */
    cluster_state_t scratch = *cluster;
    arena_init (&scratch.arena, 0, NULL, 0);
    queue_order (&scratch, clock_ms, arena);
    self.shares = scratch.shares;
    bool failed = !self.slots || !out->demand.items || !self.shares || arena->failed;
    for (const queue_cursor_t *next = NULL; !failed && (next = shares_next (self.shares));)
        failed = (next->line ? add_line (&self, next->line) : add_loaded (&self, next->job)) != 0;
    /*  Wishes get the quota that is left. */
    for (size_t i = 0; cluster->has_elastic_job && i < cluster->job_count && !failed; i++)
        failed = add_wish (&self, cluster->jobs[i]) != 0;
    arena_reset (&scratch.arena);
    if (failed)
        return -1;
    list_groups (&self, out);
    return 0;
}
