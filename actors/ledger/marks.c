/*  marks - workers on which a rank kept failing that ran well elsewhere (actors/protocol/rules/failures.h) */
#include "actors/ledger/commands.h"
#include "actors/ledger/job_rules.h"
#include "actors/protocol/rules/failures.h"

#include <inttypes.h>

/*  Returns the last run after which the rank has left this worker. Returns NULL if a rank of the job has
    left another worker, too: then the job is the likely cause. */
static const task_run_t *find_evidence (const job_state_t *state, const task_t *task,
                                        const record_key_t *worker)
{
    const task_run_t *evidence = NULL;
    for (const task_t *other = state->tasks; other < state->tasks + state->task_count; other++)
        for (size_t i = 0; i < other->runs.count; i++) {
            const task_run_t *run = &other->runs.items[i];
            if (run->moved && !record_key_equal (&run->worker, worker))
                return NULL;
            evidence = run->moved && other == task ? run : evidence;
        }
    return evidence;
}

static bool may_mark_another (application_t *self)
{
    worker_t *workers = NULL;
    size_t count = 0, marked = 0;
    if (ledger_list_workers (self->txn, &self->scratch, &workers, &count, self->error)) {
        self->fatal = true;
        return false;
    }
    for (size_t i = 0; i < count; i++)
        marked += workers[i].mark.due_clock_ms != 0;
    return !marked || 100 * (marked + 1) <= MARKED_PERCENT_MAX * count;
}

static int64_t add_mark_time (int64_t ms)
{
    return ms < INT64_MAX - MARK_MS ? ms + MARK_MS : INT64_MAX;
}

void application_judge_suspect (application_t *self, const job_state_t *state, task_t *task)
{
    const record_key_t suspect = task->suspect;
    const ledger_key_t key = ledger_key_node (&suspect);
    worker_t worker;
    task->suspect = (record_key_t){{0}};
    if (record_key_is_zero (&suspect) || record_key_equal (&suspect, &task->worker))
        return;
    const task_run_t *run = find_evidence (state, task, &suspect);
    if (!run || !application_get (self, LEDGER_WORKERS, key, &worker) ||
        (!worker.mark.due_clock_ms && !may_mark_another (self)))
        return;
    const char *reason = arena_printf (
        &self->arena, "rank %" PRIu64 " of job %s kept failing here, and ran well on worker %s: %s",
        task->rank, task->job_id, task->runs.items[task->runs.count - 1].worker_name, run->ending);
    if (!reason)
        return;
    worker.mark = (worker_mark_t){.reason = application_clip (self, reason, 400),
                                  .until_ms = add_mark_time (application_time (self)),
                                  .due_clock_ms = add_mark_time (application_clock (self, 0))};
    application_put (self, LEDGER_WORKERS, key, &worker_record, &worker);
    application_add_event (self, EVENT_WORKER, worker.name, -1, "marked", reason);
}

void application_unmark (application_t *self, worker_t *worker, const char *why)
{
    if (!worker->mark.due_clock_ms)
        return;
    worker->mark = (worker_mark_t){.reason = ""};
    application_add_event (self, EVENT_WORKER, worker->name, -1, "unmarked", why);
}

int apply_expire_mark (application_t *self, const void *body)
{
    const expire_mark_t *command = body;
    const ledger_key_t key = ledger_key_node (&command->worker);
    const int64_t clock_ms = application_clock (self, command->clock_ms);
    worker_t worker;
    if (application_get (self, LEDGER_WORKERS, key, &worker) &&
        worker_mark_is_due (&worker, clock_ms)) {
        application_unmark (self, &worker, "its mark has expired");
        application_put (self, LEDGER_WORKERS, key, &worker_record, &worker);
    }
    return 0;
}
