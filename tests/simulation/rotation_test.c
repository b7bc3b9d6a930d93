/*  rotation_test - replaces the keys of workers under crashes, partitions and failing disks

    Masters run their consensus, "registry" and "rotator"; workers run "agent" and "keys". A model
    replaces the links: a message passes only if the master's keyring accepts the worker's key.
    Operators ask for rotations all the time, and some proposals arrive again much later. Besides the
    simulator's faults, workers crash right after each step.

    These must always hold:
    - the ledger accepts the key on a worker's disk, and the keys of its links;
    - a retired key never returns;
    - when a request is met, the worker's key was not on its disk at the time of the request.
    After the faults, all rotations end, and each master accepts one key of each worker.

    SEED=n runs only that seed, and SEEDS=n runs that many. TRACE=file writes the history.
*/
#include "actors/agent/agent.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/messages/rotation.h"
#include "actors/registry/registry.h"
#include "actors/rotation/keys.h"
#include "actors/rotation/rotator.h"
#include "cli/simulate/simulation_private.h"
#include "tests/simulation/find_planted.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { WORKERS = 3, LIFETIME_MS = 10000 };
#define DOMAIN "control"

typedef struct {
    char name[8];
    record_key_t id;
    record_key_t link, lane;    /* the keys that they use */
    ARRAY (record_key_t) saved; /* each key that its disk has had; the last one is there now */
    agent_args_t agent;
    keys_args_t keys;
    child_t children[4];
    node_args_t node;

    worker_t row; /* in the newest ledger, without its texts; key zero: it has not joined */
    ARRAY (record_key_t) retired;
    offer_key_t offer;    /* one that was applied; worker zero: none */
    uint64_t asked_index; /* of the last request that was acknowledged */
    size_t asked_saved;   /* how many keys the disk had had when that was sent */
} machine_t;

typedef struct {
    keyring_t *keyring;
    registry_args_t registry;
    rotator_args_t rotator;
    child_t children[3];
    node_args_t node;
} services_t;

static struct {
    simulation_t *simulation;
    machine_t machines[WORKERS];
    services_t services[ALL_MASTERS_MAX];
    roots_t *roots;
    uint64_t index; /* of the newest ledger */
    bool expires;   /* keys have a lifetime, and no operator asks */
} world;

/*  Over all seeds. */
static struct {
    uint64_t rotations, displaced, crashes, failed_saves;
} seen;

static bool is_unlucky (unsigned one_in)
{
    return !world.simulation->calm && random_below (&world.simulation->random, one_in) == 0;
}

static machine_t *find_machine (const record_key_t *id)
{
    for (size_t i = 0; i < WORKERS; i++)
        if (record_key_equal (&world.machines[i].id, id))
            return &world.machines[i];
    return NULL;
}

static const record_key_t *on_disk (const machine_t *machine)
{
    return &machine->saved.items[machine->saved.count - 1];
}

/*  ---- what must hold -------------------------------------------------------------------- */

static bool is_accepted (const worker_t *row, const record_key_t *key)
{
    return record_key_equal (key, rotation_credential (row)) ||
           record_key_equal (key, &row->next_credential);
}

static void check_machine (const machine_t *machine)
{
    const worker_t *row = &machine->row;
    if (record_key_is_zero (&row->key))
        return;
    if (!is_accepted (row, on_disk (machine)))
        simulation_fail (world.simulation, "a restart would lock %s out", machine->name);
    if (!is_accepted (row, &machine->link) || !is_accepted (row, &machine->lane))
        simulation_fail (world.simulation, "a link of %s is locked out", machine->name);
    for (size_t i = 0; i < machine->retired.count; i++)
        if (is_accepted (row, &machine->retired.items[i]))
            simulation_fail (world.simulation, "a retired key of %s is back", machine->name);
    bool is_met = world.index >= machine->asked_index && !rotation_is_pending (row);
    for (size_t i = 0; is_met && i < machine->asked_saved; i++)
        if (is_accepted (row, &machine->saved.items[i]))
            simulation_fail (world.simulation, "%s keeps a key from before a request",
                             machine->name);
}

static void take_row (machine_t *machine, const worker_t *row)
{
    const worker_t *before = &machine->row;
    bool has_next = !record_key_is_zero (&row->next_credential);
    if (row->rotations != before->rotations && !record_key_is_zero (&before->key)) {
        *array_add (&machine->retired) = *rotation_credential (before);
        seen.rotations++;
    } else if (has_next && record_key_is_zero (&before->next_credential))
        machine->offer = (offer_key_t){.worker = row->key,
                                       .credential = *rotation_credential (row),
                                       .next = row->next_credential};
    else if (has_next)
        seen.displaced += !record_key_equal (&row->next_credential, &before->next_credential);
    machine->row = *row;
    check_machine (machine);
}

