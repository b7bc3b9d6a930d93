/*  worker - opens the files of a worker and runs its actors */
#include "actors/node/worker.h"

#include "actors/agent/agent.h"
#include "actors/agent/gpus.h"
#include "actors/agent/torchrun_check.h"
#include "actors/auditor/auditor.h"
#include "actors/aggregator/aggregator.h"
#include "actors/chunks/task_files.h"
#include "actors/collective/p2p/forwarder.h"
#include "actors/drills/participant.h"
#include "actors/executor/executor.h"
#include "actors/executor/resources/kernel_file.h"
#include "actors/executor/logs/logs.h"
#include "actors/executor/resources/memory_watch.h"
#include "actors/executor/process/process.h"
#include "actors/executor/session/sessions.h"
#include "actors/executor/settings/other_variables.h"
#include "actors/executor/setup/trimmer.h"
#include "actors/executor/stacks/inspector.h"
#include "actors/meter/echo.h"
#include "actors/meter/meter.h"
#include "actors/node/capacity.h"
#include "actors/node/former_checkpoints.h"
#include "actors/node/join.h"
#include "actors/node/key_file.h"
#include "actors/node/lane_plan.h"
#include "actors/node/masters_file.h"
#include "actors/node/program_dir.h"
#include "actors/node/restarter.h"
#include "actors/owner/owner.h"
#include "actors/paths/paths.h"
#include "actors/protocol/overtaking.h"
#include "actors/protocol/messages/adopted.h"
#include "actors/protocol/rules/aggregator_memory.h"
#include "actors/protocol/catalog.h"
#include "actors/protocol/rules/consent.h"
#include "actors/protocol/messages/restart.h"
#include "actors/protocol/messages/worker_terms.h"
#include "actors/roots/membership_file.h"
#include "actors/rotation/keys.h"
#include "runtime/memory.h"
#include "runtime/supervisor.h"
#include "storage/state_store.h"
#include "transport/door/door.h"
#include "transport/own_address.h"
#include "transport/paths/probe.h"
#include "transport/resolve.h"
#include "transport/shared_memory.h"
#include "transport/door/tunnel_host.h"
#include "transport/zap.h"

#include <fcntl.h>
#include <limits.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define CONTROL_DOMAIN "control"
#define LANE_DOMAIN    "lane"
/*  Tasks connect to the agent and to the lane at free ports of this machine, protected by CURVE.
    These are not Unix sockets, because link_budget needs the kernel's count of received bytes, which
    exists only for TCP. */
#define AGENT_BIND "tcp://127.0.0.1:*"

#define LOCAL_ENDPOINT SIZE_MAX /* as an index: the one for tasks */

enum { STATUS_TIMEOUT_MS = 5000, DIR_MAX = 1024 /* as in a configuration */ };

struct worker_node {
    const worker_config_t *config; /* as given, but dir is absolute */
    arena_t arena;
    int lock;
    const char *key_path;
    keypair_t key;   /* as it was at the start */
    keypair_t local_key; /* by which its ranks know it: that key, before any restart */
    record_key_t id; /* its first public key */
    keyring_t *keyring;
    runtime_t *runtime;
    zactor_t *links; /* zap, link and lane are started first and stopped last */
    zactor_t *services;
    adoption_t *adoption; /* NULL: it cannot restart itself */
    activity_watcher_t watcher;
    adopted_node_t
        ports; /* at which its ranks reach it; empty at first, unless it has adopted them */

    masters_file_t masters; /* as saved, or as configured */
    node_masters_t peers;
    const char *masters_path;
    const char *agent_endpoint;
    zap_config_t zap;
    link_config_t link, lane;
    keypair_t rekeyed[2]; /* of these two */
    rank_host_t host;
    lane_plan_t lane_plan;
    forwarder_args_t forwarder;
    child_t link_children[4];
    node_args_t link_node;

