/*  keeper - the actor that gives a master the root keys that the ledger names */
#include "actors/roots/keeper.h"

#include "actors/roots/offer.h"
#include "actors/roots/renewal.h"
#include "runtime/log_repeat.h"
#include "runtime/planted.h"

#include <sodium.h>

#define TABLES \
    (1U << LEDGER_ROOTS | 1U << LEDGER_MASTERS | 1U << LEDGER_SECRETS | 1U << LEDGER_WORKERS)

#define FOREIGN                                                                               \
    "this master has the root keys of another cluster: none of them has signed the workers' " \
    "memberships. Stop it, remove its roots.key, and name this cluster's key as `root:`"

enum {
    TICK_MS = 250,
    WITNESSES = 8, /* so many memberships are checked to recognize the cluster */
    FETCH_TIMEOUT_MS = 5000,
    RETRY_MS = 1000,   /* after a fetch or a proposal has failed */
    MISSING_MS = 30000 /* after this time without the current root, the log says so */
};

typedef struct {
    const root_keeper_args_t *args;
    root_vault_t vault;
    root_offer_round_t *round; /* NULL: no rotation begins here now */
    root_renewal_t renewal;
    bool leading;

    bool stale;    /* the ledger has changed since these were read: */
    arena_t arena; /* of them */
    root_state_t state;
    cluster_conf_t conf;
    uint64_t applied;
    bool foreign; /* the vault has the chain of another cluster */

    ARRAY (uint64_t) fetches; /* requests for one root, to all other masters */
    record_key_t fetched;     /* that root */
    int64_t fetch_ns;         /* no other requests before this time */
    int64_t missing_ns;       /* since when the current root is missing; 0: it is not */

    uint64_t proposal;       /* in flight; 0: none */
    uint64_t proposal_index; /* at which the last one was applied */
    int64_t proposal_ns;     /* no other one before this time */
    log_repeat_t unsaved, missing, wrong_file;
} keeper_t;

static void report_unsaved (keeper_t *self, context_t *ctx, const nexus_error_t *error)
{
    if (log_repeat_due (&self->unsaved, context_now (ctx)))
        log_error (context_log (ctx), "cannot save the root keys, and keeps trying",
                   LOG_TEXT ("reason", error->text));
}

/*  ---- the ledger ------------------------------------------------------------------------ */

/*  A ledger without a chain does not name its root, and would take any chain. Its workers show which
    root it has. */
static int check_foreign (keeper_t *self, tables_txn_t *txn, nexus_error_t *error)
{
    void *rows = NULL;
    size_t count = 0, others = 0, ours = 0;
    if (!self->state.chain.links.count && self->vault.chain.links.count &&
        ledger_list (txn, LEDGER_WORKERS, NULL, NULL, WITNESSES, &self->arena, &rows, &count,
                     error))
        return -1;
    for (size_t i = 0; i < count; i++) {
        const record_bytes_t *certificate = &((const worker_t *)rows)[i].certificate;
        if (certificate->size)
            ++*(root_chain_has_signed (&self->vault.chain, certificate) ? &ours : &others);
    }
    self->foreign = others && !ours;
    return 0;
}

static int follow_ledger (keeper_t *self, context_t *ctx, nexus_error_t *error)
{
    tables_txn_t *txn = tables_begin (self->args->tables, false, error);
    if (!txn)
        return -1;
    arena_reset (&self->arena);
    int rc = root_state_read (txn, &self->arena, &self->state, error) ||
             ledger_get_conf (txn, &self->arena, &self->conf, error) ||
             check_foreign (self, txn, error);
    self->applied = ledger_number (txn, LEDGER_APPLIED);
    tables_abort (&txn);
    if (rc)
        return -1;
    self->stale = false;
    if (self->foreign && log_repeat_due (&self->wrong_file, context_now (ctx)))
        log_error (context_log (ctx), FOREIGN);
    const uint64_t generation = roots_generation (self->args->roots);
    if (root_vault_follow (&self->vault, &self->state.chain, error))
        report_unsaved (self, ctx, error);
    if (generation != roots_generation (self->args->roots))
        root_renewal_restart (&self->renewal);
    return 0;
}

/*  Returns false if the actor ends, because the ledger cannot be read. */
static bool refresh (keeper_t *self, context_t *ctx)
{
    nexus_error_t error;
    if (follow_ledger (self, ctx, &error) == 0)
        return true;
    context_fail (ctx, &error);
    return false;
}

static bool is_ledger_behind (const keeper_t *self)
{
    return !root_chain_continues (&self->state.chain, &self->vault.chain);
}

