/*  report - makes the report of a drill from the ledger and the observations of the nodes

    It reads no clock and sends nothing.
*/
#pragma once

#include "actors/protocol/tables/drill.h"

/*  A node that was alive at the start of the drill, or has joined since. */
typedef struct {
    record_key_t key;
    const char *name;
    bool is_master;
    bool is_silent;                         /* the ledger has it as lost or unreachable */
    const drill_observation_t *observation; /* NULL: it has not answered */
} drill_node_t;

/*  Fills in the figures, problems and notes of *ret_drill, with memory from the arena. Returns 1 if a
    problem can still go away, else 0; or -1 if the ledger is damaged. */
int drill_report (tables_txn_t *txn, const drill_entry_t *entry, const drill_node_t *nodes,
                  size_t count, arena_t *arena, drill_t *ret_drill, nexus_error_t *error);
