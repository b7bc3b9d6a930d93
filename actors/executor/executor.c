/*  executor - the actor that makes a worker's tasks follow its orders */
#include "actors/executor/executor.h"

#include "actors/executor/resources/memory_watch.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/job_image.h"
#include "actors/executor/setup/preparer.h"
#include "actors/executor/shorten.h"
#include "actors/protocol/messages/adopted.h"
#include "actors/protocol/messages/bundle.h"
#include "actors/executor/signal_name.h"
#include "actors/protocol/messages/kept.h"
#include "actors/protocol/rules/preparation.h"
#include "actors/protocol/messages/restart.h"
#include "actors/protocol/rules/task_memory.h"
#include "runtime/array.h"
#include "runtime/record/units.h"
#include "storage/little_endian.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    START_TIMEOUT_MS = 60000,
    KILL_TIMEOUT_MS = 10000,
    PEAKS_MS = 5000, /* peaks of memory wait so long, because each report of one is a Raft write */
    PREPARER_GRACE_MS = 2000, /* it has nothing to save */
    /*  Only requests need a limit: "task_files" itself ends a fetch that makes no progress, and outputs
        wait for masters that are away. */
    FILES_TIMEOUT_MS = 7 * 24 * 3600000,
    OUTPUTS_TIMEOUT_MS = FILES_TIMEOUT_MS,
    COPY_TIMEOUT_MS = FILES_TIMEOUT_MS,
    LAST_COPY_TIMEOUT_MS = 600000,   /* other ranks wait for it */
    CLOSING_COPY_TIMEOUT_MS = 30000, /* the worker waits for it, and the masters may be gone */
    SILENT_MINUTES = 60,             /* see take_setup_limit */
    COPY_PERIOD_MS = 3000,           /* between two looks for a new checkpoint */
    ANNOUNCE_MS = 300                /* before the first one: see bundle_pack.announce */
};

/*  A rank on this worker, in its current attempt. */
typedef struct {
    task_state_t state; /* as reported; its texts are in the fields below */
    char job_id[64];
    char reason[200];
    char progress[101];        /* of its files: takes the place of reason while they travel */
    const task_order_t *order; /* its order in the newest list; NULL: not listed */
    bool followed;             /* false: no attempt was ordered yet, and state is empty */
    resources_t need;          /* resources of that attempt */
    record_ints_t gpus;        /* numbers of its GPUs; in the arena */
    char signal[9];            /* the signal that stops it */
    int64_t grace_ms;
    uint64_t files_request; /* request for its files in progress; it has not started then */
    uint64_t asked_copies;  /* sum_copies of the order at that time */
    bool sets_up;           /* start_request and id are those of its preparer */
    int64_t setup_due_ns;   /* ... which is stopped at this time; 0: never */
    uint64_t setup_timer;   /* expires then */
    bool is_set_up;         /* "process" keeps what the preparer has made */
    bool has_pulled;        /* ... and that was the puller (setup/puller.h) */
    char image_digest[IMAGE_DIGEST_SIZE];
    bool ready;             /* its program starts as soon as its order allows it */
    uint64_t start_request; /* request to "process" in progress; then id is 0 */
    int64_t id;             /* task number of "process"; 0: it does not run */
    bool left;              /* its first process has ended, others still run */
    bool stopping;          /* the stop signal was sent */
    bool stopped;           /* ... while its first process ran, so it did not end by itself */
    bool killed;            /* SIGKILL was sent */
    bool stuck;             /* ... and it still has not ended */
    uint64_t kill_timer;    /* ends the grace period, or the time limit after SIGKILL */
    int64_t kill_ns;        /* when it expires */
    uint64_t memory_peak;   /* the newest; that in state follows it in steps */
    memory_excess_t excess; /* for which it is killed; else zero */
    arena_t arena;          /* memory of outputs */
    bundle_pack_t outputs;  /* the files to store when it ends; no paths: none */
    uint64_t store_request; /* request to store them in progress: no process of it is left */
    int64_t waits_ns;       /* ... since when no master takes them, while the worker ends; or 0 */
    bool given_up;          /* ... and the worker no longer waits for that */
    task_phase_t ending;    /* ... and this will be its phase */
    bundle_pack_t copies;   /* the checkpoints to copy while it runs; no paths: none */
    char left_out[200];     /* the checkpoints that it runs without */
    char gpu_fault[201];    /* why its PyTorch cannot use its GPUs */
    uint64_t copy_request;  /* request to copy them in progress */
    int64_t copy_ns;        /* when it was sent */
    uint64_t copy_timer;    /* sends the next one */
    bool is_copy_awaited;   /* by the rank, since the last request: no pause is made */
    uint64_t last_request;  /* as copy_request, after its end: no process of it is left */
    bool is_refused;        /* ... and the masters have refused it once */
} run_t;

typedef struct {
    const message_t *orders; /* the newest, retained; or NULL */
    ARRAY (run_t *) runs;
    bool changed;     /* the agent does not know the current states */
    bool closing;     /* the worker ends */
    bool kill_all;    /* ... and kills all tasks at once */
    address_t closer; /* gets tasks_stopped; afterwards its actor is empty */
    uint64_t peaks_timer; /* reports the peaks that have grown; or 0 */
    adoption_t *adoption; /* or NULL */
    bool paused;          /* for a restart of the worker */
    bool is_adopting;     /* ... that is over, and "agent" ends the pause */
} executor_t;

static address_t process_address (void)
{
    return address_local ("process", 0);
}

/*  Returns true from the start of its preparation until its outputs are stored. */
static bool is_live (const run_t *run)
{
    return run->files_request || run->ready || run->start_request || run->id || run->last_request ||
           run->store_request;
}

/*  Returns true if it runs and must stop. Masters that were restored from a backup may order a lower
    attempt, and ignore reports about any other. */
static bool is_unwanted (const executor_t *self, const run_t *run)
{
    const task_order_t *order = run->order;
    return is_live (run) &&
           (self->closing || !order || order->stop || order->attempt != run->state.attempt);
}

static bool is_overdue (const context_t *ctx, const run_t *run)
{
    return run->sets_up && run->setup_due_ns && context_now (ctx) >= run->setup_due_ns;
}

static void set_phase (executor_t *self, run_t *run, task_phase_t phase, const char *reason)
{
    run->state.phase = (int)phase;
    run->state.preparing = phase == TASK_ASSIGNED && run->state.preparing;
    snprintf (run->reason, sizeof (run->reason), "%s", reason);
    run->state.reason = run->reason;
    self->changed = true;
}

/*  ---- one run --------------------------------------------------------------------------- */

/*  Copies what the job says about outputs and checkpoints, because the order may be gone when the
    task ends. */
