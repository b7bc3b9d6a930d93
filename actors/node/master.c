/*  master - opens the files of a master and runs its actors */
#include "actors/node/master.h"

#include "actors/anomalies/anomalies.h"
#include "actors/broker/broker.h"
#include "actors/chunks/chunks.h"
#include "actors/drills/drills.h"
#include "actors/drills/participant.h"
#include "actors/election/election.h"
#include "actors/election/log_reader.h"
#include "actors/executor/logs/logs.h"
#include "actors/gateway/api/gateway.h"
#include "actors/gateway/grpc/server.h"
#include "actors/gateway/http/server.h"
#include "actors/gateway/plugins/plugins.h"
#include "actors/ledger/ledger.h"
#include "actors/node/masters_file.h"
#include "actors/node/own_archive.h"
#include "actors/node/program_dir.h"
#include "actors/protocol/catalog.h"
#include "actors/protocol/known_masters.h"
#include "actors/protocol/messages/consensus.h"
#include "actors/registry/prober.h"
#include "actors/registry/registry.h"
#include "actors/roots/keeper.h"
#include "actors/roots/root_file.h"
#include "actors/rotation/rotator.h"
#include "actors/scheduler/scheduler.h"
#include "actors/snapshots/snapshot_files.h"
#include "actors/survey/survey.h"
#include "actors/usage/collector.h"
#include "runtime/claim.h"
#include "runtime/memory.h"
#include "runtime/supervisor.h"
#include "storage/raft_log_actor.h"
#include "transport/connect/connector.h"
#include "transport/connect/url.h"
#include "transport/door/door.h"
#include "transport/door/tunnel_host.h"
#include "transport/listener.h"
#include "transport/paths/probe.h"
#include "transport/resolve.h"
#include "transport/roots.h"
#include "transport/secret_file.h"
#include "transport/zap.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define LOG_MAP_SIZE    ((size_t)16 << 30)
#define LEDGER_MAP_SIZE ((size_t)16 << 30)
#define DOMAIN          "control"
#define DOOR_BIND       "tcp://127.0.0.1:*" /* where the link takes the peers of the door */

enum {
    MASTERS_MAX = 96, /* as in the ledger */
    ELECTION_MS = 300,
    TRANSFER_MS = 5000
};

struct master_node {
    const master_config_t *config;
    arena_t arena;
    int lock;
    keypair_t key;
    roots_t *roots;
    raft_log_t *raft_log;
    tables_t *tables;
    snapshot_files_t *snapshot_files;
    last_processes_t *processes;
    keyring_t *keyring;
    runtime_t *runtime;
    zactor_t *host;

    masters_file_t initial_members;
    record_key_t initial_keys[MASTERS_MAX];
    master_t *masters; /* from the ledger; from the configuration file while the ledger has none */
    size_t master_count;
    node_masters_t peers;
    zap_config_t zap;
    const char *endpoints[2];
    link_config_t link;
    door_args_t door;
    int open_fd; /* listens at api.open_port; -1: none */
    uint16_t api_port;
    tunnel_host_args_t tunnels;
    ledger_args_t ledger;
    election_args_t election;
    snapshots_args_t snapshots;
    root_files_t root_files;
    root_keeper_args_t keeper;
    registry_args_t registry;
    scheduler_args_t scheduler;
    prober_args_t prober;
    rotator_args_t rotator;
    survey_args_t survey;
    usage_collector_args_t usage;
    anomalies_args_t anomalies;
    broker_args_t broker;
    drills_args_t drills;
    drill_participant_args_t drill;
    gateway_args_t gateway;
    plugins_args_t plugins;
    api_server_args_t api;
    chunks_args_t chunks, checkpoints;
    logs_args_t logs;
    const char *api_names[2]; /* host name for the API's certificate; NULL-terminated */
    child_t services[26];
    supervisor_spec_t supervisor;
    child_t children[7];
    node_args_t node;
};

static char *path_in (master_node_t *self, const char *name)
{
    return arena_printf (&self->arena, "%s/%s", self->config->dir, name);
}

