/*  calls - the calls that run on this master */
#include "actors/gateway/api/calls.h"

#include "actors/protocol/messages/consensus.h"
#include "transport/refusal.h"

#include <stdlib.h>
#include <string.h>

enum { BARRIER_MS = 3000, CALL_BYTES_MAX = 128 << 20, OUTPUT_BYTES_MAX = 64 << 20 };

/*  ---- answers -------------------------------------------------------------------- */

static void answer (call_t *call)
{
    buffer_t output = {.limit = OUTPUT_BYTES_MAX};
    problem_fault_t errors[64];
    api_answer_t answer = {.leader = master_states_leader (call->masters)};
    if (call->error.code == NEXUS_OK && call->output)
        record_encode (call->operation->output, call->output, &output);
    if (output.failed)
        nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the answer does not fit into memory");
    answer.code = call->error.code;
    answer.text = call->error.text;
    if (call->error.code == NEXUS_OK)
        answer.output = (record_bytes_t){output.data, output.size};
    for (size_t i = 0; i < call->faults.count; i++) {
        const record_fault_t *fault = &call->faults.items[i];
        errors[i] = (problem_fault_t){fault->path, (uint64_t)fault->line, fault->message};
    }
    answer.errors.items = errors;
    answer.errors.count = call->faults.count;
    if (call->txn)
        answer.index = ledger_number (call->txn, LEDGER_APPLIED);
    context_reply (call->ctx, call->message, &api_answer_record, &answer);
    buffer_free (&output);
}

static void free_questions (call_questions_t *questions)
{
    for (size_t i = 0; i < questions->count; i++)
        message_release (&questions->items[i].reply);
    array_free (questions);
}

static void destroy (call_t *call)
{
    tables_abort (&call->txn);
    free_questions (&call->questions);
    free_questions (&call->answered);
    arena_reset (&call->arena);
    message_release (&call->message);
    free (call);
}

/*  ---- steps -------------------------------------------------------------------------- */

/*  The last part is only for admins, so that calls that wait for changes cannot lock them out. */
static bool is_full (const calls_t *self, const call_t *call)
{
    size_t max = call->request->role == API_ADMIN ? CALLS_WAITING_MAX : CALLS_WAITING_MAX / 4 * 3;
    return self->waiting.count + self->unconfirmed.count + self->confirming.count +
               self->confirmed.count >=
           max;
}

/*  Records refusals, and operations that are no command of the ledger. */
static void record_call (const calls_t *self, call_t *call)
{
    nexus_code_t code = call->error.code;
    if (!call->operation || call->recorded ||
        (code != NEXUS_DENIED && !(call->operation->flags & OPERATION_RECORDED)))
        return;
    audit_entry_t entry = call_audit (call);
    entry.result = code ? nexus_code_name (code) : "done";
    entry.text = code ? call->error.text : "";
    recorder_add (self->recorder, &entry);
    if (code == NEXUS_DENIED &&
        call->operation->role == API_NO_ROLE) /* a join token or an invitation */
        refusal_report_token (call->ctx, entry.address);
}

static void end (const calls_t *self, call_t *call)
{
    record_call (self, call);
    answer (call);
    destroy (call);
}

/*  Runs the next step. After it the call waits, or it is answered and destroyed. */
static void run (calls_t *self, context_t *ctx, call_t *call)
{
    call->ctx = ctx;
    call->may_wait = !is_full (self, call);
    call->answered = call->questions;
    call->questions = (call_questions_t){0};
    call->any = false;
    call->txn = tables_begin (self->tables, false, &call->error);
    int rc = call->txn && !callers_check (&self->callers, call) ? call->next (call) : -1;
    if (rc == CALL_WAITS) {
        free_questions (&call->answered);
        tables_abort (&call->txn);
        *array_add (&self->waiting) = call;
        return;
    }
    if (rc == 0)
        call->error.code = NEXUS_OK;
    bool damaged =
        call->txn ? tables_failed (call->txn, &call->error) : call->error.code == NEXUS_CORRUPT;
    if (damaged)
        call->error.code = NEXUS_UNAVAILABLE; /* other masters may have the data */
    end (self, call);
}

/*  Finds the operation and decodes its input. */
static int decode (call_t *call)
{
    const api_call_t *request = call->request;
    const operation_t *operation = call->operation = operations_find (request->operation);
    if (!operation)
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND, "there is no operation \"%.63s\"",
                                request->operation);
    if (operation_check_role (operation, (api_role_t)request->role, request->user, &call->error))
        return -1;
    if (operation->output) {
        call->output = arena_alloc (&call->arena, operation->output->size);
        record_init (operation->output, call->output);
    }
    if (!operation->input)
        return 0;
    void *input = arena_alloc (&call->arena, operation->input->size);
    call->input = input;
    return record_decode_in_place (operation->input, request->input.data, request->input.size,
                                   &call->arena, input, &call->error);
}

