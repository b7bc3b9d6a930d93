/*  resize - the rules by which a job with launch: torchrun and gang.elastic changes its size */
#include "actors/protocol/rules/resize.h"

#include "runtime/planted.h"

#include <assert.h>

/* clang-format off */
#define RECORD_SELF resize_job_t
RECORD_DEFINE (resize_job, 812, 0, "Restart a job with another number of ranks, or note that more would fit.", RESIZE_JOB)
#undef RECORD_SELF
/* clang-format on */

static int64_t later (int64_t a_ms, int64_t b_ms)
{
    return a_ms > b_ms ? a_ms : b_ms;
}

/*  A program that runs still imports, and loads its model. The masters see only that it saves its first checkpoint
    later than the pace of the others explains. Until there are two, all time before the first counts as the start. */
resize_costs_t resize_measure (const job_t *job, const task_t *tasks, size_t count,
                               int64_t clock_ms)
{
    const job_resizing_t *times = &job->resizing;
    int64_t trains_ms = times->begun_clock_ms;
    for (size_t i = 0; i < count; i++)
        trains_ms = later (trains_ms, tasks[i].running_clock_ms);
    trains_ms = later (trains_ms, times->first_saved_clock_ms - (int64_t)times->interval_ms);
    const int64_t unsaved_ms = later (0, clock_ms - later (trains_ms, times->saved_clock_ms));
    const bool is_unseen = !job_checkpoint_files (&job->spec).count;
    return (resize_costs_t){
        .ranks = times->size,
        .age_ms = later (0, clock_ms - times->begun_clock_ms),
        .start_ms = later (RESIZE_START_MIN_MS, trains_ms - times->begun_clock_ms),
        .unsaved_ms = is_unseen && unsaved_ms > RESIZE_UNSEEN_MS ? RESIZE_UNSEEN_MS : unsaved_ms,
        .setbacks = times->size <= times->grown_from ? times->setbacks : 0,
        .room_ms = times->room ? clock_ms - times->room_clock_ms : 0};
}

/*  The work is in milliseconds of one rank. */
static int64_t find_due_age_ms (const resize_costs_t *costs, uint64_t ranks, int64_t unsaved_ms)
{
    assert (ranks > costs->ranks && costs->setbacks <= RESIZE_SETBACKS_MAX);
    const int64_t cost =
        (2 * costs->start_ms * (int64_t)ranks) + (unsaved_ms * (int64_t)costs->ranks);
    return cost / (int64_t)(ranks - costs->ranks) * (int64_t)(1U << costs->setbacks);
}

bool resize_pays (const resize_costs_t *costs, uint64_t ranks)
{
    if (ranks <= costs->ranks || PLANTED (GROW_AT_ONCE))
        return ranks > costs->ranks;
    return costs->room_ms >= costs->start_ms &&
           costs->age_ms >= find_due_age_ms (costs, ranks, costs->unsaved_ms);
}

int64_t resize_find_earliest_ms (const resize_costs_t *costs, uint64_t ranks)
{
    return find_due_age_ms (costs, ranks, 0);
}

bool resize_is_possible (const job_t *job)
{
    return job_is_resizable (&job->spec) &&
           job->origin.copies.count + job->resizing.size <= FORMER_COPIES_MAX;
}

const char *resize_explain_limit (const job_t *job)
{
    static_assert (FORMER_COPIES_MAX == 4096, "the text has this number");
    return job_is_resizable (&job->spec) && !resize_is_possible (job)
               ? "It cannot change its size now: it may keep the checkpoints of 4096 ranks of "
                 "earlier sizes, and another size would exceed that"
               : "";
}

bool resize_is_open (const job_t *job, const task_t *tasks, size_t count)
{
    if (!job->epoch || !resize_is_possible (job))
        return false;
    for (size_t i = 0; i < count; i++)
        if (tasks[i].phase != TASK_WAITING)
            return false;
    return true;
}

bool resize_is_due (const job_t *job, const task_t *tasks, size_t count, uint64_t ranks)
{
    size_t lost = 0, training = 0;
    if (!resize_is_possible (job) || job_is_preempted (job) || !job_may_start (job, tasks, count))
        return false;
    for (size_t i = 0; i < count; i++) {
        lost += tasks[i].lost;
        training += tasks[i].phase == TASK_RUNNING && !tasks[i].finishing;
    }
    if (job->phase == JOB_RECOVERING)
        return lost && ranks >= job->spec.gang.min && ranks < count;
    return job->phase == JOB_RUNNING && training == count && ranks >= count;
}

void resize_reopen (task_t *all, size_t count)
{
    for (task_t *task = all; task < all + count; task++) {
        task->phase = TASK_WAITING;
        task->retired = task->vacant = false;
        task->not_before_ms = all->not_before_ms;
    }
}
