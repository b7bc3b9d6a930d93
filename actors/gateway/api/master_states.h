/*  master_states - the masters of the cluster, as this master sees them

    The ledger lists the masters, and "election" reports the leader. To find out which masters are
    reachable, this master asks each of them every second.
*/
#pragma once

#include "actors/protocol/rules/release_gap.h"
#include "runtime/behaviour.h"
#include "storage/tables.h"

enum { MASTER_STATES_MAX = 32, MASTER_STATES_PERIOD_MS = 1000 };

typedef struct {
    master_t master;
    gateway_state_t state; /* its last answer */
    int64_t contact_ns;    /* time of the last answer; 0: never */
    uint64_t probe;        /* correlation of the last question */
} master_state_t;

typedef struct {
    leadership_t leadership;
    master_state_t *items;
    size_t count;
    arena_t arena; /* of items */
} master_states_t;

/*  Reads the masters from the ledger. Uses the configured ones while the ledger lists none. */
void master_states_read (master_states_t *self, tables_t *tables, const master_t *configured,
                         size_t configured_count);
void master_states_free (master_states_t *self);

/*  Returns this master, or NULL if it is not in the list. */
master_state_t *master_states_own (const master_states_t *self, const context_t *ctx);

/*  Asks the other masters whether they are reachable, and "grpc" where it listens. */
void master_states_probe (master_states_t *self, context_t *ctx);
/*  Handles an answer to master_states_probe; ignores other replies. */
void master_states_receive (master_states_t *self, context_t *ctx, const message_t *reply);

/*  Returns the master's name; "" if the key is not a master's. */
const char *master_states_name (const master_states_t *self, const record_key_t *key);
/*  Returns the name of the leading master; "" if none is known. */
const char *master_states_leader (const master_states_t *self);
/*  Returns whether the master has answered within the last seconds; true for this master. */
bool master_states_reachable (const master_state_t *master, const context_t *ctx);

/*  Returns why the release of its last answer does not work with this one; else an empty text. */
release_text_t master_states_refusal (const master_state_t *master);

/*  Sets NEXUS_UNAVAILABLE with the reason why this master knows no leader. Returns -1. */
int master_states_no_leader (const master_states_t *self, const context_t *ctx,
                             nexus_error_t *error);
/*  Sets NEXUS_UNAVAILABLE with the reason why a read was not confirmed. reply: the answer to the
    read barrier. Returns -1. */
int master_states_unconfirmed (const master_states_t *self, const context_t *ctx,
                               const message_t *reply, nexus_error_t *error);
