/*  apply_reports - commands with reports of tasks, aggregators, metrics and the clock */
#include "actors/ledger/apply_models.h"
#include "actors/ledger/commands.h"
#include "actors/ledger/job_rules.h"
#include "actors/ledger/phases.h"
#include "actors/ledger/resize.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/consent.h"
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/gpu_range.h"
#include "actors/protocol/rules/hang.h"
#include "actors/protocol/rules/job_image.h"
#include "actors/protocol/rules/job_phase.h"
#include "actors/protocol/rules/metric_name.h"
#include "actors/protocol/rules/preparation.h"
#include "actors/protocol/rules/task_memory.h"
#include "actors/protocol/rules/upgrade.h"
#include "runtime/planted.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

enum {
    METRIC_POINTS_MAX = 2000, /* per job and name; the lowest steps go first */
    METRIC_SERIES_MAX = 256   /* names per job; more are dropped */
};

/*  ---- tasks and aggregators ------------------------------------------------------ */

/*  Returns true if an earlier start failed for the same reason (with worker: on the same
    worker). */
static bool is_repeated (const task_run_t *runs, size_t run, bool worker)
{
    for (size_t i = 0; i < run; i++)
        if (!strcmp (runs[i].ending, runs[run].ending) &&
            (!worker || !strcmp (runs[i].worker_name, runs[run].worker_name)))
            return true;
    return false;
}

/*  Returns why no worker could start the rank: each reason once, with its workers. */
static const char *explain_starts (application_t *self, const task_t *task)
{
    buffer_t text = {0};
    const task_run_t *runs;
    size_t count = task_failed_starts (task, &runs);
    for (size_t i = 0; i < count; i++) {
        size_t others = 0;
        if (is_repeated (runs, i, false))
            continue;
        for (size_t j = i + 1; j < count; j++)
            others += !strcmp (runs[j].ending, runs[i].ending) && !is_repeated (runs, j, true);
        buffer_printf (&text, "%s%s (on %s", text.size ? "; " : "", runs[i].ending,
                       runs[i].worker_name);
        if (others)
            buffer_printf (&text, " and %zu more", others);
        buffer_printf (&text, ")");
    }
    const char *message =
        arena_printf (&self->arena, "no worker could start rank %" PRIu64 ": %.*s", task->rank,
                      (int)text.size, text.size ? (const char *)text.data : "");
    buffer_free (&text);
    return message;
}

/*  Returns the failures that restart.attempts limits. */
static uint64_t count_failures (const job_state_t *state, const task_t *task)
{
    uint64_t failures = 0;
    if (!job_restarts_together (&state->job))
        return task->failures;
    for (size_t i = 0; i < state->task_count; i++)
        failures += state->tasks[i].failures;
    return failures;
}

/*  Returns true if a program of the job may have run. */
static bool has_run (const job_state_t *state)
{
    for (size_t i = 0; i < state->task_count; i++) {
        const task_t *task = &state->tasks[i];
        for (size_t r = 0; r + (task->phase == TASK_ASSIGNED) < task->runs.count; r++)
            if (!task->runs.items[r].not_started)
                return true;
    }
    return false;
}

/*  Returns true if the program has asked not to be restarted. Older masters obey only in elastic jobs. */
static bool is_refusal (application_t *self, const job_t *job, const task_state_t *report)
{
    return report->phase == TASK_FAILED && report->exit_code == GANG_EXIT_REFUSED &&
           !report->setup_failed &&
           (job_is_elastic (job) || application_has_version (self, CLUSTER_VERSION_0_3));
}

/*  Lets a rank whose run has just ended wait for another worker. */
static void move_task (application_t *self, task_t *task, const record_key_t *worker)
{
    task_run_t *run = &task->runs.items[task->runs.count - 1];
    run->moved = true;
    if (!run->unrunnable)
        task->suspect = *worker;
    application_add_event (
        self, EVENT_RANK, task->job_id, (int64_t)task->rank, "moves",
        run->unrunnable
            ? arena_printf (&self->arena, "its program cannot run on worker %s", run->worker_name)
            : arena_printf (&self->arena, "it has failed %" PRIu64 " times in a row on worker %s",
                            task->strikes, run->worker_name));
}

