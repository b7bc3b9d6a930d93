/*  stacks - the operation that reads the stacks of a job, and who may see stacks */
#include "actors/gateway/api/stacks.h"

#include <inttypes.h>

typedef struct {
    record_key_t key; /* of its worker; zero: it is not asked */
    const char *worker;
    const char *gap; /* why it is not shown whole; or NULL */
    bool has_answered;
} asked_rank_t;

typedef struct {
    size_t count;
    asked_rank_t ranks[];
} asked_t;

typedef ARRAY (stack_entry_t) entries_t;

static bool may_see_stacks (const call_t *call, const job_t *job)
{
    return call->request->role == API_ADMIN ||
           (*job->owner && !strcmp (job->owner, call->request->user));
}

void api_hide_stacks (const call_t *call, job_detail_t *detail)
{
    for (size_t i = 0; !may_see_stacks (call, &detail->job) && i < detail->tasks.count; i++)
        detail->tasks.items[i].hang.stack = detail->tasks.items[i].standstill.stack = "";
}

static int fail_too_large (call_t *call)
{
    return nexus_error_set (&call->error, NEXUS_EXHAUSTED,
                            "the job has too many processes: ask for one rank");
}

/*  A worker speaks only for its own ranks. */
static asked_rank_t *find_asked (asked_t *self, const call_question_t *question, uint64_t rank)
{
    return rank < self->count && self->ranks[rank].worker &&
                   record_key_equal (&self->ranks[rank].key, &question->to.node)
               ? &self->ranks[rank]
               : NULL;
}

static void take_group (asked_t *self, const call_question_t *question, const stack_group_t *group,
                        entries_t *entries)
{
    for (size_t i = 0; i < group->processes.count && entries->count <= STACK_PROCESSES_MAX; i++) {
        stack_entry_t entry = {group->processes.items[i], group->stack};
        asked_rank_t *rank = find_asked (self, question, entry.process.rank);
        if (!rank)
            continue;
        rank->has_answered = true;
        entry.process.worker = rank->worker;
        *array_add (entries) = entry;
    }
}

static void take_stacks (call_t *call, const call_question_t *question, entries_t *entries)
{
    asked_t *self = call->state;
    const worker_stacks_t *reply = message_body (question->reply, worker_stacks);
    const job_stacks_t *answer = reply ? &reply->stacks : NULL;
    const failure_t *failure = message_body (question->reply, failure);
    const char *why = answer                                        ? "has no process of it"
                      : failure && failure->code == NEXUS_EXHAUSTED ? "is busy: try again"
                                                                    : "does not answer";
    for (size_t i = 0; answer && i < answer->groups.count; i++)
        take_group (self, question, &answer->groups.items[i], entries);
    for (size_t i = 0; i < self->count; i++)
        if (find_asked (self, question, i) && !self->ranks[i].has_answered)
            self->ranks[i].gap =
                arena_printf (&call->arena, "worker %s %s", self->ranks[i].worker, why);
    for (size_t i = 0; answer && i < answer->missing.count; i++) {
        asked_rank_t *rank = find_asked (self, question, answer->missing.items[i].rank);
        if (rank)
            rank->gap = answer->missing.items[i].reason;
    }
}

static int show_stacks (call_t *call)
{
    const asked_t *self = call->state;
    job_stacks_t *out = call->output;
    entries_t entries = {0};
    for (size_t i = 0; i < call->answered.count; i++)
        take_stacks (call, &call->answered.items[i], &entries);
    out->missing.items = arena_alloc (&call->arena, self->count * sizeof (stack_gap_t));
    for (size_t i = 0; out->missing.items && i < self->count; i++)
        if (self->ranks[i].gap)
            out->missing.items[out->missing.count++] = (stack_gap_t){i, self->ranks[i].gap};
    const bool fails = call->arena.failed || entries.count > STACK_PROCESSES_MAX ||
                       stacks_group (entries.items, entries.count, &call->arena, out);
    array_free (&entries);
    return fails ? fail_too_large (call) : 0;
}

static int ask_for_rank (call_t *call, const task_t *task, asked_rank_t *rank)
{
    worker_t worker;
    const int found = task_is_placed (task)
                          ? ledger_get (call->txn, LEDGER_WORKERS, ledger_key_node (&task->worker),
                                        &call->arena, &worker, &call->error)
                          : 0;
    if (found <= 0) {
        rank->gap = arena_printf (&call->arena, "not running (%s)",
                                  record_choice_name (&task_phase_choices, task->phase));
        return found;
    }
    if (worker_is_silent (&worker)) {
        rank->gap = arena_printf (&call->arena, "worker %s does not answer", worker.name);
        return 0;
    }
    *rank = (asked_rank_t){.key = task->worker, .worker = worker.name};
    for (size_t i = 0; i < call->questions.count; i++)
        if (record_key_equal (&call->questions.items[i].to.node, &task->worker))
            return 0;
    const address_t inspector = address_remote (&task->worker, INSPECTOR_ACTOR, 0);
    const stacks_read_t query = {task->job_id, ((const stack_query_t *)call->input)->rank};
    return call_ask (call, &inspector, &stacks_read_record, &query, STACKS_ANSWER_MS, show_stacks);
}

int api_read_job_stacks (call_t *call)
{
    const stack_query_t *query = call->input;
    job_t job;
    task_t *tasks = NULL;
    size_t count = 0;
    if (call_find_job (call, query->job_id, &job))
        return -1;
    if (!may_see_stacks (call, &job))
        return nexus_error_set (
            &call->error, NEXUS_DENIED,
            "job %s belongs to \"%s\": only its owner and admins may read its stacks", job.id,
            job.owner);
    if (ledger_list_tasks (call->txn, job.id, &call->arena, &tasks, &count, &call->error))
        return -1;
    if (query->rank >= (int64_t)count)
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                                "job %s has no rank %" PRId64 ": its last one is %zu", job.id,
                                query->rank, count - 1);
    asked_t *self = call->state =
        arena_alloc (&call->arena, sizeof (*self) + count * sizeof (asked_rank_t));
    if (!self)
        return fail_too_large (call);
    self->count = count;
    for (size_t i = 0; i < count; i++)
        if ((query->rank < 0 ? !i || !tasks[i].vacant : (size_t)query->rank == i) &&
            ask_for_rank (call, &tasks[i], &self->ranks[i]) < 0)
            return -1;
    return call->questions.count ? CALL_WAITS : show_stacks (call);
}
