/*  registry - the actor that knows which nodes belong to the cluster */
#include "actors/registry/registry.h"

#include "actors/protocol/tables/cluster_clock.h"
#include "actors/protocol/known_masters.h"
#include "actors/protocol/rules/release_gap.h"
#include "actors/registry/join_requests.h"
#include "actors/registry/worker_monitor.h"
#include "runtime/log_repeat.h"
#include "transport/link.h"

/*  The tables of the ledger that the registry follows. */
#define TABLES \
    (1u << LEDGER_WORKERS | 1u << LEDGER_TOKENS | 1u << LEDGER_MASTERS | 1u << LEDGER_PLUGINS)

enum {
    TICK_MS = 100,
    REVOKE_MS = 1000,    /* a removed master stays connected this long, for its last replies */
    REJECTED_MS = 10000, /* until a rejected proposal of this master's record is repeated */
    MEMORY_MAX = 256 << 20
};

typedef struct {
    const registry_args_t *args;
    leadership_t leadership;
    cluster_clock_t clock;
    arena_t arena; /* of what was read from the ledger */
    bool stale;    /* the ledger has changed since */
    const join_token_entry_t *tokens;
    size_t token_count;
    const plugin_key_t *plugins;
    size_t plugin_count;
    worker_monitor_t *monitor;
    uint64_t interval_ms; /* as in a report_ack */
    join_requests_t joins;

    known_masters_t masters;
    uint64_t removal;        /* index of a configuration that lacks masters we know; 0: none */
    int64_t removal_ns;      /* when it takes effect here */
    log_repeat_t other_root; /* see compare_roots */

    bool master_known;       /* the ledger has this master's record as it is, or will have it */
    uint64_t master_request; /* proposal of that record in flight; 0: none */
    uint64_t master_index;   /* log index at which it was accepted */
    int64_t master_retry_ns; /* not proposed again before */
} registry_t;

/*  What the ledger says of nodes. Its memory is in the registry's arena. */
typedef struct {
    worker_t *workers;
    join_token_entry_t *tokens;
    master_t *masters;
    plugin_key_t *plugins;
    size_t worker_count, token_count, master_count, plugin_count;
    removed_workers_t removed;
    cluster_conf_t conf;
    uint64_t applied;
} nodes_t;

/*  ---- which keys may connect ------------------------------------------------------------ */

static void add_key (keyring_entry_t *out, const record_key_t *key, role_t role, const char *name,
                     int64_t not_after_ms)
{
    *out = (keyring_entry_t){.key = *key, .role = role, .not_after_ms = not_after_ms};
    strncpy (out->name, name ? name : "", sizeof (out->name) - 1);
}

static int update_keyring (registry_t *self, const context_t *ctx, const nodes_t *nodes,
                           nexus_error_t *error)
{
    int64_t now_ms = NS_TO_MS (context_now (ctx));
    int64_t clock_ms = cluster_clock_ms (&self->clock, ctx);
    const removed_worker_t *removed = nodes->removed.workers.items;
    size_t count = self->masters.count + nodes->worker_count + nodes->token_count +
                   nodes->plugin_count + nodes->removed.workers.count;
    size_t n = 0;
    keyring_entry_t *keys = memory_new ((count + 1) * sizeof (*keys));
    for (size_t i = 0; i < self->masters.count; i++)
        add_key (&keys[n++], &self->masters.items[i].key, ROLE_MASTER, self->masters.items[i].name,
                 0);
    for (size_t i = 0; i < nodes->worker_count; i++, n++) {
        add_key (&keys[n], &nodes->workers[i].key, ROLE_WORKER, nodes->workers[i].name, 0);
        keys[n].credential = nodes->workers[i].credential;
        keys[n].next_credential = nodes->workers[i].next_credential;
    }
    for (size_t i = 0; i < nodes->token_count; i++) {
        int64_t end_ms = nodes->tokens[i].not_after_clock_ms;
        if (!end_ms || end_ms > clock_ms)
            add_key (&keys[n++], &nodes->tokens[i].key, ROLE_JOINER, "join token",
                     end_ms ? now_ms + (end_ms - clock_ms) : 0);
    }
    for (size_t i = 0; i < nodes->plugin_count; i++)
        add_key (&keys[n++], &nodes->plugins[i].key, ROLE_PLUGIN, nodes->plugins[i].name, 0);
    /*  A removed worker may connect, to learn that it is removed. */
    for (size_t i = 0; i < nodes->removed.workers.count; i++, n++) {
        add_key (&keys[n], &removed[i].key, ROLE_REMOVED, removed[i].name, 0);
        keys[n].credential = removed[i].credential;
        keys[n].next_credential = removed[i].next_credential;
    }
    int rc = keyring_replace (self->args->keyring, self->args->domain, keys, n, error);
    free (keys);
    return rc;
}

