/*  resize - changes the size of a job with launch: torchrun and gang.elastic */
#include "actors/ledger/resize.h"

#include "actors/ledger/job_rows.h"
#include "actors/protocol/rules/failures.h"
#include "actors/protocol/tables/job_resume.h"
#include "runtime/planted.h"
#include "runtime/record/units.h"

#include <assert.h>
#include <inttypes.h>

static const char *name_ranks (application_t *self, uint64_t count)
{
    return arena_printf (&self->arena, "%" PRIu64 " rank%s", count, count == 1 ? "" : "s");
}

static void add_event (application_t *self, const job_t *job, const char *state, const char *text)
{
    application_add_event (self, EVENT_JOB, job->id, -1, state, text);
}

/*  ---- a new size ------------------------------------------------------------------------ */

bool resize_open (application_t *self, job_state_t *state)
{
    if (!resize_is_open (&state->job, state->tasks, state->task_count))
        return false;
    self->fatal |= ledger_list_all_tasks (self->txn, state->job.id, &self->scratch, &state->tasks,
                                          &state->task_count, self->error) != 0;
    resize_reopen (state->tasks, state->task_count);
    return true;
}

/*  A checkpoint is whole if all ranks of its own size have written their parts. So the copies of each size are merged
    apart, as those of former jobs are. */
static void retire_copies (application_t *self, job_state_t *state, size_t size)
{
    job_origin_t *origin = &state->job.origin;
    const size_t before = origin->copies.count;
    size_t count = before;
    former_copy_t *copies =
        arena_alloc (&self->scratch, (before + state->task_count) * sizeof (*copies));
    const size_t ranks = (size_t)state->job.resizing.size;
    if (copies && job_resume_needs_last_rank (&state->job, state->tasks, ranks))
        copies[count++] = (former_copy_t){.rank = ranks - 1, .age = 1};
    for (size_t i = 0; copies && i < state->task_count; i++) {
        checkpoint_copy_t *copy = &state->tasks[i].checkpoint;
        if (i < size && PLANTED (MIX_SIZES))
            continue;
        if (copy->saved_ms && (i < size || !PLANTED (FORGET_RETIRED)))
            copies[count++] = (former_copy_t){.rank = i, .bundle = copy->bundle, .age = 1};
        *copy = (checkpoint_copy_t){.left_out = ""};
    }
    if (count == before)
        return;
    assert (count <= FORMER_COPIES_MAX);
    for (size_t i = 0; i < before; i++) {
        copies[i] = origin->copies.items[i];
        copies[i].age++;
    }
    origin->copies.items = copies;
    origin->copies.count = count;
}

/*  Names a worker of the last start that gets no ranks any more. */
static const char *explain_shrinking (application_t *self, const job_state_t *state)
{
    for (size_t i = 0; i < state->job.resizing.size; i++) {
        const task_t *task = &state->tasks[i];
        const task_run_t *run = task->runs.count ? &task->runs.items[task->runs.count - 1] : NULL;
        worker_t worker;
        if (!run)
            continue;
        if (!application_get (self, LEDGER_WORKERS, ledger_key_node (&run->worker), &worker))
            return arena_printf (&self->arena, "worker %s has left", run->worker_name);
        if (worker.state != WORKER_ACTIVE)
            return arena_printf (&self->arena, "worker %s is %s", worker.name,
                                 record_choice_name (&worker_state_choices, worker.state));
    }
    return "no more fit now";
}

static void change_size (application_t *self, job_state_t *state, const place_job_t *plan)
{
    job_resizing_t *resizing = &state->job.resizing;
    const size_t size = plan->tasks.count;
    retire_copies (self, state, size);
    resizing->change = arena_printf (
        &self->arena, "from %" PRIu64 " to %s, because %s", resizing->size, name_ranks (self, size),
        size > resizing->size ? "more fit now" : explain_shrinking (self, state));
    add_event (self, &state->job, "resized", resizing->change);
    application_explain (self, &state->job, REASON_NEW_SIZE,
                         arena_printf (&self->arena,
                                       "it goes %s. The ranks start again from their checkpoints",
                                       resizing->change));
}

