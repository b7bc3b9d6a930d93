/*  queue - which waiting jobs are placed now, and why the others wait */
#include "actors/scheduler/queue.h"

#include "actors/protocol/constraints.h"
#include "actors/scheduler/choose_workers.h"
#include "actors/scheduler/gang_limits.h"
#include "actors/scheduler/preemption.h"
#include "actors/scheduler/resources.h"
#include "actors/scheduler/shares.h"

#include <stdlib.h>
#include <string.h>

/*  EXPLANATIONS_MAX leaves decisions for jobs that can be placed. */
enum { AGEING_MS = 60000, AGEING_MAX = 100, EXPLANATIONS_MAX = 32, FAILURES_MAX = 8 };

/*  ---- order ----------------------------------------------------------------------------- */

int64_t queue_priority (const job_t *job, int64_t clock_ms)
{
    int64_t waited_ms = job->waiting_clock_ms ? clock_ms - job->waiting_clock_ms : 0;
    int64_t points = (waited_ms + (job_is_preempted (job) ? (int64_t)job->waited_ms : 0)) / AGEING_MS;
    return job->spec.priority + (points < AGEING_MAX ? points : AGEING_MAX);
}

static int by_priority_then_age (const void *a, const void *b)
{
    const shares_entry_t *x = a, *y = b;
    if (x->priority != y->priority)
        return x->priority > y->priority ? -1 : 1;
    return x->job->job.number < y->job->job.number ? -1 : x->job->job.number > y->job->job.number;
}

/*  Makes cluster->shares. extra is a job that is not in the cluster, or NULL. */
static void order_jobs (cluster_state_t *cluster, cluster_job_t *extra,
                        const reservation_t *reservation, int64_t clock_ms, arena_t *arena)
{
    shares_entry_t *entries = arena_alloc (arena, (cluster->job_count + 1) * sizeof (*entries));
    size_t count = 0;
    int64_t most_gained = 0;
    for (size_t i = 0; entries && i <= cluster->job_count; i++) {
        cluster_job_t *job = i < cluster->job_count ? cluster->jobs[i] : extra;
        if (!job || !job->waits)
            continue;
        const int64_t priority = queue_priority (&job->job, clock_ms);
        entries[count++] = (shares_entry_t){priority, job};
        if (priority - job->job.spec.priority > most_gained)
            most_gained = priority - job->job.spec.priority;
    }
    /*  No job of a lower priority may take the room that is made for a job. */
    for (size_t i = 0; i < count; i++)
        if (entries[i].job->preempts)
            entries[i].priority = entries[i].job->job.spec.priority + most_gained;
    if (count)
        qsort (entries, count, sizeof (*entries), by_priority_then_age);
    (void)shares_begin (cluster, entries, count, reservation->job_id, clock_ms);
}

/*  ---- what did not fit ------------------------------------------------------------------ */

/*  Free resources only shrink while we plan. So a job that needs as much as one that did not fit
    does not fit either. */
typedef struct {
    resources_t need;
    size_t ranks;
    bool one_site;
    const constraints_t *constraints;
} shape_t;

typedef struct {
    shape_t items[FAILURES_MAX]; /* none of them needs as much as another one */
    size_t count;
} failures_t;

/*  A job that accepts any GPU may fail where one that names a kind fits (devices.h). */
static bool needs_as_much (const shape_t *a, const shape_t *b)
{
    return a->ranks >= b->ranks && a->need.cpu >= b->need.cpu && a->need.memory >= b->need.memory &&
           a->need.gpus >= b->need.gpus && a->one_site >= b->one_site &&
           ((!constraints_are_set (b->constraints) && !b->need.gpus) ||
            constraints_are_equal (a->constraints, b->constraints));
}

static bool is_hopeless (const failures_t *self, const cluster_job_t *job)
{
    const shape_t wanted = {job->job.spec.resources, job->needed, job->one_site,
                            &job->job.spec.constraints};
    for (size_t i = 0; i < self->count; i++)
        if (needs_as_much (&wanted, &self->items[i]))
            return true;
    return false;
}

static void note_failure (failures_t *self, const cluster_job_t *job)
{
    const shape_t failure = {job->job.spec.resources, job->needed, job->one_site,
                             &job->job.spec.constraints};
    size_t kept = 0;
    /*  A job that may run on some workers only proves nothing about the others. */
    if (job->job.epoch || job->avoids || job->unnamed_sites || job->job.spec.sites.count ||
        job->job.spec.aggregation.shards || job_needed_features (&job->job.spec))
        return;
    for (size_t i = 0; i < self->count; i++)
        if (!needs_as_much (&self->items[i], &failure))
            self->items[kept++] = self->items[i];
    self->count = kept;
    if (kept < FAILURES_MAX)
        self->items[self->count++] = failure;
}