/*  A restored ledger lacks the rotations and retirements since its backup. */
static void correct_ledger (keeper_t *self, context_t *ctx)
{
    const record_key_t *current = root_chain_current (&self->state.chain);
    const record_key_t *me = context_node (ctx);
    if (self->proposal || context_now (ctx) < self->proposal_ns ||
        self->applied < self->proposal_index || !root_conf_has (&self->conf, me) || self->foreign)
        return;
    bool holds = current && roots_find (self->args->roots, current);
    if (is_ledger_behind (self))
        self->proposal = command_propose (ctx, &set_roots_record,
                                          &(set_roots_t){.state = {.chain = self->vault.chain},
                                                         .time_ms = context_wall_ms (ctx)});
    else if (current && holds != root_is_held_by (&self->state, me))
        self->proposal = command_propose (ctx, &note_root_holder_record,
                                          &(note_root_holder_t){*me, *current, holds});
}

static void take_proposal_reply (keeper_t *self, const context_t *ctx, const message_t *reply)
{
    const proposed_t *proposed = message_body (reply, proposed);
    self->proposal = 0;
    self->stale = true;
    if (proposed)
        self->proposal_index = proposed->index;
    else
        self->proposal_ns = context_now (ctx) + MS_TO_NS (RETRY_MS);
}

/*  ---- secrets that a master lacks --------------------------------------------------------- */

/*  Takes the missing roots in turn, newest first, because some may be lost for good. */
static const record_key_t *next_missing (const keeper_t *self)
{
    const root_chain_t *chain = &self->vault.chain;
    const root_link_t *last = root_chain_find (chain, &self->fetched);
    const size_t count = chain->links.count;
    const size_t from = last ? (size_t)(last - chain->links.items) : count;
    for (size_t i = 1; i <= count; i++) {
        const record_key_t *key = &chain->links.items[(from + count - i) % count].key;
        if (!roots_find (self->args->roots, key))
            return key;
    }
    return NULL;
}

static void fetch_missing (keeper_t *self, context_t *ctx)
{
    if (self->fetches.count || context_now (ctx) < self->fetch_ns || PLANTED (ROOT_SLEEPER_LEFT))
        return;
    const record_key_t *key = next_missing (self);
    self->fetched = key ? *key : (record_key_t){{0}};
    if (!key)
        return;
    self->fetch_ns = context_now (ctx) + MS_TO_NS (RETRY_MS);
    for (size_t i = 0; i < self->conf.members.count; i++) {
        address_t to = address_remote (&self->conf.members.items[i].key, "roots", 0);
        if (!record_key_equal (&to.node, context_node (ctx)))
            *array_add (&self->fetches) = context_request (ctx, &to, &root_fetch_record,
                                                           &(root_fetch_t){*key}, FETCH_TIMEOUT_MS);
    }
}

static void take_seed (keeper_t *self, context_t *ctx, const root_seed_t *answer)
{
    nexus_error_t error;
    cluster_root_t root;
    cluster_root_from_seed (&root, &answer->seed);
    bool wanted = record_key_equal (&root.public_key, &self->fetched);
    cluster_root_wipe (&root);
    if (!wanted)
        return;
    if (!root_vault_add (&self->vault, &answer->seed, &error)) {
        report_unsaved (self, ctx, &error);
        return;
    }
    log_info (context_log (ctx), "received a root key from another master",
              LOG_NODE ("root", &self->fetched));
    self->fetches.count = 0;
    self->fetch_ns = 0;
    self->renewal.due = true;
}

static bool take_fetch_reply (keeper_t *self, context_t *ctx, const message_t *reply)
{
    for (size_t i = 0; i < self->fetches.count; i++) {
        if (self->fetches.items[i] != reply->correlation)
            continue;
        array_remove_unordered (&self->fetches, i);
        if (message_body (reply, root_seed))
            take_seed (self, ctx, reply->body);
        return true;
    }
    return false;
}

static void take_fetch (const keeper_t *self, context_t *ctx, const message_t *message)
{
    const record_key_t *key = &((const root_fetch_t *)message->body)->root;
    const cluster_root_t *root = roots_find (self->args->roots, key);
    bool permitted = root_chain_find (&self->state.chain, key) &&
                     root_conf_has (&self->conf, &message->from.node);
    if (!root || (!permitted && !PLANTED (ROOT_GIVEN_TO_ANY))) {
        context_reply_failure (ctx, message, NEXUS_NOT_FOUND,
                               "this master has no such root key for the sender");
        return;
    }
    root_seed_t answer = {cluster_root_seed (root)};
    context_reply (ctx, message, &root_seed_record, &answer);
    sodium_memzero (&answer, sizeof (answer));
}

