/*  root_test - replaces the root key under crashes, partitions, failing disks and changing masters

    Masters run their consensus and "roots". On each one, an operator rotates and retires roots, sets a
    secret, and asks other masters for the newest root, also after its master was removed. Besides the
    simulator's faults, masters crash right after they have saved, and disks refuse to save for a while.

    These must always hold:
    - the chain only grows, in the ledger and on each disk, and no disk loses a secret key;
    - a majority of the voters has the current root on disk;
    - no master gets a root that was created after its removal;
    - each secret has the value that was set last;
    - the ledger shows a worker's membership only if the worker has stored it.
    After the faults, each master has all roots, and the current one has encrypted all secrets and signed
    all memberships.

    SEED=n runs only that seed, and SEEDS=n runs that many. TRACE=file writes the history.
*/
#include "actors/protocol/messages/cluster_version.h"
#include "actors/roots/keeper.h"
#include "cli/simulate/simulation_private.h"
#include "tests/simulation/find_planted.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { WORKERS = 2, DEFAULT_SEEDS = 40, ROTATIONS_MAX = 12 };

/*  A root that some master has created. Bit m of a set is master m. */
typedef struct {
    cluster_root_t root;
    uint64_t stored;    /* have it on disk */
    uint64_t received;  /* have it on disk, or were sent it */
    uint64_t permitted; /* were members while it was in the chain; 0: it is not in the chain */
} known_root_t;

typedef struct {
    unsigned number;
    arena_t arena; /* of saved */
    saved_roots_t saved;
    int64_t broken_until_ns; /* its disk refuses to save */
    bool has_saved;          /* in this turn */
    set_roots_t late;        /* a rotation that its operator proposes only after a removal */
    root_keeper_args_t keeper;
    child_t children[2];
    node_args_t node;
} machine_t;

typedef struct {
    char name[8];
    record_key_t id;
    record_bytes_t certificate;
    bool joined;
} fake_member_t;

static struct {
    simulation_t *simulation;
    arena_t arena;
    ARRAY (known_root_t) roots; /* the first one is in the configuration of all masters */
    machine_t machines[ALL_MASTERS_MAX];
    fake_member_t workers[WORKERS];
    behaviour_t keeper;
    bool removes; /* operators remove masters at the worst moments */

    /*  Of the newest ledger: */
    uint64_t index, members;
    root_chain_t chain;
    const char *lack; /* what the current root has not renewed yet */
} world;

/*  Over all seeds. */
static struct {
    uint64_t rotations, retirements, crashes, failed_saves, changes;
} seen;

static bool is_unlucky (unsigned one_in)
{
    return !world.simulation->calm && random_below (&world.simulation->random, one_in) == 0;
}

static known_root_t *find_root (const record_key_t *key)
{
    for (size_t i = 0; i < world.roots.count; i++)
        if (record_key_equal (&world.roots.items[i].root.public_key, key))
            return &world.roots.items[i];
    abort (); /* all roots come from generate */
}

static known_root_t *find_seed (const record_key_t *seed)
{
    for (size_t i = 0; i < world.roots.count; i++) {
        const record_key_t known = cluster_root_seed (&world.roots.items[i].root);
        if (record_key_equal (&known, seed))
            return &world.roots.items[i];
    }
    abort ();
}

static uint64_t bit_of (const record_key_t *master)
{
    for (unsigned i = 0; i < world.simulation->master_count; i++)
        if (record_key_equal (&world.simulation->keys[i], master))
            return UINT64_C (1) << i;
    return 0;
}

/*  ---- what must hold -------------------------------------------------------------------- */

static void check_receivers (const known_root_t *root)
{
    if (root->permitted && root->received & ~root->permitted)
        simulation_fail (world.simulation, "a master has a root from after its removal");
}

static void check_majority (const cluster_conf_t *conf, const known_root_t *current)
{
    int incoming = 0, outgoing = 0;
    bool joint = false;
    for (size_t i = 0; i < conf->members.count; i++) {
        const conf_member_t *member = &conf->members.items[i];
        int vote = current->stored & bit_of (&member->key) ? 1 : -1;
        incoming += member->voter ? vote : 0;
        outgoing += member->outgoing ? vote : 0;
        joint |= member->outgoing;
    }
    if (incoming <= 0 || (joint && outgoing <= 0))
        simulation_fail (world.simulation, "no majority has the current root on disk");
}

