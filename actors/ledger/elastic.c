/*  elastic - ranks that join and leave a running job (gang.elastic)

    actors/protocol/rules/gang.h has the rules. A rank leaves in two steps, so that it can send its work:
    first it is `leaving` and gets the order to stop; when its worker reports the end, it is vacant. */
#include "actors/ledger/job_rules.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/gpu_range.h"
#include "actors/protocol/rules/preparation.h"
#include "actors/protocol/rules/sizing.h"
#include "actors/protocol/rules/upgrade.h"
#include "runtime/planted.h"

#include <inttypes.h>
#include <string.h>

static gang_counts_t count_gang (const job_state_t *state)
{
    return gang_count (&state->job, state->tasks, state->task_count);
}

/*  ---- ranks that leave -------------------------------------------------------------- */

static bool yields_to_rank_0 (const task_t *task)
{
    return !strcmp (task->yields_to, task->job_id);
}

const char *application_describe_yield (application_t *self, const task_t *task)
{
    if (!strcmp (task->yields_to, SIZING_YIELDS_TO))
        return SIZING_RANK_RESTARTS;
    if (upgrade_stops (task))
        return UPGRADE_RANK_RESTARTS;
    return yields_to_rank_0 (task)
               ? "gives its place to rank 0"
               : arena_printf (&self->arena, "makes room for job %s, which has a higher priority",
                               task->yields_to);
}

static uint64_t find_worker_release (application_t *self, const task_t *task)
{
    worker_t worker;
    return application_get (self, LEDGER_WORKERS, ledger_key_node (&task->worker), &worker) ? worker.release : 0;
}

/*  stays: a rank that has the release already, or NULL. */
static void restart_with_release (application_t *self, job_state_t *state, uint64_t release, const task_t *stays,
                                  const char *cause)
{
    job_t *job = &state->job;
    application_add_event (self, EVENT_JOB, job->id, -1, record_choice_name (&job_phase_choices, job->phase),
                           arena_printf (&self->arena, "%s save, and start again with that release; this uses no attempt",
                                         cause));
    application_restart_together (self, state, 0);
    job->release = release;
    job->epoch++;
    for (task_t *task = state->tasks; task < state->tasks + state->task_count; task++) {
        if (!task_is_placed (task) || task->finishing || task == stays)
            continue;
        task->leaving = true;
        task->yields_to = UPGRADE_YIELDS_TO;
        task->reason = UPGRADE_RANK_RESTARTS;
        application_put_task (self, task);
    }
}

void application_upgrade (application_t *self, job_state_t *state, const task_t *reporter, uint64_t release)
{
    if (upgrade_is_due (&state->job, release)) {
        /*  The library may be installed on a worker that has not restarted. */
        const task_t *stays = find_worker_release (self, reporter) >= release ? reporter : NULL;
        restart_with_release (self, state, release, stays,
                              arena_printf (&self->arena, "rank %" PRIu64 " has started with Nexus 0.%" PRIu64
                                            ", so the other ranks", reporter->rank, release));
        return;
    }
    const uint64_t offered = find_worker_release (self, reporter);
    if (!upgrade_is_offered (&state->job, release, offered))
        return;
    for (const task_t *task = state->tasks; task < state->tasks + state->task_count; task++)
        if (task_is_placed (task) && find_worker_release (self, task) < offered)
            return;
    restart_with_release (self, state, offered, NULL,
                          arena_printf (&self->arena, "all workers of the job have Nexus 0.%" PRIu64 ", so its ranks",
                                        offered));
}