    paths_args_t paths;
    tunnel_host_args_t tunnels;
    door_args_t door;
    addresses_args_t addresses;
    agent_args_t agent;
    gpus_args_t gpus;
    memory_watch_args_t memory_watch;
    owner_args_t owner;
    aggregator_args_t aggregator;
    shared_memory_t *memory;
    state_store_t *states;
    sandbox_t *sandbox;
    cgroup_tree_t *cgroups;
    process_args_t process;
    trimmer_args_t trimmer;
    logs_args_t logs;
    task_files_args_t files;
    auditor_args_t auditor;
    drill_participant_args_t drill;
    keys_args_t keys;
    restarter_args_t restarter;
    child_t service_children[32];
    node_args_t service_node;
};

static double load_average (void)
{
    double load = 0;
    return getloadavg (&load, 1) == 1 ? load : 0;
}

static bool is_paused (const char *file)
{
    return access (file, F_OK) == 0;
}

static uint64_t used_memory (void)
{
    char status[KERNEL_FILE_MAX];
    kernel_file_read (AT_FDCWD, "/proc/self/status", status);
    return 1024 * (kernel_file_number (status, "VmRSS:") + kernel_file_number (status, "VmSwap:"));
}

static const char *path_in (worker_node_t *self, const char *name)
{
    return arena_printf (&self->arena, "%s/%s", self->config->dir, name);
}

static uint64_t find_spare (void)
{
    return capacity_find ("").spare;
}

/*  ---- links ----------------------------------------------------------------------------- */

/*  Uses the saved list if there is one. It is newer than the configuration file, because
    the files of all workers are not edited when the masters change. */
static void know_masters (worker_node_t *self, log_t *log)
{
    const worker_config_t *config = self->config;
    nexus_error_t error;
    self->masters_path = path_in (self, "masters");
    int rc = masters_file_load (self->masters_path, &self->arena, &self->masters, &error);
    if (rc && error.code != NEXUS_NOT_FOUND)
        log_warning (log, "cannot read the saved list of masters; using the configuration file",
                     LOG_TEXT ("reason", error.text));
    if (rc || !self->masters.masters.count) {
        self->masters = (masters_file_t){.index = 0};
        self->masters.masters.items =
            node_configured_masters (config->masters.items, config->masters.count, &self->arena);
        self->masters.masters.count = config->masters.count;
    }
    node_plan_dials (self->masters.masters.items, self->masters.masters.count, &self->id,
                     &self->arena, &self->peers);
}

static const char *bind_again (const char *endpoint)
{
    return endpoint ? endpoint : AGENT_BIND;
}

static void compose_links (worker_node_t *self)
{
    const worker_config_t *config = self->config;
    self->zap = (zap_config_t){.keyring = self->keyring};
    self->link = (link_config_t){.name = config->name,
                                 .key = &self->local_key,
                                 .rekeyed = &self->rekeyed[0],
                                 .local_endpoint = bind_again (self->ports.agent_endpoint),
                                 .domain = CONTROL_DOMAIN,
                                 .keyring = self->keyring,
                                 .catalog = &protocol_catalog,
                                 .witnesses = self->peers.witnesses,
                                 .witness_count = self->peers.witness_count,
                                 .channels = true,
                                 .shared_endpoints = config->master_urls};
    self->lane = (link_config_t){
        .name = config->name,
        .key = &self->local_key,
        .endpoints = self->lane_plan.endpoints,
        .endpoint_count = self->lane_plan.count,
        .rekeyed = &self->rekeyed[1],
        .local_endpoint = self->lane_plan.count ? bind_again (self->ports.lane_endpoint) : NULL,
        .domain = LANE_DOMAIN,
        .keyring = self->keyring,
        .catalog = &protocol_catalog,
        .data = true,
        .overtakes = message_may_overtake,
        .targets = {forwarder_allocate, self->memory},
        .directory = address_local ("paths", 0)};
    self->forwarder = (forwarder_args_t){.memory = self->memory, .adoption = self->adoption};
    const child_t children[] = {
        {.behaviour = &zap_behaviour, .name = "zap", .args = &self->zap, .thread = true},
        {.behaviour = &link_behaviour, .name = "link", .args = &self->link, .thread = true},
        /*  These two share the thread of their parent, so a parcel wakes one thread less. */
        {.behaviour = &link_behaviour, .name = "lane", .args = &self->lane},
        {.behaviour = &forwarder_behaviour, .name = FORWARDER_ACTOR, .args = &self->forwarder},
    };
    memcpy (self->link_children, children, sizeof (children));
    self->link_node = (node_args_t){.children = self->link_children,
                                    .count = sizeof (children) / sizeof (children[0]),
                                    .dials = self->peers.dials,
                                    .dial_count = self->peers.dial_count};
}

