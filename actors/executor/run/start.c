/*  start - brings a run from its order to the start of its program */
#include "actors/executor/run/start.h"

#include "actors/executor/run/files.h"
#include "actors/executor/setup/preparer.h"
#include "actors/protocol/rules/preparation.h"
#include "runtime/planted.h"
#include "runtime/record/units.h"
#include "storage/little_endian.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SILENT_MINUTES = 60 };

#define NOT_STARTED "the worker could not start it"

void run_stop_unstarted (run_t *self)
{
    if (self->prepared && !PLANTED (PREPARATION_STAYS))
        run_act (self, RUN_DROP, NULL);
    self->prepared = PREPARED_NOTHING;
    self->outcome = TASK_STOPPED;
    run_enter (self, RUN_ENDED);
    run_explain (self, "stopped before it was started");
}

static void fail_start (run_t *self, const char *reason)
{
    self->state.exit_code = 127;
    self->state.not_started = true;
    self->outcome = TASK_FAILED;
    run_enter (self, RUN_ENDED);
    run_explain (self, reason);
    run_log (self, WARNING, "a task could not start; another worker tries, if there is one",
             LOG_TEXT ("reason", self->reason));
}

/*  ---- processes ------------------------------------------------------------------------- */

static void start_process (run_t *self, run_stage_t stage)
{
    self->prepared = PREPARED_NOTHING;
    run_enter (self, stage);
    run_act (self, RUN_START, NULL);
}

/*  "process" knows whether that is the puller or the preparer. */
static void start_preparer (run_t *self)
{
    self->state.preparing = true;
    run_explain (self, "looks for its environment");
    start_process (self, RUN_PREPARING);
}

void run_start_unless_held (run_t *self)
{
    const task_order_t *order = self->facts.order;
    if (self->prepared == PREPARED_IMAGE) {
        if (!order->image_digest || !*order->image_digest)
            return;
        if (strcmp (order->image_digest, self->image_digest) != 0 ||
            preparer_is_needed (&order->spec)) {
            start_preparer (self);
            return;
        }
    }
    if (order->hold ? !self->state.prepared : self->state.preparing) {
        self->state.preparing = false;
        run_explain (self, order->hold ? "waits until the other ranks are prepared" : "");
    }
    self->state.prepared = true;
    if (!order->hold || PLANTED (HOLD_IGNORED))
        start_process (self, RUN_STARTING);
}

void run_take_started (run_t *self, const run_event_t *reply)
{
    const process_started_t *started = message_body (reply, process_started);
    if (!started) {
        fail_start (self, run_failure_text (reply, NOT_STARTED));
        return;
    }
    self->processes.id = started->id;
    if (self->stage == RUN_PREPARING)
        return;
    self->state.pid = started->pid;
    self->state.key = started->key;
    run_enter (self, RUN_RUNNING);
    run_explain (self, self->left_out);
    run_plan_first_copy (self);
}

/*  ---- the set-up ------------------------------------------------------------------------ */

static bool needs_setup (const job_spec_t *spec)
{
    return job_has_image (spec) || preparer_is_needed (spec);
}

static void set_up (run_t *self, bool script_has_block)
{
    const job_spec_t *spec = &self->facts.order->spec;
    if (script_has_block || needs_setup (spec)) {
        self->setup_due_ns =
            spec->setup_timeout_ms ? self->facts.now_ns + MS_TO_NS (spec->setup_timeout_ms) : 0;
        start_preparer (self);
    } else {
        run_enter (self, RUN_READY);
        run_start_unless_held (self);
    }
}

static bool is_overdue (const run_t *self)
{
    return self->stage == RUN_PREPARING && self->setup_due_ns &&
           self->facts.now_ns >= self->setup_due_ns &&
           !run_is_unwanted (self, self->facts.order, self->facts.ending);
}

/*  A job that has not chosen a limit keeps a set-up that has printed anything in the last hour. */
bool run_review_setup_limit (run_t *self)
{
    if (!is_overdue (self))
        return false;
    const char *silence = strstr (self->reason, SETUP_SILENCE);
    if (job_has_own_setup_timeout (&self->facts.order->spec) ||
        (silence && strtoul (silence + strlen (SETUP_SILENCE), NULL, 10) >= SILENT_MINUTES))
        return true;
    self->setup_due_ns = self->facts.now_ns + MS_TO_NS (60000);
    return false;
}

static void fail_setup (run_t *self, int64_t exit_code, const char *reason)
{
    self->state.exit_code = exit_code;
    self->state.setup_failed = true;
    run_explain (self, reason);
    run_end (self, TASK_FAILED);
}

