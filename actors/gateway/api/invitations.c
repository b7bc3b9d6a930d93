/*  invitations - the operations with which a machine becomes a master (invitation.h) */
#include "actors/gateway/api/handlers.h"
#include "actors/gateway/api/roots.h"
#include "actors/protocol/tables/cluster_clock.h"
#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/messages/invitation.h"
#include "actors/protocol/known_masters.h"
#include "transport/connect/connector.h"
#include "transport/connect/host_port.h"

#include <sodium.h>
#include <string.h>

enum { MASTERS_MAX = 32 /* in a configuration file */, CONNECT_MS = 8000 };

typedef struct {
    peer_config_t *items;
    size_t count;
} peers_t;

static int list_peers (call_t *call, peers_t *ret_peers)
{
    void *rows = NULL;
    size_t count = 0;
    if (ledger_list (call->txn, LEDGER_MASTERS, NULL, NULL, MASTERS_MAX, &call->arena, &rows,
                     &count, &call->error))
        return -1;
    peer_config_t *peers = arena_alloc (&call->arena, (count + 1) * sizeof (*peers));
    *ret_peers = (peers_t){peers, 0};
    for (size_t i = 0; i < count; i++) {
        const master_t *master = (const master_t *)rows + i;
        if (*master->endpoint)
            peers[ret_peers->count++] =
                (peer_config_t){master->name, master->key, master->endpoint, master->api};
    }
    return ret_peers->count ? 0
                            : nexus_error_set (&call->error, NEXUS_UNAVAILABLE,
                                               "this master does not know the masters' addresses "
                                               "yet; ask again in a second");
}

static bool has_name (const peers_t *peers, const char *name)
{
    for (size_t i = 0; i < peers->count; i++)
        if (strcmp (peers->items[i].name, name) == 0)
            return true;
    return false;
}

static const char *token_name (call_t *call, const char *name)
{
    return arena_printf (&call->arena, INVITATION_TOKEN_PREFIX "%s", name);
}

/*  Returns 1 if a master of this name has an invitation that has not expired, 0 if not, or -1. */
static int find_invitation (call_t *call, const char *name, int64_t clock_ms, api_token_t *token)
{
    int found = ledger_get (call->txn, LEDGER_API_TOKENS, ledger_key_text (token_name (call, name)),
                            &call->arena, token, &call->error);
    return found > 0 ? !api_token_check (token, &token->hash, clock_ms, NULL) : found;
}

static bool same_hash (const record_key_t *a, const record_key_t *b)
{
    return sodium_memcmp (a->bytes, b->bytes, sizeof (a->bytes)) == 0;
}

/*  ---- inviting ---------------------------------------------------------------------- */

static int show_invited (call_t *call)
{
    (void)call;
    return 0;
}

static int add_invitation (call_t *call, const char *name)
{
    invite_request_t *request = arena_alloc (&call->arena, sizeof (*request));
    *request = *(const invite_request_t *)call->input;
    request->name = name; /* for the audit */
    call->input = request;
    int64_t now_ms = context_wall_ms (call->ctx), valid_ms = (int64_t)request->valid_ms;
    add_api_token_t command = {.token = {.name = token_name (call, name),
                                         .role = API_ADMIN,
                                         .hash = request->hash,
                                         .created_by = call->request->user,
                                         .created_ms = now_ms,
                                         .valid_ms = request->valid_ms,
                                         .not_after_ms = now_ms + valid_ms,
                                         .not_after_clock_ms = call->clock_ms + valid_ms}};
    return call_propose (call, &add_api_token_record, &command, show_invited);
}

