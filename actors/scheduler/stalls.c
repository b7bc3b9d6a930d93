/*  stalls - finds jobs whose ranks all have workers, and wait for the network */
#include "actors/scheduler/stalls.h"

#include <stdio.h>
#include <string.h>

enum {
    CHECK_MS = 1000,
    BEGIN_MS = 15000,
    COPY_MS = 10000,    /* without a path between the two copies of an aggregator */
    END_MS = 5000,      /* without any sign of a stall */
    RETRY_MS = 3000,    /* until the same command is proposed again */
    REWRITE_MS = 60000, /* until a message changes whose reason is the same */
    LATE_MS = 1000,     /* a report that is so late is overdue */
    PROPOSALS_MAX = 32, /* in a check */
    MESSAGE_MAX = 501,
};

/*  Ranks may be only slow to connect. So this reason excuses no failure, and stops no deadline. */
static const char NOT_CONNECTED[] = "RanksNotConnected";

const char *stalls_describe_wait (const job_t *job, arena_t *arena)
{
    return job->phase == JOB_RECOVERING && strcmp (job->reason, NOT_CONNECTED) != 0
               ? arena_printf (arena, "%s: %s", job->reason, job->message)
               : "";
}

void stalls_clear (stalls_t *self)
{
    array_free (&self->jobs);
}

/*  ---- what a job waits for -------------------------------------------------------------- */

typedef struct {
    const worker_t *from;       /* has the path that is missing longest ... */
    const missing_path_t *path; /* ... or NULL */
    int64_t path_ms;
    bool restarts; /* the worker at the end of that path */
    size_t path_count;
    const char *alone_at;   /* where rank 0 listens in vain (torchrun_check.h); or NULL */
    const worker_t *silent; /* the first unreachable worker, or NULL */
    size_t silent_count;
    int64_t silent_ms; /* the longest silence of these */
    bool is_unknown;   /* this master has no report of an active worker yet */
} signs_t;

/*  Workers whose ranks have all succeeded do not count. */
static bool works_for (const cluster_job_t *job, const record_key_t *worker)
{
    for (size_t i = 0; i < job->shard_count; i++)
        if (record_key_equal (&job->shards[i].worker, worker))
            return true;
    for (size_t i = 0; i < job->task_count; i++)
        if (task_is_placed (&job->tasks[i]) && record_key_equal (&job->tasks[i].worker, worker))
            return true;
    return false;
}

static bool serves (const cluster_job_t *job, const record_key_t *worker)
{
    for (size_t i = 0; i < job->shard_count; i++)
        if (job->shards[i].phase == SHARD_READY &&
            record_key_equal (&job->shards[i].worker, worker))
            return true;
    return false;
}

static bool is_needed (const cluster_job_t *job, const missing_path_t *path)
{
    if (!missing_path_concerns (path, job->job.id, job->shard_count > 0) ||
        (job_is_elastic (&job->job) && !serves (job, &path->node)))
        return false;
    for (size_t i = 0; i < job->host_count; i++)
        if (record_key_equal (&job->hosts[i]->worker.key, &path->node))
            return !worker_is_silent (&job->hosts[i]->worker) && works_for (job, &path->node);
    return false;
}

/*  A worker that was silent needs time to find its paths again. */
static int64_t find_age_ms (const stalls_t *self, const stalls_heard_t *from,
                            const missing_path_t *path, int64_t now_ns)
{
    int64_t back_ns = self->hear (self->owner, &path->node).back_ns;
    back_ns = from->back_ns > back_ns ? from->back_ns : back_ns;
    int64_t age_ms = path->down_ms < BEGIN_MS ? (int64_t)path->down_ms : BEGIN_MS;
    return back_ns && NS_TO_MS (now_ns - back_ns) < age_ms ? NS_TO_MS (now_ns - back_ns) : age_ms;
}

/*  Ages count up to BEGIN_MS. So the first path that is old enough stays in the message. */
static void add_paths (const stalls_t *self, const cluster_job_t *job, const worker_t *worker,
                       int64_t now_ns, signs_t *signs)
{
    stalls_heard_t heard = self->hear (self->owner, &worker->key);
    for (size_t i = 0; i < heard.report->missing_paths.count; i++) {
        const missing_path_t *path = &heard.report->missing_paths.items[i];
        if (record_key_is_zero (&path->node) && path->job_id && !strcmp (path->job_id, job->job.id))
            signs->alone_at = path->failures;
        if (!is_needed (job, path) || !works_for (job, &worker->key))
            continue;
        int64_t age_ms = find_age_ms (self, &heard, path, now_ns);
        signs->path_count++;
        if (signs->path && signs->path_ms >= age_ms)
            continue;
        signs->from = worker;
        signs->path = path;
        signs->path_ms = age_ms;
        const worker_report_t *other = self->hear (self->owner, &path->node).report;
        signs->restarts = other && other->restart_ms;
    }
}

