/*  shares - the order of the queue among users, and what their quotas allow */
#include "actors/scheduler/shares.h"

#include "actors/protocol/rules/gpu_range.h"
#include "actors/scheduler/gang_limits.h"
#include "runtime/planted.h"

#include <math.h>
#include <string.h>

typedef struct {
    const char *name;
    user_limits_t limits;
    user_amount_t used;
    user_amount_t promised; /* used, and kept for waiting jobs */
    double share;
    int64_t started_ms;    /* its youngest running job, by the cluster clock */
    queue_cursor_t **heap; /* its waiting jobs; the first one goes first */
    size_t count, room;
    int64_t highest;      /* priority without ageing, of all these */
    size_t highest_count; /* cursors that have it; 0: highest is only an upper bound */
    int64_t most_gained;  /* by a job in its lines; only in shares_keep_places */
    bool is_blocked;      /* a job that exceeds the quota keeps a part of it */
} account_t;

struct shares {
    account_t **accounts; /* by name */
    size_t count, room;
    account_t **queues; /* those with waiting jobs; it has the same room */
    size_t queue_count;
    user_limits_t defaults;
    user_amount_t total;
    uint64_t reserved_number;
    int64_t clock_ms;
    arena_t *arena;
};

/*  ---- accounts -------------------------------------------------------------------------- */

