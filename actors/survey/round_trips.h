/*  round_trips - lets one worker of a site dial the other end of each route

    A series has three tests, and its shortest round trip counts. After a failure, the next test takes
    other workers. A site that cannot dial the leader, for example because it needs a proxy, is measured
    over its link.
*/
#pragma once

#include "actors/survey/routes.h"

enum {
    ROUND_TRIPS_SERIES = 3,
    ROUND_TRIPS_PERIOD_MS = 300000,
    ROUND_TRIPS_RETRY_MS = 5000, /* after a series without an answer; it doubles up to the period */
    ROUND_TRIPS_AT_ONCE = 64
};

/*  Starts the tests that are due. */
void round_trips_test (routes_t *routes, context_t *ctx, const survey_nodes_t *nodes);
/*  Returns false if the reply is not the result of a test. */
bool round_trips_take_reply (routes_t *routes, const context_t *ctx, const message_t *reply);
