/*  api - defines the records of the management API */
#include "actors/protocol/messages/api.h"

/* clang-format off */
RECORD_ENUM_DEFINE (master_role, MASTER_ROLES)

#define RECORD_SELF problem_fault_t
RECORD_DEFINE (problem_fault, 0, 0, "A fault of a document.", PROBLEM_FAULT)
#undef RECORD_SELF
#define RECORD_SELF api_call_t
RECORD_DEFINE (api_call, 120, 0, "Run an operation.", API_CALL)
#undef RECORD_SELF
#define RECORD_SELF api_answer_t
RECORD_DEFINE (api_answer, 121, 0, "What an operation returned.", API_ANSWER)
#undef RECORD_SELF
#define RECORD_SELF http_endpoint_get_t
RECORD_DEFINE (http_endpoint_get, 122, 0, "Where does the API listen?", HTTP_ENDPOINT_GET)
#undef RECORD_SELF
#define RECORD_SELF http_endpoint_t
RECORD_DEFINE (http_endpoint, 123, 0, "Where the API listens.", HTTP_ENDPOINT)
#undef RECORD_SELF
#define RECORD_SELF gateway_probe_t
RECORD_DEFINE (gateway_probe, 124, 0, "Asks another master whether it is reachable.", GATEWAY_PROBE)
#undef RECORD_SELF
#define RECORD_SELF gateway_state_t
RECORD_DEFINE (gateway_state, 125, 0, "The master is reachable.", GATEWAY_STATE)
#undef RECORD_SELF
#define RECORD_SELF problem_t
RECORD_DEFINE (problem, 0, 0, "What went wrong (RFC 9457).", PROBLEM)
#undef RECORD_SELF
#define RECORD_SELF master_status_t
RECORD_DEFINE (master_status, 0, 0, "A master and how it is.", MASTER_STATUS)
#undef RECORD_SELF
#define RECORD_SELF worker_counts_t
RECORD_DEFINE (worker_counts, 0, 0, "Workers by state.", WORKER_COUNTS)
#undef RECORD_SELF
#define RECORD_SELF job_counts_t
RECORD_DEFINE (job_counts, 0, 0, "Jobs by phase.", JOB_COUNTS)
#undef RECORD_SELF
#define RECORD_SELF raft_master_t
RECORD_DEFINE (raft_master, 0, 0, "Consensus, as one master sees it.", RAFT_MASTER)
#undef RECORD_SELF
#define RECORD_SELF raft_overview_t
RECORD_DEFINE (raft_overview, 0, 0, "Consensus, as all masters see it.", RAFT_OVERVIEW)
#undef RECORD_SELF
#define RECORD_SELF cluster_status_t
RECORD_DEFINE (cluster_status, 0, 0, "A summary of the cluster.", CLUSTER_STATUS)
#undef RECORD_SELF
#define RECORD_SELF metrics_request_t
RECORD_DEFINE (metrics_request, 195, 0, "Asks a node for its metrics.", METRICS_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF metrics_text_t
RECORD_DEFINE (metrics_text, 196, 0, "The metrics of a node.", METRICS_TEXT)
#undef RECORD_SELF
#define RECORD_SELF worker_metrics_query_t
RECORD_DEFINE (worker_metrics_query, 0, 0, "A worker, and the format of its metrics.", WORKER_METRICS_QUERY)
#undef RECORD_SELF
#define RECORD_SELF scrape_targets_t
RECORD_DEFINE (scrape_targets, 0, 0, "Where Prometheus finds the metrics of all nodes.", SCRAPE_TARGETS)
#undef RECORD_SELF
#define RECORD_SELF job_name_t
RECORD_DEFINE (job_name, 0, 0, "Which job.", JOB_NAME)
#undef RECORD_SELF
#define RECORD_SELF job_query_t
RECORD_DEFINE (job_query, 0, 0, "Which job, and when to answer.", JOB_QUERY)
#undef RECORD_SELF
#define RECORD_SELF job_list_query_t
RECORD_DEFINE (job_list_query, 0, 0, "Which jobs.", JOB_LIST_QUERY)
#undef RECORD_SELF
#define RECORD_SELF job_list_t
RECORD_DEFINE (job_list, 0, 0, "Jobs, a page at a time.", JOB_LIST)
#undef RECORD_SELF
#define RECORD_SELF audit_query_t
RECORD_DEFINE (audit_query, 0, 0, "Selects entries of the audit.", AUDIT_QUERY)
#undef RECORD_SELF
#define RECORD_SELF audit_list_t
RECORD_DEFINE (audit_list, 0, 0, "Entries of the audit.", AUDIT_LIST)
#undef RECORD_SELF
#define RECORD_SELF audit_range_t
RECORD_DEFINE (audit_range, 0, 0, "The entries that a proof covers.", AUDIT_RANGE)
#undef RECORD_SELF
#define RECORD_SELF audit_checkpoint_t
RECORD_DEFINE (audit_checkpoint, 0, 0, "What a node knows of the audit.", AUDIT_CHECKPOINT)
#undef RECORD_SELF
#define RECORD_SELF audit_checkpoints_t
RECORD_DEFINE (audit_checkpoints, 0, 0, "What the nodes know of the audit.", AUDIT_CHECKPOINTS)
#undef RECORD_SELF
#define RECORD_SELF event_query_t
RECORD_DEFINE (event_query, 0, 0, "Which events.", EVENT_QUERY)
#undef RECORD_SELF
#define RECORD_SELF event_list_t
RECORD_DEFINE (event_list, 0, 0, "What has happened.", EVENT_LIST)
#undef RECORD_SELF
#define RECORD_SELF worker_ref_t
RECORD_DEFINE (worker_ref, 0, 0, "A worker that is named by key.", WORKER_REF)
#undef RECORD_SELF
#define RECORD_SELF rank_share_t
RECORD_DEFINE (rank_share, 0, 0, "What a rank of an elastic job has trained.", RANK_SHARE)
#undef RECORD_SELF
#define RECORD_SELF job_membership_t
RECORD_DEFINE (job_membership, 0, 0, "The size of an elastic job, and the shares of its ranks.", JOB_MEMBERSHIP)
#undef RECORD_SELF
#define RECORD_SELF job_detail_t
RECORD_DEFINE (job_detail, 0, 0, "A job with its ranks and aggregators.", JOB_DETAIL)
#undef RECORD_SELF
#define RECORD_SELF log_query_t
RECORD_DEFINE (log_query, 0, 0, "Which part of which output.", LOG_QUERY)
#undef RECORD_SELF
#define RECORD_SELF log_output_t
RECORD_DEFINE (log_output, 0, 0, "A part of a rank's output.", LOG_OUTPUT)
#undef RECORD_SELF
#define RECORD_SELF lines_query_t
RECORD_DEFINE (lines_query, 0, 0, "Which lines of a job's output.", LINES_QUERY)
#undef RECORD_SELF
#define RECORD_SELF job_lines_t
RECORD_DEFINE (job_lines, 0, 0, "Lines of a job's output.", JOB_LINES)
#undef RECORD_SELF
#define RECORD_SELF metric_query_t
RECORD_DEFINE (metric_query, 0, 0, "Which metrics.", METRIC_QUERY)
#undef RECORD_SELF
#define RECORD_SELF rank_profile_t
RECORD_DEFINE (rank_profile, 0, 0, "What a rank does in a round.", RANK_PROFILE)
#undef RECORD_SELF
#define RECORD_SELF worker_profile_t
RECORD_DEFINE (worker_profile, 0, 0, "What the aggregators of a worker do in a round, and its traffic.", WORKER_PROFILE)
#undef RECORD_SELF
#define RECORD_SELF path_profile_t
RECORD_DEFINE (path_profile, 0, 0, "Transfers between two workers.", PATH_PROFILE)
#undef RECORD_SELF
#define RECORD_SELF rank_throughput_t
RECORD_DEFINE (rank_throughput, 0, 0, "The steps of a rank, and the rest of its time.", RANK_THROUGHPUT)
#undef RECORD_SELF
#define RECORD_SELF job_throughput_t
RECORD_DEFINE (job_throughput, 0, 0, "The steps of a training, and its progress.", JOB_THROUGHPUT)
#undef RECORD_SELF
#define RECORD_SELF job_profile_t
RECORD_DEFINE (job_profile, 0, 0, "Where the time of a training goes.", JOB_PROFILE)
#undef RECORD_SELF
#define RECORD_SELF metric_list_t
RECORD_DEFINE (metric_list, 0, 0, "Values that a job reported.", METRIC_LIST)
#undef RECORD_SELF
#define RECORD_SELF worker_name_t
RECORD_DEFINE (worker_name, 0, 0, "Which worker.", WORKER_NAME)
#undef RECORD_SELF
#define RECORD_SELF worker_status_t
RECORD_DEFINE (worker_status, 0, 0, "A worker and how it is.", WORKER_STATUS)
#undef RECORD_SELF
#define RECORD_SELF worker_list_query_t
RECORD_DEFINE (worker_list_query, 0, 0, "Lists the workers, now or after an event.", WORKER_LIST_QUERY)
#undef RECORD_SELF
#define RECORD_SELF worker_list_t
RECORD_DEFINE (worker_list, 0, 0, "All workers.", WORKER_LIST)
#undef RECORD_SELF
#define RECORD_SELF master_info_t
RECORD_DEFINE (master_info, 0, 0, "A master, as the leader sees it.", MASTER_INFO)
#undef RECORD_SELF
#define RECORD_SELF master_info_list_t
RECORD_DEFINE (master_info_list, 0, 0, "The masters.", MASTER_INFO_LIST)
#undef RECORD_SELF
#define RECORD_SELF master_request_t
RECORD_DEFINE (master_request, 0, 0, "A new master.", MASTER_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF master_name_t
RECORD_DEFINE (master_name, 0, 0, "Which master.", MASTER_NAME)
#undef RECORD_SELF
#define RECORD_SELF transfer_request_t
RECORD_DEFINE (transfer_request, 0, 0, "The master that becomes the leader.", TRANSFER_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF transfer_result_t
RECORD_DEFINE (transfer_result, 0, 0, "The current leader.", TRANSFER_RESULT)
#undef RECORD_SELF
#define RECORD_SELF remove_request_t
RECORD_DEFINE (remove_request, 0, 0, "Remove a worker.", REMOVE_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF drain_request_t
RECORD_DEFINE (drain_request, 0, 0, "Take a worker out of service.", DRAIN_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF join_token_request_t
RECORD_DEFINE (join_token_request, 0, 0, "Let nodes join.", JOIN_TOKEN_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF api_token_request_t
RECORD_DEFINE (api_token_request, 0, 0, "Create a token for the API.", API_TOKEN_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF new_api_token_t
RECORD_DEFINE (new_api_token, 0, 0, "A token that was created or rotated.", NEW_API_TOKEN)
#undef RECORD_SELF
#define RECORD_SELF api_token_query_t
RECORD_DEFINE (api_token_query, 0, 0, "Selects tokens.", API_TOKEN_QUERY)
#undef RECORD_SELF
#define RECORD_SELF api_token_list_t
RECORD_DEFINE (api_token_list, 0, 0, "The tokens of a cluster.", API_TOKEN_LIST)
#undef RECORD_SELF
#define RECORD_SELF api_token_name_t
RECORD_DEFINE (api_token_name, 0, 0, "The name of a token.", API_TOKEN_NAME)
#undef RECORD_SELF
#define RECORD_SELF rotate_request_t
RECORD_DEFINE (rotate_request, 0, 0, "Replace the secret of a token.", ROTATE_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF caller_info_t
RECORD_DEFINE (caller_info, 0, 0, "The caller of the API.", CALLER_INFO)
#undef RECORD_SELF
#define RECORD_SELF authorities_t
RECORD_DEFINE (authorities, 0, 0, "The authorities that clients of the API must trust.", AUTHORITIES)
#undef RECORD_SELF
#define RECORD_SELF enrol_request_t
RECORD_DEFINE (enrol_request, 0, 0, "Asks for the masters, with a join token.", ENROL_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF enrolment_t
RECORD_DEFINE (enrolment, 0, 0, "What a worker needs to join.", ENROLMENT)
#undef RECORD_SELF
#define RECORD_SELF kv_query_t
RECORD_DEFINE (kv_query, 0, 0, "Which entries.", KV_QUERY)
#undef RECORD_SELF
#define RECORD_SELF kv_list_t
RECORD_DEFINE (kv_list, 0, 0, "A page of entries.", KV_LIST)
#undef RECORD_SELF
#define RECORD_SELF kv_name_t
RECORD_DEFINE (kv_name, 0, 0, "Which entry.", KV_NAME)
#undef RECORD_SELF
#define RECORD_SELF kv_value_t
RECORD_DEFINE (kv_value, 0, 0, "A value.", KV_VALUE)
#undef RECORD_SELF
#define RECORD_SELF kv_written_t
RECORD_DEFINE (kv_written, 0, 0, "A write of the key-value store.", KV_WRITTEN)
#undef RECORD_SELF
#define RECORD_SELF chunk_names_t
RECORD_DEFINE (chunk_names, 0, 0, "Chunks of files.", CHUNK_NAMES)
#undef RECORD_SELF
#define RECORD_SELF missing_chunks_t
RECORD_DEFINE (missing_chunks, 0, 0, "Chunks that the masters do not have.", MISSING_CHUNKS)
#undef RECORD_SELF
#define RECORD_SELF chunk_query_t
RECORD_DEFINE (chunk_query, 0, 0, "Which chunk.", CHUNK_QUERY)
#undef RECORD_SELF
#define RECORD_SELF chunk_upload_t
RECORD_DEFINE (chunk_upload, 0, 0, "A chunk of a file.", CHUNK_UPLOAD)
#undef RECORD_SELF
#define RECORD_SELF backup_t
RECORD_DEFINE (backup, 0, 0, "A copy of the whole ledger.", BACKUP)
#undef RECORD_SELF
#define RECORD_SELF backup_query_t
RECORD_DEFINE (backup_query, 0, 0, "Which part of a backup.", BACKUP_QUERY)
#undef RECORD_SELF
#define RECORD_SELF backup_chunk_t
RECORD_DEFINE (backup_chunk, 0, 0, "A part of a backup.", BACKUP_CHUNK)
#undef RECORD_SELF
#define RECORD_SELF site_resources_t
RECORD_DEFINE (site_resources, 0, 0, "Resources of several workers together.", SITE_RESOURCES)
#undef RECORD_SELF
#define RECORD_SELF cost_info_t
RECORD_DEFINE (cost_info, 0, 0, "What a job has cost so far, at the prices of each moment.", COST_INFO)
#undef RECORD_SELF
/* clang-format on */
