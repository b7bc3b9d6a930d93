/*  handlers - the functions of the operations, one for each row of operations.c

    Each is the first step of a call (call.h).
*/
#pragma once

#include "actors/gateway/api/call.h"

int api_get_cluster_status (call_t *call);
int api_get_livez (call_t *call);
int api_get_readyz (call_t *call);
int api_read_metrics (call_t *call);
int api_read_worker_metrics (call_t *call);
int api_list_scrape_targets (call_t *call);
int api_get_raft (call_t *call);

int api_submit_job (call_t *call);
int api_plan_job (call_t *call);
int api_list_jobs (call_t *call);
/*  Submits a job that is not the input of the call. */
int api_submit_spec (call_t *call, const job_spec_t *spec);
int api_get_job (call_t *call);
int api_stop_job (call_t *call);
int api_read_job_logs (call_t *call);
int api_read_job_lines (call_t *call);
int api_read_job_metrics (call_t *call);
int api_profile_job (call_t *call);

int api_read_events (call_t *call);
int api_list_anomalies (call_t *call);
int api_read_audit (call_t *call);
int api_get_audit_checkpoints (call_t *call);
int api_prove_audit (call_t *call);

int api_list_workers (call_t *call);
int api_get_worker (call_t *call);
int api_list_paths (call_t *call);
int api_drain_worker (call_t *call);
int api_undrain_worker (call_t *call);
int api_trust_worker (call_t *call);
int api_remove_worker (call_t *call);
int api_restart_worker (call_t *call);
int api_rotate_worker (call_t *call);
int api_rotate_workers (call_t *call);
int api_create_join_token (call_t *call);
int api_enrol_worker (call_t *call);

int api_list_masters (call_t *call);
int api_invite_master (call_t *call);
int api_join_master (call_t *call);
int api_add_master (call_t *call);
int api_promote_master (call_t *call);
int api_remove_master (call_t *call);
int api_transfer_leadership (call_t *call);

int api_get_caller (call_t *call);
int api_get_authorities (call_t *call);
int api_list_tokens (call_t *call);
int api_create_token (call_t *call);
int api_revoke_token (call_t *call);
int api_rotate_token (call_t *call);

int api_set_secret (call_t *call);
int api_list_secrets (call_t *call);
int api_remove_secret (call_t *call);

int api_list_entries (call_t *call);
int api_get_entry (call_t *call);
int api_put_entry (call_t *call);
int api_delete_entry (call_t *call);

int api_find_missing_chunks (call_t *call);
int api_put_chunk (call_t *call);
int api_get_chunk (call_t *call);
int api_put_chunks (call_t *call);
int api_get_chunks (call_t *call);

int api_add_plugin (call_t *call);
int api_list_plugins (call_t *call);
int api_remove_plugin (call_t *call);

int api_create_backup (call_t *call);
int api_read_backup (call_t *call);

/*  Checks the job in call->input, apart from its files, and replaces it by its normal form. Returns -1
    with call->error. */
int api_accept_job (call_t *call);

/*  Each caller that knows the name of a bundle can read its files. These may contain passwords, so
    this removes the name from a job unless the caller is its owner or an admin. */
void api_hide_files (const call_t *call, job_t *job);
/*  Returns -1 with NEXUS_DENIED unless the caller may stop and purge the job. verb is for the error. */
int api_check_job_access (call_t *call, const job_t *job, const char *verb);
/*  Stops the job, or the array with that ID, if the caller may do so. Then runs next. */
int api_stop_if_allowed (call_t *call, const job_t *job, call_step_t *next);
