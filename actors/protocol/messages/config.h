/*  config - the configuration files of masters, workers and clients */
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "runtime/log.h"
#include "storage/raft_log.h"

/* clang-format off */

#define LOG_CONFIG(F) \
    F (ENUM, level, log_level_name, .def = "info", .doc = "debug, info, warning or error.") \
    F (BOOL, json, _, .doc = "JSON lines instead of logfmt.") \
    F (STRING, file, _, .max = 1024, .doc = "Appended to. Empty: standard error, or on a terminal DIR/node.log.")
#define LOG_LEVEL_NAMES(E) E (LOG_LEVEL_DEBUG, "debug") E (LOG_LEVEL_INFO, "info") E (LOG_LEVEL_WARNING, "warning") E (LOG_LEVEL_ERROR, "error")
extern const record_choices_t log_level_name_choices; /* of log_level_t */
RECORD_DECLARE (log_config, LOG_CONFIG)

#define DURABILITY_NAMES(E) \
    E (RAFT_LOG_JOURNALED, "journaled") E (RAFT_LOG_PIPELINED, "pipelined") E (RAFT_LOG_STRICT, "strict")
extern const record_choices_t durability_choices; /* of raft_log_durability_t */

#define PEER_CONFIG(F) \
    F (STRING, name, _, .flags = RECORD_REQUIRED, .min = 1, .max = 63, .doc = "The master's name.") \
    F (KEY, key, _, .flags = RECORD_REQUIRED, .doc = "Its public key: nexus key FILE.") \
    F (STRING, endpoint, _, .flags = RECORD_REQUIRED, .min = 1, .max = 200, .doc = "tcp://HOST:PORT of its link.") \
    F (STRING, api, _, .max = 200, .doc = "https://HOST:PORT of its API.")
RECORD_DECLARE (peer_config, PEER_CONFIG)

#define API_CONFIG(F) \
    F (STRING, bind, _, .def = "127.0.0.1", .max = 200, .doc = "Address to listen on.") \
    F (UINT, port, _, .def = "7443", .max = 65535, .doc = "Port; 0: any free one.") \
    F (STRING, certificate, _, .max = 1024, .doc = "PEM file. Created and renewed by the master if it does not exist. Empty: api-cert.pem in the directory of the node.") \
    F (STRING, key, _, .max = 1024, .doc = "PEM file; empty: api-key.pem in the node's directory.") \
    F (STRING, tokens, _, .max = 1024, .doc = "File of the first administrators' tokens, which are valid on this master only: one BLAKE2b-256 hash (hex), a name and a role (viewer, submitter, operator, admin or joiner) a line. Empty: api-tokens in the node's directory.") \
    F (STRING, client_authority, _, .max = 1024, .doc = "PEM file of the authorities whose client certificates let workers join, and of their revocation lists (CRL). Empty: workers need a join token.") \
    F (UINT, grpc_port, _, .def = "7444", .max = 65535, .doc = "Port of the gRPC API; 0: any free one.") \
    F (STRINGS, names, _, .since = 2, .max = 16, .doc = "Further DNS names or addresses for the certificate, such as one name for all masters.") \
    F (STRING, user_authority, _, .since = 2, .max = 1024, .doc = "PEM file of the authorities whose client certificates let users log in, and of their revocation lists (CRL). Empty: users need a token.") \
    F (UINT, open_port, _, .since = 6, .max = 65535, .doc = "A further port, on all addresses. nexus invite sets it for the master of nexus up. 0: none.")
RECORD_DECLARE (api_config, API_CONFIG)

/*  The output of ranks, on a worker or a master. */
#define OUTPUT_CONFIG(F) \
    F (UINT, keep_ms, _, .name = "keep", .def = "7d", .min = 1000, .max = 31536000000, .unit = "ms", .doc = "How long the output of a run is kept after its last change.") \
    F (UINT, bytes_max, _, .name = "size", .def = "4GiB", .min = 1048576, .unit = "bytes", .doc = "Limit for the output of all runs together. The oldest is deleted first.") \
    F (UINT, copy_bytes, _, .name = "copy", .def = "1MiB", .max = 67108864, .unit = "bytes", .doc = "How much of each run, from its end, the masters keep for the time after the worker is gone. 0: nothing.")
RECORD_DECLARE (output_config, OUTPUT_CONFIG)

