#include "actors/drills/drills.h"

#include "actors/drills/report.h"
#include "actors/protocol/tables/cluster_clock.h"
#include "runtime/array.h"

enum {
    TICK_MS = 500,
    ORDER_MS = 1000, /* an order that waits longer is dropped: its node would be cut late */
    ASK_MS = 3000,
    ROUND_MS = 1000,  /* between two rounds of questions */
    SETTLED_MS = 4500 /* a rank says only after 4 s that it waits */
};

typedef struct {
    drill_node_t node;
    bool inside;
    uint64_t request; /* 0: none is open */
    message_t *reply; /* retained; or NULL */
} target_t;

/*  A message to each node, and the answers. */
typedef struct {
    arena_t arena;
    drill_entry_t entry;
    ARRAY (target_t) targets;
    size_t open;
    int64_t began_ms; /* by the cluster clock */
} round_t;

typedef struct {
    tables_t *tables;
    cluster_clock_t clock;
    bool leading;
    round_t orders, questions;
    int64_t begin_ns;   /* of the cut; orders are repeated until then */
    uint64_t proposal;  /* 0: none is open */
    int64_t healthy_ms; /* since when all works again, by the cluster clock; 0: it does not */
} drills_t;

/*  ---- rounds ------------------------------------------------------------------------------ */

static void round_clear (round_t *round)
{
    for (size_t i = 0; i < round->targets.count; i++)
        message_release (&round->targets.items[i].reply);
    array_free (&round->targets);
    arena_reset (&round->arena);
    round->open = 0;
}

static bool was_absent (const drill_entry_t *entry, const record_key_t *key)
{
    for (size_t at = 0; at + sizeof *key <= entry->absent.size; at += sizeof *key)
        if (memcmp (entry->absent.data + at, key, sizeof *key) == 0)
            return true;
    return false;
}

/*  Lists all nodes, the masters first. */
static int list_targets (round_t *round, tables_txn_t *txn, nexus_error_t *error)
{
    const char *site = round->entry.drill.site;
    void *rows = NULL;
    worker_t *workers = NULL;
    size_t master_count = 0, worker_count = 0;
    if (ledger_list (txn, LEDGER_MASTERS, NULL, NULL, 0, &round->arena, &rows, &master_count,
                     error) ||
        ledger_list_workers (txn, &round->arena, &workers, &worker_count, error))
        return -1;
    for (const master_t *master = rows; master_count--; master++)
        *array_add (&round->targets) =
            (target_t){.node = {.key = master->key, .name = master->name, .is_master = true},
                       .inside = strcmp (master->site, site) == 0};
    for (const worker_t *worker = workers; worker_count--; worker++)
        if (worker->session) /* it has reported */
            *array_add (&round->targets) =
                (target_t){.node = {.key = worker->key,
                                    .name = worker->name,
                                    .is_silent = worker_is_silent (worker)},
                           .inside = strcmp (worker->site, site) == 0};
    return 0;
}

static void round_ask (round_t *round, context_t *ctx, target_t *target, const record_t *kind,
                       const void *body, int64_t timeout_ms)
{
    address_t to = record_key_equal (&target->node.key, context_node (ctx))
                       ? address_local ("drill", 0)
                       : address_remote (&target->node.key, "drill", 0);
    target->request = context_request (ctx, &to, kind, body, timeout_ms);
    round->open++;
}

/*  Returns false if the reply is not for this round. */
static bool round_take (round_t *round, const message_t *reply)
{
    for (size_t i = 0; round->open && i < round->targets.count; i++) {
        target_t *target = &round->targets.items[i];
        if (target->request != reply->correlation)
            continue;
        target->request = 0;
        round->open--;
        if (!message_body (reply, failure))
            target->reply = message_retain ((message_t *)reply);
        return true;
    }
    return false;
}

/*  ---- orders ------------------------------------------------------------------------------ */

/*  A worker knows the sites of the workers in its jobs, but not of the ends of the tunnels that it
    hosts. So an order names workers too, as far as all orders together stay small. */
