/*  call - one call of an operation, from its api_call to its api_answer */
#include "actors/gateway/api/call.h"

#include "actors/gateway/api/cluster_version.h"
#include "actors/protocol/rules/job_array.h"

#include <sodium.h>
#include <string.h>

enum {
    VIEW_MS = 1000,
    PROPOSE_MS = 10000,
    APPLY_MS = 2000 /* time for this master's own ledger to apply the command */
};

int call_refuse (call_t *call)
{
    return nexus_error_set (&call->error, NEXUS_UNAVAILABLE,
                            "too many requests wait on this master; ask again in a second");
}

int call_ask (call_t *call, const address_t *to, const record_t *kind, const void *body,
              int64_t timeout_ms, call_step_t *next)
{
    if (!call->may_wait)
        return call_refuse (call);
    call->next = next;
    *array_add (&call->questions) = (call_question_t){
        .to = *to, .correlation = context_request (call->ctx, to, kind, body, timeout_ms)};
    return CALL_WAITS;
}

void call_any (call_t *call)
{
    call->any = true;
}

int call_ask_change (call_t *call, const char *job_id, uint64_t index, int64_t timeout_ms,
                     call_step_t *next)
{
    address_t ledger = address_local ("ledger", 0);
    return call_ask (call, &ledger, &job_wait_record, &(job_wait_t){job_id, index}, timeout_ms,
                     next);
}

int call_await_event (call_t *call, uint64_t index, uint64_t wait_ms, call_step_t *next)
{
    if (!wait_ms || ledger_number (call->txn, LEDGER_LAST_EVENT) > index)
        return next (call);
    return call_ask_change (call, "", index, (int64_t)wait_ms, next);
}

int call_check_sites (call_t *call, const record_strings_t *sites)
{
    bool allowed = !call->sites.count || sites->count;
    for (size_t i = 0; call->sites.count && i < sites->count; i++)
        allowed = allowed && record_strings_has (&call->sites, sites->items[i]);
    return allowed
               ? 0
               : nexus_error_set (&call->error, NEXUS_DENIED,
                                  "the token \"%.63s\" is limited to some sites: name only sites "
                                  "among them (GET /api/v1/caller lists them)",
                                  call->request->user);
}

const job_index_t *call_list_jobs (call_t *call)
{
    return job_index_refresh (call->jobs, call->txn, &call->error) ? NULL : call->jobs;
}

int call_find_job (call_t *call, const char *id, job_t *ret_job)
{
    int found = ledger_get_job (call->txn, id, &call->arena, ret_job, &call->error);
    if (found == 0 && job_array_is_id (id))
        nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                         "\"%.63s\" names an array, not a job: name one of its members (nexus job "
                         "list --array %.63s)",
                         id, id);
    else if (found == 0)
        nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                         "there is no job \"%.63s\"; GET /api/v1/jobs lists them", id);
    return found > 0 ? 0 : -1;
}

int call_find_worker (call_t *call, const char *name, worker_t *ret_worker)
{
    int found = ledger_find_worker (call->txn, name, &call->arena, ret_worker, &call->error);
    if (found == 0)
        nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                         "there is no worker \"%.63s\"; GET /api/v1/workers lists them", name);
    return found > 0 ? 0 : -1;
}

int call_ask_view (call_t *call, const char *job_id, call_step_t *next)
{
    address_t to = address_local ("registry", 0);
    cluster_view_get_t get = {.job_id = strlen (job_id) <= 63 ? job_id : ""};
    return call_ask (call, &to, &cluster_view_get_record, &get, VIEW_MS, next);
}

const worker_view_t *call_view_worker (const call_t *call, const record_key_t *key)
{
    const cluster_view_t *view = call_reply (call, cluster_view);
    for (size_t i = 0; view && i < view->workers.count; i++)
        if (record_key_equal (&view->workers.items[i].key, key))
            return &view->workers.items[i];
    return NULL;
}

int call_reply_failed (call_t *call)
{
    const failure_t *failure = call_reply (call, failure);
    return nexus_error_set (&call->error, failure ? (nexus_code_t)failure->code : NEXUS_UNAVAILABLE,
                            "%s",
                            failure ? failure->text : "an actor sent the wrong kind of answer");
}

/*  ---- changes ------------------------------------------------------------------- */

/*  A majority has the command in its log. If this master's ledger does not apply it in time, the
    call continues without it. */