/*  ---- the list of masters --------------------------------------------------------------- */

/*  Returns zeros after a rotation: then the ledger says which root is right, and masters may differ
    for a moment. */
static record_key_t configured_root (const registry_t *self)
{
    const record_key_t key = roots_current (self->args->roots)->public_key;
    return roots_generation (self->args->roots) == 1 ? key : (record_key_t){{0}};
}

static master_list_t list_masters (const registry_t *self)
{
    return (master_list_t){
        .index = self->masters.index,
        .masters = {(master_t *)(uintptr_t)self->masters.items, self->masters.count},
        .root = configured_root (self)};
}

static void send_masters (const registry_t *self, context_t *ctx, const address_t *to)
{
    master_list_t list = list_masters (self);
    context_send (ctx, to, &master_list_record, &list);
}

static void send_masters_to_all (const registry_t *self, context_t *ctx)
{
    master_list_t list = list_masters (self);
    for (size_t i = 0; i < self->masters.count; i++) {
        address_t to = address_remote (&self->masters.items[i].key, "registry", 0);
        if (!record_key_equal (&to.node, context_node (ctx)))
            send_masters (self, ctx, &to);
    }
    for (size_t i = 0; i < self->plugin_count; i++) {
        address_t to = address_remote (&self->plugins[i].key, "plugin", 0);
        send_masters (self, ctx, &to);
    }
    worker_monitor_send_all (self->monitor, ctx, &master_list_record, &list);
}

/*  Other nodes reject a membership that was signed with another root key. The other master gets our
    root key, so that both logs have the message. */
static void compare_roots (registry_t *self, context_t *ctx, const address_t *from,
                           const record_key_t *root)
{
    const record_key_t own = configured_root (self);
    if (record_key_is_zero (root) || record_key_is_zero (&own) || record_key_equal (root, &own) ||
        !log_repeat_due (&self->other_root, context_now (ctx)))
        return;
    log_error (context_log (ctx),
               "a master has another root key (`root:` in its configuration) than this one: nodes "
               "that join through it are rejected by the others. Stop the master that has the "
               "wrong key, give it the cluster's root key, and start it again",
               LOG_NODE ("master", &from->node), LOG_NODE ("its_root", root),
               LOG_NODE ("our_root", &own));
    send_masters (self, ctx, from);
}

/*  Another master may have a newer list: this one may have been away, or not be a member yet. */
static void take_master_list (registry_t *self, context_t *ctx, const message_t *message)
{
    const master_list_t *list = message->body;
    compare_roots (self, ctx, &message->from, &list->root);
    if (list->index > self->masters.index &&
        known_masters_take (&self->masters, ctx, list->index, list->masters.items,
                            list->masters.count))
        self->stale = true; /* the keyring must follow */
}

static bool lacks_known_masters (const registry_t *self, const nodes_t *nodes)
{
    size_t found = 0;
    for (size_t i = 0; i < nodes->master_count; i++)
        found += known_masters_find (&self->masters, &nodes->masters[i].key) != NULL;
    return found < self->masters.count;
}

