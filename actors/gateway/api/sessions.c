#include "actors/gateway/api/sessions.h"

#include "runtime/clock.h"
#include "transport/door/tunnel_host.h"

#include <inttypes.h>
#include <sodium.h>

enum { EXPECT_MS = 2000, START_MS = 8000 };

typedef struct {
    session_order_t order;
    record_key_t worker, client; /* the latter is random */
    int64_t begun_ns, waited_ms; /* for the start of the rank; a part of SESSION_OPEN_MS */
} opening_t;

static int give_ticket (call_t *call)
{
    (void)call;
    return 0;
}

/*  Each session has an entry of its own before it begins. Arguments may be secret. */
static int record_session (call_t *call, const session_order_t *order)
{
    const char *what = order->exec.command.count ? order->exec.command.items[0] : "a shell";
    audit_entry_t entry = call_audit (call);
    buffer_t bytes = {0};
    if (order->port)
        what = arena_printf (&call->arena, "port %" PRIu64, order->port);
    entry.result = "done";
    entry.text = audit_text (
        arena_printf (&call->arena, "rank %" PRIi64 ": %s", order->exec.rank, what), &call->arena);
    command_encode (&add_audit_record, &(add_audit_t){.entries = {&entry, 1}}, &bytes);
    const int rc = call_change (call, &propose_record,
                                &(propose_t){.command = {bytes.data, bytes.size}}, give_ticket);
    buffer_free (&bytes);
    return rc;
}

static int take_opened (call_t *call)
{
    const opening_t *opening = call->state;
    const session_ticket_t *ticket = call->output;
    const failure_t *failure = call_reply (call, failure);
    const address_t tunnels = address_local ("tunnels", 0);
    if (call_reply (call, done))
        return record_session (call, &opening->order);
    context_send (call->ctx, &tunnels, &tunnel_end_record,
                  &(tunnel_end_t){.node = opening->client});
    if (!failure || failure->code == NEXUS_DEADLINE)
        return nexus_error_set (&call->error, NEXUS_UNAVAILABLE,
                                "worker %s does not answer master %s: see nexus worker show %s",
                                ticket->worker, call->master, ticket->worker);
    call_reply_failed (call);
    return nexus_error_prefix (&call->error, "rank %" PRIu64 " on worker %s: ", ticket->rank,
                               ticket->worker);
}

static int ask_worker (call_t *call)
{
    const opening_t *opening = call->state;
    const address_t sessions = address_remote (&opening->worker, SESSIONS_ACTOR, 0);
    if (!call_reply (call, done))
        return call_reply_failed (call);
    return call_ask (call, &sessions, &session_order_record, &opening->order,
                     SESSION_OPEN_MS - opening->waited_ms, take_opened);
}

static int enter_rank (call_t *call);

/*  The output of a rank can reach its user before the ledger has it as running. So this waits for a
    rank that is starting: then it returns CALL_WAITS. */
static int find_running (call_t *call, const job_t *job, int64_t wanted, task_t *ret_task)
{
    const opening_t *opening = call->state;
    const uint64_t ranks = job->spec.gang.max ? job->spec.gang.max : job->spec.gang.min;
    const uint64_t first = wanted < 0 ? 0 : (uint64_t)wanted, end = wanted < 0 ? ranks : first + 1;
    if (first >= ranks)
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                                "job %s has no rank %" PRIu64 ": its last one is %" PRIu64, job->id,
                                first, ranks - 1);
    if (job_phase_ended ((job_phase_t)job->phase))
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                                "job %s has ended: see nexus job logs and nexus job fetch",
                                job->id);
    bool is_starting = false;
    for (uint64_t rank = first; rank < end; rank++) {
        const int found = ledger_get (call->txn, LEDGER_TASKS, ledger_key_number (job->id, rank),
                                      &call->arena, ret_task, &call->error);
        if (found < 0 || (found && ret_task->phase == TASK_RUNNING))
            return found < 0 ? -1 : 0;
        is_starting |= found && ret_task->phase == TASK_ASSIGNED;
    }
    if (is_starting && opening->waited_ms < START_MS)
        return call_ask_change (call, job->id, ledger_number (call->txn, LEDGER_APPLIED),
                                START_MS - opening->waited_ms, enter_rank);
    return nexus_error_set (&call->error, NEXUS_CONFLICT, "%s now: see nexus job show %s",
                            wanted < 0 ? "no rank of the job runs" : "this rank does not run",
                            job->id);
}

