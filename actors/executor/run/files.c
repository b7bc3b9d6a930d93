/*  files - copies the checkpoints of a run to the masters, and stores its outputs */
#include "actors/executor/run/files.h"

#include "actors/executor/shorten.h"
#include "actors/protocol/messages/kept.h"
#include "actors/protocol/rules/gang.h"
#include "runtime/planted.h"

#include <stdio.h>
#include <string.h>

enum {
    LAST_COPY_TIMEOUT_MS = 600000, /* other ranks wait for it */
    FAILED_TIMEOUT_MS = 10000,     /* the rank could start again meanwhile */
    ENDING_TIMEOUT_MS = 30000,     /* the worker waits, and the masters may be gone */
    COPY_PERIOD_MS = 3000,         /* between two looks for a new checkpoint */
    ANNOUNCE_MS = 300,             /* before the first one: see bundle_pack.announce */
    REASON_START = 91              /* what is kept of a reason when a remark follows it */
};

/*  ---- while the program runs ------------------------------------------------------------ */

void run_plan_first_copy (run_t *self)
{
    self->copy.at_ns = self->facts.now_ns + MS_TO_NS (ANNOUNCE_MS);
}

int64_t run_copy_due_ns (const run_t *self)
{
    if (self->stage != RUN_RUNNING || self->processes.stop || self->copy.is_open ||
        !self->copies.paths.count)
        return INT64_MAX;
    return self->copy.is_awaited ? self->facts.now_ns : self->copy.at_ns;
}

void run_copy_if_due (run_t *self)
{
    if (self->facts.now_ns < run_copy_due_ns (self))
        return;
    self->copy.at_ns = self->facts.now_ns;
    self->copy.is_open = true;
    self->copy.is_awaited = false;
    run_act (self, RUN_COPY, NULL);
}

/*  A pause that is as long as the copy leaves half of the bandwidth to the other ranks of this worker. */
void run_take_copied (run_t *self, const run_event_t *reply)
{
    const failure_t *failure = message_body (reply, failure);
    const bool has_failed = failure && failure->code != NEXUS_UNAVAILABLE;
    const int64_t took_ns = self->facts.now_ns - self->copy.at_ns,
                  period_ns = MS_TO_NS (COPY_PERIOD_MS);
    char reason[RUN_REASON_SIZE];
    if (!failure && !PLANTED (STAYS_GIVEN_UP)) {
        self->unheard_ns = 0;
        self->is_given_up = false;
    }
    self->copy.is_open = false;
    self->copy.at_ns = self->facts.now_ns + (took_ns > period_ns ? took_ns : period_ns);
    self->has_news |= self->state.reason != self->reason;
    self->state.reason = self->reason;
    if (has_failed)
        snprintf (reason, sizeof (reason), "its newest checkpoint is not copied: %s",
                  run_failure_text (reply, "the masters do not answer"));
    else
        snprintf (reason, sizeof (reason), "%s", self->left_out);
    if (!strcmp (reason, self->reason) || self->processes.has_first_ended)
        return;
    run_explain (self, reason);
    if (has_failed)
        run_log (self, WARNING, "a checkpoint is not copied to the masters",
                 LOG_TEXT ("reason", self->reason));
}

void run_take_progress (run_t *self, const char *text)
{
    self->has_news |= strcmp (self->state.reason, text) != 0;
    snprintf (self->progress, sizeof (self->progress), "%s", text);
    self->state.reason = self->progress;
    /*  The masters may be gone for good. The outputs are sent after the next start. */
    if (!self->facts.ending || strncmp (text, PACK_WAITS, strlen (PACK_WAITS)) != 0)
        self->unheard_ns = 0;
    else if (!self->unheard_ns)
        self->unheard_ns = self->facts.now_ns;
    self->is_given_up =
        self->unheard_ns && self->facts.now_ns - self->unheard_ns >= MS_TO_NS (ENDING_TIMEOUT_MS);
}

/*  ---- after its end --------------------------------------------------------------------- */

/*  Returns true if the rank is unlikely to start again. Only the masters know for sure. */
static bool is_final (const run_t *self)
{
    const task_order_t *order = self->facts.order;
    if (!order || !order->keeps_last || order->attempt != self->state.attempt)
        return false;
    if (self->outcome == TASK_SUCCEEDED) /* the training has had its checkpoints, if there is one */
        return order->job_ends || (order->spec.aggregation.shards && !order->stop);
    return order->job_ends ||
           (self->outcome == TASK_FAILED && (order->last_attempt || self->state.unrunnable ||
                                             self->state.exit_code == GANG_EXIT_REFUSED));
}

/*  Returns true if a training stops for a while. Its job may end before the rank runs again. */
static bool is_interrupted (const run_t *self)
{
    const task_order_t *order = self->facts.order;
    return order && order->keeps_last && order->attempt == self->state.attempt &&
           order->spec.aggregation.shards && !self->facts.ending &&
           (order->is_preempted || self->outcome == TASK_FAILED);
}

