/*  reads - the ledger's answers to kv_get

    A read must show everything that was done before it was sent, unless it is stale. So the reads
    of a turn (one batch of messages) wait together for one read_barrier of the election. Reads that
    come meanwhile wait for the next barrier. Only one barrier runs at a time: under load, more
    reads share it. A stale read gets its answer at the end of the turn.

    The barrier covers this master's own ledger, so every master can answer. A master that can't
    reach a majority can't.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/consensus.h"
#include "runtime/behaviour.h"
#include "storage/tables.h"

/*  The maximum number of waiting reads; more are rejected. Workers may only use a part of it. */
enum { LEDGER_READS_MAX = 65536, LEDGER_WORKER_READS_MAX = 16384 };

typedef struct {
    message_t **items;
    size_t count, room;
    size_t workers; /* how many of them are from workers */
} ledger_reads_list_t;

typedef struct {
    ledger_reads_list_t stale; /* answered at the end of this turn */
    ledger_reads_list_t fresh; /* wait for the next barrier */
    ledger_reads_list_t asked; /* wait for the running barrier */
    uint64_t barrier;          /* correlation of the running barrier; 0: none */
} ledger_reads_t;

/*  Accepts a kv_get, or rejects it if too many wait. */
void ledger_reads_take (ledger_reads_t *self, context_t *ctx, const message_t *message);
/*  Answers the reads that wait for the barrier, if this is its reply. Ignores other replies. */
void ledger_reads_confirmed (ledger_reads_t *self, context_t *ctx, tables_t *tables,
                             const message_t *reply);
/*  Answers the stale reads and starts the next barrier. Call it at the end of a turn, after the
    commit. */
void ledger_reads_end_turn (ledger_reads_t *self, context_t *ctx, tables_t *tables);
/*  Rejects all waiting reads and releases the memory. */
void ledger_reads_end (ledger_reads_t *self, context_t *ctx);