static void check_ledger (simulation_t *simulation, simulated_master_t *master)
{
    uint64_t index = simulated_master_applied (master);
    if (index <= world.index)
        return;
    world.index = index;
    tables_txn_t *txn = tables_begin (master->tables, false, NULL);
    arena_t arena = {.limit = 0};
    nexus_error_t error;
    worker_t *rows = NULL;
    size_t count = 0;
    if (ledger_list_workers (txn, &arena, &rows, &count, &error))
        simulation_fail (simulation, "%s", error.text);
    for (size_t i = 0; i < count; i++)
        take_row (find_machine (&rows[i].key), &rows[i]);
    arena_reset (&arena);
    tables_abort (&txn);
}

/*  ---- links ----------------------------------------------------------------------------- */

static bool master_accepts (unsigned master, const machine_t *machine, const record_key_t *key)
{
    keyring_entry_t entry;
    return keyring_find (world.services[master].keyring, DOMAIN, &machine->id, 0, &entry) &&
           is_accepted (&(worker_t){.key = entry.key,
                                    .credential = entry.credential,
                                    .next_credential = entry.next_credential},
                        key);
}

static bool passes (const context_t *ctx, const message_t *message)
{
    bool to_worker = message->role == ROLE_MASTER;
    const machine_t *machine = find_machine (to_worker ? context_node (ctx) : &message->from.node);
    const record_key_t *master = to_worker ? &message->from.node : context_node (ctx);
    for (unsigned i = 0; machine && i < world.simulation->master_count; i++)
        if (record_key_equal (&world.simulation->keys[i], master))
            return master_accepts (i, machine, &machine->link);
    return true;
}

static void crash_perhaps (context_t *ctx)
{
    nexus_error_t error;
    if (!is_unlucky (8))
        return;
    seen.crashes++;
    nexus_error_set (&error, NEXUS_IO, "the power fails");
    context_fail (ctx, &error);
}

/*  Defines NAME_guarded, which gets only the messages that a link would let through. */
#define GUARDED(name, afterwards)                                                      \
    static behaviour_t name##_guarded;                                                 \
    static void name##_receive (void *state, context_t *ctx, const message_t *message) \
    {                                                                                  \
        if (!passes (ctx, message))                                                    \
            return;                                                                    \
        name##_behaviour.receive (state, ctx, message);                                \
        afterwards;                                                                    \
    }
GUARDED (registry, (void)0)
GUARDED (rotator, (void)0)
GUARDED (agent, (void)0)
GUARDED (keys, crash_perhaps (ctx))
#define GUARD(name) (name##_guarded = name##_behaviour, name##_guarded.receive = name##_receive)

static int link_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)state, (void)ctx, (void)args, (void)error;
    return 0;
}

static void link_receive (void *state, context_t *ctx, const message_t *message)
{
    const link_rekey_t *rekey = message_body (message, link_rekey);
    machine_t *machine = find_machine (context_node (ctx));
    keypair_t key;
    (void)state;
    if (!rekey)
        return;
    if (is_unlucky (6)) {
        context_reply_failure (ctx, message, NEXUS_DEADLINE, "the link does not answer");
        return;
    }
    keypair_from_secret (&key, &rekey->secret_key);
    *(strcmp (context_self (ctx)->actor, "lane") == 0 ? &machine->lane : &machine->link) =
        key.public_key;
    check_machine (machine);
    context_reply (ctx, message, &done_record, &(done_t){0});
}

static const behaviour_t model_link = {
    .name = "link", .state_size = 1, .start = link_start, .receive = link_receive};

/*  ---- workers --------------------------------------------------------------------------- */

static void generate (const void *store, keypair_t *ret_key)
{
    record_key_t secret = simulation_new_key (world.simulation);
    (void)store;
    keypair_from_secret (ret_key, &secret);
}

static int save (const void *store, const keypair_t *key, nexus_error_t *error)
{
    machine_t *machine = find_machine (store);
    bool fails = is_unlucky (4);
    if (!(fails && is_unlucky (2)) && !record_key_equal (on_disk (machine), &key->public_key))
        *array_add (&machine->saved) = key->public_key;
    check_machine (machine);
    seen.failed_saves += fails;
    return fails ? nexus_error_set (error, NEXUS_IO, "the disk fails") : 0;
}

