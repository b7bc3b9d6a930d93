/*  memory_watch - the I/O actor that measures the memory of tasks */
#include "actors/executor/resources/memory_watch.h"

#include "actors/executor/resources/cpu_usage.h"
#include "actors/executor/resources/memory_sum.h"
#include "actors/protocol/messages/machine_status.h"
#include "actors/protocol/messages/worker_terms.h"

#include <stdio.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <time.h>
#include <unistd.h>

#define RECORD_SELF memory_watch_t
RECORD_DEFINE (memory_watch, 850, 0, "Measure the memory of a task.", MEMORY_WATCH)
#undef RECORD_SELF
#define RECORD_SELF memory_peak_t
RECORD_DEFINE (memory_peak, 851, 0, "A task uses more memory than before.", MEMORY_PEAK)
#undef RECORD_SELF
#define RECORD_SELF memory_excess_t
RECORD_DEFINE (memory_excess, 852, 0, "A worker uses more memory than it offers.", MEMORY_EXCESS)
#undef RECORD_SELF

enum {
    PAUSE_MIN_MS = 50,
    PAUSE_MAX_MS = 1000,
    GROWTH_PER_MS = 4 << 20, /* bytes; about what two threads can fill */
    /*  After work, a pause that is so many times as long as the processor time that it took. */
    REST_FACTOR = 50,
    CALM_REST_FACTOR = 250, /* the task has no limit, and does not seem to pass its peak */
    URGENT_REST_FACTOR = 4
};

enum { TIMER_LOOK, TIMER_SAMPLE };

typedef struct {
    pid_t shim;
    uint64_t claim, limit, peak;
    uint64_t estimate;     /* at the last look */
    uint64_t bytes, bound; /* at the last exact measurement */
    int64_t measured_ns;   /* when that was */
    int64_t cost_ns;       /* ... and its processor time */
    int64_t started_ns, due_ns;
    bool wants_gpu, prepares;
    bool is_judged;   /* it ends, or has had its warning; so it no longer counts for the sum */
    int scratch;      /* as in its memory_watch */
    dev_t device;     /* of that */
    uint64_t sharers; /* the most tasks that have had it at a time */
    char job_id[64];
    uint64_t rank, attempt;
    cpu_meter_t cpu;
    usage_figures_t used; /* at the last sample */
    bool is_sampled; /* since the last exact measurement; the next sample needs another one */
} watched_t;

typedef struct {
    const memory_watch_args_t *args;
    ARRAY (watched_t) tasks;
    process_list_t processes;
    int64_t list_due_ns, total_due_ns;
    uint64_t total; /* bytes of all work, at the last look */
    uint64_t told_bytes; /* of the worker itself, as "owner" knows them */
    uint64_t timer;
    cpu_meter_t cpu; /* of the machine */
    message_t *gpus; /* the last gpu_samples, retained; or NULL */
    int64_t gpus_ns; /* when that came */
} watcher_t;

static int64_t processor_ns (void)
{
    struct timespec time = {0};
    clock_gettime (CLOCK_THREAD_CPUTIME_ID, &time);
    return time.tv_sec * 1000000000LL + time.tv_nsec;
}

/*  Returns true if the task would pass its limit for the first time with so many bytes. */
static bool crosses_limit (const watched_t *task, uint64_t bytes)
{
    return task->limit && task->peak <= task->limit && bytes > task->limit;
}

/*  Its part does not grow when another rank ends. */
static uint64_t measure_files (const watcher_t *self, watched_t *task)
{
    struct statfs status;
    uint64_t sharers = 0;
    if (task->scratch <= 0 || fstatfs (task->scratch, &status))
        return 0;
    for (size_t i = 0; i < self->tasks.count; i++)
        sharers += self->tasks.items[i].device == task->device;
    task->sharers = sharers > task->sharers ? sharers : task->sharers;
    return (status.f_blocks - status.f_bfree) * (uint64_t)status.f_bsize / task->sharers;
}

static void forget (watcher_t *self, size_t i)
{
    if (self->tasks.items[i].scratch > 0)
        close (self->tasks.items[i].scratch);
    array_remove_unordered (&self->tasks, i);
}

