/*  state - the data of a run, and what is reported of it */
#include "actors/executor/run/state.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

bool run_is_live (const run_t *self)
{
    return self->stage != RUN_NEW && self->stage != RUN_ENDED;
}

/*  Masters that were restored from a backup may order a lower attempt, and ignore reports about any other. */
bool run_is_behind (const run_t *self, const task_order_t *order)
{
    return order && (self->stage == RUN_NEW || order->attempt != self->state.attempt);
}

bool run_is_unwanted (const run_t *self, const task_order_t *order, worker_ending_t ending)
{
    return run_is_live (self) && (ending || !order || order->stop || run_is_behind (self, order));
}

/*  The number of reports grows only with the logarithm of the peak. */
bool run_has_peak_grown (const run_t *self)
{
    return self->memory_peak > self->state.memory_peak + self->state.memory_peak / 8;
}

void run_reset (run_t *self, const task_state_t *state, const bundle_pack_t *outputs,
                const bundle_pack_t *copies, const record_ints_t *gpus)
{
    self->state = *state;
    self->state.job_id = self->job_id;
    self->state.image_digest = self->image_digest;
    self->state.gpu_fault = self->gpu_fault;
    *self->image_digest = *self->gpu_fault = *self->left_out = 0;
    run_explain (self, "");
    self->memory_peak = 0;
    memset (&self->copy, 0, sizeof (self->copy));

    arena_reset (&self->arena);
    if (record_clone (&bundle_pack_record, outputs, &self->arena, &self->outputs))
        self->outputs = (bundle_pack_t){.paths.count = 0};
    if (record_clone (&bundle_pack_record, copies, &self->arena, &self->copies))
        self->copies = (bundle_pack_t){.paths.count = 0};
    self->gpus.items = arena_alloc (&self->arena, (gpus->count + 1) * sizeof (int64_t));
    self->gpus.count = self->gpus.items ? gpus->count : 0;
    if (self->gpus.count)
        memcpy (self->gpus.items, gpus->items, gpus->count * sizeof (int64_t));
}

void run_enter (run_t *self, run_stage_t stage)
{
    const task_phase_t phase = stage < RUN_RUNNING ? TASK_ASSIGNED
                               : stage < RUN_ENDED ? TASK_RUNNING
                                                   : self->outcome;
    self->stage = stage;
    self->has_news |= stage >= RUN_RUNNING;
    self->state.phase = (int)phase;
    self->state.reason = self->reason;
    self->state.preparing &= phase == TASK_ASSIGNED;
    self->state.finishing =
        (stage == RUN_COPYING || stage == RUN_STORING) && self->outcome == TASK_SUCCEEDED;
}

void run_explain (run_t *self, const char *reason)
{
    snprintf (self->reason, sizeof (self->reason), "%s", reason);
    self->state.reason = self->reason;
    self->has_news = true;
}

run_action_t *run_act (run_t *self, run_action_kind_t kind, const char *text)
{
    assert (self->action_count < RUN_ACTIONS_MAX);
    self->actions[self->action_count] = (run_action_t){.kind = kind, .text = text};
    return &self->actions[self->action_count++];
}

void run_end (run_t *self, task_phase_t outcome)
{
    self->outcome = outcome;
    self->state.pid = 0;
    self->state.key = (record_key_t){{0}};
    run_enter (self, RUN_ENDED);
    run_log (self, INFO, "task has ended", LOG_UINT ("attempt", self->state.attempt),
             LOG_TEXT ("how", self->reason));
}

const char *run_failure_text (const run_event_t *reply, const char *otherwise)
{
    const failure_t *failure = message_body (reply, failure);
    return failure && failure->text ? failure->text : otherwise;
}