void run_end_setup (run_t *self, const process_ended_t *ended, const char *how)
{
    char reason[RUN_REASON_SIZE + 30];
    const bool is_stopped = self->outcome == TASK_STOPPED;
    const bool has_pulled = ended->image_digest && *ended->image_digest;
    self->state.exit_code = 0;
    self->state.out_of_memory = false; /* that is about the program */
    if (ended->exit_code == 0)
        self->prepared = has_pulled ? PREPARED_IMAGE : PREPARED_ALL;
    if (has_pulled) {
        snprintf (self->image_digest, sizeof (self->image_digest), "%s", ended->image_digest);
        run_explain (self, "waits until the masters know the digest of its image");
    }
    if (is_stopped && !is_overdue (self))
        run_stop_unstarted (self);
    else if (self->prepared)
        run_enter (self, RUN_READY);
    else if (is_stopped) {
        snprintf (reason, sizeof (reason),
                  "its set-up has not ended within setup_timeout (%s): see in its log where it "
                  "hangs, or raise the limit",
                  figure_exact ("ms", self->facts.order->spec.setup_timeout_ms).text);
        fail_setup (self, ended->exit_code, reason);
    } else if (!ended->error || !*ended->error) {
        snprintf (reason, sizeof (reason), "its set-up has ended: %s", how);
        fail_start (self, reason);
    } else if (ended->exit_code == PREPARER_WORKER_LACKS)
        fail_start (self, ended->error);
    else
        fail_setup (self, ended->exit_code, ended->error);
}

/*  ---- the order and its files ----------------------------------------------------------- */

/*  Returns a value that changes with any checkpoint that the order names. */
static uint64_t sum_copies (const task_order_t *order)
{
    uint64_t sum = 0;
    for (size_t i = 0; i < order->copies.count; i++)
        sum += get_u64 (order->copies.items[i].bundle.bytes);
    return sum;
}

static void fetch (run_t *self)
{
    self->asked_copies = sum_copies (self->facts.order);
    run_enter (self, RUN_FETCHING);
    run_act (self, RUN_FETCH, NULL);
}

void run_take_files (run_t *self, const run_event_t *reply)
{
    const bundle_unpacked_t *unpacked = message_body (reply, bundle_unpacked);
    const failure_t *failure = message_body (reply, failure);
    if (unpacked && unpacked->left_out && *unpacked->left_out) {
        snprintf (self->left_out, sizeof (self->left_out), "started without %s",
                  unpacked->left_out);
        run_log (self, WARNING, "a task starts without a checkpoint",
                 LOG_TEXT ("which", unpacked->left_out));
    }
    if (unpacked)
        set_up (self, unpacked->script_has_block);
    else if (failure && failure->code == NEXUS_NOT_FOUND &&
             sum_copies (self->facts.order) != self->asked_copies)
        fetch (self); /* ranks that run have replaced their checkpoints meanwhile */
    else
        fail_start (self, run_failure_text (reply, NOT_STARTED));
}

static void follow (run_t *self, const task_order_t *order)
{
    bundle_pack_t outputs = {.paths = order->spec.outputs,
                             .job_id = order->job_id,
                             .rank = order->rank,
                             .attempt = order->attempt};
    bundle_pack_t copies = outputs;
    copies.paths = job_checkpoint_files (&order->spec);
    copies.checkpoints = order->spec.checkpoint.keep;
    copies.known = order->checkpoint.bundle;
    copies.no_snapshots = job_skips_snapshots (&order->spec);
    copies.announce = true;
    outputs.written =
        !outputs.paths.count && !order->rank && order->keeps_last && job_has_outputs (&order->spec);
    if (outputs.written)
        outputs.paths = copies.paths;
    run_reset (self, &(task_state_t){.rank = order->rank, .attempt = order->attempt}, &outputs,
               &copies, &order->place.gpus);
    self->need = order->spec.resources;
    self->grace_ms = (int64_t)order->spec.stop.grace_ms;
    snprintf (self->signal, sizeof (self->signal), "%s", order->spec.stop.signal);
}

static void get_files (run_t *self, const task_order_t *order)
{
    const bool has_files = !record_key_is_zero (&order->spec.bundle);
    const double mib = (double)order->checkpoint.bytes / (1 << 20);
    if (order->replaces && order->checkpoint.bytes)
        snprintf (self->reason, sizeof (self->reason),
                  "gets its checkpoint of %.1f %s from the masters, then it starts",
                  mib < 1024 ? mib : mib / 1024, mib < 1024 ? "MiB" : "GiB");
    else if (has_files || order->copies.count)
        run_explain (self, has_files ? "gets its files" : "gets its checkpoints");
    self->state.preparing = *self->reason || needs_setup (&order->spec);
    if (order->submitted_ms || has_files || !record_key_is_zero (&order->checkpoint.bundle))
        fetch (self);
    else
        set_up (self, false);
}

void run_begin (run_t *self)
{
    const task_order_t *order = self->facts.order;
    if (!order->stop && !order->finishing && !self->facts.has_room && !PLANTED (ROOM_IGNORED))
        return;
    follow (self, order);
    if (order->stop)
        run_stop_unstarted (self);
    else if (order->finishing) { /* its program has succeeded before the worker was started again */
        self->outputs.resumes = true;
        self->outcome = TASK_SUCCEEDED;
        run_explain (self, "exited with code 0");
        run_store_outputs (self);
    } else
        get_files (self, order);
}