/*  Returns true if the program has found that its machine lacks something (failures.h). */
static bool is_lack (application_t *self, const task_state_t *report)
{
    return report->not_started && report->unrunnable && application_has_version (self, CLUSTER_VERSION_0_7);
}

static bool another_to_try (application_t *self, const job_state_t *state, const task_t *task, bool also_later);

/*  Handles the failure of a rank: starts another attempt (failures.h says where), or ends the job if no
    attempts are left and the job needs the rank. An excused failure uses no attempt, but the next
    start waits longer, too. */
static void fail_task (application_t *self, job_state_t *state, task_t *task, int64_t clock_ms,
                       const task_state_t *report)
{
    const bool not_started = report->not_started;
    const restart_policy_t *policy = &state->job.spec.restart;
    bool healthy = task_has_run_long (task, clock_ms);
    const bool lacks = is_lack (self, report), counts = !report->excused && !lacks;
    task->failures += counts;
    task->consecutive_failures = healthy ? 1 : task->consecutive_failures + 1;
    const char *reason = not_started             ? "StartFailed"
                         : report->setup_failed  ? REASON_SETUP_FAILED
                         : report->out_of_memory ? REASON_OUT_OF_MEMORY
                         : hang_ends_run (task)  ? REASON_HANG
                                                 : "TaskFailed";
    record_key_t key = task->worker;
    uint64_t failures = count_failures (state, task);
    /*  A set-up that fails at the first start is most likely wrong, and its user waits for the
        error. Later, a fault of the network must not end a long job. */
    bool is_optional = job_is_elastic (&state->job) && task->rank;
    bool lacks_image = report->setup_failed && report->exit_code == JOB_IMAGE_EXIT_REFUSED &&
                       job_has_image (&state->job.spec);
    bool is_hopeless = lacks_image || (report->setup_failed && !report->excused && !is_optional &&
                                       !has_run (state));
    /*  A training that has made progress waits for a machine, and so does a job for one that is away. */
    is_hopeless |= lacks && !state->job.trained.progress && !another_to_try (self, state, task, true);
    bool is_refused = is_refusal (self, &state->job, report);
    const remedy_t remedy = application_has_version (self, CLUSTER_VERSION_0_3) && !lacks
                                ? failures_take (state, task, report, healthy, failures)
                                : REMEDY_RESTART;
    bool forgiven =
        failures <= policy->attempts && !is_hopeless && !is_refused && remedy != REMEDY_NONE;
    int64_t not_before_ms = clock_ms + job_backoff_ms (policy, task->consecutive_failures);
    if (task->runs.count)
        task->runs.items[task->runs.count - 1].counted = counts;
    if (forgiven)
        application_restart_together (self, state, not_before_ms);
    const char *ending =
        report->excused
            ? arena_printf (&self->arena,
                            "failed while the job had to wait, which uses no attempt: %s",
                            task->reason)
            : task->reason;
    application_end_run (self, state, task, forgiven ? TASK_WAITING : TASK_FAILED, ending);
    const char *message = not_started
                              ? explain_starts (self, task)
                              : arena_printf (&self->arena,
                                              "rank %" PRIu64 ": %s; failures: %" PRIu64
                                              ", restart.attempts: %" PRIu64,
                                              task->rank, *task->reason ? task->reason : "failed",
                                              failures, policy->attempts);
    if (remedy == REMEDY_NONE)
        message = arena_printf (&self->arena,
                                "rank %" PRIu64 ": %s; a restart has not helped: correct the "
                                "command, the program or its requirements",
                                task->rank, task->reason);
    else if (report->excused || is_refused)
        message = arena_printf (&self->arena, "rank %" PRIu64 ": %s", task->rank, ending);
    else if (report->setup_failed && task->runs.count)
        message = arena_printf (&self->arena, "rank %" PRIu64 " on worker %s: %s", task->rank,
                                task->runs.items[task->runs.count - 1].worker_name, task->reason);
    const bool lacks_machine =
        lacks && is_hopeless && !gang_count (&state->job, state->tasks, state->task_count).running;
    const char *fatal = lacks_image || lacks_machine ? message
                        : forgiven                   ? NULL
                                                     : application_explain_loss (self, state, task, message);
    if (fatal) {
        application_stop (self, state, JOB_FAILED, reason, fatal);
        return;
    }
    if (forgiven &&
        !(is_optional && gang_count (&state->job, state->tasks, state->task_count).is_finished)) {
        if (remedy == REMEDY_MOVE)
            move_task (self, task, &key);
        else
            application_place_again (self, state, task, &key,
                                     task_resources (&state->job.spec, task).gpus);
        task->not_before_ms = not_before_ms;
    }
    state->job.epoch++;
    /*  If other ranks wait for a worker, that remains the reason. */
    if (!report->excused || state->job.phase != JOB_RECOVERING)
        application_explain (self, &state->job, reason, message);
}