/*  Finds the endpoint of a link, with the port that the system has chosen. */
static int bound_endpoint (worker_node_t *self, const char *link, size_t index,
                           const char **ret_endpoint, nexus_error_t *error)
{
    address_t to = address_local (link, 0);
    message_t *reply = runtime_call (self->runtime, &to, &link_status_record,
                                     &(link_status_t){.peers = 0}, STATUS_TIMEOUT_MS, error);
    if (!reply)
        return -1;
    const link_status_t *status = message_body (reply, link_status);
    int rc = 0;
    if (status && index == LOCAL_ENDPOINT)
        *ret_endpoint = arena_strdup (&self->arena, status->local);
    else if (status && status->endpoints.count > index)
        *ret_endpoint = arena_strdup (&self->arena, status->endpoints.items[index]);
    else
        rc =
            nexus_error_set (error, NEXUS_INVALID, "%s: the link has not bound any endpoint", link);
    message_release (&reply);
    return rc;
}

static int start_links (worker_node_t *self, nexus_error_t *error)
{
    child_t child = {.behaviour = &node_behaviour, .name = "links", .args = &self->link_node};
    nexus_error_t why;
    self->lane_plan = lane_plan (&self->config->lane);
    for (size_t i = 0; i < self->ports.lane_ports.count && i < self->lane_plan.count; i++) {
        const char *endpoint = self->lane_plan.endpoints[i], *colon = strrchr (endpoint, ':');
        self->lane_plan.endpoints[i] =
            arena_printf (&self->arena, "%.*s:%d", colon ? (int)(colon - endpoint) : 0, endpoint,
                          (int)self->ports.lane_ports.items[i]);
    }
    do {
        compose_links (self);
        self->links = host_new (self->runtime, &child, &why);
    } while (!self->links && why.code == NEXUS_EXISTS && lane_plan_move (&self->lane_plan));
    return self->links ? 0 : nexus_error_set (error, why.code, "%s", why.text);
}

static const char *address_toward_masters (worker_node_t *self)
{
    char address[OWN_ADDRESS_MAX];
    for (size_t i = 0; i < self->masters.masters.count; i++)
        if (own_address_toward (self->masters.masters.items[i].endpoint, address))
            return arena_strdup (&self->arena, address);
    return "";
}

static int find_addresses (worker_node_t *self, nexus_error_t *error)
{
    const worker_config_t *config = self->config;
    self->addresses =
        (addresses_args_t){.bound = "",
                           .advertise = config->lane.advertise ? config->lane.advertise : "",
                           .toward = address_toward_masters (self),
                           .address = config->address ? config->address : ""};
    return self->lane_plan.count ? bound_endpoint (self, "lane", 0, &self->addresses.bound, error)
                                 : 0;
}

/*  ---- services -------------------------------------------------------------------------- */

static int give_to_tasks (const void *sandbox, int fd)
{
    return task_user_give (sandbox_user (sandbox), fd);
}

static void generate_key (const void *worker, keypair_t *ret_key)
{
    (void)worker;
    keypair_generate (ret_key);
}

static int save_key (const void *worker, const keypair_t *key, nexus_error_t *error)
{
    const worker_node_t *self = worker;
    return key_file_replace (self->key_path, key, &self->id, error);
}

/*  Returns the program nexus. If another program embeds this worker, it may be only on the PATH. */
static const char *find_nexus (worker_node_t *self, const char *program_dir)
{
    const char *path = program_dir ? arena_printf (&self->arena, "%s/nexus", program_dir) : NULL;
    return path && !access (path, X_OK) ? path : "nexus";
}