/*  The value of a secret is the time at which it was set. */
static void check_secrets (tables_txn_t *txn, arena_t *arena, const record_key_t *current)
{
    void *rows = NULL;
    size_t count = 0;
    assert_int_equal (ledger_list (txn, LEDGER_SECRETS, NULL, NULL, 0, arena, &rows, &count, NULL),
                      0);
    for (size_t i = 0; i < count; i++) {
        const secret_t *secret = (const secret_t *)rows + i;
        const char *value = secret_open (secret, &find_root (&secret->root)->root, arena, NULL);
        if (!value || strtoll (value, NULL, 10) != secret->updated_ms)
            simulation_fail (world.simulation, "secret %s has lost its value", secret->name);
        if (!record_key_equal (&secret->root, current))
            world.lack = "a secret has a former root";
    }
}

static void check_workers (tables_txn_t *txn, arena_t *arena, const record_key_t *current)
{
    for (size_t i = 0; i < WORKERS; i++) {
        fake_member_t *worker = &world.workers[i];
        worker_t row;
        worker->joined =
            ledger_get (txn, LEDGER_WORKERS, ledger_key_node (&worker->id), arena, &row, NULL) > 0;
        if (!worker->joined || !root_has_signed_membership (current, &row.certificate))
            world.lack = "a worker has no membership of the current root";
        else if (!root_has_signed_membership (current, &worker->certificate))
            simulation_fail (world.simulation, "%s lacks the membership in the ledger",
                             worker->name);
    }
}

static void take_newest (tables_txn_t *txn, arena_t *arena, const root_chain_t *chain,
                         const cluster_conf_t *conf)
{
    const record_key_t *current =
        chain->links.count ? root_chain_current (chain) : &world.roots.items[0].root.public_key;
    if (!root_chain_continues (chain, &world.chain))
        simulation_fail (world.simulation, "the ledger has lost a rotation or a retirement");
    else if (!root_chain_continues (&world.chain, chain)) {
        seen.rotations += chain->links.count > world.chain.links.count;
        seen.retirements += root_chain_retired (chain) > root_chain_retired (&world.chain);
        assert_int_equal (record_clone (&root_chain_record, chain, &world.arena, &world.chain), 0);
    }
    world.lack = NULL;
    if (conf->members.count)
        check_majority (conf, find_root (current));
    check_secrets (txn, arena, current);
    check_workers (txn, arena, current);
}

static void check_ledger (simulation_t *simulation, simulated_master_t *master)
{
    tables_txn_t *txn = tables_begin (master->tables, false, NULL);
    const uint64_t index = ledger_number (txn, LEDGER_APPLIED);
    arena_t arena = {.limit = 0};
    root_state_t state;
    cluster_conf_t conf;
    uint64_t members = 0;
    (void)simulation;
    assert_int_equal (root_state_read (txn, &arena, &state, NULL), 0);
    assert_int_equal (ledger_get_conf (txn, &arena, &conf, NULL), 0);
    for (size_t i = 0; i < conf.members.count; i++)
        members |= bit_of (&conf.members.items[i].key);
    for (size_t i = 1; i < state.chain.links.count; i++) {
        known_root_t *root = find_root (&state.chain.links.items[i].key);
        /*  A ledger may apply a rotation and a removal in one step. */
        root->permitted |= members | (root->permitted ? 0 : world.members);
        check_receivers (root);
    }
    if (index > world.index) {
        seen.changes += world.chain.links.count && members != world.members;
        world.index = index;
        world.members = members;
        take_newest (txn, &arena, &state.chain, &conf);
    }
    arena_reset (&arena);
    tables_abort (&txn);
}

/*  ---- the disk of a master ---------------------------------------------------------------- */

static int load (void *context, arena_t *arena, saved_roots_t *ret_saved, nexus_error_t *error)
{
    (void)error;
    return record_clone (&saved_roots_record, &((machine_t *)context)->saved, arena, ret_saved);
}

static void write_disk (machine_t *self, const saved_roots_t *saved)
{
    const uint64_t bit = UINT64_C (1) << self->number;
    size_t kept = 0;
    if (!root_chain_continues (&saved->chain, &self->saved.chain))
        simulation_fail (world.simulation, "a disk has lost a rotation or a retirement");
    for (size_t i = 0; i < world.roots.count; i++) {
        kept += i > 0 && world.roots.items[i].stored & bit;
        world.roots.items[i].stored &= i > 0 ? ~bit : UINT64_MAX;
    }
    for (size_t i = 0; i < saved->seeds.count; i++) {
        known_root_t *root = find_seed (&saved->seeds.items[i].seed);
        root->stored |= bit;
        root->received |= bit;
        check_receivers (root);
    }
    if (saved->seeds.count <= kept)
        simulation_fail (world.simulation, "a disk has lost a root");
    arena_reset (&self->arena);
    assert_int_equal (record_clone (&saved_roots_record, saved, &self->arena, &self->saved), 0);
    self->has_saved = true;
}