static int boot_worker (simulator_t *sim, unsigned node, void *context, nexus_error_t *error)
{
    machine_t *self = context;
    self->link = self->lane = *on_disk (self);
    self->agent = (agent_args_t){.masters = world.simulation->records,
                                 .master_count = world.simulation->options.masters,
                                 .heartbeat_ms = 500,
                                 .addresses = {.address = self->name}};
    self->keys = (keys_args_t){
        .credential = *on_disk (self), .generate = generate, .save = save, .store = &self->id};
    self->children[0] = (child_t){.behaviour = &model_link, .name = "link"};
    self->children[1] = (child_t){.behaviour = &model_link, .name = "lane"};
    self->children[2] = (child_t){.behaviour = &keys_guarded, .name = "keys", .args = &self->keys};
    self->children[3] =
        (child_t){.behaviour = &agent_guarded, .name = "agent", .args = &self->agent};
    self->node = (node_args_t){.children = self->children, .count = 4};
    child_t root = {.behaviour = &node_behaviour, .name = "node", .args = &self->node};
    return simulator_spawn (sim, node, &root, error);
}

/*  ---- operators ------------------------------------------------------------------------- */

typedef struct {
    uint64_t request;      /* 0: none */
    size_t saved[WORKERS]; /* of the workers that it is for; else 0 */
} operator_t;

static void join (context_t *ctx, const machine_t *machine)
{
    static const record_key_t token = {{7}};
    add_worker_t command = {.token = token};
    record_init (&worker_record, &command.worker);
    command.worker.key = machine->id;
    command.worker.name = machine->name;
    command.worker.state = WORKER_LOST;
    command.worker.joined_ms = context_wall_ms (ctx);
    command_propose (ctx, &set_cluster_version_record, &(set_cluster_version_t){CLUSTER_VERSION});
    command_propose (ctx, &add_join_token_record,
                     &(add_join_token_t){{.key = token, .site = "", .uses = 1000}});
    command_propose (ctx, &add_worker_record, &command);
}

static void ask (operator_t *self, context_t *ctx, const machine_t *machine)
{
    ask_rotation_t command = {.worker = machine ? machine->id : (record_key_t){{0}}};
    for (size_t i = 0; i < WORKERS; i++) {
        const machine_t *other = &world.machines[i];
        bool is_asked = (!machine || machine == other) && !record_key_is_zero (&other->row.key);
        self->saved[i] = is_asked ? other->saved.count : 0;
    }
    self->request = command_propose (ctx, &ask_rotation_record, &command);
}

static void operator_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    operator_t *self = state;
    const machine_t *machine = &world.machines[context_random (ctx) % WORKERS];
    (void)id, (void)data;
    if (record_key_is_zero (&machine->row.key))
        join (ctx, machine);
    else if (!self->request && !world.expires && is_unlucky (6))
        ask (self, ctx, is_unlucky (4) ? NULL : machine);
    else if (!record_key_is_zero (&machine->offer.worker) && is_unlucky (3))
        command_propose (ctx, &offer_key_record, &machine->offer);
    context_after (ctx, MS_TO_NS (50 + context_random (ctx) % 700), 0);
}

static void operator_receive (void *state, context_t *ctx, const message_t *message)
{
    operator_t *self = state;
    const proposed_t *proposed = message_body (message, proposed);
    (void)ctx;
    if (!self->request || message->correlation != self->request)
        return;
    self->request = 0;
    for (size_t i = 0; proposed && i < WORKERS; i++) {
        machine_t *machine = &world.machines[i];
        if (self->saved[i] <= machine->asked_saved)
            continue;
        machine->asked_saved = self->saved[i];
        machine->asked_index = proposed->index;
        check_machine (machine);
    }
}

static int operator_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)state, (void)args, (void)error;
    context_after (ctx, MS_TO_NS (100), 0);
    return 0;
}

static const behaviour_t operator_behaviour = {.name = "operator",
                                               .state_size = sizeof (operator_t),
                                               .start = operator_start,
                                               .receive = operator_receive,
                                               .timer = operator_timer};

/*  ---- the scenario ---------------------------------------------------------------------- */

static child_t make_services (simulation_t *simulation, simulated_master_t *master)
{
    services_t *self = &world.services[master->number];
    if (self->keyring)
        keyring_release (&self->keyring);
    self->keyring = keyring_new ();
    self->registry =
        (registry_args_t){.tables = master->tables,
                          .keyring = self->keyring,
                          .domain = DOMAIN,
                          .roots = world.roots,
                          .self = {.key = simulation->keys[master->number], .name = master->name},
                          .masters = simulation->records,
                          .master_count = simulation->options.masters,
                          .lost = {3000, 60000}};
    self->rotator =
        (rotator_args_t){.tables = master->tables, .lifetime_ms = world.expires ? LIFETIME_MS : 0};
    self->children[0] =
        (child_t){.behaviour = &registry_guarded, .name = "registry", .args = &self->registry};
    self->children[1] =
        (child_t){.behaviour = &rotator_guarded, .name = "rotator", .args = &self->rotator};
    self->children[2] = (child_t){.behaviour = &operator_behaviour, .name = "operator"};
    self->node = (node_args_t){.children = self->children, .count = 3};
    return (child_t){.behaviour = &node_behaviour, .name = "services", .args = &self->node};
}