/*  Finds this master in its own configuration. The name and the key must match. */
static int find_self (const master_node_t *self, size_t *ret_index, nexus_error_t *error)
{
    const master_config_t *config = self->config;
    char hex[65];
    key_to_hex (&self->key.public_key, hex);
    for (size_t i = 0; i < config->masters.count; i++) {
        if (strcmp (config->masters.items[i].name, config->name))
            continue;
        if (!record_key_equal (&config->masters.items[i].key, &self->key.public_key))
            return nexus_error_set (
                error, NEXUS_INVALID,
                "masters[%zu].key: differs from the public key in %s/node.key, which is %s", i,
                config->dir, hex);
        *ret_index = i;
        return 0;
    }
    return nexus_error_set (error, NEXUS_INVALID,
                            "masters: \"%s\" is missing: add it with the key %s", config->name,
                            hex);
}

/*  Checks the addresses of a master, and that no other master has the same name, endpoint or
    key. */
static int check_peer (const master_config_t *config, size_t i, nexus_error_t *error)
{
    const peer_config_t *peer = &config->masters.items[i];
    if (known_masters_check_addresses (peer->endpoint, peer->api, error)) {
        nexus_error_prefix (error, "masters[%zu].", i);
        return -1;
    }
    for (size_t k = 0; k < i; k++) {
        const peer_config_t *other = &config->masters.items[k];
        const char *same = strcmp (other->name, peer->name) == 0           ? "name"
                           : strcmp (other->endpoint, peer->endpoint) == 0 ? "endpoint"
                           : record_key_equal (&other->key, &peer->key)    ? "key"
                                                                           : NULL;
        if (same)
            return nexus_error_set (error, NEXUS_INVALID,
                                    "masters[%zu].%s: masters[%zu] has the same %s", i, same, k,
                                    same);
    }
    return 0;
}

static int check_addresses (const master_config_t *config, nexus_error_t *error)
{
    if (!resolve_is_listenable (config->bind))
        return nexus_error_set (
            error, NEXUS_INVALID,
            "bind: expected tcp://ADDRESS:PORT with a numeric address of this machine, or "
            "* for all of them; found \"%.200s\"",
            config->bind);
    for (size_t i = 0; i < config->masters.count; i++)
        if (check_peer (config, i, error))
            return -1;
    return 0;
}

/*  Explains why the ledger cannot be opened. Damage that this master can repair was repaired
    before. */
static int fail_ledger (nexus_error_t *error)
{
    nexus_error_t what = *error;
    if (what.code == NEXUS_CORRUPT)
        nexus_error_set (
            error, NEXUS_CORRUPT,
            "%.180s. This master has no other copy of the ledger: " CONSENSUS_REPLACE_MASTER
            "; or, if there is no other master, restore a backup",
            what.text);
    return -1;
}

static int open_files (master_node_t *self, log_t *log, nexus_error_t *error)
{
    const master_config_t *config = self->config;
    cluster_root_t root;
    self->lock = node_lock_dir (config->dir, error);
    if (self->lock < 0 ||
        keypair_load_or_generate (&self->key, path_in (self, "node.key"), error) ||
        cluster_root_load (&root, config->root, error))
        return -1;
    self->roots = roots_new (&root);
    cluster_root_wipe (&root);
    self->raft_log = raft_log_open (path_in (self, "log"), LOG_MAP_SIZE, error);
    if (!self->raft_log ||
        raft_log_set_durability (self->raft_log, (raft_log_durability_t)config->durability, error))
        return -1;
    raft_log_state_t state;
    raft_log_state (self->raft_log, &state);
    self->processes = last_processes_open (path_in (self, "processes"), &self->key.public_key,
                                           state.incarnation, error);
    if (!self->processes)
        return -1;
    tables_origin_t origin;
    self->tables = tables_open_cache (path_in (self, "ledger"), LEDGER_MAP_SIZE, ledger_table_names,
                                      LEDGER_TABLES, &origin, error);
    if (!self->tables)
        return fail_ledger (error);
    if (origin == TABLES_MENDED)
        log_warning (log, "the ledger was damaged and is rebuilt from its last snapshot and the "
                          "Raft log. Check the disk");
    else if (origin == TABLES_FROM_COPY)
        log_info (log,
                  "the machine has restarted: the ledger is rebuilt from its last snapshot and the "
                  "Raft log");
    else if (origin == TABLES_EMPTY)
        log_info (log, "the ledger is empty and is rebuilt from the Raft log");
    self->snapshot_files =
        snapshot_files_new (path_in (self, "ledger"), self->tables, self->raft_log, error);
    return self->snapshot_files ? snapshot_files_recover (self->snapshot_files, log, error) : -1;
}