void application_leave (application_t *self, job_state_t *state, task_t *task)
{
    worker_t worker = {.name = "", .reason = "drained", .state = WORKER_LOST};
    (void)application_get (self, LEDGER_WORKERS, ledger_key_node (&task->worker), &worker);
    const bool hands_over =
        yields_to_rank_0 (task) && state->tasks[0].phase == TASK_WAITING && !PLANTED (NO_HANDOVER);
    task_t *next = upgrade_stops (task) ? task : hands_over ? &state->tasks[0] : NULL;
    task->failures += *task->yields_to && PLANTED (LEAVING_COSTS);
    bool hides_drain = job_is_elastic (&state->job) && strncmp (worker.reason, "drained", 7) != 0 &&
                       worker.state == WORKER_DRAINING && worker.drain;
    const char *why = *task->yields_to
                          ? application_describe_yield (self, task)
                          : arena_printf (&self->arena, "worker %s: %s%s", worker.name,
                                          hides_drain ? "drained: " : "", worker.reason);
    if (job_is_elastic (&state->job))
        task->reason = application_clip (self, why, 200);
    application_end_run (self, state, task, TASK_WAITING, why);
    state->job.epoch++;
    if (!next || worker.state != WORKER_ACTIVE)
        return;
    application_place_again (self, state, next, &worker.key,
                             task_resources (&state->job.spec, task).gpus);
    application_put_task (self, next);
}

/*  ---- the job ------------------------------------------------------------------------ */

const char *application_explain_loss (application_t *self, const job_state_t *state,
                                      const task_t *task, const char *message)
{
    const gang_counts_t counts = count_gang (state);
    size_t left = state->task_count - counts.failed;
    if (!job_is_elastic (&state->job) || !task->rank)
        return message;
    if (counts.is_finished || left >= counts.needed)
        return NULL;
    return arena_printf (&self->arena,
                         "only %zu of %zu ranks %s restarts left, and gang.min is %zu; %s", left,
                         state->task_count, left == 1 ? "has" : "have", counts.needed, message);
}

static bool is_on_silent_worker (application_t *self, const task_t *task)
{
    worker_t worker;
    return application_get (self, LEDGER_WORKERS, ledger_key_node (&task->worker), &worker) &&
           worker_is_silent (&worker);
}

void application_settle_gang (application_t *self, job_state_t *state)
{
    if (!job_is_elastic (&state->job) || state->tasks[0].phase != TASK_SUCCEEDED)
        return;
    for (task_t *task = state->tasks; task < state->tasks + state->task_count; task++) {
        if (task->phase == TASK_WAITING)
            task->phase = TASK_STOPPED;
        else if (task->phase == TASK_ASSIGNED && !PLANTED (WAIT_FOR_JOINERS)) {
            task->reason = "the job has succeeded before this rank could start";
            application_end_run (self, state, task, TASK_STOPPED, task->reason);
        } else if (task_is_placed (task) && is_on_silent_worker (self, task))
            application_end_run (self, state, task, TASK_STOPPED, "its worker does not answer");
        else
            continue;
        application_put_task (self, task);
    }
}

void application_explain_gang (application_t *self, job_state_t *state, job_phase_t phase)
{
    job_t *job = &state->job;
    const gang_counts_t counts = count_gang (state);
    if (phase == JOB_RUNNING && counts.has_succeeded)
        application_explain (self, job, "Finishing",
                             arena_printf (&self->arena,
                                           "rank 0 has succeeded; the other ranks get %d s to end",
                                           GANG_ENDING_MS / 1000));
    else if (phase == JOB_RUNNING && counts.is_finished)
        application_explain (self, job, "Finishing",
                             application_has_version (self, CLUSTER_VERSION_0_3)
                                 ? arena_printf (&self->arena,
                                                 "a rank has succeeded; the job ends with %s",
                                                 application_name_rank (self, &state->tasks[0]))
                                 : "a rank has succeeded; the job ends with rank 0");
    else if (phase == JOB_RUNNING)
        application_explain (
            self, job, "Placed",
            arena_printf (&self->arena,
                          "%zu %s a worker; the job runs with %" PRIu64 " to %" PRIu64,
                          counts.placed, counts.placed == 1 ? "rank has" : "ranks have",
                          job->spec.gang.min, job->spec.gang.max));
    else if (phase == JOB_RECOVERING && counts.missing &&
             (!strcmp (job->reason, "Placed") || !strcmp (job->reason, "Finishing") ||
              !strcmp (job->reason, REASON_PREPARING)))
        application_explain (self, job, "TooFewRanks",
                             counts.is_finished ? "the job waits for rank 0, which has no worker"
                                                : "fewer ranks than gang.min have a worker");
}
