/*  key_value_clients - a scenario: clients write and read keys, and record the results

    Clients run on their own nodes, which never crash. Each client sends one request at a time to
    any master. It retries with another master until it knows the result or gives up. A repeated
    write keeps its client and sequence, so it is done only once. All requests and results form a
    history (history.h), which must be linearizable at the end. */
#include "cli/simulate/simulation_private.h"

#include "actors/protocol/messages/command.h"
#include "cli/simulate/linearizability.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define U(number) ((unsigned long long)(number))

enum { KEYS_MAX = 6, CLIENT_NODES_MAX = 3, VALUE_MAX = 64 << 10, TIMEOUT_MS = 20000 };

/*  The arguments of a client's actor. */
typedef struct {
    simulation_t *simulation;
    unsigned number;
} client_args_t;

/*  What a stale read returned. */
typedef struct {
    unsigned key;
    uint64_t index, version;
    char value[32];
} stale_t;

typedef struct {
    client_args_t args[SIMULATION_CLIENTS_MAX];
    unsigned key_count;
    int64_t pause_ns; /* mean time between two requests of a client */
    history_t *history;
    ARRAY (stale_t) stale;
    uint64_t started, done, refused, unknown;
    bool undecided;
} clients_t;

typedef enum { GET, STALE_GET, PUT, DELETE } operation_t;

typedef struct {
    simulation_t *simulation;
    clients_t *all;
    unsigned number;
    uint64_t id; /* the field "client" of its requests */
    uint64_t sequence;
    uint64_t known; /* the highest index that it knows as applied */
    uint64_t versions[KEYS_MAX];

    bool busy; /* it has this request: */
    operation_t operation;
    unsigned key;
    bool compare;
    uint64_t version; /* for compare */
    uint64_t after;
    size_t entry; /* index in the history */
    char value[32];
    size_t padding; /* bytes after the value */
    int64_t asked_ns;
    unsigned master; /* the last one it sent the request to */
    unsigned attempts_left;
    bool doubtful;        /* the result of an attempt is unknown */
    uint64_t correlation; /* of the current attempt; 0: none */
    bool last_reads;      /* the faults have ended: it reads each key once more and stops */
} client_t;

static void pause_for_a_while (const client_t *self, context_t *ctx)
{
    context_after (ctx,
                   (int64_t)(context_random (ctx) % (uint64_t)(2 * self->all->pause_ns)) + 1000, 0);
}

/*  ---- choosing a request ---------------------------------------------------------------- */

static void key_name (unsigned key, char name[8])
{
    snprintf (name, 8, "k%u", key);
}

static void note_call (client_t *self)
{
    char name[8];
    key_name (self->key, name);
    history_operation_t operation = {
        .call_ns = simulator_now (self->simulation->sim),
        .return_ns = HISTORY_NEVER,
        .client = self->number,
        .kind = self->operation == PUT      ? HISTORY_PUT
                : self->operation == DELETE ? HISTORY_DELETE
                                            : HISTORY_GET,
        .key = name,
        .value = self->operation == PUT ? self->value : NULL,
        .compare = self->compare,
        .expected = self->version,
    };
    if (self->operation != STALE_GET)
        self->entry = history_add (self->all->history, &operation);
}

/*  Key 0 is never deleted: see stale_fits. */
static void draw (client_t *self, context_t *ctx)
{
    uint64_t dice = context_random (ctx) % 100;
    self->key = (unsigned)(context_random (ctx) % self->all->key_count);
    self->operation = dice < 55 ? PUT : dice < 65 ? DELETE : dice < 92 ? GET : STALE_GET;
    if (self->operation == DELETE && self->key == 0)
        self->operation = PUT;
    bool writes = self->operation == PUT || self->operation == DELETE;
    self->compare = writes && context_random (ctx) % 3 == 0;
    self->version = self->compare ? self->versions[self->key] : 0;
    self->padding = context_random (ctx) % 200 ? context_random (ctx) % 40
                                               : context_random (ctx) % (VALUE_MAX - 100);
    self->attempts_left = 1 + (unsigned)(context_random (ctx) % 12);
}

