/*  path_poll - asks the workers with work how they reach other workers

    A route gets the answers together, when the last one has come.
*/
#pragma once

#include "actors/survey/routes.h"

enum { PATH_POLL_PERIOD_MS = 5000, PATH_POLL_WORKERS_MAX = 1024 };

typedef struct {
    uint64_t request;
    record_key_t worker;
} path_question_t;

/*  All zero: idle. */
typedef struct {
    ARRAY (path_question_t) open;
    int64_t due_ns;
} path_poll_t;

/*  Starts a poll if one is due, and returns true then. */
bool path_poll_start (path_poll_t *self, context_t *ctx, tables_txn_t *txn,
                      const survey_nodes_t *nodes, routes_t *routes);
/*  Returns false if the reply is not an answer to the poll. */
bool path_poll_take_reply (path_poll_t *self, const message_t *reply, const survey_nodes_t *nodes,
                           routes_t *routes);
void path_poll_clear (path_poll_t *self);