static void note_files (run_t *run, const task_order_t *order)
{
    bundle_pack_t copies = {.paths = job_checkpoint_files (&order->spec),
                            .job_id = run->job_id,
                            .rank = order->rank,
                            .attempt = order->attempt,
                            .checkpoints = order->spec.checkpoint.keep,
                            .known = order->checkpoint.bundle,
                            .no_snapshots = job_skips_snapshots (&order->spec),
                            .announce = order->submitted_ms != 0};
    bundle_pack_t outputs = {.paths = order->spec.outputs,
                             .job_id = run->job_id,
                             .rank = order->rank,
                             .attempt = order->attempt};
    arena_reset (&run->arena);
    if (record_clone (&bundle_pack_record, &outputs, &run->arena, &run->outputs))
        run->outputs = (bundle_pack_t){.paths.count = 0};
    if (record_clone (&bundle_pack_record, &copies, &run->arena, &run->copies))
        run->copies = (bundle_pack_t){.paths.count = 0};
    run->copy_request = 0;
    *run->left_out = 0;
}

static void note_gpus (run_t *run, const record_ints_t *gpus)
{
    run->gpus.items = arena_alloc (&run->arena, (gpus->count + 1) * sizeof (int64_t));
    run->gpus.count = run->gpus.items ? gpus->count : 0;
    if (run->gpus.count)
        memcpy (run->gpus.items, gpus->items, gpus->count * sizeof (int64_t));
}

/*  Starts the attempt of this order. */
static void follow (run_t *run, const task_order_t *order)
{
    note_files (run, order);
    note_gpus (run, &order->place.gpus);
    run->followed = true;
    run->sets_up = run->has_pulled = false;
    *run->image_digest = *run->gpu_fault = 0;
    run->state = (task_state_t){.job_id = run->job_id,
                                .rank = run->state.rank,
                                .attempt = order->attempt,
                                .reason = run->reason,
                                .image_digest = run->image_digest,
                                .gpu_fault = run->gpu_fault};
    run->need = order->spec.resources;
    run->memory_peak = 0;
    run->grace_ms = (int64_t)order->spec.stop.grace_ms;
    snprintf (run->signal, sizeof (run->signal), "%s", order->spec.stop.signal);
}

static bool share_gpu (const record_ints_t *a, const record_ints_t *b)
{
    for (size_t i = 0; i < a->count; i++)
        for (size_t j = 0; j < b->count; j++)
            if (a->items[i] == b->items[j])
                return true;
    return false;
}

/*  Returns true if a new task needs resources of tasks that are still stopping. The leader
    ensures that all ordered tasks fit together. */
static bool must_wait (const executor_t *self, const task_order_t *order)
{
    const resources_t *need = &order->spec.resources;
    const task_orders_t *orders = self->orders->body;
    const resources_t *capacity = &orders->capacity;
    resources_t used = *need;
    bool unwanted = false;
    for (size_t i = 0; i < self->runs.count; i++) {
        if (!is_live (self->runs.items[i]))
            continue;
        bool stops = is_unwanted (self, self->runs.items[i]);
        unwanted |= stops;
        if (stops &&
            (orders->one_user || share_gpu (&self->runs.items[i]->gpus, &order->place.gpus)))
            return true;
        used.cpu += self->runs.items[i]->need.cpu;
        used.memory += self->runs.items[i]->need.memory;
        used.gpus += self->runs.items[i]->need.gpus;
    }
    return unwanted && (used.cpu > capacity->cpu + 1e-9 || used.memory > capacity->memory ||
                        used.gpus > capacity->gpus);
}

static void start_process (const executor_t *self, context_t *ctx, run_t *run)
{
    int64_t gpus[1024];
    process_start_t start = {.order = *run->order, .prepare = run->sets_up, .job_gpus = {gpus, 0}};
    address_t process = process_address ();
    for (size_t i = 0; run->gpus.count && i < self->runs.count; i++) {
        const task_order_t *other = self->runs.items[i]->order;
        for (size_t k = 0; other && k < other->place.gpus.count; k++)
            if (!strcmp (other->job_id, run->job_id) && start.job_gpus.count < 1024 &&
                !share_gpu (&start.job_gpus, &(record_ints_t){&other->place.gpus.items[k], 1}))
                gpus[start.job_gpus.count++] = other->place.gpus.items[k];
    }
    run->start_request =
        context_request (ctx, &process, &process_start_record, &start, START_TIMEOUT_MS);
}

static void set_setup_timer (context_t *ctx, run_t *run)
{
    int64_t delay_ns = run->setup_due_ns - context_now (ctx);
    context_cancel (ctx, run->setup_timer);
    if (run->setup_due_ns)
        run->setup_timer = context_after (ctx, delay_ns > 0 ? delay_ns : 0, 0);
}

/*  "process" knows whether that is the puller or the preparer. */
static void start_preparer (executor_t *self, context_t *ctx, run_t *run)
{
    run->sets_up = run->state.preparing = true;
    run->ready = run->is_set_up = run->has_pulled = false;
    set_setup_timer (ctx, run);
    set_phase (self, run, TASK_ASSIGNED, "looks for its environment");
    start_process (self, ctx, run);
}

static bool needs_set_up (const job_spec_t *spec)
{
    return job_has_image (spec) || preparer_is_needed (spec);
}

/*  Starts the program of a run that is ready, unless other ranks are not. */
static void start_unless_held (executor_t *self, context_t *ctx, run_t *run)
{
    const char *digest = run->order->image_digest;
    if (run->has_pulled && (!digest || !*digest))
        return;
    if (run->has_pulled &&
        (strcmp (digest, run->image_digest) != 0 || preparer_is_needed (&run->order->spec))) {
        start_preparer (self, ctx, run);
        return;
    }
    bool held = run->order->hold;
    if (held ? !run->state.prepared : run->state.preparing) {
        run->state.preparing = false;
        set_phase (self, run, TASK_ASSIGNED,
                   held ? "waits until the other ranks are prepared" : "");
    }
    run->state.prepared = true;
    if (held)
        return;
    run->ready = run->is_set_up = false;
    start_process (self, ctx, run);
}

/*  Continues when the files are in the working directory. */
static void set_up (executor_t *self, context_t *ctx, run_t *run)
{
    run->sets_up = needs_set_up (&run->order->spec);
    run->ready = !run->sets_up;
    if (run->ready) {
        start_unless_held (self, ctx, run);
        return;
    }
    uint64_t timeout_ms = run->order->spec.setup_timeout_ms;
    run->setup_due_ns = timeout_ms ? context_now (ctx) + MS_TO_NS (timeout_ms) : 0;
    start_preparer (self, ctx, run);
}

/*  Ends a run that waits for its files or for other ranks. */
static void stop_unstarted (executor_t *self, context_t *ctx, run_t *run)
{
    address_t process = process_address ();
    if (run->is_set_up)
        context_send (ctx, &process, &preparation_drop_record,
                      &(preparation_drop_t){.job_id = run->job_id, .rank = run->state.rank});
    run->files_request = 0;
    run->ready = run->is_set_up = false;
    set_phase (self, run, TASK_STOPPED, "stopped before it was started");
}

/*  Returns a value that changes with any checkpoint that the order names. */
static uint64_t sum_copies (const task_order_t *order)
{
    uint64_t sum = 0;
    for (size_t i = 0; i < order->copies.count; i++)
        sum += get_u64 (order->copies.items[i].bundle.bytes);
    return sum;
}