/*  Sets *ret_fresh to true if this master has never been part of a cluster. */
static int check_fresh (master_node_t *self, bool *ret_fresh, nexus_error_t *error)
{
    raft_log_state_t state;
    raft_log_state (self->raft_log, &state);
    tables_txn_t *txn = tables_begin (self->tables, false, error);
    if (!txn)
        return -1;
    *ret_fresh = state.first == 1 && state.last == 0 && state.hard.term == 0 &&
                 ledger_number (txn, LEDGER_APPLIED) == 0;
    tables_abort (&txn);
    return 0;
}

/*  A key belongs to one Raft log. If the key was used before and the log is missing, this master
    may be a member of a cluster that has grown since then. The configuration file cannot show
    that if it names only this master. */
static int check_key_is_new (const master_node_t *self, const char *key, nexus_error_t *error)
{
    bool used;
    if (secret_file_is_marked (key, &used, error))
        return -1;
    if (!used || self->config->join || self->master_count > 1)
        return 0;
    return nexus_error_set (
        error, NEXUS_INVALID,
        "%.200s was used with a Raft log that is no longer in its directory. If the cluster has "
        "other masters, remove this one and add it again (`join: true`, nexus master add). If "
        "not, restore a backup (nexus restore). To start a new cluster, make a new key",
        key);
}

static int mark_key (const char *key, nexus_error_t *error)
{
    bool used;
    if (secret_file_is_marked (key, &used, error))
        return -1;
    return used ? 0 : secret_file_mark (key, error);
}

/*  Finds the initial masters of the cluster, or that this master joins an existing cluster. At
    the first start the configuration file says so, and later DIR/founders does. */
static int know_initial_members (master_node_t *self, log_t *log, nexus_error_t *error)
{
    const char *path = path_in (self, "founders");
    bool fresh;
    if (check_fresh (self, &fresh, error))
        return -1;
    int rc = masters_file_load (path, &self->arena, &self->initial_members, error);
    if (rc && error->code != NEXUS_NOT_FOUND)
        return -1;
    const char *key = path_in (self, "node.key");
    if (fresh && check_key_is_new (self, key, error))
        return -1;
    if (rc || fresh) {
        bool join = fresh && self->config->join;
        self->initial_members = (masters_file_t){.joined = join};
        if (!join) {
            self->initial_members.masters.items = self->masters;
            self->initial_members.masters.count = self->master_count;
        }
        if (masters_file_save (path, &self->initial_members, error))
            return -1;
        log_info (
            log,
            join ? "this master waits to join: an invitation adds it, or else nexus master add"
                 : "this master starts a new cluster with the masters of its configuration file",
            LOG_UINT ("masters", self->initial_members.masters.count));
    }
    if (mark_key (key, error))
        return -1;
    for (size_t i = 0; i < self->initial_members.masters.count; i++)
        self->initial_keys[i] = self->initial_members.masters.items[i].key;
    return 0;
}

static int know_masters (master_node_t *self, log_t *log, nexus_error_t *error)
{
    cluster_conf_t conf;
    void *known = NULL;
    size_t count = 0;
    tables_txn_t *txn = tables_begin (self->tables, false, error);
    if (!txn)
        return -1;
    int rc = ledger_get_conf (txn, &self->arena, &conf, error) ||
             ledger_list (txn, LEDGER_MASTERS, NULL, NULL, 0, &self->arena, &known, &count, error);
    tables_abort (&txn);
    if (rc)
        return -1;
    self->masters = node_configured_masters (self->config->masters.items,
                                             self->config->masters.count, &self->arena);
    self->master_count = self->config->masters.count;
    if (know_initial_members (self, log, error))
        return -1;
    if (conf.members.count && count <= MASTERS_MAX) {
        self->masters = known;
        self->master_count = count;
    }
    return 0;
}

/*  Returns "m1.example.org" for https://m1.example.org:7443 and "::1" for https://[::1]:7443, or
    NULL. */
static const char *host_of (master_node_t *self, const char *url)
{
    host_port_t server;
    return url_parse_server (url, &server) ? arena_strdup (&self->arena, server.host) : NULL;
}

/*  Returns the election timeout that is used until a leader has measured round-trip times. */
static int64_t election_ms (const master_config_t *config)
{
    if (config->election_ms_min > ELECTION_MS)
        return (int64_t)config->election_ms_min;
    return config->election_ms_max < ELECTION_MS ? (int64_t)config->election_ms_max : ELECTION_MS;
}