static int save (void *context, const saved_roots_t *saved, nexus_error_t *error)
{
    machine_t *self = context;
    const int64_t now_ns = simulator_now (world.simulation->sim);
    if (is_unlucky (12))
        self->broken_until_ns =
            now_ns + MS_TO_NS (random_below (&world.simulation->random, 8000) + 1);
    if (now_ns < self->broken_until_ns) {
        seen.failed_saves++;
        return nexus_error_set (error, NEXUS_IO, "the disk fails");
    }
    write_disk (self, saved);
    return 0;
}

static void generate (void *context, record_key_t *ret_seed)
{
    known_root_t *known = array_add (&world.roots);
    (void)context;
    *ret_seed = simulation_new_key (world.simulation);
    *known = (known_root_t){.stored = 0};
    cluster_root_from_seed (&known->root, ret_seed);
}

static void keeper_end_turn (void *state, context_t *ctx)
{
    machine_t *machine = &world.machines[__builtin_ctzll (bit_of (context_node (ctx)))];
    root_keeper_behaviour.end_turn (state, ctx);
    if (machine->has_saved && is_unlucky (20)) {
        nexus_error_t error;
        nexus_error_set (&error, NEXUS_IO, "the power fails");
        context_fail (ctx, &error);
        seen.crashes++;
    }
    machine->has_saved = false;
}

/*  ---- workers --------------------------------------------------------------------------- */

static int keep_args (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    *(const void **)state = args;
    context_after (ctx, MS_TO_NS (100), 0);
    return 0;
}

static void member_receive (void *state, context_t *ctx, const message_t *message)
{
    fake_member_t *self = *(fake_member_t **)state;
    const membership_renewal_t *renewal = message_body (message, membership_renewal);
    nexus_error_t error;
    if (!renewal)
        return;
    if (root_check_renewal (renewal, &self->certificate, &error) || is_unlucky (4)) {
        context_reply_failure (ctx, message, NEXUS_DENIED, "the membership is not stored");
        return;
    }
    const record_bytes_t *bytes = &renewal->certificate;
    self->certificate =
        (record_bytes_t){arena_copy (&world.arena, bytes->data, bytes->size), bytes->size};
    context_reply (ctx, message, &done_record, &(done_t){0});
}

static void ignore_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    (void)state, (void)ctx, (void)id, (void)data;
}

static int boot_worker (simulator_t *sim, unsigned node, void *context, nexus_error_t *error)
{
    static const behaviour_t behaviour = {.name = "membership",
                                          .state_size = sizeof (fake_member_t *),
                                          .start = keep_args,
                                          .receive = member_receive,
                                          .timer = ignore_timer};
    child_t child = {.behaviour = &behaviour, .name = "membership", .args = context};
    return simulator_spawn (sim, node, &child, error);
}

/*  ---- operators ------------------------------------------------------------------------- */

static void join (context_t *ctx, const fake_member_t *worker, const machine_t *machine)
{
    static const record_key_t token = {{7}};
    add_worker_t command = {.token = token};
    record_init (&worker_record, &command.worker);
    command.worker.key = worker->id;
    command.worker.name = worker->name;
    command.worker.state = WORKER_ACTIVE;
    command.worker.certificate = worker->certificate;
    command_propose (ctx, &set_cluster_version_record, &(set_cluster_version_t){CLUSTER_VERSION});
    command_propose (
        ctx, &add_join_token_record,
        &(add_join_token_t){{.key = token,
                             .site = "",
                             .uses = 1000,
                             .root = roots_current (machine->keeper.roots)->public_key}});
    command_propose (ctx, &add_worker_record, &command);
}

static void set_secret (context_t *ctx, const machine_t *machine)
{
    arena_t arena = {.limit = 0};
    secret_t secret = {.owner = "alice",
                       .name = context_random (ctx) % 4 ? "OFTEN" : "SELDOM",
                       .updated_ms = simulator_now (world.simulation->sim)};
    const char *value = arena_printf (&arena, "%" PRId64, secret.updated_ms);
    assert_int_equal (secret_seal (&secret, roots_current (machine->keeper.roots), value, &arena),
                      0);
    command_propose (ctx, &set_secret_record, &(set_secret_t){secret});
    arena_reset (&arena);
}

