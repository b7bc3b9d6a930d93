/*  access - identifies the callers of the API */
#include "actors/gateway/access/access.h"

#include "actors/gateway/access/token_file.h"
#include "actors/protocol/tables/cluster_clock.h"
#include "runtime/memory.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

struct access {
    token_file_t *file;
    tables_t *tables;
    cluster_clock_t clock;
    int64_t clock_ms; /* the cluster clock at the last refresh */
};

access_t *access_new (const api_config_t *config, const char *dir, tables_t *tables)
{
    bool named = config->tokens && *config->tokens;
    char path[1200];
    access_t *self = memory_new (sizeof (*self));
    snprintf (path, sizeof (path), "%s%s", named ? config->tokens : dir,
              named ? "" : "/api-tokens");
    self->file = token_file_new (path);
    self->tables = tables;
    return self;
}

void access_destroy (access_t **self_p)
{
    if (!*self_p)
        return;
    token_file_destroy (&(*self_p)->file);
    free (*self_p);
    *self_p = NULL;
}

int access_refresh (access_t *self, const context_t *ctx, nexus_error_t *error)
{
    tables_txn_t *txn = self->tables ? tables_begin (self->tables, false, NULL) : NULL;
    cluster_clock_follow (&self->clock, ctx, txn);
    self->clock_ms = cluster_clock_ms (&self->clock, ctx);
    tables_abort (&txn);
    return token_file_refresh (self->file, error);
}

const char *access_bearer (const char *authorization)
{
    if (!authorization || !*authorization)
        return NULL;
    return strncasecmp (authorization, "Bearer ", 7) == 0 ? authorization + 7 : "";
}

/*  Checks a token of the ledger. text: NULL if a certificate has this name. Returns 1 if it is valid,
    0 if the ledger has no such token, or -1. */
static int check_ledger (const access_t *self, const char *name, const char *text,
                         access_caller_t *caller, nexus_error_t *error)
{
    char memory[1024];
    arena_t arena;
    api_token_t found;
    tables_txn_t *txn = tables_begin (self->tables, false, error);
    if (!txn)
        return -1;
    arena_init (&arena, 1 << 20, memory, sizeof (memory));
    int rc = ledger_get (txn, LEDGER_API_TOKENS, ledger_key_text (name), &arena, &found, error);
    if (rc > 0 && found.certificate != !text)
        rc = 0;
    if (rc > 0) {
        record_key_t hash = text ? api_token_hash (text) : found.hash;
        rc = api_token_check (&found, &hash, self->clock_ms, error) ? -1 : 1;
        if (rc > 0) {
            *caller = (access_caller_t){.role = (api_role_t)found.role, .token = hash};
            snprintf (caller->name, sizeof (caller->name), "%s", name);
        }
    }
    arena_reset (&arena);
    tables_abort (&txn);
    return rc;
}

static int check_token (const access_t *self, const char *token, access_caller_t *caller,
                        nexus_error_t *error)
{
    char ledger_name[64];
    const char *name = "";
    if (strlen (token) >= API_TOKEN_TEXT_MAX)
        return nexus_error_set (error, NEXUS_DENIED, "this is no token: it is too long");
    if (self->tables && api_token_read_name (token, ledger_name)) {
        int found = check_ledger (self, ledger_name, token, caller, error);
        if (!found)
            nexus_error_set (error, NEXUS_DENIED, "the cluster does not know this token");
        return found > 0 ? 0 : -1;
    }
    caller->role = token_file_find (self->file, token, &name);
    snprintf (caller->name, sizeof (caller->name), "%s", name);
    if (caller->role != API_NO_ROLE) {
        caller->file_token = api_token_hash (token);
        return 0;
    }
    return nexus_error_set (error, NEXUS_DENIED,
                            "the cluster does not know this token, and neither does the file "
                            "api-tokens of this master");
}

static int check_certificate (const access_t *self, const api_certificate_t *certificate,
                              access_caller_t *caller, nexus_error_t *error)
{
    const char *usable = NULL;
    for (size_t i = 0; certificate->of_user && self->tables && i < certificate->name_count; i++) {
        const char *name = certificate->names[i];
        if (!api_token_name_valid (name))
            continue;
        int found = check_ledger (self, name, NULL, caller, error);
        if (found)
            return found > 0 ? 0 : -1;
        usable = usable ? usable : name;
    }
    if (certificate->of_worker) {
        caller->role = API_JOINER;
        snprintf (caller->name, sizeof (caller->name), "%s",
                  certificate->name_count ? certificate->names[0] : "client certificate");
        return 0;
    }
    if (!usable)
        return nexus_error_set (
            error, NEXUS_DENIED,
            "the client certificate has no user name: its common name \"%s\" or "
            "an e-mail address in it must have 1 to 63 letters, digits and "
            ". _ @ + -",
            certificate->names[0]);
    return nexus_error_set (
        error, NEXUS_DENIED,
        "the client certificate of \"%s\" has no role, or the role was revoked: "
        "an admin gives it one with nexus token create %s --certificate --role "
        "ROLE",
        usable, usable);
}

int access_check (const access_t *self, const char *token, const api_certificate_t *certificate,
                  access_caller_t *ret_caller, nexus_error_t *error)
{
    *ret_caller = (access_caller_t){.role = API_NO_ROLE};
    if (token)
        return check_token (self, token, ret_caller, error);
    return certificate ? check_certificate (self, certificate, ret_caller, error) : 0;
}

bool access_still_holds (const access_t *self, const access_caller_t *caller)
{
    const char *name;
    if (!record_key_is_zero (&caller->file_token))
        return token_file_find_hash (self->file, caller->file_token, &name) >= caller->role;
    tables_txn_t *txn =
        record_key_is_zero (&caller->token) ? NULL : tables_begin (self->tables, false, NULL);
    if (!txn)
        return true;
    arena_t arena = {.limit = 0};
    api_token_t token;
    const bool holds =
        ledger_get (txn, LEDGER_API_TOKENS, ledger_key_text (caller->name), &arena, &token, NULL) > 0 &&
        !api_token_check (&token, &caller->token, self->clock_ms, NULL) &&
        (api_role_t)token.role >= caller->role;
    arena_reset (&arena);
    tables_abort (&txn);
    return holds;
}

void access_report_refusal (context_t *ctx, const access_caller_t *caller, const char *address,
                            const char *operation, const char *text)
{
    address_t gateway = address_local ("gateway", 0);
    audit_entry_t entry = {.time_ms = context_wall_ms (ctx),
                           .user = caller->name,
                           .role = record_choice_name (&api_role_choices, (int)caller->role),
                           .address = address,
                           .operation = operation,
                           .result = nexus_code_name (NEXUS_DENIED),
                           .text = text,
                           .count = 1};
    context_send (ctx, &gateway, &audit_entry_record, &entry);
}
