/*  offer - creates the next root key, and brings it to the disks of a majority of the masters */
#include "actors/roots/offer.h"

#include "runtime/memory.h"

#include <sodium.h>
#include <stdlib.h>

enum {
    TIMEOUT_MS = 8000,
    MINORITY_MS = 500 /* how long the others may take, once a majority has the key */
};

typedef struct {
    uint64_t request; /* 0: it has answered */
    const char *name;
} recipient_t;

struct root_offer_round {
    message_t *request;
    arena_t arena;
    cluster_conf_t conf;
    recipient_t *recipients; /* one for each member */
    size_t waiting;
    int64_t end_ns;
    const char *problem; /* of the first master that has not stored the key */
    set_roots_t command;
};

static int read_masters (root_offer_round_t *self, tables_t *tables, nexus_error_t *error)
{
    tables_txn_t *txn = tables_begin (tables, false, error);
    if (!txn)
        return -1;
    int rc = ledger_get_conf (txn, &self->arena, &self->conf, error);
    size_t count = rc ? 0 : self->conf.members.count;
    self->recipients = arena_alloc (&self->arena, (count + 1) * sizeof (recipient_t));
    self->command.state.holders.items =
        arena_alloc (&self->arena, (count + 1) * sizeof (root_holder_t));
    for (size_t i = 0; i < count; i++) {
        master_t master;
        int found =
            ledger_get (txn, LEDGER_MASTERS, ledger_key_node (&self->conf.members.items[i].key),
                        &self->arena, &master, error);
        self->recipients[i] = (recipient_t){.name = found > 0 ? master.name : ""};
    }
    tables_abort (&txn);
    return rc;
}

static int check_room (const root_chain_t *chain, nexus_error_t *error)
{
    if (chain->links.count - root_chain_retired (chain) >= ROOTS_TRUSTED_MAX)
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "the cluster trusts %d root keys, which is the limit: first run "
                                "nexus cluster retire-root",
                                ROOTS_TRUSTED_MAX);
    if (chain->links.count == ROOT_CHAIN_MAX)
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "the cluster has had %d root keys, which is the limit",
                                ROOT_CHAIN_MAX);
    return 0;
}

static void add_holder (root_offer_round_t *self, const context_t *ctx, const record_key_t *master)
{
    root_state_t *state = &self->command.state;
    state->holders.items[state->holders.count++].master = *master;
    if (self->end_ns == INT64_MAX && root_holders_suffice (state, &self->conf))
        self->end_ns = context_now (ctx) + MS_TO_NS (MINORITY_MS);
}

static void send_offers (root_offer_round_t *self, context_t *ctx, const root_offer_t *offer)
{
    for (size_t i = 0; i < self->conf.members.count; i++) {
        address_t to = address_remote (&self->conf.members.items[i].key, "roots", 0);
        if (record_key_equal (&to.node, context_node (ctx)))
            add_holder (self, ctx, &to.node);
        else {
            self->recipients[i].request =
                context_request (ctx, &to, &root_offer_record, offer, TIMEOUT_MS);
            self->waiting++;
        }
    }
}

static int begin (root_offer_round_t *self, context_t *ctx, root_vault_t *vault, tables_t *tables,
                  nexus_error_t *error)
{
    const record_key_t *current = root_chain_current (&vault->chain);
    const cluster_root_t *signer =
        current ? roots_find (vault->roots, current) : roots_current (vault->roots);
    if (check_room (&vault->chain, error) || read_masters (self, tables, error))
        return -1;
    if (!root_conf_has (&self->conf, context_node (ctx)))
        return nexus_error_set (error, NEXUS_UNAVAILABLE,
                                "this master is not a member of the cluster: ask another one");
    if (!signer && !((const root_prepare_t *)self->request->body)->force)
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "this master lacks the current root key, which must sign the new "
                                "one: see nexus cluster roots. If the key is lost, use --force");
    root_offer_t offer = {.first = current || !signer ? (record_key_t){{0}} : signer->public_key};
    vault->store->generate (vault->store->context, &offer.seed);
    const cluster_root_t *next = root_vault_add (vault, &offer.seed, error);
    if (next) {
        root_chain_t chain = root_chain_rotated (&vault->chain, signer, &next->public_key,
                                                 context_wall_ms (ctx), &self->arena);
        /*  The vault frees its signatures when the ledger changes. */
        (void)record_clone (&root_chain_record, &chain, &self->arena, &self->command.state.chain);
        self->command.rotation = true;
        self->command.time_ms = context_wall_ms (ctx);
        self->command.conf = self->conf.index;
        send_offers (self, ctx, &offer);
    }
    sodium_memzero (&offer, sizeof (offer));
    return next ? 0 : nexus_error_prefix (error, "the root key stays as it is: ");
}

root_offer_round_t *root_offer_begin (context_t *ctx, const message_t *request, root_vault_t *vault,
                                      tables_t *tables)
{
    root_offer_round_t *self = memory_new (sizeof (*self));
    nexus_error_t error;
    self->request = message_retain ((message_t *)request);
    self->end_ns = INT64_MAX;
    if (begin (self, ctx, vault, tables, &error)) {
        context_reply_failure (ctx, request, error.code, "%s", error.text);
        root_offer_destroy (&self);
    }
    return self;
}

bool root_offer_take_reply (root_offer_round_t *self, const context_t *ctx, const message_t *reply)
{
    for (size_t i = 0; i < self->conf.members.count; i++) {
        recipient_t *recipient = &self->recipients[i];
        const failure_t *failure = message_body (reply, failure);
        if (!recipient->request || recipient->request != reply->correlation)
            continue;
        recipient->request = 0;
        self->waiting--;
        if (message_body (reply, done))
            add_holder (self, ctx, &self->conf.members.items[i].key);
        else if (!self->problem)
            self->problem = arena_printf (&self->arena, "%s: %.250s", recipient->name,
                                          failure && failure->text ? failure->text : "no answer");
        return true;
    }
    return false;
}

bool root_offer_finish (root_offer_round_t *self, context_t *ctx)
{
    if (self->waiting && context_now (ctx) < self->end_ns)
        return false;
    if (root_holders_suffice (&self->command.state, &self->conf))
        context_reply (ctx, self->request, &set_roots_record, &self->command);
    else
        context_reply_failure (ctx, self->request, NEXUS_CONFLICT,
                               "the root key stays as it is, because only %zu of %zu masters have "
                               "stored the new one, and a majority of the voters must. Master %s",
                               self->command.state.holders.count, self->conf.members.count,
                               self->problem ? self->problem : "");
    return true;
}

void root_offer_destroy (root_offer_round_t **self_p)
{
    root_offer_round_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    message_release (&self->request);
    arena_reset (&self->arena);
    free (self);
}

void root_offer_accept (context_t *ctx, const message_t *message, root_vault_t *vault)
{
    const root_offer_t *offer = message->body;
    nexus_error_t error;
    /*  Otherwise a master with a wrong file would make its key the cluster's first root. */
    if (!record_key_is_zero (&offer->first) && !roots_find (vault->roots, &offer->first))
        context_reply_failure (ctx, message, NEXUS_CONFLICT,
                               "it has another root key (`root:` in its configuration)");
    else if (root_vault_add (vault, &offer->seed, &error))
        context_reply (ctx, message, &done_record, &(done_t){0});
    else
        context_reply_failure (ctx, message, error.code, "%s", error.text);
}
