/*  masters - the operations that list, add, promote and remove masters, and choose the leader */
#include "actors/gateway/api/handlers.h"
#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/known_masters.h"

#include <stdlib.h>
#include <string.h>

enum { VIEW_MS = 1000, TRANSFER_MS = 10000 };

static int compare_names (const void *a, const void *b)
{
    return strcmp (((const master_t *)a)->name, ((const master_t *)b)->name);
}

/*  Lists the ledger's masters by name. */
static int list_masters (call_t *call, master_t **ret_masters, size_t *ret_count)
{
    void *items = NULL;
    if (ledger_list (call->txn, LEDGER_MASTERS, NULL, NULL, 0, &call->arena, &items, ret_count,
                     &call->error))
        return -1;
    *ret_masters = items;
    if (*ret_count)
        qsort (*ret_masters, *ret_count, sizeof (master_t), compare_names);
    return 0;
}

/*  Returns 1 if the master exists, 0 if not, or -1 with call->error. */
static int find_master (call_t *call, const char *name, master_t *master)
{
    master_t *masters;
    size_t count;
    if (list_masters (call, &masters, &count))
        return -1;
    for (size_t i = 0; i < count; i++)
        if (strcmp (masters[i].name, name) == 0) {
            *master = masters[i];
            return 1;
        }
    return 0;
}

static int need_master (call_t *call, const char *name, master_t *master)
{
    int found = find_master (call, name, master);
    if (found == 0)
        nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                         "there is no master \"%.63s\"; GET /api/v1/masters lists them", name);
    return found > 0 ? 0 : -1;
}

/*  ---- the list --------------------------------------------------------------------- */

/*  Returns the leader's state of a master, or NULL. */
static const raft_peer_view_t *find_peer (const raft_view_t *view, const record_key_t *key)
{
    for (size_t i = 0; view && i < view->peers.count; i++)
        if (record_key_equal (&view->peers.items[i].key, key))
            return &view->peers.items[i];
    return NULL;
}

static bool is_outgoing (const cluster_conf_t *conf, const record_key_t *key)
{
    for (size_t i = 0; i < conf->members.count; i++)
        if (record_key_equal (&conf->members.items[i].key, key))
            return conf->members.items[i].outgoing && !conf->members.items[i].voter;
    return false;
}

static master_info_t describe_master (const call_t *call, const raft_view_t *view,
                                      const cluster_conf_t *conf, const master_t *master)
{
    const raft_peer_view_t *peer = find_peer (view, &master->key);
    bool leads = record_key_equal (&master->key, &call->masters->leadership.leader);
    master_info_t info = {.name = master->name,
                          .role = master->role,
                          .leaving = is_outgoing (conf, &master->key),
                          .endpoint = master->endpoint,
                          .api = master->api,
                          .key = master->key,
                          .incarnation = master->incarnation,
                          .last_contact_ms = -1,
                          .state = MASTER_UNKNOWN};
    if (leads) {
        info.state = MASTER_LEADER;
        info.match = view ? view->durable : 0;
        info.last_contact_ms = 0;
    } else if (peer) {
        info.state = peer->refused  ? MASTER_REFUSED
                     : peer->active ? MASTER_FOLLOWER
                                    : MASTER_UNKNOWN;
        info.match = peer->match;
        info.lag = peer->lag;
        info.last_contact_ms = peer->last_contact_ms;
    }
    return info;
}

/*  view is the leader's answer, or NULL if the leader did not answer. */
static int show_list (call_t *call, const raft_view_t *view)
{
    master_info_list_t *list = call->output;
    master_t *masters;
    cluster_conf_t conf;
    if (list_masters (call, &masters, &list->masters.count) ||
        ledger_get_conf (call->txn, &call->arena, &conf, &call->error))
        return -1;
    list->leader = master_states_leader (call->masters);
    list->index = conf.index;
    list->masters.items = arena_alloc (&call->arena, list->masters.count * sizeof (master_info_t));
    for (size_t i = 0; i < list->masters.count; i++)
        list->masters.items[i] = describe_master (call, view, &conf, &masters[i]);
    for (size_t i = 0; i < conf.members.count; i++)
        list->joint |= conf.members.items[i].outgoing;
    return 0;
}

