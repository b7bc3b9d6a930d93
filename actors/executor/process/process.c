/*  process - the I/O actor that watches, signals and reaps the processes of tasks */
#include "actors/executor/process/process.h"

#include "actors/executor/resources/cores.h"
#include "actors/executor/process/error_file.h"
#include "actors/executor/logs/error_line.h"
#include "actors/executor/process/join_file.h"
#include "actors/executor/resources/memory_watch.h"
#include "actors/executor/process/orphans.h"
#include "actors/executor/sandbox/unshared.h"
#include "actors/executor/session/passing.h"
#include "actors/executor/setup/preparation.h"
#include "actors/executor/process/shim.h"
#include "actors/executor/stacks/inspector.h"
#include "actors/protocol/messages/restart.h"
#include "actors/protocol/messages/session.h"
#include "runtime/array.h"
#include "storage/beneath.h"
#include "transport/handover.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    END_TIMEOUT_MS = 4000, /* for killed tasks to end when the worker stops; the host allows 5 s */
    CHECK_MS = 20,         /* until the first check of killed tasks; later ones are less frequent */
    CHECK_MAX_MS = 200,
    GPU_FAULTS_MS = 1000, /* between two looks for them */
    TASKS_MAX = 4096
};

typedef struct {
    pid_t shim;    /* also the task's id; it stays unique because the shim is reaped last */
    int control;   /* -1: the shim was killed */
    int exit_code; /* of the first process, once it has ended */
    bool left;     /* ... and other processes still run */
    bool gone;     /* no process is left */
    bool killed;   /* SIGKILL was sent */
    bool may_lack_gpus; /* it may still say that its PyTorch cannot use them */
    record_key_t key;
    char file[1200]; /* its NEXUS_TASK_FILE */
    char withheld[LAUNCH_WITHHELD_SIZE]; /* as in launched_t; a restart of the worker forgets it */
    preparation_t *preparation; /* or NULL */
    bool prepares;              /* it is the preparer */
    buffer_t secrets;           /* as in its order */
    enclosure_t *enclosure;     /* or NULL */
    cgroup_t cgroup;
    uint64_t memory_limit;
    char job_id[64];
    uint64_t rank, attempt;
} task_process_t;

typedef struct {
    const process_args_t *args;
    ARRAY (task_process_t) tasks;
    ARRAY (preparation_t *) prepared; /* ranks between their preparer and their program */
    enclosures_t enclosures;          /* of both */
    int nexus; /* open, because the user of tasks may not reach it, and an upgrade may replace it */
    int64_t check_ms; /* until the next check; 0: none is needed */
    uint64_t gpu_timer; /* of the next look for faults of GPUs; or 0 */
    bool stopping;
    bool paused; /* for a restart: it reads no report, and kills no task when it stops */
} process_t;

static void read_shim (void *state, context_t *ctx, void *socket, int fd, short events);

static bool is_isolated (const task_process_t *task)
{
    return task->enclosure && *task->enclosure->home;
}

/*  ---- preparations ---------------------------------------------------------------------- */

/*  Removes the preparation of a rank from the list. Returns NULL if it has none. */
static preparation_t *take_prepared (process_t *self, const char *job_id, uint64_t rank)
{
    for (size_t i = 0; i < self->prepared.count; i++) {
        preparation_t *preparation = self->prepared.items[i];
        if (preparation->rank == rank && !strcmp (preparation->job_id, job_id)) {
            array_remove_unordered (&self->prepared, i);
            return preparation;
        }
    }
    return NULL;
}

static void tell_trimmer (const process_t *self, context_t *ctx, bool changed)
{
    address_t trimmer = address_local ("trimmer", 0);
    if (!self->stopping)
        context_send (ctx, &trimmer, &environment_released_record,
                      &(environment_released_t){.changed = changed});
}

static void release (const process_t *self, context_t *ctx, preparation_t *preparation)
{
    if (!preparation)
        return;
    preparation_destroy (&preparation);
    tell_trimmer (self, ctx, false);
}

static void end_reports (context_t *ctx, preparation_t *preparation)
{
    if (preparation->reports >= 0)
        context_poll (ctx, NULL, preparation->reports, 0, NULL);
    preparation_close (&preparation->reports);
}