/*  Returns true if the worker is unreachable, or lacks a path. */
static bool add_signs (const stalls_t *self, const cluster_job_t *job, const worker_t *worker,
                       int64_t now_ns, signs_t *signs)
{
    const size_t before = signs->silent_count + signs->path_count;
    stalls_heard_t heard = self->hear (self->owner, &worker->key);
    if (worker->state == WORKER_UNREACHABLE && works_for (job, &worker->key)) {
        int64_t ms = heard.report ? NS_TO_MS (now_ns - heard.received_ns) : BEGIN_MS;
        signs->silent = signs->silent ? signs->silent : worker;
        signs->silent_count++;
        signs->silent_ms = ms > signs->silent_ms ? ms : signs->silent_ms;
    } else if (!worker_is_silent (worker) && heard.report)
        add_paths (self, job, worker, now_ns, signs);
    else
        signs->is_unknown |= !worker_is_silent (worker);
    return signs->silent_count + signs->path_count > before;
}

/*  Returns how many of the ranks that an elastic job needs are on this worker. */
static size_t count_needed (const cluster_job_t *job, const record_key_t *worker)
{
    size_t count = 0;
    for (const task_t *task = job->tasks; task < job->tasks + job->task_count; task++)
        count += gang_counts_rank (&job->counts, task) && record_key_equal (&task->worker, worker);
    return count;
}

/*  An elastic job does not wait for the network while enough of its ranks reach the aggregators. */
static signs_t find_signs (const stalls_t *self, const cluster_job_t *job, int64_t now_ns)
{
    const gang_counts_t *counts = &job->counts;
    signs_t signs = {.path = NULL};
    size_t cut = 0;
    bool has_silent_shard = false;
    for (size_t i = 0; i < job->host_count; i++) {
        const worker_t *worker = &job->hosts[i]->worker;
        if (!add_signs (self, job, worker, now_ns, &signs) || !job_is_elastic (&job->job))
            continue;
        cut += count_needed (job, &worker->key);
        has_silent_shard |= worker_is_silent (worker) && serves (job, &worker->key);
    }
    bool has_enough = counts->is_finished ? !cut : counts->placed >= counts->needed + cut;
    if (job_is_elastic (&job->job) && (counts->has_succeeded || (has_enough && !has_silent_shard)))
        return (signs_t){.is_unknown = signs.is_unknown};
    return signs;
}

static const char TORCHRUN_REMEDY[] =
    "With launch: torchrun the ranks connect by themselves, without tunnels: let the workers reach "
    "all ports of each other, give each network a site of its own, or use the backend \"nexus\"";

static void explain_silence (const signs_t *signs, char text[MESSAGE_MAX])
{
    char others[48] = "";
    if (signs->silent_count > 1)
        snprintf (others, sizeof (others), " and %zu more", signs->silent_count - 1);
    snprintf (text, MESSAGE_MAX,
              "the masters cannot reach worker %s (site %s)%s. Check the network of that site. "
              "Ranks that need these workers wait; none is moved before unreachable_timeout "
              "(default: 15 minutes). If a worker is gone for good, move its ranks now: nexus "
              "worker remove %s%s",
              signs->silent->name, signs->silent->site, others, signs->silent->name,
              *others ? "; nexus worker list names the others" : "");
}

static void explain_path (const signs_t *signs, char text[MESSAGE_MAX])
{
    const char *from = signs->from->name, *to = signs->path->name;
    char remedy[MESSAGE_MAX], others[48] = "";
    if (signs->restarts) {
        snprintf (
            text, MESSAGE_MAX,
            "worker %s restarts, and keeps its ranks and aggregators. The ranks wait until it "
            "is back",
            to);
        return;
    }
    if (signs->path_count > 1)
        snprintf (others, sizeof (others), " (%zu paths are missing)", signs->path_count);
    if (signs->path->job_id && *signs->path->job_id)
        snprintf (remedy, sizeof (remedy), "%s. %s", others, TORCHRUN_REMEDY);
    else
        snprintf (
            remedy, sizeof (remedy),
            "%s. Allow connections from %s to the lane of %s, or from both to the API port of "
            "a master that hosts tunnels. The ranks wait",
            others, from, to);
    missing_path_describe (signs->path, from, text, MESSAGE_MAX - strlen (remedy));
    strncat (text, remedy, MESSAGE_MAX - 1 - strlen (text));
}