/*  The files of jobs on a master. */
#define FILES_CONFIG(F) \
    F (UINT, bytes_max, _, .name = "size", .def = "1TiB", .min = 1048576, .unit = "bytes", .doc = "Limit for the files and outputs of all jobs together. They also leave a reserve on the disk.") \
    F (UINT, job_bytes, _, .name = "job_size", .def = "512GiB", .unit = "bytes", .doc = "Limit for the files that travel with one job.") \
    F (UINT, keep_ms, _, .name = "keep", .def = "7d", .min = 1000, .max = 31536000000, .unit = "ms", .doc = "How long the submitted files of a job are kept after its end. Outputs, models and checkpoints stay until a purge.") \
    F (UINT, bytes_per_second, _, .name = "bandwidth", .def = "8GiB", .min = 1048576, .max = 10485760000, .unit = "bytes", .doc = "What other nodes may read from this master, per second.") \
    F (UINT, checkpoint_bytes, _, .name = "checkpoints", .def = "1TiB", .unit = "bytes", .doc = "Limit for the copies of the checkpoints of all jobs together. One rank may use half of it. 0: none are kept.")
RECORD_DECLARE (files_config, FILES_CONFIG)

#define TUNNEL_CONFIG(F) \
    F (UINT, bytes_per_second, _, .name = "bandwidth", .def = "12MiB", .max = 10485760000, .unit = "bytes", .doc = "What this master forwards between workers that cannot reach each other, per second. Jobs share it equally. 0: no limit.")
RECORD_DECLARE (tunnel_config, TUNNEL_CONFIG)

#define MASTER_CONFIG(F) \
    F (STRING, name, _, .flags = RECORD_REQUIRED, .min = 1, .max = 63, .doc = "Unique in the cluster; must be among masters.") \
    F (STRING, site, _, .def = "default", .max = 63, .doc = "The site of this node.") \
    F (STRING, dir, _, .flags = RECORD_REQUIRED, .min = 1, .max = 1024, .doc = "Its directory: keys, log, ledger. No other node may use it.") \
    F (STRING, bind, _, .flags = RECORD_REQUIRED, .min = 1, .max = 200, .doc = "tcp://ADDRESS:PORT to listen on.") \
    F (RECORDS, masters, peer_config, .flags = RECORD_REQUIRED, .min = 1, .max = 32, .doc = "All masters, including this one. For a new cluster: the initial masters; the list must be the same on all of them. With join: the existing masters and this one. Ignored as soon as the master knows the current list from the cluster.") \
    F (BOOL, join, _, .doc = "true: this master joins an existing cluster. At its first start it waits for nexus master add. false: its first start creates a new cluster with the masters above.") \
    F (STRING, root, _, .flags = RECORD_REQUIRED, .max = 1024, .doc = "File of the cluster's root key.") \
    F (RECORD, api, api_config, .doc = "The HTTPS API.") \
    F (UINT, election_ms_min, _, .name = "election_timeout_min", .def = "150ms", .min = 20, .max = 60000, .unit = "ms", .doc = "Lower limit of the election timeout, which follows the measured times of network and disk. After one to two timeouts without a message of the leader, a master starts an election.") \
    F (UINT, election_ms_max, _, .name = "election_timeout_max", .def = "10s", .min = 20, .max = 60000, .unit = "ms", .doc = "And never longer.") \
    F (UINT, snapshot_entries, _, .def = "100000", .min = 10, .doc = "Log entries after which the ledger is copied, and the log shortened.") \
    F (UINT, snapshot_interval_ms, _, .name = "snapshot_interval", .def = "10s", .max = 86400000, .unit = "ms", .doc = "At least so long after the last time: under a heavy load copies would follow each other otherwise.") \
    F (UINT, snapshot_log_bytes, _, .name = "snapshot_log_size", .def = "1GiB", .min = 1048576, .max = 8589934592, .unit = "bytes", .doc = "Size of the log from which on that happens, however few the entries, or soon after the last time.") \
    F (UINT, snapshot_bytes_per_second, _, .name = "snapshot_bandwidth", .def = "32MiB", .min = 1048576, .max = 10485760000, .unit = "bytes", .doc = "What copies may take of this master's network, per second.") \
    F (RECORD, files, files_config, .doc = "The files and outputs of jobs.") \
    F (ENUM, durability, durability, .def = "journaled", .doc = "How the log reaches the disk, always safe. journaled: one flush a write, of a small file in front of LMDB; pipelined: LMDB only, one flush a write under load, two otherwise; strict: two.") \
    F (UINT, lost_ms_min, _, .name = "lost_after_min", .def = "3s", .min = 100, .max = 3600000, .unit = "ms", .doc = "Silence after which a worker is lost. The masters fit it to each worker's round trips, but it is never shorter; a third of it if the connection broke.") \
    F (UINT, lost_ms_max, _, .name = "lost_after_max", .def = "1m", .min = 100, .max = 3600000, .unit = "ms", .doc = "And never longer.") \
    F (UINT, unreachable_ms, _, .name = "unreachable_timeout", .def = "15m", .max = 2592000000, .unit = "ms", .doc = "When more than half of the workers of a site, or of the cluster, fall silent together, the masters suspect the network: these workers are unreachable, and count as lost only after this time. 0: at once.") \
    F (UINT, workers_max, _, .name = "max_workers", .max = 1000000, .doc = "No more workers than this may join. Use the same value on all masters. 0: no limit.") \
    F (RECORD, log, log_config, .doc = "Log.") \
    F (RECORD, output, output_config, .doc = "The output of ranks.") \
    F (RECORD, tunnel, tunnel_config, .since = 2, .doc = "Tunnels through this master.") \
    F (UINT, worker_key_ms, _, .name = "worker_key_lifetime", .since = 2, .def = "30d", .max = 315360000000, .unit = "ms", .doc = "The leader replaces the key of each worker before it is so old. 0: only on request. Use the same value on all masters.")
