/*  roots - the operations that show, replace and retire the cluster's root keys */
#include "actors/gateway/api/roots.h"

#include "actors/protocol/messages/invitation.h"

#include <inttypes.h>
#include <string.h>

enum { PREPARE_MS = 10000, SYNC_MS = 2000, SECRETS_AT_ONCE = 64, NAMED_MAX = 3 };

/*  ---- the root for a call ----------------------------------------------------------------- */

static const cluster_root_t *find_secret (call_t *call, const record_key_t *key)
{
    const cluster_root_t *root = roots_find (call->roots, key);
    if (!root)
        nexus_error_set (&call->error, NEXUS_UNAVAILABLE,
                         "master %s has not received the cluster's root key yet: see nexus cluster "
                         "roots",
                         call->master);
    return root;
}

static const cluster_root_t *find_trusted (call_t *call, bool oldest)
{
    root_state_t state;
    if (root_state_read (call->txn, &call->arena, &state, &call->error))
        return NULL;
    const root_chain_t *chain = &state.chain;
    if (!chain->links.count)
        return call->root;
    return find_secret (call, oldest ? &chain->links.items[root_chain_retired (chain)].key
                                     : root_chain_current (chain));
}

const cluster_root_t *call_current_root (call_t *call)
{
    return find_trusted (call, false);
}

const cluster_root_t *call_oldest_root (call_t *call)
{
    return find_trusted (call, true);
}

const cluster_root_t *call_find_root (call_t *call, const record_key_t *key)
{
    return record_key_is_zero (key) ? call_current_root (call) : find_secret (call, key);
}

/*  ---- what still needs a former root ------------------------------------------------------ */

static void add_need (call_t *call, root_need_t need)
{
    root_status_t *status = call->output;
    if (status->need_count++ < ROOT_NEEDS_MAX)
        status->needs.items[status->needs.count++] = need;
}

static const char *count_text (call_t *call, size_t count)
{
    return arena_printf (&call->arena, "%zu", count);
}

static bool is_silent (const report_masters_t *report, const record_key_t *master)
{
    for (size_t i = 0; i < report->problems.count; i++)
        if (record_key_equal (&report->problems.items[i].key, master))
            return report->problems.items[i].health == MASTER_SILENT;
    return false;
}

static int list_masters (call_t *call, const root_state_t *state)
{
    void *rows = NULL;
    size_t count = 0;
    report_masters_t report;
    if (ledger_list (call->txn, LEDGER_MASTERS, NULL, NULL, 0, &call->arena, &rows, &count,
                     &call->error) ||
        ledger_get_problems (call->txn, &call->arena, &report, &call->error))
        return -1;
    for (size_t i = 0; i < count; i++) {
        const master_t *master = (const master_t *)rows + i;
        bool silent = is_silent (&report, &master->key);
        if (!root_is_held_by (state, &master->key))
            add_need (call, (root_need_t){"master", master->name,
                                          silent ? "is unreachable; it gets the key when it returns"
                                                 : "has not stored the key yet; see its log",
                                          !silent});
    }
    return 0;
}

static int list_workers (call_t *call, const root_state_t *state)
{
    worker_t *workers = NULL;
    size_t count = 0;
    if (ledger_list_workers (call->txn, &call->arena, &workers, &count, &call->error))
        return -1;
    for (const worker_t *worker = workers; count--; worker++) {
        root_need_t need = {.kind = "worker", .name = worker->name};
        if (root_has_signed_membership (root_chain_current (&state->chain), &worker->certificate))
            continue;
        if (worker_is_silent (worker))
            need.reason = "is offline; it gets a new membership when it returns";
        else {
            need.reason = "has not stored its new membership yet; see its log";
            need.soon = true;
        }
        add_need (call, need);
    }
    return 0;
}

/*  Reads some at a time, because the values of all users may be large. */
static int list_secrets (call_t *call, const root_state_t *state)
{
    arena_t arena = {.limit = 0};
    ledger_key_t after = {.size = 0};
    size_t count = SECRETS_AT_ONCE, former = 0, lost = 0;
    int rc = 0;
    while (rc == 0 && count == SECRETS_AT_ONCE) {
        void *rows = NULL;
        rc = ledger_list (call->txn, LEDGER_SECRETS, NULL, after.size ? &after : NULL,
                          SECRETS_AT_ONCE, &arena, &rows, &count, &call->error);
        for (size_t i = 0; rc == 0 && i < count; i++) {
            const secret_t *secret = (const secret_t *)rows + i;
            after = secret_key (secret->owner, secret->name);
            if (!record_key_equal (&secret->root, root_chain_current (&state->chain)))
                ++*(roots_find (call->roots, &secret->root) ? &former : &lost);
        }
        arena_reset (&arena);
    }
    if (former)
        add_need (call, (root_need_t){"secrets", count_text (call, former),
                                      "are not encrypted anew yet; they stay readable", true});
    if (lost)
        add_need (call,
                  (root_need_t){"secrets", count_text (call, lost),
                                "have a root key that this master lacks; if it is lost, their "
                                "users must set them again"});
    return rc;
}

