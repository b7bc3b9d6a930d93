/*  leaving - the worker's side of a departure (actors/protocol/messages/departure.h): what it reports, and when it
    stops waiting for the masters

    Pure: no context, clock or socket.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"

enum { LEAVING_PATIENCE_MS = 10000 };

typedef struct {
    bool is_closing;         /* the executor stops the ranks */
    int64_t stopped_ms;      /* since they have ended, and their logs are sent; negative: not yet */
    bool has_news;           /* the ledger lacks the end of a rank, or metric values */
    int64_t unled_ms;        /* since a leader has answered that knows this worker as ephemeral */
    int64_t unused_ms;       /* since it has had a rank or an aggregator */
    int64_t idle_timeout_ms; /* 0: none */
} leaving_facts_t;

/*  A rank that does not die is news for ever, so news counts only for a while. */
static inline leaving_t leaving_stage (const leaving_facts_t *facts)
{
    if (facts->stopped_ms >= (facts->has_news ? LEAVING_PATIENCE_MS : 0))
        return LEAVING_READY;
    return facts->is_closing ? LEAVING_STOPS : LEAVING_NOT;
}

/*  Returns true if the worker ends although no master has removed it. Otherwise a rented machine would run
    for ever after the end of its cluster. */
static inline bool leaving_gives_up (const leaving_facts_t *facts)
{
    const int64_t limit_ms = facts->idle_timeout_ms;
    return facts->unled_ms >= LEAVING_PATIENCE_MS &&
           (facts->stopped_ms >= 0 ||
            (limit_ms && facts->unused_ms >= limit_ms && facts->unled_ms >= limit_ms));
}