static void begin (client_t *self, context_t *ctx)
{
    if (self->simulation->calm) {
        if (self->last_reads && ++self->key == self->all->key_count)
            return;
        self->key = self->last_reads ? self->key : 0;
        self->last_reads = true;
        self->operation = GET;
        self->compare = false;
    } else
        draw (self, ctx);
    self->busy = true;
    self->doubtful = false;
    self->after = self->known;
    self->sequence++;
    snprintf (self->value, sizeof self->value, "%u.%llu", self->number, U (self->sequence));
    self->all->started++;
    note_call (self);
}

/*  ---- sending ------------------------------------------------------------------------------ */

static void encode (const client_t *self, buffer_t *bytes)
{
    char name[8];
    uint8_t value[VALUE_MAX] = {0};
    key_name (self->key, name);
    size_t size = strlen (self->value);
    memcpy (value, self->value, size);
    const kv_put_t put = {.key = name,
                          .value = {value, size + 1 + self->padding},
                          .compare = self->compare,
                          .version = self->version};
    const kv_delete_t delete = {.key = name, .compare = self->compare, .version = self->version};
    if (self->operation == PUT)
        command_encode (&kv_put_record, &put, bytes);
    else
        command_encode (&kv_delete_record, &delete, bytes);
}

/*  Sends the request to any master. */
static void ask (client_t *self, context_t *ctx)
{
    const simulation_t *simulation = self->simulation;
    bool settled = simulation->settled_ns != 0;
    do
        self->master = (unsigned)(context_random (ctx) % simulation->master_count);
    while (settled && !simulation->masters[self->master].counts);
    self->asked_ns = simulator_now (simulation->sim);
    const record_key_t *master = &simulation->keys[self->master];
    int64_t timeout_ms = settled ? TIMEOUT_MS : 1 + (int64_t)(context_random (ctx) % 4000);
    if (self->operation == GET || self->operation == STALE_GET) {
        char name[8];
        key_name (self->key, name);
        address_t to = address_remote (master, "ledger", 0);
        kv_get_t get = {.key = name, .stale = self->operation == STALE_GET};
        self->correlation = context_request (ctx, &to, &kv_get_record, &get, timeout_ms);
        return;
    }
    buffer_t bytes = {0};
    encode (self, &bytes);
    propose_t propose = {.command = {bytes.data, bytes.size},
                         .client = self->id,
                         .sequence = self->sequence,
                         .after = self->after};
    address_t to = address_remote (master, "election", 0);
    self->correlation = context_request (ctx, &to, &propose_record, &propose, timeout_ms);
    buffer_free (&bytes);
}

/*  ---- results ------------------------------------------------------------------------------ */

static void end (client_t *self, context_t *ctx, history_outcome_t outcome, const char *value,
                 uint64_t version)
{
    clients_t *all = self->all;
    self->busy = false;
    if (outcome == HISTORY_UNKNOWN)
        all->unknown++;
    else if (outcome == HISTORY_FAILED)
        all->refused++;
    else
        all->done++;
    if (self->operation != STALE_GET && outcome != HISTORY_UNKNOWN)
        history_return (all->history, self->entry, simulator_now (self->simulation->sim), outcome,
                        value, version);
    if (version && outcome == HISTORY_OK)
        self->versions[self->key] = version;
    pause_for_a_while (self, ctx);
}

static void learn (client_t *self, uint64_t index)
{
    if (self->known < index)
        self->known = index;
}

static void note_stale (client_t *self, const kv_get_reply_t *got, const char *value)
{
    stale_t *stale = array_add (&self->all->stale);
    *stale = (stale_t){.key = self->key, .index = got->index, .version = got->version};
    snprintf (stale->value, sizeof stale->value, "%s", value);
    uint64_t committed = self->simulation->checks.committed;
    if (got->index > committed || got->version > got->index)
        simulation_fail (self->simulation,
                         "a stale read returns version %llu at index %llu, but %llu is committed",
                         U (got->version), U (got->index), U (committed));
}

static void take_got (client_t *self, context_t *ctx, const kv_get_reply_t *got)
{
    learn (self, got->index);
    char value[32] = "";
    if (got->found && got->value.size)
        snprintf (value, sizeof value, "%s", (const char *)got->value.data);
    if (self->operation == STALE_GET)
        note_stale (self, got, value);
    self->versions[self->key] = got->version;
    end (self, ctx, got->found ? HISTORY_OK : HISTORY_ABSENT, got->found ? value : NULL,
         got->version);
}

