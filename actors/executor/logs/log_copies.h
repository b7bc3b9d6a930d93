/*  log_copies - copies the output of ranks from their worker to all masters

    The worker sends new output every two seconds, in one message for all of its ranks. So if a
    worker is lost, the masters lack only the last seconds, unless its ranks write much. Each master
    keeps the end of each run. The network is not filled: a message has at most 128 KiB, and output
    that is too old to be kept is not sent. The rest of a run that has ended is sent at once, because
    a drain or a stop of the worker waits for it. Until then the log has a mark on disk, so that a
    worker continues after a crash.

    Output crosses the worker's uplink once. One master passes it on to the others (log_relay.h); only
    a master that does not get it that way gets a message of its own. And users follow a run in the
    copy of their master: then its output is sent at once, and nothing is left out.

    "logs" uses log_sender_t on a worker, and log_copies_store on a master.
*/
#pragma once

#include "actors/executor/logs/log_lines.h"
#include "actors/protocol/messages/config.h"
#include "runtime/array.h"
#include "runtime/behaviour.h"
#include "runtime/key_table.h"
#include "storage/tables.h"
#include "transport/link.h"

enum { LOG_COPIES_PERIOD_MS = 2000, LOG_COPIES_MASTERS = 16 /* that a message names */ };

/*  What a master has of a run. */
typedef struct {
    uint64_t offset;    /* it has the output before this offset */
    uint64_t next;      /* the same after the current request */
    bool end, next_end; /* it has all output; the same after the current request */
} copied_t;

typedef struct {
    record_key_t key;
    uint64_t request; /* the current one; 0: none */
    unsigned bit;     /* of this master in its reply */
    bool up;
    bool refuses;          /* its disk has not accepted the last message */
    int64_t alone_ns;      /* that has failed: until then it gets messages of its own */
    bool due;              /* the next message has all runs, not only the followed ones */
    ARRAY (copied_t) runs; /* same order as the runs of the sender */
} copy_master_t;

typedef struct {
    char job[64];
    job_log_run_t run;   /* its job is the text above */
    int64_t ended_ns;    /* its end, or the last progress after it; 0: it runs */
    int64_t followed_ns; /* until then */
} copied_run_t;

typedef struct {
    const char *dir;
    const output_config_t *config;
    log_lines_source_t *read;
    const void *context;
    ARRAY (copied_run_t *) runs;
    ARRAY (copy_master_t) masters;
    size_t first;  /* the run with which the next message begins, so that each gets its turn */
    uint64_t rate; /* bytes a second on which logs can count; 0: no limit is known */
} log_sender_t;

/*  Adds the marked logs on disk as ended runs. Call it at the start, before any run begins. */
void log_sender_recover (log_sender_t *self, context_t *ctx);
/*  A run has started, or has ended. A recovered run may start again. */
void log_sender_begin (log_sender_t *self, const job_log_run_t *run);
void log_sender_end (log_sender_t *self, context_t *ctx, const job_log_run_t *run);
void log_sender_take_peer (log_sender_t *self, const peer_event_t *event);
/*  Counts the runs that are not sent yet. A run is sent if at least one master has its end, and so
    does each connected master whose disk accepts data. */
size_t log_sender_count_unsent (const log_sender_t *self);
bool log_sender_is_connected (const log_sender_t *self);
/*  Returns false if the reply is not for the sender. */
bool log_sender_take_reply (log_sender_t *self, context_t *ctx, const message_t *reply);
/*  Sends new output to each master that has stored the output before. */
void log_sender_send (log_sender_t *self, context_t *ctx);
/*  The same for the runs that users follow, or that have ended. */
void log_sender_hurry (log_sender_t *self, context_t *ctx);
/*  Notes that users follow these runs. Returns false if one of them will not be copied up to its
    position. */
bool log_sender_follow (log_sender_t *self, context_t *ctx, const log_follow_t *follow);
bool log_sender_is_followed (const log_sender_t *self, const context_t *ctx);
/*  Returns how much of that many bytes a message may have, so that it is soon through the uplink. */
size_t log_sender_fit (const log_sender_t *self, size_t bytes);
void log_sender_free (log_sender_t *self);

/*  What each worker may send to a master: key_table.h with log_budget_t. */
typedef struct {
    int64_t bytes, since_ns;
    int64_t troubled_ns; /* until then, users do not follow the copies: one was not stored */
} log_budget_t;

/*  Returns the worker whose output a log_copies has. */
const record_key_t *log_copies_worker (const message_t *message);

/*  Returns whether a master accepts a log_copies now. A worker that follows the rules above never
    exceeds its budget for long. */
bool log_copies_admit (key_table_t *budgets, const message_t *message, int64_t now_ns);
/*  Stores the output of a log_copies. Ignores runs that the ledger does not list for this worker.
    Returns -1 with an error if the disk accepts no data. */
int log_copies_store (const char *dir, const output_config_t *config, tables_t *tables,
                      const message_t *message, nexus_error_t *error);