static void ask_for_files (context_t *ctx, run_t *run, const task_order_t *order)
{
    address_t files = address_local ("task_files", 0);
    const bool is_resizable = job_is_resizable (&order->spec);
    bundle_unpack_t unpack = {.bundle = order->spec.bundle,
                              .job_id = order->job_id,
                              .rank = order->rank,
                              .replaces = order->replaces,
                              .copies = {order->copies.items, order->copies.count},
                              .paths = run->copies.paths,
                              .no_snapshots = run->copies.no_snapshots,
                              .together = is_resizable ||
                                          (order->spec.launch == LAUNCH_TORCHRUN && order->world > 1),
                              .keep = is_resizable ? order->spec.checkpoint.keep : 0,
                              .attempt = order->attempt,
                              .submitted_ms = order->submitted_ms,
                              .outputs = order->spec.outputs};
    if (!order->submitted_ms) { /* an older leader names one bundle, and no others */
        unpack.checkpoint = order->checkpoint.bundle;
        unpack.together = false;
    }
    run->asked_copies = sum_copies (order);
    run->files_request =
        context_request (ctx, &files, &bundle_unpack_record, &unpack, FILES_TIMEOUT_MS);
}

static void begin (executor_t *self, context_t *ctx, run_t *run, const task_order_t *order)
{
    if (must_wait (self, order))
        return;
    follow (run, order);
    char reason[sizeof (run->reason)] = "";
    bool has_files = !record_key_is_zero (&order->spec.bundle);
    if (has_files || order->copies.count)
        snprintf (reason, sizeof (reason), "gets its %s", has_files ? "files" : "checkpoints");
    double mib = (double)order->checkpoint.bytes / (1 << 20);
    if (order->replaces && order->checkpoint.bytes)
        snprintf (reason, sizeof (reason),
                  "gets its checkpoint of %.1f %s from the masters, then it starts",
                  mib < 1024 ? mib : mib / 1024, mib < 1024 ? "MiB" : "GiB");
    run->state.preparing = *reason || needs_set_up (&order->spec);
    set_phase (self, run, TASK_ASSIGNED, reason);
    if (!order->submitted_ms && !has_files && record_key_is_zero (&order->checkpoint.bundle)) {
        set_up (self, ctx, run);
        return;
    }
    ask_for_files (ctx, run, order);
}

static void send_signal (context_t *ctx, const run_t *run, const char *name)
{
    address_t process = process_address ();
    process_signal_t order = {.id = run->id, .signal = name};
    context_send (ctx, &process, &process_signal_record, &order);
}

/*  Asks the training for a checkpoint. A signal that is sent afterwards finds the marker. */
static void send_marker (context_t *ctx, const run_t *run, const char *name)
{
    address_t process = process_address ();
    context_send (ctx, &process, &process_signal_record,
                  &(process_signal_t){.id = run->id, .marker = name});
}

static void set_kill_timer (context_t *ctx, run_t *run, int64_t delay_ns)
{
    run->kill_ns = context_now (ctx) + delay_ns;
    run->kill_timer = context_after (ctx, delay_ns > 0 ? delay_ns : 0, (uint64_t)run->id);
}

static void kill_left (context_t *ctx, run_t *run)
{
    run->killed = true;
    send_signal (ctx, run, "KILL");
    set_kill_timer (ctx, run, MS_TO_NS (KILL_TIMEOUT_MS));
}

/*  Sends the stop signal to all processes of the task. Processes that still run after the grace
    period are killed. */
static void stop_run (const executor_t *self, context_t *ctx, run_t *run)
{
    run->stopping = true;
    run->stopped = !run->left;
    if (self->kill_all) {
        kill_left (ctx, run);
        return;
    }
    int64_t grace_ms = run->sets_up ? PREPARER_GRACE_MS : run->grace_ms;
    if (run->order && run->order->job_ends && !run->sets_up)
        send_marker (ctx, run, GROUP_JOB_ENDS);
    send_signal (ctx, run, run->sets_up ? "TERM" : run->signal);
    set_kill_timer (ctx, run, MS_TO_NS (grace_ms));
}

static void remove_run (executor_t *self, size_t i)
{
    arena_reset (&self->runs.items[i]->arena);
    free (self->runs.items[i]);
    array_remove_unordered (&self->runs, i);
    self->changed = true;
}

static void store_outputs (executor_t *self, context_t *ctx, run_t *run, const char *reason);

/*  Continues with the outputs of a program that has succeeded before the worker was restarted. */
static void resume_outputs (executor_t *self, context_t *ctx, run_t *run, const task_order_t *order)
{
    follow (run, order);
    run->outputs.resumes = true;
    run->ending = TASK_SUCCEEDED;
    store_outputs (self, ctx, run, "exited with code 0");
}

/*  Does the next thing that the orders require. Returns false if the run was removed. */
static bool pursue (executor_t *self, context_t *ctx, size_t i)
{
    run_t *run = self->runs.items[i];
    const task_order_t *order = run->order;
    if ((run->files_request || run->ready) && is_unwanted (self, run))
        stop_unstarted (self, ctx, run);
    if (run->ready)
        start_unless_held (self, ctx, run);
    if (is_live (run)) {
        /*  A task that is starting is stopped when its process is known. */
        if ((run->left || is_unwanted (self, run) || is_overdue (ctx, run)) && !run->stopping &&
            run->id)
            stop_run (self, ctx, run);
        if (order && order->model_wanted > run->copies.model_wanted && run->id && !run->sets_up) {
            run->copies.model_wanted = order->model_wanted;
            run->copies.wanted_ms = context_wall_ms (ctx);
            send_marker (ctx, run, GROUP_MODEL_WANTED);
        }
        if (order && order->hangs && !run->stopping && run->id) {
            run->stopping = true;
            kill_left (ctx, run);
        }
    } else if (!order) {
        remove_run (self, i);
        return false;
    } else if (!self->closing && (!run->followed || order->attempt != run->state.attempt)) {
        if (order->stop) {
            follow (run, order);
            set_phase (self, run, TASK_STOPPED, "stopped before it was started");
        } else if (order->finishing)
            resume_outputs (self, ctx, run, order);
        else
            begin (self, ctx, run, order);
    }
    return true;
}

static void pursue_all (executor_t *self, context_t *ctx)
{
    if (self->orders && !self->paused)
        for (size_t i = 0; i < self->runs.count;)
            i += pursue (self, ctx, i);
}

/*  ---- orders ---------------------------------------------------------------------------- */

static run_t *find_or_add_run (executor_t *self, const task_order_t *order)
{
    for (size_t i = 0; i < self->runs.count; i++)
        if (self->runs.items[i]->state.rank == order->rank &&
            !strcmp (self->runs.items[i]->job_id, order->job_id))
            return self->runs.items[i];
    run_t *run = memory_new (sizeof (*run));
    snprintf (run->job_id, sizeof (run->job_id), "%s", order->job_id);
    run->state.rank = order->rank;
    return *array_add (&self->runs) = run;
}

static void take_orders (executor_t *self, const message_t *message)
{
    const task_orders_t *orders = message->body;
    if (self->orders)
        message_release ((message_t **)&self->orders);
    self->orders = message_retain ((message_t *)message);
    self->changed |= self->is_adopting;
    for (size_t i = 0; i < self->runs.count; i++)
        self->runs.items[i]->order = NULL;
    for (size_t i = 0; i < orders->tasks.count; i++)
        find_or_add_run (self, &orders->tasks.items[i])->order = &orders->tasks.items[i];
}