static int list_join_tokens (call_t *call, const root_state_t *state)
{
    void *rows = NULL;
    size_t count = 0, former = 0;
    if (ledger_list (call->txn, LEDGER_TOKENS, NULL, NULL, 0, &call->arena, &rows, &count,
                     &call->error))
        return -1;
    for (size_t i = 0; i < count; i++) {
        const join_token_entry_t *token = (const join_token_entry_t *)rows + i;
        former += token->uses &&
                  (!token->not_after_clock_ms || token->not_after_clock_ms > call->clock_ms) &&
                  !record_key_equal (&token->root, root_chain_current (&state->chain));
    }
    if (former)
        add_need (call, (root_need_t){"join tokens", count_text (call, former),
                                      "can still be used; the retirement revokes them"});
    return 0;
}

static int list_invitations (call_t *call, const root_state_t *state)
{
    const ledger_key_t prefix = ledger_key_text (INVITATION_TOKEN_PREFIX);
    void *rows = NULL;
    size_t count = 0;
    if (root_chain_retired (&state->chain) + 1 == state->chain.links.count)
        return 0;
    if (ledger_list (call->txn, LEDGER_API_TOKENS, &prefix, NULL, 0, &call->arena, &rows, &count,
                     &call->error))
        return -1;
    for (size_t i = 0; i < count; i++) {
        const api_token_t *token = (const api_token_t *)rows + i;
        if (record_key_is_zero (&token->old_hash) &&
            !api_token_check (token, &token->hash, call->clock_ms, NULL))
            add_need (call, (root_need_t){"invitation", token->name + prefix.size,
                                          "is not used yet; the retirement revokes it"});
    }
    return 0;
}

static void list_roots (call_t *call, const root_chain_t *chain)
{
    root_status_t *status = call->output;
    const root_link_t only = {.key = call->root->public_key};
    const size_t count = chain->links.count ? chain->links.count : 1;
    status->roots.items = arena_alloc (&call->arena, count * sizeof (root_info_t));
    status->roots.count = count;
    for (size_t i = 0; i < count; i++) {
        const root_link_t *link = chain->links.count ? &chain->links.items[i] : &only;
        const char *former = link->retired_ms ? "retired" : "trusted";
        status->roots.items[i] = (root_info_t){i + 1, i + 1 == count ? "current" : former,
                                               link->key, link->created_ms, link->retired_ms};
    }
}

/*  Fills in call->output. */
static int describe (call_t *call, root_state_t *ret_state)
{
    root_status_t *status = call->output;
    if (root_state_read (call->txn, &call->arena, ret_state, &call->error))
        return -1;
    *status = (root_status_t){
        .needs = {arena_alloc (&call->arena, ROOT_NEEDS_MAX * sizeof (root_need_t)), 0}};
    list_roots (call, &ret_state->chain);
    if (!ret_state->chain.links.count)
        return 0;
    /*  Workers come last, because they may fill the list. */
    return list_masters (call, ret_state) || list_secrets (call, ret_state) ||
                   list_join_tokens (call, ret_state) || list_invitations (call, ret_state) ||
                   list_workers (call, ret_state)
               ? -1
               : 0;
}

int api_get_roots (call_t *call)
{
    root_state_t state;
    return describe (call, &state);
}

/*  ---- rotation and retirement ------------------------------------------------------------ */

/*  The answer waits until this master uses the new roots. */
static int finish (call_t *call)
{
    address_t keeper = address_local ("roots", 0);
    return call_ask (call, &keeper, &root_sync_record, &(root_sync_t){0}, SYNC_MS, api_get_roots);
}

static int propose_rotation (call_t *call)
{
    const set_roots_t *command = call_reply (call, set_roots);
    return command ? call_propose (call, &set_roots_record, command, finish)
                   : call_reply_failed (call);
}

int api_rotate_root (call_t *call)
{
    address_t keeper = address_local ("roots", 0);
    return call_ask (call, &keeper, &root_prepare_record, call->input, PREPARE_MS,
                     propose_rotation);
}

static int refuse_retirement (call_t *call)
{
    const root_status_t *status = call->output;
    const char *names = "";
    for (size_t i = 0; i < status->needs.count && i < NAMED_MAX; i++) {
        const root_need_t *need = &status->needs.items[i];
        bool counted = need->kind[strlen (need->kind) - 1] == 's';
        names = arena_printf (&call->arena, counted ? "%s%s%s (%s)" : "%s%s%s %s", names,
                              i ? ", " : "", need->kind, need->name);
    }
    if (status->need_count > NAMED_MAX)
        names = arena_printf (&call->arena, "%s and %" PRIu64 " more", names,
                              status->need_count - NAMED_MAX);
    return nexus_error_set (&call->error, NEXUS_CONFLICT,
                            "a former root key is still in use: %s. nexus cluster roots says why. "
                            "Wait, or use --force: nodes get the new key when they return, and the "
                            "former key's join tokens and invitations end",
                            names);
}

int api_retire_root (call_t *call)
{
    const root_status_t *status = call->output;
    root_state_t state;
    if (describe (call, &state))
        return -1;
    if (!state.chain.links.count)
        return nexus_error_set (&call->error, NEXUS_CONFLICT,
                                "the cluster has only one root key, and all nodes need it: first "
                                "run nexus cluster rotate-root");
    if (root_chain_retired (&state.chain) + 1 == state.chain.links.count)
        return finish (call); /* this may be a repeated call */
    if (!call_current_root (call))
        return -1;
    if (status->need_count && !((const root_retirement_t *)call->input)->force)
        return refuse_retirement (call);
    const int64_t now_ms = context_wall_ms (call->ctx);
    set_roots_t command = {.state.chain = root_chain_retiring (&state.chain, now_ms, &call->arena),
                           .time_ms = now_ms};
    return call_propose (call, &set_roots_record, &command, finish);
}