/*  Copies what a rank has left, if it or a later job may start with that. */
void run_finish (run_t *self)
{
    const task_order_t *order = self->facts.order;
    const bool succeeded = self->outcome == TASK_SUCCEEDED;
    const bool restarts =
        !succeeded && order && (order->restarts || (self->facts.ending && !order->stop));
    const bool interrupted = is_interrupted (self);
    const bool final = is_final (self) || (interrupted && order->is_preempted);
    self->copy.is_open = false;
    if (!self->copies.paths.count || self->facts.ending == WORKER_ENDS_NOW ||
        (!restarts && !final && !interrupted)) {
        run_store_outputs (self);
        return;
    }
    self->copies.ended = true;
    self->copies.final = final;
    self->copies.has_failed = interrupted && !final;
    self->copies.only_model = succeeded ? !order->job_ends && !interrupted : !restarts && !final;
    run_copy_last (self);
}

/*  Returns 0 if nothing waits for the copy. */
static int64_t choose_timeout_ms (const run_t *self)
{
    if (self->facts.ending)
        return ENDING_TIMEOUT_MS;
    if (self->copies.final)
        return self->facts.order && self->facts.order->is_preempted ? LAST_COPY_TIMEOUT_MS : 0;
    return self->copies.only_model ? FAILED_TIMEOUT_MS : LAST_COPY_TIMEOUT_MS;
}

void run_copy_last (run_t *self)
{
    run_enter (self, RUN_COPYING);
    run_act (self, RUN_COPY_LAST, NULL)->timeout_ms = choose_timeout_ms (self);
}

void run_take_last_copied (run_t *self, const run_event_t *reply)
{
    const failure_t *failure = message_body (reply, failure);
    char start[REASON_START], whole[2 * RUN_REASON_SIZE];
    /*  After the first refusal, a smaller copy follows. */
    if (self->copies.final && !self->copy.was_refused && !self->facts.ending && failure &&
        (failure->code == NEXUS_EXHAUSTED || failure->code == NEXUS_INVALID)) {
        self->copy.was_refused = true;
        run_copy_last (self);
        return;
    }
    if (failure) {
        snprintf (whole, sizeof (whole), "%s; its newest checkpoint is not copied: %s",
                  shorten_text (self->reason, start, sizeof (start)), run_failure_text (reply, ""));
        shorten_text (whole, self->reason, sizeof (self->reason));
    }
    run_store_outputs (self);
}

void run_store_outputs (run_t *self)
{
    /*  A worker that ends at once reports no success without the outputs. It sends them after its next start. */
    const bool is_cut_short =
        self->facts.ending == WORKER_ENDS_NOW &&
        (self->outcome != TASK_SUCCEEDED || PLANTED (SUCCESS_WITHOUT_OUTPUTS));
    /*  Default outputs must not delay a restart or a move. */
    const bool is_due = self->outputs.written ? self->outcome == TASK_SUCCEEDED || is_final (self)
                                              : self->outputs.paths.count > 0;
    if (!is_due || is_cut_short) {
        run_end (self, self->outcome);
        return;
    }
    run_enter (self, RUN_STORING);
    run_act (self, RUN_STORE, NULL);
}

void run_take_stored (run_t *self, const run_event_t *reply)
{
    const bundle_packed_t *stored = message_body (reply, bundle_packed);
    const failure_t *failure = message_body (reply, failure);
    char start[REASON_START], whole[2 * RUN_REASON_SIZE];
    if (self->outputs.resumes && failure && failure->code == NEXUS_CORRUPT) {
        run_explain (self, failure->text);
        run_end (self, TASK_STOPPED); /* so it runs again */
        return;
    }
    self->state.outputs_lost = !stored || stored->kept.files;
    shorten_text (self->reason, start, sizeof (start));
    if (!stored)
        snprintf (whole, sizeof (whole), "%s; its outputs are lost: %s", start,
                  run_failure_text (reply, "the worker could not store them"));
    else if (stored->kept.files)
        snprintf (whole, sizeof (whole), "%s; %s stay%s on its worker: %s", start,
                  stored->kept.names, stored->kept.files == 1 ? "s" : "", stored->kept.why);
    else if (stored->left_out && *stored->left_out)
        snprintf (whole, sizeof (whole), "%s; outputs: left out %s",
                  shorten_text (self->reason, start, REASON_START / 2), stored->left_out);
    else if (stored->unmatched.count && self->outcome != TASK_FAILED) /* a failure explains it */
        snprintf (whole, sizeof (whole), "%s; outputs: no file matches \"%s\"", start,
                  stored->unmatched.items[0]);
    else
        snprintf (whole, sizeof (whole), "%s", self->reason);
    shorten_text (whole, self->reason, sizeof (self->reason));
    run_end (self, self->outcome);
}