static int find_worker (call_t *call, const task_t *task, worker_t *ret_worker)
{
    const int found = ledger_get (call->txn, LEDGER_WORKERS, ledger_key_node (&task->worker),
                                  &call->arena, ret_worker, &call->error);
    if (found < 0)
        return -1;
    if (!found || worker_is_silent (ret_worker))
        return nexus_error_set (&call->error, NEXUS_CONFLICT,
                                "the worker of rank %" PRIu64
                                " is not connected: see nexus job show %s",
                                task->rank, task->job_id);
    return 0;
}

static int enter_rank (call_t *call)
{
    opening_t *opening = call->state;
    session_order_t *order = &opening->order;
    const api_call_t *request = call->request;
    const address_t tunnels = address_local ("tunnels", 0);
    job_t job;
    task_t task = {.rank = 0};
    worker_t worker;
    if (call_find_job (call, order->exec.job_id, &job))
        return -1;
    if (request->role != API_ADMIN && (!*job.owner || strcmp (job.owner, request->user) != 0))
        return nexus_error_set (&call->error, NEXUS_DENIED,
                                "job %s belongs to \"%s\": only its owner and admins may enter it",
                                job.id, job.owner);
    const int64_t waited_ms = NS_TO_MS (context_now (call->ctx) - opening->begun_ns);
    const bool has_given_up = call->answered.count && !call_reply (call, done);
    opening->waited_ms = has_given_up || waited_ms > START_MS ? START_MS : waited_ms;
    const int rc = find_running (call, &job, order->exec.rank, &task);
    if (rc)
        return rc;
    if (find_worker (call, &task, &worker) ||
        call_check_sites (call, &(record_strings_t){&worker.site, 1}))
        return -1;
    tunnel_expect_t expect = {
        .job_id = TUNNEL_OF_SESSIONS,
        .callee = worker.key,
        .client = {request->user, (uint64_t)request->role, request->token, request->file_token}};
    record_key_t *const random[] = {&expect.caller, &expect.caller_ticket, &expect.callee_ticket,
                                    &expect.secret};
    for (size_t i = 0; i < sizeof random / sizeof random[0]; i++) /* context_random is not secret */
        randombytes_buf (random[i], sizeof (record_key_t));
    order->exec.rank = (int64_t)task.rank;
    order->attempt = task.attempt;
    order->user = request->user;
    order->ticket = expect.callee_ticket;
    order->secret = expect.secret;
    opening->worker = worker.key;
    opening->client = expect.caller;
    *(session_ticket_t *)call->output = (session_ticket_t){
        expect.caller_ticket, task.rank, task.attempt, arena_strdup (&call->arena, worker.name)};
    return call_ask (call, &tunnels, &tunnel_expect_record, &expect, EXPECT_MS, ask_worker);
}

static int open_session (call_t *call, session_order_t order)
{
    const opening_t opening = {.order = order, .begun_ns = context_now (call->ctx)};
    call->state = arena_copy (&call->arena, &opening, sizeof opening);
    return enter_rank (call);
}

int api_exec_job (call_t *call)
{
    const exec_request_t *request = call->input;
    const session_command_t exec = {request->job_id,   request->rank, request->command,
                                    request->terminal, request->rows, request->columns};
    return open_session (call, (session_order_t){.exec = exec});
}

int api_forward_job (call_t *call)
{
    const forward_request_t *request = call->input;
    return open_session (
        call, (session_order_t){.exec = {request->job_id, request->rank}, .port = request->port});
}
