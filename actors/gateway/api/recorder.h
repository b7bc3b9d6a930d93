/*  recorder - records in the audit what is not a command of the ledger

    These are refused requests, and a few operations such as a backup. They are collected here and
    proposed together. Equal ones are counted.

    Clients must not be able to fill the Raft log in this way, or to push the changes out of the
    audit. So a batch has few entries, and while there is something to record, the time between two
    batches doubles, from 5 seconds up to 10 minutes; one minute if there are not only refusals.
    What does not fit is counted in one more entry.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"
#include "runtime/array.h"

enum { RECORDER_ENTRIES_MAX = 32, RECORDER_ANONYMOUS_MAX = 16 };

typedef struct {
    ARRAY (audit_entry_t) entries; /* their texts are in arena */
    arena_t arena;
    bool urgent;      /* one of them is no refusal */
    int64_t last_ns;  /* time of the last batch */
    int64_t pause_ns; /* until the next one */

    /*  The batch that is proposed until it is applied. */
    buffer_t batch;
    uint64_t client, sequence, after, correlation;
} recorder_t;

void recorder_free (recorder_t *self);

/*  Adds a copy of an entry, with its result. */
void recorder_add (recorder_t *self, const audit_entry_t *entry);

/*  Proposes a batch if it is time. Call it every second. */
void recorder_work (recorder_t *self, context_t *ctx, tables_t *tables);

/*  Handles the answer to a proposal. Returns false if the reply is another one. */
bool recorder_receive (recorder_t *self, const message_t *reply);
