/*  apply_tokens - commands that change the tokens for the API */
#include "actors/ledger/commands.h"

#include <stdio.h>

/*  Reads a token. Returns -1 with an error if there is none. */
static int find (application_t *self, const char *name, api_token_t *token)
{
    if (application_get (self, LEDGER_API_TOKENS, ledger_key_text (name), token))
        return 0;
    return self->fatal
               ? -1
               : nexus_error_set (self->error, NEXUS_NOT_FOUND,
                                  "there is no token \"%s\"; nexus token list shows all", name);
}

static void put (application_t *self, const api_token_t *token)
{
    application_put (self, LEDGER_API_TOKENS, ledger_key_text (token->name), &api_token_record,
                     token);
}

static bool has_expired (application_t *self, const api_token_t *token)
{
    return token->not_after_clock_ms && token->not_after_clock_ms <= application_clock (self, 0);
}

/*  Removes the expired tokens whose users have no secrets, and returns their number. */
static size_t remove_expired (application_t *self)
{
    void *rows = NULL;
    size_t count = 0, removed = 0;
    if (ledger_list (self->txn, LEDGER_API_TOKENS, NULL, NULL, 0, &self->scratch, &rows, &count,
                     self->error))
        self->fatal = true;
    for (size_t i = 0; i < count; i++) {
        const api_token_t *token = (const api_token_t *)rows + i;
        if (!has_expired (self, token) || application_count_secrets (self, token->name))
            continue;
        application_erase (self, LEDGER_API_TOKENS, ledger_key_text (token->name));
        removed++;
    }
    return removed;
}

/*  The holder of a new token may be another person, who must not get the secrets of that name.
    expired: the name has an expired token in the ledger. Otherwise its token is in a file. */
static int check_no_secrets (application_t *self, const char *name, bool expired)
{
    if (!application_count_secrets (self, name))
        return self->fatal ? -1 : 0;
    if (expired)
        return nexus_error_set (self->error, NEXUS_EXISTS,
                                "the token \"%s\" has expired, and its user has secrets. For the "
                                "same user, run nexus token rotate %s. For another one, first run "
                                "nexus token revoke %s, which deletes them",
                                name, name, name);
    return nexus_error_set (self->error, NEXUS_EXISTS,
                            "a user \"%s\" has secrets, which the new token would get: choose "
                            "another name, or first remove them (nexus secret list --user %s)",
                            name, name);
}

int apply_add_api_token (application_t *self, const void *body)
{
    const api_token_t *token = &((const add_api_token_t *)body)->token;
    api_token_t known;
    if (!api_token_name_valid (token->name))
        return nexus_error_set (
            self->error, NEXUS_INVALID,
            "name: expected 1 to 63 letters, digits and . _ @ + -, with a letter "
            "or digit first; found \"%.63s\"",
            token->name);
    if (token->role <= API_NO_ROLE || record_key_is_zero (&token->hash))
        return nexus_error_set (self->error, NEXUS_INVALID, "a token needs a role and a hash");
    bool exists = application_get (self, LEDGER_API_TOKENS, ledger_key_text (token->name), &known);
    if (self->fatal)
        return -1;
    if (exists && !has_expired (self, &known))
        return nexus_error_set (self->error, NEXUS_EXISTS,
                                "there is a token \"%s\" already: revoke it first, choose another "
                                "name, or replace its secret with nexus token rotate",
                                token->name);
    if (check_no_secrets (self, token->name, exists))
        return -1;
    if (!exists && tables_count (self->txn, LEDGER_API_TOKENS) >= API_TOKENS_MAX &&
        !remove_expired (self))
        return nexus_error_set (self->error, NEXUS_EXHAUSTED,
                                "the cluster has %d tokens already: revoke some first",
                                API_TOKENS_MAX);
    put (self, token);
    return 0;
}

int apply_revoke_api_token (application_t *self, const void *body)
{
    const char *name = ((const revoke_api_token_t *)body)->name;
    api_token_t token;
    if (find (self, name, &token))
        return -1;
    application_erase (self, LEDGER_API_TOKENS, ledger_key_text (name));
    size_t secrets = application_erase_secrets (self, name);
    if (secrets)
        snprintf (self->value, LEDGER_VALUE_MAX, "deleted secrets: %zu", secrets);
    return 0;
}

int apply_rotate_api_token (application_t *self, const void *body)
{
    const rotate_api_token_t *command = body;
    api_token_t token;
    if (find (self, command->name, &token))
        return -1;
    if (record_key_is_zero (&command->hash))
        return nexus_error_set (self->error, NEXUS_INVALID, "a token needs a hash");
    int64_t keep_until_ms = command->clock_ms + (int64_t)command->keep_ms;
    int64_t valid_ms = (int64_t)token.valid_ms, ends_ms = token.not_after_clock_ms;
    token.old_hash = token.hash;
    token.old_not_after_clock_ms = ends_ms && ends_ms < keep_until_ms ? ends_ms : keep_until_ms;
    token.hash = command->hash;
    token.rotated_ms = command->time_ms;
    token.not_after_ms = valid_ms ? command->time_ms + valid_ms : 0;
    token.not_after_clock_ms = valid_ms ? command->clock_ms + valid_ms : 0;
    put (self, &token);
    return 0;
}

int apply_use_api_token (application_t *self, const void *body)
{
    const use_api_token_t *command = body;
    api_token_t token;
    if (find (self, command->name, &token))
        return -1;
    if (command->time_ms > token.used_ms) {
        token.used_ms = command->time_ms;
        put (self, &token);
    }
    return 0;
}
