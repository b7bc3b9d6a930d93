/*  ledger - the actor that owns the cluster's state on a master

    Applies the committed entries that the election sends (apply), answers with their results, and
    notifies its subscribers of changes. An apply without entries asks for the applied index. On a
    ledger_restore it replaces the tables by the durable snapshot.

    Answers kv_get, also from other masters and from workers (reads.h). */
#pragma once

#include "actors/protocol/tables/ledger.h"
#include "runtime/behaviour.h"

typedef struct {
    tables_t *tables; /* borrowed; only this actor writes them */
    /*  Replaces the tables by the durable snapshot; NULL: there are no snapshots. */
    int (*restore) (void *context, nexus_error_t *error);
    void *restore_context;
} ledger_args_t;

extern const behaviour_t ledger_behaviour; /* "ledger" */
