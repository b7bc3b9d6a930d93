/*  gang_world - the scheduler and the ledger with models of workers, in virtual time

    A worker follows its assignment, and reports in each step. A proposal is applied one step after it
    was made, so the world may have changed since. The world plays the registry: it says when a worker
    is lost, unreachable or back.

    A job has work to do, in seconds of one rank. When that is done, its ranks succeed.
*/
#pragma once

#include "actors/protocol/messages/assignment_change.h"
#include "actors/protocol/tables/cluster_clock.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/messages/job_waits.h"
#include "actors/scheduler/scheduler.h"
#include "runtime/array.h"
#include "runtime/random.h"
#include "runtime/simulator/harness.h"
#include "tests/unit/ledger_fixture.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { WORLD_WORKERS_MAX = 8, WORLD_JOBS_MAX = 64, WORLD_STEP_MS = 500 };
#define NEVER (INT64_MAX / 2)

/*  A rank or an aggregator on a worker. */
typedef struct {
    size_t job;
    uint64_t number, attempt; /* rank and attempt, or index and generation */
    bool is_shard, is_ordered, is_held, is_stopping, not_started, hangs;
    task_phase_t phase; /* a shard is ready when it is running */
    int64_t due_ms;     /* of its start, then of its end */
    uint64_t release;   /* of a rank's library, from its start */
} process_t;

typedef struct {
    char name[8];
    const char *site;
    record_key_t key;
    double cpu;
    uint64_t memory, gpus, features, session, unsent_logs;
    bool is_silent;      /* it gets and sends nothing, but its processes continue */
    bool cannot_start;   /* ranks */
    bool breaks_ranks;   /* each fails at once */
    int exit_code;       /* of those */
    bool is_unrunnable;  /* their programs say so */
    bool lacks_gpus;     /* ... and that this machine is the cause */
    uint64_t idle_ms;    /* that its running ranks report ... */
    bool is_blocked;     /* ... and this */
    bool keeps_ranks;    /* of elastic jobs: only rank 0 ends when the work is done */
    unsigned cut_from;   /* bit n: it has no path to worker n ... */
    int64_t cut_ms;      /* ... since then */
    int64_t prepare_ms;  /* from an order to the start */
    int64_t save_ms;     /* from the end of the work to the success of a rank */
    int64_t copy_ms;     /* that a new aggregator needs beyond a second */
    int64_t stop_ms;     /* from the order to stop to the end */
    uint64_t assignment; /* version */
    standstill_t standstill; /* of its ranks in their first attempt */
    bool is_ephemeral;
    uint64_t release;
    uint64_t idle_timeout_ms;
    leaving_t leaving;
    ARRAY (process_t) processes;
} machine_t;

typedef struct {
    char id[64];
    job_spec_t spec;
    model_size_t model; /* that its ranks announce */
    uint64_t peak;      /* of their memory */
    uint64_t release;   /* of its own library; 0: its ranks have that of their worker */
    double work_s;
    int64_t worked_ms;           /* when work was left last */
    job_state_t state;           /* as the ledger has it now */
    const message_t *assignment; /* the last one that had a view of it, retained; or NULL */
    arena_t arena;
} world_job_t;

typedef struct world world_t;
struct world {
    ledger_fixture_t ledger;
    scheduler_args_t args;
    harness_t *harness;
    uint64_t term;
    int64_t now_ms;
    int64_t clock_lag_ms; /* a new leader's clock begins at that of the ledger */
    machine_t workers[WORLD_WORKERS_MAX];
    size_t worker_count;
    const char *site; /* of new workers; or NULL */
    world_job_t jobs[WORLD_JOBS_MAX];
    size_t job_count;
    ARRAY (message_t *) proposals;
    uint64_t rejected, applied; /* proposals */
    /*  Called when a command has changed a job; or NULL. */
    void (*check) (world_t *self, const world_job_t *job, const job_state_t *before, unsigned kind);
};

