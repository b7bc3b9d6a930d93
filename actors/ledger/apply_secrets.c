/*  apply_secrets - commands that change the secrets of users

    The ledger has no key. It sees only encrypted values. */
#include "actors/ledger/apply_roots.h"
#include "actors/ledger/commands.h"
#include "actors/protocol/tables/secret.h"

#include <stdio.h>

/*  Returns the number of the user's secrets. They are in self->scratch. */
static size_t list_owned (application_t *self, const char *owner, secret_t **ret_secrets)
{
    size_t count = 0;
    if (!self->fatal &&
        secret_list_owned (self->txn, owner, &self->scratch, ret_secrets, &count, self->error))
        self->fatal = true;
    return self->fatal ? 0 : count;
}

int apply_set_secret (application_t *self, const void *body)
{
    secret_t secret = ((const set_secret_t *)body)->secret, *owned = NULL;
    if (!*secret.owner || !*secret.name)
        return nexus_error_set (self->error, NEXUS_INVALID, "a secret needs an owner and a name");
    if (application_check_root (self, &secret.root))
        return -1;
    size_t count = list_owned (self, secret.owner, &owned), others = 0, bytes = secret.sealed.size;
    secret.first_job = application_number (self, ledger_key_text (LEDGER_JOB_COUNT)) + 1;
    for (size_t i = 0; i < count; i++)
        if (strcmp (owned[i].name, secret.name) == 0)
            secret.first_job = owned[i].first_job;
        else {
            others++;
            bytes += owned[i].sealed.size;
        }
    if (self->fatal)
        return -1;
    if (others >= SECRETS_MAX || bytes > SECRETS_BYTES_MAX)
        return nexus_error_set (
            self->error, NEXUS_EXHAUSTED,
            "a user may have %d secrets of %d KiB in all, and \"%s\" would have "
            "%zu of %zu KiB: first run nexus secret remove NAME",
            SECRETS_MAX, SECRETS_BYTES_MAX >> 10, secret.owner, others + 1, (bytes + 1023) >> 10);
    application_put (self, LEDGER_SECRETS, secret_key (secret.owner, secret.name), &secret_record,
                     &secret);
    return 0;
}

int apply_remove_secret (application_t *self, const void *body)
{
    const remove_secret_t *command = body;
    const ledger_key_t key = secret_key (command->owner, command->name);
    if (!application_has (self, LEDGER_SECRETS, key))
        return self->fatal
                   ? -1
                   : nexus_error_set (self->error, NEXUS_NOT_FOUND,
                                      "\"%s\" has no secret %s; nexus secret list shows all",
                                      command->owner, command->name);
    application_erase (self, LEDGER_SECRETS, key);
    snprintf (self->value, LEDGER_VALUE_MAX, "secret of %s", command->owner);
    return 0;
}

size_t application_count_secrets (application_t *self, const char *owner)
{
    secret_t *owned = NULL;
    return list_owned (self, owner, &owned);
}

size_t application_erase_secrets (application_t *self, const char *owner)
{
    secret_t *owned = NULL;
    size_t count = list_owned (self, owner, &owned);
    for (size_t i = 0; i < count; i++)
        application_erase (self, LEDGER_SECRETS, secret_key (owner, owned[i].name));
    return count;
}

int application_check_secrets (application_t *self, const char *owner,
                               const record_strings_t *names)
{
    for (size_t i = 0; i < names->count; i++) {
        const char *name = names->items[i];
        if (strlen (name) > SECRET_NAME_MAX)
            return secret_check_name (name, self->error);
        if (!application_has (self, LEDGER_SECRETS, secret_key (owner, name)))
            return self->fatal ? -1
                               : nexus_error_set (self->error, NEXUS_INVALID,
                                                  "secrets: \"%s\" has no secret %s: first run "
                                                  "nexus secret set %s",
                                                  owner, name, name);
    }
    return 0;
}