/*  Returns false while a list that removes masters must wait: they still get the replies that are
    on their way, and learn that they are removed. */
static bool may_use_masters (registry_t *self, context_t *ctx, const nodes_t *nodes)
{
    if (self->masters.index == 0 || nodes->conf.index <= self->masters.index ||
        !lacks_known_masters (self, nodes))
        return true;
    if (self->removal <= self->masters.index) { /* of an older list */
        self->removal = nodes->conf.index;
        self->removal_ns = context_now (ctx) + MS_TO_NS (REVOKE_MS);
    }
    if (context_now (ctx) < self->removal_ns)
        return false;
    self->removal = 0;
    return true;
}

/*  ---- this master's own record ---------------------------------------------------------- */

/*  Returns true if the ledger has this master's record as it is. Others set its name, its role and
    its log. A master that is not a member (yet) proposes nothing. */
static bool is_own_record_known (const registry_t *self, const nodes_t *nodes)
{
    const master_t *wanted = &self->args->self;
    for (size_t i = 0; i < nodes->master_count; i++) {
        master_t master = nodes->masters[i];
        if (!record_key_equal (&master.key, &wanted->key))
            continue;
        master.name = wanted->name;
        master.role = wanted->role;
        master.incarnation = wanted->incarnation;
        return record_equal (&master_record, &master, wanted);
    }
    return nodes->conf.members.count > 0;
}

static void propose_own_record (registry_t *self, context_t *ctx)
{
    if (!self->master_known && !self->master_request &&
        context_now (ctx) >= self->master_retry_ns &&
        !record_key_is_zero (&self->leadership.leader))
        self->master_request =
            command_propose (ctx, &set_master_record, &(set_master_t){.master = self->args->self});
}

static void take_own_record_reply (registry_t *self, context_t *ctx, const message_t *reply)
{
    const failure_t *failure = message_body (reply, failure);
    const proposed_t *proposed = message_body (reply, proposed);
    self->master_request = 0;
    if (proposed) {
        self->master_index = proposed->index;
        self->stale = true;
    } else if (failure && failure->code != NEXUS_UNAVAILABLE && failure->code != NEXUS_DEADLINE) {
        log_error (context_log (ctx),
                   "the cluster rejects the addresses of this master. Correct what the reason says "
                   "in its configuration, and restart it",
                   LOG_TEXT ("reason", failure->text));
        self->master_retry_ns = context_now (ctx) + MS_TO_NS (REJECTED_MS);
    }
}

/*  ---- the ledger ------------------------------------------------------------------------ */

static int read_nodes (registry_t *self, const context_t *ctx, nodes_t *nodes, nexus_error_t *error)
{
    tables_txn_t *txn = tables_begin (self->args->tables, false, error);
    if (!txn)
        return -1;
    arena_reset (&self->arena);
    cluster_clock_follow (&self->clock, ctx, txn);
    int rc =
        ledger_list_workers (txn, &self->arena, &nodes->workers, &nodes->worker_count, error) ||
        ledger_list (txn, LEDGER_TOKENS, NULL, NULL, 0, &self->arena, (void **)&nodes->tokens,
                     &nodes->token_count, error) ||
        ledger_list (txn, LEDGER_PLUGINS, NULL, NULL, 0, &self->arena, (void **)&nodes->plugins,
                     &nodes->plugin_count, error) ||
        ledger_list (txn, LEDGER_MASTERS, NULL, NULL, 0, &self->arena, (void **)&nodes->masters,
                     &nodes->master_count, error) ||
        ledger_get_removed (txn, &self->arena, &nodes->removed, error) ||
        ledger_get_conf (txn, &self->arena, &nodes->conf, error);
    nodes->applied = ledger_number (txn, LEDGER_APPLIED);
    tables_abort (&txn);
    return rc ? -1 : 0;
}