static void take_proposed (client_t *self, context_t *ctx, const proposed_t *proposed)
{
    learn (self, proposed->index);
    uint64_t version = strtoull (proposed->value, NULL, 10);
    if (self->operation == PUT) {
        if (!version)
            simulation_fail (self->simulation, "a put returns version \"%s\"", proposed->value);
        end (self, ctx, HISTORY_OK, NULL, version);
        return;
    }
    end (self, ctx, version ? HISTORY_OK : HISTORY_ABSENT, NULL, 0);
    self->versions[self->key] = 0;
}

/*  Ends the request without a result. A write was certainly not done if all its attempts were
    rejected and the network duplicates no messages. */
static void give_up (client_t *self, context_t *ctx)
{
    bool repeats = simulator_setting (self->simulation->sim, SIMULATOR_DUPLICATION) > 0;
    bool reads = self->operation == GET || self->operation == STALE_GET;
    end (self, ctx, reads || (!self->doubtful && !repeats) ? HISTORY_FAILED : HISTORY_UNKNOWN, NULL,
         0);
}

static void take_failure (client_t *self, context_t *ctx, const failure_t *failure)
{
    simulation_t *simulation = self->simulation;
    const char *what = self->operation == GET || self->operation == STALE_GET ? "get" : "write";
    if (failure->code == NEXUS_CONFLICT && self->compare) {
        self->versions[self->key] = self->version + 1; /* certainly wrong, until the next get */
        end (self, ctx, HISTORY_CONFLICT, NULL, 0);
        return;
    }
    /* Without faults and with one leader, every request must be answered. */
    if (failure->code == NEXUS_DEADLINE && simulation->settled_ns &&
        simulation->settled_ns < self->asked_ns)
        simulation_fail (simulation, "%s does not answer a %s: %s",
                         simulation->masters[self->master].name, what, failure->text);
    if (failure->code == NEXUS_DEADLINE)
        self->doubtful = true;
    else if (failure->code != NEXUS_UNAVAILABLE && failure->code != NEXUS_NOT_FOUND)
        simulation_fail (simulation, "a %s fails with error %llu: %s", what, U (failure->code),
                         failure->text);
    if (!simulation->calm && --self->attempts_left == 0)
        give_up (self, ctx);
    else
        pause_for_a_while (self, ctx);
}

/*  ---- the actor ------------------------------------------------------------------------------ */

static int client_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    client_t *self = state;
    const client_args_t *given = args;
    self->simulation = given->simulation;
    self->all = given->simulation->clients;
    self->number = given->number;
    self->id = (context_random (ctx) >> 1) | 1;
    pause_for_a_while (self, ctx);
    return 0;
}

static void client_receive (void *state, context_t *ctx, const message_t *message)
{
    client_t *self = state;
    if (!(message->flags & MESSAGE_REPLY) || message->correlation != self->correlation)
        return;
    self->correlation = 0;
    if (message_body (message, kv_get_reply))
        take_got (self, ctx, message->body);
    else if (message_body (message, proposed))
        take_proposed (self, ctx, message->body);
    else if (message_body (message, failure))
        take_failure (self, ctx, message->body);
    else
        simulation_fail (self->simulation, "a client is answered with %s", message->kind->name);
}

static void client_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    (void)id, (void)data;
    client_t *self = state;
    if (!self->busy)
        begin (self, ctx);
    if (self->busy)
        ask (self, ctx);
}

static const behaviour_t client_behaviour = {
    .name = "client",
    .state_size = sizeof (client_t),
    .start = client_start,
    .receive = client_receive,
    .timer = client_timer,
};

/*  ---- stale reads ------------------------------------------------------------------------- */

/*  Returns whether a stale read fits a put: it returns the latest version up to its index. */
static bool stale_fits (const stale_t *stale, const history_operation_t *put)
{
    if (put->version == stale->version)
        return strcmp (put->value, stale->value) == 0;
    bool left_out = put->version > stale->version && put->version <= stale->index;
    /* Any key except the first may have been deleted. */
    return !left_out || (stale->version == 0 && stale->key != 0);
}