static int when_leader_answered (call_t *call)
{
    return show_list (call, call_reply (call, raft_view));
}

int api_list_masters (call_t *call)
{
    const record_key_t *leader = &call->masters->leadership.leader;
    address_t to = record_key_equal (leader, context_node (call->ctx))
                       ? address_local ("election", 0)
                       : address_remote (leader, "election", 0);
    if (record_key_is_zero (leader))
        return show_list (call, NULL);
    return call_ask (call, &to, &raft_view_get_record, &(raft_view_get_t){.peers = true}, VIEW_MS,
                     when_leader_answered);
}

/*  ---- changes ---------------------------------------------------------------------- */

static int change_master (call_t *call, master_op_kind_t op, const master_t *master,
                          call_step_t *next)
{
    master_op_t ops[] = {{.op = (int)op, .master = *master}};
    master_change_t change = {.changes = {ops, 1}, .audit = call_audit (call)};
    return call_change (call, &master_change_record, &change, next);
}

static int show_master (call_t *call, const char *name)
{
    master_t *master = call->output;
    int found = find_master (call, name, master);
    if (found == 0)
        master->name = name; /* the master was removed */
    return found < 0 ? -1 : 0;
}

static int show_added (call_t *call)
{
    return show_master (call, ((const master_request_t *)call->input)->name);
}

static int show_changed (call_t *call)
{
    return show_master (call, ((const master_name_t *)call->input)->name);
}

/*  Fails if another master has the key or the endpoint. Otherwise a voter whose key is added under
    a new name would become a learner. */
static int check_unique (call_t *call, const master_request_t *request)
{
    master_t *masters;
    size_t count;
    if (list_masters (call, &masters, &count))
        return -1;
    for (size_t i = 0; i < count; i++) {
        bool key = record_key_equal (&masters[i].key, &request->key);
        if (strcmp (masters[i].name, request->name) != 0 &&
            (key || strcmp (masters[i].endpoint, request->endpoint) == 0))
            return nexus_error_set (&call->error, NEXUS_EXISTS,
                                    "master \"%.63s\" already has this %s: nothing was changed",
                                    masters[i].name, key ? "key" : "endpoint");
    }
    return 0;
}

int api_add_master (call_t *call)
{
    const master_request_t *request = call->input;
    master_t *known = call->output;
    master_t master = {.key = request->key,
                       .name = request->name,
                       .endpoint = request->endpoint,
                       .api = request->api};
    if (known_masters_check_addresses (request->endpoint, request->api, &call->error) ||
        check_unique (call, request))
        return -1;
    int found = find_master (call, request->name, known);
    if (found == 0)
        return change_master (call, MASTER_OP_LEARNER, &master, show_added);
    if (found < 0 || record_key_equal (&known->key, &master.key))
        return found < 0 ? -1 : 0; /* this is a repeated call */
    return nexus_error_set (&call->error, NEXUS_EXISTS,
                            "there is a master \"%.63s\" with another key: choose another name, or "
                            "remove that master first",
                            request->name);
}

int api_promote_master (call_t *call)
{
    master_t *master = call->output;
    if (need_master (call, ((const master_name_t *)call->input)->name, master))
        return -1;
    if (master->role == MASTER_VOTER)
        return 0;
    return change_master (call, MASTER_OP_VOTER, master, show_changed);
}

int api_remove_master (call_t *call)
{
    master_t master;
    if (need_master (call, ((const master_name_t *)call->input)->name, &master))
        return -1;
    return change_master (call, MASTER_OP_REMOVE, &master, show_changed);
}

/*  ---- the leader -------------------------------------------------------------------- */

static int show_transfer (call_t *call)
{
    const done_t *done = call_reply (call, done);
    if (!done)
        return call_reply_failed (call);
    ((transfer_result_t *)call->output)->term = done->value;
    return 0;
}

int api_transfer_leadership (call_t *call)
{
    const transfer_request_t *request = call->input;
    leadership_transfer_t transfer = {.own = false};
    address_t election = address_local ("election", 0);
    master_t master;
    if (*request->to) {
        if (need_master (call, request->to, &master))
            return -1;
        transfer.to = master.key;
    }
    return call_ask (call, &election, &leadership_transfer_record, &transfer, TRANSFER_MS,
                     show_transfer);
}