/*  ---- checkpoints ----------------------------------------------------------------------- */

/*  The timers of a run have its number; those for checkpoints have the negative number. */
static void copy_later (context_t *ctx, run_t *run, int64_t delay_ns)
{
    context_cancel (ctx, run->copy_timer);
    if (run->copies.paths.count)
        run->copy_timer =
            context_after (ctx, run->is_copy_awaited ? 0 : delay_ns, (uint64_t)-run->id);
}

static void take_awaited (executor_t *self, context_t *ctx, const copy_awaited_t *awaited)
{
    for (size_t i = 0; i < self->runs.count; i++) {
        run_t *run = self->runs.items[i];
        if (!run->id || run->sets_up || run->state.rank != awaited->rank ||
            strcmp (run->job_id, awaited->job_id) != 0)
            continue;
        run->is_copy_awaited = true;
        if (!run->copy_request)
            copy_later (ctx, run, 0);
    }
}

/*  Copies the newest checkpoint to the masters, if there is a new one. Returns the request. */
static uint64_t ask_to_copy (context_t *ctx, const run_t *run, int64_t timeout_ms)
{
    address_t files = address_local ("task_files", 0);
    return context_request (ctx, &files, &bundle_pack_record, &run->copies, timeout_ms);
}

/*  Looks again later. A pause that is as long as the last copy took leaves half of the bandwidth to
    the other ranks of this worker. */
static void take_copied (executor_t *self, context_t *ctx, run_t *run, const message_t *reply)
{
    const bundle_packed_t *packed = message_body (reply, bundle_packed);
    const failure_t *failure = message_body (reply, failure);
    int64_t pause_ns = context_now (ctx) - run->copy_ns;
    char reason[sizeof (run->reason)];
    snprintf (reason, sizeof (reason), "%s", run->left_out);
    run->copy_request = 0;
    if (!run->id)
        return;
    self->changed |= run->state.reason != run->reason;
    run->state.reason = run->reason;
    if (!packed && (!failure || failure->code != NEXUS_UNAVAILABLE))
        snprintf (reason, sizeof (reason), "its newest checkpoint is not copied: %s",
                  failure && failure->text ? failure->text : "the masters do not answer");
    if (strcmp (reason, run->reason) && !run->left) {
        if (strcmp (reason, run->left_out))
            log_warning (context_log (ctx), "a checkpoint is not copied to the masters",
                         LOG_TEXT ("job", run->job_id), LOG_UINT ("rank", run->state.rank),
                         LOG_TEXT ("reason", reason));
        set_phase (self, run, TASK_RUNNING, reason);
    }
    copy_later (ctx, run,
                pause_ns > MS_TO_NS (COPY_PERIOD_MS) ? pause_ns : MS_TO_NS (COPY_PERIOD_MS));
}

/*  ---- from "process" -------------------------------------------------------------------- */

static run_t *find_run (const executor_t *self, int64_t id)
{
    for (size_t i = 0; id && i < self->runs.count; i++)
        if (self->runs.items[i]->id == id)
            return self->runs.items[i];
    return NULL;
}

static void report_peak (executor_t *self, run_t *run)
{
    run->state.memory_peak = run->memory_peak;
    self->changed = true;
}

/*  The number of reports grows only with the logarithm of the peak. */
static bool has_peak_grown (const run_t *run)
{
    return run->memory_peak > run->state.memory_peak + run->state.memory_peak / 8;
}

static void report_grown_peaks (executor_t *self)
{
    self->peaks_timer = 0;
    for (size_t i = 0; i < self->runs.count; i++)
        if (has_peak_grown (self->runs.items[i]))
            report_peak (self, self->runs.items[i]);
}

/*  Tells the user, once, of a rank that could use a GPU and has none. A job that chooses the GPUs itself, or
    hides them, knows that. */
static void note_missed_gpus (executor_t *self, context_t *ctx, run_t *run)
{
    const address_t logs = address_local ("logs", 0);
    if (run->state.missed_gpus || run->need.gpus || !run->order)
        return;
    for (size_t i = 0; i < run->order->spec.env.count; i++)
        if (!strcmp (run->order->spec.env.items[i].key, "CUDA_VISIBLE_DEVICES"))
            return;
    run->state.missed_gpus = self->changed = true;
    context_send (ctx, &logs, &rank_notice_record,
                  &(rank_notice_t){run->job_id, run->state.rank, run->state.attempt,
                                  "this rank " TASK_MISSED_GPUS});
}

static void kill_without_grace (context_t *ctx, run_t *run)
{
    if (run->killed)
        return;
    context_cancel (ctx, run->kill_timer);
    run->stopping = true;
    kill_left (ctx, run);
}

static void take_peak (executor_t *self, context_t *ctx, const memory_peak_t *peak)
{
    run_t *run = find_run (self, peak->id);
    if (!run || self->paused)
        return;
    if (peak->wants_gpu)
        note_missed_gpus (self, ctx, run);
    const uint64_t limit = run->need.memory;
    bool crosses = peak->must_end || (limit && run->memory_peak <= limit && peak->bytes > limit);
    if (peak->bytes > run->memory_peak) /* after a restart, the measurement begins at 0 */
        run->memory_peak = peak->bytes;
    if (crosses) {
        log_warning (context_log (ctx),
                     peak->must_end ? "a task uses more memory than it asked for: it is killed"
                                    : "a task uses more memory than it asked for. To kill such "
                                      "tasks, set tasks.memory_limit: enforce",
                     LOG_TEXT ("job", run->job_id), LOG_UINT ("rank", run->state.rank),
                     LOG_UINT ("bytes", peak->bytes), LOG_UINT ("limit", limit));
        run->state.out_of_memory = peak->must_end && !run->left;
        report_peak (self, run);
    } else if (!self->peaks_timer && has_peak_grown (run))
        self->peaks_timer = context_after (ctx, MS_TO_NS (PEAKS_MS), 0);
    if (peak->must_end)
        kill_without_grace (ctx, run);
}

static void take_excess (executor_t *self, context_t *ctx, const memory_excess_t *excess)
{
    const address_t logs = address_local ("logs", 0);
    run_t *run = find_run (self, excess->id);
    char text[300];
    if (!run || self->paused)
        return;
    log_warning (context_log (ctx),
                 excess->must_end ? "jobs use more memory than this worker offers: a task is killed"
                                  : "jobs use more memory than this worker offers. To prevent "
                                    "that, set tasks.memory_limit: total",
                 LOG_TEXT ("job", run->job_id), LOG_UINT ("rank", run->state.rank),
                 LOG_UINT ("bytes", excess->total), LOG_UINT ("offer", excess->offer));
    if (!excess->must_end) {
        snprintf (text, sizeof (text), "this rank takes too much memory: %s",
                  task_memory_explain_excess (excess->bytes, excess->total, excess->offer).text);
        context_send (ctx, &logs, &rank_notice_record,
                      &(rank_notice_t){run->job_id, run->state.rank, run->state.attempt, text});
        return;
    }
    run->excess = *excess;
    run->state.out_of_memory = !run->left;
    if (!run->sets_up && excess->bytes > run->memory_peak)
        run->memory_peak = excess->bytes;
    kill_without_grace (ctx, run);
}

