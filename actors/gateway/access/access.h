/*  access - identifies the callers of the API

    Each server of the API (HTTPS, gRPC) has its own access_t, and calls it for every request:

        const char *token = access_bearer (authorization);
        if (access_check (access, token, certificate, &caller, &error))
            ...                          the token is not valid: error has the reason
        operation_check_role (operation, caller.role, caller.name, &error);

    Pass caller.token on in the api_call: "gateway" checks it again while the call runs.

    Most tokens are in the ledger (actors/protocol/messages/api_token.h). The file api-tokens of the master
    (token_file.h) has those of the first administrators. They are valid also if the masters have no
    quorum. A user with a client certificate has a token in the ledger that has no text. For I/O
    actors only.
*/
#pragma once

#include "actors/protocol/messages/api.h"
#include "actors/protocol/messages/config.h"
#include "runtime/behaviour.h"
#include "storage/tables.h"

typedef struct access access_t;

typedef struct {
    char name[64];      /* of the token, or in the certificate; "": neither was sent */
    api_role_t role;    /* API_NO_ROLE: neither was sent */
    record_key_t token; /* hash of the token if it is in the ledger; or zero */
    record_key_t file_token; /* ... if it is in the file */
} access_caller_t;

/*  dir: the directory of the node, for files that the configuration does not name. tables: of the
    ledger; NULL: only the file has tokens. */
access_t *access_new (const api_config_t *config, const char *dir, tables_t *tables);
void access_destroy (access_t **self_p);

/*  Reads changed files, and the cluster clock. Call it first, and then once a second. Returns -1
    with the reason if there is something new to report. */
int access_refresh (access_t *self, const context_t *ctx, nexus_error_t *error);

/*  Returns the token of "Bearer TOKEN"; "" if it is something else, which is no valid token; NULL
    if the text is NULL or empty. */
const char *access_bearer (const char *authorization);

/*  Identifies the caller. token: as the caller sent it, or NULL. certificate: from
    client_certificate_check, or NULL. The token counts if both are given. Returns -1 with
    NEXUS_DENIED and an empty *ret_caller if they name no caller. */
int access_check (const access_t *self, const char *token, const api_certificate_t *certificate,
                  access_caller_t *ret_caller, nexus_error_t *error);

/*  Returns false if the token of an earlier access_check is known to have lost that role. */
bool access_still_holds (const access_t *self, const access_caller_t *caller);

/*  Reports a request that is refused before it is a call of an operation, for the audit. address:
    of the client. */
void access_report_refusal (context_t *ctx, const access_caller_t *caller, const char *address,
                            const char *operation, const char *text);