static int follow_ledger (registry_t *self, context_t *ctx, nexus_error_t *error)
{
    nodes_t nodes;
    if (read_nodes (self, ctx, &nodes, error))
        return -1;
    self->stale = false;
    self->tokens = nodes.tokens;
    self->token_count = nodes.token_count;
    self->plugins = nodes.plugins;
    self->plugin_count = nodes.plugin_count;
    self->master_known = is_own_record_known (self, &nodes) || nodes.applied < self->master_index;
    worker_monitor_set_workers (self->monitor, ctx, nodes.workers, nodes.worker_count);
    self->interval_ms = (uint64_t)liveness_interval_ms (nodes.worker_count, &self->args->lost);
    bool changed = nodes.conf.members.count && may_use_masters (self, ctx, &nodes) &&
                   known_masters_take (&self->masters, ctx, nodes.conf.index, nodes.masters,
                                       nodes.master_count);
    if (update_keyring (self, ctx, &nodes, error))
        return -1;
    if (changed)
        send_masters_to_all (self, ctx);
    return 0;
}

/*  ---- messages -------------------------------------------------------------------------- */

static void take_join_request (registry_t *self, context_t *ctx, const message_t *message)
{
    const join_request_t *request = message->body;
    join_rules_t rules = {.roots = self->args->roots,
                          .masters = &self->masters,
                          .tokens = self->tokens,
                          .token_count = self->token_count,
                          .workers_max = self->args->workers_max,
                          .known = worker_monitor_find (self->monitor, &request->key),
                          .holder = worker_monitor_find_name (self->monitor, ctx, request->name)};
    join_requests_take (&self->joins, ctx, message, &rules);
}

static void acknowledge_report (const registry_t *self, context_t *ctx, const message_t *message)
{
    const worker_report_t *report = message->body;
    const worker_t *worker = worker_monitor_find (self->monitor, &message->from.node);
    report_ack_t ack = {.stamp = (uint64_t)(context_now (ctx) / 1000),
                        .leading = self->leadership.leading,
                        .removed = message->role == ROLE_REMOVED,
                        .alive = worker && !worker_is_silent (worker) &&
                                 worker->session == report->session &&
                                 release_fits (report->release),
                        .seen = worker_monitor_address (self->monitor, &message->from.node),
                        .restarting = report->restart_ms > 0,
                        .interval_ms = self->interval_ms,
                        .ephemeral = worker && worker->ephemeral,
                        .release = RELEASE};
    context_send (ctx, &message->from, &report_ack_record, &ack);
}

static void take_report (const registry_t *self, context_t *ctx, const message_t *message)
{
    address_t scheduler = address_local ("scheduler", 0);
    if (worker_monitor_refuse (self->monitor, ctx, message)) {
        acknowledge_report (self, ctx, message); /* a newer worker learns the reason from that */
        return;
    }
    if (worker_monitor_is_overtaken (self->monitor, message))
        return; /* an aggregator that was not ready yet would count as failed */
    worker_monitor_take_report (self->monitor, ctx, message);
    acknowledge_report (self, ctx, message);
    context_forward (ctx, message, &scheduler);
    /*  Its link connects before its agent runs, so the list for the new connection may be lost. */
    if (self->masters.index && !((const worker_report_t *)message->body)->stamp)
        send_masters (self, ctx, &message->from);
}

static void take_peer_event (registry_t *self, context_t *ctx, const peer_event_t *event)
{
    const char *actor = event->role == ROLE_MASTER   ? "registry"
                        : event->role == ROLE_WORKER ? "agent"
                        : event->role == ROLE_PLUGIN ? "plugin"
                                                     : NULL;
    if (event->up && self->masters.index && actor) {
        address_t to = address_remote (&event->node, actor, 0);
        send_masters (self, ctx, &to);
    }
    if (event->role == ROLE_WORKER)
        worker_monitor_take_connection (self->monitor, ctx, event);
}