/*  Notes that a task can't start. Another worker gets it, if there is one. */
static void fail_start (executor_t *self, context_t *ctx, run_t *run, const char *reason)
{
    run->state.exit_code = 127;
    run->state.not_started = true;
    set_phase (self, run, TASK_FAILED, reason);
    log_warning (context_log (ctx), "a task could not start; another worker tries, if there is one",
                 LOG_TEXT ("job", run->job_id), LOG_UINT ("rank", run->state.rank),
                 LOG_TEXT ("reason", run->reason));
}

static const char *explain_refusal (const message_t *reply)
{
    const failure_t *failure = message_body (reply, failure);
    return failure && failure->text ? failure->text : "the worker could not start it";
}

static void take_files (executor_t *self, context_t *ctx, run_t *run, const message_t *reply)
{
    const bundle_unpacked_t *unpacked = message_body (reply, bundle_unpacked);
    const failure_t *failure = message_body (reply, failure);
    run->files_request = 0;
    run->state.reason = run->reason;
    /*  While the job's files came, ranks that run have replaced their checkpoints. */
    if (failure && failure->code == NEXUS_NOT_FOUND &&
        sum_copies (run->order) != run->asked_copies) {
        ask_for_files (ctx, run, run->order);
        return;
    }
    if (!unpacked) {
        fail_start (self, ctx, run, explain_refusal (reply));
        return;
    }
    if (unpacked->left_out && *unpacked->left_out) {
        snprintf (run->left_out, sizeof (run->left_out), "started without %s", unpacked->left_out);
        log_warning (context_log (ctx), "a task starts without a checkpoint",
                     LOG_TEXT ("job", run->job_id), LOG_UINT ("rank", run->state.rank),
                     LOG_TEXT ("which", unpacked->left_out));
    }
    set_up (self, ctx, run);
}

static void take_started (executor_t *self, context_t *ctx, run_t *run, const message_t *reply)
{
    run->start_request = 0;
    const process_started_t *started = message_body (reply, process_started);
    if (started && run->sets_up)
        run->id = started->id;
    else if (started) {
        run->id = started->id;
        run->state.pid = started->pid;
        run->state.key = started->key;
        set_phase (self, run, TASK_RUNNING, run->left_out);
        copy_later (ctx, run, MS_TO_NS (run->copies.announce ? ANNOUNCE_MS : COPY_PERIOD_MS));
    } else
        fail_start (self, ctx, run, explain_refusal (reply));
}

static void take_phase (executor_t *self, const preparation_phase_t *phase)
{
    run_t *run = find_run (self, phase->id);
    if (run && run->sets_up)
        set_phase (self, run, TASK_ASSIGNED, phase->text);
    else if (run) {
        snprintf (run->gpu_fault, sizeof (run->gpu_fault), "%s", phase->text);
        self->changed = true;
    }
}

/*  Sets the reason why the first process has ended, for the job's record. */
static void explain_end (const executor_t *self, const run_t *run, const process_ended_t *ended,
                         char *text, size_t size)
{
    int64_t exit_code = ended->exit_code, number = exit_code - 128;
    const char *name = signal_name (number);
    if (ended->names_process && !run->state.out_of_memory) {
        const int used = snprintf (text, size, "process %" PRIu64 " ", ended->process);
        text += used;
        size -= (size_t)used;
    }
    const task_orders_t *orders = self->orders ? self->orders->body : NULL;
    if (run->state.out_of_memory && (run->excess.total || run->sets_up || !run->need.memory))
        snprintf (text, size, "out of memory: %s",
                  task_memory_explain_excess (run->excess.bytes, run->excess.total,
                                              orders ? orders->capacity.memory : run->excess.offer)
                      .text);
    else if (run->state.out_of_memory)
        snprintf (text, size, "%s",
                  task_memory_explain_kill (run->memory_peak, run->need.memory).text);
    else if (run->stopped && run->killed && !self->kill_all && number == SIGKILL)
        snprintf (text, size, "killed: still running after its grace period");
    else if (number == SIGKILL && !run->killed)
        snprintf (text, size,
                  "killed by signal 9 (SIGKILL): often the worker was out of memory (dmesg there "
                  "shows it)");
    else if (name && run->stopped && !strcmp (name, run->signal))
        snprintf (text, size, "stopped by Nexus with SIG%s", name);
    else if (name)
        snprintf (text, size, "killed by signal %" PRId64 " (SIG%s)", number, name);
    else if (number > 0 && number < NSIG)
        snprintf (text, size, "killed by signal %" PRId64, number);
    else
        snprintf (text, size, "exited with code %" PRId64 "%s%s", exit_code,
                  ended->error && *ended->error ? ": " : "", ended->error ? ended->error : "");
}

/*  Reports the end of a task: its processes have ended, and its outputs are stored. */
static void end_run (executor_t *self, context_t *ctx, run_t *run, const char *reason)
{
    run->state.pid = 0;
    run->state.finishing = false;
    run->state.key = (record_key_t){{0}};
    set_phase (self, run, run->ending, reason);
    log_info (context_log (ctx), "task has ended", LOG_TEXT ("job", run->job_id),
              LOG_UINT ("rank", run->state.rank), LOG_UINT ("attempt", run->state.attempt),
              LOG_TEXT ("how", run->reason));
}

/*  Stores the outputs of a run whose processes have ended. Without any, the run has ended, too. */
static void store_outputs (executor_t *self, context_t *ctx, run_t *run, const char *reason)
{
    if (!run->outputs.paths.count || self->kill_all) {
        end_run (self, ctx, run, reason);
        return;
    }
    address_t files = address_local ("task_files", 0);
    set_phase (self, run, TASK_RUNNING, reason);
    run->state.finishing = run->ending == TASK_SUCCEEDED;
    run->store_request =
        context_request (ctx, &files, &bundle_pack_record, &run->outputs, OUTPUTS_TIMEOUT_MS);
}

enum { REASON_START = 91 }; /* what is kept of a reason when a remark follows it */

/*  Continues when the last checkpoint of a run is copied, or can't be. */
static void take_last_copied (executor_t *self, context_t *ctx, run_t *run, const message_t *reply)
{
    const failure_t *failure = message_body (reply, failure);
    char reason[sizeof (run->reason)], start[REASON_START], whole[2 * sizeof (reason)];
    run->last_request = 0;
    /*  After the first refusal, a smaller copy follows. */
    if (run->copies.final && !run->is_refused && !self->closing && failure &&
        (failure->code == NEXUS_EXHAUSTED || failure->code == NEXUS_INVALID)) {
        run->is_refused = true;
        run->last_request = ask_to_copy (ctx, run, COPY_TIMEOUT_MS);
        return;
    }
    if (failure)
        snprintf (whole, sizeof (whole), "%s; its newest checkpoint is not copied: %s",
                  shorten_text (run->reason, start, sizeof (start)),
                  failure->text ? failure->text : "");
    store_outputs (self, ctx, run,
                   shorten_text (failure ? whole : run->reason, reason, sizeof (reason)));
}