RECORD_DECLARE (master_config, MASTER_CONFIG)

#define LANE_CONFIG(F) \
    F (STRING, bind, _, .def = "auto", .max = 200, .doc = "tcp://ADDRESS:PORT of the data lane (port *: any free one). auto: all addresses, at port 7500 or else a free one. none, or empty: this worker hosts no aggregators and no tunnels.") \
    F (STRING, advertise, _, .max = 200, .doc = "A further tcp://HOST:PORT at which others reach it, such as a port that a router forwards.")
RECORD_DECLARE (lane_config, LANE_CONFIG)

#define MEMORY_LIMITS(E) E (MEMORY_LIMIT_WARN, "warn") E (MEMORY_LIMIT_ENFORCE, "enforce") E (MEMORY_LIMIT_TOTAL, "total")
RECORD_ENUM (memory_limit, MEMORY_LIMITS)

#define TASKS_CONFIG(F) \
    F (STRING, user, _, .max = 63, .doc = "User that tasks run as. The worker must be started by root. Empty: the worker's own user.") \
    F (BOOL, sandbox, _, .def = "true", .doc = "Keep tasks from the files and processes of nodes. false: tasks may do whatever their user may.") \
    F (STRINGS, hide, _, .max = 64, .doc = "Files and directories to hide from tasks, in addition to the directory of the worker, its token file, /etc/nexus, ~/.config/nexus and ~/.local/share/nexus. List the directories of other nodes on this machine.") \
    F (ENUM, memory_limit, memory_limit, .def = "warn", .since = 2, .doc = "What happens to a rank that uses more than its resources.memory. enforce: it is killed. warn: it continues, with a warning. total: as enforce, and all jobs together get no more than the worker offers. nexus up and nexus worker --master write total for a new worker.") \
    F (BOOL, isolate, _, .since = 3, .doc = "Each job gets a home, /tmp, /dev/shm and processes of its own. It sees only the system, the worker's Python, its GPUs and the shared folders.") \
    F (STRINGS, share, _, .since = 3, .max = 64, .doc = "Absolute paths that jobs may read in spite of isolate, and in an image. With :rw at its end, they may also write there.") \
    F (BOOL, allow_unprotected, _, .since = 3, .doc = "If the system has neither namespaces nor Landlock, run the jobs of one user at a time. Without it, a worker with isolate does not start there.") \
    F (STRINGS, users, _, .since = 3, .max = 256, .doc = "Accept only the jobs of these users of the cluster. Empty: of all.") \
    F (BOOL, limit_cpu, _, .since = 3, .doc = "Hold each rank to the cores that its job has asked for.") \
    F (BOOL, no_exec, _, .since = 3, .doc = "Refuse nexus job exec.") \
    F (BOOL, no_forward, _, .since = 3, .doc = "Refuse nexus job forward.")
RECORD_DECLARE (tasks_config, TASKS_CONFIG)

/*  The files of jobs on a worker. */
#define TASK_FILES_CONFIG(F) \
    F (UINT, cache_bytes, _, .name = "cache", .def = "4GiB", .min = 1048576, .unit = "bytes", .doc = "Limit for files that were fetched for jobs. Those that were not used for longest are deleted first.") \
    F (UINT, outputs_bytes, _, .name = "outputs", .def = "512GiB", .unit = "bytes", .doc = "Limit for the outputs that one run may send to the masters.") \
    F (UINT, keep_ms, _, .name = "keep", .def = "7d", .min = 1000, .max = 31536000000, .unit = "ms", .doc = "How long the working directory of an ended job is kept after its last change.") \
    F (UINT, keep_bytes, _, .name = "size", .def = "20GiB", .unit = "bytes", .doc = "Limit for all these directories together. The oldest are deleted first.") \
    F (UINT, checkpoint_bytes_per_second, _, .name = "checkpoint_bandwidth", .def = "8GiB", .min = 65536, .max = 10485760000, .unit = "bytes", .doc = "What this worker sends of checkpoints to the masters, per second.") \
    F (UINT, environment_bytes, _, .name = "environments", .def = "50GiB", .since = 2, .unit = "bytes", .doc = "Limit for the virtual environments of jobs and the results of their setup commands. Those that were not used for longest are deleted first.")