/*  Fills in the arguments of all actors, and the lists of children. */
static void compose (master_node_t *self, size_t me)
{
    const master_config_t *config = self->config;
    const peer_config_t *own = &config->masters.items[me];
    raft_log_state_t log;
    raft_log_state (self->raft_log, &log);
    self->zap = (zap_config_t){.keyring = self->keyring, .reports = true};
    self->endpoints[0] = config->bind;
    self->endpoints[1] = DOOR_BIND;
    self->link = (link_config_t){.name = config->name,
                                 .key = &self->key,
                                 .endpoints = self->endpoints,
                                 .endpoint_count = 2,
                                 .domain = DOMAIN,
                                 .keyring = self->keyring,
                                 .catalog = &protocol_catalog,
                                 .witnesses = self->peers.witnesses,
                                 .witness_count = self->peers.witness_count,
                                 .progress = claim_progress (log.last_term, log.last),
                                 .processes = self->processes};
    self->ledger = (ledger_args_t){.tables = self->tables,
                                   .restore = snapshot_files_restore,
                                   .restore_context = self->snapshot_files};
    self->snapshots = (snapshots_args_t){.store = snapshot_files_store (self->snapshot_files),
                                         .entries = config->snapshot_entries,
                                         .pause_ms = (int64_t)config->snapshot_interval_ms,
                                         .log_bytes = config->snapshot_log_bytes,
                                         .bytes_per_second = config->snapshot_bytes_per_second};
    self->election = (election_args_t){.masters = self->initial_keys,
                                       .records = self->initial_members.masters.items,
                                       .masters_count = self->initial_members.masters.count,
                                       .join = self->initial_members.joined,
                                       .election_ms = election_ms (config),
                                       .election_ms_min = (int64_t)config->election_ms_min,
                                       .election_ms_max = (int64_t)config->election_ms_max,
                                       .log = election_raft_log (self->raft_log)};
    self->root_files = (root_files_t){config->root, path_in (self, ROOT_FILE_NAME)};
    self->keeper =
        (root_keeper_args_t){self->tables, self->roots, root_files_store (&self->root_files)};
    self->registry = (registry_args_t){
        .tables = self->tables,
        .keyring = self->keyring,
        .domain = DOMAIN,
        .roots = self->roots,
        .self = {.key = self->key.public_key,
                 .name = config->name,
                 .endpoint = own->endpoint,
                 .api = own->api,
                 .incarnation = log.incarnation,
                 .site = config->site},
        .masters = self->masters,
        .master_count = self->master_count,
        .lost = {.min_ms = (int64_t)config->lost_ms_min, .max_ms = (int64_t)config->lost_ms_max},
        .workers_max = config->workers_max,
        .unreachable_ms = (int64_t)config->unreachable_ms};
    self->scheduler =
        (scheduler_args_t){.tables = self->tables, .roots = self->roots, .has_survey = true};
    self->broker = (broker_args_t){.tables = self->tables, .name = config->name};
    self->drills = (drills_args_t){.tables = self->tables};
    self->drill = (drill_participant_args_t){.tables = self->tables, .has_tunnels = true};
    self->prober = (prober_args_t){.tables = self->tables};
    self->anomalies = (anomalies_args_t){.tables = self->tables, .name = config->name};
    self->survey = (survey_args_t){.tables = self->tables};
    self->usage = (usage_collector_args_t){self->tables, path_in (self, "usage")};
    self->rotator =
        (rotator_args_t){.tables = self->tables, .lifetime_ms = (int64_t)config->worker_key_ms};
    self->gateway = (gateway_args_t){.tables = self->tables,
                                     .roots = self->roots,
                                     .api_names = config->api.names,
                                     .name = config->name,
                                     .masters = self->masters,
                                     .master_count = self->master_count};
    self->plugins = (plugins_args_t){.tables = self->tables};
    self->api_names[0] = host_of (self, own->api);
    const char *program_dir = program_dir_find (&self->arena);
    const bool is_installed =
        program_dir && access (arena_printf (&self->arena, "%s/nexus", program_dir), X_OK) == 0;
    self->api = (api_server_args_t){.config = &config->api,
                                    .tables = self->tables,
                                    .dir = config->dir,
                                    .names = self->api_names,
                                    .roots = self->roots,
                                    .door_port = self->api_port,
                                    .url = own->api,
                                    .program_dir = is_installed ? program_dir : NULL,
                                    .python_dir = program_dir_find_python (program_dir, &self->arena)};
    self->tunnels = (tunnel_host_args_t){.bytes_per_s = config->tunnel.bytes_per_second};

    self->chunks = (chunks_args_t){.name = "chunks",
                                   .dir = path_in (self, "chunks"),
                                   .tables = self->tables,
                                   .config = &config->files,
                                   .masters = self->masters,
                                   .master_count = self->master_count};

    self->checkpoints = self->chunks;
    self->checkpoints.name = "checkpoints";
    self->checkpoints.dir = path_in (self, "checkpoints");
    self->checkpoints.checkpoints = true;

    self->logs = (logs_args_t){
        .dir = path_in (self, "logs"), .config = &config->output, .tables = self->tables};

    const child_t services[] = {
        /*  First, because the others use the roots that it loads. */
        {.behaviour = &root_keeper_behaviour, .name = "roots", .args = &self->keeper},
        {.behaviour = &registry_behaviour, .name = "registry", .args = &self->registry},
        {.behaviour = &scheduler_behaviour, .name = "scheduler", .args = &self->scheduler},
        {.behaviour = &connector_behaviour, .name = "connector"},
        {.behaviour = &probe_behaviour, .name = "probe"},
        {.behaviour = &broker_behaviour, .name = "broker", .args = &self->broker},
        {.behaviour = &prober_behaviour, .name = "prober", .args = &self->prober},
        {.behaviour = &rotator_behaviour, .name = "rotator", .args = &self->rotator},
        {.behaviour = &survey_behaviour, .name = "survey", .args = &self->survey},
        {.behaviour = &usage_collector_behaviour, .name = "usage", .args = &self->usage},
        {.behaviour = &anomalies_behaviour, .name = "anomalies", .args = &self->anomalies},
        {.behaviour = &drill_participant_behaviour, .name = "drill", .args = &self->drill},
        {.behaviour = &drills_behaviour, .name = "drills", .args = &self->drills},
        {.behaviour = &chunks_behaviour, .name = "chunks", .args = &self->chunks},
        {.behaviour = &chunks_behaviour, .name = "checkpoints", .args = &self->checkpoints},
        {.behaviour = &logs_behaviour, .name = "logs", .args = &self->logs},
        /*  Before "gateway", which asks it at the start where it listens. */
        {.behaviour = &grpc_behaviour, .name = "grpc", .args = &self->api},
        {.behaviour = &gateway_behaviour, .name = "gateway", .args = &self->gateway},
        {.behaviour = &plugins_behaviour, .name = "plugins", .args = &self->plugins},
        {.behaviour = &http_behaviour, .name = "http", .args = &self->api},
        {.behaviour = &tunnel_host_behaviour, .name = "tunnels", .args = &self->tunnels},
        {.behaviour = &door_behaviour, .name = "door", .args = &self->door},
    };
    _Static_assert(sizeof (services) <= sizeof (self->services), "room for each service");
    memcpy (self->services, services, sizeof (services));
    for (size_t i = 0; i < sizeof (services) / sizeof (services[0]); i++)
        self->services[i].thread = true;
    self->supervisor = (supervisor_spec_t){.intensity = 5,
                                           .period_ms = 10000,
                                           .children = self->services,
                                           .count = sizeof (services) / sizeof (services[0])};
    const child_t children[] = {
        {.behaviour = &zap_behaviour, .name = "zap", .args = &self->zap},
        {.behaviour = &link_behaviour, .name = "link", .args = &self->link},
        {.behaviour = &raft_log_actor, .name = "raft_log", .args = self->raft_log},
        {.behaviour = &ledger_behaviour, .name = "ledger", .args = &self->ledger},
        {.behaviour = &election_behaviour, .name = "election", .args = &self->election},
        {.behaviour = &snapshots_behaviour, .name = "snapshots", .args = &self->snapshots},
        {.behaviour = &supervisor_behaviour, .name = "services", .args = &self->supervisor},
    };
    memcpy (self->children, children, sizeof (children));
    /*  Link, Raft log, ledger and election exchange a message for every command of the cluster.
        They share one thread, so that no thread must be woken for that. They wait only briefly
        for the disk, and other threads do longer work. */
    for (size_t i = 0; i < sizeof (children) / sizeof (children[0]); i++)
        self->children[i].thread = children[i].behaviour != &link_behaviour &&
                                   children[i].behaviour != &raft_log_actor &&
                                   children[i].behaviour != &ledger_behaviour &&
                                   children[i].behaviour != &election_behaviour;
    self->node = (node_args_t){.children = self->children,
                               .count = sizeof (children) / sizeof (children[0]),
                               .dials = self->peers.dials,
                               .dial_count = self->peers.dial_count};
}

