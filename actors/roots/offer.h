/*  offer - creates the next root key, and brings it to the disks of a majority of the masters

    Nothing uses the key until the ledger has applied the set_roots with which this ends. So a failure
    or a crash before that changes nothing.
*/
#pragma once

#include "actors/roots/vault.h"

typedef struct root_offer_round root_offer_round_t;

/*  Begins to work on a root_prepare. Returns NULL if it has replied with a failure. */
root_offer_round_t *root_offer_begin (context_t *ctx, const message_t *request, root_vault_t *vault,
                                      tables_t *tables);
/*  Returns false if the reply is not for this round. */
bool root_offer_take_reply (root_offer_round_t *self, const context_t *ctx, const message_t *reply);
/*  Replies to the root_prepare and returns true, if the round is over. */
bool root_offer_finish (root_offer_round_t *self, context_t *ctx);
void root_offer_destroy (root_offer_round_t **self_p);

/*  Answers the root_offer of another master. */
void root_offer_accept (context_t *ctx, const message_t *message, root_vault_t *vault);
