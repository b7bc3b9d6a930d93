/*  pools - the file of nexus autoscale: which machines it may add, and with which commands */
#pragma once

#include "actors/protocol/messages/cluster.h"

enum { POOLS_MAX = 32, POOLS_MACHINES_MAX = 500 };

/* clang-format off */
#define MACHINE_SIZE(F) \
    F (REAL, cpu, _, .flags = RECORD_REQUIRED, .min = 0.01, .max = 65536, .unit = "cores", .doc = "CPU cores that its worker offers.") \
    F (UINT, memory, _, .flags = RECORD_REQUIRED, .min = 1048576, .unit = "bytes", .doc = "Memory that its worker offers.") \
    F (UINT, gpus, _, .max = 1024, .doc = "GPUs.") \
    F (STRING, gpu_model, _, .max = 95, .doc = "Name of the GPUs, as nexus worker show prints it.") \
    F (UINT, gpu_memory, _, .unit = "bytes", .doc = "Memory of each GPU.") \
    F (MAP, labels, _, .max = 64, .doc = "Labels of its worker.")
RECORD_DECLARE (machine_size, MACHINE_SIZE)

#define MACHINE_POOL(F) \
    F (STRING, name, _, .flags = RECORD_REQUIRED, .min = 1, .max = 20, .doc = "The names of its machines begin with it. Lower-case letters, digits and '-'.") \
    F (STRING, site, _, .flags = RECORD_REQUIRED, .min = 1, .max = 63, .doc = "The site that its workers join.") \
    F (RECORD, machine, machine_size, .flags = RECORD_REQUIRED, .doc = "The size of one machine.") \
    F (UINT, min, _, .max = 500, .doc = "Machines that stay, also without work.") \
    F (UINT, max, _, .flags = RECORD_REQUIRED, .max = 500, .doc = "The most machines; 500 in all pools together.") \
    F (UINT, idle_ms, _, .name = "idle", .def = "10m", .max = 31536000000, .unit = "ms", .doc = "A machine is removed when it has been idle for this long.") \
    F (REAL, price_hour, _, .def = "-1", .min = -1, .max = 1e9, .doc = "Price of one machine for an hour; -1: that of the site.") \
    F (BOOL, grow_elastic, _, .def = "true", .doc = "Also add machines for elastic jobs that run and can use more ranks.") \
    F (STRINGS, add, _, .flags = RECORD_REQUIRED | RECORD_COMMAND, .min = 1, .max = 256, .doc = "Command that creates the machine NEXUS_MACHINE. It runs at most once for a name.") \
    F (STRINGS, remove, _, .flags = RECORD_REQUIRED | RECORD_COMMAND, .min = 1, .max = 256, .doc = "Command that deletes that machine. It must succeed if the machine does not exist.") \
    F (UINT, command_timeout_ms, _, .name = "command_timeout", .def = "5m", .min = 1000, .max = 86400000, .unit = "ms", .doc = "A command is killed after this time.") \
    F (UINT, join_timeout_ms, _, .name = "join_timeout", .def = "10m", .min = 1000, .max = 86400000, .unit = "ms", .doc = "A machine is removed if it has not joined this long after its add command.") \
    F (UINT, lost_timeout_ms, _, .name = "lost_timeout", .def = "15m", .max = 31536000000, .unit = "ms", .doc = "A machine is removed when its worker has been lost for this long.")
RECORD_DECLARE (machine_pool, MACHINE_POOL)

#define AUTOSCALE_FILE(F) \
    F (RECORDS, pools, machine_pool, .flags = RECORD_REQUIRED, .min = 1, .max = 32, .doc = "Among pools of equal price, the first one is preferred.") \
    F (STRING, master, _, .max = 255, .doc = "https://HOST:PORT at which new machines reach a master; empty: the address that this command uses.") \
    F (UINT, interval_ms, _, .name = "interval", .def = "5s", .min = 100, .max = 600000, .unit = "ms", .doc = "Time between two looks at the cluster.") \
    F (UINT, takeover_ms, _, .name = "takeover", .def = "30s", .min = 1000, .max = 3600000, .unit = "ms", .doc = "How long a new autoscaler waits for a sign of life from the previous one.")
RECORD_DECLARE (autoscale_file, AUTOSCALE_FILE)
/* clang-format on */

/*  Reads and checks YAML text. The error names path and has a line for each fault. */
int pools_parse (const char *text, size_t size, const char *path, arena_t *arena,
                 autoscale_file_t *ret_file, nexus_error_t *error);

/*  Returns the pool with this name, or NULL. */
const machine_pool_t *pools_find (const autoscale_file_t *file, const char *name);

/*  Returns what one machine of the pool offers. */
resources_t pool_resources (const machine_pool_t *pool);

/*  Returns in the arena all that a worker offers less than its pool promises; "" if it lacks nothing. */
const char *pool_compare (const machine_pool_t *pool, const worker_t *worker, arena_t *arena);