/*  A worker without a lane only calls: it has no door. Sets *ret_door to the port of the door. */
static int compose_paths (worker_node_t *self, uint16_t *ret_door, nexus_error_t *error)
{
    const char *loopback;
    self->paths = (paths_args_t){.local_key = self->host.key,
                                 .local_endpoint = self->host.endpoint,
                                 .masters = self->masters.masters.items,
                                 .master_count = self->masters.masters.count};
    if (!self->lane_plan.count)
        return 0;
    if (bound_endpoint (self, "lane", self->lane_plan.count - 1, &loopback, error))
        return -1;
    self->paths.lane_port = (uint16_t)strtoul (strrchr (loopback, ':') + 1, NULL, 10);
    self->tunnels = (tunnel_host_args_t){.paced = true};
    self->door =
        (door_args_t){.listen_fd = door_listen (self->lane_plan.endpoints[0], ret_door, error),
                      .link = "lane",
                      .tunnels = "paths"};
    return self->door.listen_fd == -1 ? -1 : 0;
}

/*  A program that embeds a worker keeps its cgroup as it is. */
static void choose_memory_limits (worker_node_t *self, log_t *log)
{
    nexus_error_t why = {.text = "another program embeds the worker"};
    self->process.measures = true;
    const bool enforces = self->config->tasks.memory_limit != MEMORY_LIMIT_WARN;
    self->cgroups = cgroup_tree_adopt (self->adoption, enforces);
    if (!enforces) {
        log_info (log, "tasks that exceed their memory only get a warning. To kill them, set "
                       "tasks.memory_limit: enforce");
        return;
    }
    if (!self->cgroups && self->process.alone)
        self->cgroups = cgroup_tree_new ("", geteuid (), &why);
    if (self->cgroups)
        log_info (log, "tasks that exceed their memory are killed", LOG_TEXT ("by", "cgroup v2"));
    else
        log_info (log, "tasks that exceed their memory are killed", LOG_TEXT ("by", "measuring"),
                  LOG_TEXT ("reason", why.text));
}

/*  The next process must listen at the same ports. */
static int note_ports (worker_node_t *self, nexus_error_t *error)
{
    int64_t *ports = arena_alloc (&self->arena, 2 * sizeof (*ports));
    for (size_t i = 0; i < self->lane_plan.count; i++) {
        const char *endpoint;
        if (bound_endpoint (self, "lane", i, &endpoint, error))
            return -1;
        ports[i] = strtol (strrchr (endpoint, ':') + 1, NULL, 10);
    }
    self->ports = (adopted_node_t){.agent_endpoint = self->agent_endpoint,
                                   .lane_endpoint = self->host.endpoint,
                                   .lane_ports = {ports, self->lane_plan.count}};
    return 0;
}

static void compose_owner (worker_node_t *self)
{
    self->owner = (owner_args_t){.status = {.name = self->config->name,
                                            .dir = self->config->dir,
                                            .offer = self->agent.resources,
                                            .tasks = self->config->tasks,
                                            .protection = self->agent.protection},
                                 .masters = self->masters.masters.items,
                                 .master_count = self->masters.masters.count};
}