/*  ---- the ledger ---------------------------------------------------------------------- */

static inline void world_read_job (world_t *self, world_job_t *job, unsigned kind)
{
    const job_state_t before = job->state;
    arena_t old = job->arena;
    tables_txn_t *txn = tables_begin (self->ledger.tables, false, NULL);
    arena_init (&job->arena, 0, NULL, 0);
    assert_int_equal (ledger_get_job_state (txn, job->id, &job->arena, &job->state, NULL), 1);
    tables_abort (&txn);
    if (self->check && before.task_count)
        self->check (self, job, &before, kind);
    arena_reset (&old);
}

static inline bool world_has_ended (const world_job_t *job)
{
    return job_phase_ended ((job_phase_t)job->state.job.phase);
}

static inline nexus_code_t world_apply_bytes (world_t *self, const uint8_t *data, size_t size)
{
    nexus_code_t code = ledger_fixture_apply_bytes (&self->ledger, data, size);
    ledger_fixture_mark (&self->ledger);
    if (code || !(self->ledger.changed & ~(UINT64_C (1) << LEDGER_META)))
        return code;
    for (size_t i = 0; i < self->job_count; i++)
        if (!world_has_ended (&self->jobs[i]))
            world_read_job (self, &self->jobs[i], command_kind (data, size));
    ledger_fixture_check (&self->ledger, ledger_check_claims);
    harness_deliver (self->harness, NULL, &ledger_changed_record,
                     &(ledger_changed_t){1, UINT64_MAX});
    return code;
}

static inline nexus_code_t world_apply (world_t *self, const record_t *kind, const void *command)
{
    buffer_t bytes = {0};
    command_encode (kind, command, &bytes);
    nexus_code_t code = world_apply_bytes (self, bytes.data, bytes.size);
    buffer_free (&bytes);
    return code;
}

#define WORLD_APPLY(world, kind, ...) world_apply (world, &kind##_record, &(kind##_t){__VA_ARGS__})

static inline void world_commit (world_t *self)
{
    for (size_t i = 0; i < self->proposals.count; i++) {
        message_t *request = self->proposals.items[i];
        const record_bytes_t *command = &((const propose_t *)request->body)->command;
        nexus_code_t code = world_apply_bytes (self, command->data, command->size);
        self->rejected += code != NEXUS_OK;
        self->applied += code == NEXUS_OK;
        if (code)
            harness_reply_failure (self->harness, request, code, self->ledger.error.text);
        else
            harness_reply (self->harness, request, &proposed_record,
                           &(proposed_t){self->ledger.index, ""});
        message_release (&request);
    }
    self->proposals.count = 0;
}

static inline void world_drop_proposals (world_t *self)
{
    for (size_t i = 0; i < self->proposals.count; i++)
        message_release (&self->proposals.items[i]);
    self->proposals.count = 0;
}

/*  Another master leads. It knows only the ledger. */
static inline void world_fail_over (world_t *self)
{
    world_drop_proposals (self);
    harness_destroy (&self->harness);
    tables_txn_t *txn = tables_begin (self->ledger.tables, false, NULL);
    self->clock_lag_ms = self->now_ms + 1 - (int64_t)ledger_number (txn, LEDGER_CLOCK);
    self->clock_lag_ms -= self->clock_lag_ms > self->now_ms;
    tables_abort (&txn);
    self->harness = harness_new (&scheduler_behaviour, &self->args, NULL, NULL);
    harness_deliver (self->harness, NULL, &leadership_record,
                     &(leadership_t){.term = ++self->term, .leading = true});
}

/*  ---- workers ------------------------------------------------------------------------- */