bool calls_may_pass (const message_t *message)
{
    const api_call_t *call = message_body (message, api_call);
    return call && strcmp (call->operation, "readAudit") == 0;
}

void calls_start (calls_t *self, context_t *ctx, const message_t *message)
{
    call_t *call = memory_new (sizeof (*call));
    call->ctx = ctx;
    call->message = message_retain ((message_t *)message);
    call->request = message->body;
    call->masters = self->masters;
    call->master = self->master;
    call->roots = self->roots;
    call->root = self->roots ? roots_current (self->roots) : NULL;
    call->api_names = self->api_names;
    call->jobs = &self->jobs;
    call->open_models = &self->open_models;
    arena_init (&call->arena, CALL_BYTES_MAX, NULL, 0);
    if (decode (call)) {
        end (self, call);
        return;
    }
    call->next = call->operation->run;
    bool stale = call->request->stale && call->operation->flags & OPERATION_READS;
    if (stale || call->operation->flags & OPERATION_AT_ONCE)
        run (self, ctx, call);
    else if (!is_full (self, call))
        *array_add (&self->unconfirmed) = call;
    else {
        call_refuse (call);
        end (self, call);
    }
}

/*  ---- answers of other actors ---------------------------------------------------------- */

/*  Lets the calls run that waited for the read barrier. This master now has everything that was
    done before those calls arrived. */
static void receive_barrier (calls_t *self, context_t *ctx, const message_t *reply)
{
    call_list_t calls = self->confirming;
    self->confirming = (call_list_t){0};
    self->barrier = 0;
    for (size_t i = 0; i < calls.count; i++) {
        call_t *call = calls.items[i];
        call->ctx = ctx;
        if (message_body (reply, done))
            *array_add (&self->confirmed) = call;
        else {
            master_states_unconfirmed (self->masters, ctx, reply, &call->error);
            end (self, call);
        }
    }
    array_free (&calls);
}

/*  Returns whether the call waits for this reply, and stores the reply in the call. */
static bool take_reply (call_t *call, const message_t *reply)
{
    for (size_t i = 0; i < call->questions.count; i++)
        if (call->questions.items[i].correlation == reply->correlation) {
            call->questions.items[i].reply = message_retain ((message_t *)reply);
            return true;
        }
    return false;
}

static bool is_answered (const call_t *call)
{
    for (size_t i = 0; i < call->questions.count; i++)
        if (!call->questions.items[i].reply && !call->any)
            return false;
    return true;
}

bool calls_receive (calls_t *self, context_t *ctx, const message_t *reply)
{
    if (callers_receive (&self->callers, reply))
        return true;
    if (self->barrier && reply->correlation == self->barrier) {
        receive_barrier (self, ctx, reply);
        return true;
    }
    for (size_t i = 0; i < self->waiting.count; i++) {
        call_t *call = self->waiting.items[i];
        if (!take_reply (call, reply))
            continue;
        if (is_answered (call)) {
            array_remove_unordered (&self->waiting, i);
            run (self, ctx, call);
        }
        return true;
    }
    return false;
}

/*  Runs all calls of admins, and some of the others: so an admin never waits until thousands of
    them are done. */
static void run_confirmed (calls_t *self, context_t *ctx)
{
    call_list_t calls = self->confirmed;
    size_t others = 0;
    self->confirmed = (call_list_t){0};
    for (size_t i = 0; i < calls.count; i++) {
        call_t *call = calls.items[i];
        if (call->request->role == API_ADMIN || others++ < CALLS_PER_TURN)
            run (self, ctx, call);
        else
            *array_add (&self->confirmed) = call;
    }
    array_free (&calls);
}

static void confirm (calls_t *self, context_t *ctx)
{
    if (self->barrier || !self->unconfirmed.count)
        return;
    address_t election = address_local ("election", 0);
    array_free (&self->confirming);
    self->confirming = self->unconfirmed;
    self->unconfirmed = (call_list_t){0};
    self->barrier =
        context_request (ctx, &election, &read_barrier_record, &(read_barrier_t){0}, BARRIER_MS);
}

bool calls_end_turn (calls_t *self, context_t *ctx)
{
    run_confirmed (self, ctx);
    confirm (self, ctx);
    return self->confirmed.count > 0;
}

void calls_stop (calls_t *self, context_t *ctx)
{
    call_list_t *lists[] = {&self->waiting, &self->unconfirmed, &self->confirming,
                            &self->confirmed};
    for (size_t i = 0; i < sizeof (lists) / sizeof (lists[0]); i++) {
        for (size_t j = 0; j < lists[i]->count; j++) {
            context_reply_failure (ctx, lists[i]->items[j]->message, NEXUS_UNAVAILABLE,
                                   "this master is shutting down: ask another one");
            destroy (lists[i]->items[j]);
        }
        array_free (lists[i]);
    }
    job_index_free (&self->jobs);
    open_models_free (&self->open_models);
}