static uint64_t measure (watcher_t *self, watched_t *task, uint64_t files)
{
    int64_t before_ns = processor_ns ();
    uint64_t bytes = memory_usage_measure (&self->processes, task->shim, files);
    /*  A process that ends meanwhile leaves its share to the others, so it can count twice. */
    for (int i = 0; i < 2 && crosses_limit (task, bytes); i++) {
        process_list_update (&self->processes);
        uint64_t again = memory_usage_measure (&self->processes, task->shim, files);
        bytes = again < bytes ? again : bytes;
    }
    task->cost_ns = processor_ns () - before_ns;
    return bytes;
}

/*  Updates task->bytes if that is cheap, or if it is time. Returns an estimate for now. */
static uint64_t update_bytes (watcher_t *self, const context_t *ctx, watched_t *task, bool is_time)
{
    bool is_exact = false;
    const uint64_t files = measure_files (self, task);
    uint64_t bound = files + memory_usage_bound (&self->processes, task->shim, &is_exact);
    uint64_t estimate = task->bytes + (bound > task->bound ? bound - task->bound : 0);
    estimate = estimate < bound ? estimate : bound;
    if (!is_exact && !is_time && bound <= task->peak && !task->is_sampled)
        return estimate;
    /*  The bound does not show pages that are copied on write, so time alone is a reason, too. */
    int64_t factor = URGENT_REST_FACTOR;
    if (!crosses_limit (task, estimate)) /* many tasks must leave time for an urgent one */
        factor = (task->limit || estimate > task->peak ? REST_FACTOR : CALM_REST_FACTOR) +
                 URGENT_REST_FACTOR * (int64_t)self->tasks.count;
    if (!is_exact && !is_time && context_now (ctx) < task->measured_ns + factor * task->cost_ns)
        return estimate;
    task->bytes = is_exact ? bound : measure (self, task, files);
    task->bound = bound;
    task->is_sampled = false;
    task->measured_ns = context_now (ctx);
    return task->bytes;
}

/*  Returns the pause, or the time in which the limit can be reached if that is shorter. */
static int64_t shorten_pause_ms (int64_t pause_ms, uint64_t bytes, uint64_t limit)
{
    const int64_t safe_ms = bytes < limit ? (int64_t)((limit - bytes) / GROWTH_PER_MS) : 0;
    return safe_ms < pause_ms ? safe_ms : pause_ms;
}

/*  A young task is looked at often, so that a short one has a peak, too. */
static int64_t choose_pause_ms (const watcher_t *self, const watched_t *task, int64_t now_ns)
{
    int64_t pause_ms = NS_TO_MS (now_ns - task->started_ns) / 4;
    if (task->limit && task->peak <= task->limit)
        pause_ms = shorten_pause_ms (pause_ms, task->estimate, task->limit);
    if (self->args->limits_total)
        pause_ms = shorten_pause_ms (pause_ms, self->total, self->args->offer);
    if (pause_ms < PAUSE_MIN_MS)
        return PAUSE_MIN_MS;
    return pause_ms < PAUSE_MAX_MS ? pause_ms : PAUSE_MAX_MS;
}

static void look_at (watcher_t *self, context_t *ctx, watched_t *task)
{
    address_t executor = address_local ("executor", 0);
    task->estimate = update_bytes (self, ctx, task, false);
    if (task->bytes > task->peak && task->prepares)
        task->peak = task->bytes;
    else if (task->bytes > task->peak) {
        bool must_end = self->args->tasks->memory_limit != MEMORY_LIMIT_WARN &&
                        crosses_limit (task, task->bytes);
        task->is_judged |= must_end;
        task->peak = task->bytes;
        if (!task->wants_gpu && gpu_names_has_usable (self->args->gpus))
            task->wants_gpu = memory_usage_has_library (&self->processes, task->shim, "libtorch_cpu.so");
        context_send (ctx, &executor, &memory_peak_record,
                      &(memory_peak_t){.id = task->shim,
                                       .bytes = task->peak,
                                       .must_end = must_end,
                                       .wants_gpu = task->wants_gpu});
    }
    int64_t now_ns = context_now (ctx);
    if (!task->cpu.read_ns)
        cpu_meter_advance (&task->cpu, cpu_usage_of_task (&self->processes, task->shim), now_ns);
    task->due_ns = now_ns + MS_TO_NS (choose_pause_ms (self, task, now_ns));
}

static uint64_t measure_own (const watcher_t *self)
{
    return self->args->is_embedded ? 0 : memory_usage_of_self ();
}

