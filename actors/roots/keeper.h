/*  keeper - the actor that gives a master the root keys that the ledger names

    Runs on every master, as "roots". It asks other masters for the secrets that it lacks, because it
    has slept through a rotation or has joined later. It gives a secret only to a member, and only
    after its own ledger has the rotation: so it knows of every master that was removed before.

    vault.h            the secrets and the chain, on disk
    root_file.h        that disk
    offer.h            a rotation, until the ledger can take it
    renewal.h          secrets and memberships after a rotation
    membership_file.h  the side of a worker

    Sends: root_offer, root_fetch to other masters' "roots"; membership_renewal to workers'
           "membership"; propose to "election".
    Takes: root_prepare, root_sync, root_offer, root_fetch, ledger_changed, leadership.
*/
#pragma once

#include "actors/roots/vault.h"

/*  All borrowed. */
typedef struct {
    tables_t *tables; /* read only */
    roots_t *roots;
    root_store_t store; /* it may block, so the actor needs a thread of its own */
} root_keeper_args_t;

/*  When it has started, the roots are those of the store and the ledger. */
extern const behaviour_t root_keeper_behaviour;
