/*  hang - finds the rank that keeps a job from continuing */
#include "actors/protocol/rules/hang.h"

#include "actors/protocol/rules/gang.h"

#include <stdlib.h>
#include <string.h>

/* clang-format off */
#define RECORD_SELF awaited_rank_t
RECORD_DEFINE (awaited_rank, 0, 0, "A rank that others wait for.", AWAITED_RANK)
#undef RECORD_SELF
#define RECORD_SELF awaited_ranks_t
RECORD_DEFINE (awaited_ranks, 1025, 0, "Look whether these ranks do anything.", AWAITED_RANKS)
#undef RECORD_SELF
/* clang-format on */

enum { NOTICE_MS = 60000, CALL_TIMEOUT_S_MAX = 43200 };

int64_t hang_limit_ms (const job_spec_t *spec)
{
    for (size_t i = 0; spec->hang_timeout_ms == HANG_TIMEOUT_MS && i < spec->env.count; i++) {
        if (strcmp (spec->env.items[i].key, "NEXUS_TIMEOUT") != 0)
            continue;
        const double seconds = strtod (spec->env.items[i].value, NULL);
        if (1000 * seconds > HANG_TIMEOUT_MS && seconds <= CALL_TIMEOUT_S_MAX)
            return (int64_t)(1000 * seconds);
    }
    return (int64_t)spec->hang_timeout_ms;
}

int64_t hang_notice_ms (int64_t limit_ms)
{
    return limit_ms / 2 < NOTICE_MS ? limit_ms / 2 : NOTICE_MS;
}

hang_verdict_t hang_judge (const job_t *job, const task_t *tasks, size_t count)
{
    const hang_verdict_t none = {.stage = HANG_NONE};
    if (job->phase != JOB_RUNNING || !job->spec.hang_timeout_ms)
        return none;
    /*  After the training of an elastic job, the job itself waits for rank 0. */
    bool waits = job_is_elastic (job) && gang_count (job, tasks, count).is_finished;
    hang_verdict_t verdict = {.ranks = waits ? 1 : count};
    for (const task_t *task = tasks; task < tasks + verdict.ranks; task++) {
        const standstill_t *still = &task->standstill;
        if (!task_is_placed (task) || task->lost || task->finishing)
            continue;
        waits |= still->waits;
        const unsigned stage = !still->inactive ? HANG_AWAITED
                               : still->overdue ? HANG_OVERDUE
                                                : HANG_FOUND;
        if (!still->waits && (!verdict.awaited || stage < verdict.stage)) {
            verdict.awaited = task;
            verdict.stage = stage;
        }
    }
    return waits ? verdict : none;
}

bool hang_ends_run (const task_t *task)
{
    return task->hang.killed && task->hang.attempt == task->attempt && task_is_placed (task);
}

bool hang_precedes_failure (const job_t *job, const task_t *tasks, size_t count, size_t rank)
{
    for (size_t i = 0; job->phase == JOB_RUNNING && job_restarts_together (job) && i < count; i++)
        if (hang_ends_run (&tasks[i]))
            return i != rank;
    return false;
}

const char *standstill_get_work (const standstill_t *self)
{
    return self->work ? self->work : "";
}

bool standstill_equal (const standstill_t *a, const standstill_t *b)
{
    return a->waits == b->waits && a->inactive == b->inactive && a->overdue == b->overdue &&
           !strcmp (standstill_get_work (a), standstill_get_work (b));
}