/*  Accepts the keys of the other masters before the ledger lists them. Otherwise a new cluster
    could not start. */
static int admit_masters (master_node_t *self, nexus_error_t *error)
{
    keyring_entry_t entries[MASTERS_MAX] = {{.role = ROLE_NONE}};
    for (size_t i = 0; i < self->master_count; i++) {
        entries[i] = (keyring_entry_t){.key = self->masters[i].key, .role = ROLE_MASTER};
        strncpy (entries[i].name, self->masters[i].name, sizeof (entries[i].name) - 1);
    }
    return keyring_replace (self->keyring, DOMAIN, entries, self->master_count, error);
}

static int open_api_port (master_node_t *self, nexus_error_t *error)
{
    const api_config_t *api = &self->config->api;
    listener_config_t listener = {api->bind, api->port, "the API", "api.bind", "api.port"};
    self->door = (door_args_t){.listen_fd = listener_open (&listener, &self->api_port, error),
                               .link = "link",
                               .tunnels = "tunnels",
                               .api = true};
    if (self->door.listen_fd < 0 || !api->open_port)
        return self->door.listen_fd < 0 ? -1 : 0;
    uint16_t port;
    listener = (listener_config_t){"*", api->open_port, "the API", "its network", "api.open_port"};
    self->open_fd = listener_open (&listener, &port, error);
    self->door.further_fd = &self->open_fd;
    return self->open_fd < 0 ? -1 : 0;
}