static int check_stale (const clients_t *self, nexus_error_t *error)
{
    for (size_t i = 0; i < self->stale.count; i++) {
        const stale_t *stale = &self->stale.items[i];
        char name[8];
        key_name (stale->key, name);
        for (size_t n = 0; n < history_count (self->history); n++) {
            const history_operation_t *operation = history_at (self->history, n);
            if (operation->kind == HISTORY_PUT && operation->outcome == HISTORY_OK &&
                strcmp (operation->key, name) == 0 && !stale_fits (stale, operation))
                return nexus_error_set (
                    error, NEXUS_CORRUPT,
                    "a stale read of %s at index %llu returns version %llu (%s), but version %llu "
                    "(%s) was written",
                    name, U (stale->index), U (stale->version), stale->value,
                    U (operation->version), operation->value);
        }
    }
    return 0;
}

/*  ---- the scenario ------------------------------------------------------------------------ */

static void add_clients (simulation_t *simulation)
{
    clients_t *self = simulation->clients = memory_new (sizeof *self);
    random_t *random = &simulation->random;
    unsigned nodes = 1 + (unsigned)random_below (random, CLIENT_NODES_MAX);
    unsigned each = 1 + (unsigned)random_below (random, SIMULATION_CLIENTS_MAX / nodes);
    if (simulation->options.clients) {
        nodes = 1;
        each = simulation->options.clients;
    }
    self->key_count = 1 + (unsigned)random_below (random, KEYS_MAX);
    static const int64_t pauses_ms[] = {0, 2, 20, 200};
    self->pause_ns = MS_TO_NS (pauses_ms[random_below (random, 4)]) + 100000;
    self->history = history_new ();
    for (unsigned i = 0, count = 0; i < nodes; i++) {
        char name[16];
        snprintf (name, sizeof name, "c%u", i + 1);
        simulator_node_t home = {
            .name = name, .key = simulation_new_key (simulation), .role = ROLE_LOCAL};
        unsigned node = simulator_add_node (simulation->sim, &home);
        for (unsigned instance = 0; instance < each; instance++, count++) {
            self->args[count] = (client_args_t){simulation, count};
            const child_t child = {.behaviour = &client_behaviour,
                                   .name = "client",
                                   .instance = instance,
                                   .args = &self->args[count]};
            nexus_error_t error;
            int rc = simulator_spawn (simulation->sim, node, &child, &error);
            assert (rc == 0);
        }
    }
}

static bool is_done (simulation_t *simulation, char *why, size_t size)
{
    const clients_t *self = simulation->clients;
    uint64_t open = self->started - self->done - self->refused - self->unknown;
    if (open && size)
        snprintf (why, size, "%llu requests are not answered", U (open));
    return !open;
}

static int judge (simulation_t *simulation, nexus_error_t *error)
{
    clients_t *self = simulation->clients;
    linearizability_report_t report;
    linearizability_verdict_t verdict = linearizability_check_versions (self->history, &report);
    if (verdict == LINEARIZABILITY_OK)
        verdict = linearizability_check (self->history, 0, &report);
    self->undecided = verdict == LINEARIZABILITY_UNKNOWN;
    if (verdict != LINEARIZABILITY_BROKEN)
        return check_stale (self, error);
    buffer_t text = {0};
    linearizability_explain (self->history, &report, &text);
    simulator_note (simulation->sim, "%.*s", (int)text.size, (const char *)text.data);
    nexus_error_set (error, NEXUS_CORRUPT, "not linearizable: %.*s",
                     (int)(text.size < 420 ? text.size : 420), (const char *)text.data);
    buffer_free (&text);
    return -1;
}

static void fill_report (simulation_t *simulation, simulation_report_t *report)
{
    const clients_t *self = simulation->clients;
    report->done = self->done;
    report->refused = self->refused;
    report->unknown = self->unknown;
    report->undecided = self->undecided;
}

static void free_clients (simulation_t *simulation)
{
    clients_t *self = simulation->clients;
    history_destroy (&self->history);
    array_free (&self->stale);
    free (self);
}

const scenario_t key_value_scenario = {
    .without = "",
    .begin = add_clients,
    .is_done = is_done,
    .judge = judge,
    .report = fill_report,
    .end = free_clients,
};