RECORD_DECLARE (task_files_config, TASK_FILES_CONFIG)

#define WORKER_CONFIG(F) \
    F (STRING, name, _, .flags = RECORD_REQUIRED, .min = 1, .max = 63, .doc = "Unique in the cluster.") \
    F (STRING, site, _, .def = "default", .max = 63, .doc = "The site of this node.") \
    F (STRING, dir, _, .flags = RECORD_REQUIRED, .min = 1, .max = 1024, .doc = "Its directory: key, tasks, logs. No other node may use it.") \
    F (RECORDS, masters, peer_config, .flags = RECORD_REQUIRED, .min = 1, .max = 32, .doc = "The masters, or some of them. The worker learns the others from these and stores the list in DIR/masters.") \
    F (STRING, token, _, .max = 1024, .doc = "File of the join token; needed until the worker has joined.") \
    F (RECORD, resources, resources, .doc = "What it offers. cpu 0: all cores that it may use. gpus 0: all that the NVIDIA driver finds. Without a driver, the number of GPUs is taken as it is.") \
    F (STRING, address, _, .max = 255, .doc = "Address at which ranks on other workers reach those on this one, for jobs with launch: torchrun. Empty: that of the data lane, or else the one that this machine uses towards the masters.") \
    F (RECORD, lane, lane_config, .doc = "Its data lane.") \
    F (MAP, labels, _, .max = 64, .doc = "Free text for users and programs.") \
    F (RECORD, tasks, tasks_config, .doc = "The user of tasks, the files that they can see, and their memory.") \
    F (RECORD, files, task_files_config, .doc = "The files of jobs.") \
    F (UINT, heartbeat_ms, _, .name = "heartbeat_interval", .def = "500ms", .min = 10, .max = 60000, .unit = "ms", .doc = "It reports to the masters at least so often. A cluster of more than 1,000 workers may ask for a longer interval.") \
    F (RECORD, log, log_config, .doc = "Log.") \
    F (RECORD, output, output_config, .doc = "The output of ranks.") \
    F (STRINGS, master_urls, _, .since = 2, .max = 9, .doc = "Further addresses at which the worker tries each master: https://HOST:PORT. nexus worker --master URL writes the one by which it has joined.") \
    F (UINT, gpu_parts, _, .since = 3, .def = "1", .max = 64, .doc = "So many workers of this machine divide its GPUs, in turn. It has no effect if resources.gpus is above 0.") \
    F (UINT, gpu_part, _, .since = 3, .max = 64, .doc = "Which of them this one is, from 0. With gpu_parts or more, it offers no GPU.") \
    F (BOOL, ephemeral, _, .since = 3, .doc = "It leaves the cluster for good when it stops, and the masters remove it when it is gone. It counts only when the worker joins.") \
    F (UINT, idle_timeout_ms, _, .since = 3, .name = "idle_timeout", .max = 31536000000, .unit = "ms", .doc = "With ephemeral: it also leaves when it has been idle for so long. 0: never.")
RECORD_DECLARE (worker_config, WORKER_CONFIG)

/*  The configuration of `nexus` as a client. nexus up writes it. */
#define CLIENT_CONFIG(F) \
    F (STRINGS, endpoints, _, .flags = RECORD_REQUIRED, .min = 1, .max = 32, .doc = "https://HOST:PORT of the masters' APIs; any of them will do.") \
    F (STRING, token, _, .flags = RECORD_SECRET, .max = 200, .doc = "Bearer token.") \
    F (STRING, authority, _, .max = 1024, .doc = "PEM file of the certificates to trust.") \
    F (BOOL, system_authorities, _, .doc = "Trust every authority of this machine's certificate store, too.") \
    F (STRING, certificate, _, .since = 2, .max = 1024, .doc = "PEM file of a client certificate, instead of a token.") \
    F (STRING, key, _, .since = 2, .max = 1024, .doc = "PEM file of its private key. Empty: the file of the certificate has it.")
RECORD_DECLARE (client_config, CLIENT_CONFIG)

/* clang-format on */