static int compose_services (worker_node_t *self, log_t *log, nexus_error_t *error)
{
    const worker_config_t *config = self->config;
    self->host = (rank_host_t){.node = self->id, .key = self->local_key.public_key};
    if (find_addresses (self, error) ||
        bound_endpoint (self, "link", LOCAL_ENDPOINT, &self->agent_endpoint, error) ||
        (self->lane_plan.count &&
         bound_endpoint (self, "lane", LOCAL_ENDPOINT, &self->host.endpoint, error)) ||
        note_ports (self, error))
        return -1;
    self->states = state_store_new (path_in (self, "aggregators"), log, error);
    if (!self->states)
        return -1;
    choose_memory_limits (self, log);
    self->agent = (agent_args_t){.resources = config->resources,
                                 .addresses = addresses_find (&self->addresses, &self->arena),
                                 .host = self->host,
                                 .labels = config->labels,
                                 .masters = self->masters.masters.items,
                                 .master_count = self->masters.masters.count,
                                 .masters_index = self->masters.index,
                                 .heartbeat_ms = (int64_t)config->heartbeat_ms,
                                 .load = load_average,
                                 .is_paused = is_paused,
                                 .pause_file = path_in (self, PAUSE_FILE),
                                 .watcher = self->watcher,
                                 .used_memory = used_memory,
                                 .memory = self->memory,
                                 .tells_paths = true,
                                 .is_ephemeral = config->ephemeral,
                                 .idle_timeout_ms = (int64_t)config->idle_timeout_ms,
                                 .adoption = self->adoption};
    if (compose_paths (self, &self->agent.door, error))
        return -1;
    self->agent.protection = *sandbox_protection (self->sandbox);
    self->agent.runs_images = !*self->agent.protection.no_images;
    self->agent.resources.gpus = 0;
    capacity_t capacity = capacity_find ("");
    if (self->agent.resources.cpu <= 0)
        self->agent.resources.cpu = capacity.cores;
    if (!self->agent.resources.memory)
        self->agent.resources.memory = capacity.memory;
    /*  Tasks can run the programs that are installed in the same directory as this one. */
    const char *program_dir = program_dir_find (&self->arena);
    self->gpus = (gpus_args_t){.configured = config->resources.gpus,
                               .program = find_nexus (self, program_dir),
                               .names = gpu_names_new (),
                               .part = config->gpu_part,
                               .parts = config->gpu_parts,
                               .package = program_dir_find_python (program_dir, &self->arena)};
    if (self->agent.protection.isolated)
        self->gpus.variables = other_variables_for_compiler (sandbox_view (self->sandbox), &self->arena);
    const bool limits_total = config->tasks.memory_limit == MEMORY_LIMIT_TOTAL;
    self->memory_watch = (memory_watch_args_t){.tasks = &config->tasks,
                                               .gpus = self->gpus.names,
                                               .offer = self->agent.resources.memory,
                                               .limits_total = limits_total,
                                               .is_embedded = !self->process.alone};
    char interface[IF_NAMESIZE];
    bool found = own_address_interface (self->agent.addresses.address, interface);
    /*  Second copies and relays idle much, and 16 parts have up to 48 actors on a worker. */
    unsigned threads = 48 + 4 * (unsigned)ceil (capacity.cores);
    self->aggregator =
        (aggregator_args_t){.keyring = self->keyring,
                            .domain = LANE_DOMAIN,
                            .forwarder = FORWARDER_ACTOR,
                            .shard_bytes_max = capacity.memory,
                            .host = {config->dir, AGGREGATOR_RESIDENT_BYTES, find_spare},
                            .memory = self->memory,
                            .store = self->states,
                            .adoption = self->adoption,
                            .threads_max = threads};
    self->process.adoption = self->adoption;
    self->restarter.config = config;
    self->process.launch =
        (launch_config_t){.dir = config->dir,
                          .path = program_dir_for_path (program_dir, &self->arena),
                          .python = self->gpus.package,
                          .interface = found ? arena_strdup (&self->arena, interface) : NULL,
                          .endpoint = self->agent_endpoint,
                          .key = self->local_key.public_key,
                          .keyring = self->keyring,
                          .domain = CONTROL_DOMAIN,
                          .sandbox = self->sandbox,
                          .cgroups = self->cgroups,
                          .memory_max = limits_total ? self->agent.resources.memory : 0,
                          .gpu_names = self->gpus.names,
                          .is_revocable = config->ephemeral,
                          .limits_cpu = config->tasks.limit_cpu,
                          .nexus = self->gpus.program};
    self->trimmer =
        (trimmer_args_t){.dir = config->dir, .bytes_max = config->files.environment_bytes};
    self->logs = (logs_args_t){.dir = path_in (self, "logs"),
                               .config = &config->output,
                               .adoption = self->adoption,
                               .view = sandbox_view (self->sandbox)};
    self->files = (task_files_args_t){.dir = config->dir,
                                      .name = config->name,
                                      .config = &config->files,
                                      .give = give_to_tasks,
                                      .owner = self->sandbox};
    self->keys = (keys_args_t){.credential = self->key.public_key,
                               .generate = generate_key,
                               .save = save_key,
                               .store = self};
    self->drill = (drill_participant_args_t){.has_tunnels = self->lane_plan.count > 0};
    self->auditor = (auditor_args_t){.path = path_in (self, "audit"),
                                     .masters = self->masters.masters.items,
                                     .master_count = self->masters.masters.count};
    compose_owner (self);
    const child_t children[] = {
        {.behaviour = &owner_behaviour, .name = OWNER_ACTOR, .args = &self->owner, .thread = true},
        {.behaviour = &paths_behaviour, .name = "paths", .args = &self->paths, .thread = true},
        {.behaviour = &logs_behaviour, .name = "logs", .args = &self->logs, .thread = true},
        {.behaviour = &trimmer_behaviour, .name = "trimmer", .args = &self->trimmer},
        {.behaviour = &memory_watch_behaviour,
         .name = MEMORY_WATCH_ACTOR,
         .args = &self->memory_watch,
         .thread = true},
        {.behaviour = &inspector_behaviour,
         .name = INSPECTOR_ACTOR,
         .args = sandbox_user (self->sandbox),
         .shutdown_ms = INSPECTOR_STOP_MS,
         .thread = true},
        {.behaviour = &process_behaviour,
         .name = "process",
         .args = &self->process,
         .thread = true},
        {.behaviour = &task_files_behaviour,
         .name = "task_files",
         .args = &self->files,
         .thread = true},
        {.behaviour = &executor_behaviour,
         .name = "executor",
         .args = self->adoption,
         .thread = true},
        {.behaviour = &shared_memory_behaviour,
         .name = "memory",
         .args = self->memory,
         .thread = true},
        {.behaviour = &aggregator_behaviour,
         .name = "aggregator",
         .args = &self->aggregator,
         .shutdown_ms = self->adoption ? RESTART_MAX_MS : 0,
         .thread = true},
        {.behaviour = &masters_file_behaviour,
         .name = "masters_file",
         .args = self->masters_path,
         .thread = true},
        {.behaviour = &membership_file_behaviour,
         .name = "membership",
         .args = path_in (self, "membership"),
         .thread = true},
        {.behaviour = &auditor_behaviour,
         .name = "auditor",
         .args = &self->auditor,
         .thread = true},
        {.behaviour = &keys_behaviour, .name = "keys", .args = &self->keys, .thread = true},
        {.behaviour = &sessions_behaviour, .name = "sessions", .args = &config->tasks},
        {.behaviour = &probe_behaviour, .name = "probe", .thread = true},
        {.behaviour = &torchrun_check_behaviour, .name = "torchrun", .thread = true},
        {.behaviour = &drill_participant_behaviour, .name = "drill", .args = &self->drill},
        {.behaviour = &meter_behaviour, .name = "meter"},
        {.behaviour = &echo_behaviour, .name = "echo"},
        /*  The agent starts last, because the others must run when it sends the first orders. */
        {.behaviour = &agent_behaviour, .name = "agent", .args = &self->agent, .thread = true},
        {.behaviour = &gpus_behaviour, .name = "gpus", .args = &self->gpus, .thread = true},
        {.behaviour = &addresses_behaviour, .name = "addresses", .args = &self->addresses},
        {.behaviour = &restarter_behaviour,
         .name = RESTARTER_ACTOR,
         .args = &self->restarter,
         .thread = true},
    };
    _Static_assert(sizeof (children) + 2 * sizeof (child_t) <= sizeof (self->service_children),
                   "room for each service");
    memcpy (self->service_children, children, sizeof (children));
    self->service_node = (node_args_t){.children = self->service_children,
                                       .is_ephemeral = config->ephemeral,
                                       .count = sizeof (children) / sizeof (children[0])};
    if (self->lane_plan.count) {
        self->service_children[self->service_node.count++] =
            (child_t){.behaviour = &tunnel_host_behaviour,
                      .name = "tunnels",
                      .args = &self->tunnels,
                      .thread = true};
        self->service_children[self->service_node.count++] = (child_t){
            .behaviour = &door_behaviour, .name = "door", .args = &self->door, .thread = true};
    }
    return 0;
}