static int when_proposed (call_t *call)
{
    const proposed_t *proposed = call_reply (call, proposed);
    const failure_t *failure = call_reply (call, failure);
    if (failure && failure->code == NEXUS_DEADLINE)
        return nexus_error_set (
            &call->error, NEXUS_DEADLINE,
            "too few masters answered in time: it is not known whether this was "
            "done. Check before you repeat it");
    if (!proposed)
        return call_reply_failed (call);
    call->value = arena_strdup (&call->arena, proposed->value ? proposed->value : "");
    address_t ledger = address_local ("ledger", 0);
    return call_ask (call, &ledger, &ledger_wait_record, &(ledger_wait_t){proposed->index},
                     APPLY_MS, call->after_proposal);
}

int call_change (call_t *call, const record_t *kind, const void *body, call_step_t *next)
{
    address_t election = address_local ("election", 0);
    call->after_proposal = next;
    return call_ask (call, &election, kind, body, PROPOSE_MS, when_proposed);
}

/*  Derives the client and the sequence from the caller's key and the whole call. So the same key
    with another input is another request. */
static void set_client (const call_t *call, propose_t *propose)
{
    const api_call_t *request = call->request;
    const char *texts[] = {request->idempotency_key, request->user, request->operation};
    uint8_t hash[16];
    crypto_generichash_state state;
    /*  Without a key, a reader of the ledger could test guesses of a secret. */
    const uint8_t *key =
        call->operation->flags & OPERATION_TAKES_SECRET ? call->root->secret_key : NULL;
    crypto_generichash_init (&state, key, key ? sizeof (call->root->secret_key) : 0, sizeof (hash));
    for (size_t i = 0; i < sizeof (texts) / sizeof (texts[0]); i++)
        crypto_generichash_update (&state, (const uint8_t *)texts[i], strlen (texts[i]) + 1);
    crypto_generichash_update (&state, request->input.data, request->input.size);
    crypto_generichash_final (&state, hash, sizeof (hash));
    for (size_t i = 0; i < 8; i++) {
        propose->client = propose->client << 8 | hash[i];
        propose->sequence = propose->sequence << 8 | hash[8 + i];
    }
    propose->client |= UINT64_C (1) << 63;
    propose->after = request->after ? request->after : ledger_number (call->txn, LEDGER_APPLIED);
}

/*  Returns a field of the input as text; "" if there is no such field. */
static const char *input_text (call_t *call, const char *name, size_t size)
{
    const record_t *record = call->operation->input;
    for (size_t i = 0; record && i < record->field_count; i++) {
        const record_field_t *field = &record->fields[i];
        const void *member = (const char *)call->input + field->offset;
        if (strlen (field->name) != size || memcmp (field->name, name, size) != 0)
            continue;
        if (field->type == RECORD_TYPE_STRING)
            return *(const char *const *)member;
        char *hex = field->type == RECORD_TYPE_KEY ? arena_alloc (&call->arena, 65) : NULL;
        return hex ? sodium_bin2hex (hex, 65, member, 32) : "";
    }
    return "";
}

/*  Returns what the call is about: the field in the path of the operation, or a field
    such as its name. */
static const char *find_target (call_t *call)
{
    const char *open = strchr (call->operation->http, '{');
    if (open)
        return input_text (call, open + 1, strcspn (open + 1, ".}"));
    static const char *const names[] = {"name", "key", "to", "site"};
    const char *text = "";
    for (size_t i = 0; i < sizeof (names) / sizeof (names[0]) && !*text; i++)
        text = input_text (call, names[i], strlen (names[i]));
    return text;
}

audit_entry_t call_audit (call_t *call)
{
    const api_call_t *request = call->request;
    call->recorded = true;
    return (audit_entry_t){.time_ms = context_wall_ms (call->ctx),
                           .user = request->user,
                           .role = record_choice_name (&api_role_choices, request->role),
                           .address = request->address,
                           .operation = call->operation->name,
                           .target = call->input ? find_target (call) : "",
                           .count = 1};
}

int call_propose (call_t *call, const record_t *kind, const void *command, call_step_t *next)
{
    buffer_t inner = {.limit = COMMAND_MAX}, bytes = {.limit = COMMAND_MAX};
    propose_t propose = {0};
    int rc = -1;
    if (cluster_version_check (call))
        return -1;
    if (*call->request->idempotency_key)
        set_client (call, &propose);
    command_encode (kind, command, &inner);
    user_command_t asked = {.audit = call_audit (call), .command = {inner.data, inner.size}};
    command_encode (&user_command_record, &asked, &bytes);
    propose.command = (record_bytes_t){bytes.data, bytes.size};
    if (inner.failed || bytes.failed)
        nexus_error_set (&call->error, NEXUS_INVALID,
                         "the input is too large: as a command it exceeds 1 MiB");
    else
        rc = call_change (call, &propose_record, &propose, next);
    buffer_free (&inner);
    buffer_free (&bytes);
    return rc;
}