static void read_preparer (void *state, context_t *ctx, void *socket, int fd, short events)
{
    process_t *self = state;
    address_t executor = address_local ("executor", 0);
    (void)socket;
    (void)events;
    for (size_t i = 0; i < self->tasks.count; i++) {
        preparation_t *preparation = self->tasks.items[i].preparation;
        if (!preparation || preparation->reports != fd)
            continue;
        if (!preparation_read (preparation))
            end_reports (ctx, preparation);
        if (*preparation->phase)
            context_send (
                ctx, &executor, &preparation_phase_record,
                &(preparation_phase_t){.id = self->tasks.items[i].shim, .text = preparation->phase});
        *preparation->phase = 0;
        return;
    }
}

/*  Keeps what a preparer has made, or writes why it has failed into text. */
static void end_preparer (process_t *self, context_t *ctx, task_process_t *task, char *text)
{
    preparation_t *preparation = task->preparation;
    if (preparation->reports >= 0)
        preparation_read (preparation);
    end_reports (ctx, preparation);
    memcpy (text, preparation->failure, sizeof (preparation->failure));
    if (is_isolated (task) && !preparation->launch.pulls)
        unshared_explain (sandbox_view (self->args->launch.sandbox),
                          (record_bytes_t){(uint8_t *)text, strlen (text)}, text,
                          PREPARATION_TEXT_MAX);
    if (!task->exit_code &&
        (preparation->launch.pulls ? preparation->image : preparation->lock) < 0)
        task->exit_code = 1;
    if (!task->exit_code) {
        *array_add (&self->prepared) = preparation;
        task->preparation = NULL;
    }
    tell_trimmer (self, ctx, preparation->builds);
}

/*  Ends the enclosures that no task and no prepared rank has. */
static void process_end_turn (void *state, context_t *ctx)
{
    process_t *self = state;
    for (size_t i = 0; i < self->tasks.count; i++)
        if (self->tasks.items[i].enclosure)
            self->tasks.items[i].enclosure->is_used = true;
    for (size_t i = 0; i < self->prepared.count; i++)
        if (self->prepared.items[i]->enclosure)
            self->prepared.items[i]->enclosure->is_used = true;
    for (size_t i = self->enclosures.count; i-- > 0;) {
        enclosure_t *enclosure = self->enclosures.items[i];
        if (enclosure->is_used) {
            enclosure->is_used = false;
            continue;
        }
        array_remove_unordered (&self->enclosures, i);
        if (enclosure_destroy (&enclosure))
            tell_trimmer (self, ctx, true);
    }
}

/*  ---- GPUs that a task cannot use ------------------------------------------------------- */

static void watch_gpu_faults (process_t *self, context_t *ctx)
{
    const address_t executor = address_local ("executor", 0);
    for (size_t i = 0; !self->paused && i < self->tasks.count; i++) {
        task_process_t *task = &self->tasks.items[i];
        char text[PREPARATION_TEXT_MAX];
        if (!task->may_lack_gpus)
            continue;
        error_file_read_gpu_fault (
            task->file, &(record_bytes_t){task->secrets.data, task->secrets.size}, text, sizeof (text));
        task->may_lack_gpus = !*text;
        if (*text)
            context_send (ctx, &executor, &preparation_phase_record,
                          &(preparation_phase_t){.id = task->shim, .text = text});
        else if (!self->gpu_timer)
            self->gpu_timer = context_after (ctx, MS_TO_NS (GPU_FAULTS_MS), 0);
    }
}

/*  ---- starting -------------------------------------------------------------------------- */