/*  ---- planning -------------------------------------------------------------------------- */

typedef struct {
    cluster_state_t *cluster;
    reservation_t *reservation;
    const cluster_job_t *reserved; /* has the reservation; NULL: none yet */
    preemption_t *preemption;      /* NULL: no rank can make room */
    int64_t clock_ms;
    bool figures;
    arena_t *arena;
    failures_t failures, lent_failures;
    queue_decisions_t *out;
    size_t explanations;
    const char *oversized[FAILURES_MAX]; /* arrays with a member that no workers could run */
    size_t oversized_count;
} planning_t;

/*  Returns false if the job does not fit. The decision may have the reason already. */
static bool try_place (planning_t *self, const cluster_job_t *job, failures_t *failures,
                       queue_decision_t *decision)
{
    if (is_hopeless (failures, job))
        return false;
    /*  The hosts of its aggregators are chosen better if all its workers are known. */
    bool takes_rest =
        shares_is_done (self->cluster->shares) && job_is_elastic (&job->job) && !job->job.epoch;
    decision->placed =
        gang_limits_fit (self->cluster, job, true) &&
        ((takes_rest && choose_more_workers (self->cluster, job, self->arena, &decision->places)) ||
         choose_workers (self->cluster, job, self->arena, &decision->places, &decision->reason,
                         &decision->message));
    if (!decision->placed)
        note_failure (failures, job);
    return decision->placed;
}

/*  Tries the free resources, then those that the reserved job does not need yet. */
static bool place (planning_t *self, const cluster_job_t *job, queue_decision_t *decision)
{
    if (try_place (self, job, &self->failures, decision))
        return true;
    if (!self->reserved ||
        !reservation_lend (self->reservation, self->cluster, job, self->clock_ms))
        return false;
    bool placed = try_place (self, job, &self->lent_failures, decision);
    reservation_return (self->reservation, self->cluster);
    return placed;
}

/*  ---- why jobs wait --------------------------------------------------------------------- */

/*  Appends how many workers get no ranks of the job, and why. */
static const char *add_rejected (const planning_t *self, const cluster_job_t *job, const char *text)
{
    const task_run_t *runs;
    const char *why = "";
    size_t rejected = 0, closed = 0;
    for (size_t i = 0; i < job->task_count; i++) {
        size_t failed = task_failed_starts (&job->tasks[i], &runs);
        why = failed ? runs[failed - 1].ending : why;
    }
    for (size_t i = 0; i < self->cluster->worker_count; i++) {
        rejected += job->rejected && job->rejected[i];
        closed += self->cluster->workers[i].gate == GATE_CLOSED;
    }
    if (rejected)
        text = arena_printf (self->arena, "%s; %zu worker%s could not start it: %s", text, rejected,
                             rejected == 1 ? "" : "s", why);
    if (closed)
        text = arena_printf (self->arena,
                             "%s; %zu worker%s no new ranks for now (nexus worker list says why)",
                             text, closed, closed == 1 ? " gets" : "s get");
    return text;
}

/*  Returns how the job could use more of the workers, or NULL. */
static const char *find_advice (const cluster_state_t *cluster, const cluster_job_t *job,
                                bool possible)
{
    if (job->avoids)
        return "; workers of an older release cannot share a job with workers that have new keys";
    if (!job->one_site || cluster->site_count < 2)
        return NULL;
    if (!job_needs_one_site (&job->job))
        return "; with placement: spread it would not wait for one site";
    return possible ? NULL
                    : ". Only init_process_group(\"nexus\") works across sites: then add labels: "
                      "{backend: nexus}";
}

/*  Explains with figures what does not fit. No resources may have been taken off for this job. */
static void explain_resources (const planning_t *self, const cluster_job_t *job, bool possible,
                               queue_decision_t *decision)
{
    place_job_t unused;
    if (!decision->reason)
        choose_workers (self->cluster, job, self->arena, &unused, &decision->reason,
                        &decision->message);
    if (!possible && !strcmp (decision->reason, "InsufficientCapacity"))
        decision->message = arena_printf (
            self->arena,
            "%s. It would not fit even if no other job ran: add workers, or ask for less",
            decision->message);
    decision->message = add_rejected (self, job, decision->message);
    const char *advice = find_advice (self->cluster, job, possible);
    /*  A job's message has 500 bytes at most, and a reservation adds to it. */
    if (advice && decision->message && strlen (decision->message) < (possible ? 320 : 400))
        decision->message = arena_printf (self->arena, "%s%s", decision->message, advice);
}