/*  Returns true if another worker may run the rank, is large enough, and has not failed to start
    the job. Ranks that restart together stay at one site. also_later: it need not be active now. */
static bool another_to_try (application_t *self, const job_state_t *state, const task_t *task, bool also_later)
{
    worker_t *workers, last = {.site = ""};
    size_t count;
    bool any_site = !job_restarts_together (&state->job) ||
                    !application_get (self, LEDGER_WORKERS, ledger_key_node (&task->worker), &last);
    if (ledger_list_workers (self->txn, &self->scratch, &workers, &count, self->error)) {
        self->fatal = true;
        return false;
    }
    for (size_t i = 0; i < count; i++)
        if ((also_later || workers[i].state == WORKER_ACTIVE) &&
            (any_site || !strcmp (workers[i].site, last.site)) &&
            worker_has_features (&workers[i], &state->job.spec) &&
            workers[i].release >= state->job.release &&
            consent_is_given (&workers[i], &state->job) &&
            constraints_accept_worker (&state->job.spec, &workers[i]) &&
            job_matches (&state->job.spec, workers[i].site, &workers[i].resources) &&
            !job_could_not_start (state->tasks, state->task_count, &workers[i].key))
            return true;
    return false;
}

/*  Handles a failed start: another worker gets the rank, which costs no attempt. If there is no
    other worker, the rank has failed. */
static void fail_start (application_t *self, job_state_t *state, task_t *task, int64_t clock_ms,
                        const task_state_t *report)
{
    enum { TRIES_MAX = 32 }; /* a rank keeps only its last 64 runs */
    const task_run_t *runs;
    const bool lacks = is_lack (self, report);
    if (task->runs.count) {
        task->runs.items[task->runs.count - 1].not_started = true;
        task->runs.items[task->runs.count - 1].unrunnable = lacks;
    }
    if (lacks) /* the worker is tried again some time after this */
        task->changed_clock_ms = clock_ms;
    if ((!lacks && task_failed_starts (task, &runs) >= TRIES_MAX) || !another_to_try (self, state, task, false)) {
        fail_task (self, state, task, clock_ms, report);
        return;
    }
    const char *message = arena_printf (
        &self->arena, "worker %s could not start rank %" PRIu64 ": %s; another one will try",
        task->runs.count ? task->runs.items[task->runs.count - 1].worker_name : "", task->rank,
        task->reason);
    application_restart_together (self, state, 0);
    application_end_run (self, state, task, TASK_WAITING, task->reason);
    state->job.epoch++;
    application_explain (self, &state->job, "StartFailed", message);
}

/*  Returns true if the report is about the rank's present run. */
static bool is_present (const update_tasks_t *command, const task_t *task,
                        const task_state_t *report)
{
    return record_key_equal (&task->worker, &command->worker) && task->attempt == report->attempt &&
           task_is_placed (task);
}

/*  Stores the peak of the present run. Warns once if it is above the limit of a rank that was not
    killed for that. */
static void note_memory (application_t *self, const job_state_t *state, task_t *task,
                         const task_state_t *report)
{
    const uint64_t limit = state->job.spec.resources.memory, before = task_memory_peak (task);
    if (!task->runs.count || (report->memory_peak <= before && !report->out_of_memory))
        return;
    task_run_t *run = &task->runs.items[task->runs.count - 1];
    run->memory_peak = report->memory_peak > before ? report->memory_peak : before;
    run->out_of_memory |= report->out_of_memory;
    application_put_task (self, task);
    if (limit && before <= limit && run->memory_peak > limit && !run->out_of_memory)
        application_add_event (self, EVENT_RANK, task->job_id, (int64_t)task->rank, "over_memory",
                               task_memory_warn (run->memory_peak, limit).text);
}

