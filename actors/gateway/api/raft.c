/*  raft - the operation that shows the Raft state of all masters */
#include "actors/gateway/api/handlers.h"
#include "actors/protocol/messages/consensus.h"

enum { ANSWER_MS = 1000 };

/*  Adds names to a master's answer. If a master has not answered, only its name is shown. */
static raft_master_t describe_master (call_t *call, const call_question_t *question)
{
    const raft_view_t *view = message_body (question->reply, raft_view);
    const record_key_t *node = &question->to.node;
    raft_master_t master = {.key = record_key_is_zero (node) ? *context_node (call->ctx) : *node};
    record_init (&raft_view_record, &master.view);
    master.name = master_states_name (call->masters, &master.key);
    if (!view)
        return master;
    master.answered = true;
    master.view = *view;
    master.leader = master_states_name (call->masters, &view->leader);
    size_t size = view->peers.count * sizeof (raft_peer_view_t);
    raft_peer_view_t *peers = size ? arena_copy (&call->arena, view->peers.items, size) : NULL;
    for (size_t i = 0; peers && i < view->peers.count; i++)
        peers[i].name = master_states_name (call->masters, &peers[i].key);
    master.view.peers.items = peers;
    return master;
}

static int show_masters (call_t *call)
{
    raft_overview_t *overview = call->output;
    nexus_error_t reason;
    overview->answered_by = call->master;
    if (!*master_states_leader (call->masters)) {
        master_states_no_leader (call->masters, call->ctx, &reason);
        overview->message = arena_strdup (&call->arena, reason.text);
    }
    overview->masters.count = call->answered.count;
    overview->masters.items =
        arena_alloc (&call->arena, call->answered.count * sizeof (raft_master_t));
    for (size_t i = 0; i < call->answered.count; i++)
        overview->masters.items[i] = describe_master (call, &call->answered.items[i]);
    return 0;
}

int api_get_raft (call_t *call)
{
    const master_states_t *masters = call->masters;
    int rc = 0;
    /*  Masters do not answer a node that is not a master. Without this check, all masters would
        seem to be down. */
    if (!*master_states_name (masters, context_node (call->ctx)))
        return master_states_no_leader (masters, call->ctx, &call->error);
    for (size_t i = 0; i < masters->count && rc >= 0; i++) {
        const record_key_t *key = &masters->items[i].master.key;
        address_t to = record_key_equal (key, context_node (call->ctx))
                           ? address_local ("election", 0)
                           : address_remote (key, "election", 0);
        rc = call_ask (call, &to, &raft_view_get_record, &(raft_view_get_t){.peers = true},
                       ANSWER_MS, show_masters);
    }
    return rc;
}
