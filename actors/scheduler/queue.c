/*  queue - which waiting jobs are placed now, and why the others wait */
#include "actors/scheduler/queue.h"

#include "actors/protocol/rules/consent.h"
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/messages/job_waits.h"
#include "actors/protocol/rules/sizing.h"
#include "actors/scheduler/choose_workers.h"
#include "actors/scheduler/gang_limits.h"
#include "actors/scheduler/preemption.h"
#include "actors/scheduler/refusals.h"
#include "actors/scheduler/resizing.h"
#include "actors/scheduler/resources.h"
#include "actors/scheduler/shares.h"

#include <stdlib.h>
#include <string.h>

/*  WRITES_MAX reasons for the ledger leave decisions for jobs that can be placed. */
enum { WRITES_MAX = 32, FAILURES_MAX = 8, MESSAGE_MAX = 500 };

/*  ---- order ----------------------------------------------------------------------------- */

int64_t queue_priority (const job_t *job, int64_t clock_ms)
{
    const int64_t waited_ms = job->waiting_clock_ms ? clock_ms - job->waiting_clock_ms : 0;
    return queue_age (job->spec.priority,
                      waited_ms + (job_is_preempted (job) ? (int64_t)job->waited_ms : 0));
}

static queue_cursor_t single_job (cluster_job_t *job, int64_t clock_ms)
{
    /*  A job that has run keeps its age. */
    const int64_t arrival_ms = job->job.epoch
                                   ? job->job.started_clock_ms - (int64_t)job->job.waited_ms
                                   : queue_arrival (job->job.waiting_clock_ms);
    return (queue_cursor_t){.priority = queue_priority (&job->job, clock_ms),
                            .arrival_ms = arrival_ms,
                            .number = job->job.number,
                            .highest = job->job.spec.priority,
                            .since_ms = job->job.waiting_clock_ms,
                            .owner = job->job.owner,
                            .job = job};
}

static queue_cursor_t single_entry (queue_entry_t *entry, int64_t clock_ms)
{
    return (queue_cursor_t){
        .priority = queue_age (entry->priority, entry->since_ms ? clock_ms - entry->since_ms : 0),
        .arrival_ms = queue_arrival (entry->since_ms),
        .number = entry->number,
        .highest = entry->priority,
        .since_ms = entry->since_ms,
        .owner = entry->line->owner,
        .entry = entry};
}

/*  Makes cluster->shares. A job with a question has a cursor of its own, so that the plan comes to it
    even if it skips its line. extra is a job that is not in the cluster, or NULL. */
static void order_jobs (cluster_state_t *cluster, const reservation_t *reservation,
                        const queue_question_t *questions, size_t question_count,
                        cluster_job_t *extra, int64_t clock_ms, arena_t *arena)
{
    const queue_index_t *index = &cluster->queue;
    queue_cursor_t *cursors = arena_alloc (
        arena, (index->lines.count + cluster->job_count + question_count + 1) * sizeof (*cursors));
    size_t count = 0;
    int64_t most_gained = 0;
    if (!shares_begin (cluster, reservation->job_id, clock_ms) || !cursors)
        return;
    for (size_t i = 0; i < index->lines.count; i++)
        cursors[count++] = queue_cursor_begin (index->lines.items[i], clock_ms);
    for (size_t i = 0; i < question_count; i++) {
        queue_entry_t *entry = queue_index_find (index, questions[i].job_id);
        if (entry && entry->question == &questions[i])
            cursors[count++] = single_entry (entry, clock_ms);
    }
    bool has_preempting = false, has_started = false;
    for (size_t i = 0; i <= cluster->job_count; i++) {
        cluster_job_t *job = i < cluster->job_count ? cluster->jobs[i] : extra;
        if (!job || !job->waits)
            continue;
        cursors[count++] = single_job (job, clock_ms);
        has_preempting |= job->reason == WAIT_PREEMPTING;
        has_started |= job->job.epoch != 0;
    }
    if (has_started)
        shares_keep_places (cluster->shares, cursors, count);
    for (size_t i = 0; has_preempting && i < count; i++) {
        const int64_t gained = queue_cursor_most_gained (&cursors[i], clock_ms);
        most_gained = gained > most_gained ? gained : most_gained;
    }
    for (size_t i = 0; i < count; i++) {
        /*  No job of a lower priority may take the room that is made for a job. */
        if (cursors[i].job && cursors[i].job->reason == WAIT_PREEMPTING)
            cursors[i].priority = cursors[i].highest + most_gained;
        shares_add (cluster->shares, &cursors[i]);
    }
}

