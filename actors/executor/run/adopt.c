/*  adopt - carries a run through a restart of its worker */
#include "actors/executor/run/adopt.h"

#include "actors/executor/run/files.h"
#include "runtime/planted.h"

#include <stdio.h>

adopted_run_t run_leave (const run_t *self)
{
    adopted_run_t item = {
        .state = self->state,
        .need = self->need,
        .gpus = self->gpus,
        .signal = self->signal,
        .grace_ms = self->grace_ms,
        .outputs = self->outputs,
        .copies = self->copies,
        .left_out = adopted_text (self->left_out),
        .memory_peak = self->memory_peak,
        .setup_due_ns = self->setup_due_ns,
        .ending = (int)self->outcome,
        .sets_up = self->stage == RUN_PREPARING,
        .ready = self->stage == RUN_READY,
        .copies_last = self->stage == RUN_COPYING && !PLANTED (LAST_COPY_FORGOTTEN),
        .stores = self->stage == RUN_STORING,
        .is_set_up = self->prepared != PREPARED_NOTHING,
        .has_pulled = self->prepared == PREPARED_IMAGE && !PLANTED (PULLED_IS_PREPARED),
        .id = self->processes.id,
        .left = self->processes.has_first_ended,
        .stopped = self->processes.is_interrupted && !PLANTED (STOP_FORGOTTEN),
        .stopping = self->processes.stop >= STOP_GRACE,
        .killed = self->processes.stop >= STOP_KILLED,
        .kill_ns = PLANTED (GRACE_FORGOTTEN) ? 0 : self->processes.due_ns};
    item.state.reason = adopted_text (self->reason);
    item.state.gpu_fault = adopted_text (self->gpu_fault);
    return item;
}

void run_adopt (run_t *self, const adopted_run_t *former)
{
    run_reset (self, &former->state, &former->outputs, &former->copies, &former->gpus);
    run_explain (self, former->state.reason);
    snprintf (self->signal, sizeof (self->signal), "%s", former->signal);
    snprintf (self->left_out, sizeof (self->left_out), "%s", former->left_out);
    snprintf (self->image_digest, sizeof (self->image_digest), "%s", former->state.image_digest);
    snprintf (self->gpu_fault, sizeof (self->gpu_fault), "%s", former->state.gpu_fault);
    self->need = former->need;
    self->grace_ms = former->grace_ms;
    self->memory_peak = former->memory_peak;
    self->setup_due_ns = former->setup_due_ns;
    self->outcome = (task_phase_t)former->ending;

    if (former->id) {
        self->processes = (run_processes_t){.id = former->id,
                                            .stop = former->killed     ? STOP_KILLED
                                                    : former->stopping ? STOP_GRACE
                                                                       : STOP_NONE,
                                            .due_ns = former->kill_ns,
                                            .has_first_ended = former->left,
                                            .is_interrupted = former->stopping && former->stopped};
        run_enter (self, former->sets_up ? RUN_PREPARING : RUN_RUNNING);
        run_plan_first_copy (self);
    } else if (former->ready) {
        self->prepared = former->has_pulled  ? PREPARED_IMAGE
                         : former->is_set_up ? PREPARED_ALL
                                             : PREPARED_NOTHING;
        run_enter (self, RUN_READY);
    } else if (former->copies_last)
        run_copy_last (self);
    else if (former->stores)
        run_store_outputs (self);
    else {
        self->outcome = (task_phase_t)former->state.phase;
        run_enter (self, RUN_ENDED);
    }
}