static void tell_memory_watch (const process_t *self, context_t *ctx, const task_process_t *task,
                               bool on)
{
    address_t watch = address_local (MEMORY_WATCH_ACTOR, 0);
    address_t inspector = address_local (INSPECTOR_ACTOR, 0);
    if (!self->args->measures || self->stopping)
        return;
    context_send (ctx, &inspector, &inspected_task_record,
                  &(inspected_task_t){.id = task->shim,
                                      .on = on,
                                      .key = task->key,
                                      .job_id = task->job_id,
                                      .rank = task->rank,
                                      .is_isolated = is_isolated (task),
                                      .secrets = {task->secrets.data, task->secrets.size}});
    const bool has_scratch = on && task->enclosure && task->enclosure->init;
    const memory_watch_t body = {
        .id = task->shim,
        .on = on,
        .limit = task->memory_limit,
        .job_id = task->job_id,
        .rank = task->rank,
        .attempt = task->attempt,
        .prepares = task->prepares,
        .scratch =
            has_scratch ? fcntl (task->enclosure->fds[ENCLOSURE_SCRATCH], F_DUPFD_CLOEXEC, 3) : 0};
    context_send (ctx, &watch, &memory_watch_record, &body);
}

static cpu_set_t choose_cores (const process_t *self, double wanted)
{
    core_loads_t loads = {{0}};
    cpu_set_t cores;
    for (size_t i = 0; i < self->tasks.count; i++)
        if (!sched_getaffinity (self->tasks.items[i].shim, sizeof (cores), &cores))
            cores_count (&loads, &cores);
    CPU_ZERO (&cores);
    sched_getaffinity (0, sizeof (cores), &cores);
    return cores_choose (&loads, &cores, wanted);
}

/*  Starts a puller or the preparer. The output of the first one begins the rank's log. */
static int launch_preparer (const process_t *self, const task_order_t *order,
                            launch_request_t *request, preparation_t **preparation_p,
                            launched_t *launched, nexus_error_t *error)
{
    int output = -1;
    if (!*preparation_p && !(*preparation_p = preparation_new (order, &output, error)))
        return -1;
    preparation_t *preparation = *preparation_p;
    preparation->enclosure = request->enclosure;
    request->setup = &preparation->launch;
    int rc = preparation_begin_step (preparation, order, error);
    if (!rc)
        rc = launch_task (&self->args->launch, order, request, launched, error);
    preparation_close (&preparation->launch.reports);
    if (rc)
        preparation_close (&output);
    launched->output = output;
    return rc;
}

/*  *preparation_p: what the rank has, or NULL. On success the task takes it over. */
static int start_task (process_t *self, context_t *ctx, const message_t *message,
                       preparation_t **preparation_p, nexus_error_t *error)
{
    const process_start_t *start = message->body;
    task_order_t used = start->order;
    const task_order_t *order = &used;
    launched_t launched;
    if (*preparation_p) /* its log masks these values, not newer ones */
        used.secrets = (*preparation_p)->secrets;
    /*  After the deadline the executor ignores the reply, and nothing would control the task. */
    if (message->deadline_ns &&
        context_now (ctx) + MS_TO_NS (LAUNCH_TIMEOUT_MS) > message->deadline_ns)
        return nexus_error_set (error, NEXUS_DEADLINE,
                                "the worker was too busy to start the task in time");
    if (self->tasks.count == TASKS_MAX)
        return nexus_error_set (error, NEXUS_EXHAUSTED,
                                "the worker runs %d tasks already, which is the maximum",
                                TASKS_MAX);
    launch_request_t request = {.setup = *preparation_p ? &(*preparation_p)->launch : NULL,
                                .nexus = self->nexus,
                                .job_gpus = start->job_gpus};
    if (self->args->launch.limits_cpu)
        request.cores = choose_cores (self, order->spec.resources.cpu);
    if (!start->prepare && job_has_image (&order->spec) && !request.setup)
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "the worker has lost the image of the rank");
    if (sandbox_enclose (self->args->launch.sandbox, &self->enclosures, order, &request.enclosure,
                         error) ||
        (start->prepare ? launch_preparer (self, order, &request, preparation_p, &launched, error)
                        : launch_task (&self->args->launch, order, &request, &launched, error)))
        return -1;
    task_process_t *task = array_add (&self->tasks);
    *task = (task_process_t){.shim = launched.shim,
                             .control = launched.control,
                             .exit_code = 128 + SIGKILL,
                             .may_lack_gpus = !start->prepare && order->place.gpus.count,
                             .key = launched.key,
                             .enclosure = request.enclosure,
                             .cgroup = launched.cgroup,
                             .memory_limit = order->spec.resources.memory,
                             .rank = order->rank,
                             .attempt = order->attempt,
                             .preparation = *preparation_p,
                             .prepares = start->prepare};
    (void)snprintf (task->job_id, sizeof (task->job_id), "%s", order->job_id);
    *preparation_p = NULL;
    if (task->prepares)
        context_poll (ctx, NULL, task->preparation->reports, POLLIN, read_preparer);
    else if (task->preparation)
        preparation_close (&task->preparation->launch.output);
    memcpy (task->file, launched.file, sizeof (task->file));
    memcpy (task->withheld, launched.withheld, sizeof (task->withheld));
    if (order->secrets.size)
        buffer_append (&task->secrets, order->secrets.data, order->secrets.size);
    context_poll (ctx, NULL, launched.control, POLLIN, read_shim);
    address_t logs = address_local ("logs", 0);
    if (launched.output >= 0)
        context_send (ctx, &logs, &log_capture_record,
                      &(log_capture_t){.job_id = order->job_id,
                                       .rank = order->rank,
                                       .attempt = order->attempt,
                                       .fd = launched.output,
                                       .secrets = order->secrets});
    context_reply (
        ctx, message, &process_started_record,
        &(process_started_t){.id = launched.shim, .pid = launched.pid, .key = launched.key});
    tell_memory_watch (self, ctx, task, true);
    watch_gpu_faults (self, ctx);
    log_info (context_log (ctx), task->prepares ? "task is being set up" : "task is running",
              LOG_TEXT ("job", order->job_id), LOG_UINT ("rank", order->rank),
              LOG_UINT ("attempt", order->attempt), LOG_INT ("pid", launched.pid));
    return 0;
}

