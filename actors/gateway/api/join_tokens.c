/*  join_tokens - the operations with which workers join the cluster */
#include "actors/gateway/api/handlers.h"
#include "actors/gateway/api/roots.h"
#include "actors/gateway/api/site_hints.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/messages/enrolment.h"

#include <stdlib.h>

enum { JOINER_VALID_MS = 3600000, MASTERS_MAX = 32 };

/*  ---- adding a join token ---------------------------------------------------------- */

static int show_token (call_t *call)
{
    const join_token_request_t *request = call->input;
    int found = ledger_get (call->txn, LEDGER_TOKENS, ledger_key_node (&request->key), &call->arena,
                            call->output, &call->error);
    if (found == 0) /* this master's ledger lags */
        nexus_error_set (&call->error, NEXUS_UNAVAILABLE,
                         "the token is added, but this master does not know it yet: ask again");
    return found > 0 ? 0 : -1;
}

static int add_join_token (call_t *call)
{
    const join_token_request_t *request = call->input;
    const cluster_view_t *view = call_reply (call, cluster_view);
    int64_t valid_ms = (int64_t)request->valid_ms;
    if (!view)
        return nexus_error_set (&call->error, NEXUS_UNAVAILABLE,
                                "this master does not know the cluster's clock yet; ask again in a "
                                "second");
    add_join_token_t command = {.token = {.key = request->key,
                                          .site = request->site,
                                          .uses = request->uses,
                                          .guest = request->guest,
                                          .name = request->name,
                                          .not_after_ms = context_wall_ms (call->ctx) + valid_ms,
                                          .not_after_clock_ms = view->clock_ms + valid_ms}};
    const cluster_root_t *root = call_current_root (call);
    if (!root)
        return -1;
    command.token.root = root->public_key;
    return call_propose (call, &add_join_token_record, &command, show_token);
}

/*  An older master would drop these fields, and give a guest the secrets. */
static int check_invitation (call_t *call, const join_token_request_t *request)
{
    worker_t worker;
    if ((request->guest || *request->name) &&
        ledger_number (call->txn, LEDGER_CLUSTER_VERSION) < CLUSTER_VERSION_0_7)
        return nexus_error_set (&call->error, NEXUS_UNAVAILABLE,
                                "an invitation needs release 0.7.0 on all masters: upgrade them, "
                                "or ask again");
    if (!*request->name)
        return 0;
    if (!worker_name_check (request->name))
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "name: expected letters, digits, '.', '_' and '-'");
    const int found =
        ledger_find_worker (call->txn, request->name, &call->arena, &worker, &call->error);
    return found <= 0 ? found
                      : nexus_error_set (&call->error, NEXUS_EXISTS,
                                         "there is a worker %s already: choose another name, or "
                                         "first run nexus worker remove %s",
                                         request->name, request->name);
}

int api_create_join_token (call_t *call)
{
    const join_token_request_t *request = call->input;
    if (record_key_is_zero (&request->key))
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "key: expected the token's public key, 64 hex digits");
    if (call->request->role == API_JOINER &&
        (request->uses > 1 || request->valid_ms > JOINER_VALID_MS))
        return nexus_error_set (&call->error, NEXUS_DENIED,
                                "\"%.63s\" may add tokens for one worker, which are valid for at "
                                "most an hour; an admin may add others",
                                call->request->user);
    const char *site = request->site;
    if (call_check_sites (call, &(record_strings_t){&site, *site ? 1 : 0}) ||
        check_invitation (call, request))
        return -1;
    return call_ask_view (call, "", add_join_token);
}

/*  ---- enrolment --------------------------------------------------------------------- */

/*  Lists the masters that have an address, signed by this root; zeros: by the current one. */
static int describe_cluster (call_t *call, const record_key_t *signer)
{
    enrolment_t *enrolment = call->output;
    void *masters = NULL;
    size_t count = 0;
    if (ledger_list (call->txn, LEDGER_MASTERS, NULL, NULL, MASTERS_MAX, &call->arena, &masters,
                     &count, &call->error))
        return -1;
    peer_config_t *peers = arena_alloc (&call->arena, (count + 1) * sizeof (*peers));
    uint8_t *signature = arena_alloc (&call->arena, 64);
    enrolment->masters.items = peers;
    for (size_t i = 0; i < count; i++) {
        const master_t *master = (const master_t *)masters + i;
        if (*master->endpoint)
            peers[enrolment->masters.count++] =
                (peer_config_t){master->name, master->key, master->endpoint, master->api};
    }
    if (!enrolment->masters.count)
        return nexus_error_set (&call->error, NEXUS_UNAVAILABLE,
                                "this master does not know the masters' addresses yet; ask again "
                                "in a second");
    const cluster_root_t *root = call_find_root (call, signer);
    if (!root)
        return -1;
    enrolment_sign (enrolment, call->input, root, signature);
    return 0;
}

/*  Many computers in homes have the same host name. */
static int find_free_name (call_t *call, const char *wanted, const char **ret_name)
{
    worker_t *workers;
    size_t count;
    *ret_name = wanted;
    if (!*wanted)
        return 0;
    if (ledger_list_workers (call->txn, &call->arena, &workers, &count, &call->error))
        return -1;
    unsigned long highest = 0;
    bool is_taken = false;
    const char *stem = arena_printf (&call->arena, "%.50s-", wanted);
    for (size_t i = 0; stem && i < count; i++) {
        unsigned long number = 1;
        is_taken |= strcmp (workers[i].name, wanted) == 0;
        if (strncmp (workers[i].name, stem, strlen (stem)) == 0)
            number = strtoul (workers[i].name + strlen (stem), NULL, 10) % 1000000;
        highest = number > highest ? number : highest;
    }
    if (is_taken)
        *ret_name = arena_printf (&call->arena, "%s%lu", stem, highest + 1);
    return 0;
}

static int check_token (call_t *call)
{
    const enrol_request_t *request = call->input;
    const cluster_view_t *view = call_reply (call, cluster_view);
    ledger_key_t key = ledger_key_node (&request->key);
    join_token_entry_t token;
    worker_t worker;
    if (ledger_get (call->txn, LEDGER_WORKERS, key, &call->arena, &worker, NULL) > 0)
        return describe_cluster (call, &(record_key_t){{0}});
    int found = ledger_get (call->txn, LEDGER_TOKENS, key, &call->arena, &token, &call->error);
    if (found < 0)
        return -1;
    if (!view)
        return call_reply_failed (call);
    bool expired = found && token.not_after_clock_ms && token.not_after_clock_ms < view->clock_ms;
    if (found && token.uses && !expired) {
        enrolment_t *enrolment = call->output;
        enrolment->site = token.site;
        if (!*token.site && site_hint_make (&enrolment->hint, call->request->address, call->txn,
                                            &call->arena, &call->error))
            return -1;
        if (find_free_name (call, request->name, &enrolment->name))
            return -1;
        if (*token.name && *request->name)
            enrolment->name = token.name;
        return describe_cluster (call, &token.root);
    }
    return nexus_error_set (&call->error, NEXUS_DENIED,
                            "%s: ask for a new line (nexus invite), or create another one with nexus worker token",
                            !found    ? "this cluster does not know the join token"
                            : expired ? "the join token has expired"
                                      : "the join token is used up");
}

int api_enrol_worker (call_t *call)
{
    return call_ask_view (call, "", check_token);
}