/*  Updates self->total from the estimates. Returns the task that must go, or NULL. */
static watched_t *find_excess (watcher_t *self)
{
    const size_t count = self->tasks.count;
    memory_user_t *users = memory_new ((count + 1) * sizeof (*users));
    for (size_t i = 0; i < count; i++)
        if (!self->tasks.items[i].is_judged)
            users[i] = (memory_user_t){self->tasks.items[i].estimate, self->tasks.items[i].claim};
    const size_t chosen =
        memory_sum_choose (self->args->offer, measure_own (self), users, count, &self->total);
    free (users);
    return chosen < count ? &self->tasks.items[chosen] : NULL;
}

/*  Only exact figures decide, and these twice, because a process that ends meanwhile can count twice. */
static void check_total (watcher_t *self, context_t *ctx)
{
    watched_t *task = find_excess (self);
    if (!task || context_now (ctx) < self->total_due_ns)
        return;
    const int64_t before_ns = processor_ns ();
    for (int round = 0; task && round < 2; round++) {
        process_list_update (&self->processes);
        for (size_t i = 0; i < self->tasks.count; i++)
            self->tasks.items[i].estimate = update_bytes (self, ctx, &self->tasks.items[i], true);
        task = find_excess (self);
    }
    self->total_due_ns = context_now (ctx) + URGENT_REST_FACTOR * (processor_ns () - before_ns);
    if (!task)
        return;
    const address_t executor = address_local ("executor", 0);
    task->is_judged = true;
    context_send (ctx, &executor, &memory_excess_record,
                  &(memory_excess_t){.id = task->shim,
                                     .bytes = task->bytes,
                                     .total = self->total,
                                     .offer = self->args->offer,
                                     .must_end = self->args->limits_total});
}

static void schedule (watcher_t *self, context_t *ctx)
{
    int64_t due_ns = INT64_MAX, now_ns = context_now (ctx);
    for (size_t i = 0; i < self->tasks.count; i++)
        due_ns = self->tasks.items[i].due_ns < due_ns ? self->tasks.items[i].due_ns : due_ns;
    context_cancel (ctx, self->timer);
    self->timer = self->tasks.count
                      ? context_after (ctx, due_ns > now_ns ? due_ns - now_ns : 0, TIMER_LOOK)
                      : 0;
}

/*  Returns none if the driver's last answer is old. */
static gpu_samples_t find_gpus (const watcher_t *self, const context_t *ctx)
{
    return self->gpus && context_now (ctx) - self->gpus_ns < MS_TO_NS (USAGE_STALE_MS)
               ? *(const gpu_samples_t *)self->gpus->body
               : (gpu_samples_t){0};
}

static void tell_owner (watcher_t *self, context_t *ctx)
{
    const address_t owner = address_local (OWNER_ACTOR, 0);
    const gpu_samples_t gpus = find_gpus (self, ctx);
    const size_t count = self->tasks.count;
    machine_use_t use = {.tasks = {memory_new ((count + 1) * sizeof (task_use_t)), count},
                         .worker_memory = self->told_bytes = measure_own (self),
                         .gpus = {gpus.gpus.items, count ? gpus.gpus.count : 0}};
    for (size_t i = 0; i < count; i++) {
        const watched_t *task = &self->tasks.items[i];
        use.tasks.items[i] = (task_use_t){task->job_id, task->rank, task->prepares, task->used};
    }
    context_send (ctx, &owner, &machine_use_record, &use);
    free (use.tasks.items);
}

static void send_sample (watcher_t *self, context_t *ctx)
{
    const int64_t now_ns = context_now (ctx);
    usage_sample_t sample = {.machine = usage_unknown};
    sample.machine.cores = cpu_meter_advance (&self->cpu, cpu_usage_of_machine (), now_ns);
    sample.machine.memory = memory_usage_of_machine (&sample.memory_total);
    const gpu_samples_t gpus = find_gpus (self, ctx);
    sample.gpus.items = gpus.gpus.items;
    sample.gpus.count = gpus.gpus.count;
    if (self->tasks.count)
        process_list_update (&self->processes);
    sample.ranks.items = memory_new ((self->tasks.count + 1) * sizeof (rank_sample_t));
    for (size_t i = 0; i < self->tasks.count; i++) {
        watched_t *task = &self->tasks.items[i];
        usage_figures_t used = usage_unknown;
        used.cores = cpu_meter_advance (&task->cpu,
                                        cpu_usage_of_task (&self->processes, task->shim), now_ns);
        used.memory = task->bytes ? (int64_t)task->bytes : USAGE_UNKNOWN;
        task->used = used;
        task->is_sampled = true;
        if (!task->prepares)
            sample.ranks.items[sample.ranks.count++] =
                (rank_sample_t){task->job_id, task->rank, task->attempt, used};
    }
    const address_t agent = address_local ("agent", 0);
    context_send (ctx, &agent, &usage_sample_record, &sample);
    free (sample.ranks.items);
    /*  An idle worker lets its disk sleep. */
    if (self->tasks.count ||
        llabs ((int64_t)(measure_own (self) - self->told_bytes)) > (int64_t)self->told_bytes / 8)
        tell_owner (self, ctx);
    context_after (ctx, MS_TO_NS (USAGE_PERIOD_MS), TIMER_SAMPLE);
}