/*  ---- a restart ------------------------------------------------------------------------- */

/*  Call it when the services have stopped. */
static void leave_node (worker_node_t *self)
{
    adopted_node_t item = self->ports;
    item.lock = adoption_put_fd (self->adoption, self->lock);
    item.local_key = self->local_key.secret_key;
    adoption_put (self->adoption, &adopted_node_record, &item);
    adoption_put (self->adoption, &worker_config_record, self->config);
    cgroup_tree_leave (self->cgroups, self->adoption);
    shared_memory_leave (self->memory, self->adoption);
}

/*  Returns the setting that differs from that of the former process, and that running ranks need. */
static const char *find_fixed_change (const worker_config_t *now, const worker_config_t *former)
{
    if (strcmp (now->dir, former->dir) != 0)
        return "dir";
    if (strcmp (now->lane.bind ? now->lane.bind : "", former->lane.bind) != 0)
        return "lane.bind";
    if (now->tasks.isolate != former->tasks.isolate)
        return "tasks.isolate";
    return strcmp (now->tasks.user ? now->tasks.user : "", former->tasks.user) ? "tasks.user"
                                                                               : NULL;
}

static int adopt_node (worker_node_t *self, nexus_error_t *error)
{
    const char *changed = NULL;
    ADOPTION_EACH (item, self->adoption, worker_config, 0)
        changed = find_fixed_change (self->config, item->body);
    if (changed)
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "%s has changed: for that, drain the worker, stop it and start it",
                                changed);
    message_t *item = adoption_find (self->adoption, &adopted_node_record, 0);
    int rc =
        item ? record_clone (&adopted_node_record, item->body, &self->arena, &self->ports) : -1;
    message_release (&item);
    self->lock = rc ? -1 : adoption_take_fd (self->adoption, self->ports.lock);
    if (self->lock < 0)
        return nexus_error_set (error, NEXUS_CORRUPT,
                                "the state of the former process has no lock");
    keypair_from_secret (&self->local_key, &self->ports.local_key);
    return shared_memory_adopt (self->memory, self->adoption, error);
}

