/*  operations - the table of operations that a program or a user can call */
#include "actors/gateway/api/operations.h"

#include "actors/gateway/api/accounting.h"
#include "actors/gateway/api/drills.h"
#include "actors/gateway/api/handlers.h"
#include "actors/gateway/api/job_arrays.h"
#include "actors/gateway/api/models.h"
#include "actors/gateway/api/roots.h"
#include "actors/gateway/api/scaling.h"
#include "actors/gateway/api/sessions.h"
#include "actors/gateway/api/sites.h"
#include "actors/gateway/api/stacks.h"
#include "actors/gateway/api/storage.h"
#include "actors/gateway/api/terms.h"
#include "actors/gateway/api/usage.h"
#include "actors/gateway/api/users.h"
#include "actors/protocol/tables/anomaly.h"
#include "actors/protocol/messages/api_paths.h"
#include "actors/protocol/messages/bundle.h"
#include "actors/protocol/messages/chunk_batch.h"
#include "actors/protocol/messages/command.h"
#include "actors/protocol/messages/invitation.h"
#include "actors/protocol/messages/model_download.h"
#include "actors/protocol/messages/job_plan.h"
#include "actors/protocol/messages/plugin.h"
#include "actors/protocol/messages/restart.h"
#include "actors/protocol/messages/rotation.h"
#include "actors/protocol/messages/scaling.h"
#include "actors/protocol/tables/secret.h"

#include <stdlib.h>
#include <string.h>

enum {
    READS = OPERATION_READS,
    AT_ONCE = OPERATION_AT_ONCE,
    CREATES = OPERATION_CREATES,
    CONTINUES = OPERATION_CONTINUES,
    RECORDED = OPERATION_RECORDED,
    AT_SITES = OPERATION_AT_SITES,
    TAKES_SECRET = OPERATION_TAKES_SECRET
};

enum { KEY_BYTES_MAX = 200 };

