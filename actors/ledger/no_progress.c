/*  no_progress - says for whom a running job waits whose training stands still

    The workers tell which ranks are idle (actors/agent/rank_progress.h). Such a rank may evaluate or save.
    hangs.c handles those that do nothing. */
#include "actors/ledger/job_rules.h"
#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/hang.h"

#include <inttypes.h>

/*  The ranks on which the progress of a job depends. */
typedef struct {
    size_t count, idle, blocked;
    const task_t *awaited; /* is not blocked, and best explains the wait; or NULL */
} signs_t;

static int weigh (const task_t *task)
{
    return *standstill_get_work (&task->standstill) ? 2 : task->idle_since_ms != 0;
}

static signs_t find_signs (const task_t *tasks, size_t count)
{
    signs_t signs = {.awaited = NULL};
    for (const task_t *task = tasks; task < tasks + count; task++) {
        if (!task_is_placed (task) || task->lost || task->finishing)
            continue;
        signs.count++;
        signs.idle += task->idle_since_ms != 0;
        signs.blocked += task->blocked;
        if (!task->blocked && (!signs.awaited || weigh (task) > weigh (signs.awaited)))
            signs.awaited = task;
    }
    return signs;
}

static const char *advise (application_t *self, const job_t *job, const task_t *task)
{
    const char *work = standstill_get_work (&task->standstill);
    if (*work)
        return arena_printf (&self->arena,
                             "Rank %" PRIu64 " is busy: it %s. To see where it is: nexus job stack "
                             "%s --rank %" PRIu64,
                             task->rank, work, job->id, task->rank);
    const bool may_fail =
        !job_restarts_together (job) && task->failures < job->spec.restart.attempts;
    return arena_printf (&self->arena,
                         "To see what it does: nexus job stack %s --rank %" PRIu64
                         ". If it hangs, %s: the rank then starts again",
                         job->id, task->rank,
                         may_fail ? "kill its process" : "drain and undrain its worker");
}

static const char *describe (application_t *self, const job_t *job, const signs_t *signs,
                             bool is_finished)
{
    if (!signs->awaited)
        return arena_printf (&self->arena,
                             "the ranks have waited for over a minute, for each other or for the "
                             "aggregators. To see for whom: nexus job top %s --once",
                             job->id);
    const size_t more = signs->count - signs->blocked - 1;
    const char *rank = application_name_rank (self, signs->awaited);
    const char *who = more ? arena_printf (&self->arena, "%s and %zu more", rank, more) : rank;
    const char *advice = advise (self, job, signs->awaited);
    if (is_finished)
        return arena_printf (&self->arena,
                             "the training is over, and the job waits for %s, which has shown no "
                             "progress for over a minute. %s",
                             who, advice);
    if (signs->blocked)
        return arena_printf (&self->arena, "other ranks have waited for over a minute for %s. %s",
                             who, advice);
    return arena_printf (&self->arena, "%s %s shown no progress for over a minute. %s", who,
                         more ? "have" : "has", advice);
}

bool application_explain_no_progress (application_t *self, job_state_t *state)
{
    job_t *job = &state->job;
    if (job->phase != JOB_RUNNING || job->preparing_clock_ms)
        return false;
    const bool is_elastic = job_is_elastic (job);
    const bool is_finished =
        is_elastic && gang_count (job, state->tasks, state->task_count).is_finished;
    const signs_t signs = find_signs (state->tasks, is_finished ? 1 : state->task_count);
    /*  The ranks of an elastic job do not wait for each other. */
    const bool is_held_up = !is_elastic && 2 * signs.blocked >= signs.count;
    if (!signs.idle || (signs.idle < signs.count && !is_held_up))
        return false;
    const char *message = describe (self, job, &signs, is_finished);
    if (message)
        application_explain (self, job, REASON_NO_PROGRESS, message);
    return true;
}
