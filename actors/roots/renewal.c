/*  renewal - encrypts secrets and signs memberships anew with the current root */
#include "actors/roots/renewal.h"

#include <sodium.h>
#include <string.h>

enum {
    SECRETS_AT_ONCE = 16, /* each has up to 64 KiB */
    WORKERS_AT_ONCE = 64,
    WORKER_TIMEOUT_MS = 10000,
    PAUSE_MS = 1000, /* between two walks */
    RETRY_MS = 5000  /* and this much more if the ledger has not changed */
};

/*  A secret that no root of this master opens stays as it is. nexus cluster roots counts it. */
static void reseal (root_renewal_t *self, context_t *ctx, const secret_t *secret,
                    const roots_t *roots, const cluster_root_t *current)
{
    const cluster_root_t *former = roots_find (roots, &secret->root);
    if (!former || former == current)
        return;
    const char *value = secret_open (secret, former, &self->arena, NULL);
    if (!value)
        return;
    reseal_secret_t command = {*secret, {secret->sealed.data, ROOT_NONCE_SIZE}};
    if (secret_seal (&command.secret, current, value, &self->arena) == 0)
        *array_add (&self->requests) =
            (renewal_request_t){.request = command_propose (ctx, &reseal_secret_record, &command)};
    sodium_memzero ((char *)value, strlen (value));
}

static void renew (root_renewal_t *self, context_t *ctx, const worker_t *worker,
                   const root_chain_t *chain, const cluster_root_t *current)
{
    if (worker_is_silent (worker) ||
        root_has_signed_membership (&current->public_key, &worker->certificate))
        return;
    address_t to = address_remote (&worker->key, "membership", 0);
    membership_renewal_t renewal = {
        *chain,
        root_sign_membership (current, &worker->key, worker->name, worker->site, &self->arena)};
    *array_add (&self->requests) = (renewal_request_t){
        context_request (ctx, &to, &membership_renewal_record, &renewal, WORKER_TIMEOUT_MS),
        {worker->key, renewal.certificate}};
}

static int renew_next_rows (root_renewal_t *self, context_t *ctx, tables_txn_t *txn,
                            const root_vault_t *vault, const cluster_root_t *current,
                            nexus_error_t *error)
{
    const bool secrets = self->phase == RENEWAL_SECRETS;
    const size_t limit = secrets ? SECRETS_AT_ONCE : WORKERS_AT_ONCE;
    void *rows = NULL;
    size_t count = 0;
    arena_reset (&self->arena);
    if (ledger_list (txn, secrets ? LEDGER_SECRETS : LEDGER_WORKERS, NULL,
                     self->after.size ? &self->after : NULL, limit, &self->arena, &rows, &count,
                     error))
        return -1;
    for (size_t i = 0; secrets && i < count; i++) {
        const secret_t *secret = (const secret_t *)rows + i;
        reseal (self, ctx, secret, vault->roots, current);
        self->after = secret_key (secret->owner, secret->name);
    }
    for (size_t i = 0; !secrets && i < count; i++) {
        const worker_t *worker = (const worker_t *)rows + i;
        renew (self, ctx, worker, &vault->chain, current);
        self->after = ledger_key_node (&worker->key);
    }
    if (count < limit) {
        self->phase = secrets ? RENEWAL_WORKERS : RENEWAL_IDLE;
        self->after.size = 0;
        self->next_ns = context_now (ctx) + MS_TO_NS (PAUSE_MS);
    }
    return 0;
}

int root_renewal_run (root_renewal_t *self, context_t *ctx, tables_t *tables,
                      const root_vault_t *vault, nexus_error_t *error)
{
    const record_key_t *key = root_chain_current (&vault->chain);
    const cluster_root_t *current = key ? roots_find (vault->roots, key) : NULL;
    if (!current || self->requests.count)
        return 0;
    if (self->phase == RENEWAL_IDLE) {
        if (!(self->due || self->failed) ||
            context_now (ctx) < self->next_ns + MS_TO_NS (self->due ? 0 : RETRY_MS))
            return 0;
        self->phase = RENEWAL_SECRETS;
        self->due = self->failed = false;
    }
    tables_txn_t *txn = tables_begin (tables, false, error);
    if (!txn)
        return -1;
    int rc = 0;
    while (rc == 0 && self->phase != RENEWAL_IDLE && !self->requests.count)
        rc = renew_next_rows (self, ctx, txn, vault, current, error);
    tables_abort (&txn);
    return rc;
}

void root_renewal_restart (root_renewal_t *self)
{
    root_renewal_clear (self);
    *self = (root_renewal_t){.due = true};
}

void root_renewal_take_reply (root_renewal_t *self, context_t *ctx, const message_t *reply)
{
    for (size_t i = 0; i < self->requests.count; i++) {
        renewal_request_t *asked = &self->requests.items[i];
        if (asked->request != reply->correlation)
            continue;
        self->failed |= message_body (reply, failure) != NULL;
        if (message_body (reply, done) && !record_key_is_zero (&asked->command.worker))
            *asked = (renewal_request_t){
                .request = command_propose (ctx, &renew_membership_record, &asked->command)};
        else
            array_remove_unordered (&self->requests, i);
        return;
    }
}

void root_renewal_clear (root_renewal_t *self)
{
    array_free (&self->requests);
    arena_reset (&self->arena);
}
