/*  anomalies - the actor of a master that raises anomalies */
#include "actors/anomalies/anomalies.h"

#include "actors/anomalies/readings.h"
#include "actors/anomalies/sightings.h"
#include "actors/protocol/tables/cluster_clock.h"
#include "actors/protocol/tables/drill.h"
#include "transport/link.h"

#include <stdio.h>

enum {
    TICK_MS = 1000,
    READING_TICKS = TRAFFIC_PERIOD_MS / TICK_MS,
    MINUTE_TICKS = 60000 / TICK_MS,
    SHARED_MAX = 1024 /* addresses in a refusals */
};

/*  Refusals of this master that the others do not know yet. */
typedef struct {
    char address[RULES_NAME_SIZE];
    uint32_t keys, tokens;
} unshared_t;

typedef struct {
    const anomalies_args_t *args;
    leadership_t leadership;
    cluster_clock_t clock;
    uint64_t ticks;
    rules_t rules;
    readings_t readings;
    sightings_t sightings;
    cases_t unshared;
    uint64_t request;      /* the proposal of findings that is in flight; 0: none */
    size_t proposed_count; /* how many it has */
} anomalies_t;

/*  ---- refusals --------------------------------------------------------------------------- */

static void take_refusal (anomalies_t *self, const refusal_t *refusal)
{
    unshared_t *unshared =
        cases_upsert (&self->unshared, sizeof *unshared, SHARED_MAX, CASE_KEY (refusal->address));
    rules_note_refusal (&self->rules, refusal);
    if (!unshared)
        return;
    rules_copy_name (unshared->address, refusal->address);
    unshared->keys += (uint32_t)refusal->keys;
    unshared->tokens += (uint32_t)refusal->tokens;
}

/*  All masters get them, so that a new leader continues to count. */
static void share_refusals (const anomalies_t *self, context_t *ctx, tables_txn_t *txn)
{
    size_t count = self->unshared.count;
    arena_t arena;
    cluster_conf_t conf;
    if (!count)
        return;
    arena_init (&arena, 0, NULL, 0);
    refusals_t body = {{memory_new (count * sizeof (refusal_t)), count}};
    for (size_t i = 0; i < count; i++) {
        const unshared_t *unshared = self->unshared.items[i].value;
        body.refusals.items[i] = (refusal_t){unshared->address, unshared->keys, unshared->tokens};
    }
    size_t masters = ledger_get_conf (txn, &arena, &conf, NULL) ? 0 : conf.members.count;
    for (size_t i = 0; i < masters; i++) {
        address_t to = address_remote (&conf.members.items[i].key, "anomalies", 0);
        if (!record_key_equal (&to.node, context_node (ctx)))
            context_send (ctx, &to, &refusals_record, &body);
    }
    free (body.refusals.items);
    arena_reset (&arena);
}

/*  ---- connections ------------------------------------------------------------------------ */

static void count_connection (anomalies_t *self, const context_t *ctx, tables_txn_t *txn,
                              const peer_event_t *event)
{
    rules_connection_t connection = {.master = self->args->name,
                                     .is_master = event->role == ROLE_MASTER,
                                     .up = event->up,
                                     .incarnation = event->incarnation,
                                     .expected = drill_is_running (txn)};
    ledger_key_t key = ledger_key_node (&event->node);
    arena_t arena;
    worker_t worker;
    master_t master;
    arena_init (&arena, 0, NULL, 0);
    if (ledger_get (txn, LEDGER_WORKERS, key, &arena, &worker, NULL) > 0) {
        connection.name = worker.name;
        connection.rotations = worker.rotations;
        connection.expected |= !record_key_is_zero (&worker.next_credential);
    } else if (ledger_get (txn, LEDGER_MASTERS, key, &arena, &master, NULL) > 0)
        connection.name = master.name;
    else if (!event->up && (event->role == ROLE_WORKER || connection.is_master))
        connection.name = event->name; /* it was removed, and must be forgotten */
    if (connection.name)
        rules_note_connection (&self->rules, &connection, NS_TO_MS (context_now (ctx)));
    arena_reset (&arena);
}

static void take_connection (anomalies_t *self, const context_t *ctx, tables_txn_t *txn,
                             const peer_event_t *event)
{
    bool member =
        event->role == ROLE_WORKER || event->role == ROLE_MASTER || event->role == ROLE_PLUGIN;
    /*  An address that this master has dialled says nothing of where the other one calls from. */
    if (member && event->up && !*event->endpoint)
        sightings_add (&self->sightings, &event->node, event->address);
    count_connection (self, ctx, txn, event);
}

/*  ---- findings --------------------------------------------------------------------------- */

static void propose_findings (anomalies_t *self, context_t *ctx)
{
    if (self->request || !self->rules.findings.count)
        return;
    raise_anomalies_t command = {{self->rules.findings.items, self->rules.findings.count},
                                 context_wall_ms (ctx),
                                 cluster_clock_ms (&self->clock, ctx)};
    self->proposed_count = command.findings.count;
    self->request = command_propose (ctx, &raise_anomalies_record, &command);
}

/*  The ledger ignores what it has, so findings are simply proposed again after a failure, or if more
    have come. */
static void take_proposal_reply (anomalies_t *self, const message_t *reply)
{
    const failure_t *failure = message_body (reply, failure);
    bool again = failure && failure->code != NEXUS_INVALID;
    self->request = 0;
    if (!again && self->proposed_count == self->rules.findings.count)
        rules_clear_findings (&self->rules);
}

