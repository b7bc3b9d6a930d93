/*  master_states - the masters of the cluster, as this master sees them */
#include "actors/gateway/api/master_states.h"

#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/tables/ledger.h"

#include <stdio.h>
#include <string.h>

enum { REACHABLE_MS = 2500 };

#define STALE_SHOWS                                                                            \
    "?stale=true (on the command line: --stale) shows the state of this master, which may be " \
    "outdated"

static master_state_t *find_master (const master_states_t *self, const record_key_t *key)
{
    for (size_t i = 0; i < self->count; i++)
        if (record_key_equal (&self->items[i].master.key, key))
            return &self->items[i];
    return NULL;
}

master_state_t *master_states_own (const master_states_t *self, const context_t *ctx)
{
    return find_master (self, context_node (ctx));
}

void master_states_read (master_states_t *self, tables_t *tables, const master_t *configured,
                         size_t configured_count)
{
    master_states_t now = {.leadership = self->leadership};
    void *listed = NULL;
    size_t count = 0;
    arena_init (&now.arena, 0, NULL, 0);
    tables_txn_t *txn = tables_begin (tables, false, NULL);
    if (txn && ledger_list (txn, LEDGER_MASTERS, NULL, NULL, MASTER_STATES_MAX, &now.arena, &listed,
                            &count, NULL))
        count = 0;
    tables_abort (&txn);
    const master_t *masters = count ? listed : configured;
    now.count = count ? count : configured_count;
    now.items = arena_alloc (&now.arena, now.count * sizeof (*now.items));
    for (size_t i = 0; i < now.count; i++) {
        const master_state_t *known = find_master (self, &masters[i].key);
        if (known)
            now.items[i] = *known;
        record_clone (&master_record, &masters[i], &now.arena, &now.items[i].master);
    }
    arena_reset (&self->arena);
    *self = now;
}

void master_states_free (master_states_t *self)
{
    arena_reset (&self->arena);
    self->count = 0;
}

void master_states_probe (master_states_t *self, context_t *ctx)
{
    address_t grpc = address_local ("grpc", 0);
    gateway_probe_t probe = {.term = self->leadership.term};
    (void)context_request (ctx, &grpc, &http_endpoint_get_record, &(http_endpoint_get_t){true},
                           MASTER_STATES_PERIOD_MS);
    for (size_t i = 0; i < self->count; i++) {
        const record_key_t *key = &self->items[i].master.key;
        address_t to = address_remote (key, "gateway", 0);
        if (!record_key_equal (key, context_node (ctx)))
            self->items[i].probe =
                context_request (ctx, &to, &gateway_probe_record, &probe, MASTER_STATES_PERIOD_MS);
    }
}

release_text_t master_states_refusal (const master_state_t *master)
{
    return release_explain ("master", master->master.name,
                            master->contact_ns ? master->state.release : RELEASE);
}

static void take_answer (master_state_t *master, context_t *ctx, const gateway_state_t *state)
{
    const release_text_t before = master_states_refusal (master);
    master->state = *state;
    master->contact_ns = context_now (ctx);
    const release_text_t refusal = master_states_refusal (master);
    if (*refusal.text && strcmp (refusal.text, before.text) != 0)
        log_error (context_log (ctx), "this master does not work with another one",
                   LOG_TEXT ("reason", refusal.text));
}

void master_states_receive (master_states_t *self, context_t *ctx, const message_t *reply)
{
    const gateway_state_t *state = message_body (reply, gateway_state);
    const http_endpoint_t *grpc = message_body (reply, http_endpoint);
    master_state_t *own = grpc ? master_states_own (self, ctx) : NULL;
    if (own)
        own->state.grpc_port = grpc->port;
    for (size_t i = 0; state && i < self->count; i++)
        if (self->items[i].probe == reply->correlation)
            take_answer (&self->items[i], ctx, state);
}

