/*  rotator - the actor that leads workers through the rotation of their keys

    Runs on every master, and acts only on the leader. All that it needs is in the ledger, so a new
    leader continues at once (actors/protocol/messages/rotation.h). It also asks for a rotation when a key
    is old: for one worker a second, and never while that could disturb a job.

    Sends: key_order to workers' "keys"; propose to "election".
    Takes: leadership, ledger_changed.
*/
#pragma once

#include "runtime/behaviour.h"
#include "storage/tables.h"

typedef struct {
    tables_t *tables;    /* read only */
    int64_t lifetime_ms; /* of a key; 0: keys are replaced only on request */
} rotator_args_t;

extern const behaviour_t rotator_behaviour; /* "rotator" */
