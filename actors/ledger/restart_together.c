/*  restart_together - ranks that can only run together (launch: torchrun)

    The process groups of PyTorch cannot take back a rank that was restarted. So when a rank fails
    or loses its worker, all ranks stop and start again:

    1. job.restarts grows. Each rank whose attempt is lower gets the order to stop.
    2. A rank that has stopped gets the new attempt on the same worker, and waits there. If another
       rank has no worker, all that have stopped give theirs back: two jobs that each keep a part of
       what both need would wait for ever.
    3. When all ranks have the new attempt, the scheduler orders them to start (job_may_start).

    Each start has another port, because ranks of the last start, or the kernel, may still use the
    old one. */
#include "actors/ledger/job_rules.h"
#include "actors/ledger/resize.h"

/*  Below the ports that Linux gives to outgoing connections (32768) and Kubernetes to services
    (30000). */
enum { PORT_FIRST = 22000, PORT_COUNT = 8000 };

/*  ---- ports ----------------------------------------------------------------------- */

void application_free_port (application_t *self, job_t *job)
{
    if (job->rendezvous_port)
        application_erase (self, LEDGER_META, ledger_key_port (job->rendezvous_port));
    job->rendezvous_port = 0;
}

/*  Takes the ports in turn, so that a port is not used again soon. */
int application_lease_port (application_t *self, job_t *job)
{
    uint64_t port = application_number (self, ledger_key_text (LEDGER_LAST_PORT));
    application_free_port (self, job);
    for (int i = 0; i < PORT_COUNT; i++) {
        port = port < PORT_FIRST || port >= PORT_FIRST + PORT_COUNT - 1 ? PORT_FIRST : port + 1;
        if (application_has (self, LEDGER_META, ledger_key_port (port)))
            continue;
        application_put_number (self, ledger_key_port (port), job->number);
        application_put_number (self, ledger_key_text (LEDGER_LAST_PORT), port);
        job->rendezvous_port = port;
        return 0;
    }
    return nexus_error_set (self->error, NEXUS_EXHAUSTED,
                            "%d jobs with launch: torchrun are running, which is the maximum",
                            PORT_COUNT);
}

/*  ---- restarts -------------------------------------------------------------------- */

void application_restart_together (application_t *self, job_state_t *state, int64_t not_before_ms)
{
    job_t *job = &state->job;
    if (!job_restarts_together (job) || !job_may_start (job, state->tasks, state->task_count))
        return;
    job->restarts++;
    resize_note_start (self, job);
    application_lease_port (self, job); /* succeeds, because the job gives one back */
    for (size_t i = 0; i < state->task_count; i++) {
        task_t *task = &state->tasks[i];
        task->not_before_ms = not_before_ms;
        if (task->phase == TASK_SUCCEEDED) {
            task->phase = TASK_WAITING;
            task->worker = (record_key_t){{0}};
        }
        application_put_task (self, task);
    }
}

void application_rejoin (application_t *self, const job_state_t *state, task_t *task)
{
    const record_key_t worker = task->worker;
    application_end_run (self, state, task, TASK_WAITING, ENDING_WITH_OTHERS);
    application_place_again (self, state, task, &worker, state->job.spec.resources.gpus);
}

void application_wait_together (application_t *self, job_state_t *state)
{
    job_t *job = &state->job;
    bool waits = false;
    if (!job_restarts_together (job) || job->phase == JOB_STOPPING)
        return;
    for (size_t i = 0; i < state->task_count; i++) {
        task_t *task = &state->tasks[i];
        if (task->lost && job->spec.restart.replace_lost && task_is_restarting (job, task)) {
            application_end_run (self, state, task, TASK_WAITING, task->reason);
            application_put_task (self, task);
        }
        waits |= task->phase == TASK_WAITING;
    }
    /*  The ranks of a job that grows keep their workers until the last one has stopped. */
    waits |= job->resizing.opens && job_may_start (job, state->tasks, state->task_count);
    for (size_t i = 0; waits && i < state->task_count; i++) {
        task_t *task = &state->tasks[i];
        if (task->phase != TASK_ASSIGNED || task_is_restarting (job, task))
            continue;
        application_end_run (self, state, task, TASK_WAITING, "");
        task->runs.count--; /* this run has never begun */
        application_put_task (self, task);
    }
    if (!resize_is_open (job, state->tasks, state->task_count))
        return;
    job->resizing.opens = false;
    for (size_t i = 0; i < state->shard_count; i++) /* they know the number of ranks */
        application_free_shard (self, &state->shards[i]);
}

void application_forgive (application_t *self, job_state_t *state, const record_key_t *worker)
{
    bool waits = false;
    for (size_t i = 0; i < state->task_count; i++)
        waits |= task_is_restarting (&state->job, &state->tasks[i]) &&
                 record_key_equal (&state->tasks[i].worker, worker);
    for (size_t i = 0; waits && i < state->task_count; i++) {
        task_t *task = &state->tasks[i];
        for (size_t r = 0; r < task->runs.count; r++)
            if (task->runs.items[r].counted &&
                task->runs.items[r].attempt + 1 == state->job.restarts) {
                task->runs.items[r].counted = false;
                task->failures--;
                task->consecutive_failures--;
                application_put_task (self, task);
            }
    }
}