static int start (master_node_t *self, log_t *log, nexus_error_t *error)
{
    size_t me = 0;
    if (check_addresses (self->config, error) || open_files (self, log, error) ||
        find_self (self, &me, error) || know_masters (self, log, error) ||
        open_api_port (self, error))
        return -1;
    own_archive_make (self->config->dir, log);
    node_plan_dials (self->masters, self->master_count, &self->key.public_key, &self->arena,
                     &self->peers);
    self->keyring = keyring_new ();
    self->runtime = runtime_new (
        &(runtime_config_t){.name = self->config->name, .key = self->key.public_key, .log = log},
        error);
    if (!self->runtime || admit_masters (self, error))
        return -1;
    runtime_route (self->runtime, false, "link");
    compose (self, me);
    self->host = host_new (
        self->runtime,
        &(child_t){.behaviour = &node_behaviour, .name = "node", .args = &self->node}, error);
    return self->host ? 0 : -1;
}

master_node_t *master_node_new (const master_config_t *config, log_t *log, nexus_error_t *error)
{
    master_node_t *self = memory_new (sizeof (*self));
    self->config = config;
    self->lock = self->door.listen_fd = self->open_fd = -1;
    arena_init (&self->arena, 0, NULL, 0);
    if (start (self, log, error))
        master_node_destroy (&self);
    return self;
}

/*  On a clean shutdown the leader transfers leadership first, and waits until another master
    leads. So no request has to wait for an election timeout. */
static void transfer_leadership (master_node_t *self)
{
    nexus_error_t error;
    address_t election = address_local ("election", 0);
    leadership_transfer_t transfer = {.own = true};
    message_t *reply = runtime_call (self->runtime, &election, &leadership_transfer_record,
                                     &transfer, TRANSFER_MS, &error);
    if (reply)
        message_release (&reply);
}

void master_node_destroy (master_node_t **self_p)
{
    master_node_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    if (self->host)
        transfer_leadership (self);
    zactor_destroy (&self->host);
    runtime_destroy (&self->runtime);
    if (self->door.listen_fd >= 0)
        close (self->door.listen_fd);
    if (self->open_fd >= 0)
        close (self->open_fd);
    if (self->keyring)
        keyring_release (&self->keyring);
    last_processes_close (&self->processes);
    snapshot_files_destroy (&self->snapshot_files);
    tables_close (&self->tables);
    raft_log_close (&self->raft_log);
    roots_destroy (&self->roots);
    keypair_wipe (&self->key);
    if (self->lock >= 0)
        close (self->lock);
    arena_reset (&self->arena);
    free (self);
}

runtime_t *master_node_runtime (master_node_t *self)
{
    return self->runtime;
}

zsock_t *master_node_pipe (master_node_t *self)
{
    return zactor_sock (self->host);
}