/*  ---- the whole ------------------------------------------------------------------------- */

/*  Tasks get paths in the directory, and have another working directory. */
static int make_dir_absolute (worker_node_t *self, nexus_error_t *error)
{
    char here[DIR_MAX + 1];
    const char *dir = self->config->dir;
    if (*dir == '/')
        return 0;
    if (!getcwd (here, sizeof (here)) || strlen (here) + 1 + strlen (dir) > DIR_MAX)
        return nexus_error_set (error, NEXUS_INVALID,
                                "dir: the current directory is deleted or too deep: give an "
                                "absolute path of at most %d bytes",
                                DIR_MAX);
    worker_config_t *config = arena_alloc (&self->arena, sizeof (*config));
    *config = *self->config;
    config->dir = arena_printf (&self->arena, "%s/%s", here, dir);
    self->config = config;
    return 0;
}

/*  It comes first, so that a worker that cannot protect its machine does not join. */
static int make_sandbox (worker_node_t *self, log_t *log, nexus_error_t *error)
{
    const char *program_dir = program_dir_find (&self->arena);
    const sandbox_args_t args = {
        .config = &self->config->tasks,
        .dir = self->config->dir,
        .token = self->config->token,
        .nexus = {program_dir, program_dir_find_python (program_dir, &self->arena)},
        .is_embedded = !self->process.alone};
    self->sandbox = sandbox_new (&args, log, error);
    return self->sandbox ? 0 : -1;
}

