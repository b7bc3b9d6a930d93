/*  apply_roots - commands that replace the cluster's root key */
#include "actors/ledger/apply_roots.h"

#include "actors/protocol/messages/invitation.h"
#include "runtime/planted.h"

#include <stdio.h>

static int read_state (application_t *self, root_state_t *ret_state)
{
    if (!self->fatal && root_state_read (self->txn, &self->scratch, ret_state, self->error))
        self->fatal = true;
    return self->fatal ? -1 : 0;
}

static int read_conf (application_t *self, cluster_conf_t *ret_conf)
{
    if (!self->fatal && ledger_get_conf (self->txn, &self->scratch, ret_conf, self->error))
        self->fatal = true;
    return self->fatal ? -1 : 0;
}

static int put_state (application_t *self, const root_state_t *state)
{
    application_put (self, LEDGER_ROOTS, ledger_key_text (LEDGER_ROOTS_ROW), &root_state_record,
                     state);
    return self->fatal ? -1 : 0;
}

static size_t list_rows (application_t *self, ledger_table_t table, const char *prefix,
                         void **ret_rows)
{
    const ledger_key_t key = ledger_key_text (prefix);
    size_t count = 0;
    if (!self->fatal && ledger_list (self->txn, table, &key, NULL, 0, &self->scratch, ret_rows,
                                     &count, self->error))
        self->fatal = true;
    return self->fatal ? 0 : count;
}

/*  ---- rotation and retirement ------------------------------------------------------------ */

/*  A master with an old list of masters may have sent the secret to one that is removed. */
static int check_rotation (application_t *self, const set_roots_t *command)
{
    cluster_conf_t conf;
    if (read_conf (self, &conf))
        return -1;
    if (command->conf != conf.index && !PLANTED (ROOT_STALE_MEMBERS))
        return nexus_error_set (self->error, NEXUS_CONFLICT,
                                "the masters have changed during the rotation, so the root key "
                                "stays as it is: run nexus cluster rotate-root again");
    if (!root_holders_suffice (&command->state, &conf))
        return nexus_error_set (self->error, NEXUS_INVALID,
                                "set_roots: a majority of the masters must have the new root key");
    return 0;
}

/*  Removes the join tokens of retired roots. A token that names no root has the first one. */
static void update_join_tokens (application_t *self, const root_chain_t *chain)
{
    void *rows = NULL;
    size_t count = list_rows (self, LEDGER_TOKENS, "", &rows);
    for (size_t i = 0; i < count; i++) {
        join_token_entry_t *token = (join_token_entry_t *)rows + i;
        const ledger_key_t key = ledger_key_node (&token->key);
        if (record_key_is_zero (&token->root))
            token->root = chain->links.items[0].key;
        if (root_chain_trusts (chain, &token->root))
            application_put (self, LEDGER_TOKENS, key, &join_token_entry_record, token);
        else
            application_erase (self, LEDGER_TOKENS, key);
    }
}

/*  Each invitation has the oldest trusted root, so a retirement ends them all. */
static void revoke_invitations (application_t *self)
{
    void *rows = NULL;
    size_t count = list_rows (self, LEDGER_API_TOKENS, INVITATION_TOKEN_PREFIX, &rows);
    for (size_t i = 0; i < count; i++)
        application_erase (self, LEDGER_API_TOKENS,
                           ledger_key_text (((const api_token_t *)rows)[i].name));
}

static void note_change (application_t *self, const char *state, const char *message)
{
    application_add_event (self, EVENT_MASTER, "root key", -1, state, message);
    snprintf (self->value, LEDGER_VALUE_MAX, "%s", message);
}

int apply_set_roots (application_t *self, const void *body)
{
    const set_roots_t *command = body;
    root_state_t before, after = {.chain = command->state.chain};
    if (read_state (self, &before) ||
        root_chain_check (&after.chain, before.chain.links.count, self->error))
        return -1;
    if (!root_chain_continues (&after.chain, &before.chain) && !PLANTED (ROOT_CHAIN_FORKS))
        return nexus_error_set (self->error, NEXUS_CONFLICT,
                                "another command has changed the root key in the meantime: see "
                                "nexus cluster roots");
    size_t count = after.chain.links.count, retired = root_chain_retired (&after.chain);
    bool rotates = count > before.chain.links.count;
    if (rotates && command->rotation && check_rotation (self, command))
        return -1;
    if (!rotates || command->rotation) {
        const root_state_t *source = rotates ? &command->state : &before;
        after.holders.items = source->holders.items;
        after.holders.count = source->holders.count;
    }
    update_join_tokens (self, &after.chain);
    if (rotates)
        note_change (self, "rotated",
                     arena_printf (&self->arena, "root %zu is the current one", count));
    if (retired > root_chain_retired (&before.chain)) {
        revoke_invitations (self);
        note_change (
            self, "retired",
            arena_printf (&self->arena, "the roots before root %zu are retired", retired + 1));
    }
    return put_state (self, &after);
}

