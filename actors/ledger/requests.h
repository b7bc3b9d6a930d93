/*  requests - results of requests, so that a repeated request is not applied again

    A request may reach the Raft log more than once: its sender retries on another master, a master
    forwards it to the next leader, the network repeats a message. So an important request is a
    client_command. It has the sender's number (client), the request's number (sequence), and an
    index that the sender knew to be applied when it first sent the request (after). The ledger
    keeps the newest REQUESTS_KEPT results. A repeated request gets the result of the first one.

    The horizon is the log index of the newest result that was dropped. A request is always applied
    after the index `after`. So if `after` is not below the horizon and no result is kept, the
    request was not applied. If `after` is below the horizon, the result is unknown, and the request
    is rejected. Hence a request is applied at most once, with any number of requests in flight and
    in any order.

    There are three kinds of results, with REQUESTS_KEPT of each: of the cluster itself (0), of
    callers of the API (1), and of workers (2). So the traffic of one kind does not drop the results
    of another, and a user can retry after minutes. A caller's client number is the hash of a key
    that the caller chose, and its highest bit is 1.

    In the table "requests" a row has REQUESTS_ROW results, in the order of their log indexes. Its
    key is the kind (1 byte) and the row's number (8 bytes, big endian). A row is the concatenation
    of

        client (8), sequence (8), log index (8), code (1), size of the text (2), text

    where code 0 means done, and the text is the command's result or error. The newest row grows.
    The oldest row is deleted as a whole. The horizons are numbers in "meta". Two masters at one
    index have equal rows.

    requests_t is an index of these rows in memory: 24 bytes for each result, and a hash table. It
    changes with each write of a transaction: load it again if the transaction is aborted.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"

enum {
    REQUESTS_KEPT = 65536,
    REQUESTS_ROW = 32,
    REQUESTS_TEXT_MAX = 500 /* longer texts are cut */
};

/*  Names in the table meta. */
#define REQUESTS_HORIZON        "requests_horizon"
#define REQUESTS_HORIZON_CALLER "requests_horizon_caller"
#define REQUESTS_HORIZON_WORKER "requests_horizon_worker"

typedef enum {
    REQUEST_NEW,     /* not applied yet: apply it, then add its result */
    REQUEST_DONE,    /* applied before, with this result */
    REQUEST_TOO_OLD, /* the result is unknown */
    REQUEST_FAILED   /* the table can't be read; see error */
} request_state_t;

typedef struct requests requests_t;

/*  Returns an empty index. Use a random seed, so that senders can't choose numbers that slow it
    down. */
requests_t *requests_new (uint64_t seed);
void requests_destroy (requests_t **self_p);

/*  Clears the index and reads the table. Returns -1 if the table is damaged. */
int requests_load (requests_t *self, tables_txn_t *txn, nexus_error_t *error);

/*  Finds the result of a request. Sets *ret_code and text (REQUESTS_TEXT_MAX + 1 bytes) if it
    returns REQUEST_DONE. */
request_state_t requests_find (const requests_t *self, tables_txn_t *txn,
                               const client_command_t *once, uint64_t *ret_code, char *text,
                               nexus_error_t *error);

/*  Adds the result of a new request, which was applied at this index, and drops the oldest results.
    Returns -1 if the tables fail. */
int requests_add (requests_t *self, tables_txn_t *txn, const client_command_t *once, uint64_t index,
                  uint64_t code, const char *text, nexus_error_t *error);

/*  Writes the results that are only in memory. Call it before the transaction's commit. */
int requests_flush (requests_t *self, tables_txn_t *txn, nexus_error_t *error);
