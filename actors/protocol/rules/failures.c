/*  failures - where a rank that has failed starts again, and which workers may be broken */
#include "actors/protocol/rules/failures.h"

#include <signal.h>

/* clang-format off */
#define RECORD_SELF expire_mark_t
RECORD_DEFINE (expire_mark, 239, 0, "Remove the mark of a worker, because it has expired.", EXPIRE_MARK)
#undef RECORD_SELF
/* clang-format on */

/*  Of ranks that restart together, any one may be the first to report the error. */
static bool was_unrunnable (const job_state_t *state, const task_t *task)
{
    const bool together = job_restarts_together (&state->job);
    const task_t *end = together ? state->tasks + state->task_count : task + 1;
    for (const task_t *other = together ? state->tasks : task; other < end; other++)
        for (size_t i = 0; i < other->runs.count; i++)
            if (other->runs.items[i].unrunnable &&
                other->runs.items[i].attempt + 1 == task->attempt)
                return true;
    return false;
}

/*  SIGKILL comes from a user or from a limit of memory. */
static bool may_be_fault_of_worker (const task_state_t *report)
{
    return !report->excused && !report->not_started && report->exit_code != 128 + SIGKILL;
}

remedy_t failures_take (const job_state_t *state, task_t *task, const task_state_t *report,
                        bool is_long, uint64_t failures)
{
    const restart_policy_t *policy = &state->job.spec.restart;
    const bool is_strike = may_be_fault_of_worker (report);
    if (!task->runs.count)
        return REMEDY_RESTART;
    task->runs.items[task->runs.count - 1].unrunnable = report->unrunnable;
    task->strikes = (is_long ? 0 : task->strikes) + is_strike;
    if (is_strike)
        task->suspect = (record_key_t){{0}};
    if (report->unrunnable && was_unrunnable (state, task))
        return REMEDY_NONE;
    const uint64_t enough = failures == policy->attempts ? 2 : STRIKES_TO_MOVE;
    const bool should_move = report->unrunnable || (is_strike && task->strikes >= enough);
    return should_move && report->can_move && policy->replace_lost ? REMEDY_MOVE : REMEDY_RESTART;
}

bool task_has_run_long (const task_t *task, int64_t clock_ms)
{
    return task->running_clock_ms && clock_ms - task->running_clock_ms >= HEALTHY_RUN_MS;
}

bool task_is_moving (const task_t *task)
{
    return task->runs.count && task->runs.items[task->runs.count - 1].moved;
}

bool task_has_met_lack (const task_t *task)
{
    const task_run_t *runs;
    const size_t failed = task_failed_starts (task, &runs);
    return failed && runs[failed - 1].unrunnable;
}

bool job_has_met_lack (const task_t *tasks, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (task_has_met_lack (&tasks[i]))
            return true;
    return false;
}

bool worker_mark_is_due (const worker_t *worker, int64_t clock_ms)
{
    return worker->mark.due_clock_ms && worker->mark.due_clock_ms <= clock_ms;
}
