/*  gateway - the actor that runs the operations of the management API

    It receives api_call messages from actors and programs on its own master, and answers each with
    an api_answer. operations.h lists the operations.

    A read operation waits for a read barrier of "election", and then reads this master's ledger. So
    each master returns everything that was done before the call. One barrier serves all calls of a
    turn. A write operation sends a command to "election"; any master accepts it. Some data is not
    in the ledger: "registry" knows which workers are alive, and the "logs" actors of the workers
    have the output.

    Actor name: "gateway", one on each master.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "runtime/behaviour.h"
#include "storage/tables.h"
#include "transport/roots.h"

typedef struct {
    tables_t *tables;        /* tables of the ledger; read only */
    const char *name;        /* of this master */
    const master_t *masters; /* as configured: used until the ledger lists them */
    size_t master_count;
    const roots_t *roots;       /* sign what workers get that join, and encrypt secrets */
    record_strings_t api_names; /* api.names, which further masters inherit */
} gateway_args_t;

extern const behaviour_t gateway_behaviour;