static void report_missing (keeper_t *self, context_t *ctx)
{
    const record_key_t *current = root_chain_current (&self->vault.chain);
    if (!current || roots_find (self->args->roots, current))
        self->missing_ns = 0;
    else if (!self->missing_ns)
        self->missing_ns = context_now (ctx);
    else if (context_now (ctx) - self->missing_ns > MS_TO_NS (MISSING_MS) &&
             log_repeat_due (&self->missing, context_now (ctx)))
        log_error (context_log (ctx),
                   "this master lacks the current root key, and no other master has sent it. Start "
                   "a master that has it, or name a copy of its roots.key as `root:` here. If the "
                   "key is lost, run nexus cluster rotate-root --force",
                   LOG_NODE ("root", current));
}

/*  ---- the actor ------------------------------------------------------------------------- */

static void take_prepare (keeper_t *self, context_t *ctx, const message_t *message)
{
    if (self->round)
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "this master is replacing the root key already");
    else if (self->foreign && !((const root_prepare_t *)message->body)->force)
        context_reply_failure (ctx, message, NEXUS_CONFLICT, FOREIGN);
    else
        self->round = root_offer_begin (ctx, message, &self->vault, self->args->tables);
}

static void take_reply (keeper_t *self, context_t *ctx, const message_t *reply)
{
    if (self->proposal && reply->correlation == self->proposal)
        take_proposal_reply (self, ctx, reply);
    else if (!(self->round && root_offer_take_reply (self->round, ctx, reply)) &&
             !take_fetch_reply (self, ctx, reply))
        root_renewal_take_reply (&self->renewal, ctx, reply);
}

static void take_local (keeper_t *self, context_t *ctx, const message_t *message)
{
    const ledger_changed_t *changed = message_body (message, ledger_changed);
    const leadership_t *leadership = message_body (message, leadership);
    if (changed || leadership) {
        self->stale |= changed && changed->tables & (1U << LEDGER_ROOTS | 1U << LEDGER_MASTERS);
        self->leading = leadership ? leadership->leading : self->leading;
        self->renewal.due = true;
    } else if (message_body (message, root_prepare) && refresh (self, ctx))
        take_prepare (self, ctx, message);
    else if (message_body (message, root_sync) && refresh (self, ctx))
        context_reply (ctx, message, &done_record, &(done_t){0});
}

static void keeper_receive (void *state, context_t *ctx, const message_t *message)
{
    keeper_t *self = state;
    if (message->flags & MESSAGE_REPLY)
        take_reply (self, ctx, message);
    else if (message->role == ROLE_LOCAL)
        take_local (self, ctx, message);
    else if (message->role == ROLE_MASTER && message_body (message, root_offer))
        root_offer_accept (ctx, message, &self->vault);
    else if (message->role == ROLE_MASTER && message_body (message, root_fetch) &&
             refresh (self, ctx))
        take_fetch (self, ctx, message);
}

static void keeper_end_turn (void *state, context_t *ctx)
{
    keeper_t *self = state;
    nexus_error_t error;
    if (self->stale && !refresh (self, ctx))
        return;
    if (self->round && root_offer_finish (self->round, ctx))
        root_offer_destroy (&self->round);
    fetch_missing (self, ctx);
    correct_ledger (self, ctx);
    if (self->leading && !is_ledger_behind (self) &&
        root_renewal_run (&self->renewal, ctx, self->args->tables, &self->vault, &error))
        context_fail (ctx, &error);
}

static void keeper_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    keeper_t *self = state;
    (void)id;
    (void)data;
    /*  The applied index changes without a notice. */
    self->stale |= self->vault.unsaved || is_ledger_behind (self) ||
                   self->applied < self->proposal_index;
    report_missing (self, ctx);
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
}

static void keeper_stop (void *state, context_t *ctx)
{
    keeper_t *self = state;
    (void)ctx;
    root_offer_destroy (&self->round);
    root_renewal_clear (&self->renewal);
    root_vault_close (&self->vault);
    array_free (&self->fetches);
    arena_reset (&self->arena);
}

static int keeper_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    keeper_t *self = state;
    self->args = args;
    if (root_vault_open (&self->vault, self->args->roots, &self->args->store, error) ||
        follow_ledger (self, ctx, error)) {
        keeper_stop (self, ctx);
        return -1;
    }
    self->stale = true; /* the ledger may change before the subscription */
    address_t election = address_local ("election", 0), ledger = address_local ("ledger", 0);
    context_send (ctx, &election, &leadership_subscribe_record, &(leadership_subscribe_t){true});
    context_send (ctx, &ledger, &ledger_subscribe_record,
                  &(ledger_subscribe_t){.on = true, .tables = TABLES});
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
    return 0;
}

const behaviour_t root_keeper_behaviour = {
    .name = "roots",
    .state_size = sizeof (keeper_t),
    .start = keeper_start,
    .receive = keeper_receive,
    .timer = keeper_timer,
    .end_turn = keeper_end_turn,
    .stop = keeper_stop,
};
