/*  shares - the order of the queue among users, and what their quotas allow */
#include "actors/scheduler/shares.h"

#include "actors/scheduler/gang_limits.h"
#include "runtime/planted.h"

#include <string.h>

enum { REFRESHED_MAX = 32 }; /* messages of a user that follow a change of the quota */

typedef struct waiting waiting_t;
struct waiting {
    shares_entry_t entry;
    int64_t highest; /* priority without ageing, of this job and the later ones of its user */
    const waiting_t *next;
};

typedef struct {
    const char *name;
    user_limits_t limits;
    user_amount_t used;
    user_amount_t promised; /* used, and kept for waiting jobs */
    double share;
    int64_t started_ms; /* its youngest running job, by the cluster clock */
    const waiting_t *first;
    bool is_blocked; /* a job that exceeds the quota keeps a part of it */
    size_t explained;
} account_t;

struct shares {
    account_t *accounts; /* by name */
    size_t count, room;
    account_t **queues; /* those with waiting jobs */
    size_t queue_count;
    user_limits_t defaults;
    user_amount_t total;
    char reserved_id[64];
    int64_t clock_ms;
};

/*  ---- accounts -------------------------------------------------------------------------- */

/*  Returns the index that the account has, or would have. */
static size_t find_index (const shares_t *self, const char *name)
{
    size_t low = 0;
    for (size_t high = self->count; low < high;) {
        const size_t middle = (low + high) / 2;
        if (strcmp (self->accounts[middle].name, name) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static account_t *find_account (const shares_t *self, const char *owner)
{
    const char *name = user_name (owner);
    const size_t i = self ? find_index (self, name) : 0;
    return self && i < self->count && strcmp (self->accounts[i].name, name) == 0
               ? &self->accounts[i]
               : NULL;
}

static account_t *upsert_account (shares_t *self, const char *owner, arena_t *arena)
{
    account_t *known = find_account (self, owner);
    if (known)
        return known;
    if (self->count == self->room) {
        self->room = self->room ? 2 * self->room : 8;
        account_t *larger = arena_alloc (arena, self->room * sizeof (*larger));
        if (!larger)
            return NULL;
        if (self->count)
            memcpy (larger, self->accounts, self->count * sizeof (*larger));
        self->accounts = larger;
    }
    const size_t i = find_index (self, user_name (owner));
    memmove (self->accounts + i + 1, self->accounts + i, (self->count++ - i) * sizeof (account_t));
    self->accounts[i] = (account_t){.name = user_name (owner), .limits = self->defaults};
    return &self->accounts[i];
}

static void add_use (const shares_t *self, account_t *account, const cluster_job_t *job,
                     size_t ranks)
{
    user_amount_add (&account->used, &job->job.spec.resources, (int64_t)ranks);
    user_amount_add (&account->promised, &job->job.spec.resources, (int64_t)ranks);
    account->share = user_dominant_share (&account->used, &self->total) / account->limits.share;
}

static bool add_settings (shares_t *self, cluster_state_t *cluster)
{
    self->defaults = user_limits_none;
    for (size_t i = 0; i < cluster->user_count; i++)
        if (strcmp (cluster->users[i].name, USER_DEFAULT) == 0)
            self->defaults = user_limits_merge (cluster->users[i].limits, &user_limits_none);
    for (size_t i = 0; i < cluster->user_count; i++) {
        account_t *account = upsert_account (self, cluster->users[i].name, &cluster->arena);
        if (!account)
            return false;
        account->limits = user_limits_merge (cluster->users[i].limits, &self->defaults);
    }
    return true;
}

static bool add_started (shares_t *self, cluster_state_t *cluster)
{
    for (size_t i = 0; i < cluster->worker_count; i++)
        if (cluster->workers[i].worker.state == WORKER_ACTIVE)
            user_amount_add (&self->total, &cluster->workers[i].worker.resources, 1);
    for (size_t i = 0; i < cluster->job_count; i++) {
        const cluster_job_t *job = cluster->jobs[i];
        if (job->job.phase == JOB_QUEUED)
            continue;
        account_t *account = upsert_account (self, job->job.owner, &cluster->arena);
        if (!account)
            return false;
        add_use (self, account, job, user_count_ranks (&job->job, job->tasks, job->task_count));
        if (job->job.started_clock_ms > account->started_ms)
            account->started_ms = job->job.started_clock_ms;
    }
    return true;
}

static bool add_waiting (shares_t *self, const shares_entry_t *entries, size_t count,
                         arena_t *arena)
{
    waiting_t *items = arena_alloc (arena, (count + 1) * sizeof (*items));
    for (size_t i = count; items && i-- > 0;) {
        const job_t *job = &entries[i].job->job;
        account_t *account = upsert_account (self, job->owner, arena);
        if (!account)
            return false;
        items[i] = (waiting_t){entries[i], job->spec.priority, account->first};
        if (account->first && account->first->highest > items[i].highest)
            items[i].highest = account->first->highest;
        account->first = &items[i];
    }
    self->queues = arena_alloc (arena, (self->count + 1) * sizeof (account_t *));
    for (size_t i = 0; self->queues && i < self->count; i++)
        if (self->accounts[i].first)
            self->queues[self->queue_count++] = &self->accounts[i];
    return items && self->queues;
}

bool shares_begin (cluster_state_t *cluster, const shares_entry_t *entries, size_t count,
                   const char *reserved_id, int64_t clock_ms)
{
    shares_t *self = arena_alloc (&cluster->arena, sizeof (*self));
    cluster->shares = NULL;
    if (!self)
        return false;
    *self = (shares_t){.clock_ms = clock_ms};
    memcpy (self->reserved_id, reserved_id, strnlen (reserved_id, sizeof (self->reserved_id) - 1));
    if (!add_settings (self, cluster) || !add_started (self, cluster) ||
        !add_waiting (self, entries, count, &cluster->arena))
        return false;
    cluster->shares = self;
    return true;
}

double shares_of (const shares_t *self, const cluster_job_t *job)
{
    const account_t *account = find_account (self, job->job.owner);
    return account ? account->share : 0;
}

/*  ---- order ----------------------------------------------------------------------------- */

static bool is_starving (const shares_t *self, const account_t *account)
{
    const int64_t since_ms = account->first->entry.job->job.waiting_clock_ms;
    return since_ms && self->clock_ms - since_ms >= SHARES_PATIENCE_MS &&
           self->clock_ms - account->started_ms >= SHARES_PATIENCE_MS;
}

static int64_t find_priority (const account_t *account, int64_t highest)
{
    return account->first->entry.priority < highest ? account->first->entry.priority : highest;
}

static bool goes_before (const shares_t *self, const account_t *a, const account_t *b,
                         int64_t highest)
{
    const cluster_job_t *x = a->first->entry.job;
    const cluster_job_t *y = b->first->entry.job;
    if (find_priority (a, highest) != find_priority (b, highest))
        return find_priority (a, highest) > find_priority (b, highest);
    if (x->preempts != y->preempts)
        return x->preempts;
    if (is_starving (self, a) != is_starving (self, b))
        return is_starving (self, a);
    if (is_starving (self, a) || PLANTED (IGNORE_SHARES))
        return x->job.number < y->job.number;
    if (a->share < b->share || a->share > b->share)
        return a->share < b->share;
    if (strcmp (y->job.id, self->reserved_id) == 0)
        return false;
    return strcmp (x->job.id, self->reserved_id) == 0 || x->job.number < y->job.number;
}

cluster_job_t *shares_next (shares_t *self)
{
    int64_t highest = INT64_MIN;
    size_t best = 0;
    if (shares_is_done (self))
        return NULL;
    for (size_t i = 0; i < self->queue_count; i++)
        if (self->queues[i]->first->highest > highest)
            highest = self->queues[i]->first->highest;
    for (size_t i = 1; i < self->queue_count; i++)
        if (goes_before (self, self->queues[i], self->queues[best], highest))
            best = i;
    account_t *account = self->queues[best];
    cluster_job_t *job = account->first->entry.job;
    account->first = account->first->next;
    if (!account->first)
        self->queues[best] = self->queues[--self->queue_count];
    return job;
}

bool shares_is_done (const shares_t *self)
{
    return !self || !self->queue_count;
}

/*  ---- quotas ---------------------------------------------------------------------------- */

/*  Returns the ranks that count for the job's owner although they have no worker. */
static size_t count_prepaid (const cluster_job_t *job)
{
    size_t ranks = user_count_ranks (&job->job, job->tasks, job->task_count);
    for (size_t i = 0; ranks && i < job->task_count; i++)
        ranks -= task_is_placed (&job->tasks[i]);
    return ranks;
}

size_t shares_count_allowed (const shares_t *self, const cluster_job_t *job)
{
    const account_t *account = find_account (self, job->job.owner);
    const bool is_queued = job->job.phase == JOB_QUEUED;
    if (!account || (!is_queued && !job_is_elastic (&job->job)))
        return job->task_count;
    const size_t allowed =
        count_prepaid (job) + user_count_fitting (&account->limits, &account->promised,
                                                  &job->job.spec.resources, job->task_count);
    return is_queued || allowed > job->counts.missing ? allowed : job->counts.missing;
}

void shares_take (shares_t *self, const cluster_job_t *job, size_t ranks)
{
    account_t *account = find_account (self, job->job.owner);
    const size_t prepaid = count_prepaid (job);
    if (!account || ranks <= prepaid ||
        (job->job.phase != JOB_QUEUED && !job_is_elastic (&job->job)))
        return;
    add_use (self, account, job, ranks - prepaid);
    account->started_ms = self->clock_ms;
}

static bool has_quota (const account_t *account)
{
    return account->limits.cpu >= 0 || account->limits.memory >= 0 || account->limits.gpus >= 0;
}

void shares_keep (shares_t *self, const cluster_state_t *cluster, const cluster_job_t *job)
{
    account_t *account = find_account (self, job->job.owner);
    const resources_t *rank = &job->job.spec.resources;
    if (!account || !has_quota (account) || job->job.phase != JOB_QUEUED || PLANTED (QUOTA_STARVES))
        return;
    const bool exceeds = shares_count_allowed (self, job) < job->needed;
    /*  A job that can never start must not hold up the others. */
    if ((exceeds && account->is_blocked) ||
        user_count_fitting (&account->limits, &(user_amount_t){0}, rank, job->needed) <
            job->needed ||
        !gang_limits_fit (cluster, job, false))
        return;
    account->is_blocked |= exceeds;
    user_amount_add (&account->promised, rank, (int64_t)job->needed);
}

const char *shares_explain (shares_t *self, const cluster_job_t *job, bool figures, arena_t *arena)
{
    account_t *account = find_account (self, job->job.owner);
    const resources_t *rank = &job->job.spec.resources;
    user_excess_t excess;
    if (!account)
        return NULL;
    const bool is_refreshed = account->explained++ < REFRESHED_MAX && figures;
    if (!is_refreshed && strcmp (job->job.reason, REASON_QUOTA) == 0)
        return NULL;
    if (user_find_excess (&account->limits, &(user_amount_t){0}, rank, job->needed, &excess))
        return arena_printf (arena,
                             "needs %s at once, and the quota of user %s is now %s: it waits until "
                             "an administrator raises the quota (nexus user set)",
                             excess.needed, account->name, excess.quota);
    /*  Only the next job has figures that change, because each change is a write. */
    if (!account->is_blocked &&
        user_find_excess (&account->limits, &account->used, rank, job->needed, &excess))
        return arena_printf (arena, "needs %s; user %s uses %s, and its quota is %s", excess.needed,
                             account->name, excess.used, excess.quota);
    if (user_find_excess (&account->limits, &account->promised, rank, job->needed, &excess))
        return arena_printf (arena,
                             "needs %s; the jobs of user %s that run or are ahead of it take its "
                             "quota of %s",
                             excess.needed, account->name, excess.quota);
    return NULL;
}