static record_bytes_t list_side (round_t *round, bool inside)
{
    enum { KEYS_MAX = 1 << 20, MASTERS_MAX = 96 };
    size_t max = KEYS_MAX / round->targets.count, count = 0;
    max = max < MASTERS_MAX ? MASTERS_MAX : max;
    record_key_t *keys = arena_alloc (&round->arena, round->targets.count * sizeof *keys);
    for (size_t i = 0; keys && i < round->targets.count && count < max; i++)
        if (round->targets.items[i].inside == inside)
            keys[count++] = round->targets.items[i].node.key;
    return (record_bytes_t){(const uint8_t *)keys, count * sizeof *keys};
}

static void send_orders (drills_t *self, context_t *ctx)
{
    round_t *round = &self->orders;
    int64_t delay_ms = NS_TO_MS (self->begin_ns - context_now (ctx));
    if (delay_ms <= 0 || !round->targets.count) {
        round_clear (round);
        return;
    }
    const record_bytes_t sides[2] = {list_side (round, false), list_side (round, true)};
    for (size_t i = 0; i < round->targets.count; i++) {
        target_t *target = &round->targets.items[i];
        const drill_order_t order = {.nonce = round->entry.nonce,
                                     .site = round->entry.drill.site,
                                     .inside = target->inside,
                                     .delay_ms = (uint64_t)delay_ms,
                                     .duration_ms = round->entry.drill.duration_ms,
                                     .nodes = sides[!target->inside]};
        if (!target->request && !target->reply)
            round_ask (round, ctx, target, &drill_order_record, &order, ORDER_MS);
    }
}

static int launch (drills_t *self, context_t *ctx, tables_txn_t *txn, const char *id,
                   nexus_error_t *error)
{
    round_t *round = &self->orders;
    round_clear (round);
    int found =
        ledger_get (txn, LEDGER_DRILLS, drill_key (id), &round->arena, &round->entry, error);
    if (found <= 0)
        return found;
    if (list_targets (round, txn, error))
        return -1;
    self->begin_ns = context_now (ctx) + MS_TO_NS (DRILL_DELAY_MS);
    send_orders (self, ctx);
    return 0;
}

/*  ---- the report -------------------------------------------------------------------------- */

static int64_t end_of_cut_ms (const drill_entry_t *entry)
{
    return entry->begin_clock_ms + (int64_t)entry->drill.duration_ms;
}

static void advance (drills_t *self, context_t *ctx, const drill_t *drill, drill_phase_t phase)
{
    advance_drill_t command = {.drill = *drill, .time_ms = context_wall_ms (ctx)};
    command.drill.phase = (int)phase;
    command.drill.ended_ms = drill_has_ended (&command.drill) ? command.time_ms : 0;
    self->proposal = command_propose (ctx, &advance_drill_record, &command);
}

/*  Does what is due for the newest drill. */
static int follow (drills_t *self, context_t *ctx, tables_txn_t *txn, nexus_error_t *error)
{
    round_t *round = &self->questions;
    int64_t now_ms = cluster_clock_ms (&self->clock, ctx);
    if (!self->leading || self->proposal || round->open || now_ms - round->began_ms < ROUND_MS)
        return 0;
    round_clear (round);
    int found = drill_find_newest (txn, &round->arena, &round->entry, error);
    const drill_t *drill = &round->entry.drill;
    if (found <= 0 || drill_has_ended (drill) || now_ms < end_of_cut_ms (&round->entry))
        return found < 0 ? -1 : 0;
    if (drill->phase == DRILL_CUTTING) {
        self->healthy_ms = 0;
        advance (self, ctx, drill, DRILL_RECOVERING);
        return 0;
    }
    if (list_targets (round, txn, error))
        return -1;
    round->began_ms = now_ms;
    for (size_t i = round->targets.count; i-- > 0;)
        if (was_absent (&round->entry, &round->targets.items[i].node.key))
            array_remove (&round->targets, i);
    for (size_t i = 0; i < round->targets.count; i++)
        round_ask (round, ctx, &round->targets.items[i], &drill_ask_record,
                   &(drill_ask_t){round->entry.nonce}, ASK_MS);
    return 0;
}