static void take_start (process_t *self, context_t *ctx, const message_t *message)
{
    const process_start_t *start = message->body;
    preparation_t *preparation = take_prepared (self, start->order.job_id, start->order.rank);
    nexus_error_t error;
    if (start->prepare && preparation && !preparation->launch.pulls)
        preparation_destroy (&preparation);
    if (!preparation) /* another user's last task may have ended in this turn */
        process_end_turn (self, ctx);
    if (start_task (self, ctx, message, &preparation, &error))
        context_reply_failure (ctx, message, error.code, "%s", error.text);
    release (self, ctx, preparation);
}

/*  ---- ending ---------------------------------------------------------------------------- */

static void remove_task (process_t *self, context_t *ctx, size_t i)
{
    task_process_t *task = &self->tasks.items[i];
    if (task->control >= 0) {
        context_poll (ctx, NULL, task->control, 0, NULL);
        close (task->control);
    }
    if (task->preparation)
        end_reports (ctx, task->preparation);
    release (self, ctx, task->preparation);
    if (task->preparation || !task->prepares) /* the directory of a prepared rank stays */
        launch_clean_up (&self->args->launch, &task->key, task->file);
    tell_memory_watch (self, ctx, task, false);
    cgroup_remove (self->args->launch.cgroups, &task->cgroup);
    buffer_free (&task->secrets);
    array_remove_unordered (&self->tasks, i);
}

/*  Reads a report of the shim. Returns false if it was the last one. */
static bool read_report (task_process_t *task)
{
    shim_report_t report;
    ssize_t size = recv (task->control, &report, sizeof (report), MSG_DONTWAIT);
    if (size < 0)
        return errno == EAGAIN || errno == EINTR;
    if (size != sizeof (report))
        return false;
    task->exit_code = report.exit_code;
    task->left = report.left;
    task->gone = !report.left;
    return report.left;
}

/*  No process of the task is left. The shim may still be exiting. It is killed, because its exit
    takes minutes under valgrind. */