const char *master_states_name (const master_states_t *self, const record_key_t *key)
{
    const master_state_t *master = find_master (self, key);
    return master && master->master.name ? master->master.name : "";
}

const char *master_states_leader (const master_states_t *self)
{
    return master_states_name (self, &self->leadership.leader);
}

bool master_states_reachable (const master_state_t *master, const context_t *ctx)
{
    return record_key_equal (&master->master.key, context_node (ctx)) ||
           (master->contact_ns &&
            context_now (ctx) - master->contact_ns <= MS_TO_NS (REACHABLE_MS));
}

/*  Returns a master that runs, but counts as down because of its release; or NULL. */
static const master_state_t *find_refused (const master_states_t *self, const context_t *ctx)
{
    for (size_t i = 0; i < self->count; i++)
        if (master_states_reachable (&self->items[i], ctx) &&
            *master_states_refusal (&self->items[i]).text)
            return &self->items[i];
    return NULL;
}

/*  Appends the names of the masters that are not reachable. */
static void name_missing (const master_states_t *self, const context_t *ctx, nexus_error_t *error)
{
    size_t missing = 0, size = sizeof (error->text);
    for (size_t i = 0; i < self->count; i++) {
        size_t used = strlen (error->text);
        if (!master_states_reachable (&self->items[i], ctx))
            snprintf (error->text + used, size - used, "%s%s", missing++ ? ", " : "",
                      self->items[i].master.name);
    }
    size_t used = strlen (error->text);
    snprintf (error->text + used, size - used, "%s",
              missing ? " cannot be reached yet"
                      : "all of them are reachable: it is about to begin");
}

int master_states_no_leader (const master_states_t *self, const context_t *ctx,
                             nexus_error_t *error)
{
    static const char *const texts[] = {
        [MEMBER_STATE_MEMBER] =
            "fewer than half of the masters are up and reachable, or an election "
            "is going on",
        [MEMBER_STATE_BOOTSTRAPPING] =
            "the cluster has not started yet: to start it, all masters of the "
            "configuration must run at the same time; ",
        [MEMBER_STATE_FOREIGN] =
            "the cluster has not started: this master and another one have different "
            "`masters:`, or one of them lacks `join: true`; the log of this master names the other "
            "one",
        [MEMBER_STATE_JOINING] =
            "this master is not a member yet: add it with nexus master add, sent to a master "
            "of the cluster",
        [MEMBER_STATE_REFUSED] =
            "the Raft log of this master is not the one that the cluster knows: its "
            "disk was lost or replaced; " CONSENSUS_REPLACE_MASTER,
        [MEMBER_STATE_NOT_MEMBER] =
            "this master is not a member of the cluster: it was removed, or was not added yet; ask "
            "another",
    };
    const master_state_t *refused = find_refused (self, ctx);
    if (refused)
        return nexus_error_set (error, NEXUS_UNAVAILABLE, "%s",
                                master_states_refusal (refused).text);
    nexus_error_set (error, NEXUS_UNAVAILABLE, "%s", texts[self->leadership.member_state]);
    if (self->leadership.member_state == MEMBER_STATE_BOOTSTRAPPING)
        name_missing (self, ctx, error);
    return -1;
}

int master_states_unconfirmed (const master_states_t *self, const context_t *ctx,
                               const message_t *reply, nexus_error_t *error)
{
    const failure_t *failure = message_body (reply, failure);
    if (self->leadership.member_state == MEMBER_STATE_MEMBER && !find_refused (self, ctx))
        return nexus_error_set (
            error, NEXUS_UNAVAILABLE,
            "no majority of the masters confirmed that the state of this master is up to date "
            "(%.200s): ask again; " STALE_SHOWS,
            failure ? failure->text : "no answer");
    nexus_error_t why;
    master_states_no_leader (self, ctx, &why);
    return nexus_error_set (error, NEXUS_UNAVAILABLE, "%s; " STALE_SHOWS, why.text);
}