static inline worker_t world_describe (const machine_t *machine, worker_state_t state)
{
    return (worker_t){
        .key = machine->key,
        .name = machine->name,
        .site = machine->site,
        .state = (int)state,
        .reason = state == WORKER_ACTIVE     ? ""
                  : state == WORKER_DRAINING ? "new disk"
                                             : "no heartbeat",
        .session = machine->session,
        .features = machine->features,
        .release = machine->release,
        .ephemeral = machine->is_ephemeral,
        .idle_timeout_ms = machine->idle_timeout_ms,
        .resources = {.cpu = machine->cpu, .memory = machine->memory, .gpus = machine->gpus},
        .lane = "tcp://192.0.2.1:7500"};
}

static inline void world_hear (world_t *self, machine_t *machine, worker_state_t state)
{
    machine->is_silent = state != WORKER_ACTIVE;
    assert_int_equal (
        WORLD_APPLY (self, set_worker, .worker = world_describe (machine, state), .heard = true),
        NEXUS_OK);
}

/*  The worker returns with another session. */
static inline void world_crash (machine_t *machine)
{
    machine->is_silent = true;
    machine->processes.count = 0;
    machine->assignment = 0;
    machine->session++;
}

static inline nexus_code_t world_drain (world_t *self, const machine_t *machine, bool drain)
{
    return WORLD_APPLY (self, set_worker,
                        .worker =
                            world_describe (machine, drain ? WORKER_DRAINING : WORKER_ACTIVE));
}

static inline machine_t *world_add_machine (world_t *self, machine_t like)
{
    machine_t *machine = &self->workers[self->worker_count++];
    *machine = like;
    machine->key = key_of ((unsigned)self->worker_count);
    machine->session = 1;
    snprintf (machine->name, sizeof machine->name, "w%u", (unsigned)self->worker_count % 100);
    assert_int_equal (WORLD_APPLY (self, add_worker,
                                   .worker = world_describe (machine, WORKER_ACTIVE),
                                   .token = key_of (999)),
                      NEXUS_OK);
    return machine;
}

static inline machine_t *world_add_worker (world_t *self, double cpu)
{
    return world_add_machine (
        self, (machine_t){.site = self->site, .cpu = cpu, .features = WORKER_FEATURE_MERGE});
}

static inline size_t world_find_job (const world_t *self, const char *id)
{
    size_t i = 0;
    while (strcmp (self->jobs[i].id, id) != 0)
        i++;
    return i;
}

static inline process_t *world_order (world_t *self, machine_t *machine, process_t wanted)
{
    process_t *process = NULL;
    for (size_t i = 0; i < machine->processes.count && !process; i++) {
        process_t *known = &machine->processes.items[i];
        if (known->job == wanted.job && known->is_shard == wanted.is_shard &&
            known->number == wanted.number && known->attempt == wanted.attempt)
            process = known;
    }
    if (!process) {
        process = array_add (&machine->processes);
        *process = wanted;
        process->phase = TASK_ASSIGNED;
        process->due_ms =
            self->now_ms + (wanted.is_shard ? 1000 + machine->copy_ms : machine->prepare_ms);
    }
    process->is_ordered = true;
    return process;
}

/*  A worker of a large elastic job orders the hosts of a change itself, and must do it as the leader does. */
static inline void world_check_hosts (const group_view_t *view)
{
    group_view_t views[] = {*view, *view};
    views[1].members.count = 0;
    const assignment_t old = {1, .groups = {&views[0], 1}};
    const assignment_change_t change = {1, {2, .groups = {&views[1], 1}}};
    assignment_t whole;
    arena_t arena = {0};
    assert_true (assignment_change_apply (&change, &old, &arena, &whole));
    assert_true (record_equal (&group_view_record, whole.groups.items, view));
    arena_reset (&arena);
}