void queue_order (cluster_state_t *cluster, int64_t clock_ms, arena_t *arena)
{
    order_jobs (cluster, &(reservation_t){.start_ms = 0}, NULL, 0, NULL, clock_ms, arena);
}

/*  ---- what did not fit ------------------------------------------------------------------ */

/*  Free resources only shrink while we plan. So a job that needs as much as one that did not fit
    does not fit either. */
typedef struct {
    resources_t need;
    size_t ranks;
    bool one_site;
    constraints_t constraints;
    int64_t priority; /* if it counts; else 0 */
    const char *user; /* if it counts; else "" */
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
           a->priority <= b->priority && strcmp (a->user, b->user) == 0 &&
           ((!constraints_are_set (&b->constraints) && !b->need.gpus) ||
            constraints_are_equal (&a->constraints, &b->constraints));
}

static shape_t describe_need (const cluster_state_t *cluster, const cluster_job_t *job,
                              int64_t priority)
{
    return (shape_t){job->job.spec.resources, job->needed, job->one_site, job->job.spec.constraints,
                     priority, cluster->limits_users ? user_name (job->job.owner) : ""};
}

static bool is_hopeless (const failures_t *self, const cluster_state_t *cluster,
                         const cluster_job_t *job, int64_t priority)
{
    const shape_t wanted = describe_need (cluster, job, priority);
    for (size_t i = 0; i < self->count; i++)
        if (needs_as_much (&wanted, &self->items[i]))
            return true;
    return false;
}

static void note_failure (failures_t *self, const cluster_state_t *cluster,
                          const cluster_job_t *job, int64_t priority)
{
    const shape_t failure = describe_need (cluster, job, priority);
    size_t kept = 0;
    /*  A job that may run on some workers only proves nothing about the others. */
    if (job->job.epoch || job->unnamed_sites || job->job.spec.sites.count ||
        job->job.spec.aggregation.shards || job_needed_features (&job->job.spec) ||
        job->job.spec.constraints.workers.count)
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
    preemption_t *preemption;      /* made for the first job that may need it */
    int64_t floor;                 /* preemption_find_floor */
    int64_t clock_ms;
    arena_t *arena;
    /*  Jobs that did not fit: now, with lent resources, after preemption, into the empty cluster. */
    failures_t failures, lent_failures, preemption_failures, oversized;
    queue_decisions_t *out;
    bool is_asked;             /* it only answers questions */
    size_t open;               /* questions that have no answer yet */
    size_t writes;             /* decisions that are reasons */
    bool has_skipped, is_last; /* it has skipped jobs; no job waits behind the present one */
    cluster_job_t *spare;      /* memory for a job of the index */
} planning_t;

