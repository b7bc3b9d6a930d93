/*  inspector - the I/O actor that looks into the processes of tasks */
#include "actors/executor/stacks/inspector.h"

#include "actors/executor/stacks/capture.h"
#include "actors/executor/stacks/process_state.h"
#include "runtime/clock.h"

#include <sys/fsuid.h>
#include <sys/prctl.h>

#define RECORD_SELF inspected_task_t
RECORD_DEFINE (inspected_task, 1022, 0, "A task has begun or ended.", INSPECTED_TASK)
#undef RECORD_SELF

enum { REQUESTS_MAX = 8 };

typedef struct {
    message_t *message;           /* retained */
    const inspected_task_t *task; /* its body */
    activity_t activity;          /* limit_ms 0: no rank waits for it */
    int64_t since_ns;             /* as in its awaited_rank */
    capture_summary_t summary;
} subject_t;

typedef struct {
    const task_user_t *user;
    py_spy_t py_spy;
    ARRAY (subject_t) subjects;
    ARRAY (message_t *) requests; /* retained; one is answered in each turn */
    message_t *awaited;           /* the newest awaited_ranks of this turn, retained; or NULL */
    process_list_t processes;
} inspector_t;

static capture_t begin_capture (inspector_t *self)
{
    process_list_update (&self->processes);
    return (capture_t){.processes = &self->processes,
                       .py_spy = &self->py_spy,
                       .user = self->user,
                       .begun_ns = clock_now_ns ()};
}

static activity_sample_t sample_task (inspector_t *self, const inspected_task_t *task)
{
    activity_sample_t sample = {0};
    process_list_update (&self->processes);
    for (size_t i = 0; i < self->processes.all.count; i++) {
        const listed_process_t *process = &self->processes.all.items[i];
        if (process_is_of_rank (&self->processes, process, (pid_t)task->id))
            process_state_sample (process->pid, &sample);
    }
    return sample;
}

/*  The answer of a process is no work, or a user who looks at a hang would prolong it. */
static bool capture_subject (inspector_t *self, capture_t *capture, subject_t *subject)
{
    if (!subject->activity.limit_ms)
        return capture_add_task (capture, subject->task);
    const activity_sample_t before = sample_task (self, subject->task);
    const bool is_whole = capture_add_task (capture, subject->task);
    const activity_sample_t after = sample_task (self, subject->task);
    activity_ignore (&subject->activity, &before, &after);
    return is_whole;
}

/*  ---- hangs ----------------------------------------------------------------------------- */

static void watch_subject (inspector_t *self, subject_t *subject, const awaited_rank_t *rank)
{
    activity_t *activity = &subject->activity;
    const int64_t now_ms = NS_TO_MS (clock_now_ns ());
    const bool begins = !activity->limit_ms || subject->since_ns != rank->since_ns;
    if (!begins && !activity_needs_sample (activity, now_ms))
        return;
    activity_sample_t sample = sample_task (self, subject->task);
    subject->since_ns = rank->since_ns;
    if (begins)
        *activity = activity_begin (rank->limit_ms, &sample, now_ms);
    else
        activity_take_sample (activity, &sample, now_ms);
    if (begins || !activity_needs_stack (activity))
        return;
    capture_t capture = begin_capture (self);
    capture_subject (self, &capture, subject);
    subject->summary = capture_summarize (&capture);
    capture_free (&capture);
    activity_take_stack (activity, subject->summary.digest);
}

static const awaited_rank_t *find_awaited (const awaited_ranks_t *list, const subject_t *subject)
{
    for (size_t i = 0; i < list->ranks.count; i++)
        if (record_key_equal (&list->ranks.items[i].key, &subject->task->key) &&
            list->ranks.items[i].limit_ms > 0)
            return &list->ranks.items[i];
    return NULL;
}

static void take_awaited_ranks (inspector_t *self, const message_t *message)
{
    message_release (&self->awaited);
    self->awaited = message_retain ((message_t *)message);
    for (size_t i = 0; i < self->subjects.count; i++)
        if (!find_awaited (message->body, &self->subjects.items[i]))
            self->subjects.items[i].activity.limit_ms = 0;
}

static void inspector_end_turn (void *state, context_t *ctx)
{
    inspector_t *self = state;
    ARRAY (awaited_rank_t) results = {0};
    const int64_t until_ns = clock_now_ns () + MS_TO_NS (CAPTURE_MS);
    if (!self->awaited)
        return;
    for (size_t i = 0; i < self->subjects.count; i++) {
        subject_t *subject = &self->subjects.items[i];
        const awaited_rank_t *rank = find_awaited (self->awaited->body, subject);
        if (rank && clock_now_ns () < until_ns)
            watch_subject (self, subject, rank);
        standstill_t verdict = activity_judge (&subject->activity);
        verdict.place = verdict.inactive ? subject->summary.place : "";
        verdict.stack = verdict.inactive ? subject->summary.stack : "";
        if (rank && subject->activity.limit_ms && (verdict.inactive || *verdict.work))
            *array_add (&results) =
                (awaited_rank_t){rank->key, rank->limit_ms, subject->since_ns, verdict};
    }
    context_send (ctx, &self->awaited->from, &awaited_ranks_record,
                  &(awaited_ranks_t){{results.items, results.count}});
    array_free (&results);
    message_release (&self->awaited);
}