static void memory_watch_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    watcher_t *self = state;
    (void)timer;
    if (data == TIMER_SAMPLE) {
        send_sample (self, ctx);
        return;
    }
    if (context_now (ctx) >= self->list_due_ns) {
        int64_t before_ns = processor_ns ();
        process_list_update (&self->processes);
        int64_t rest_ns = REST_FACTOR * (processor_ns () - before_ns);
        self->list_due_ns = context_now (ctx) +
                            (rest_ns < MS_TO_NS (PAUSE_MAX_MS) ? rest_ns : MS_TO_NS (PAUSE_MAX_MS));
    }
    /*  Tasks that are nearly due come along, so that the thread wakes up less often. */
    for (size_t i = 0; i < self->tasks.count; i++)
        if (self->tasks.items[i].due_ns <= context_now (ctx) + MS_TO_NS (PAUSE_MIN_MS / 2))
            look_at (self, ctx, &self->tasks.items[i]);
    check_total (self, ctx);
    schedule (self, ctx);
}

static void memory_watch_receive (void *state, context_t *ctx, const message_t *message)
{
    watcher_t *self = state;
    const memory_watch_t *watch = message_body (message, memory_watch);
    if (message->role == ROLE_LOCAL && message_body (message, gpu_samples)) {
        message_release (&self->gpus);
        self->gpus = message_retain ((message_t *)message);
        self->gpus_ns = context_now (ctx);
    }
    if (message->role != ROLE_LOCAL || !watch)
        return;
    for (size_t i = self->tasks.count; i-- > 0;)
        if (self->tasks.items[i].shim == watch->id)
            forget (self, i);
    struct stat scratch = {0};
    if (watch->scratch > 0)
        fstat ((int)watch->scratch, &scratch);
    if (watch->on) {
        watched_t *task = array_add (&self->tasks);
        *task =
            (watched_t){.shim = (pid_t)watch->id,
                        .claim = watch->limit,
                        .limit = watch->prepares ? 0 : watch->limit,
                        .prepares = watch->prepares,
                        .scratch = (int)watch->scratch,
                        .device = scratch.st_dev,
                        .sharers = 1,
                        .used = usage_unknown,
                        .rank = watch->rank,
                        .attempt = watch->attempt,
                        .started_ns = context_now (ctx),
                        .due_ns = context_now (ctx) + MS_TO_NS (PAUSE_MIN_MS)};
        snprintf (task->job_id, sizeof (task->job_id), "%s", watch->job_id);
    }
    tell_owner (self, ctx);
    schedule (self, ctx);
}

static int memory_watch_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    watcher_t *self = state;
    (void)error;
    self->args = args;
    cpu_meter_advance (&self->cpu, cpu_usage_of_machine (), context_now (ctx));
    context_after (ctx, MS_TO_NS (USAGE_PERIOD_MS), TIMER_SAMPLE);
    return 0;
}

static void memory_watch_stop (void *state, context_t *ctx)
{
    watcher_t *self = state;
    (void)ctx;
    while (self->tasks.count)
        forget (self, 0);
    array_free (&self->tasks);
    process_list_free (&self->processes);
    message_release (&self->gpus);
}

const behaviour_t memory_watch_behaviour = {
    .name = MEMORY_WATCH_ACTOR,
    .state_size = sizeof (watcher_t),
    .start = memory_watch_start,
    .receive = memory_watch_receive,
    .timer = memory_watch_timer,
    .stop = memory_watch_stop,
};
