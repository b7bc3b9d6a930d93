#include "actors/drills/report.h"

#include "actors/drills/observations.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

enum { LINE_MAX_BYTES = 400, MASTERS_MAX = 96 };

typedef struct {
    drill_t drill;
    arena_t *arena;
    bool may_recover; /* one of the problems */
    bool *waits;      /* for each job: one of its ranks still waits */
} report_t;

static void add_line (report_t *self, record_strings_t *lines, const char *format, ...)
    __attribute__ ((format (printf, 3, 4)));

/*  The parts are names and reasons, which are short and ASCII. */
static void add_line (report_t *self, record_strings_t *lines, const char *format, ...)
{
    char text[LINE_MAX_BYTES];
    va_list arguments;
    if (lines->count == DRILL_LINES_MAX) {
        lines->items[DRILL_LINES_MAX - 1] = "and more";
        return;
    }
    va_start (arguments, format);
    vsnprintf (text, sizeof text, format, arguments);
    va_end (arguments);
    lines->items[lines->count++] = arena_strdup (self->arena, text);
}

/*  ---- nodes ------------------------------------------------------------------------------- */

static int compare_job (const void *id, const void *job)
{
    return strcmp (id, ((const drill_job_t *)job)->id);
}

static void add_pause (report_t *self, const drill_pause_t *pause)
{
    drill_job_t *job = bsearch (pause->job_id, self->drill.jobs.items, self->drill.jobs.count,
                                sizeof *job, compare_job);
    if (!job)
        return;
    job->measured = true;
    job->paused_ranks += pause->pause_ms > 0;
    job->pause_ms = pause->pause_ms > job->pause_ms ? pause->pause_ms : job->pause_ms;
    self->waits[job - self->drill.jobs.items] |= pause->waits;
}

static void judge_node (report_t *self, const drill_node_t *node)
{
    const drill_observation_t *seen = node->observation;
    const char *kind = node->is_master ? "master" : "worker";
    const char *problem = !seen             ? "does not answer"
                          : seen->is_cut    ? "is still cut off"
                          : node->is_silent ? "sends no heartbeats"
                                            : NULL;
    if (problem)
        add_line (self, &self->drill.problems, "%s %s %s", kind, node->name, problem);
    self->may_recover |= problem != NULL;
    if (seen && !seen->took_part)
        add_line (
            self, &self->drill.notes,
            "%s %s has measured nothing: it has started during the drill, or missed the order",
            kind, node->name);
    for (size_t i = 0; seen && i < seen->pauses.count; i++)
        add_pause (self, &seen->pauses.items[i]);
}

static void judge_nodes (report_t *self, const drill_node_t *nodes, size_t count)
{
    const drill_observation_t *masters[MASTERS_MAX];
    size_t master_count = 0, took_part = 0;
    for (size_t i = 0; i < count; i++) {
        const drill_observation_t *seen = nodes[i].observation;
        judge_node (self, &nodes[i]);
        took_part += seen && seen->took_part;
        if (seen && seen->took_part && nodes[i].is_master && master_count < MASTERS_MAX)
            masters[master_count++] = seen;
    }
    self->drill.leaderless_ms =
        master_count ? (int64_t)outages_common_ms (masters, master_count) : -1;
    if (!took_part)
        add_line (
            self, &self->drill.problems,
            "no node knows of the cut: its master has ended before it sent the orders, or all "
            "nodes were restarted; repeat the drill");
}

/*  ---- jobs -------------------------------------------------------------------------------- */

/*  job->phase is the one at the start until this returns. */
static void judge_job (report_t *self, drill_job_t *job, const drill_baseline_t *before,
                       const job_state_t *state)
{
    const drill_baseline_t now = drill_count (state);
    const job_t *current = &state->job;
    record_strings_t *problems = &self->drill.problems;
    bool was_running = job->phase == JOB_RUNNING;
    job->phase = current->phase;
    job->measured |= state->shard_count > 0;
    job->restarts = now.attempts > before->attempts ? now.attempts - before->attempts : 0;
    self->drill.restarts += job->restarts;
    if (current->phase == JOB_FAILED)
        add_line (self, problems, "job %s has failed (%s)", job->id, current->reason);
    if (!was_running || current->phase == JOB_STOPPING ||
        job_phase_ended ((job_phase_t)current->phase))
        return;
    if (current->phase != JOB_RUNNING)
        add_line (self, problems, "job %s is %s (%s)", job->id,
                  record_choice_name (&job_phase_choices, current->phase), current->reason);
    else if (now.ranks < before->ranks)
        add_line (self, problems, "job %s runs %" PRIu64 " of its %" PRIu64 " ranks", job->id,
                  now.ranks, before->ranks);
    else if (now.shards < before->shards)
        add_line (self, problems, "job %s has %" PRIu64 " of its %" PRIu64 " aggregators", job->id,
                  now.shards, before->shards);
    else if (self->waits[job - self->drill.jobs.items])
        add_line (self, problems, "job %s makes no progress: a rank still waits", job->id);
    else
        return;
    self->may_recover = true;
}

static int judge_jobs (report_t *self, tables_txn_t *txn, const drill_entry_t *entry,
                       nexus_error_t *error)
{
    int found = 0;
    for (size_t i = 0; found >= 0 && i < self->drill.jobs.count && i < entry->baselines.count;
         i++) {
        drill_job_t *job = &self->drill.jobs.items[i];
        job_state_t state;
        arena_t arena;
        arena_init (&arena, 0, NULL, 0);
        found = ledger_get_job_state (txn, job->id, &arena, &state, error);
        if (found > 0)
            judge_job (self, job, &entry->baselines.items[i], &state);
        arena_reset (&arena);
    }
    return found < 0 ? -1 : 0;
}

int drill_report (tables_txn_t *txn, const drill_entry_t *entry, const drill_node_t *nodes,
                  size_t count, arena_t *arena, drill_t *ret_drill, nexus_error_t *error)
{
    const drill_t *stored = &entry->drill;
    size_t jobs = stored->jobs.count, lines_size = DRILL_LINES_MAX * sizeof (char *);
    report_t self = {.drill = *stored, .arena = arena, .waits = arena_alloc (arena, jobs + 1)};
    self.drill.jobs.items = arena_alloc (arena, (jobs + 1) * sizeof (drill_job_t));
    self.drill.problems = (record_strings_t){arena_alloc (arena, lines_size), 0};
    self.drill.notes = (record_strings_t){arena_alloc (arena, lines_size), 0};
    if (arena->failed)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "no memory for the report of a drill");
    for (size_t i = 0; i < jobs; i++)
        self.drill.jobs.items[i] = stored->jobs.items[i];
    for (size_t i = 0; i < stored->notes.count; i++)
        add_line (&self, &self.drill.notes, "%s", stored->notes.items[i]);
    judge_nodes (&self, nodes, count);
    if (judge_jobs (&self, txn, entry, error))
        return -1;
    *ret_drill = self.drill;
    return self.may_recover;
}