static inline void world_follow (world_t *self, machine_t *machine, const message_t *message)
{
    const assignment_t *assignment = message->body;
    machine->assignment = assignment->version;
    for (size_t i = 0; i < machine->processes.count; i++)
        machine->processes.items[i].is_ordered = false;
    for (size_t i = 0; i < assignment->tasks.count; i++) {
        const task_order_t *order = &assignment->tasks.items[i];
        process_t *process = world_order (
            self, machine,
            (process_t){world_find_job (self, order->job_id), order->rank, order->attempt});
        process->is_held = order->hold;
        process->hangs = order->hangs;
        if ((order->stop || order->hangs) && !process->is_stopping)
            process->due_ms = self->now_ms + machine->stop_ms;
        process->is_stopping |= order->stop || order->hangs;
    }
    for (size_t i = 0; i < assignment->shards.count; i++) {
        const shard_order_t *order = &assignment->shards.items[i];
        world_order (self, machine,
                     (process_t){world_find_job (self, order->job_id), order->index,
                                 order->generation, .is_shard = true});
    }
    for (size_t i = machine->processes.count; i-- > 0;)
        if (!machine->processes.items[i].is_ordered)
            array_remove (&machine->processes, i);
    for (size_t i = 0; i < assignment->groups.count; i++) {
        world_job_t *job = &self->jobs[world_find_job (self, assignment->groups.items[i].job_id)];
        if (assignment->groups.items[i].min_ranks)
            world_check_hosts (&assignment->groups.items[i]);
        if (job->assignment)
            message_release ((message_t **)&job->assignment);
        job->assignment = message_retain ((message_t *)message);
    }
}

/*  Returns true if the worker has no path to the one with the other copy of this aggregator. */
static inline bool world_cannot_copy (const world_t *self, const machine_t *machine,
                                      const process_t *shard)
{
    const job_state_t *state = &self->jobs[shard->job].state;
    size_t other = job_other_copy (&state->job.spec.aggregation, state->shard_count, shard->number);
    for (size_t i = 0; other < state->shard_count && i < self->worker_count; i++)
        if (record_key_equal (&self->workers[i].key, &state->shards[other].worker))
            return state->shards[other].phase == SHARD_READY &&
                   (machine->cut_from >> i & 1 ||
                    self->workers[i].cut_from >> (machine - self->workers) & 1);
    return false;
}

static inline void world_advance (world_t *self, const machine_t *machine, process_t *process)
{
    if (process->phase > TASK_RUNNING || (process->is_stopping && self->now_ms < process->due_ms))
        return;
    if (process->is_stopping)
        process->phase = process->hangs ? TASK_FAILED : TASK_STOPPED;
    else if (process->phase == TASK_ASSIGNED) {
        if (self->now_ms < process->due_ms || process->is_held ||
            (process->is_shard && world_cannot_copy (self, machine, process)))
            return;
        process->not_started = machine->cannot_start && !process->is_shard;
        process->phase = process->not_started ? TASK_FAILED : TASK_RUNNING;
        const uint64_t own = self->jobs[process->job].release;
        process->release = own ? own : machine->release;
    } else if (process->is_shard)
        return;
    else if (machine->breaks_ranks)
        process->phase = TASK_FAILED;
    else if (self->jobs[process->job].work_s <= 0 &&
             self->now_ms >= self->jobs[process->job].worked_ms + machine->save_ms &&
             !(machine->keeps_ranks && process->number &&
               self->jobs[process->job].spec.gang.elastic))
        process->phase = TASK_SUCCEEDED;
}

