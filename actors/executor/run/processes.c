/*  processes - stops the processes of a run, follows their memory, and says how they have ended */
#include "actors/executor/run/processes.h"

#include "actors/executor/signal_name.h"
#include "actors/protocol/rules/task_memory.h"
#include "runtime/planted.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

enum { KILL_TIMEOUT_MS = 10000, PREPARER_GRACE_MS = 2000 /* it has nothing to save */ };

static void advance_stop (run_t *self, stop_stage_t stop, const char *signal, int64_t wait_ms)
{
    self->processes.stop = stop;
    self->processes.due_ns = self->facts.now_ns + MS_TO_NS (wait_ms);
    run_act (self, RUN_SIGNAL, signal);
}

static void kill_processes (run_t *self)
{
    if (self->processes.stop < STOP_KILLED)
        advance_stop (self, STOP_KILLED, "KILL", KILL_TIMEOUT_MS);
}

void run_stop (run_t *self)
{
    self->processes.is_interrupted = !self->processes.has_first_ended;
    if (self->facts.ending == WORKER_ENDS_NOW)
        kill_processes (self);
    else if (self->stage == RUN_PREPARING)
        advance_stop (self, STOP_GRACE, "TERM", PREPARER_GRACE_MS);
    else {
        if (self->facts.order && self->facts.order->job_ends)
            run_act (self, RUN_MARK, GROUP_JOB_ENDS);
        advance_stop (self, STOP_GRACE, self->signal, self->grace_ms);
    }
}

void run_pursue_processes (run_t *self)
{
    const task_order_t *order = self->facts.order;
    const stop_stage_t stop = self->processes.stop;
    const bool is_due = self->facts.now_ns >= self->processes.due_ns;
    if (order && order->model_wanted > self->copies.model_wanted && self->stage == RUN_RUNNING) {
        self->copies.model_wanted = order->model_wanted;
        self->copies.wanted_ms = self->facts.wall_ms;
        run_act (self, RUN_MARK, GROUP_MODEL_WANTED);
    }
    if (self->facts.ending == WORKER_ENDS_NOW || (stop ? is_due : order && order->hangs))
        kill_processes (self);
    if (stop == STOP_KILLED && is_due) {
        self->processes.stop = STOP_STUCK;
        run_log (self, ERROR,
                 "processes of a task do not end, although they were killed: the kernel waits "
                 "for a disk, a network file system or a driver. Their resources stay in use",
                 {0});
    }
}

/*  ---- memory ---------------------------------------------------------------------------- */

void run_report_peak (run_t *self)
{
    self->state.memory_peak = self->memory_peak;
    self->has_news = true;
}

/*  Tells the user, once, of a rank that could use a GPU and has none. A job that chooses the GPUs itself, or
    hides them, knows that. */
static void note_missed_gpus (run_t *self)
{
    const task_order_t *order = self->facts.order;
    if (self->state.missed_gpus || self->need.gpus || !order)
        return;
    for (size_t i = 0; i < order->spec.env.count; i++)
        if (!strcmp (order->spec.env.items[i].key, "CUDA_VISIBLE_DEVICES"))
            return;
    self->state.missed_gpus = self->has_news = true;
    run_act (self, RUN_NOTIFY, "this rank " TASK_MISSED_GPUS);
}

void run_take_peak (run_t *self, const memory_peak_t *peak)
{
    const uint64_t limit = self->need.memory;
    const bool crosses = limit && self->memory_peak <= limit && peak->bytes > limit;
    if (peak->wants_gpu)
        note_missed_gpus (self);
    if (peak->bytes > self->memory_peak) /* after a restart, the measurement begins at 0 */
        self->memory_peak = peak->bytes;
    if (!crosses && !peak->must_end)
        return;
    run_log (self, WARNING,
             peak->must_end ? "a task uses more memory than it asked for: it is killed"
                            : "a task uses more memory than it asked for. To kill such "
                              "tasks, set tasks.memory_limit: enforce",
             LOG_UINT ("bytes", peak->bytes), LOG_UINT ("limit", limit));
    self->state.out_of_memory |= peak->must_end && !self->processes.has_first_ended;
    run_report_peak (self);
    if (peak->must_end)
        kill_processes (self);
}

