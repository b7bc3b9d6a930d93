/*  config - defines the records of the configuration files */
#include "actors/protocol/messages/config.h"

/* clang-format off */
RECORD_ENUM_DEFINE (log_level_name, LOG_LEVEL_NAMES)
RECORD_ENUM_DEFINE (durability, DURABILITY_NAMES)
RECORD_ENUM_DEFINE (memory_limit, MEMORY_LIMITS)

#define RECORD_SELF log_config_t
RECORD_DEFINE (log_config, 0, 0, "Log.", LOG_CONFIG)
#undef RECORD_SELF
#define RECORD_SELF peer_config_t
RECORD_DEFINE (peer_config, 0, 0, "A master, as other nodes know it.", PEER_CONFIG)
#undef RECORD_SELF
#define RECORD_SELF api_config_t
RECORD_DEFINE (api_config, 0, 0, "The HTTPS API.", API_CONFIG)
#undef RECORD_SELF
#define RECORD_SELF output_config_t
RECORD_DEFINE (output_config, 0, 0, "The output of ranks.", OUTPUT_CONFIG)
#undef RECORD_SELF
#define RECORD_SELF files_config_t
RECORD_DEFINE (files_config, 0, 0, "The files of jobs on a master.", FILES_CONFIG)
#undef RECORD_SELF
#define RECORD_SELF tunnel_config_t
RECORD_DEFINE (tunnel_config, 0, 0, "Tunnels through a master.", TUNNEL_CONFIG)
#undef RECORD_SELF
#define RECORD_SELF master_config_t
RECORD_DEFINE (master_config, 0, 0, "Configuration file of a master.", MASTER_CONFIG)
#undef RECORD_SELF
#define RECORD_SELF lane_config_t
RECORD_DEFINE (lane_config, 0, 0, "Data lane of a worker.", LANE_CONFIG)
#undef RECORD_SELF
#define RECORD_SELF tasks_config_t
RECORD_DEFINE (tasks_config, 0, 0, "Tasks of a worker.", TASKS_CONFIG)
#undef RECORD_SELF
#define RECORD_SELF task_files_config_t
RECORD_DEFINE (task_files_config, 0, 0, "The files of jobs on a worker.", TASK_FILES_CONFIG)
#undef RECORD_SELF
#define RECORD_SELF worker_config_t
RECORD_DEFINE (worker_config, 0, 0, "Configuration file of a worker.", WORKER_CONFIG)
#undef RECORD_SELF
#define RECORD_SELF client_config_t
RECORD_DEFINE (client_config, 0, 0, "Configuration file of the nexus command as a client.", CLIENT_CONFIG)
#undef RECORD_SELF
/* clang-format on */