static void explain_order (const planning_t *self, const cluster_job_t *job,
                           queue_decision_t *decision)
{
    decision->reason = "HigherPriorityAhead";
    decision->message = arena_printf (
        self->arena,
        "needs %s; other jobs are ahead of it in the queue, and it starts as soon as it "
        "delays none of them",
        choose_workers_need (job, job->needed, self->arena));
}

/*  For the first job that does not fit now, but could. */
static void reserve (planning_t *self, const cluster_job_t *job, queue_decision_t *decision)
{
    explain_resources (self, job, true, decision);
    if (!reservation_make (self->reservation, self->cluster, job, self->clock_ms))
        return;
    size_t workers = self->reservation->places.count;
    self->reserved = job;
    decision->message = arena_printf (
        self->arena, "%s; it is next in the queue: resources are reserved for it on %zu worker%s",
        decision->message, workers, workers == 1 ? "" : "s");
}

/*  Returns true if an earlier member of the job's array is known not to fit at all. That one has the
    reason, which spares a Raft write for each of the others. */
static bool follows_oversized (const planning_t *self, const job_t *job)
{
    for (size_t i = 0; i < self->oversized_count; i++)
        if (!strcmp (self->oversized[i], job->array_id))
            return !job->epoch && !strcmp (job->reason, "HigherPriorityAhead");
    return false;
}

static void note_oversized (planning_t *self, const job_t *job)
{
    const size_t count = self->oversized_count;
    if (*job->array_id && !job->epoch && count < FAILURES_MAX &&
        !(count && !strcmp (self->oversized[count - 1], job->array_id)))
        self->oversized[self->oversized_count++] = job->array_id;
}

/*  Finds out why the job waits. Leaves the decision without a reason if the job's record has it
    already. New figures matter only for the next job and for those that are too large. */
static void explain (planning_t *self, const cluster_job_t *job, queue_decision_t *decision)
{
    const char *known = job->job.reason;
    if (follows_oversized (self, &job->job))
        return;
    bool possible = gang_limits_fit (self->cluster, job, false);
    if (!possible)
        note_oversized (self, &job->job);
    if (possible && !decision->reason && !self->reserved)
        reserve (self, job, decision);
    else if (possible && !decision->reason) {
        if (strcmp (known, "HigherPriorityAhead") != 0)
            explain_order (self, job, decision);
    } else if (self->figures || (strcmp (known, "InsufficientCapacity") != 0 &&
                                 strcmp (known, "NoMatchingWorker") != 0))
        explain_resources (self, job, possible, decision);
}

/*  Returns true if ranks of other jobs make room for the job. */
static bool preempt (planning_t *self, const cluster_job_t *job, queue_decision_t *decision)
{
    const reservation_t *reservation = self->reserved ? self->reservation : NULL;
    size_t ranks = self->preemption && !decision->reason && !follows_oversized (self, &job->job)
                       ? preemption_make_room (self->preemption, job, reservation, self->out)
                       : 0;
    if (!ranks)
        return false;
    decision->reason = REASON_PREEMPTING;
    decision->message = arena_printf (
        self->arena,
        "needs %s; it starts when %zu rank%s of %sjobs with a lower priority %s stopped",
        choose_workers_need (job, job->needed, self->arena), ranks, ranks == 1 ? "" : "s",
        preemption_stops_jobs (self->preemption, job) ? "" : "elastic ",
        ranks == 1 ? "has" : "have");
    return true;
}

/*  Says first why a preempted job, or an elastic job that has run, needs ranks. */
static const char *add_shortage (const planning_t *self, const cluster_job_t *job, const char *text)
{
    /*  A job's message has 500 bytes at most. */
    if (job_is_preempted (&job->job) && text && strlen (text) <= 410)
        return arena_printf (self->arena, "preempted for job %s: %s", job->job.yields_to, text);
    if (!job->job.epoch || !job->counts.missing || !text || strlen (text) > 420)
        return text;
    if (job->counts.is_finished)
        return arena_printf (self->arena, "a rank has succeeded, and rank 0 has no worker: %s",
                             text);
    return arena_printf (self->arena, "has %zu of at least %zu rank%s (gang.min): %s",
                         job->counts.placed, job->counts.needed, job->counts.needed == 1 ? "" : "s",
                         text);
}

