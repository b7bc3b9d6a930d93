/*  round_trips - lets one worker of a site dial the other end of each route */
#include "actors/survey/round_trips.h"

#include "actors/protocol/rules/reach.h"
#include "transport/connect/url.h"
#include "transport/paths/probe.h"

#include <stdio.h>

enum { TEST_MS = 3000, ANSWER_MS = 6000, DOUBLINGS_MAX = 6 };

static uint64_t ask_probe (context_t *ctx, const worker_t *caller, probe_ask_t ask)
{
    address_t to = address_remote (&caller->key, "probe", 0);
    return context_request (ctx, &to, &probe_ask_record, &ask, ANSWER_MS);
}

/*  The door at the API port answers too, and may be the only open one. */
static void test_master (context_t *ctx, route_tests_t *tests, const worker_t *caller,
                         const master_t *master)
{
    const char *host = url_skip_scheme (master->api);
    char door[256];
    if (tests->failed && record_key_equal (&master->key, context_node (ctx))) {
        address_t to = address_remote (&caller->key, "paths", 0);
        tests->over_link = true;
        tests->request =
            context_request (ctx, &to, &paths_get_record, &(paths_get_t){"-"}, ANSWER_MS);
        return;
    }
    snprintf (door, sizeof (door), "tcp://%s", host);
    const char *endpoints[] = {master->endpoint, door};
    tests->request =
        ask_probe (ctx, caller, (probe_ask_t){master->key, {endpoints, *host ? 2 : 1}, TEST_MS});
}

static void test_site (context_t *ctx, route_tests_t *tests, const worker_t *caller,
                       const survey_site_t *site)
{
    for (size_t i = 0; i < site->count; i++) {
        const worker_t *worker = site->workers[(tests->turn + i) % site->count];
        if (worker == caller || !worker->addresses.count)
            continue;
        tests->request = ask_probe (ctx, caller, reach_probe (worker, worker->addresses, TEST_MS));
        return;
    }
}

/*  Starts nothing while an end has no worker that can take part. */
static void start_test (context_t *ctx, const survey_nodes_t *nodes, route_t *route)
{
    const survey_site_t *from = survey_nodes_find_site (nodes, route->from);
    const survey_site_t *to = route->to_master ? NULL : survey_nodes_find_site (nodes, route->to);
    const master_t *master = route->to_master ? survey_nodes_find_master (nodes, route->to) : NULL;
    route_tests_t *tests = &route->tests;
    if (!from || !from->count)
        return;
    /*  From the end of the list, so that a worker without a lane dials one that has a lane. */
    const worker_t *caller = from->workers[from->count - 1 - tests->turn % from->count];
    tests->sent_ns = context_now (ctx);
    tests->over_link = false;
    if (master)
        test_master (ctx, tests, caller, master);
    else if (to)
        test_site (ctx, tests, caller, to);
    if (!tests->request)
        tests->turn = 0;
}

void round_trips_test (routes_t *routes, context_t *ctx, const survey_nodes_t *nodes)
{
    size_t open = 0;
    for (size_t i = 0; i < routes->list.count; i++)
        open += routes->list.items[i].tests.request != 0;
    /*  Routes of which nothing is known come first, so that a long list does not starve them. */
    for (int pass = 0; pass < 2; pass++)
        for (size_t i = 0; i < routes->list.count && open < ROUND_TRIPS_AT_ONCE; i++) {
            route_t *route = &routes->list.items[i];
            if (route->tests.request || route->tests.due_ns > context_now (ctx) ||
                (route->tests.due_ns != 0) != pass)
                continue;
            start_test (ctx, nodes, route);
            open += route->tests.request != 0;
        }
}

static void end_series (route_t *route, int64_t now_ns)
{
    route_tests_t *tests = &route->tests;
    int64_t pause_ms = ROUND_TRIPS_PERIOD_MS;
    route->round_trip_us = tests->shortest_us;
    if (tests->shortest_us)
        tests->failed = 0;
    else if (tests->failed++ < DOUBLINGS_MAX)
        pause_ms = (int64_t)ROUND_TRIPS_RETRY_MS << (tests->failed - 1);
    if (route->to_master && tests->failed == 1)
        pause_ms = 0; /* the link may tell it */
    tests->due_ns = now_ns + MS_TO_NS (pause_ms);
    tests->done = 0;
    tests->shortest_us = 0;
}

/*  round_trip_us: 0 if the test has failed. */
static void take_result (route_t *route, uint64_t round_trip_us, int64_t now_ns)
{
    route_tests_t *tests = &route->tests;
    tests->request = 0;
    tests->due_ns = now_ns;
    tests->turn += !round_trip_us;
    if (round_trip_us && (!tests->shortest_us || round_trip_us < tests->shortest_us))
        tests->shortest_us = round_trip_us;
    if (++tests->done == ROUND_TRIPS_SERIES)
        end_series (route, now_ns);
}

bool round_trips_take_reply (routes_t *routes, const context_t *ctx, const message_t *reply)
{
    const probe_answer_t *answer = message_body (reply, probe_answer);
    for (size_t i = 0; i < routes->list.count; i++) {
        route_t *route = &routes->list.items[i];
        if (route->tests.request != reply->correlation)
            continue;
        uint64_t passed_us = (uint64_t)(context_now (ctx) - route->tests.sent_ns) / 1000;
        /*  A worker cannot claim more than the time that its answer took. */
        uint64_t us =
            answer && answer->round_trip_us < passed_us ? answer->round_trip_us : passed_us;
        bool answered =
            route->tests.over_link ? message_body (reply, path_list) != NULL : answer != NULL;
        take_result (route, answered ? us + !us : 0, context_now (ctx));
        return true;
    }
    return false;
}