int application_check_root (application_t *self, const record_key_t *root)
{
    root_state_t state;
    if (read_state (self, &state))
        return -1;
    if (root_chain_trusts (&state.chain, root))
        return 0;
    return nexus_error_set (self->error, NEXUS_CONFLICT,
                            "the master has used a root key that was retired in the meantime: "
                            "repeat the command");
}

/*  ---- which masters have the root --------------------------------------------------------- */

static bool is_current (const root_state_t *state, const record_key_t *root)
{
    return state->chain.links.count && record_key_equal (root_chain_current (&state->chain), root);
}

static int refuse_former (application_t *self)
{
    return nexus_error_set (self->error, NEXUS_CONFLICT, "%s: that is not the current root key",
                            self->record->name);
}

int apply_note_root_holder (application_t *self, const void *body)
{
    const note_root_holder_t *command = body;
    root_state_t state;
    cluster_conf_t conf;
    if (read_state (self, &state) || read_conf (self, &conf))
        return -1;
    if (!is_current (&state, &command->root))
        return refuse_former (self);
    root_holder_t *holders =
        arena_alloc (&self->scratch, (conf.members.count + 1) * sizeof (*holders));
    size_t count = 0;
    for (size_t i = 0; holders && i < conf.members.count; i++) {
        const record_key_t *master = &conf.members.items[i].key;
        if (record_key_equal (master, &command->master) ? command->holds
                                                        : root_is_held_by (&state, master))
            holders[count++].master = *master;
    }
    state.holders.items = holders;
    state.holders.count = count;
    return put_state (self, &state);
}

int application_check_root_holders (application_t *self, const cluster_conf_t *before,
                                    const cluster_conf_t *after)
{
    root_state_t state;
    if (read_state (self, &state))
        return -1;
    if (!state.chain.links.count || !root_holders_suffice (&state, before) ||
        root_holders_suffice (&state, after) || PLANTED (ROOT_HOLDERS_REMOVED))
        return 0;
    return nexus_error_set (self->error, NEXUS_CONFLICT,
                            "after this change, no majority of the masters would have the current "
                            "root key: try again when nexus cluster roots lists none of them");
}

/*  ---- what the current root signs and encrypts anew ---------------------------------------- */

int apply_reseal_secret (application_t *self, const void *body)
{
    const reseal_secret_t *command = body;
    const ledger_key_t key = secret_key (command->secret.owner, command->secret.name);
    root_state_t state;
    secret_t secret;
    if (read_state (self, &state))
        return -1;
    if (!is_current (&state, &command->secret.root))
        return refuse_former (self);
    if (!application_get (self, LEDGER_SECRETS, key, &secret))
        return self->fatal ? -1 : 0;
    bool same = command->former_nonce.size == ROOT_NONCE_SIZE &&
                secret.sealed.size >= ROOT_NONCE_SIZE &&
                memcmp (secret.sealed.data, command->former_nonce.data, ROOT_NONCE_SIZE) == 0;
    if (!same && !PLANTED (RESEAL_OVERWRITES))
        return 0;
    secret.root = command->secret.root;
    secret.sealed = command->secret.sealed;
    application_put (self, LEDGER_SECRETS, key, &secret_record, &secret);
    return 0;
}

int apply_renew_membership (application_t *self, const void *body)
{
    const renew_membership_t *command = body;
    const ledger_key_t key = ledger_key_node (&command->worker);
    root_state_t state;
    worker_t worker;
    if (read_state (self, &state))
        return -1;
    if (!state.chain.links.count ||
        !root_has_signed_membership (root_chain_current (&state.chain), &command->certificate))
        return refuse_former (self);
    if (!application_get (self, LEDGER_WORKERS, key, &worker))
        return self->fatal ? -1 : 0;
    worker.certificate = command->certificate;
    application_put (self, LEDGER_WORKERS, key, &worker_record, &worker);
    return 0;
}
