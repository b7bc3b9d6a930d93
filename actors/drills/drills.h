/*  drills - the actor of a master that sends the orders of a drill, and writes its report

    It sends orders when "gateway" on its own master has added a drill. Only the leader writes the
    report, from the ledger and from what the nodes have kept. So a new leader needs nothing from the
    old one. See actors/protocol/tables/drill.h.

    Actor name: "drills".
*/
#pragma once

#include "runtime/behaviour.h"
#include "storage/tables.h"

typedef struct {
    tables_t *tables;
} drills_args_t;

extern const behaviour_t drills_behaviour;