/*  Returns false if the job does not fit. The decision may have the reason already. */
static bool try_place (planning_t *self, const cluster_job_t *job, failures_t *failures,
                       queue_decision_t *decision)
{
    if (is_hopeless (failures, self->cluster, job, 0))
        return false;
    /*  The hosts of its aggregators are chosen better if all its workers are known. */
    bool takes_rest = self->is_last && job_is_elastic (&job->job) && !job->job.epoch;
    decision->placed =
        gang_limits_fit (self->cluster, job, true) &&
        ((takes_rest && choose_more_workers (self->cluster, job, self->arena, &decision->places)) ||
         choose_workers (self->cluster, job, self->arena, &decision->places, &decision->reason,
                         &decision->message));
    if (!decision->placed)
        note_failure (failures, self->cluster, job, 0);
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
        if (failed)
            why = arena_printf (self->arena, "%s (on %s)", runs[failed - 1].ending, runs[failed - 1].worker_name);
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
    if (!possible && decision->reason == WAIT_CAPACITY)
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
    decision->reason = WAIT_ORDER;
    decision->message = arena_printf (
        self->arena,
        "needs %s; other jobs are ahead of it in the queue, and it starts as soon as it "
        "delays none of them",
        choose_workers_need (job, job->needed, self->arena));
    const char *refusal = refusals_explain (self->cluster, job, false, self->arena);
    if (refusal)
        decision->message = arena_printf (self->arena, "%s; %s", decision->message, refusal);
}