/*  how: the end of the preparer, as for a program. */
static void end_set_up (executor_t *self, context_t *ctx, run_t *run, const process_ended_t *ended,
                        const char *how)
{
    char reason[sizeof (run->reason) + 30];
    bool explained = ended->error && *ended->error;
    snprintf (reason, sizeof (reason), "%s%s",
              explained ? "" : "its set-up has ended: ", explained ? ended->error : how);
    bool timed_out = run->ending == TASK_STOPPED && is_overdue (ctx, run) && run->order &&
                     !run->order->stop && run->order->attempt == run->state.attempt;
    if (timed_out) {
        snprintf (reason, sizeof (reason),
                  "its set-up has not ended within setup_timeout (%s): see in its log where it "
                  "hangs, or raise the limit",
                  figure_exact ("ms", run->order->spec.setup_timeout_ms).text);
        run->ending = TASK_FAILED;
    }
    context_cancel (ctx, run->setup_timer);
    run->sets_up = false;
    run->is_set_up = ended->exit_code == 0;
    run->state.exit_code = 0;
    run->state.out_of_memory = false; /* that is about the program */
    run->has_pulled = ended->image_digest && *ended->image_digest;
    if (run->has_pulled) {
        snprintf (run->image_digest, sizeof (run->image_digest), "%s", ended->image_digest);
        set_phase (self, run, TASK_ASSIGNED,
                   "waits until the masters know the digest of its image");
    }
    if (run->ending == TASK_STOPPED)
        stop_unstarted (self, ctx, run);
    else if (run->is_set_up)
        run->ready = true;
    else if (!timed_out && (ended->exit_code == PREPARER_WORKER_LACKS || !explained))
        fail_start (self, ctx, run, reason);
    else {
        run->state.exit_code = ended->exit_code;
        run->state.setup_failed = true;
        end_run (self, ctx, run, reason);
    }
}

/*  Returns true if the rank is unlikely to start again. Only the masters know for sure. */
static bool is_final (const run_t *run)
{
    const task_order_t *order = run->order;
    if (!order || !order->keeps_last || order->attempt != run->state.attempt)
        return false;
    if (run->ending == TASK_SUCCEEDED) /* the training has had its checkpoints, if there is one */
        return order->job_ends || (order->spec.aggregation.shards && !order->stop);
    return order->job_ends ||
           (run->ending == TASK_FAILED && (order->last_attempt || run->state.unrunnable ||
                                           run->state.exit_code == GANG_EXIT_REFUSED));
}

/*  Copies what a rank has left, if it or a later job may start with that. Then stores its outputs. */
static void copy_last (executor_t *self, context_t *ctx, run_t *run, const char *reason)
{
    const bool succeeded = run->ending == TASK_SUCCEEDED;
    const bool restarts = !succeeded && run->order &&
                          (run->order->restarts || (self->closing && !run->order->stop));
    const bool final = is_final (run);
    if (!run->copies.paths.count || self->kill_all || (!restarts && !final)) {
        store_outputs (self, ctx, run, reason);
        return;
    }
    set_phase (self, run, TASK_RUNNING, reason);
    run->state.finishing = succeeded;
    run->copies.ended = true;
    run->copies.final = final;
    run->is_refused = false;
    run->copies.only_model = succeeded && !run->order->job_ends;
    run->last_request = ask_to_copy (ctx, run,
                                     self->closing ? CLOSING_COPY_TIMEOUT_MS
                                     : final       ? COPY_TIMEOUT_MS
                                                   : LAST_COPY_TIMEOUT_MS);
}

static void take_ended (executor_t *self, context_t *ctx, const process_ended_t *ended)
{
    run_t *run = find_run (self, ended->id);
    char reason[sizeof (run->reason)];
    if (!run)
        return;
    context_cancel (ctx, run->kill_timer);
    run->id = 0;
    if (ended->out_of_memory && ended->exit_code) {
        run->state.out_of_memory = true;
        if (!run->sets_up && run->memory_peak < run->need.memory)
            run->memory_peak = run->need.memory;
    }
    /*  A program that loses a child to SIGKILL may still exit with 0 before it is killed itself. */
    run->state.exit_code = run->state.out_of_memory ? 128 + SIGKILL : ended->exit_code;
    run->state.memory_peak = run->memory_peak;
    run->state.unrunnable = ended->unrunnable;
    explain_end (self, run, ended, reason, sizeof (reason));
    run->ending = run->stopped                ? TASK_STOPPED
                  : run->state.exit_code == 0 ? TASK_SUCCEEDED
                                              : TASK_FAILED;
    run->left = run->stopping = run->stopped = run->killed = run->stuck = false;
    run->excess = (memory_excess_t){0};
    if (run->sets_up) {
        end_set_up (self, ctx, run, ended, reason);
        return;
    }
    copy_last (self, ctx, run, reason);
}

/*  Continues when the outputs of a task are stored, or can't be. The job's record says what is
    missing. */
static void take_stored (executor_t *self, context_t *ctx, run_t *run, const message_t *reply)
{
    const bundle_packed_t *stored = message_body (reply, bundle_packed);
    const failure_t *failure = message_body (reply, failure);
    char reason[sizeof (run->reason)], start[REASON_START], whole[2 * sizeof (reason)];
    run->store_request = 0;
    if (run->outputs.resumes && failure && failure->code == NEXUS_CORRUPT) {
        run->ending = TASK_STOPPED; /* so it runs again */
        end_run (self, ctx, run, failure->text);
        return;
    }
    run->state.outputs_lost = !stored || stored->kept.files;
    shorten_text (run->reason, start, sizeof (start));
    if (!stored)
        snprintf (whole, sizeof (whole), "%s; its outputs are lost: %s", start,
                  failure && failure->text ? failure->text : "the worker could not store them");
    else if (stored->kept.files)
        snprintf (whole, sizeof (whole), "%s; %s stay%s on its worker: %s", start,
                  stored->kept.names, stored->kept.files == 1 ? "s" : "", stored->kept.why);
    else if (stored->left_out && *stored->left_out)
        snprintf (whole, sizeof (whole), "%s; outputs: left out %s",
                  shorten_text (run->reason, start, REASON_START / 2), stored->left_out);
    else if (stored->unmatched.count && run->ending != TASK_FAILED) /* a failure explains it */
        snprintf (whole, sizeof (whole), "%s; outputs: no file matches \"%s\"", start,
                  stored->unmatched.items[0]);
    else
        snprintf (whole, sizeof (whole), "%s", run->reason);
    end_run (self, ctx, run, shorten_text (whole, reason, sizeof (reason)));
}

static void take_reply (executor_t *self, context_t *ctx, const message_t *reply)
{
    for (size_t i = 0; i < self->runs.count; i++) {
        run_t *run = self->runs.items[i];
        if (run->start_request == reply->correlation)
            take_started (self, ctx, run, reply);
        else if (run->files_request == reply->correlation && !self->paused)
            take_files (self, ctx, run, reply);
        else if (run->store_request == reply->correlation)
            take_stored (self, ctx, run, reply);
        else if (run->last_request == reply->correlation)
            take_last_copied (self, ctx, run, reply);
        else if (run->copy_request == reply->correlation)
            take_copied (self, ctx, run, reply);
        else
            continue;
        return;
    }
}