/*  As with --force, and with the chain of its own master, which may lag. */
static void retire (context_t *ctx, const machine_t *machine)
{
    arena_t arena = {.limit = 0};
    if (machine->saved.chain.links.count)
        command_propose (ctx, &set_roots_record,
                         &(set_roots_t){.state.chain = root_chain_retiring (
                                            &machine->saved.chain, context_wall_ms (ctx), &arena)});
    arena_reset (&arena);
}

static void ask_for_root (context_t *ctx)
{
    const simulation_t *simulation = world.simulation;
    address_t to = address_remote (
        &simulation->keys[context_random (ctx) % simulation->master_count], "roots", 0);
    const root_fetch_t fetch = {world.roots.items[world.roots.count - 1].root.public_key};
    if (!record_key_equal (&to.node, context_node (ctx)))
        context_request (ctx, &to, &root_fetch_record, &fetch, 5000);
}

static void remove_a_master (context_t *ctx)
{
    const simulation_t *simulation = world.simulation;
    const address_t election = address_local ("election", 0);
    master_op_t op = {.op = MASTER_OP_REMOVE,
                      .master =
                          simulation->records[context_random (ctx) % simulation->master_count]};
    if (world.removes)
        context_request (ctx, &election, &master_change_record,
                         &(master_change_t){.changes = {&op, 1}}, 5000);
}

static bool some_member_lacks_root (void)
{
    const record_key_t *current = root_chain_current (&world.chain);
    return current && world.members & ~find_root (current)->stored;
}

static void operator_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    machine_t *machine = *(machine_t **)state;
    const fake_member_t *worker = &world.workers[context_random (ctx) % WORKERS];
    const address_t keeper = address_local ("roots", 0);
    (void)id, (void)data;
    if (machine->late.rotation)
        command_propose (ctx, &set_roots_record, &machine->late);
    machine->late.rotation = false;
    if (!worker->joined)
        join (ctx, worker, machine);
    else if (some_member_lacks_root () && is_unlucky (3))
        remove_a_master (ctx);
    else if (is_unlucky (12) && world.chain.links.count <= ROTATIONS_MAX)
        context_request (ctx, &keeper, &root_prepare_record, &(root_prepare_t){0}, 10000);
    else if (is_unlucky (20))
        retire (ctx, machine);
    else if (is_unlucky (2))
        set_secret (ctx, machine);
    else if (is_unlucky (2))
        ask_for_root (ctx);
    context_after (ctx, MS_TO_NS (50 + context_random (ctx) % 700), 0);
}

static void operator_receive (void *state, context_t *ctx, const message_t *message)
{
    const root_seed_t *answer = message_body (message, root_seed);
    machine_t *machine = *(machine_t **)state;
    if (message_body (message, set_roots) && world.removes && is_unlucky (3)) {
        remove_a_master (ctx);
        assert_int_equal (
            record_clone (&set_roots_record, message->body, &world.arena, &machine->late), 0);
    } else if (message_body (message, set_roots))
        command_propose (ctx, &set_roots_record, message->body);
    if (answer) {
        known_root_t *root = find_seed (&answer->seed);
        root->received |= bit_of (context_node (ctx));
        check_receivers (root);
    }
}

static const behaviour_t operator_behaviour = {.name = "operator",
                                               .state_size = sizeof (machine_t *),
                                               .start = keep_args,
                                               .receive = operator_receive,
                                               .timer = operator_timer};

/*  ---- the scenario ---------------------------------------------------------------------- */

static child_t make_services (simulation_t *simulation, simulated_master_t *master)
{
    machine_t *self = &world.machines[master->number];
    (void)simulation;
    self->number = master->number;
    roots_destroy (&self->keeper.roots);
    self->keeper = (root_keeper_args_t){
        master->tables, roots_new (&world.roots.items[0].root), {self, load, save, generate}};
    self->children[0] =
        (child_t){.behaviour = &world.keeper, .name = "roots", .args = &self->keeper};
    self->children[1] =
        (child_t){.behaviour = &operator_behaviour, .name = "operator", .args = self};
    self->node = (node_args_t){.children = self->children, .count = 2};
    return (child_t){.behaviour = &node_behaviour, .name = "services", .args = &self->node};
}