static void end_task (process_t *self, context_t *ctx, size_t i)
{
    task_process_t *task = &self->tasks.items[i];
    char text[PREPARATION_TEXT_MAX];
    const record_bytes_t secrets = {task->secrets.data, task->secrets.size};
    const launch_setup_t *setup = task->prepares ? &task->preparation->launch : NULL;
    int process = -1;
    bool lacks_gpus = false;
    if (task->may_lack_gpus)
        watch_gpu_faults (self, ctx);
    if (task->prepares)
        end_preparer (self, ctx, task, text);
    else {
        process = error_file_read (task->file, &secrets, text, ERROR_LINE_MAX);
        task->exit_code = join_file_judge (task->file, task->exit_code, text, ERROR_LINE_MAX);
        char fault[ERROR_LINE_MAX];
        lacks_gpus = task->exit_code && task->exit_code < 128 &&
                     error_file_read_gpu_fault (task->file, &secrets, fault, sizeof (fault));
        if (lacks_gpus)
            (void)snprintf (text, sizeof (text), "%s", fault);
    }
    char job_id[sizeof (task->job_id)], withheld[sizeof (task->withheld)];
    const process_ended_t ended = {
        .id = task->shim,
        .exit_code = task->exit_code,
        .error = text,
        .out_of_memory = cgroup_hit_limit (self->args->launch.cgroups, &task->cgroup),
        .job_id = memcpy (job_id, task->job_id, sizeof (job_id)),
        .rank = task->rank,
        .attempt = task->attempt,
        .unrunnable = lacks_gpus,
        .lacks_gpus = lacks_gpus,
        .names_process = process >= 0,
        .process = process > 0 ? (uint64_t)process : 0,
        .image_digest = setup && setup->pulls && !task->exit_code ? setup->image_digest : "",
        .was_isolated = is_isolated (task),
        .withheld = memcpy (withheld, task->withheld, sizeof (withheld))};
    const bool may_explain =
        !task->prepares && *job_id && ended.exit_code > 0 && ended.exit_code < 128;
    const address_t to = address_local (may_explain ? "logs" : "executor", 0);
    shim_reap (task->shim, 0);
    remove_task (self, ctx, i);
    if (!self->stopping)
        context_send (ctx, &to, &process_ended_record, &ended);
}

static void schedule_check (process_t *self, context_t *ctx, int64_t delay_ms)
{
    if (self->check_ms || self->stopping)
        return;
    self->check_ms = delay_ms < CHECK_MAX_MS ? delay_ms : CHECK_MAX_MS;
    context_after (ctx, MS_TO_NS (self->check_ms), 0);
}

/*  Handles a change at the shim's socket: the first process or all of them have ended, or the
    shim was killed. */
static void take_report (process_t *self, context_t *ctx, size_t i)
{
    task_process_t *task = &self->tasks.items[i];
    address_t executor = address_local ("executor", 0);
    bool left = task->left;
    if (read_report (task)) {
        if (task->left && !left && !self->stopping)
            context_send (ctx, &executor, &main_process_ended_record,
                          &(main_process_ended_t){.id = task->shim});
    } else if (task->gone)
        end_task (self, ctx, i);
    else {
        context_poll (ctx, NULL, task->control, 0, NULL);
        close (task->control);
        task->control = -1;
        schedule_check (self, ctx, CHECK_MS);
    }
}

static void read_shim (void *state, context_t *ctx, void *socket, int fd, short events)
{
    process_t *self = state;
    (void)socket;
    (void)events;
    for (size_t i = 0; i < self->tasks.count; i++)
        if (self->tasks.items[i].control == fd) {
            take_report (self, ctx, i);
            return;
        }
}

static bool is_shim (const void *argument, pid_t pid)
{
    const process_t *self = argument;
    for (size_t i = 0; i < self->tasks.count; i++)
        if (self->tasks.items[i].shim == pid)
            return true;
    return false;
}

/*  Kills processes that the shims cannot kill because tasks have stopped or killed the shims.
    Returns true if another check is needed. */
static bool check_killed (process_t *self, context_t *ctx)
{
    bool again = false, scattered = false;
    for (size_t i = 0; i < self->tasks.count; i++) {
        const task_process_t *task = &self->tasks.items[i];
        scattered |= task->control < 0;
        again |= task->killed;
        if (task->killed && shim_is_in_state (task->shim, WSTOPPED))
            kill (task->shim, SIGKILL);
    }
    bool adopted = scattered && self->args->alone && orphans_kill_adopted (is_shim, self);
    for (size_t i = self->tasks.count; scattered && i-- > 0;) {
        const task_process_t *task = &self->tasks.items[i];
        if (task->control >= 0)
            continue;
        /*  The children of the shim get another parent only after the shim has ended. */
        if (!shim_is_in_state (task->shim, WEXITED) || orphans_kill (task->file, false) || adopted)
            again = true;
        else
            end_task (self, ctx, i);
    }
    return again;
}