/*  Shows how far the files of a run have come. The failure ends a fetch that no run waits for. */
static void take_progress (executor_t *self, context_t *ctx, const message_t *message)
{
    const pack_progress_t *progress = message->body;
    uint64_t request = progress->request;
    for (size_t i = 0; request && i < self->runs.count; i++) {
        run_t *run = self->runs.items[i];
        if (request != run->files_request && request != run->store_request &&
            request != run->last_request && (request != run->copy_request || !run->id))
            continue;
        self->changed |= strcmp (run->state.reason, progress->text) != 0;
        snprintf (run->progress, sizeof (run->progress), "%s", progress->text);
        run->state.reason = run->progress;
        /*  The masters may be gone for good. The outputs are sent after the next start. */
        if (!self->closing || strncmp (progress->text, PACK_WAITS, strlen (PACK_WAITS)) != 0)
            run->waits_ns = 0;
        else if (!run->waits_ns)
            run->waits_ns = context_now (ctx);
        else
            run->given_up = context_now (ctx) - run->waits_ns >= MS_TO_NS (CLOSING_COPY_TIMEOUT_MS);
        context_reply (ctx, message, &done_record, &(done_t){0});
        return;
    }
    context_reply_failure (ctx, message, NEXUS_NOT_FOUND, "no rank waits for these files");
}

static void take_main_ended (executor_t *self, context_t *ctx, const main_process_ended_t *left)
{
    run_t *run = find_run (self, left->id);
    if (!run)
        return;
    run->left = true;
    if (!run->stopping)
        log_info (context_log (ctx),
                  "a task's program has ended and left other processes running: they are stopped",
                  LOG_TEXT ("job", run->job_id), LOG_UINT ("rank", run->state.rank));
}

/*  ---- the worker ends ------------------------------------------------------------------- */

/*  Counts the tasks that the worker waits for. Tasks that did not end after SIGKILL do not count,
    and outputs do not if the worker ends at once or no master takes them. */
static uint64_t count_live (const executor_t *self, int64_t *ret_grace_ms)
{
    uint64_t count = 0;
    *ret_grace_ms = 0;
    for (size_t i = 0; i < self->runs.count; i++) {
        const run_t *run = self->runs.items[i];
        if (!is_live (run) || run->stuck || run->given_up ||
            ((run->last_request || run->store_request) && self->kill_all))
            continue;
        count++;
        if (run->grace_ms > *ret_grace_ms)
            *ret_grace_ms = run->grace_ms;
    }
    return count;
}

static void take_close (executor_t *self, context_t *ctx, const message_t *message)
{
    int64_t grace_ms;
    uint64_t count = count_live (self, &grace_ms);
    self->changed |= !self->closing; /* so that the masters place no new tasks here */
    self->closing = true;
    self->closer = message->from;
    self->kill_all = ((const tasks_stop_t *)message->body)->now;
    if (count && self->kill_all)
        log_warning (context_log (ctx), "this worker ends and kills its tasks",
                     LOG_UINT ("tasks", count));
    else if (count)
        log_info (context_log (ctx),
                  "this worker ends: it has asked its tasks to stop, and waits for them. A second "
                  "signal kills them at once",
                  LOG_UINT ("tasks", count), LOG_INT ("grace_ms", grace_ms));
    for (size_t i = 0; self->kill_all && i < self->runs.count; i++)
        if (self->runs.items[i]->stopping && !self->runs.items[i]->killed) {
            context_cancel (ctx, self->runs.items[i]->kill_timer);
            kill_left (ctx, self->runs.items[i]);
        }
}

static void tell_closer (executor_t *self, context_t *ctx)
{
    int64_t grace_ms;
    if (!self->closing || !*self->closer.actor || count_live (self, &grace_ms))
        return;
    context_send (ctx, &self->closer, &tasks_stopped_record,
                  &(tasks_stopped_t){.now = self->kill_all});
    self->closer = (address_t){.actor = ""};
}

/*  ---- a restart of the worker ----------------------------------------------------------- */

static void leave_run (adoption_t *adoption, const run_t *run)
{
    adopted_run_t item = {.state = run->state,
                          .need = run->need,
                          .gpus = run->gpus,
                          .signal = run->signal,
                          .grace_ms = run->grace_ms,
                          .id = run->id,
                          .sets_up = run->sets_up,
                          .is_set_up = run->is_set_up,
                          .ready = run->ready,
                          .left = run->left,
                          .stopping = run->stopping,
                          .stopped = run->stopped,
                          .killed = run->killed,
                          .kill_ns = run->kill_ns,
                          .memory_peak = run->memory_peak,
                          .outputs = run->outputs,
                          .copies = run->copies,
                          .left_out = adopted_text (run->left_out),
                          .ending = (int)run->ending,
                          .copies_last = run->last_request != 0,
                          .stores = run->store_request != 0,
                          .setup_due_ns = run->setup_due_ns,
                          .has_pulled = run->has_pulled};
    item.state.reason = adopted_text (run->reason);
    item.state.gpu_fault = adopted_text (run->gpu_fault);
    adoption_put (adoption, &adopted_run_record, &item);
}

static void adopt_run (executor_t *self, context_t *ctx, const adopted_run_t *former)
{
    run_t *run = *array_add (&self->runs) = memory_new (sizeof (*run));
    *run = (run_t){.state = former->state,
                   .followed = true,
                   .need = former->need,
                   .grace_ms = former->grace_ms,
                   .id = former->id,
                   .sets_up = former->sets_up,
                   .setup_due_ns = former->setup_due_ns,
                   .is_set_up = former->is_set_up,
                   .has_pulled = former->has_pulled,
                   .ready = former->ready,
                   .left = former->left,
                   .stopping = former->stopping,
                   .stopped = former->stopped,
                   .killed = former->killed,
                   .kill_ns = former->kill_ns,
                   .memory_peak = former->memory_peak,
                   .ending = (task_phase_t)former->ending};
    snprintf (run->job_id, sizeof (run->job_id), "%s", former->state.job_id);
    snprintf (run->reason, sizeof (run->reason), "%s", former->state.reason);
    snprintf (run->signal, sizeof (run->signal), "%s", former->signal);
    snprintf (run->left_out, sizeof (run->left_out), "%s", former->left_out);
    snprintf (run->image_digest, sizeof (run->image_digest), "%s", former->state.image_digest);
    snprintf (run->gpu_fault, sizeof (run->gpu_fault), "%s", former->state.gpu_fault);
    run->state.image_digest = run->image_digest;
    run->state.gpu_fault = run->gpu_fault;
    run->state.job_id = run->job_id;
    run->state.reason = run->reason;
    if (record_clone (&bundle_pack_record, &former->outputs, &run->arena, &run->outputs))
        run->outputs = (bundle_pack_t){.paths.count = 0};
    if (record_clone (&bundle_pack_record, &former->copies, &run->arena, &run->copies))
        run->copies = (bundle_pack_t){.paths.count = 0};
    note_gpus (run, &former->gpus);
    address_t files = address_local ("task_files", 0);
    if (former->copies_last)
        run->last_request =
            ask_to_copy (ctx, run, run->copies.final ? COPY_TIMEOUT_MS : LAST_COPY_TIMEOUT_MS);
    if (former->stores)
        run->store_request =
            context_request (ctx, &files, &bundle_pack_record, &run->outputs, OUTPUTS_TIMEOUT_MS);
}