void resize_take_plan (application_t *self, job_state_t *state, const place_job_t *plan)
{
    job_t *job = &state->job;
    const size_t size = plan->tasks.count;
    application_clock (self, plan->clock_ms);
    if (job->epoch && size != job->resizing.size)
        change_size (self, state, plan);
    resize_note_start (self, job);
    for (task_t *task = state->tasks + size; task < state->tasks + state->task_count; task++) {
        state->tasks[0].failures += task->failures; /* restart.attempts limits their sum */
        task->failures = task->consecutive_failures = 0;
        task->phase = TASK_STOPPED;
        task->retired = task->vacant = true;
        application_put_task (self, task);
    }
    job->resizing.size = state->task_count = size;
    job->resizing.delay = resize_explain_limit (job);
}

/*  ---- measurements ---------------------------------------------------------------------- */

void resize_note_start (application_t *self, job_t *job)
{
    job_resizing_t *resizing = &job->resizing;
    if (!job_is_resizable (&job->spec))
        return;
    const int64_t clock_ms = application_clock (self, 0);
    if (resizing->size > resizing->grown_from &&
        clock_ms - resizing->begun_clock_ms >= HEALTHY_RUN_MS)
        resizing->setbacks = 0;
    resizing->begun_clock_ms = clock_ms;
    resizing->first_saved_clock_ms = resizing->saved_clock_ms = 0;
    resizing->interval_ms = resizing->room = 0;
    resizing->delay = resize_explain_limit (job);
}

static void explain_delay (application_t *self, job_t *job, const task_t *tasks, size_t count)
{
    job_resizing_t *resizing = &job->resizing;
    const resize_costs_t costs = resize_measure (job, tasks, count, application_clock (self, 0));
    resizing->delay = resize_explain_limit (job);
    if (resizing->room)
        resizing->delay = arena_printf (
            &self->arena,
            "%" PRIu64 " ranks fit, but a restart costs a start (%s so far) and the work since the "
            "last checkpoint%s. So it grows soon after a checkpoint, when the room has lasted as "
            "long as a start, and it has run for %s at this size",
            resizing->room, figure_duration (costs.start_ms).text,
            costs.setbacks ? ", and the last growth has not lasted" : "",
            figure_duration (resize_find_earliest_ms (&costs, resizing->room)).text);
}

/*  The copies are in the order of their ages, the oldest first. */
static void drop_unused_copies (job_origin_t *origin, uint64_t unused_age)
{
    while (unused_age && origin->copies.count && origin->copies.items->age >= unused_age) {
        origin->copies.items++;
        origin->copies.count--;
    }
}

void resize_note_copy (application_t *self, const task_t *task, const run_files_t *files)
{
    job_t job;
    if (task->rank || files->saved_ms <= task->checkpoint.saved_ms ||
        !application_get (self, LEDGER_JOBS, ledger_key_text (task->job_id), &job) ||
        !job_is_resizable (&job.spec) || task->attempt != job.restarts)
        return;
    job_resizing_t *resizing = &job.resizing;
    if (resizing->first_saved_clock_ms)
        resizing->interval_ms = (uint64_t)files->saved_ms - (uint64_t)task->checkpoint.saved_ms;
    resizing->saved_clock_ms = application_clock (self, 0);
    if (!resizing->first_saved_clock_ms)
        resizing->first_saved_clock_ms = resizing->saved_clock_ms;
    drop_unused_copies (&job.origin, files->unused_age);
    explain_delay (self, &job, task, 1);
    application_put_job (self, &job);
}

void resize_note_room (application_t *self, job_state_t *state, uint64_t ranks, int64_t clock_ms)
{
    job_t *job = &state->job;
    const bool had_room = job->resizing.room;
    job->resizing.room = ranks > state->task_count ? ranks : 0;
    if (!had_room)
        job->resizing.room_clock_ms = clock_ms;
    explain_delay (self, job, state->tasks, state->task_count);
    if (!had_room && job->resizing.room)
        add_event (self, job, "growth_delayed", job->resizing.delay);
}