void run_take_excess (run_t *self, const memory_excess_t *excess)
{
    run_log (self, WARNING,
             excess->must_end ? "jobs use more memory than this worker offers: a task is killed"
                              : "jobs use more memory than this worker offers. To prevent "
                                "that, set tasks.memory_limit: total",
             LOG_UINT ("bytes", excess->total), LOG_UINT ("offer", excess->offer));
    if (!excess->must_end) {
        snprintf (self->notice, sizeof (self->notice), "this rank takes too much memory: %s",
                  task_memory_explain_excess (excess->bytes, excess->total, excess->offer).text);
        run_act (self, RUN_NOTIFY, self->notice);
        return;
    }
    self->processes.excess = *excess;
    self->state.out_of_memory |= !self->processes.has_first_ended;
    if (self->stage == RUN_RUNNING && excess->bytes > self->memory_peak)
        self->memory_peak = excess->bytes;
    kill_processes (self);
}

/*  ---- the end --------------------------------------------------------------------------- */

void run_take_first_ended (run_t *self)
{
    self->processes.has_first_ended = true;
    if (!self->processes.stop)
        run_log (self, INFO,
                 "a task's program has ended and left other processes running: they are stopped",
                 {0});
}

static void explain_memory (const run_t *self, char *text, size_t size)
{
    const memory_excess_t *excess = &self->processes.excess;
    if (excess->total || self->stage == RUN_PREPARING || !self->need.memory)
        snprintf (
            text, size, "out of memory: %s",
            task_memory_explain_excess (excess->bytes, excess->total, self->facts.offer).text);
    else
        snprintf (text, size, "%s",
                  task_memory_explain_kill (self->memory_peak, self->need.memory).text);
}

static void explain_exit (const run_t *self, const process_ended_t *ended, char *text, size_t size)
{
    const int64_t number = ended->exit_code - 128;
    const char *name = signal_name (number);
    const bool is_interrupted = self->processes.is_interrupted;
    if (ended->names_process) {
        const int used = snprintf (text, size, "process %" PRIu64 " ", ended->process);
        text += used;
        size -= (size_t)used;
    }
    if (number == SIGKILL && self->processes.stop < STOP_KILLED)
        snprintf (text, size,
                  "killed by signal 9 (SIGKILL): often the worker was out of memory (dmesg there "
                  "shows it)");
    else if (number == SIGKILL && is_interrupted && self->facts.ending != WORKER_ENDS_NOW)
        snprintf (text, size, "killed: still running after its grace period");
    else if (name && is_interrupted && !strcmp (name, self->signal))
        snprintf (text, size, "stopped by Nexus with SIG%s", name);
    else if (name)
        snprintf (text, size, "killed by signal %" PRId64 " (SIG%s)", number, name);
    else if (number > 0 && number < NSIG)
        snprintf (text, size, "killed by signal %" PRId64, number);
    else
        snprintf (text, size, "exited with code %" PRId64 "%s%s", ended->exit_code,
                  ended->error && *ended->error ? ": " : "", ended->error ? ended->error : "");
}

void run_take_ended (run_t *self, const process_ended_t *ended, char ret_how[RUN_REASON_SIZE])
{
    if (ended->out_of_memory && ended->exit_code) {
        self->state.out_of_memory = true;
        if (self->stage == RUN_RUNNING && self->memory_peak < self->need.memory)
            self->memory_peak = self->need.memory;
    }
    /*  A program that loses a child to SIGKILL may still exit with 0 before it is killed itself. */
    self->state.exit_code =
        self->state.out_of_memory && !PLANTED (KILLED_SUCCEEDS) ? 128 + SIGKILL : ended->exit_code;
    self->state.memory_peak = self->memory_peak;
    self->state.unrunnable = ended->unrunnable;
    if (self->state.out_of_memory)
        explain_memory (self, ret_how, RUN_REASON_SIZE);
    else
        explain_exit (self, ended, ret_how, RUN_REASON_SIZE);
    self->outcome = self->processes.is_interrupted ? TASK_STOPPED
                    : self->state.exit_code        ? TASK_FAILED
                                                   : TASK_SUCCEEDED;
    /*  See "lacks" in failures.h. */
    self->state.not_started = ended->lacks_gpus && self->outcome == TASK_FAILED && !self->state.out_of_memory;
    self->processes = (run_processes_t){0};
}