static void begin (simulation_t *simulation)
{
    memset (&world, 0, sizeof (world));
    world.simulation = simulation;
    world.roots = roots_new (&(cluster_root_t){.public_key = {{1}}});
    world.expires = simulation->options.seed % 5 == 0;
    GUARD (registry), GUARD (rotator), GUARD (agent), GUARD (keys);
    for (unsigned i = 0; i < WORKERS; i++) {
        machine_t *machine = &world.machines[i];
        (void)snprintf (machine->name, sizeof (machine->name), "w%u", i + 1);
        *array_add (&machine->saved) = machine->id = simulation_new_key (simulation);
        simulator_add_node (simulation->sim, &(simulator_node_t){.name = machine->name,
                                                                 .key = machine->id,
                                                                 .role = ROLE_WORKER,
                                                                 .boot = boot_worker,
                                                                 .context = machine});
    }
}

/*  Returns what a worker still lacks, or NULL. */
static const char *find_lack (const simulation_t *simulation, const machine_t *machine)
{
    const worker_t *row = &machine->row;
    if (record_key_is_zero (&row->key) || worker_is_silent (row))
        return "is not active";
    if (rotation_is_pending (row) || !record_key_is_zero (&row->next_credential) ||
        (world.expires && !row->rotations))
        return "has not finished its rotation";
    for (unsigned m = 0; m < simulation->master_count; m++)
        for (size_t i = 0; simulation->masters[m].counts && i < machine->saved.count; i++)
            if (master_accepts (m, machine, &machine->saved.items[i]) !=
                (i + 1 == machine->saved.count))
                return "has another key than the one that a master accepts";
    return NULL;
}

static bool is_done (simulation_t *simulation, char *why, size_t size)
{
    for (size_t i = 0; i < WORKERS; i++) {
        const char *lack = find_lack (simulation, &world.machines[i]);
        if (lack) {
            (void)snprintf (why, size, "%s %s", world.machines[i].name, lack);
            return false;
        }
    }
    for (unsigned i = 0; i < simulation->master_count; i++)
        world.services[i].rotator.lifetime_ms = 0; /* so that the Raft log comes to rest */
    return true;
}

static void report (simulation_t *simulation, simulation_report_t *out)
{
    (void)simulation;
    for (size_t i = 0; i < WORKERS; i++)
        out->done += world.machines[i].row.rotations;
}

static void end (simulation_t *simulation)
{
    roots_destroy (&world.roots);
    for (unsigned i = 0; i < simulation->master_count; i++)
        if (world.services[i].keyring)
            keyring_release (&world.services[i].keyring);
    for (size_t i = 0; i < WORKERS; i++) {
        array_free (&world.machines[i].saved);
        array_free (&world.machines[i].retired);
    }
}

static const scenario_t scenario = {.without = "changes,copies",
                                    .begin = begin,
                                    .service = make_services,
                                    .check_ledger = check_ledger,
                                    .is_done = is_done,
                                    .report = report,
                                    .end = end};

/*  ---- tests ----------------------------------------------------------------------------- */

static uint64_t read_number (const char *variable, uint64_t otherwise)
{
    const char *text = getenv (variable);
    return text ? strtoull (text, NULL, 10) : otherwise;
}

static void no_fault_locks_a_worker_out (void **state)
{
    static const char *const profiles[] = {"swarm", "lan", "wan", "swarm"};
    uint64_t first = read_number ("SEED", 1),
             count = read_number ("SEEDS", getenv ("SEED") ? 1 : 40);
    const char *trace = getenv ("TRACE");
    (void)state;
    for (uint64_t seed = first; seed < first + count; seed++) {
        simulation_options_t options = {.seed = seed,
                                        .scenario = &scenario,
                                        .profile = profiles[seed % 4],
                                        .workers = WORKERS,
                                        .wrong_clocks = seed % 5 != 0,
                                        .faults_ms = 40000,
                                        .trace = trace ? fopen (trace, "we") : NULL};
        simulation_report_t result;
        nexus_error_t error;
        int rc = simulation_run (&options, &result, &error);
        if (options.trace)
            (void)fclose (options.trace);
        if (rc)
            fail_msg ("seed %" PRIu64 ", profile %s: %s", seed, options.profile, error.text);
    }
    print_message ("%" PRIu64 " rotations, %" PRIu64 " displaced offers, %" PRIu64
                   " crashes after a step, %" PRIu64 " failed writes\n",
                   seen.rotations, seen.displaced, seen.crashes, seen.failed_saves);
    assert_true (count < 40 || (seen.rotations > count && seen.displaced && seen.failed_saves));
}

static int run_all (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (no_fault_locks_a_worker_out)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    return run_all () || find_planted (PLANTED_ROTATION, run_all);
}