static void begin (simulation_t *simulation)
{
    record_key_t seed;
    memset (&world, 0, sizeof (world));
    world.simulation = simulation;
    world.keeper = root_keeper_behaviour;
    world.keeper.end_turn = keeper_end_turn;
    world.removes = simulation->options.seed % 2;
    if (world.removes) { /* the remaining masters may all be needed for a majority */
        simulator_set (simulation->sim, SIMULATOR_DOWN, 0);
        simulator_set (simulation->sim, SIMULATOR_ROT_INTERVAL_MS, 0);
    }
    world.lack = "no ledger has started";
    generate (NULL, &seed);
    world.roots.items[0].stored = UINT64_MAX;
    for (unsigned i = 0; i < WORKERS; i++) {
        fake_member_t *worker = &world.workers[i];
        (void)snprintf (worker->name, sizeof (worker->name), "w%u", i + 1);
        worker->id = simulation_new_key (simulation);
        worker->certificate = root_sign_membership (&world.roots.items[0].root, &worker->id,
                                                    worker->name, "", &world.arena);
        simulator_add_node (simulation->sim, &(simulator_node_t){.name = worker->name,
                                                                 .key = worker->id,
                                                                 .role = ROLE_WORKER,
                                                                 .boot = boot_worker,
                                                                 .context = worker});
    }
}

static const char *find_lack (const machine_t *machine)
{
    const roots_t *roots = machine->keeper.roots;
    const cluster_root_t *trusted[ROOTS_TRUSTED_MAX];
    const size_t count = world.chain.links.count;
    for (size_t i = 0; i < count; i++)
        if (!(find_root (&world.chain.links.items[i].key)->stored >> machine->number & 1))
            return "a master lacks a root";
    if (count &&
        (roots_trusted (roots, trusted) != count - root_chain_retired (&world.chain) ||
         !record_key_equal (&roots_current (roots)->public_key, root_chain_current (&world.chain))))
        return "a master trusts other roots than the ledger";
    return root_chain_continues (&machine->saved.chain, &world.chain)
               ? NULL
               : "a master has not saved the chain";
}

static bool is_done (simulation_t *simulation, char *why, size_t size)
{
    const char *lack = world.lack;
    for (unsigned i = 0; !lack && i < simulation->master_count; i++)
        if (simulation->masters[i].counts)
            lack = find_lack (&world.machines[i]);
    if (lack)
        (void)snprintf (why, size, "%s", lack);
    return !lack;
}

static void report (simulation_t *simulation, simulation_report_t *out)
{
    (void)simulation;
    out->done = world.chain.links.count;
}

static void end (simulation_t *simulation)
{
    for (unsigned i = 0; i < simulation->master_count; i++) {
        roots_destroy (&world.machines[i].keeper.roots);
        arena_reset (&world.machines[i].arena);
    }
    array_free (&world.roots);
    arena_reset (&world.arena);
}

static const scenario_t scenario = {.without = "copies,wipes",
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

static void no_fault_loses_or_leaks_a_root (void **state)
{
    static const char *const profiles[] = {"swarm", "lan", "swarm", "wan", "swarm"};
    const uint64_t first = read_number ("SEED", 1),
                   count = read_number ("SEEDS", getenv ("SEED") ? 1 : DEFAULT_SEEDS);
    const char *trace = getenv ("TRACE");
    (void)state;
    for (uint64_t seed = first; seed < first + count; seed++) {
        simulation_options_t options = {.seed = seed,
                                        .scenario = &scenario,
                                        .profile = profiles[seed % 5],
                                        .workers = WORKERS,
                                        .wrong_clocks = true,
                                        .faults_ms = 30000,
                                        .trace = trace ? fopen (trace, "we") : NULL};
        simulation_report_t result;
        nexus_error_t error;
        int rc = simulation_run (&options, &result, &error);
        if (options.trace)
            (void)fclose (options.trace);
        if (rc)
            fail_msg ("seed %" PRIu64 ", profile %s: %s", seed, options.profile, error.text);
    }
    print_message ("%" PRIu64 " rotations, %" PRIu64 " retirements, %" PRIu64
                   " changes of masters, "
                   "%" PRIu64 " crashes after a save, %" PRIu64 " failed saves\n",
                   seen.rotations, seen.retirements, seen.changes, seen.crashes, seen.failed_saves);
    assert_true (count < DEFAULT_SEEDS || (seen.rotations > count && seen.retirements &&
                                           seen.changes && seen.crashes && seen.failed_saves));
}

static int run_all (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (no_fault_loses_or_leaks_a_root)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    return run_all () || find_planted (PLANTED_ROOT, run_all);
}