int api_invite_master (call_t *call)
{
    const invite_request_t *request = call->input;
    invite_result_t *result = call->output;
    peers_t peers;
    api_token_t token;
    if (*request->name && !worker_name_check (request->name))
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "name: expected letters, digits, '.', '_' and '-'; found \"%s\"",
                                request->name);
    const cluster_root_t *root = call_oldest_root (call);
    if (!root || list_peers (call, &peers))
        return -1;
    *result = (invite_result_t){request->name, root->public_key, {peers.items, peers.count}};
    /*  The ledger frees the name of an expired token by its own clock, which lags. */
    int64_t ledger_ms = (int64_t)ledger_number (call->txn, LEDGER_CLOCK);
    for (unsigned number = 1;; number++) {
        const char *name = result->name =
            *request->name ? request->name : arena_printf (&call->arena, "m%u", number);
        int invited = find_invitation (call, name, ledger_ms, &token);
        if (invited < 0 || (invited && same_hash (&token.hash, &request->hash)))
            return invited < 0 ? -1 : 0; /* this is a repeated call */
        bool member = has_name (&peers, name);
        if (!invited && !member)
            return add_invitation (call, name);
        if (*request->name)
            return nexus_error_set (&call->error, NEXUS_EXISTS,
                                    "%s is %s already: choose another name, or first run nexus "
                                    "%s%s",
                                    name, member ? "a master" : "invited",
                                    member ? "master remove " : "token revoke ",
                                    member ? name : token.name);
    }
}

/*  ---- joining ------------------------------------------------------------------------- */

typedef enum { INVITATION_REFUSED = -1, INVITATION_UNUSED, INVITATION_CLAIMED } invitation_state_t;

/*  A claim rotates the token. The ledger orders all claims, and only the first one has the hash of
    the unused invitation as its old hash. So at most one key ever passes this check. */
static invitation_state_t check_invitation (call_t *call)
{
    const master_join_request_t *request = call->input;
    const record_key_t unused = invitation_hash (&request->secret, NULL),
                       claimed = invitation_hash (&request->secret, &request->key);
    api_token_t token;
    int found = find_invitation (call, request->name, call->clock_ms, &token);
    if (found < 0)
        return INVITATION_REFUSED;
    bool used = found && same_hash (&token.old_hash, &unused);
    if (found && same_hash (&token.hash, &unused))
        return INVITATION_UNUSED;
    if (used && same_hash (&token.hash, &claimed))
        return INVITATION_CLAIMED;
    nexus_error_set (&call->error, NEXUS_DENIED, "%s: create another one with nexus master invite",
                     used ? "another machine has used the invitation"
                          : "the invitation is used up, has expired or was revoked");
    return INVITATION_REFUSED;
}

/*  Returns 1 if the new master is a member, 0 if it can become one, or -1. */
static int check_member (call_t *call, const peers_t *peers)
{
    const master_join_request_t *request = call->input;
    int member = 0;
    for (size_t i = 0; i < peers->count; i++) {
        const peer_config_t *peer = &peers->items[i];
        bool name = strcmp (peer->name, request->name) == 0;
        bool key = record_key_equal (&peer->key, &request->key);
        if (name && key)
            member = 1;
        else if (name || key || strcmp (peer->endpoint, request->endpoint) == 0)
            return nexus_error_set (&call->error, NEXUS_EXISTS,
                                    "master %s has the same %s: if this machine replaces it, first "
                                    "run nexus master remove %s",
                                    peer->name,
                                    key    ? "key"
                                    : name ? "name"
                                           : "address",
                                    peer->name);
    }
    if (!member && peers->count == MASTERS_MAX)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the cluster has %d masters already",
                                MASTERS_MAX);
    return member;
}

/*  What a call has asked other actors for, in this order. */
typedef enum { ASKED_NOTHING, ASKED_CONNECTION, ASKED_CLAIM, ASKED_LEARNER } asked_t;

static int continue_join (call_t *call);