static void note_unused_gpus (application_t *self, task_t *task, const task_state_t *report)
{
    task_run_t *run = task->runs.count ? &task->runs.items[task->runs.count - 1] : NULL;
    if (run && task_state_has_gpu_news (report, run)) {
        run->missed_gpus |= report->missed_gpus;
        run->gpu_fault = report->gpu_fault;
        application_put_task (self, task);
    }
}

/*  Returns true if the worker may report this: the rank is there, in this attempt, and was ordered
    to start. Other reports are old, or wrong. */
static bool is_expected (const update_tasks_t *command, const job_state_t *state,
                         const task_t *task, const task_state_t *report)
{
    return is_present (command, task, report) && report->phase >= (int)task->phase &&
           (state->job.phase == JOB_STOPPING || task_is_restarting (&state->job, task) ||
            job_may_start (&state->job, state->tasks, state->task_count));
}

/*  Returns true if this end of a rank is due to the preemption or the upgrade of its job. A rank may exit with 0
    before its own signal arrives, because the other ranks have stopped. */
static bool is_preempted_run (const job_state_t *state, const task_t *task,
                              const task_state_t *report)
{
    return (job_is_preempted (&state->job) || upgrade_stops (task)) &&
           (report->phase != TASK_SUCCEEDED ||
            (state->task_count > 1 && !PLANTED (SUCCEED_ON_SIGNAL)));
}

static void note_progress (const update_tasks_t *command, task_t *task, const task_state_t *report)
{
    if (!report->idle_ms)
        task->idle_since_ms = 0;
    else if (!task->idle_since_ms)
        task->idle_since_ms = (int64_t)((uint64_t)command->time_ms - report->idle_ms);
    task->blocked = report->blocked;
    task->standstill = report->standstill;
}

/*  Applies a worker's report about a task. Returns true if it changes the job. */
static bool take_task (application_t *self, const update_tasks_t *command, job_state_t *state,
                       const task_state_t *report)
{
    int64_t clock_ms = application_clock (self, command->clock_ms);
    task_t *task = &state->tasks[report->rank];
    bool stopping = state->job.phase == JOB_STOPPING;
    if (is_present (command, task, report)) {
        note_memory (self, state, task, report);
        note_unused_gpus (self, task, report);
    }
    const bool fixes_image = is_present (command, task, report) &&
                             job_image_takes_digest (&state->job, report->image_digest);
    if (fixes_image)
        state->job.image_digest = report->image_digest;
    if (!is_expected (command, state, task, report))
        return fixes_image;
    bool was_preparing = task->preparing || task->prepared;
    task->reason = report->reason;
    if (report->phase == TASK_FAILED && hang_ends_run (task))
        task->reason = arena_printf (&self->arena, "killed because it hung: %s", task->hang.place);
    task->preparing = report->phase == TASK_ASSIGNED && report->preparing;
    task->prepared = report->phase == TASK_ASSIGNED && report->prepared;
    if (report->phase == TASK_ASSIGNED) {
        application_put_task (self, task);
        return task->preparing || task->prepared || was_preparing || fixes_image;
    }
    trained_take (&state->job.trained, &report->trained, clock_ms);
    task->exit_code = report->exit_code;
    task->outputs_lost = report->outputs_lost;
    if (report->phase != TASK_RUNNING) {
        task->bytes_pushed += report->bytes_pushed;
        task->bytes_pulled += report->bytes_pulled;
    }
    if (report->phase == TASK_RUNNING) {
        bool joins = task->phase != TASK_RUNNING && job_is_elastic (&state->job);
        task->phase = TASK_RUNNING;
        if (joins)
            application_note_member (self, state, task, "joined", "");
        task->key = report->key;
        task->finishing = report->finishing;
        task->running_clock_ms = task->running_clock_ms ? task->running_clock_ms : clock_ms;
        note_progress (command, task, report);
        state->job.model = model_size_combine (&state->job.model, &report->model);
        if (!application_has_version (self, CLUSTER_VERSION_0_7)) {
            if (report->release && report->release < state->job.oldest_release)
                state->job.oldest_release = report->release;
        } else
            application_upgrade (self, state, task, report->release);
        if (task_has_run_long (task, clock_ms))
            application_judge_suspect (self, state, task);
    } else if (stopping)
        application_end_run (self, state, task, TASK_STOPPED,
                             report->exit_code == 128 + SIGKILL ? task->reason : "stopped");
    else if (is_preempted_run (state, task, report))
        application_leave (self, state, task);
    else if (report->phase == TASK_FAILED && report->not_started)
        fail_start (self, state, task, clock_ms, report);
    else if (task->leaving &&
             (report->phase != TASK_SUCCEEDED || task_is_restarting (&state->job, task))) {
        application_leave (self, state, task);
    } else if (task_is_restarting (&state->job, task) && !is_refusal (self, &state->job, report))
        application_rejoin (self, state, task);
    else if (report->phase == TASK_SUCCEEDED) {
        application_end_run (self, state, task, TASK_SUCCEEDED, "succeeded");
        application_judge_suspect (self, state, task);
    } else if (report->phase == TASK_FAILED)
        fail_task (self, state, task, clock_ms, report);
    else {
        /*  The worker stopped the rank, but not because of the job: another worker gets it. */
        application_restart_together (self, state, 0);
        application_end_run (self, state, task, TASK_WAITING, "stopped by its worker");
        state->job.epoch++;
        application_explain (self, &state->job, "TaskStopped",
                             arena_printf (&self->arena,
                                           "rank %" PRIu64 " was stopped by its "
                                           "worker",
                                           task->rank));
    }
    application_put_task (self, task);
    return true;
}