/*  Says first why a preempted job, or an elastic job that has run, needs ranks. */
static const char *add_shortage (const planning_t *self, const cluster_job_t *job, const char *text)
{
    if (sizing_restarts (&job->job))
        return text;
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

/*  ---- jobs that do not fit --------------------------------------------------------------- */

/*  Returns true if the job would fit if no other one ran. */
static bool is_possible (planning_t *self, const cluster_job_t *job)
{
    if (is_hopeless (&self->oversized, self->cluster, job, 0))
        return false;
    const bool possible = gang_limits_fit (self->cluster, job, false);
    if (!possible)
        note_failure (&self->oversized, self->cluster, job, 0);
    return possible;
}

/*  Returns true if ranks of other jobs make room for the job. */
static bool preempt (planning_t *self, const cluster_job_t *job, queue_decision_t *decision)
{
    const int64_t priority = job->job.spec.priority;
    if (priority <= self->floor || decision->reason ||
        is_hopeless (&self->preemption_failures, self->cluster, job, priority) ||
        !is_possible (self, job))
        return false;
    if (!self->preemption)
        self->preemption = preemption_new (self->cluster, self->arena);
    const reservation_t *reservation = self->reserved ? self->reservation : NULL;
    const size_t ranks =
        self->preemption ? preemption_make_room (self->preemption, job, reservation, self->out) : 0;
    if (!ranks) {
        note_failure (&self->preemption_failures, self->cluster, job, priority);
        return false;
    }
    decision->reason = WAIT_PREEMPTING;
    decision->message = arena_printf (
        self->arena,
        "needs %s; it starts when %zu rank%s of %sjobs with a lower priority %s stopped",
        choose_workers_need (job, job->needed, self->arena), ranks, ranks == 1 ? "" : "s",
        preemption_stops_jobs (self->preemption, job) ? "" : "elastic ",
        ranks == 1 ? "has" : "have");
    return true;
}

/*  For the first job that does not fit now, but could. */
static void reserve (planning_t *self, const cluster_job_t *job, bool explains,
                     queue_decision_t *decision)
{
    if (explains)
        explain_resources (self, job, true, decision);
    if (!reservation_make (self->reservation, self->cluster, job, self->clock_ms))
        return;
    const size_t workers = self->reservation->places.count;
    self->reserved = job;
    if (explains)
        decision->message = arena_printf (
            self->arena,
            "%s; it is next in the queue: resources are reserved for it on %zu worker%s",
            decision->message, workers, workers == 1 ? "" : "s");
}

/*  Returns true if the reserved job could run on a worker that this job may use. */
static bool competes (const planning_t *self, const cluster_job_t *job)
{
    for (size_t i = 0; i < self->cluster->worker_count; i++)
        if (cluster_worker_matches (&self->cluster->workers[i], &job->job) &&
            cluster_worker_matches (&self->cluster->workers[i], &self->reserved->job))
            return true;
    return false;
}

/*  Explains a job that neither preempts nor has the reservation. Without figures, it leaves the decision
    as it is if the job's record has the reason already. */
static void explain (planning_t *self, const cluster_job_t *job, bool figures,
                     queue_decision_t *decision)
{
    const bool possible = is_possible (self, job);
    if (possible && !decision->reason && competes (self, job)) {
        if (figures || job->reason != WAIT_ORDER)
            explain_order (self, job, decision);
    } else if (figures || (job->reason != WAIT_CAPACITY && job->reason != WAIT_NO_WORKER))
        explain_resources (self, job, possible, decision);
}

/*  Lets the job preempt others, or gives it the reservation. With explains, it also finds the reason. */
static void let_wait (planning_t *self, const cluster_job_t *job, bool exceeds_quota, bool explains,
                      queue_decision_t *decision)
{
    if (exceeds_quota) {
        decision->reason = WAIT_QUOTA;
        if (explains && (job->question || job->reason != WAIT_QUOTA))
            decision->message = shares_explain (self->cluster->shares, job, self->arena);
    } else if (preempt (self, job, decision))
        return;
    else if (!self->reserved && !decision->reason && is_possible (self, job))
        reserve (self, job, explains, decision);
    else if (explains)
        explain (self, job, job->question != NULL, decision);
}

/*  ---- one job after another ------------------------------------------------------------- */

/*  What the jobs behind a job in its line can expect. */
typedef enum {
    LINE_GOES_ON,  /* they may get workers, room, or a part of the quota */
    LINE_FAILS,    /* they fail too, unless a higher priority lets them preempt */
    LINE_IS_CLOSED /* they exceed the quota too */
} outlook_t;

/*  Returns true if the job's record should have its reason. */
static bool keeps_reason (const cluster_job_t *job)
{
    return job->job.epoch || job->reason == WAIT_PREEMPTING || !job->job.waiting_clock_ms;
}

static const char *clip_message (const char *text, arena_t *arena)
{
    size_t size = text ? strnlen (text, MESSAGE_MAX) : 0;
    while (size && ((uint8_t)text[size] & 0xc0) == 0x80) /* within a character */
        size--;
    return text && text[size] ? arena_strndup (arena, text, size) : text;
}

static void add_reason (planning_t *self, const cluster_job_t *job, queue_decision_t *decision)
{
    const bool is_new = decision->reason != job->reason || !job->job.waiting_clock_ms;
    if (!decision->reason || !decision->message || (!is_new && !job->question) ||
        resizing_awaits_stop (job))
        return;
    decision->message = clip_message (add_shortage (self, job, decision->message), self->arena);
    if (job->question)
        job->question->answer = *decision;
    if (self->is_asked || !is_new || self->out->count == QUEUE_DECISIONS_MAX)
        return;
    self->writes++;
    self->out->items[self->out->count++] = *decision;
}

/*  Returns true if later jobs of its line may trust a worker that this job does not. */
static bool predates_worker (const cluster_state_t *cluster, const job_t *job)
{
    for (size_t i = 0; job->spec.constraints.workers.count && i < cluster->worker_count; i++)
        if (consent_find (&cluster->workers[i].worker, job) == CONSENT_JOINED_LATER)
            return true;
    return false;
}

static outlook_t plan_one (planning_t *self, cluster_job_t *job)
{
    queue_decision_t decision = {.job = job};
    shares_t *shares = self->cluster->shares;
    const bool exceeds_quota =
        job->job.phase == JOB_QUEUED && shares_count_allowed (shares, job) < job->needed;
    gang_limits_set (self->cluster, job);
    if (!exceeds_quota && place (self, job, &decision)) {
        shares_take_plan (shares, job, &decision.places);
        self->out->items[self->out->count++] = decision;
        if (job->question)
            job->question->answer = decision;
        return LINE_GOES_ON;
    }
    if (!job->lacks_workers)
        return LINE_FAILS; /* its lost workers may return; its record has the reason */
    self->out->waiting++;
    const bool explains =
        job->question || (!self->is_asked && self->writes < WRITES_MAX && keeps_reason (job));
    let_wait (self, job, exceeds_quota, explains, &decision);
    const bool keeps_more = shares_keep (shares, self->cluster, job);
    const bool preempts = decision.reason == WAIT_PREEMPTING;
    if (explains || preempts)
        add_reason (self, job, &decision);
    if (exceeds_quota)
        return LINE_IS_CLOSED;
    return preempts || keeps_more || predates_worker (self->cluster, &job->job) ? LINE_GOES_ON
                                                                                : LINE_FAILS;
}

static outlook_t plan_entry (planning_t *self, const queue_entry_t *entry)
{
    const size_t count = self->out->count;
    cluster_job_t *job = self->spare ? self->spare : arena_alloc (self->arena, sizeof (*job));
    if (!job)
        return LINE_IS_CLOSED;
    cluster_expand_entry (self->cluster, entry, job);
    job->question = entry->question;
    const outlook_t outlook = plan_one (self, job);
    const bool is_kept = self->out->count > count || job == self->reserved || job->question ||
                         (self->preemption && preemption_has_helped (self->preemption, job));
    self->spare = is_kept ? NULL : job;
    return outlook;
}

/*  Returns the priority without ageing up to which the rest of a line is skipped. */
static int64_t find_skipped (const planning_t *self, const queue_cursor_t *cursor,
                             outlook_t outlook)
{
    if (outlook == LINE_GOES_ON)
        return INT64_MIN;
    if (outlook == LINE_IS_CLOSED)
        return INT64_MAX;
    return cursor->entry->priority > self->floor ? cursor->entry->priority : self->floor;
}

static void plan_next (planning_t *self)
{
    shares_t *shares = self->cluster->shares;
    queue_cursor_t *cursor = shares_next (shares);
    const queue_entry_t *entry = cursor->entry;
    outlook_t outlook = LINE_GOES_ON;
    self->is_last =
        shares_is_done (shares) && !self->has_skipped && (!cursor->line || cursor->left == 1);
    if (!entry)
        outlook = plan_one (self, cursor->job);
    else if (!cursor->line || !entry->question)
        outlook = plan_entry (self, entry);
    if (!cursor->line) {
        self->open -= (entry ? entry->question : cursor->job->question) != NULL;
        return;
    }
    self->has_skipped |= outlook != LINE_GOES_ON && cursor->left > 1;
    if (queue_cursor_advance (cursor, find_skipped (self, cursor, outlook), self->clock_ms,
                              self->arena))
        shares_add (shares, cursor);
}

/*  ---- plans and questions --------------------------------------------------------------- */

/*  An elastic job would keep what it gets, and the reserved workers may stay busy for as long as it runs.
    So unless the start of the reserved job is known, no core is left on any worker that could run it.
    The copies of aggregators may still use memory there. */
static void keep_from_growth (const planning_t *self)
{
    cluster_state_t *cluster = self->cluster;
    for (size_t i = 0; i < cluster->worker_count && !self->reservation->start_ms; i++)
        if (resources_fit (&cluster->workers[i].worker.resources,
                           &self->reserved->job.spec.resources) &&
            cluster_worker_is_allowed (cluster, i, self->reserved))
            cluster->workers[i].free = (resources_t){.memory = cluster->workers[i].free.memory};
}

/*  Gives the jobs their questions, or takes these back. Returns how many of the jobs wait. */
static size_t mark_jobs (const cluster_state_t *cluster, queue_question_t *questions, size_t count,
                         bool asks)
{
    size_t marked = 0;
    for (size_t i = 0; i < count; i++) {
        queue_entry_t *entry = queue_index_find (&cluster->queue, questions[i].job_id);
        cluster_job_t *job = entry ? NULL : cluster_find_job (cluster, questions[i].job_id);
        if (!entry && (!job || !job->waits))
            continue;
        queue_question_t **question = entry ? &entry->question : &job->question;
        marked += !*question;
        if (asks && *question)
            questions[i].same = *question;
        else
            *question = asks ? &questions[i] : NULL;
    }
    return marked;
}

void queue_plan (cluster_state_t *cluster, reservation_t *reservation, int64_t clock_ms,
                 size_t depth, arena_t *arena, queue_decisions_t *out)
{
    planning_t self = {.cluster = cluster,
                       .reservation = reservation,
                       .floor = preemption_find_floor (cluster),
                       .clock_ms = clock_ms,
                       .arena = arena,
                       .out = out};
    /*  An undated job begins to gain priority when its record gets a reason. */
    queue_question_t undated[WRITES_MAX];
    size_t count = 0;
    for (; count < WRITES_MAX && count < cluster->queue.undated.count; count++)
        undated[count].job_id = cluster->queue.undated.items[count]->id;
    self.open = mark_jobs (cluster, undated, count, true);
    order_jobs (cluster, reservation, undated, count, NULL, clock_ms, arena);
    out->count = out->waiting = 0;
    while (!shares_is_done (cluster->shares) && out->count < QUEUE_DECISIONS_MAX &&
           out->waiting < depth)
        plan_next (&self);
    (void)mark_jobs (cluster, undated, count, false);
    out->is_cut = !shares_is_done (cluster->shares);
    if (!self.reserved && !out->is_cut)
        reservation_clear (reservation);
    else if (self.reserved && cluster->has_elastic_job)
        keep_from_growth (&self);
}

/*  Plans until the questions are answered. The jobs ahead only take their resources. */
static void answer (cluster_state_t *cluster, const reservation_t *reservation, int64_t clock_ms,
                    size_t open, size_t decisions_max, arena_t *arena)
{
    reservation_t copy = reservation_copy (reservation);
    planning_t self = {.cluster = cluster,
                       .reservation = &copy,
                       .floor = preemption_find_floor (cluster),
                       .clock_ms = clock_ms,
                       .arena = arena,
                       .out = memory_grow (NULL, sizeof (queue_decisions_t)),
                       .is_asked = true,
                       .open = open};
    self.out->waiting = 0;
    for (size_t decisions = 0;
         self.open && !shares_is_done (cluster->shares) && decisions <= decisions_max;
         decisions += self.out->count) {
        self.out->count = 0;
        plan_next (&self);
    }
    free (self.out);
    reservation_clear (&copy);
}

void queue_explain (cluster_state_t *cluster, const reservation_t *reservation, int64_t clock_ms,
                    queue_question_t *questions, size_t count, arena_t *arena)
{
    for (size_t i = 0; i < count; i++)
        questions[i] = (queue_question_t){.job_id = questions[i].job_id};
    const size_t open = mark_jobs (cluster, questions, count, true);
    if (!open)
        return;
    order_jobs (cluster, reservation, questions, count, NULL, clock_ms, arena);
    answer (cluster, reservation, clock_ms, open, QUEUE_DECISIONS_MAX, arena);
    (void)mark_jobs (cluster, questions, count, false);
    for (size_t i = 0; i < count; i++)
        if (questions[i].same)
            questions[i].answer = questions[i].same->answer;
}

queue_decision_t queue_preview (cluster_state_t *cluster, const reservation_t *reservation,
                                int64_t clock_ms, cluster_job_t *job, arena_t *arena)
{
    queue_question_t question = {.answer.job = job};
    job->question = &question;
    order_jobs (cluster, reservation, NULL, 0, job, clock_ms, arena);
    answer (cluster, reservation, clock_ms, 1, SIZE_MAX, arena);
    job->question = NULL;
    return question.answer;
}