static void resume (executor_t *self, context_t *ctx)
{
    address_t process = process_address ();
    context_send (ctx, &process, &restart_pause_record, &(restart_pause_t){.on = false});
    self->paused = self->is_adopting = false;
    self->changed = true;
    for (size_t i = 0; i < self->runs.count; i++) {
        run_t *run = self->runs.items[i];
        if (run->id && run->stopping)
            set_kill_timer (ctx, run, run->kill_ns - context_now (ctx));
        else if (run->id && run->sets_up)
            set_setup_timer (ctx, run);
        else if (run->id)
            copy_later (ctx, run, MS_TO_NS (ANNOUNCE_MS));
    }
}

static void take_pause (executor_t *self, context_t *ctx, const message_t *message)
{
    if (self->closing)
        context_reply_failure (ctx, message, NEXUS_CONFLICT, "it is stopping");
    else if (self->is_adopting)
        context_reply_failure (ctx, message, NEXUS_CONFLICT, "it is still starting: try again");
    else {
        self->paused = true;
        context_reply (ctx, message, &done_record, &(done_t){0});
    }
}

/*  ---- the actor ------------------------------------------------------------------------- */

static int executor_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    executor_t *self = state;
    (void)error;
    self->adoption = (adoption_t *)args;
    self->paused = self->is_adopting = adoption_is_loaded (self->adoption);
    ADOPTION_EACH (item, self->adoption, adopted_run, 0)
        adopt_run (self, ctx, item->body);
    return 0;
}

/*  Returns the states of all runs. The caller frees tasks.items. */
static task_states_t list_states (const executor_t *self)
{
    task_states_t states = {
        .tasks = {memory_new ((self->runs.count + 1) * sizeof (task_state_t)), 0},
        .closing = self->closing};
    for (size_t i = 0; i < self->runs.count; i++) {
        const run_t *run = self->runs.items[i];
        if (!run->followed)
            continue;
        states.tasks.items[states.tasks.count] = run->state;
        states.tasks.items[states.tasks.count++].sends_files = run->state.reason == run->progress;
    }
    return states;
}

static void report (const executor_t *self, context_t *ctx)
{
    task_states_t states = list_states (self);
    address_t agent = address_local ("agent", 0);
    context_send (ctx, &agent, &task_states_record, &states);
    free (states.tasks.items);
}

static void answer_states (const executor_t *self, context_t *ctx, const message_t *message)
{
    task_states_t states = list_states (self);
    context_reply (ctx, message, &task_states_record, &states);
    free (states.tasks.items);
}

static void executor_receive (void *state, context_t *ctx, const message_t *message)
{
    executor_t *self = state;
    if (message->role != ROLE_LOCAL)
        return;
    const restart_pause_t *pause = message_body (message, restart_pause);
    if (self->is_adopting && (message_body (message, tasks_stop) || (pause && !pause->on)))
        resume (self, ctx);
    if (message->flags & MESSAGE_REPLY)
        take_reply (self, ctx, message);
    else if (message_body (message, task_orders))
        take_orders (self, message);
    else if (message_body (message, preparation_phase))
        take_phase (self, message->body);
    else if (message_body (message, pack_progress))
        take_progress (self, ctx, message);
    else if (message_body (message, copy_awaited))
        take_awaited (self, ctx, message->body);
    else if (message_body (message, main_process_ended))
        take_main_ended (self, ctx, message->body);
    else if (message_body (message, process_ended))
        take_ended (self, ctx, message->body);
    else if (message_body (message, memory_peak))
        take_peak (self, ctx, message->body);
    else if (message_body (message, memory_excess))
        take_excess (self, ctx, message->body);
    else if (pause && pause->on)
        take_pause (self, ctx, message);
    else if (message_body (message, tasks_stop) && !self->paused)
        take_close (self, ctx, message);
    else if (message_body (message, task_states_get))
        answer_states (self, ctx, message);
    else if (!pause)
        return;
    pursue_all (self, ctx);
}

/*  A job that has not chosen a limit keeps a set-up that has printed anything in the last hour. */
static void take_setup_limit (executor_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->runs.count; i++) {
        run_t *run = self->runs.items[i];
        if (!is_overdue (ctx, run) || run->stopping || !run->order ||
            job_has_own_setup_timeout (&run->order->spec))
            continue;
        const char *silence = strstr (run->state.reason, SETUP_SILENCE);
        if (!silence || strtoul (silence + strlen (SETUP_SILENCE), NULL, 10) < SILENT_MINUTES) {
            run->setup_due_ns = context_now (ctx) + MS_TO_NS (60000);
            set_setup_timer (ctx, run);
        }
    }
    pursue_all (self, ctx);
}

static void executor_timer (void *state, context_t *ctx, uint64_t timer, uint64_t id)
{
    executor_t *self = state;
    int64_t number = (int64_t)id;
    run_t *run = self->paused ? NULL : find_run (self, number < 0 ? -number : number);
    if (timer == self->peaks_timer)
        report_grown_peaks (self);
    else if (!number)
        take_setup_limit (self, ctx);
    else if (number < 0) {
        if (run && !run->stopping) {
            run->copy_ns = context_now (ctx);
            run->is_copy_awaited = false;
            run->copy_request = ask_to_copy (ctx, run, COPY_TIMEOUT_MS);
        }
    } else if (run && !run->killed)
        kill_left (ctx, run);
    else if (run) {
        run->stuck = true;
        log_error (context_log (ctx),
                   "processes of a task do not end, although they were killed: the kernel waits "
                   "for a disk, a network file system or a driver. Their resources stay in use",
                   LOG_TEXT ("job", run->job_id), LOG_UINT ("rank", run->state.rank));
    }
}

static void executor_end_turn (void *state, context_t *ctx)
{
    executor_t *self = state;
    if (self->changed)
        report (self, ctx);
    self->changed = false;
    tell_closer (self, ctx);
}

static void executor_stop (void *state, context_t *ctx)
{
    executor_t *self = state;
    (void)ctx;
    for (size_t i = 0; adoption_has_begun (self->adoption) && i < self->runs.count; i++)
        if (self->runs.items[i]->followed && !self->runs.items[i]->files_request)
            leave_run (self->adoption, self->runs.items[i]);
    while (self->runs.count)
        remove_run (self, self->runs.count - 1);
    array_free (&self->runs);
    if (self->orders)
        message_release ((message_t **)&self->orders);
}

const behaviour_t executor_behaviour = {
    .name = "executor",
    .state_size = sizeof (executor_t),
    .start = executor_start,
    .receive = executor_receive,
    .timer = executor_timer,
    .end_turn = executor_end_turn,
    .stop = executor_stop,
};