static bool take_shard (application_t *self, const update_tasks_t *command, job_state_t *state,
                        const shard_state_t *report)
{
    shard_t *shard = &state->shards[report->index];
    if (memcmp (&shard->worker, &command->worker, sizeof (shard->worker)) ||
        shard->generation != report->generation || shard->phase == SHARD_WAITING ||
        report->ready == (shard->phase == SHARD_READY))
        return false;
    if (report->ready) {
        shard->phase = SHARD_READY;
        application_put_shard (self, shard);
        return true;
    }
    /*  The aggregator has stopped and lost its data: it needs a new placement, if possible on
        another worker. */
    shard->last_worker = (record_key_t){{0}};
    application_free_shard (self, shard);
    state->job.epoch++;
    if (state->job.phase != JOB_STOPPING && job_count_waiting (state))
        application_explain (self, &state->job, "AggregatorFailed", "an aggregator has failed");
    return true;
}

/*  Loads the job if another one is loaded, and updates the other one's phase first. Returns false
    if the job does not exist or has ended. */
static bool turn_to (application_t *self, const update_tasks_t *command, job_state_t *state,
                     bool *changed, const char *job_id)
{
    if (!state->job.id || strcmp (state->job.id, job_id)) {
        if (*changed)
            application_update_phase (self, state, command->time_ms);
        *changed = false;
        if (!application_load (self, job_id, state))
            state->job.id = NULL;
    }
    return state->job.id && !job_phase_ended ((job_phase_t)state->job.phase);
}

int apply_update_tasks (application_t *self, const void *body)
{
    const update_tasks_t *command = body;
    job_state_t state = {.tasks = NULL};
    bool changed = false;
    for (size_t i = 0; i < command->tasks.count; i++) {
        const task_state_t *report = &command->tasks.items[i];
        if (turn_to (self, command, &state, &changed, report->job_id) &&
            report->rank < state.task_count)
            changed |= take_task (self, command, &state, report);
    }
    for (size_t i = 0; i < command->shards.count; i++) {
        const shard_state_t *report = &command->shards.items[i];
        if (turn_to (self, command, &state, &changed, report->job_id) &&
            report->index < state.shard_count)
            changed |= take_shard (self, command, &state, report);
    }
    if (changed)
        application_update_phase (self, &state, command->time_ms);
    return 0;
}

/*  ---- files of runs ---------------------------------------------------------------- */

/*  Records the newest checkpoint of a rank. Only the worker that runs the rank now may change it: a
    lost worker may still run an older attempt. */
static int set_checkpoint (application_t *self, task_t *task, const run_files_t *files)
{
    if (task->attempt != files->attempt || !task_is_placed (task) ||
        (self->worker && !record_key_equal (&task->worker, self->worker)))
        return nexus_error_set (self->error, NEXUS_DENIED,
                                "this worker does not run attempt %" PRIu64 " of rank %" PRIu64
                                " of job %.63s",
                                files->attempt, files->rank, files->job_id);
    resize_note_copy (self, task, files);
    task->checkpoint = (checkpoint_copy_t){.bundle = files->bundle,
                                           .bytes = files->bytes,
                                           .saved_ms = files->saved_ms,
                                           .left_out = files->left_out};
    application_put_task (self, task);
    models_note_copy (self, files);
    return 0;
}