static int start (worker_node_t *self, log_t *log, nexus_error_t *error)
{
    const worker_config_t *config = self->config;
    const bool adopts = adoption_is_loaded (self->adoption);
    self->memory = shared_memory_new ();
    if (adopts && adopt_node (self, error))
        return -1;
    if (!adopts)
        self->lock = node_lock_dir (config->dir, error);
    self->key_path = path_in (self, "node.key");
    if (self->lock < 0 || key_file_open (self->key_path, &self->key, &self->id, error) ||
        make_sandbox (self, log, error) ||
        node_join (config, &self->id, path_in (self, "membership"), log, error))
        return -1;
    former_checkpoints_move (config->dir, log);
    know_masters (self, log);
    if (!adopts)
        self->local_key = self->key;
    self->rekeyed[0] = self->rekeyed[1] = self->key;
    self->keyring = keyring_new ();
    process_permit_adopted (self->adoption, self->keyring, CONTROL_DOMAIN);
    runtime_config_t runtime = {
        .name = config->name,
        .key = self->id,
        .log = log,
        .io_threads = capacity_io_threads (capacity_find (""), CAPACITY_WORKER_THREADS)};
    self->runtime = runtime_new (&runtime, error);
    if (!self->runtime)
        return -1;
    runtime_route (self->runtime, false, "link");
    runtime_route (self->runtime, true, "lane");
    if (start_links (self, error) || compose_services (self, log, error))
        return -1;
    self->services = host_new (
        self->runtime,
        &(child_t){.behaviour = &node_behaviour, .name = "services", .args = &self->service_node},
        error);
    return self->services ? 0 : -1;
}

worker_node_t *worker_node_new (const worker_config_t *config, bool alone, const reexec_t *reexec,
                                activity_watcher_t watcher, log_t *log, nexus_error_t *error)
{
    worker_node_t *self = memory_new (sizeof (*self));
    self->config = config;
    self->process.alone = alone;
    self->restarter.reexec = reexec;
    self->watcher = watcher;
    self->adoption = reexec ? reexec->adoption : NULL;
    self->lock = self->door.listen_fd = -1;
    arena_init (&self->arena, 0, NULL, 0);
    if (make_dir_absolute (self, error) || start (self, log, error))
        worker_node_destroy (&self);
    return self;
}

void worker_node_stop (worker_node_t *self, bool now)
{
    address_t executor = address_local ("executor", 0), root = address_local ("services", 0);
    tasks_stop_t stop = {.now = now};
    message_t *message = message_new (&tasks_stop_record, &stop, NULL, &executor, &root);
    runtime_send (self->runtime, &message);
}

void worker_node_restart (worker_node_t *self)
{
    address_t restarter = address_local (RESTARTER_ACTOR, 0), root = address_local ("services", 0);
    message_t *message = message_new (&restart_order_record, &(restart_order_t){.begin = true},
                                      NULL, &restarter, &root);
    runtime_send (self->runtime, &message);
}

void worker_node_destroy (worker_node_t **self_p)
{
    worker_node_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    zactor_destroy (&self->services);
    if (adoption_has_begun (self->adoption))
        leave_node (self);
    if (self->door.listen_fd != -1)
        close (self->door.listen_fd);
    sandbox_destroy (&self->sandbox);
    cgroup_tree_destroy (&self->cgroups);
    gpu_names_destroy (&self->gpus.names);
    zactor_destroy (&self->links);
    runtime_destroy (&self->runtime);
    state_store_destroy (&self->states);   /* when all states are on disk */
    shared_memory_destroy (&self->memory); /* when no message has a payload in it */
    if (self->keyring)
        keyring_release (&self->keyring);
    keypair_wipe (&self->key);
    keypair_wipe (&self->local_key);
    keypair_wipe (&self->rekeyed[0]);
    keypair_wipe (&self->rekeyed[1]);
    if (self->lock >= 0)
        close (self->lock);
    arena_reset (&self->arena);
    free (self);
}

void worker_node_pipes (worker_node_t *self, zsock_t *ret_pipes[2])
{
    ret_pipes[0] = zactor_sock (self->services);
    ret_pipes[1] = zactor_sock (self->links);
}