/*  Ends the drill if all has worked for a while, or if the time is up. */
static int conclude (drills_t *self, context_t *ctx, tables_txn_t *txn, nexus_error_t *error)
{
    round_t *round = &self->questions;
    size_t count = round->targets.count;
    drill_node_t *nodes = memory_new ((count + 1) * sizeof *nodes);
    const char *leader = "";
    drill_t drill;
    for (size_t i = 0; i < count; i++) {
        const target_t *target = &round->targets.items[i];
        nodes[i] = target->node;
        nodes[i].observation =
            target->reply ? message_body (target->reply, drill_observation) : NULL;
        if (record_key_equal (&nodes[i].key, context_node (ctx)))
            leader = nodes[i].name;
    }
    int pending = drill_report (txn, &round->entry, nodes, count, &round->arena, &drill, error);
    free (nodes);
    if (pending < 0)
        return -1;
    int64_t end_ms = end_of_cut_ms (&round->entry), now_ms = cluster_clock_ms (&self->clock, ctx);
    if (pending)
        self->healthy_ms = 0;
    else if (!self->healthy_ms)
        self->healthy_ms = now_ms;
    if (pending ? round->began_ms < end_ms + (int64_t)drill.timeout_ms
                : round->began_ms < self->healthy_ms + SETTLED_MS - ROUND_MS / 2)
        return 0;
    drill.leader_after = leader;
    drill.recovery_ms = drill.problems.count ? 0 : (uint64_t)(self->healthy_ms - end_ms);
    advance (self, ctx, &drill, drill.problems.count ? DRILL_FAILED : DRILL_RECOVERED);
    return 0;
}

/*  ---- the actor --------------------------------------------------------------------------- */

static void log_failure (context_t *ctx, const nexus_error_t *error)
{
    log_error (context_log (ctx), "cannot continue a drill", LOG_TEXT ("reason", error->text));
}

/*  Returns true if the last answer of a round of questions has come. */
static bool take_reply (drills_t *self, const message_t *reply)
{
    if (reply->correlation == self->proposal)
        self->proposal = 0;
    else if (!round_take (&self->orders, reply) && round_take (&self->questions, reply))
        return !self->questions.open && self->leading;
    return false;
}

static void drills_receive (void *state, context_t *ctx, const message_t *message)
{
    drills_t *self = state;
    bool is_local = message->role == ROLE_LOCAL;
    const leadership_t *leadership = is_local ? message_body (message, leadership) : NULL;
    const drill_launch_t *wanted = is_local ? message_body (message, drill_launch) : NULL;
    if (leadership) {
        self->leading = leadership->leading;
        self->healthy_ms = self->leading ? self->healthy_ms : 0;
    }
    if (!wanted && !(message->flags & MESSAGE_REPLY && take_reply (self, message)))
        return;
    nexus_error_t error;
    tables_txn_t *txn = tables_begin (self->tables, false, &error);
    if (!txn ||
        (wanted ? launch (self, ctx, txn, wanted->id, &error) : conclude (self, ctx, txn, &error)))
        log_failure (ctx, &error);
    tables_abort (&txn);
}

static void drills_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    drills_t *self = state;
    nexus_error_t error;
    tables_txn_t *txn = tables_begin (self->tables, false, &error);
    cluster_clock_follow (&self->clock, ctx, txn);
    send_orders (self, ctx);
    if (!txn || follow (self, ctx, txn, &error))
        log_failure (ctx, &error);
    tables_abort (&txn);
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
}

static int drills_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    drills_t *self = state;
    address_t election = address_local ("election", 0);
    self->tables = ((const drills_args_t *)args)->tables;
    tables_txn_t *txn = tables_begin (self->tables, false, error);
    if (!txn)
        return -1;
    cluster_clock_follow (&self->clock, ctx, txn);
    tables_abort (&txn);
    arena_init (&self->orders.arena, 0, NULL, 0);
    arena_init (&self->questions.arena, 0, NULL, 0);
    context_send (ctx, &election, &leadership_subscribe_record,
                  &(leadership_subscribe_t){.on = true});
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
    return 0;
}

static void drills_stop (void *state, context_t *ctx)
{
    (void)ctx;
    drills_t *self = state;
    round_clear (&self->orders);
    round_clear (&self->questions);
}

const behaviour_t drills_behaviour = {
    .name = "drills",
    .state_size = sizeof (drills_t),
    .start = drills_start,
    .receive = drills_receive,
    .timer = drills_timer,
    .stop = drills_stop,
};
