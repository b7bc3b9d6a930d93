/*  api_tokens - the operations on the tokens for the API */
#include "actors/gateway/api/handlers.h"
#include "actors/protocol/tables/site.h"

#include <sodium.h>
#include <string.h>

typedef struct {
    char text[API_TOKEN_TEXT_MAX];
} created_t;

/*  ---- a new text ------------------------------------------------------------------ */

/*  Makes the text of a token. With an idempotency key, a repeated call gets the same text, because
    its first answer may be lost: the text is derived from the cluster's root key and the call. */
static const char *make_text (call_t *call, const char *name)
{
    const api_call_t *request = call->request;
    const char *texts[] = {"api token", request->idempotency_key, request->user,
                           request->operation};
    created_t *created = arena_alloc (&call->arena, sizeof (*created));
    record_key_t secret;
    crypto_generichash_state state;
    call->state = created;
    crypto_generichash_init (&state, call->root->secret_key, sizeof (call->root->secret_key),
                             sizeof (secret.bytes));
    for (size_t i = 0; i < sizeof (texts) / sizeof (texts[0]); i++)
        crypto_generichash_update (&state, (const uint8_t *)texts[i], strlen (texts[i]) + 1);
    crypto_generichash_update (&state, request->input.data, request->input.size);
    crypto_generichash_final (&state, secret.bytes, sizeof (secret.bytes));
    if (!*request->idempotency_key)
        randombytes_buf (secret.bytes, sizeof (secret.bytes));
    api_token_write (name, &secret, created->text);
    sodium_memzero (&secret, sizeof (secret));
    return created->text;
}

/*  Answers with the text, and with what the ledger knows about the token. */
static int show_new (call_t *call, const char *name)
{
    new_api_token_t *output = call->output;
    const created_t *created = call->state;
    api_token_t token;
    int found = ledger_get (call->txn, LEDGER_API_TOKENS, ledger_key_text (name), &call->arena,
                            &token, &call->error);
    if (found < 0)
        return -1;
    const record_key_t hash = api_token_hash (created->text);
    if (!found ||
        (!record_key_equal (&token.hash, &hash) && !record_key_equal (&token.old_hash, &hash)))
        return nexus_error_set (&call->error, NEXUS_CONFLICT,
                                "this request was done before, and the token \"%.63s\" was revoked "
                                "or rotated since then: use another Idempotency-Key",
                                name);
    *output = (new_api_token_t){.name = name,
                                .token = token.certificate ? "" : created->text,
                                .not_after_ms = token.not_after_ms};
    return 0;
}

/*  ---- creating and rotating ----------------------------------------------------------- */

static int show_created (call_t *call)
{
    return show_new (call, ((const api_token_request_t *)call->input)->name);
}

int api_create_token (call_t *call)
{
    const api_token_request_t *request = call->input;
    int64_t now_ms = context_wall_ms (call->ctx), valid_ms = (int64_t)request->valid_ms;
    add_api_token_t command = {
        .token = {.name = request->name,
                  .role = request->role,
                  .sites = request->sites,
                  .certificate = request->certificate,
                  .created_by = call->request->user,
                  .created_ms = now_ms,
                  .valid_ms = request->valid_ms,
                  .not_after_ms = valid_ms ? now_ms + valid_ms : 0,
                  .not_after_clock_ms = valid_ms ? call->clock_ms + valid_ms : 0}};
    if (!api_token_name_valid (request->name))
        return nexus_error_set (
            &call->error, NEXUS_INVALID,
            "name: expected 1 to 63 letters, digits and . _ @ + -, with a letter "
            "or digit first; found \"%.63s\"",
            request->name);
    if (request->role == API_NO_ROLE || (request->role == API_ADMIN && request->sites.count))
        return nexus_error_set (&call->error, NEXUS_INVALID, "%s",
                                request->role == API_NO_ROLE
                                    ? "role: expected viewer, submitter, operator, admin or joiner"
                                    : "sites: an admin cannot be limited to sites");
    if (site_names_check (&request->sites, "sites", &call->error))
        return -1;
    command.token.hash = api_token_hash (make_text (call, request->name));
    return call_propose (call, &add_api_token_record, &command, show_created);
}

static int show_rotated (call_t *call)
{
    return show_new (call, ((const rotate_request_t *)call->input)->name);
}

int api_rotate_token (call_t *call)
{
    const rotate_request_t *request = call->input;
    if (!api_token_name_valid (request->name))
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND, "there is no such token");
    rotate_api_token_t command = {.name = request->name,
                                  .hash = api_token_hash (make_text (call, request->name)),
                                  .time_ms = context_wall_ms (call->ctx),
                                  .clock_ms = call->clock_ms,
                                  .keep_ms = request->keep_ms};
    return call_propose (call, &rotate_api_token_record, &command, show_rotated);
}

/*  ---- revoking, listing ------------------------------------------------------------------ */

static int show_nothing (call_t *call)
{
    (void)call;
    return 0;
}

int api_revoke_token (call_t *call)
{
    const api_token_name_t *request = call->input;
    if (!api_token_name_valid (request->name))
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND, "there is no such token");
    return call_propose (call, &revoke_api_token_record, &(revoke_api_token_t){request->name},
                         show_nothing);
}

int api_list_tokens (call_t *call)
{
    const api_token_query_t *query = call->input;
    api_token_list_t *list = call->output;
    ledger_key_t after = ledger_key_text (query->after);
    void *rows = NULL;
    size_t count = 0, limit = (size_t)query->limit;
    if (ledger_list (call->txn, LEDGER_API_TOKENS, NULL, *query->after ? &after : NULL, limit + 1,
                     &call->arena, &rows, &count, &call->error))
        return -1;
    if (count > limit) {
        count = limit;
        list->next = ((const api_token_t *)rows)[limit - 1].name;
    }
    list->tokens.items = rows;
    list->tokens.count = count;
    for (size_t i = 0; i < count; i++)
        list->tokens.items[i].hash = list->tokens.items[i].old_hash = (record_key_t){{0}};
    return 0;
}

/*  Finds when the caller's token expires. After a rotation, the old token expires earlier. */
static int find_expiry (call_t *call, int64_t *ret_ms)
{
    const api_call_t *request = call->request;
    api_token_t token;
    const int found =
        record_key_is_zero (&request->token)
            ? 0
            : ledger_get (call->txn, LEDGER_API_TOKENS, ledger_key_text (request->user),
                          &call->arena, &token, &call->error);
    if (found > 0)
        *ret_ms = record_key_equal (&request->token, &token.old_hash)
                      ? context_wall_ms (call->ctx) + token.old_not_after_clock_ms - call->clock_ms
                      : token.not_after_ms;
    return found < 0 ? -1 : 0;
}

int api_get_caller (call_t *call)
{
    const api_call_t *request = call->request;
    caller_info_t *caller = call->output;
    const char **forbidden = arena_alloc (&call->arena, operations_count * sizeof (*forbidden));
    *caller = (caller_info_t){.name = request->user, .role = request->role, .sites = call->sites};
    caller->forbidden.items = forbidden;
    for (size_t i = 0; i < operations_count; i++)
        if (operation_check_role (&operations[i], (api_role_t)request->role, NULL, NULL) ||
            (call->sites.count && !operation_allows_sites (&operations[i])))
            forbidden[caller->forbidden.count++] = operations[i].name;
    return find_expiry (call, &caller->not_after_ms);
}