static void take_reply (registry_t *self, context_t *ctx, const message_t *reply)
{
    if (self->master_request && reply->correlation == self->master_request)
        take_own_record_reply (self, ctx, reply);
    else if (!join_requests_take_reply (&self->joins, ctx, reply))
        worker_monitor_take_reply (self->monitor, reply);
}

static void registry_receive (void *state, context_t *ctx, const message_t *message)
{
    registry_t *self = state;
    if (message->flags & MESSAGE_REPLY)
        take_reply (self, ctx, message);
    else if (message->role == ROLE_WORKER && message_body (message, worker_report))
        take_report (self, ctx, message);
    else if (message->role == ROLE_REMOVED && message_body (message, worker_report))
        acknowledge_report (self, ctx, message);
    else if (message->role == ROLE_JOINER && message_body (message, join_request))
        take_join_request (self, ctx, message);
    else if (message->role == ROLE_MASTER && message_body (message, master_list))
        take_master_list (self, ctx, message);
    else if (message->role != ROLE_LOCAL)
        return;
    else if (message_body (message, peer_event))
        take_peer_event (self, ctx, message->body);
    else if (message_body (message, cluster_view_get))
        worker_monitor_reply_view (self->monitor, ctx, message,
                                   cluster_clock_ms (&self->clock, ctx));
    else if (message_body (message, ledger_changed))
        self->stale |= (((const ledger_changed_t *)message->body)->tables & TABLES) != 0;
    else if (message_body (message, leadership)) {
        self->leadership = *(const leadership_t *)message->body;
        worker_monitor_set_leading (self->monitor, ctx, self->leadership.leading);
    }
}

/*  ---- the actor ------------------------------------------------------------------------- */

static void registry_end_turn (void *state, context_t *ctx)
{
    registry_t *self = state;
    nexus_error_t error;
    if (self->stale && follow_ledger (self, ctx, &error))
        context_fail (ctx, &error);
    else if (self->leadership.leading)
        worker_monitor_compare_reports (self->monitor, ctx);
}

static void registry_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    registry_t *self = state;
    (void)id;
    (void)data;
    cluster_clock_follow (&self->clock, ctx, NULL);
    self->stale |= self->removal && context_now (ctx) >= self->removal_ns;
    propose_own_record (self, ctx);
    worker_monitor_check (self->monitor, ctx);
    /*  A check looks at each worker, and those of a large cluster report less often. */
    context_after (ctx, MS_TO_NS (TICK_MS + self->interval_ms / 10), 0);
}

static void registry_stop (void *state, context_t *ctx)
{
    registry_t *self = state;
    (void)ctx;
    worker_monitor_destroy (&self->monitor);
    join_requests_clear (&self->joins);
    arena_reset (&self->arena);
    known_masters_clear (&self->masters);
}

static int registry_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    registry_t *self = state;
    self->args = args;
    arena_init (&self->arena, MEMORY_MAX, NULL, 0);
    self->monitor = worker_monitor_new (ctx, &self->args->lost, self->args->unreachable_ms);
    known_masters_init (&self->masters, 0, self->args->masters, self->args->master_count);
    if (follow_ledger (self, ctx, error)) {
        registry_stop (self, ctx);
        return -1;
    }
    address_t election = address_local ("election", 0), ledger = address_local ("ledger", 0);
    address_t link = address_local ("link", 0);
    context_send (ctx, &election, &leadership_subscribe_record, &(leadership_subscribe_t){true});
    context_send (ctx, &ledger, &ledger_subscribe_record,
                  &(ledger_subscribe_t){.on = true, .tables = TABLES});
    context_send (ctx, &link, &link_subscribe_record, &(link_subscribe_t){0});
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
    return 0;
}

const behaviour_t registry_behaviour = {
    .name = "registry",
    .state_size = sizeof (registry_t),
    .start = registry_start,
    .receive = registry_receive,
    .timer = registry_timer,
    .end_turn = registry_end_turn,
    .stop = registry_stop,
};