/*  Returns the reason of a stall that has lasted long enough, or "". */
static const char *explain (const signs_t *signs, char text[MESSAGE_MAX])
{
    text[0] = '\0';
    if (signs->silent && signs->silent_ms >= BEGIN_MS) {
        explain_silence (signs, text);
        return "WorkerUnreachable";
    }
    if (signs->path && signs->path_ms >= BEGIN_MS) {
        explain_path (signs, text);
        return "NoPath";
    }
    if (!signs->alone_at || signs->path)
        return "";
    snprintf (
        text, MESSAGE_MAX,
        "rank 0 has waited at %.100s for a minute, and not all ranks have connected: they are "
        "slow to start, or cannot reach it. %s",
        signs->alone_at, TORCHRUN_REMEDY);
    return NOT_CONNECTED;
}

/*  ---- the ledger ------------------------------------------------------------------------ */

static stalls_job_t *find_or_add_job (stalls_t *self, uint64_t number, int64_t now_ns)
{
    for (size_t i = 0; i < self->jobs.count; i++)
        if (self->jobs.items[i].number == number)
            return &self->jobs.items[i];
    stalls_job_t *known = array_add (&self->jobs);
    *known = (stalls_job_t){.number = number, .seen_ns = now_ns};
    return known;
}

/*  Returns true if it has proposed a command. One that fails is proposed again by a later check. */
static bool check_job (stalls_t *self, context_t *ctx, const cluster_job_t *job, bool may_propose)
{
    int64_t now_ns = context_now (ctx);
    const job_stall_t *stall = &job->job.stall;
    char message[MESSAGE_MAX];
    signs_t signs = find_signs (self, job, now_ns);
    const char *reason = explain (&signs, message);
    if (!*reason && !job_is_stalled (&job->job))
        return false;
    stalls_job_t *known = find_or_add_job (self, job->job.number, now_ns);
    known->is_active = true;
    if (signs.path || signs.silent || signs.is_unknown)
        known->seen_ns = now_ns;
    bool is_same = job_is_stalled (&job->job) && !strcmp (reason, stall->reason);
    if (!may_propose || (is_same && !strcmp (message, stall->message)) ||
        (!*reason && now_ns - known->seen_ns < MS_TO_NS (END_MS)) ||
        (known->written_ns &&
         now_ns - known->written_ns < MS_TO_NS (is_same ? REWRITE_MS : RETRY_MS)))
        return false;
    known->written_ns = now_ns;
    command_propose (ctx, &set_stall_record,
                     &(set_stall_t){.job_id = job->job.id,
                                    .stall = {.reason = reason, .message = message},
                                    .time_ms = context_wall_ms (ctx)});
    return true;
}

/*  Returns true if the worker has had no path to the other one for a while. */
static bool is_cut (const stalls_t *self, const record_key_t *from, const record_key_t *to,
                    int64_t now_ns)
{
    stalls_heard_t heard = self->hear (self->owner, from);
    if (!heard.report || now_ns - heard.received_ns > MS_TO_NS (COPY_MS))
        return false;
    for (size_t i = 0; i < heard.report->missing_paths.count; i++) {
        const missing_path_t *path = &heard.report->missing_paths.items[i];
        if (record_key_equal (&path->node, to))
            return find_age_ms (self, &heard, path, now_ns) >= COPY_MS;
    }
    return false;
}

/*  A shard of an elastic job answers only when its ready copy has the result. So if the two have no
    path, the one that cannot be reached is removed. Returns true if it has proposed that. */