/*  Returns the index that the account has, or would have. */
static size_t find_index (const shares_t *self, const char *name)
{
    size_t low = 0;
    for (size_t high = self->count; low < high;) {
        const size_t middle = (low + high) / 2;
        if (strcmp (self->accounts[middle]->name, name) < 0)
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
    return self && i < self->count && strcmp (self->accounts[i]->name, name) == 0
               ? self->accounts[i]
               : NULL;
}

/*  Returns a list with room for so many pointers, or NULL. */
static void *grow (arena_t *arena, const void *items, size_t count, size_t room)
{
    void *larger = arena_alloc (arena, room * sizeof (void *));
    return larger && count ? memcpy (larger, items, count * sizeof (void *)) : larger;
}

static account_t *upsert_account (shares_t *self, const char *owner)
{
    account_t *account = find_account (self, owner);
    if (account)
        return account;
    const size_t room = self->count < self->room ? self->room : (2 * self->room) + 8;
    account_t **accounts = self->accounts, **queues = self->queues;
    if (room > self->room) {
        accounts = (account_t **)grow (self->arena, (void *)accounts, self->count, room);
        queues = (account_t **)grow (self->arena, (void *)queues, self->queue_count, room);
    }
    account = arena_alloc (self->arena, sizeof (*account));
    if (!accounts || !queues || !account)
        return NULL;
    self->accounts = accounts;
    self->queues = queues;
    self->room = room;
    *account =
        (account_t){.name = user_name (owner), .limits = self->defaults, .highest = INT64_MIN};
    const size_t i = find_index (self, account->name);
    accounts[array_open ((void *)accounts, &self->count, i, sizeof (*accounts))] = account;
    return account;
}

static void update_share (const shares_t *self, account_t *account)
{
    account->share = user_dominant_share (&account->used, &self->total) / account->limits.share;
}

static void add_use (const shares_t *self, account_t *account, const cluster_job_t *job,
                     size_t ranks)
{
    user_amount_add (&account->used, &job->job.spec.resources, (int64_t)ranks);
    user_amount_add (&account->promised, &job->job.spec.resources, (int64_t)ranks);
    update_share (self, account);
}

static bool add_settings (shares_t *self, cluster_state_t *cluster)
{
    self->defaults = user_limits_none;
    for (size_t i = 0; i < cluster->user_count; i++)
        if (strcmp (cluster->users[i].name, USER_DEFAULT) == 0)
            self->defaults = user_limits_merge (cluster->users[i].limits, &user_limits_none);
    for (size_t i = 0; i < cluster->user_count; i++) {
        account_t *account = upsert_account (self, cluster->users[i].name);
        if (!account)
            return false;
        account->limits = user_limits_merge (cluster->users[i].limits, &self->defaults);
    }
    return true;
}

static bool add_started (shares_t *self, const cluster_state_t *cluster)
{
    for (size_t i = 0; i < cluster->usages.count; i++) {
        const cluster_usage_t *usage = &cluster->usages.items[i];
        account_t *account = upsert_account (self, usage->name);
        if (!account)
            return false;
        account->used = account->promised = usage->used;
        account->started_ms = usage->starts.items[usage->starts.count - 1];
        update_share (self, account);
    }
    return true;
}

bool shares_begin (cluster_state_t *cluster, const char *reserved_id, int64_t clock_ms)
{
    shares_t *self = arena_alloc (&cluster->arena, sizeof (*self));
    cluster->shares = NULL;
    if (!self)
        return false;
    *self = (shares_t){.total = cluster->total,
                       .reserved_number = queue_number_of (reserved_id),
                       .clock_ms = clock_ms,
                       .arena = &cluster->arena};
    if (!add_settings (self, cluster) || !add_started (self, cluster))
        return false;
    cluster->shares = self;
    return true;
}

double shares_of (const shares_t *self, const cluster_job_t *job)
{
    const account_t *account = find_account (self, job->job.owner);
    return account ? account->share : 0;
}

/*  ---- the order of one user's jobs ------------------------------------------------------ */

static void note_highest (account_t *account, const queue_cursor_t *cursor)
{
    if (cursor->highest > account->highest) {
        account->highest = cursor->highest;
        account->highest_count = 0;
    }
    account->highest_count += cursor->highest == account->highest;
}

static int64_t find_highest (account_t *account)
{
    if (account->highest_count)
        return account->highest;
    account->highest = INT64_MIN;
    for (size_t i = 0; i < account->count; i++)
        note_highest (account, account->heap[i]);
    return account->highest;
}

void shares_keep_places (shares_t *self, queue_cursor_t *cursors, size_t count)
{
    for (const queue_cursor_t *cursor = cursors; cursor < cursors + count; cursor++) {
        account_t *account = cursor->line ? upsert_account (self, cursor->owner) : NULL;
        const int64_t gained = account ? queue_cursor_most_gained (cursor, self->clock_ms) : 0;
        if (account && gained > account->most_gained)
            account->most_gained = gained;
    }
    for (queue_cursor_t *cursor = cursors; cursor < cursors + count; cursor++) {
        const account_t *account =
            cursor->job && cursor->job->job.epoch ? find_account (self, cursor->owner) : NULL;
        if (!account)
            continue;
        const int64_t gained = queue_age (0, self->clock_ms - cursor->arrival_ms);
        const int64_t lifted =
            cursor->highest + (gained < account->most_gained ? gained : account->most_gained);
        cursor->priority = lifted > cursor->priority ? lifted : cursor->priority;
    }
}

void shares_add (shares_t *self, queue_cursor_t *cursor)
{
    account_t *account = self ? upsert_account (self, cursor->owner) : NULL;
    if (!account)
        return;
    if (account->count == account->room) {
        void *larger =
            grow (self->arena, (void *)account->heap, account->count, (2 * account->room) + 8);
        if (!larger)
            return;
        account->heap = (queue_cursor_t **)larger;
        account->room = (2 * account->room) + 8;
    }
    if (!account->count)
        self->queues[self->queue_count++] = account;
    size_t i = account->count++;
    for (; i && queue_cursor_is_ahead (cursor, account->heap[(i - 1) / 2]); i = (i - 1) / 2)
        account->heap[i] = account->heap[(i - 1) / 2];
    account->heap[i] = cursor;
    note_highest (account, cursor);
}

static queue_cursor_t *take_first (account_t *account)
{
    queue_cursor_t **heap = account->heap;
    queue_cursor_t *first = heap[0];
    queue_cursor_t *last = heap[--account->count];
    size_t i = 0;
    for (size_t child = 1; child < account->count; i = child, child = (2 * i) + 1) {
        child += child + 1 < account->count && queue_cursor_is_ahead (heap[child + 1], heap[child]);
        if (!queue_cursor_is_ahead (heap[child], last))
            break;
        heap[i] = heap[child];
    }
    heap[i] = last;
    account->highest_count -= first->highest == account->highest;
    return first;
}

/*  ---- the order among users ------------------------------------------------------------- */

static bool is_starving (const shares_t *self, const account_t *account)
{
    const int64_t since_ms = account->heap[0]->since_ms;
    return since_ms && self->clock_ms - since_ms >= SHARES_PATIENCE_MS &&
           self->clock_ms - account->started_ms >= SHARES_PATIENCE_MS;
}

static int64_t find_priority (const queue_cursor_t *cursor, int64_t highest)
{
    return cursor->priority < highest ? cursor->priority : highest;
}

static bool preempts (const queue_cursor_t *cursor)
{
    return cursor->job && cursor->job->reason == WAIT_PREEMPTING;
}

static bool goes_before (const shares_t *self, const account_t *a, const account_t *b,
                         int64_t highest)
{
    const queue_cursor_t *x = a->heap[0];
    const queue_cursor_t *y = b->heap[0];
    if (find_priority (x, highest) != find_priority (y, highest))
        return find_priority (x, highest) > find_priority (y, highest);
    if (preempts (x) != preempts (y))
        return preempts (x);
    if (is_starving (self, a) != is_starving (self, b))
        return is_starving (self, a);
    if (is_starving (self, a) || PLANTED (IGNORE_SHARES))
        return x->number < y->number;
    if (a->share < b->share || a->share > b->share)
        return a->share < b->share;
    if (y->number == self->reserved_number)
        return false;
    return x->number == self->reserved_number || x->number < y->number;
}

queue_cursor_t *shares_next (shares_t *self)
{
    int64_t highest = INT64_MIN;
    size_t best = 0;
    if (shares_is_done (self))
        return NULL;
    for (size_t i = 0; self->queue_count > 1 && i < self->queue_count; i++)
        if (find_highest (self->queues[i]) > highest)
            highest = self->queues[i]->highest;
    for (size_t i = 1; i < self->queue_count; i++)
        if (goes_before (self, self->queues[i], self->queues[best], highest))
            best = i;
    queue_cursor_t *cursor = take_first (self->queues[best]);
    if (!self->queues[best]->count)
        self->queues[best] = self->queues[--self->queue_count];
    return cursor;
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
    const bool is_resizable = job_is_resizable (&job->job.spec);
    const size_t most = is_resizable ? (size_t)job->job.spec.gang.max : job->task_count;
    if (!account || (!is_queued && !job->job.spec.gang.elastic))
        return most;
    const size_t more =
        user_count_fitting (&account->limits, &account->promised, &job->job.spec.resources, most);
    if (is_resizable && !is_queued) /* a restart replaces all its ranks */
        return job->job.resizing.size + more < most ? (size_t)job->job.resizing.size + more : most;
    const size_t allowed = count_prepaid (job) + more;
    return is_queued || allowed > job->counts.missing ? allowed : job->counts.missing;
}

void shares_take (shares_t *self, const cluster_job_t *job, size_t ranks)
{
    account_t *account = find_account (self, job->job.owner);
    const size_t prepaid = count_prepaid (job);
    if (!account || ranks <= prepaid ||
        (job->job.phase != JOB_QUEUED && !job->job.spec.gang.elastic))
        return;
    add_use (self, account, job, ranks - prepaid);
    account->started_ms = self->clock_ms;
}

void shares_take_plan (shares_t *self, const cluster_job_t *job, const place_job_t *plan)
{
    const job_spec_t *spec = &job->job.spec;
    account_t *account = job_has_gpu_range (spec) ? find_account (self, job->job.owner) : NULL;
    shares_take (self, job, plan->tasks.count);
    for (size_t i = 0; account && i < plan->tasks.count; i++) {
        const double extra = (double)(plan->tasks.items[i].gpus - spec->resources.gpus);
        account->used.gpus += extra;
        account->promised.gpus += extra;
        update_share (self, account);
    }
}

double shares_count_gpus (const shares_t *self, const cluster_job_t *job)
{
    const account_t *account = find_account (self, job->job.owner);
    if (!account || account->limits.gpus < 0)
        return INFINITY;
    return (double)account->limits.gpus - account->promised.gpus +
           (double)(count_prepaid (job) * job->job.spec.resources.gpus);
}

size_t shares_take_jobs (shares_t *self, const cluster_job_t *job, size_t jobs)
{
    account_t *account = find_account (self, job->job.owner);
    if (!account || !job->needed)
        return jobs;
    const size_t ranks = user_count_fitting (&account->limits, &account->promised,
                                             &job->job.spec.resources, jobs * job->needed);
    add_use (self, account, job, ranks - (ranks % job->needed));
    return ranks / job->needed;
}

/*  Returns true if the job needs something of which its owner has a quota. */
static bool is_limited (const account_t *account, const resources_t *rank)
{
    return (account->limits.cpu >= 0 && rank->cpu > 0) ||
           (account->limits.memory >= 0 && rank->memory) ||
           (account->limits.gpus >= 0 && rank->gpus);
}

bool shares_keep (shares_t *self, const cluster_state_t *cluster, const cluster_job_t *job)
{
    account_t *account = find_account (self, job->job.owner);
    const resources_t *rank = &job->job.spec.resources;
    if (!account || !is_limited (account, rank) || job->job.phase != JOB_QUEUED ||
        PLANTED (QUOTA_STARVES))
        return false;
    const bool exceeds = shares_count_allowed (self, job) < job->needed;
    /*  A job that can never start must not hold up the others. */
    if ((exceeds && account->is_blocked) ||
        user_count_fitting (&account->limits, &(user_amount_t){0}, rank, job->needed) <
            job->needed ||
        !gang_limits_fit (cluster, job, false))
        return false;
    account->is_blocked |= exceeds;
    user_amount_add (&account->promised, rank, (int64_t)job->needed);
    return !exceeds && account->count;
}

const char *shares_explain (const shares_t *self, const cluster_job_t *job, arena_t *arena)
{
    const account_t *account = find_account (self, job->job.owner);
    const resources_t *rank = &job->job.spec.resources;
    user_excess_t excess;
    if (!account)
        return NULL;
    if (user_find_excess (&account->limits, &(user_amount_t){0}, rank, job->needed, &excess))
        return arena_printf (arena,
                             "needs %s at once, and the quota of user %s is now %s: it waits until "
                             "an administrator raises the quota (nexus user set)",
                             excess.needed, account->name, excess.quota);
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
