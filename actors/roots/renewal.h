/*  renewal - encrypts secrets and signs memberships anew with the current root

    The leader walks through the secrets and the workers, some rows at a time. The ledger alone says
    what is left, so the next leader continues the work.
*/
#pragma once

#include "actors/roots/vault.h"
#include "runtime/array.h"

typedef struct {
    uint64_t request;
    renew_membership_t command; /* to propose when the worker has answered; or without a worker */
} renewal_request_t;

/*  All zero: nothing is due. */
typedef struct {
    enum { RENEWAL_IDLE, RENEWAL_SECRETS, RENEWAL_WORKERS } phase;
    ledger_key_t after; /* the last row that was read */
    bool due;           /* another walk must follow */
    int64_t next_ns;    /* but not before this time */
    bool failed;        /* a request of the last walk; it is repeated after a longer pause */
    ARRAY (renewal_request_t) requests;
    arena_t arena; /* of the rows that are being renewed */
} root_renewal_t;

/*  Continues the walk, or begins one if that is due. Call it only on the leader. Returns -1 if the
    ledger cannot be read. */
int root_renewal_run (root_renewal_t *self, context_t *ctx, tables_t *tables,
                      const root_vault_t *vault, nexus_error_t *error);
/*  Gives up the walk, and begins the next one at once. Call it when the root has changed. */
void root_renewal_restart (root_renewal_t *self);
/*  Ignores replies to other requests. */
void root_renewal_take_reply (root_renewal_t *self, context_t *ctx, const message_t *reply);
void root_renewal_clear (root_renewal_t *self);