/* clang-format off */
const operation_t operations[] = {
    { "getClusterStatus", "GET /api/v1/cluster/status", "cluster", API_VIEWER, api_get_cluster_status,
      NULL, &cluster_status_record, READS, "Show the leader, the masters, and how many workers and jobs there are" },
    { "getRaft", "GET /api/v1/raft", "cluster", API_VIEWER, api_get_raft,
      NULL, &raft_overview_record, READS | AT_ONCE, "Show the Raft state of each master that answers within a second" },
    { "getRoots", "GET /api/v1/cluster/roots", "cluster", API_VIEWER, api_get_roots,
      NULL, &root_status_record, READS, "List the cluster's root keys, and what does not have the current one yet" },
    { "rotateRoot", "POST /api/v1/cluster/roots/rotate", "cluster", API_ADMIN, api_rotate_root,
      &root_prepare_record, &root_status_record, 0, "Replace the root key. The former one stays trusted. Secrets and memberships follow after the answer" },
    { "retireRoot", "POST /api/v1/cluster/roots/retire", "cluster", API_ADMIN, api_retire_root,
      &root_retirement_record, &root_status_record, 0, "End the former root keys, with their join tokens and invitations; 409 while something has one" },

    { "readEvents", "GET /api/v1/events", "cluster", API_VIEWER, api_read_events,
      &event_query_record, &event_list_record, READS, "Read what has happened to jobs, ranks, workers, masters and sites; with wait: as soon as something happens" },
    { "listAnomalies", "GET /api/v1/anomalies", "cluster", API_VIEWER, api_list_anomalies,
      &anomaly_query_record, &anomaly_list_record, READS, "List unusual traffic and connections, the newest first" },

    { "readAudit", "GET /api/v1/audit", "audit", API_ADMIN, api_read_audit,
      &audit_query_record, &audit_list_record, READS, "Read the audit: changes and refused requests, with user, address and result" },
    { "getAuditCheckpoints", "GET /api/v1/audit/checkpoints", "audit", API_ADMIN, api_get_audit_checkpoints,
      NULL, &audit_checkpoints_record, READS, "Show what masters and workers know of the audit: the number of entries and the root of their hash tree" },
    { "proveAudit", "GET /api/v1/audit/proof", "audit", API_ADMIN, api_prove_audit,
      &audit_range_record, &audit_proof_record, READS, "Prove that the audit continues an older one" },

    { "submitJob", "POST /api/v1/jobs", "jobs", API_SUBMITTER, api_submit_job,
      &job_spec_record, &job_record, AT_ONCE | CREATES | AT_SITES, "Submit a job; a repeated Idempotency-Key returns the same job" },
    { "planJob", "POST /api/v1/jobs/plan", "jobs", API_SUBMITTER, api_plan_job,
      &job_spec_record, &job_plan_record, READS | AT_SITES, "Show where a job would run, its cost and why other sites lose, or why it would wait. Nothing is submitted" },
    { "listJobs", "GET /api/v1/jobs", "jobs", API_VIEWER, api_list_jobs,
      &job_list_query_record, &job_list_record, READS, "List jobs, one page at a time; with wait: as soon as something has happened" },
    { "getJob", "GET /api/v1/jobs/{job_id}", "jobs", API_VIEWER, api_get_job,
      &job_query_record, &job_detail_record, READS, "Show a job, its ranks and its aggregators; with wait: as soon as it has changed" },
    { "stopJob", "POST /api/v1/jobs/{job_id}/stop", "jobs", API_SUBMITTER, api_stop_job,
      &job_name_record, &job_record, CONTINUES | AT_SITES, "Stop a job: its ranks are asked to stop, then killed" },
    { "resumeJob", "POST /api/v1/jobs/{job_id}/resume", "jobs", API_SUBMITTER, api_resume_job,
      &resume_request_record, &job_record, CREATES | AT_SITES, "Continue an ended job as a new one, from its model and its checkpoints. For other changes, submit a job with the field resume" },
    { "listJobModels", "GET /api/v1/jobs/{job_id}/models", "jobs", API_VIEWER, api_list_job_models,
      &model_list_query_record, &model_list_record, READS, "List the models that the masters keep of a job; with wait: as soon as the job has changed, or a requested model has come" },
    { "readModelFile", "GET /api/v1/jobs/{job_id}/model", "jobs", API_VIEWER, api_read_model_file,
      &model_file_query_record, &model_file_piece_record, READS, "Download a model of a job as a safetensors file, or a range of it. The ID of a model is its bundle in the list" },
    { "readModelContents", "GET /api/v1/jobs/{job_id}/model/contents", "jobs", API_VIEWER, api_read_model_contents,
      &model_contents_query_record, &model_contents_record, READS,
      "List the files of a model's folder, and say which tensors the model leaves out" },
    { "readModelChecksum", "GET /api/v1/jobs/{job_id}/model/checksum", "jobs", API_VIEWER, api_read_model_checksum,
      &model_checksum_query_record, &model_checksum_record, READS,
      "Compute the checksum of a range of a model's file, to check a download" },
    { "refreshJobModel", "POST /api/v1/jobs/{job_id}/models/refresh", "jobs", API_SUBMITTER, api_refresh_job_model,
      &job_name_record, &model_list_record, CONTINUES | AT_SITES, "Ask a running job for a fresh model. It is there when answered of the list has reached requested of this answer" },
    { "getJobArray", "GET /api/v1/job-arrays/{array_id}", "jobs", API_VIEWER, api_get_job_array,
      &job_array_query_record, &job_array_detail_record, READS, "Show how many jobs of an array wait, run and have ended; with wait: as soon as something has happened" },
    { "stopJobArray", "POST /api/v1/job-arrays/{array_id}/stop", "jobs", API_SUBMITTER, api_stop_job_array,
      &job_array_name_record, &job_array_detail_record, CONTINUES | AT_SITES, "Stop all jobs of an array" },
    { "execJob", "POST /api/v1/jobs/{job_id}/exec", "jobs", API_SUBMITTER, api_exec_job,
      &exec_request_record, &session_ticket_record, AT_SITES, "Get a ticket for a session that runs a command in a rank. Only for the job's owner and admins" },
    { "forwardJob", "POST /api/v1/jobs/{job_id}/forward", "jobs", API_SUBMITTER, api_forward_job,
      &forward_request_record, &session_ticket_record, AT_SITES, "Get a ticket for a session that connects to a port of a rank. Only for the job's owner and admins" },
    { "purgeJobs", "POST /api/v1/jobs/purge", "jobs", API_SUBMITTER, api_purge_jobs,
      &purge_request_record, &purge_result_record, AT_SITES, "Delete the files, outputs and checkpoints of ended jobs from the masters. Their records and logs stay" },
    { "readJobLogs", "GET /api/v1/jobs/{job_id}/logs", "jobs", API_VIEWER, api_read_job_logs,
      &log_query_record, &log_output_record, READS, "Read what a rank has written to stdout and stderr, by byte offset" },
    { "readJobLines", "GET /api/v1/jobs/{job_id}/lines", "jobs", API_VIEWER, api_read_job_lines,
      &lines_query_record, &job_lines_record, READS, "Read the output of all ranks as lines, in the order of time. Each line is: RANK.ATTEMPT TIME TEXT" },
    { "readJobMetrics", "GET /api/v1/jobs/{job_id}/metrics", "jobs", API_VIEWER, api_read_job_metrics,
      &metric_query_record, &metric_list_record, READS, "Read the values that a job has reported" },
    { "getJobUsage", "GET /api/v1/jobs/{job_id}/usage", "jobs", API_VIEWER, api_get_job_usage,
      &job_usage_query_record, &usage_report_record, READS, "Show the cores, the memory and the GPUs that the ranks of a job use, now and over time" },
    { "profileJob", "GET /api/v1/jobs/{job_id}/profile", "jobs", API_VIEWER, api_profile_job,
      &job_name_record, &job_profile_record, READS, "Measure where the time of a training goes: what each rank does in a round, and which one is the slowest" },
    { "readJobStacks", "GET /api/v1/jobs/{job_id}/stacks", "jobs", API_SUBMITTER, api_read_job_stacks,
      &stack_query_record, &job_stacks_record, READS | RECORDED, "Read the stacks of all processes of a job, with equal ones grouped; for its owner and admins" },

    { "listWorkers", "GET /api/v1/workers", "workers", API_VIEWER, api_list_workers,
      &worker_list_query_record, &worker_list_record, READS, "List all workers; with wait: as soon as something has happened" },
    { "getWorker", "GET /api/v1/workers/{worker_id}", "workers", API_VIEWER, api_get_worker,
      &worker_name_record, &worker_status_record, READS, "Show a worker" },
    { "listPaths", "GET /api/v1/paths", "workers", API_VIEWER, api_list_paths,
      &path_query_record, &worker_paths_record, READS, "List how the workers of running jobs reach each other, and why better ways have failed" },
    { "getScaling", "GET /api/v1/scaling", "workers", API_VIEWER, api_get_scaling,
      &scaling_query_record, &scaling_record, READS, "List what waits for which resources, and which workers are idle; with wait: as soon as that has changed" },
    { "getWorkerUsage", "GET /api/v1/workers/{worker_id}/usage", "workers", API_VIEWER, api_get_worker_usage,
      &worker_usage_query_record, &usage_report_record, READS, "Show the use of the cores, the memory and the GPUs of a worker, now and over time" },
    { "getWorkerTerms", "GET /api/v1/workers/{worker_id}/terms", "workers", API_VIEWER, api_get_worker_terms,
      &worker_terms_query_record, &worker_terms_record, READS, "Ask a worker which folders it shares, and whether it refuses sessions" },
    { "drainWorker", "POST /api/v1/workers/{worker_id}/drain", "workers", API_OPERATOR, api_drain_worker,
      &drain_request_record, &worker_record, CONTINUES | AT_SITES, "Take a worker out of service: its work moves to other workers; with wait: its jobs may finish first" },
    { "undrainWorker", "POST /api/v1/workers/{worker_id}/undrain", "workers", API_OPERATOR, api_undrain_worker,
      &worker_name_record, &worker_record, CONTINUES | AT_SITES, "Return a worker to service" },
    { "trustWorker", "POST /api/v1/workers/{worker_id}/trust", "workers", API_SUBMITTER, api_trust_worker,
      &worker_name_record, &worker_record, CONTINUES | AT_SITES, "Let a guest get your jobs with secrets" },
    { "restartWorker", "POST /api/v1/workers/{worker_id}/restart", "workers", API_OPERATOR, api_restart_worker,
      &restart_request_record, &restart_result_record, RECORDED | AT_SITES, "Restart a worker with the program that is installed now, and keep its ranks; answers when it is back" },
    { "rotateWorker", "POST /api/v1/workers/{worker_id}/rotate", "workers", API_OPERATOR, api_rotate_worker,
      &rotation_request_record, &worker_record, CONTINUES | AT_SITES, "Ask a worker for a new key; it has one when rotations has reached this rotations_wanted" },
    { "rotateWorkers", "POST /api/v1/workers/rotate", "workers", API_OPERATOR, api_rotate_workers,
      NULL, &rotation_list_record, CONTINUES | AT_SITES, "Ask all workers of your sites for new keys" },
    { "removeWorker", "POST /api/v1/workers/{worker_id}/remove", "workers", API_OPERATOR, api_remove_worker,
      &remove_request_record, &worker_record, AT_SITES, "Remove a worker and revoke its key: its work moves to other workers, its name becomes free" },

    { "listSites", "GET /api/v1/sites", "sites", API_VIEWER, api_list_sites,
      &site_query_record, &site_list_record, READS, "List the sites with their prices, and the round trips and rates between them" },
    { "setSite", "POST /api/v1/sites/{name...}", "sites", API_OPERATOR, api_set_site,
      &site_request_record, &site_info_record, AT_SITES, "Change the given prices of a site" },

    { "listUsers", "GET /api/v1/users", "users", API_VIEWER, api_list_users,
      NULL, &user_list_record, READS, "List the users with their shares, their quotas and what they use" },
    { "getAccounting", "GET /api/v1/accounting", "users", API_VIEWER, api_get_accounting,
      &accounting_query_record, &accounting_record, READS, "Sum the core hours, the GPU hours and the cost of a period for each user" },
    { "setUser", "POST /api/v1/users/{name}", "users", API_ADMIN, api_set_user,
      &user_request_record, &user_info_record, 0, "Change the share, the quota or the highest priority of a user" },

    { "startDrill", "POST /api/v1/drills", "drills", API_ADMIN, api_start_drill,
      &drill_request_record, &drill_record, CONTINUES, "Cut a site off from all others for a time. The cut begins 2 s later, and ends by itself" },
    { "listDrills", "GET /api/v1/drills", "drills", API_VIEWER, api_list_drills,
      NULL, &drill_list_record, READS, "List the last drills with their reports" },
    { "getDrill", "GET /api/v1/drills/{drill_id}", "drills", API_VIEWER, api_get_drill,
      &drill_query_record, &drill_record, READS, "Read the report of a drill, or wait for its next phase" },

    { "listMasters", "GET /api/v1/masters", "masters", API_VIEWER, api_list_masters,
      NULL, &master_info_list_record, READS, "List all masters: which ones vote, which one leads, which ones lag" },
    { "addMaster", "POST /api/v1/masters", "masters", API_ADMIN, api_add_master,
      &master_request_record, &master_record, CREATES, "Add a master as a learner: it receives the Raft log and does not vote" },
    { "inviteMaster", "POST /api/v1/masters/invite", "masters", API_ADMIN, api_invite_master,
      &invite_request_record, &invite_result_record, CREATES, "Let one machine become a master, and get the root key" },
    { "joinMaster", "POST /api/v1/masters/join", "masters", API_NO_ROLE, api_join_master,
      &master_join_request_record, &master_join_result_record, 0, "Add the bearer of an invitation as a learner, and return the root key, encrypted for it" },
    { "promoteMaster", "POST /api/v1/masters/{name}/promote", "masters", API_ADMIN, api_promote_master,
      &master_name_record, &master_record, 0, "Make a learner a voter; 409 while it lags, with the number of missing entries" },
    { "removeMaster", "POST /api/v1/masters/{name}/remove", "masters", API_ADMIN, api_remove_master,
      &master_name_record, &master_record, 0, "Remove a master and revoke its key; a leader transfers leadership first" },
    { "transferLeadership", "POST /api/v1/masters/transfer", "masters", API_OPERATOR, api_transfer_leadership,
      &transfer_request_record, &transfer_result_record, RECORDED, "Make another master the leader" },

    { "createJoinToken", "POST /api/v1/workers/tokens", "workers", API_JOINER, api_create_join_token,
      &join_token_request_record, &join_token_entry_record, AT_ONCE | CREATES | AT_SITES, "Add a join token; with a client certificate for one worker, at most an hour" },
    { "enrolWorker", "POST /api/v1/workers/enrol", "workers", API_NO_ROLE, api_enrol_worker,
      &enrol_request_record, &enrolment_record, 0, "Return the masters and the cluster's root to the bearer of a join token, signed by the root" },

    { "getCaller", "GET /api/v1/caller", "access", API_VIEWER, api_get_caller,
      NULL, &caller_info_record, READS | AT_ONCE, "Show the name and the role of your token, and what it may not do" },
    { "getAuthorities", "GET /api/v1/authorities", "access", API_NO_ROLE, api_get_authorities,
      NULL, &authorities_record, AT_ONCE, "Read the certificates of the cluster's authority in PEM form; after a rotation of the root, also the new one" },
    { "listTokens", "GET /api/v1/tokens", "access", API_ADMIN, api_list_tokens,
      &api_token_query_record, &api_token_list_record, READS, "List the tokens for the API, without their texts" },
    { "createToken", "POST /api/v1/tokens", "access", API_ADMIN, api_create_token,
      &api_token_request_record, &new_api_token_record, AT_ONCE | CREATES, "Create a token for the API. Only this answer has its text" },
    { "revokeToken", "POST /api/v1/tokens/{name}/revoke", "access", API_ADMIN, api_revoke_token,
      &api_token_name_record, NULL, AT_ONCE, "Revoke a token on all masters, also for open connections, and delete the secrets of its user. Its jobs continue" },
    { "rotateToken", "POST /api/v1/tokens/{name}/rotate", "access", API_ADMIN, api_rotate_token,
      &rotate_request_record, &new_api_token_record, AT_ONCE, "Replace the text of a token. The old one stays valid for a while" },

    { "setSecret", "PUT /api/v1/secrets/{name}", "secrets", API_SUBMITTER, api_set_secret,
      &secret_request_record, &secret_info_record, AT_SITES | TAKES_SECRET, "Store a secret for your jobs, or replace its value. It is never shown again" },
    { "listSecrets", "GET /api/v1/secrets", "secrets", API_SUBMITTER, api_list_secrets,
      &secret_query_record, &secret_list_record, READS | AT_SITES, "List your secrets, without their values" },
    { "removeSecret", "POST /api/v1/secrets/{name}/remove", "secrets", API_SUBMITTER, api_remove_secret,
      &secret_removal_record, NULL, AT_SITES, "Remove a secret. A job that needs it fails when one of its ranks must start" },

    { "listEntries", "GET /api/v1/kv", "kv", API_VIEWER, api_list_entries,
      &kv_query_record, &kv_list_record, READS | AT_ONCE, "List entries of the key-value store, by key" },
    { "getEntry", "GET /api/v1/kv/{key...}", "kv", API_VIEWER, api_get_entry,
      &kv_name_record, &kv_value_record, READS | AT_ONCE, "Read a value" },
    { "putEntry", "PUT /api/v1/kv/{key...}", "kv", API_OPERATOR, api_put_entry,
      &kv_put_record, &kv_written_record, AT_ONCE, "Write a value; with If-Match only if the entry has that version, 0: if there is none (409)" },
    { "deleteEntry", "DELETE /api/v1/kv/{key...}", "kv", API_OPERATOR, api_delete_entry,
      &kv_delete_record, &kv_written_record, AT_ONCE, "Delete an entry; with If-Match only if it has that version (409)" },

    { "getStorage", "GET /api/v1/storage", "files", API_SUBMITTER, api_get_storage,
      &storage_query_record, &storage_report_record, READS | AT_SITES, "Measure how much space each user and the largest jobs take on the masters" },
    { "findMissingChunks", "POST /api/v1/chunks/missing", "files", API_SUBMITTER, api_find_missing_chunks,
      &chunk_names_record, &missing_chunks_record, AT_ONCE | AT_SITES, "Find out which chunks of files must be sent before a job is submitted" },
    { "putChunk", "PUT /api/v1/chunks/{hash}", "files", API_SUBMITTER, api_put_chunk,
      &chunk_upload_record, NULL, AT_ONCE | AT_SITES, "Store a chunk of a file; done when a majority of the masters has it on disk" },
    { "getChunk", "GET /api/v1/chunks/{hash}", "files", API_VIEWER, api_get_chunk,
      &chunk_query_record, &file_chunk_record, AT_ONCE, "Read a chunk of a file, or a list of files" },
    { "putChunks", "POST /api/v1/chunks", "files", API_SUBMITTER, api_put_chunks,
      &chunk_batch_record, NULL, AT_ONCE | AT_SITES, "Store several small chunks, as putChunk does" },
    { "getChunks", "GET /api/v1/chunks", "files", API_VIEWER, api_get_chunks,
      &chunk_batch_query_record, &chunk_batch_record, AT_ONCE, "Read several chunks, which the master does not check" },

    { "addPlugin", "POST /api/v1/plugins", "plugins", API_ADMIN, api_add_plugin,
      &plugin_request_record, &plugin_admission_record, AT_ONCE | CREATES, "Admit a process of a plugin, which serves endpoints of its own" },
    { "listPlugins", "GET /api/v1/plugins", "plugins", API_VIEWER, api_list_plugins,
      NULL, &plugin_list_record, READS, "List the processes of all plugins, as this master sees them" },
    { "removePlugin", "POST /api/v1/plugins/{name}/remove", "plugins", API_ADMIN, api_remove_plugin,
      &plugin_removal_record, &plugin_key_record, 0, "Revoke a key of a plugin, or all its keys" },

    { "createBackup", "POST /api/v1/backups", "backups", API_ADMIN, api_create_backup,
      NULL, &backup_record, READS | AT_ONCE | CREATES | RECORDED, "Back up the ledger, with everything that was done before the call" },
    { "readBackup", "GET /api/v1/backups/{backup_id}", "backups", API_ADMIN, api_read_backup,
      &backup_query_record, &backup_chunk_record, READS | AT_ONCE, "Read up to 64 KiB of a backup; nothing after its end" },

    { "livez", "GET /livez", "health", API_NO_ROLE, api_get_livez,
      NULL, NULL, AT_ONCE, "Check that this master answers" },
    { "readyz", "GET /readyz", "health", API_NO_ROLE, api_get_readyz,
      NULL, NULL, AT_ONCE, "Check that this master knows a leader; 503 if it does not" },
    { "healthz", "GET /healthz", "health", API_NO_ROLE, api_get_readyz,
      NULL, NULL, AT_ONCE, "The same as readyz" },
    { "readMetrics", "GET /metrics", "health", API_VIEWER, api_read_metrics,
      &metrics_request_record, &metrics_text_record, AT_ONCE, "Read this master's metrics, in the text format of Prometheus" },
    { "readWorkerMetrics", "GET /api/v1/workers/{worker_id}/metrics", "health", API_VIEWER, api_read_worker_metrics,
      &worker_metrics_query_record, &metrics_text_record, READS | AT_ONCE, "Read a worker's metrics, in the text format of Prometheus" },
    { "listScrapeTargets", "GET /api/v1/scrape-targets", "health", API_VIEWER, api_list_scrape_targets,
      NULL, &scrape_targets_record, READS | AT_ONCE, "List where Prometheus finds the metrics of all nodes, for its http_sd_configs" },
};
/* clang-format on */
const size_t operations_count = sizeof (operations) / sizeof (operations[0]);