/*  Returns false if the job gets no new reason in this plan. */
static bool find_reason (planning_t *self, const cluster_job_t *job, bool exceeds_quota,
                         queue_decision_t *decision)
{
    if (exceeds_quota) {
        if (self->explanations < EXPLANATIONS_MAX)
            decision->message =
                shares_explain (self->cluster->shares, job, self->figures, self->arena);
        decision->reason = REASON_QUOTA;
        return decision->message != NULL;
    }
    if (preempt (self, job, decision))
        return true;
    if (self->reserved && self->explanations == EXPLANATIONS_MAX)
        return false;
    explain (self, job, decision);
    return true;
}

static void plan_one (planning_t *self, cluster_job_t *job)
{
    queue_decision_t decision = {.job = job};
    queue_decisions_t *out = self->out;
    shares_t *shares = self->cluster->shares;
    const bool exceeds_quota =
        job->job.phase == JOB_QUEUED && shares_count_allowed (shares, job) < job->needed;
    gang_limits_set (self->cluster, job);
    if (!exceeds_quota && place (self, job, &decision)) {
        shares_take (shares, job, decision.places.tasks.count);
        out->items[out->count++] = decision;
        return;
    }
    if (!job->lacks_workers)
        return; /* its lost workers may return; its record has the reason */
    out->waiting++;
    const bool has_reason = find_reason (self, job, exceeds_quota, &decision);
    shares_keep (shares, self->cluster, job);
    if (!has_reason)
        return;
    decision.message = add_shortage (self, job, decision.message);
    bool same = decision.reason && !strcmp (job->job.reason, decision.reason);
    if (!decision.reason ||
        (same && (!self->figures || !strcmp (job->job.message, decision.message))) ||
        self->explanations == EXPLANATIONS_MAX || out->count == QUEUE_DECISIONS_MAX)
        return;
    self->explanations++;
    out->items[out->count++] = decision;
}

/*  An elastic job would keep what it gets, and the reserved workers may stay busy for as long as it runs.
    So unless the start of the reserved job is known, nothing is left on any worker that could run it. */
static void keep_from_growth (const planning_t *self)
{
    cluster_state_t *cluster = self->cluster;
    for (size_t i = 0; i < cluster->worker_count && !self->reservation->start_ms; i++)
        if (resources_fit (&cluster->workers[i].worker.resources,
                           &self->reserved->job.spec.resources) &&
            cluster_worker_is_allowed (cluster, i, self->reserved))
            cluster->workers[i].free = (resources_t){.cpu = 0};
}

void queue_plan (cluster_state_t *cluster, reservation_t *reservation, int64_t clock_ms,
                 bool figures, arena_t *arena, queue_decisions_t *out)
{
    planning_t self = {.cluster = cluster,
                       .reservation = reservation,
                       .clock_ms = clock_ms,
                       .figures = figures,
                       .arena = arena,
                       .out = out};
    order_jobs (cluster, NULL, reservation, clock_ms, arena);
    out->count = out->waiting = 0;
    if (!shares_is_done (cluster->shares))
        self.preemption = preemption_new (cluster, arena);
    while (!shares_is_done (cluster->shares) && out->count < QUEUE_DECISIONS_MAX)
        plan_one (&self, shares_next (cluster->shares));
    if (!self.reserved)
        reservation_clear (reservation);
    else if (cluster->has_elastic_job)
        keep_from_growth (&self);
}

queue_decision_t queue_preview (cluster_state_t *cluster, const reservation_t *reservation,
                                int64_t clock_ms, cluster_job_t *job, arena_t *arena)
{
    reservation_t copy = reservation_copy (reservation);
    queue_decisions_t out = {.count = 0};
    order_jobs (cluster, job, reservation, clock_ms, arena);
    planning_t self = {.cluster = cluster,
                       .reservation = &copy,
                       .preemption = preemption_new (cluster, arena),
                       .clock_ms = clock_ms,
                       .arena = arena,
                       .out = &out,
                       .explanations = EXPLANATIONS_MAX};
    /*  The jobs ahead only take their resources. */
    for (cluster_job_t *ahead; (ahead = shares_next (cluster->shares)) && ahead != job;
         out.count = 0)
        plan_one (&self, ahead);
    self.explanations = 0;
    plan_one (&self, job);
    reservation_clear (&copy);
    return out.count ? out.items[out.count - 1] : (queue_decision_t){.job = job};
}
