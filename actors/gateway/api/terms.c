/*  terms - the operation that shows what a worker's owner permits, and the check of the users that it accepts */
#include "actors/gateway/api/terms.h"

#include "actors/protocol/rules/consent.h"

enum { ANSWER_MS = 3000 };

/*  The token of the first administrator is only in the file api-tokens. */
static bool is_user (tables_txn_t *txn, const char *name)
{
    if (!api_token_name_valid (name))
        return false;
    const ledger_key_t key = ledger_key_text (name);
    return !strcmp (name, "admin") ||
           tables_get (txn, LEDGER_API_TOKENS, ledger_slice (&key), NULL);
}

static record_strings_t find_unknown (tables_txn_t *txn, const record_strings_t *names,
                                      arena_t *arena)
{
    record_strings_t unknown = {arena_alloc (arena, (names->count + 1) * sizeof (char *)), 0};
    for (size_t i = 0; unknown.items && i < names->count; i++)
        if (!is_user (txn, names->items[i]))
            unknown.items[unknown.count++] = names->items[i];
    return unknown;
}

void terms_check_users (context_t *ctx, tables_t *tables, const message_t *message)
{
    const users_check_t *check = message->body;
    nexus_error_t error;
    arena_t arena = {.limit = 0};
    tables_txn_t *txn = tables_begin (tables, false, &error);
    if (txn)
        context_reply (ctx, message, &unknown_users_record,
                       &(unknown_users_t){find_unknown (txn, &check->names, &arena)});
    else
        context_reply_failure (ctx, message, error.code, "%s", error.text);
    tables_abort (&txn);
    arena_reset (&arena);
}

/*  A path can name the owner and projects. Users who may run jobs there see the shares anyway. */
static bool may_see_shares (const call_t *call, const worker_t *worker)
{
    const api_call_t *caller = call->request;
    bool has_site = !call->sites.count || record_strings_has (&call->sites, worker->site);
    return has_site && (caller->role == API_ADMIN || (caller->role >= API_SUBMITTER &&
                                                      consent_accepts_user (worker, caller->user)));
}

static int show_terms (call_t *call)
{
    const worker_terms_t *answer = call->answered.count ? call_reply (call, worker_terms) : NULL;
    worker_terms_t *out = call->output;
    worker_t worker;
    if (call_find_worker (call, ((const worker_terms_query_t *)call->input)->worker_id, &worker))
        return -1;
    if (answer && record_clone (&worker_terms_record, answer, &call->arena, out))
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the terms do not fit into memory");
    out->known = answer != NULL;
    out->shares_hidden = out->shares.count && !may_see_shares (call, &worker);
    out->shares.count = out->shares_hidden ? 0 : out->shares.count;
    out->unknown_users = find_unknown (call->txn, &worker.protection.users, &call->arena);
    return 0;
}

int api_get_worker_terms (call_t *call)
{
    worker_t worker;
    if (call_find_worker (call, ((const worker_terms_query_t *)call->input)->worker_id, &worker))
        return -1;
    if (worker_is_silent (&worker))
        return show_terms (call);
    const address_t to = address_remote (&worker.key, OWNER_ACTOR, 0);
    return call_ask (call, &to, &terms_get_record, &(terms_get_t){0}, ANSWER_MS, show_terms);
}