int apply_set_run_files (application_t *self, const void *body)
{
    const run_files_t *files = &((const set_run_files_t *)body)->run;
    task_t task;
    if (!application_get (self, LEDGER_TASKS, ledger_key_number (files->job_id, files->rank),
                          &task))
        return nexus_error_set (self->error, NEXUS_NOT_FOUND, "job %.63s has no rank %" PRIu64,
                                files->job_id, files->rank);
    if (files->checkpoint)
        return set_checkpoint (self, &task, files);
    /*  A worker that was lost can send outputs after the job has ended. */
    job_t job;
    if (application_get (self, LEDGER_JOBS, ledger_key_text (files->job_id), &job) && job.purged_ms)
        return nexus_error_set (self->error, NEXUS_DENIED, "job %s is purged", job.id);
    for (size_t i = 0; i < task.runs.count; i++) {
        task_run_t *run = &task.runs.items[i];
        if (run->attempt != files->attempt ||
            (self->worker && !record_key_equal (&run->worker, self->worker)))
            continue;
        run->outputs = files->bundle;
        run->kept = files->kept;
        application_put_task (self, &task);
        return 0;
    }
    return nexus_error_set (self->error, NEXUS_DENIED,
                            "this worker has not run attempt %" PRIu64 " of rank %" PRIu64
                            " of job %.63s",
                            files->attempt, files->rank, files->job_id);
}

/*  ---- metrics ---------------------------------------------------------------------- */

static void drop_first (application_t *self, ledger_key_t key)
{
    slice_t prefix = {key.bytes, key.size - 8}; /* without the step */
    application_erase_first (self, LEDGER_METRICS, prefix);
}

static void add_point (application_t *self, const char *job_id, const metric_point_t *point)
{
    ledger_key_t key = ledger_key_metric (job_id, point->name, point->step);
    ledger_key_t series_key = ledger_key_metric_counter (LEDGER_METRIC_SERIES, job_id, "");
    ledger_key_t points_key = ledger_key_metric_counter (LEDGER_METRIC_POINTS, job_id, point->name);
    if (!application_has (self, LEDGER_METRICS, key)) {
        uint64_t points = application_number (self, points_key);
        uint64_t series = application_number (self, series_key);
        if (!points && series == METRIC_SERIES_MAX)
            return;
        if (!points)
            application_put_number (self, series_key, series + 1);
        if (points == METRIC_POINTS_MAX)
            drop_first (self, key);
        else
            application_put_number (self, points_key, points + 1);
    }
    application_put (self, LEDGER_METRICS, key, &metric_point_record, point);
}

/*  Returns true if the reporting worker runs this rank, or ran it recently: a task keeps its last
    runs. */
static bool ran (application_t *self, const metric_report_t *report)
{
    task_t task;
    if (!application_get (self, LEDGER_TASKS, ledger_key_number (report->job_id, report->rank),
                          &task))
        return false;
    for (size_t i = task.runs.count; i > 0; i--)
        if (!memcmp (&task.runs.items[i - 1].worker, self->worker, sizeof (*self->worker)))
            return true;
    return false;
}

int apply_add_metrics (application_t *self, const void *body)
{
    const add_metrics_t *command = body;
    const metric_report_t *last = NULL; /* points of one rank are next to each other */
    bool taken = false;
    for (size_t i = 0; i < command->points.count; i++) {
        const metric_report_t *report = &command->points.items[i];
        if (!last || last->rank != report->rank || strcmp (last->job_id, report->job_id))
            taken = self->worker
                        ? ran (self, report)
                        : application_has (self, LEDGER_JOBS, ledger_key_text (report->job_id));
        last = report;
        if (taken && metric_name_valid (report->point.name))
            add_point (self, report->job_id, &report->point);
    }
    return 0;
}

int apply_advance_clock (application_t *self, const void *body)
{
    application_clock (self, ((const advance_clock_t *)body)->clock_ms);
    return 0;
}