const operation_t *operations_find (const char *name)
{
    for (size_t i = 0; i < operations_count; i++)
        if (strcmp (operations[i].name, name) == 0)
            return &operations[i];
    return NULL;
}

/*  Operators also do what joiners do. */
static bool may_call (api_role_t role, api_role_t needed)
{
    if (role == API_JOINER || needed == API_JOINER)
        return role == needed || role >= API_OPERATOR || needed == API_NO_ROLE;
    return role >= needed;
}

int operation_check_role (const operation_t *operation, api_role_t role, const char *user,
                          nexus_error_t *error)
{
    if (may_call (role, operation->role))
        return 0;
    return nexus_error_set (
        error, NEXUS_DENIED, "\"%.63s\" may not call %s: it has the role %s, and this needs %s",
        user ? user : "", operation->name, record_choice_name (&api_role_choices, (int)role),
        record_choice_name (&api_role_choices, (int)operation->role));
}

bool operation_allows_sites (const operation_t *operation)
{
    /*  What a viewer may call changes nothing. */
    return operation->role <= API_VIEWER || operation->flags & OPERATION_AT_SITES;
}

void operation_read_headers (api_call_t *call, const char *idempotency_key, const char *after,
                             arena_t *arena, record_faults_t *faults)
{
    if (strlen (idempotency_key) > KEY_BYTES_MAX)
        record_fault (faults, arena, "Idempotency-Key", 0, "it has %zu bytes; %d are allowed",
                      strlen (idempotency_key), KEY_BYTES_MAX);
    if (strlen (after) > 18 || after[strspn (after, "0123456789")])
        record_fault (faults, arena, "X-Nexus-After", 0,
                      "expected the X-Nexus-Index of an earlier answer, found %.60s", after);
    call->idempotency_key = idempotency_key;
    call->after = strtoull (after, NULL, 10);
    if (*after && !call->after)
        call->after = 1; /* 0 would mean "now"; no command of a client has index 1 */
}
