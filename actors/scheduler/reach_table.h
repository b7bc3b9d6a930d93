/*  reach_table - which workers reach which others directly, as far as the scheduler knows

    Aggregators belong on workers that the ranks reach without a tunnel. The master's own tests
    (worker_reach) give a first guess. Before a job gets its first workers, these dial the intended
    hosts. One worker does that for all that share its site and its public address.
*/
#pragma once

#include "actors/protocol/rules/reach.h"
#include "actors/scheduler/cluster_state.h"
#include "runtime/behaviour.h"
#include "runtime/key_table.h"

enum {
    REACH_TEST_MS = 1500, /* for one test */
    REACH_WAIT_MS = 3500, /* a job waits at most so long for all of them */
};

typedef struct {
    char job_id[64];
    int64_t since_ns;
} reach_wait_t;

/*  All zero: empty. */
struct reach_table {
    key_table_t hosts;
    ARRAY (reach_wait_t) waits;
};

void reach_table_take (reach_table_t *self, const worker_reach_t *reach);
/*  Returns false if the reply is not the result of a test. */
bool reach_table_take_reply (reach_table_t *self, const message_t *reply);
/*  Forgets removed workers, and tests that are old or were made at other addresses. */
void reach_table_expire (reach_table_t *self, const cluster_state_t *cluster, int64_t now_ns);
void reach_table_clear (reach_table_t *self);

/*  Computes for each worker how much tunnelling it would need as a host of aggregators; 0: none.
    ranks and ret_costs are by worker. self may be NULL: nothing is known. */
void reach_table_costs (const reach_table_t *self, const cluster_state_t *cluster,
                        const size_t *ranks, size_t *ret_costs);
/*  Starts the tests that a plan lacks. Returns true if the job must wait for them. */
bool reach_table_test (reach_table_t *self, context_t *ctx, const cluster_state_t *cluster,
                       const place_job_t *plan);