static inline void world_report (world_t *self, const machine_t *machine)
{
    size_t count = machine->processes.count + 1;
    missing_path_t paths[WORLD_WORKERS_MAX];
    worker_report_t report = {.session = machine->session,
                              .interval_ms = WORLD_STEP_MS,
                              .assignment = machine->assignment,
                              .unsent_logs = machine->unsent_logs,
                              .leaving = (int)machine->leaving,
                              .tasks = {memory_new (count * sizeof (task_state_t)), 0},
                              .shards = {memory_new (count * sizeof (shard_state_t)), 0},
                              .missing_paths = {paths, 0}};
    for (size_t i = 0; i < machine->processes.count; i++) {
        const process_t *process = &machine->processes.items[i];
        const char *id = self->jobs[process->job].id;
        bool is_assigned = process->phase == TASK_ASSIGNED;
        if (process->is_shard && !is_assigned)
            report.shards.items[report.shards.count++] =
                (shard_state_t){id, process->number, process->attempt, true};
        else if (!process->is_shard)
            report.tasks.items[report.tasks.count++] = (task_state_t){
                .job_id = id,
                .rank = process->number,
                .attempt = process->attempt,
                .phase = (int)process->phase,
                .key =
                    key_of (process->phase == TASK_RUNNING ? 1000 + (unsigned)process->number : 0),
                .reason = process->phase == TASK_FAILED ? "exited with code 1" : "",
                .exit_code = process->phase == TASK_FAILED ? machine->exit_code : 0,
                .not_started = process->not_started || (process->phase == TASK_FAILED && machine->lacks_gpus),
                .release = process->release,
                .memory_peak = process->phase == TASK_RUNNING ? self->jobs[process->job].peak : 0,
                .model = process->phase == TASK_RUNNING && machine->features & WORKER_FEATURE_SIZING
                             ? self->jobs[process->job].model
                             : (model_size_t){0},
                .unrunnable = process->phase == TASK_FAILED && machine->is_unrunnable,
                .idle_ms = process->phase == TASK_RUNNING ? machine->idle_ms : 0,
                .blocked = process->phase == TASK_RUNNING && machine->is_blocked,
                .standstill = process->attempt ? (standstill_t){0} : machine->standstill,
                .preparing = is_assigned && self->now_ms < process->due_ms,
                .prepared = is_assigned && self->now_ms >= process->due_ms};
    }
    for (size_t i = 0; i < self->worker_count; i++)
        if (machine->cut_from >> i & 1)
            paths[report.missing_paths.count++] =
                (missing_path_t){.node = self->workers[i].key,
                                 .name = self->workers[i].name,
                                 .down_ms = (uint64_t)(self->now_ms - machine->cut_ms)};
    address_t from = address_remote (&machine->key, "agent", 0);
    harness_deliver (self->harness, &from, &worker_report_record, &report);
    free (report.tasks.items);
    free (report.shards.items);
}

/*  ---- jobs and time ------------------------------------------------------------------- */

/*  max 0: the job is not elastic. */
static inline job_spec_t world_spec (uint64_t min, uint64_t max)
{
    static const char *command[] = {"train"};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = max ? "elastic" : "fixed";
    spec.command = (record_strings_t){command, 1};
    spec.gang = (gang_t){min, max, max > 0};
    spec.aggregation.shards = max ? 2 : 0;
    return spec;
}

/*  Returns the cluster clock, as the leader has it. */
static inline int64_t world_clock (const world_t *self)
{
    return self->now_ms - self->clock_lag_ms + 1;
}

/*  Returns why a job waits, as the API says it. */
static inline job_wait_cause_t world_explain (world_t *self, const world_job_t *job)
{
    const char *id = job->id;
    (void)harness_ask (self->harness, NULL, &job_waits_get_record, &(job_waits_get_t){{&id, 1}});
    const job_waits_t *waits = harness_find (self->harness, job_waits);
    const job_wait_cause_t *cause = &waits->causes.items[0];
    arena_t *arena = &self->ledger.arena;
    return *cause->reason ? (job_wait_cause_t){arena_strdup (arena, cause->reason),
                                               arena_strdup (arena, cause->message)}
                          : (job_wait_cause_t){job->state.job.reason, job->state.job.message};
}

static inline world_job_t *world_submit (world_t *self, job_spec_t spec, double work_s)
{
    assert_int_equal (WORLD_APPLY (self, submit_job, .spec = spec, .clock_ms = world_clock (self)),
                      NEXUS_OK);
    world_job_t *job = &self->jobs[self->job_count++];
    *job = (world_job_t){.spec = spec, .work_s = work_s};
    snprintf (job->id, sizeof job->id, "%.63s", self->ledger.value);
    world_read_job (self, job, submit_job_record.id);
    return job;
}

