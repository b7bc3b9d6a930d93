/*  waits - why the ranks of a worker wait, through no fault of their own */
#include "actors/agent/waits.h"

#include "actors/protocol/rules/preparation.h"
#include "runtime/behaviour.h"

#include <stdio.h>
#include <string.h>

enum {
    CONNECT_MS = 3000, /* a new connection may take so long */
    LEADER_MS = 3000,  /* an election may take so long */
    AFTER_MS = 10000,  /* so long after a wait, it can still be the cause of a failure */
    /*  A failure is known when the masters have the outputs of the run. After a long time without
        them, the worker pauses before it sends them again. */
    OUTPUTS_MS = 60000,
};

void waits_free (waits_t *self)
{
    if (self->paths)
        message_release ((message_t **)&self->paths);
    if (self->faults)
        message_release ((message_t **)&self->faults);
    array_free (&self->runs);
}

/*  ---- paths and the leader -------------------------------------------------------------- */

static void add_missing (waits_t *self, const missing_path_t *path)
{
    size_t at = self->missing_count;
    if (at < MISSING_PATHS_MAX)
        self->missing_count++;
    for (; at > 0 && self->missing[at - 1].down_ms < path->down_ms; at--)
        if (at < MISSING_PATHS_MAX)
            self->missing[at] = self->missing[at - 1];
    if (at < MISSING_PATHS_MAX)
        self->missing[at] = *path;
}

static void list_missing (waits_t *self, int64_t now_ns)
{
    const path_list_t *list = self->paths ? self->paths->body : NULL;
    const torchrun_faults_t *faults = self->faults ? self->faults->body : NULL;
    record_key_t before[MISSING_PATHS_MAX];
    size_t count = self->missing_count;
    for (size_t i = 0; i < count; i++)
        before[i] = self->missing[i].node;
    self->missing_count = 0;
    for (size_t i = 0; list && i < list->paths.count; i++) {
        const path_t *path = &list->paths.items[i];
        uint64_t down_ms = path->down_ms + (uint64_t)NS_TO_MS (now_ns - self->paths_ns);
        if (path->kind == PATH_NONE && down_ms >= CONNECT_MS)
            add_missing (self, &(missing_path_t){.node = path->node,
                                                 .name = path->name,
                                                 .down_ms = down_ms,
                                                 .failures = path->failures,
                                                 .jobs = path->jobs});
    }
    for (size_t i = 0; faults && i < faults->paths.count; i++)
        if (faults->paths.items[i].down_ms >= CONNECT_MS)
            add_missing (self, &faults->paths.items[i]);
    self->changed |= count != self->missing_count;
    for (size_t i = 0; i < count && !self->changed; i++)
        self->changed = !record_key_equal (&before[i], &self->missing[i].node);
}

void waits_take_paths (waits_t *self, const message_t *message, int64_t now_ns)
{
    bool of_lanes = message_body (message, path_list) != NULL;
    const message_t **slot = of_lanes ? &self->paths : &self->faults;
    if (*slot)
        message_release ((message_t **)slot);
    *slot = message_retain ((message_t *)message);
    self->paths_ns = of_lanes ? now_ns : self->paths_ns;
    list_missing (self, now_ns);
    self->changed |= of_lanes && self->missing_count; /* the reasons may be others */
}

void waits_take_leader (waits_t *self, int64_t now_ns)
{
    self->leader_ns = now_ns;
}

/*  ---- why ranks wait -------------------------------------------------------------------- */

static bool serves (const group_view_t *view, const record_key_t *node)
{
    for (size_t i = 0; i < view->shards.count; i++)
        if (view->shards.items[i].ready && record_key_equal (&view->shards.items[i].node, node))
            return true;
    return false;
}

/*  The ranks of an elastic job need only the aggregators, not each other. */
static const missing_path_t *find_missing (const waits_t *self, const group_view_t *view)
{
    for (size_t i = 0; i < self->missing_count; i++) {
        const missing_path_t *path = &self->missing[i];
        bool concerns = missing_path_concerns (path, view->job_id, view->aggregation.shards > 0) &&
                        (!view->min_ranks || serves (view, &path->node));
        for (size_t h = 0; concerns && h < view->hosts.count; h++)
            if (record_key_equal (&view->hosts.items[h].node, &path->node))
                return path;
    }
    return NULL;
}

