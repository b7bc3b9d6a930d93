/*  run - the step of a run, and its invariants */
#include "actors/executor/run/run.h"

#include "actors/executor/run/adopt.h"
#include "actors/executor/run/files.h"
#include "actors/executor/run/processes.h"
#include "actors/executor/run/start.h"
#include "actors/protocol/messages/kept.h"
#include "runtime/planted.h"

#include <assert.h>
#include <stdio.h>

/*  The stages that begin with a request. */
static void (*const take_reply[RUN_ENDED + 1]) (run_t *, const run_event_t *) = {
    [RUN_FETCHING] = run_take_files,   [RUN_PREPARING] = run_take_started,
    [RUN_STARTING] = run_take_started, [RUN_COPYING] = run_take_last_copied,
    [RUN_STORING] = run_take_stored,
};

void run_init (run_t *self, const char *job_id, uint64_t rank)
{
    *self = (run_t){.state.rank = rank};
    snprintf (self->job_id, sizeof (self->job_id), "%s", job_id);
}

void run_free (run_t *self)
{
    arena_reset (&self->arena);
}

bool run_awaits_reply (const run_t *self)
{
    return take_reply[self->stage] && !self->processes.id;
}

bool run_stops_at_once (const run_t *self)
{
    return self->stage == RUN_FETCHING || self->stage == RUN_READY;
}

int64_t run_due_ns (const run_t *self)
{
    if (!self->processes.id || self->processes.stop == STOP_STUCK)
        return INT64_MAX;
    if (self->processes.stop)
        return self->processes.due_ns;
    return self->stage == RUN_PREPARING && self->setup_due_ns ? self->setup_due_ns
                                                              : run_copy_due_ns (self);
}

bool run_delays_end (const run_t *self, worker_ending_t ending)
{
    if (self->stage == RUN_COPYING || self->stage == RUN_STORING)
        return ending != WORKER_ENDS_NOW && !self->is_given_up;
    return run_is_live (self) && self->processes.stop != STOP_STUCK &&
           !(PLANTED (GRACE_GIVEN_UP) && self->is_given_up);
}

static void pursue (run_t *self)
{
    const bool is_unwanted = run_is_unwanted (self, self->facts.order, self->facts.ending);
    if (self->processes.id) { /* a process that starts is stopped when its number is known */
        if (!self->processes.stop &&
            (is_unwanted || self->processes.has_first_ended || run_review_setup_limit (self)))
            run_stop (self);
        run_pursue_processes (self);
        run_copy_if_due (self);
    } else if (is_unwanted && run_stops_at_once (self))
        run_stop_unstarted (self);
    else if (self->stage == RUN_READY)
        run_start_unless_held (self);
    if (!run_is_live (self) && !self->facts.ending && run_is_behind (self, self->facts.order))
        run_begin (self);
}

static void take_ended (run_t *self, const process_ended_t *ended)
{
    char how[RUN_REASON_SIZE];
    run_take_ended (self, ended, how);
    if (self->stage == RUN_PREPARING)
        run_end_setup (self, ended, how);
    else {
        run_explain (self, how);
        run_finish (self);
    }
}

static void take_message (run_t *self, const run_event_t *event)
{
    const preparation_phase_t *phase = message_body (event, preparation_phase);
    const pack_progress_t *progress = message_body (event, pack_progress);
    if (phase && self->stage == RUN_PREPARING)
        run_explain (self, phase->text);
    else if (phase) {
        snprintf (self->gpu_fault, sizeof (self->gpu_fault), "%s", phase->text);
        self->has_news = true;
    } else if (progress)
        run_take_progress (self, progress->text);
    else if (event->kind == &copy_awaited_record)
        self->copy.is_awaited = self->stage == RUN_RUNNING;
    else if (event->kind == &memory_peak_record)
        run_take_peak (self, event->body);
    else if (event->kind == &memory_excess_record)
        run_take_excess (self, event->body);
    else if (event->kind == &main_process_ended_record)
        run_take_first_ended (self);
    else if (event->kind == &process_ended_record)
        take_ended (self, event->body);
    else if (event->kind == &adopted_run_record)
        run_adopt (self, event->body);
}

static void check_invariants (const run_t *self)
{
    const run_stage_t stage = self->stage;
    const run_processes_t *processes = &self->processes;
    assert (stage == RUN_PREPARING || (stage == RUN_RUNNING) == (processes->id != 0));
    assert (processes->id || (!processes->stop && !processes->has_first_ended));
    assert (processes->stop || !processes->is_interrupted);
    assert (stage == RUN_READY || !self->prepared);
    assert (stage == RUN_RUNNING || !self->copy.is_open);
    assert (stage < RUN_RUNNING || !self->state.preparing);
    assert (stage != RUN_STORING || self->outputs.paths.count || self->outputs.written);
}

void run_step (run_t *self, const run_facts_t *facts, const run_event_t *event)
{
    self->facts = *facts;
    self->action_count = 0;
    self->has_news = false;
    switch (event->type) {
    case RUN_PURSUE:
        pursue (self);
        assert (run_due_ns (self) > facts->now_ns);
        break;
    case RUN_REPORT_PEAK:
        if (run_has_peak_grown (self))
            run_report_peak (self);
        break;
    case RUN_MESSAGE:
        take_message (self, event);
        break;
    case RUN_REPLY:
        assert (run_awaits_reply (self));
        take_reply[self->stage](self, event);
        break;
    case RUN_COPIED:
        assert (self->copy.is_open);
        run_take_copied (self, event);
        break;
    }
    check_invariants (self);
}