static bool remove_cut_copies (const stalls_t *self, context_t *ctx, const cluster_job_t *job)
{
    const size_t parts = (size_t)job->job.spec.aggregation.shards;
    shrink_job_t shrink = {
        .job_id = job->job.id, .yields_to = "", .time_ms = context_wall_ms (ctx)};
    shrink.shards.items = memory_new ((parts + 1) * sizeof (place_t));
    for (size_t i = 0; i + parts < job->shard_count; i++) {
        const shard_t *a = &job->shards[i], *b = &job->shards[i + parts];
        if (a->phase != SHARD_READY || b->phase != SHARD_READY || a->lost || b->lost)
            continue;
        const shard_t *cut = is_cut (self, &a->worker, &b->worker, context_now (ctx))   ? b
                             : is_cut (self, &b->worker, &a->worker, context_now (ctx)) ? a
                                                                                        : NULL;
        if (cut)
            shrink.shards.items[shrink.shards.count++] = (place_t){cut->index, cut->worker};
    }
    if (shrink.shards.count)
        command_propose (ctx, &shrink_job_record, &shrink);
    free (shrink.shards.items);
    return shrink.shards.count > 0;
}

/*  Returns false if no job can begin to stall. */
static bool has_trouble (const stalls_t *self, const cluster_state_t *cluster)
{
    for (size_t i = 0; i < cluster->worker_count; i++) {
        const worker_t *worker = &cluster->workers[i].worker;
        const worker_report_t *report = self->hear (self->owner, &worker->key).report;
        if (worker->state == WORKER_UNREACHABLE || (report && report->missing_paths.count))
            return true;
    }
    return false;
}

void stalls_check (stalls_t *self, context_t *ctx, const cluster_state_t *cluster)
{
    size_t proposals = 0;
    if (context_now (ctx) - self->checked_ns < MS_TO_NS (CHECK_MS))
        return;
    self->checked_ns = context_now (ctx);
    const bool may_begin = has_trouble (self, cluster);
    for (size_t i = 0; i < cluster->loaded.count; i++) {
        const cluster_job_t *job = cluster->loaded.items[i];
        if ((!may_begin && job->job.phase != JOB_RECOVERING) || !job->job.epoch ||
            job->job.phase == JOB_STOPPING || job_is_preempted (&job->job))
            continue;
        proposals += check_job (self, ctx, job, proposals < PROPOSALS_MAX);
        if (job_is_elastic (&job->job) && proposals < PROPOSALS_MAX)
            proposals += remove_cut_copies (self, ctx, job);
    }
    for (size_t i = self->jobs.count; i > 0; i--)
        if (self->jobs.items[i - 1].is_active)
            self->jobs.items[i - 1].is_active = false;
        else
            array_remove_unordered (&self->jobs, i - 1);
}

/*  ---- failures -------------------------------------------------------------------------- */

static bool is_last_attempt (const cluster_job_t *job)
{
    uint64_t failures = 0;
    for (size_t i = 0; i < job->task_count; i++)
        failures += job->tasks[i].failures;
    return failures >= job->job.spec.restart.attempts;
}

/*  Ranks that connect by themselves notice the end of a worker before the masters do. The ledger
    takes such a failure back later (application_forgive), but not if it has ended the job. So
    before that, each other worker must have reported once more. */
failure_verdict_t stalls_judge_failure (const stalls_t *self, const cluster_job_t *job, size_t rank,
                                        int64_t failed_ns, int64_t now_ns)
{
    const task_t *task = &job->tasks[rank];
    if (!job_ranks_are_coupled (&job->job.spec) ||
        job->job.phase == JOB_STOPPING || task_is_restarting (&job->job, task))
        return FAILURE_COUNTS;
    signs_t signs = find_signs (self, job, now_ns);
    if (signs.path || (signs.silent && job->host_count > 1))
        return FAILURE_EXCUSED;
    bool must_be_sure = job_restarts_together (&job->job) && is_last_attempt (job);
    failure_verdict_t verdict = FAILURE_COUNTS;
    for (size_t i = 0; i < job->host_count; i++) {
        const worker_t *worker = &job->hosts[i]->worker;
        stalls_heard_t heard = self->hear (self->owner, &worker->key);
        if (record_key_equal (&worker->key, &task->worker) ||
            !(job_is_elastic (&job->job) ? serves : works_for) (job, &worker->key))
            continue;
        if (worker_is_silent (worker))
            return FAILURE_EXCUSED;
        int64_t due_ms = heard.report ? 2 * (int64_t)heard.report->interval_ms + LATE_MS : 0;
        if (heard.received_ns < failed_ns - (must_be_sure ? 0 : MS_TO_NS (due_ms)))
            verdict = FAILURE_UNCLEAR;
    }
    return verdict;
}
