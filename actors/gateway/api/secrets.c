/*  secrets - the operations that set, list and remove the secrets of a user */
#include "actors/gateway/api/handlers.h"
#include "actors/gateway/api/roots.h"
#include "actors/protocol/tables/secret.h"

/*  Returns the user whose secrets the call is about, or NULL with call->error. named: the user that
    the input names; "": the caller. */
static const char *find_owner (call_t *call, const char *named)
{
    const api_call_t *request = call->request;
    const char *owner = *named ? named : request->user;
    if (!*owner)
        nexus_error_set (&call->error, NEXUS_DENIED,
                         "a secret belongs to a user, and this caller has no name: use a token");
    else if (request->role != API_ADMIN && strcmp (owner, request->user) != 0)
        nexus_error_set (&call->error, NEXUS_DENIED,
                         "only an admin may list or remove the secrets of another user");
    else
        return owner;
    return NULL;
}

static secret_info_t describe (const secret_t *secret)
{
    return (secret_info_t){
        .name = secret->name, .user = secret->owner, .updated_ms = secret->updated_ms};
}

static int finish (call_t *call)
{
    (void)call;
    return 0;
}

int api_set_secret (call_t *call)
{
    const secret_request_t *request = call->input;
    secret_t secret = {.owner = find_owner (call, ""),
                       .name = request->name,
                       .updated_ms = context_wall_ms (call->ctx)};
    if (!secret.owner || secret_check_name (request->name, &call->error))
        return -1;
    if (!*request->value)
        return nexus_error_set (&call->error, NEXUS_INVALID, "the value of %s is empty",
                                request->name);
    const cluster_root_t *root = call_current_root (call);
    if (!root)
        return -1;
    if (secret_seal (&secret, root, request->value, &call->arena))
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "no memory to encrypt the secret");
    *(secret_info_t *)call->output = describe (&secret);
    return call_propose (call, &set_secret_record, &(set_secret_t){secret}, finish);
}

int api_list_secrets (call_t *call)
{
    const char *owner = find_owner (call, ((const secret_query_t *)call->input)->user);
    secret_list_t *list = call->output;
    secret_t *secrets = NULL;
    size_t count = 0;
    if (!owner ||
        secret_list_owned (call->txn, owner, &call->arena, &secrets, &count, &call->error))
        return -1;
    list->secrets.items = arena_alloc (&call->arena, (count + 1) * sizeof (secret_info_t));
    for (size_t i = 0; i < count; i++)
        list->secrets.items[list->secrets.count++] = describe (&secrets[i]);
    return 0;
}

int api_remove_secret (call_t *call)
{
    const secret_removal_t *request = call->input;
    remove_secret_t command = {.owner = find_owner (call, request->user), .name = request->name};
    if (!command.owner || secret_check_name (request->name, &call->error))
        return -1;
    return call_propose (call, &remove_secret_record, &command, finish);
}