static int when_connected (call_t *call)
{
    const master_join_request_t *request = call->input;
    const failure_t *failure = call_reply (call, failure);
    if (!failure || message_body (call->answered.items[1].reply, done))
        return continue_join (call);
    return nexus_error_set (&call->error, NEXUS_INVALID,
                            "master %s cannot connect to the new master at %s: %s. Open that port, "
                            "or correct the address, and repeat the command",
                            call->master, request->endpoint + strlen ("tcp://"),
                            failure->code == NEXUS_DEADLINE ? "no answer" : failure->text);
}

/*  A master that can only dial out would become a voter, but workers could not reach it. Links try
    the direct way and the proxy, and so does this check. */
static int check_connection (call_t *call)
{
    const char *endpoint =
        ((const master_join_request_t *)call->input)->endpoint + strlen ("tcp://");
    address_t connector = address_local ("connector", 0);
    host_port_t server;
    int rc = CALL_WAITS;
    if (!host_port_parse (endpoint, strlen (endpoint), &server))
        return nexus_error_set (&call->error, NEXUS_INVALID, "endpoint: expected tcp://HOST:PORT");
    *(asked_t *)call->state = ASKED_CONNECTION;
    for (int i = 0; i < 2 && rc == CALL_WAITS; i++)
        rc =
            call_ask (call, &connector, &connect_open_record,
                      &(connect_open_t){.host = server.host, .port = server.port, .direct = i == 0},
                      CONNECT_MS, when_connected);
    return rc;
}

/*  Returns false if the change is done, but this master's ledger does not show it yet. */
static bool may_ask (call_t *call, asked_t change)
{
    asked_t *asked = call->state;
    bool is_new = *asked < change;
    *asked = change;
    if (!is_new)
        nexus_error_set (&call->error, NEXUS_UNAVAILABLE, "this master lags: ask again");
    return is_new;
}

/*  Makes the next change that is missing, and runs again after it. */
static int continue_join (call_t *call)
{
    const master_join_request_t *request = call->input;
    master_join_result_t *result = call->output;
    peers_t peers;
    invitation_state_t state = check_invitation (call);
    int member =
        state == INVITATION_REFUSED || list_peers (call, &peers) ? -1 : check_member (call, &peers);
    const cluster_root_t *root = member < 0 ? NULL : call_oldest_root (call);
    if (!root)
        return -1;
    uint8_t *sealed = arena_alloc (&call->arena, INVITATION_SEALED_ROOT_SIZE);
    if (!invitation_seal_root (root, &request->key, sealed))
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "key: this is no public key of a node");
    if (!member && *(asked_t *)call->state == ASKED_NOTHING)
        return check_connection (call);
    if (state == INVITATION_UNUSED) {
        rotate_api_token_t claim = {.name = token_name (call, request->name),
                                    .hash = invitation_hash (&request->secret, &request->key),
                                    .time_ms = context_wall_ms (call->ctx),
                                    .clock_ms = call->clock_ms};
        return may_ask (call, ASKED_CLAIM)
                   ? call_propose (call, &rotate_api_token_record, &claim, continue_join)
                   : -1;
    }
    if (!member) {
        master_op_t learner = {.op = MASTER_OP_LEARNER,
                               .master = {.key = request->key,
                                          .name = request->name,
                                          .endpoint = request->endpoint,
                                          .api = request->api}};
        master_change_t change = {.changes = {&learner, 1}, .audit = call_audit (call)};
        return may_ask (call, ASKED_LEARNER)
                   ? call_change (call, &master_change_record, &change, continue_join)
                   : -1;
    }
    *result = (master_join_result_t){.masters = {peers.items, peers.count},
                                     .names = call->api_names,
                                     .sealed_root = {sealed, INVITATION_SEALED_ROOT_SIZE}};
    return 0;
}

int api_join_master (call_t *call)
{
    const master_join_request_t *request = call->input;
    asked_t *asked = call->state = arena_alloc (&call->arena, sizeof (*asked));
    *asked = ASKED_NOTHING;
    return known_masters_check_addresses (request->endpoint, request->api, &call->error)
               ? -1
               : continue_join (call);
}