/*  ---- stacks ---------------------------------------------------------------------------- */

static void answer_stacks (inspector_t *self, context_t *ctx, const message_t *request)
{
    const stacks_read_t *query = request->body;
    capture_t capture = begin_capture (self);
    ARRAY (stack_gap_t) gaps = {0};
    for (size_t i = 0; i < self->subjects.count; i++) {
        const inspected_task_t *task = self->subjects.items[i].task;
        if (!strcmp (task->job_id, query->job_id) &&
            (query->rank < 0 || (uint64_t)query->rank == task->rank) &&
            !capture_subject (self, &capture, &self->subjects.items[i]))
            *array_add (&gaps) =
                (stack_gap_t){task->rank, "too many processes for one answer: ask for one rank"};
    }
    job_stacks_t stacks = {.missing = {gaps.items, gaps.count}};
    if (stacks_group (capture.entries.items, capture.entries.count, &capture.arena, &stacks))
        context_reply_failure (ctx, request, NEXUS_EXHAUSTED, "it is out of memory");
    else
        context_reply (ctx, request, &worker_stacks_record, &(worker_stacks_t){stacks});
    array_free (&gaps);
    capture_free (&capture);
}

static void inspector_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    inspector_t *self = state;
    (void)timer;
    (void)data;
    answer_stacks (self, ctx, self->requests.items[0]);
    message_release (&self->requests.items[0]);
    array_remove (&self->requests, 0);
    if (self->requests.count)
        context_after (ctx, MS_TO_NS (1), 0);
}

static void queue_request (inspector_t *self, context_t *ctx, const message_t *request)
{
    if (!self->requests.count)
        context_after (ctx, 0, 0);
    if (self->requests.count < REQUESTS_MAX)
        *array_add (&self->requests) = message_retain ((message_t *)request);
    else
        context_reply_failure (ctx, request, NEXUS_EXHAUSTED, "it reads other stacks: try again");
}

/*  ---- the actor ------------------------------------------------------------------------- */

static void take_subject (inspector_t *self, const message_t *message)
{
    const inspected_task_t *task = message->body;
    for (size_t i = self->subjects.count; i-- > 0;)
        if (self->subjects.items[i].task->id == task->id) {
            message_release (&self->subjects.items[i].message);
            array_remove_unordered (&self->subjects, i);
        }
    if (task->on)
        *array_add (&self->subjects) =
            (subject_t){.message = message_retain ((message_t *)message), .task = task};
}

static void inspector_receive (void *state, context_t *ctx, const message_t *message)
{
    if (message->role == ROLE_MASTER && message_body (message, stacks_read))
        queue_request (state, ctx, message);
    else if (message->role == ROLE_LOCAL && message_body (message, inspected_task))
        take_subject (state, message);
    else if (message->role == ROLE_LOCAL && message_body (message, awaited_ranks))
        take_awaited_ranks (state, message);
}

static int inspector_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    inspector_t *self = state;
    (void)ctx;
    (void)error;
    self->user = args;
    self->py_spy = py_spy_open ();
    /*  This thread opens files only as the user of tasks. In a container, root could not even read
        their /proc. The kernel clears the flag of the whole process at that change. */
    if (self->user->name) {
        const int dumpable = prctl (PR_GET_DUMPABLE);
        setfsgid (self->user->gid);
        setfsuid (self->user->uid);
        prctl (PR_SET_DUMPABLE, dumpable);
    }
    return 0;
}

static void inspector_stop (void *state, context_t *ctx)
{
    inspector_t *self = state;
    (void)ctx;
    for (size_t i = 0; i < self->subjects.count; i++)
        message_release (&self->subjects.items[i].message);
    for (size_t i = 0; i < self->requests.count; i++)
        message_release (&self->requests.items[i]);
    message_release (&self->awaited);
    array_free (&self->subjects);
    array_free (&self->requests);
    process_list_free (&self->processes);
    py_spy_close (&self->py_spy);
}

const behaviour_t inspector_behaviour = {
    .name = INSPECTOR_ACTOR,
    .state_size = sizeof (inspector_t),
    .start = inspector_start,
    .receive = inspector_receive,
    .timer = inspector_timer,
    .end_turn = inspector_end_turn,
    .stop = inspector_stop,
};