/*  The numbers are in the ledger, so that all masters show the same ones. */
static void update_metrics (context_t *ctx, tables_txn_t *txn)
{
    for (int rule = 0; rule < anomaly_rule_choices.count; rule++) {
        const char *name = record_choice_name (&anomaly_rule_choices, rule);
        char label[80];
        snprintf (label, sizeof label, "rule=\"%s\"", name);
        metric_t *counter = metrics_counter (context_metrics (ctx), "nexus_anomalies_total",
                                             "Anomalies that the cluster has raised.", label);
        ledger_key_t key = anomaly_counter_key (name);
        slice_t value = {NULL, 0};
        if (tables_get (txn, LEDGER_META, ledger_slice (&key), &value) &&
            (double)ledger_read_number (value) > metric_value (counter))
            metric_add (counter, (double)ledger_read_number (value) - metric_value (counter));
    }
}

/*  ---- the actor -------------------------------------------------------------------------- */

static void end_minute (anomalies_t *self)
{
    size_t before = self->rules.findings.count;
    rules_end_minute (&self->rules);
    if (self->leadership.leading) /* the leader finds the same */
        return;
    self->rules.findings.count = before;
    cases_free (&self->rules.found);
    if (!before)
        rules_clear_findings (&self->rules);
}

static void tick (anomalies_t *self, context_t *ctx, tables_txn_t *txn)
{
    bool reads = self->ticks % READING_TICKS == 0, minute = self->ticks % MINUTE_TICKS == 0;
    cluster_clock_follow (&self->clock, ctx, txn);
    if (reads && drill_is_running (txn))
        rules_excuse_paths (&self->rules);
    if (minute)
        end_minute (self);
    share_refusals (self, ctx, txn);
    cases_free (&self->unshared);
    if (record_key_is_zero (&self->leadership.leader))
        return;
    if (reads && self->leadership.leading)
        readings_ask (&self->readings, ctx, txn, minute);
    sightings_propose (&self->sightings, ctx, txn, cluster_clock_ms (&self->clock, ctx));
    propose_findings (self, ctx);
}

static void anomalies_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    anomalies_t *self = state;
    tables_txn_t *txn = tables_begin (self->args->tables, false, NULL);
    self->ticks++;
    if (txn)
        tick (self, ctx, txn);
    tables_abort (&txn);
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
}

/*  Takes the messages that need the ledger. */
static void read_with_ledger (anomalies_t *self, context_t *ctx, const message_t *message)
{
    tables_txn_t *txn = tables_begin (self->args->tables, false, NULL);
    if (!txn)
        return;
    if (message->flags & MESSAGE_REPLY)
        readings_take_reply (&self->readings, ctx, txn, message, &self->rules);
    else if (message_body (message, peer_event))
        take_connection (self, ctx, txn, message->body);
    else if (message_body (message, ledger_changed))
        update_metrics (ctx, txn);
    tables_abort (&txn);
}

static void take_local (anomalies_t *self, context_t *ctx, const message_t *message)
{
    if (message_body (message, refusal))
        take_refusal (self, message->body);
    else if (message_body (message, leadership)) {
        self->leadership = *(const leadership_t *)message->body;
        if (!self->leadership.leading)
            readings_clear (&self->readings);
    } else
        read_with_ledger (self, ctx, message);
}

static void anomalies_receive (void *state, context_t *ctx, const message_t *message)
{
    anomalies_t *self = state;
    const refusals_t *shared = message_body (message, refusals);
    if (message->flags & MESSAGE_REPLY) {
        if (self->request && message->correlation == self->request)
            take_proposal_reply (self, message);
        else if (!sightings_take_reply (&self->sightings, message))
            read_with_ledger (self, ctx, message);
    } else if (message->role == ROLE_LOCAL)
        take_local (self, ctx, message);
    else if (message->role == ROLE_MASTER && shared)
        for (size_t i = 0; i < shared->refusals.count; i++)
            rules_note_refusal (&self->rules, &shared->refusals.items[i]);
}

static int anomalies_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    anomalies_t *self = state;
    self->args = args;
    tables_txn_t *txn = tables_begin (self->args->tables, false, error);
    if (!txn)
        return -1;
    arena_init (&self->rules.arena, 0, NULL, 0);
    cluster_clock_follow (&self->clock, ctx, txn);
    update_metrics (ctx, txn);
    tables_abort (&txn);
    address_t election = address_local ("election", 0), ledger = address_local ("ledger", 0);
    address_t link = address_local ("link", 0);
    context_send (ctx, &election, &leadership_subscribe_record, &(leadership_subscribe_t){true});
    context_send (ctx, &ledger, &ledger_subscribe_record,
                  &(ledger_subscribe_t){.on = true, .tables = 1u << LEDGER_ANOMALIES});
    context_send (ctx, &link, &link_subscribe_record, &(link_subscribe_t){0});
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
    return 0;
}

static void anomalies_stop (void *state, context_t *ctx)
{
    (void)ctx;
    anomalies_t *self = state;
    rules_free (&self->rules);
    readings_clear (&self->readings);
    sightings_free (&self->sightings);
    cases_free (&self->unshared);
}

const behaviour_t anomalies_behaviour = {
    .name = "anomalies",
    .state_size = sizeof (anomalies_t),
    .start = anomalies_start,
    .receive = anomalies_receive,
    .timer = anomalies_timer,
    .stop = anomalies_stop,
};
