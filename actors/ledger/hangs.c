/*  hangs - names the ranks that hang, and has them killed (actors/protocol/rules/hang.h) */
#include "actors/ledger/job_rules.h"
#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/hang.h"
#include "runtime/record/units.h"

#include <assert.h>
#include <string.h>

/*  Ranks that wait in another library look inactive, too. But they are all at the same place. */
static const task_t *find_odd_rank (const task_t *tasks, size_t count)
{
    const task_t *odd = NULL;
    size_t fewest = SIZE_MAX;
    for (const task_t *task = tasks; task < tasks + count; task++) {
        size_t equal = 0;
        if (hang_ends_run (task))
            return task;
        if (!task->standstill.inactive ||
            (odd && !strcmp (odd->standstill.place, task->standstill.place)))
            continue;
        for (const task_t *other = tasks; other < tasks + count; other++)
            equal += other->standstill.inactive &&
                     !strcmp (other->standstill.place, task->standstill.place);
        if (equal < fewest) {
            fewest = equal;
            odd = task;
        }
    }
    return odd;
}

static const char *describe_hang (application_t *self, const job_t *job, const task_t *task)
{
    return arena_printf (&self->arena,
                         "the job waits for %s, which does nothing: %s. It is killed after %s "
                         "(hang_timeout). To see all ranks: nexus job stack %s",
                         application_name_rank (self, task), task->standstill.place,
                         figure_exact ("ms", (uint64_t)hang_limit_ms (&job->spec)).text, job->id);
}

static void note_hang (application_t *self, const job_t *job, task_t *task, bool hangs, bool kills)
{
    const bool was_found = task->hang.found && !task->hang.killed;
    if (hang_ends_run (task) || (hangs == was_found && !kills))
        return;
    task->hang = (hang_t){.found = hangs,
                          .killed = kills,
                          .attempt = task->attempt,
                          .place = hangs ? task->standstill.place : "",
                          .stack = hangs ? task->standstill.stack : ""};
    application_put_task (self, task);
    if (!was_found)
        application_add_event (self, EVENT_RANK, job->id, (int64_t)task->rank, "hangs",
                               describe_hang (self, job, task));
}

bool application_explain_hangs (application_t *self, job_state_t *state)
{
    job_t *job = &state->job;
    assert (state->tasks || !state->task_count);
    const hang_verdict_t verdict = hang_judge (job, state->tasks, state->task_count);
    const task_t *odd =
        verdict.stage >= HANG_FOUND ? find_odd_rank (state->tasks, verdict.ranks) : NULL;
    for (size_t i = 0; i < state->task_count; i++) {
        task_t *task = &state->tasks[i];
        const bool hangs = odd && i < verdict.ranks && task->standstill.inactive && !task->lost &&
                           (task == odd || !job_restarts_together (job));
        note_hang (self, job, task, hangs, hangs && verdict.stage == HANG_OVERDUE);
    }
    const char *message = odd ? describe_hang (self, job, odd) : NULL;
    if (message)
        application_explain (self, job, REASON_NO_PROGRESS, message);
    return message != NULL;
}