/*  Sends the signal to the shim, which passes it on. The task may have stopped the shim, so the
    shim is continued first. */
static void signal_task (process_t *self, context_t *ctx, task_process_t *task, int number)
{
    kill (task->shim, SIGCONT);
    if (number != SIGKILL) {
        send (task->control, &number, sizeof (number), MSG_NOSIGNAL | MSG_DONTWAIT);
        return;
    }
    shutdown (task->control, SHUT_WR);
    task->killed = true;
    schedule_check (self, ctx, CHECK_MS);
}

/*  Follows no link, and opens no file: the directory belongs to the task. */
static void create_marker (const process_t *self, const task_process_t *task, const char *name)
{
    char path[PATH_MAX];
    const char *ignored;
    snprintf (path, sizeof (path), "%s/tasks/%s.%" PRIu64, self->args->launch.dir, task->job_id,
              (uint64_t)task->rank);
    int dir = open (path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (dir < 0)
        return;
    int folder = beneath_open_parent (dir, GROUP_FOLDER "/-", false, &ignored);
    close (dir);
    if (folder < 0)
        return;
    (void)mknodat (folder, name, S_IFREG | 0644, 0);
    close (folder);
}

static void send_signal (process_t *self, context_t *ctx, const process_signal_t *order)
{
    static const struct {
        const char *name;
        int number;
    } signals[] = {{"TERM", SIGTERM}, {"INT", SIGINT},   {"HUP", SIGHUP},
                   {"USR1", SIGUSR1}, {"USR2", SIGUSR2}, {"KILL", SIGKILL}};
    for (size_t i = 0; order->marker && *order->marker && i < self->tasks.count; i++)
        if (self->tasks.items[i].shim == order->id)
            create_marker (self, &self->tasks.items[i], order->marker);
    for (size_t i = 0; order->signal && i < self->tasks.count; i++)
        for (size_t s = 0; s < sizeof (signals) / sizeof (signals[0]); s++)
            if (self->tasks.items[i].shim == order->id && self->tasks.items[i].control >= 0 &&
                !strcmp (signals[s].name, order->signal))
                signal_task (self, ctx, &self->tasks.items[i], signals[s].number);
}

/*  If the rank does not run, its socket is only closed. */
static void pass_session (const process_t *self, const message_t *message)
{
    const session_order_t *order = message->body;
    const int fds[PASSING_MAX] = {handover_take (message, NULL), -1, -1};
    for (size_t i = 0; i < self->tasks.count; i++) {
        const task_process_t *task = &self->tasks.items[i];
        if (!strcmp (task->job_id, order->exec.job_id) && (int64_t)task->rank == order->exec.rank &&
            task->attempt == order->attempt) {
            kill (task->shim, SIGCONT);
            passing_send (task->control, &(int){0}, sizeof (int), fds);
        }
    }
    passing_close (fds);
}

/*  ---- a restart of the worker ----------------------------------------------------------- */

static void take_pause (process_t *self, context_t *ctx, const message_t *message)
{
    self->paused = ((const restart_pause_t *)message->body)->on;
    const short events = self->paused ? 0 : POLLIN;
    for (size_t i = 0; i < self->tasks.count; i++) {
        const task_process_t *task = &self->tasks.items[i];
        if (task->control >= 0)
            context_poll (ctx, NULL, task->control, events, read_shim);
        if (task->preparation && task->preparation->reports >= 0)
            context_poll (ctx, NULL, task->preparation->reports, events, read_preparer);
        tell_memory_watch (self, ctx, task, !self->paused);
    }
    schedule_check (self, ctx, CHECK_MS);
    watch_gpu_faults (self, ctx);
    context_reply (ctx, message, &done_record, &(done_t){0});
}

static void leave_task (const process_t *self, const task_process_t *task)
{
    adoption_t *adoption = self->args->adoption;
    keyring_entry_t entry = {.name = ""};
    keyring_find (self->args->launch.keyring, self->args->launch.domain, &task->key, 0, &entry);
    adoption_put (adoption, &adopted_task_record,
                  &(adopted_task_t){.shim = task->shim,
                                    .control = adoption_put_fd (adoption, task->control),
                                    .exit_code = task->exit_code,
                                    .left = task->left,
                                    .killed = task->killed,
                                    .prepares = task->prepares,
                                    .key = task->key,
                                    .name = entry.name,
                                    .file = task->file,
                                    .secrets = {task->secrets.data, task->secrets.size},
                                    .cgroup = task->cgroup.name,
                                    .memory_limit = task->memory_limit,
                                    .job_id = task->job_id,
                                    .rank = task->rank,
                                    .attempt = task->attempt,
                                    .enclosure = task->enclosure ? task->enclosure->name : ""});
    if (task->preparation)
        preparation_leave (task->preparation, adoption, (uint64_t)task->shim);
}

/*  Forgets the tasks, and leaves their files. If no other process has their sockets, the shims kill
    them. */
static void leave_tasks (process_t *self)
{
    const bool is_adopted = adoption_has_begun (self->args->adoption);
    for (size_t i = 0; is_adopted && i < self->prepared.count; i++)
        preparation_leave (self->prepared.items[i], self->args->adoption, 0);
    for (size_t i = 0; i < self->tasks.count; i++) {
        task_process_t *task = &self->tasks.items[i];
        if (is_adopted)
            leave_task (self, task);
        preparation_close (&task->control);
        preparation_destroy (&task->preparation);
        buffer_free (&task->secrets);
    }
    self->tasks.count = 0;
    while (self->enclosures.count)
        enclosure_leave (&self->enclosures.items[--self->enclosures.count], self->args->adoption);
}

static enclosure_t *find_enclosure (const process_t *self, const char *name)
{
    for (size_t i = 0; i < self->enclosures.count; i++)
        if (!strcmp (self->enclosures.items[i]->name, name))
            return self->enclosures.items[i];
    return NULL;
}

static preparation_t *adopt_preparation (const process_t *self, const adopted_preparation_t *former)
{
    preparation_t *preparation = preparation_adopt (self->args->adoption, former);
    preparation->enclosure = find_enclosure (self, former->enclosure);
    return preparation;
}

static void adopt_task (process_t *self, const adopted_task_t *former)
{
    const adoption_t *adoption = self->args->adoption;
    task_process_t *task = array_add (&self->tasks);
    *task = (task_process_t){.shim = (pid_t)former->shim,
                             .control = adoption_take_fd (adoption, former->control),
                             .exit_code = (int)former->exit_code,
                             .left = former->left,
                             .killed = former->killed,
                             .may_lack_gpus = !former->prepares,
                             .key = former->key,
                             .prepares = former->prepares,
                             .enclosure = find_enclosure (self, former->enclosure),
                             .memory_limit = former->memory_limit,
                             .rank = former->rank,
                             .attempt = former->attempt};
    (void)snprintf (task->job_id, sizeof (task->job_id), "%s", former->job_id);
    snprintf (task->file, sizeof (task->file), "%s", former->file);
    snprintf (task->cgroup.name, sizeof (task->cgroup.name), "%s", former->cgroup);
    if (former->secrets.size)
        buffer_append (&task->secrets, former->secrets.data, former->secrets.size);
    message_t *item = adoption_find (adoption, &adopted_preparation_record, (uint64_t)task->shim);
    task->preparation = item ? adopt_preparation (self, item->body) : NULL;
    task->prepares &= task->preparation != NULL;
    message_release (&item);
}

void process_permit_adopted (const adoption_t *adoption, keyring_t *keyring, const char *domain)
{
    ADOPTION_EACH (item, adoption, adopted_task, 0) {
        const adopted_task_t *task = item->body;
        keyring_entry_t entry = {.key = task->key, .role = ROLE_TASK};
        snprintf (entry.name, sizeof (entry.name), "%s", task->name);
        if (!task->prepares)
            keyring_allow (keyring, domain, &entry, NULL);
    }
}

static void adopt_tasks (process_t *self)
{
    const adoption_t *adoption = self->args->adoption;
    ADOPTION_EACH (item, adoption, adopted_enclosure, 0)
        *array_add (&self->enclosures) = enclosure_adopt (adoption, item->body);
    ADOPTION_EACH (item, adoption, adopted_task, 0)
        adopt_task (self, item->body);
    ADOPTION_EACH (item, adoption, adopted_preparation, 0)
        *array_add (&self->prepared) = adopt_preparation (self, item->body);
}

/*  ---- the actor ------------------------------------------------------------------------- */

static int process_begin (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    process_t *self = state;
    char tasks[1200];
    self->args = args;
    if (self->args->alone)
        prctl (PR_SET_CHILD_SUBREAPER, 1);
    /*  If an earlier run of this worker was killed, its tasks may have left processes behind. */
    snprintf (tasks, sizeof (tasks), "%s/tasks/", self->args->launch.dir);
    self->paused = adoption_is_loaded (self->args->adoption);
    unsigned orphans = self->paused ? 0 : orphans_kill (tasks, true);
    if (orphans)
        log_info (context_log (ctx),
                  "killed processes that tasks of an earlier run had left behind",
                  LOG_UINT ("processes", orphans));
    if (sandbox_make_dirs (self->args->launch.dir, error))
        return -1;
    const char *nexus = self->args->launch.nexus;
    self->nexus = nexus && *nexus == '/' ? open (nexus, O_RDONLY | O_CLOEXEC) : -1;
    adopt_tasks (self);
    return 0;
}

static void process_receive (void *state, context_t *ctx, const message_t *message)
{
    process_t *self = state;
    if (message->role != ROLE_LOCAL)
        return;
    const preparation_drop_t *drop = message_body (message, preparation_drop);
    if (message_body (message, process_start))
        take_start (self, ctx, message);
    else if (message_body (message, process_signal))
        send_signal (self, ctx, message->body);
    else if (message_body (message, restart_pause))
        take_pause (self, ctx, message);
    else if (message_body (message, session_order))
        pass_session (self, message);
    else if (drop)
        release (self, ctx, take_prepared (self, drop->job_id, drop->rank));
}

static void process_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    process_t *self = state;
    (void)data;
    if (timer == self->gpu_timer) {
        self->gpu_timer = 0;
        watch_gpu_faults (self, ctx);
        return;
    }
    int64_t waited_ms = self->check_ms;
    self->check_ms = 0;
    if (!self->paused && check_killed (self, ctx))
        schedule_check (self, ctx, 2 * waited_ms);
}

