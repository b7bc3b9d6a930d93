/*  command - defines the records of the ledger's commands */
#include "actors/protocol/messages/command.h"

/* clang-format off */
#define RECORD_SELF submit_job_t
RECORD_DEFINE (submit_job, 200, 0, "Submit a job.", SUBMIT_JOB)
#undef RECORD_SELF
#define RECORD_SELF end_job_t
RECORD_DEFINE (end_job, 201, 0, "End a job.", END_JOB)
#undef RECORD_SELF
#define RECORD_SELF place_t
RECORD_DEFINE (place, 0, 0, "Where a rank or a shard goes.", PLACE)
#undef RECORD_SELF
#define RECORD_SELF place_job_t
RECORD_DEFINE (place_job, 202, 0, "Give waiting ranks and shards their workers.", PLACE_JOB)
#undef RECORD_SELF
#define RECORD_SELF explain_job_t
RECORD_DEFINE (explain_job, 203, 0, "Say why a job waits.", EXPLAIN_JOB)
#undef RECORD_SELF
#define RECORD_SELF update_tasks_t
RECORD_DEFINE (update_tasks, 204, 0, "Record what a worker reports.", UPDATE_TASKS)
#undef RECORD_SELF
#define RECORD_SELF add_metrics_t
RECORD_DEFINE (add_metrics, 205, 0, "Record metric values.", ADD_METRICS)
#undef RECORD_SELF
#define RECORD_SELF add_worker_t
RECORD_DEFINE (add_worker, 206, 0, "Let a worker in.", ADD_WORKER)
#undef RECORD_SELF
#define RECORD_SELF set_worker_t
RECORD_DEFINE (set_worker, 207, 0, "Change a worker.", SET_WORKER)
#undef RECORD_SELF
#define RECORD_SELF remove_worker_t
RECORD_DEFINE (remove_worker, 208, 0, "Revoke a worker.", REMOVE_WORKER)
#undef RECORD_SELF
#define RECORD_SELF trust_worker_t
RECORD_DEFINE (trust_worker, 1140, 0, "Let a guest get the secrets of a user.", TRUST_WORKER)
#undef RECORD_SELF
#define RECORD_SELF set_master_t
RECORD_DEFINE (set_master, 209, 0, "Record a master.", SET_MASTER)
#undef RECORD_SELF
#define RECORD_SELF add_join_token_t
RECORD_DEFINE (add_join_token, 210, 0, "Record a join token.", ADD_JOIN_TOKEN)
#undef RECORD_SELF
#define RECORD_SELF kv_put_t
RECORD_DEFINE (kv_put, 211, 0, "Write an entry of the key-value store.", KV_PUT)
#undef RECORD_SELF
#define RECORD_SELF kv_delete_t
RECORD_DEFINE (kv_delete, 212, 0, "Delete an entry of the key-value store.", KV_DELETE)
#undef RECORD_SELF
#define RECORD_SELF change_masters_t
RECORD_DEFINE (change_masters, 213, 0, "Changes the list of masters.", CHANGE_MASTERS)
#undef RECORD_SELF
#define RECORD_SELF advance_clock_t
RECORD_DEFINE (advance_clock, 214, 0, "Advance the cluster clock.", ADVANCE_CLOCK)
#undef RECORD_SELF
#define RECORD_SELF set_run_files_t
RECORD_DEFINE (set_run_files, 215, 0, "Record the files of a run.", SET_RUN_FILES)
#undef RECORD_SELF
#define RECORD_SELF worker_command_t
RECORD_DEFINE (worker_command, 218, 0, "A command that a worker asks for.", WORKER_COMMAND)
#undef RECORD_SELF
#define RECORD_SELF user_command_t
RECORD_DEFINE (user_command, 225, 0, "A command that a user of the API asks for.", USER_COMMAND)
#undef RECORD_SELF
#define RECORD_SELF add_audit_t
RECORD_DEFINE (add_audit, 226, 0, "Record refusals.", ADD_AUDIT)
#undef RECORD_SELF
#define RECORD_SELF client_command_t
RECORD_DEFINE (client_command, 219, 0, "A command that is applied at most once.", CLIENT_COMMAND)
#undef RECORD_SELF
#define RECORD_SELF add_api_token_t
RECORD_DEFINE (add_api_token, 220, 0, "Add a token for the API.", ADD_API_TOKEN)
#undef RECORD_SELF
#define RECORD_SELF revoke_api_token_t
RECORD_DEFINE (revoke_api_token, 221, 0, "Revoke a token for the API.", REVOKE_API_TOKEN)
#undef RECORD_SELF
#define RECORD_SELF rotate_api_token_t
RECORD_DEFINE (rotate_api_token, 222, 0, "Replace the secret of a token.", ROTATE_API_TOKEN)
#undef RECORD_SELF
#define RECORD_SELF use_api_token_t
RECORD_DEFINE (use_api_token, 223, 0, "Record that a token is in use.", USE_API_TOKEN)
#undef RECORD_SELF
#define RECORD_SELF add_plugin_t
RECORD_DEFINE (add_plugin, 230, 0, "Add a key of a plugin.", ADD_PLUGIN)
#undef RECORD_SELF
#define RECORD_SELF remove_plugin_t
RECORD_DEFINE (remove_plugin, 231, 0, "Remove keys of a plugin.", REMOVE_PLUGIN)
#undef RECORD_SELF
#define RECORD_SELF report_masters_t
RECORD_DEFINE (report_masters, 232, 0, "Say which masters have a problem.", REPORT_MASTERS)
#undef RECORD_SELF
#define RECORD_SELF set_stall_t
RECORD_DEFINE (set_stall, 233, 0, "Say that a job waits for the network.", SET_STALL)
#undef RECORD_SELF
#define RECORD_SELF shrink_job_t
RECORD_DEFINE (shrink_job, 240, 0, "Take workers from an elastic job.", SHRINK_JOB)
#undef RECORD_SELF
/* clang-format on */

int worker_refuse_name (const char *name, const char *why, nexus_error_t *error)
{
    return nexus_error_set (error, NEXUS_EXISTS,
                            "there is a worker \"%s\" with another key: choose another name with "
                            "--name, or remove it first. It is not replaced, because %s",
                            name, why);
}