/*  Returns true if a rank of the job on this worker has announced its model, and does not train yet. */
static inline bool world_awaits_sizing (const world_job_t *job, const machine_t *machine)
{
    if (!job->model.parameters || !(machine->features & WORKER_FEATURE_SIZING))
        return false;
    const assignment_t *assignment = job->assignment->body;
    const group_view_t *view = assignment->groups.items;
    while (strcmp (view->job_id, job->id) != 0)
        view++;
    return view->awaits_model || !view->complete;
}

static inline void world_work (world_t *self)
{
    size_t running[WORLD_JOBS_MAX] = {0};
    for (machine_t *machine = self->workers; machine < self->workers + self->worker_count;
         machine++)
        for (size_t i = 0; i < machine->processes.count; i++) {
            process_t *process = &machine->processes.items[i];
            world_advance (self, machine, process);
            running[process->job] += !process->is_shard && process->phase == TASK_RUNNING &&
                                     !world_awaits_sizing (&self->jobs[process->job], machine);
        }
    for (size_t i = 0; i < self->job_count; i++)
        if (running[i] >= self->jobs[i].spec.gang.min && self->jobs[i].work_s > 0) {
            self->jobs[i].work_s -= (double)running[i] * WORLD_STEP_MS / 1000;
            self->jobs[i].worked_ms = self->now_ms;
        }
}

static inline void world_step (world_t *self)
{
    self->now_ms += WORLD_STEP_MS;
    world_commit (self);
    world_work (self);
    harness_set_role (self->harness, ROLE_WORKER);
    for (size_t i = 0; i < self->worker_count; i++)
        if (!self->workers[i].is_silent)
            world_report (self, &self->workers[i]);
    harness_advance (self->harness, WORLD_STEP_MS);
    while (harness_count (self->harness, &assignment_record)) {
        const assignment_t *assignment = harness_find (self->harness, assignment);
        const message_t *message = harness_message (self->harness);
        machine_t *machine = &self->workers[message->to.node.bytes[1] - 1];
        if (!machine->is_silent && assignment->version > machine->assignment)
            world_follow (self, machine, message);
    }
    while (harness_count (self->harness, &propose_record) && harness_find (self->harness, propose))
        *array_add (&self->proposals) =
            message_retain ((message_t *)harness_message (self->harness));
    harness_clear (self->harness);
}

static inline void world_run (world_t *self, int64_t seconds)
{
    for (int64_t end_ms = self->now_ms + seconds * 1000; self->now_ms < end_ms;)
        world_step (self);
}

/*  version is that of the oldest master. */
static inline void world_init_at (world_t *self, uint64_t version)
{
    memset (self, 0, sizeof *self);
    ledger_fixture_init (&self->ledger);
    self->args.tables = self->ledger.tables;
    world_fail_over (self);
    assert_int_equal (WORLD_APPLY (self, set_cluster_version, version), NEXUS_OK);
    assert_int_equal (
        WORLD_APPLY (self, add_join_token, .token = {.key = key_of (999), .uses = 100}), NEXUS_OK);
}

static inline void world_init (world_t *self)
{
    world_init_at (self, CLUSTER_VERSION);
}

static inline void world_clear (world_t *self)
{
    ledger_fixture_expect_sound (&self->ledger);
    world_drop_proposals (self);
    array_free (&self->proposals);
    harness_destroy (&self->harness);
    for (size_t i = 0; i < self->worker_count; i++)
        array_free (&self->workers[i].processes);
    for (size_t i = 0; i < self->job_count; i++) {
        if (self->jobs[i].assignment)
            message_release ((message_t **)&self->jobs[i].assignment);
        arena_reset (&self->jobs[i].arena);
    }
    ledger_fixture_clear (&self->ledger);
}