/*  Kills all tasks at once, because the executor has already waited for their grace periods. If
    SIGKILL does not end a process in time, its shim continues to wait for it. */
static void process_stop (void *state, context_t *ctx)
{
    process_t *self = state;
    self->stopping = true;
    if (self->paused)
        leave_tasks (self);
    for (size_t i = 0; i < self->tasks.count; i++)
        if (self->tasks.items[i].control >= 0)
            signal_task (self, ctx, &self->tasks.items[i], SIGKILL);
    for (int waited = 0; self->tasks.count && waited < END_TIMEOUT_MS; waited++) {
        for (size_t i = self->tasks.count; i-- > 0;)
            if (self->tasks.items[i].control >= 0)
                take_report (self, ctx, i);
        if (waited % CHECK_MS == 0)
            check_killed (self, ctx);
        if (self->tasks.count)
            usleep (1000);
    }
    while (self->tasks.count)
        remove_task (self, ctx, self->tasks.count - 1);
    array_free (&self->tasks);
    for (size_t i = 0; i < self->prepared.count; i++)
        preparation_destroy (&self->prepared.items[i]);
    array_free (&self->prepared);
    process_end_turn (self, ctx);
    array_free (&self->enclosures);
    preparation_close (&self->nexus);
}

const behaviour_t process_behaviour = {
    .name = "process",
    .state_size = sizeof (process_t),
    .start = process_begin,
    .receive = process_receive,
    .timer = process_timer,
    .end_turn = process_end_turn,
    .stop = process_stop,
};
