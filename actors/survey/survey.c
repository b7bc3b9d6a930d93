/*  survey - the actor of a master that measures the paths between sites */
#include "actors/survey/survey.h"

#include "actors/protocol/messages/link_test.h"
#include "actors/survey/path_poll.h"
#include "actors/survey/round_trips.h"
#include "actors/survey/site_links.h"
#include "actors/survey/site_metrics.h"
#include "actors/survey/transfers.h"

#define TABLES (1U << LEDGER_WORKERS | 1U << LEDGER_MASTERS | SITE_MAP_TABLES)

enum {
    TICK_MS = 500,
    RATES_MS = 30000 /* between changes of rates: they swing, and each one makes the scheduler plan */
};

typedef struct {
    tables_t *tables;
    survey_nodes_t nodes;
    bool leading;
    bool stale; /* the ledger has changed since nodes was read */
    routes_t routes;
    path_poll_t poll;
    transfers_t transfers;
    site_links_t links;
    bool lacks_links;  /* the ledger does not show the last rates of links yet */
    link_tests_t told; /* to the scheduler */
    bool has_news;     /* routes and nodes may differ */
    uint64_t proposal; /* of measure_sites; 0: none is open */
    uint64_t proposed; /* log index of the last one */
    int64_t rates_ns;  /* rates may change again from then on */
} survey_t;

static int follow_ledger (survey_t *self, context_t *ctx, tables_txn_t *txn, nexus_error_t *error)
{
    survey_nodes_t nodes = {0};
    if (survey_nodes_read (&nodes, txn, error)) {
        arena_reset (&nodes.arena);
        return -1;
    }
    site_metrics_update (context_metrics (ctx), &self->nodes.map, &nodes.map);
    arena_reset (&self->nodes.arena);
    self->nodes = nodes;
    self->stale = false;
    self->has_news = true;
    if (self->leading) {
        routes_follow (&self->routes, &self->nodes);
        site_links_follow (&self->links, &self->nodes, context_now (ctx));
    }
    return 0;
}

static void propose_news (survey_t *self, context_t *ctx)
{
    arena_t arena = {0};
    self->routes.holds_rates = context_now (ctx) < self->rates_ns;
    measure_sites_t command = routes_compare (&self->routes, &self->nodes, &arena);
    site_links_compare (&self->links, &self->nodes, &arena, &command);
    self->lacks_links = command.links.count > 0;
    if (command.sites.count || command.paths.count || command.links.count)
        self->proposal = command_propose (ctx, &measure_sites_record, &command);
    if (command.paths.count && !self->routes.holds_rates)
        self->rates_ns = context_now (ctx) + MS_TO_NS (RATES_MS);
    self->has_news = false;
    arena_reset (&arena);
}

static void tell_scheduler (survey_t *self, context_t *ctx)
{
    size_t workers = 0;
    for (size_t i = 0; i < self->nodes.worker_count; i++)
        workers += !worker_is_silent (&self->nodes.workers[i]);
    const link_tests_t now = {workers,
                              self->links.is_pending || (self->told.pending && self->lacks_links)};
    const address_t scheduler = address_local ("scheduler", 0);
    if (now.workers != self->told.workers || now.pending != self->told.pending)
        context_send (ctx, &scheduler, &link_tests_record, &now);
    self->told = now;
}

static void lead (survey_t *self, context_t *ctx, tables_txn_t *txn)
{
    round_trips_test (&self->routes, ctx, &self->nodes);
    self->has_news |= path_poll_start (&self->poll, ctx, txn, &self->nodes, &self->routes);
    if (site_links_test (&self->links, ctx, txn, &self->nodes, &self->routes))
        self->has_news = self->lacks_links = true;
    if (self->has_news && !self->proposal && ledger_number (txn, LEDGER_APPLIED) >= self->proposed)
        propose_news (self, ctx);
    tell_scheduler (self, ctx);
}

static void forget (survey_t *self)
{
    routes_clear (&self->routes);
    path_poll_clear (&self->poll);
    site_links_clear (&self->links);
}

static void take_reply (survey_t *self, context_t *ctx, const message_t *reply)
{
    const proposed_t *proposed = message_body (reply, proposed);
    self->has_news = true;
    if (reply->correlation == self->proposal) {
        self->proposal = 0;
        self->proposed = proposed ? proposed->index : 0;
        self->stale = true;
    } else if (site_links_take_reply (&self->links, ctx, reply, &self->nodes, &self->routes))
        self->lacks_links = true;
    else if (!transfers_take_reply (&self->transfers, reply) &&
               !path_poll_take_reply (&self->poll, reply, &self->nodes, &self->routes))
        round_trips_take_reply (&self->routes, ctx, reply);
}

static void survey_receive (void *state, context_t *ctx, const message_t *message)
{
    survey_t *self = state;
    const leadership_t *leadership = message_body (message, leadership);
    if (message->flags & MESSAGE_REPLY)
        take_reply (self, ctx, message);
    else if (message->role == ROLE_LOCAL && message_body (message, ledger_changed))
        self->stale = true;
    else if (message->role == ROLE_LOCAL && message_body (message, site_traffic)) {
        transfers_take (&self->transfers, message->body, &self->nodes, &self->routes);
        site_links_take_traffic (&self->links, message->body, context_now (ctx));
        self->has_news = true;
    } else if (message->role == ROLE_LOCAL && leadership && leadership->leading != self->leading) {
        self->leading = leadership->leading;
        self->stale = true;
        forget (self);
    }
}

static void survey_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    survey_t *self = state;
    nexus_error_t error;
    tables_txn_t *txn = tables_begin (self->tables, false, &error);
    if (!txn || (self->stale && follow_ledger (self, ctx, txn, &error)))
        context_fail (ctx, &error);
    else {
        /*  A former leader still has charges. */
        transfers_charge (&self->transfers, ctx, ledger_number (txn, LEDGER_APPLIED));
        if (self->leading)
            lead (self, ctx, txn);
    }
    tables_abort (&txn);
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
}

static int survey_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    survey_t *self = state;
    address_t election = address_local ("election", 0), ledger = address_local ("ledger", 0);
    self->tables = ((const survey_args_t *)args)->tables;
    self->stale = true;
    context_send (ctx, &election, &leadership_subscribe_record, &(leadership_subscribe_t){true});
    context_send (ctx, &ledger, &ledger_subscribe_record,
                  &(ledger_subscribe_t){.on = true, .tables = TABLES});
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
    return 0;
}

static void survey_stop (void *state, context_t *ctx)
{
    (void)ctx;
    survey_t *self = state;
    forget (self);
    transfers_clear (&self->transfers);
    arena_reset (&self->nodes.arena);
}

const behaviour_t survey_behaviour = {
    .name = "survey",
    .state_size = sizeof (survey_t),
    .start = survey_start,
    .receive = survey_receive,
    .timer = survey_timer,
    .stop = survey_stop,
};
