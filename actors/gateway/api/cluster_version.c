/*  cluster_version - raises the version in the ledger, and keeps changes out while it is too low */
#include "actors/gateway/api/cluster_version.h"

/*  Returns another master that is not known to have this version, or NULL. One that has answered goes
    first. */
static const master_state_t *find_behind (const master_states_t *masters, const context_t *ctx,
                                          uint64_t version)
{
    const master_state_t *found = NULL;
    for (size_t i = 0; i < masters->count; i++) {
        const master_state_t *other = &masters->items[i];
        if (!record_key_equal (&other->master.key, context_node (ctx)) &&
            other->state.version < version && (!found || !found->contact_ns))
            found = other;
    }
    return found;
}

int cluster_version_check (call_t *call)
{
    const master_state_t *behind = find_behind (call->masters, call->ctx, CLUSTER_VERSION_OLDEST);
    if (!behind || ledger_number (call->txn, LEDGER_CLUSTER_VERSION) >= CLUSTER_VERSION_OLDEST)
        return 0;
    if (behind->contact_ns)
        return nexus_error_set (&call->error, NEXUS_UNAVAILABLE, "%s",
                                master_states_refusal (behind).text);
    return nexus_error_set (&call->error, NEXUS_UNAVAILABLE,
                            "the leader has not recorded the cluster's release yet, and master %s "
                            "has not told its own: if this lasts, start it, or run nexus master "
                            "remove %s",
                            behind->master.name, behind->master.name);
}

/*  Returns true if a master is too old, and one of the release between could pass entries on to it. */
static bool has_go_between (const master_states_t *masters)
{
    bool has_old = false, has_previous = false;
    for (size_t i = 0; i < masters->count; i++) {
        const master_state_t *other = &masters->items[i];
        has_old |= other->contact_ns && other->state.version < CLUSTER_VERSION_OLDEST;
        has_previous |= other->contact_ns && other->state.release == RELEASE_OLDEST;
    }
    return has_old && has_previous;
}

uint64_t cluster_version_find_due (const master_states_t *masters, const context_t *ctx,
                                   tables_txn_t *txn)
{
    uint64_t version = CLUSTER_VERSION;
    if (find_behind (masters, ctx, CLUSTER_VERSION))
        version = has_go_between (masters) ? 0 : CLUSTER_VERSION_OLDEST;
    return version > ledger_number (txn, LEDGER_CLUSTER_VERSION) ? version : 0;
}