const char *waits_explain (const waits_t *self, const group_view_t *view, char text[WAITS_TEXT_MAX])
{
    if (self->has_no_leader) /* then the view may be out of date */
        return "NoMaster: the worker of this rank has no contact to a master that leads";
    if (view->waits_for && *view->waits_for)
        return view->waits_for;
    const missing_path_t *path = find_missing (self, view);
    if (!path)
        return "";
    size_t size = (size_t)snprintf (text, WAITS_TEXT_MAX, "NoPath: ");
    missing_path_describe (path, "the worker of this rank", text + size, WAITS_TEXT_MAX - size);
    return text;
}

/*  ---- failures -------------------------------------------------------------------------- */

/*  A rank that is preparing is no excuse: each restart prepares, so a program that always fails would
    never use up its attempts. */
static bool has_fault (const waits_t *self, const group_view_t *view)
{
    const char *cause = view->waits_for ? view->waits_for : "";
    return self->has_no_leader || (*cause && !preparation_is_cause (cause)) ||
           find_missing (self, view);
}

/*  Returns true if this run cannot continue without others now. */
static bool must_wait (const waits_t *self, const assignment_t *assignment,
                       const task_state_t *task)
{
    bool needs_others = false;
    if (self->has_no_leader && task->not_started) /* the masters have its files */
        return true;
    for (size_t i = 0; i < assignment->tasks.count && !needs_others; i++) {
        const task_order_t *order = &assignment->tasks.items[i];
        needs_others = order->rank == task->rank && order->world > 1 &&
                       !strcmp (order->job_id, task->job_id) &&
                       job_ranks_are_coupled (&order->spec);
    }
    for (size_t i = 0; i < assignment->groups.count; i++) {
        const group_view_t *view = &assignment->groups.items[i];
        if (!strcmp (view->job_id, task->job_id)) /* other jobs may have communicators */
            return needs_others ? has_fault (self, view)
                                : !view->aggregation.shards && find_missing (self, view);
    }
    return false;
}

static bool is_any_waiting (const waits_t *self, const assignment_t *assignment)
{
    bool any = self->has_no_leader || self->missing_count;
    for (size_t i = 0; i < assignment->groups.count && !any; i++)
        any = assignment->groups.items[i].waits_for && *assignment->groups.items[i].waits_for;
    return any;
}

static waits_run_t find_run (const waits_t *self, const task_state_t *task)
{
    waits_run_t run = {.rank = task->rank, .attempt = task->attempt};
    for (size_t i = 0; i < self->runs.count; i++) {
        const waits_run_t *known = &self->runs.items[i];
        if (known->rank == task->rank && known->attempt == task->attempt &&
            !strcmp (known->job_id, task->job_id))
            return *known;
    }
    snprintf (run.job_id, sizeof (run.job_id), "%s", task->job_id);
    return run;
}

/*  The verdict about a run is made once, when it ends. Its report may reach a master much later. */
static void judge_runs (waits_t *self, const assignment_t *assignment, worker_report_t *report,
                        int64_t now_ns)
{
    bool any = is_any_waiting (self, assignment);
    int64_t after_ns =
        MS_TO_NS (now_ns - self->leader_ns > MS_TO_NS (AFTER_MS) ? OUTPUTS_MS : AFTER_MS);
    waits_t next = {.paths = NULL};
    for (size_t i = 0; i < report->tasks.count; i++) {
        task_state_t *task = &report->tasks.items[i];
        waits_run_t run = find_run (self, task);
        if (!run.has_ended) {
            if (any && must_wait (self, assignment, task))
                run.excused_until_ns = now_ns + after_ns > run.excused_until_ns
                                           ? now_ns + after_ns
                                           : run.excused_until_ns;
            run.has_ended = task->phase > TASK_RUNNING;
            run.excused = task->phase == TASK_FAILED && now_ns < run.excused_until_ns;
        }
        task->excused = run.excused;
        if (run.has_ended || run.excused_until_ns)
            *array_add (&next.runs) = run;
    }
    array_free (&self->runs);
    self->runs = next.runs;
}

bool waits_update (waits_t *self, const assignment_t *assignment, worker_report_t *report,
                   int64_t now_ns)
{
    int64_t limit_ms = LEADER_MS + 2 * (int64_t)report->interval_ms;
    bool has_no_leader = self->leader_ns && now_ns - self->leader_ns > MS_TO_NS (limit_ms);
    list_missing (self, now_ns);
    bool changed = self->changed || has_no_leader != self->has_no_leader;
    self->has_no_leader = has_no_leader;
    self->changed = false;
    report->missing_paths.items = self->missing;
    report->missing_paths.count = self->missing_count;
    if (assignment)
        judge_runs (self, assignment, report, now_ns);
    return changed;
}
