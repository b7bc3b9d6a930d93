/*  catalog - every message kind, and which nodes may send it */
#include "actors/protocol/catalog.h"

#include "actors/protocol/tables/anomaly.h"
#include "actors/protocol/messages/assignment_change.h"
#include "actors/protocol/messages/audit.h"
#include "actors/protocol/messages/bundle.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/messages/command.h"
#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/messages/coordination.h"
#include "actors/protocol/messages/data.h"
#include "actors/protocol/tables/drill.h"
#include "actors/protocol/rules/failures.h"
#include "actors/protocol/tables/job_models.h"
#include "actors/protocol/messages/job_plan.h"
#include "actors/protocol/messages/job_waits.h"
#include "actors/protocol/messages/kept.h"
#include "actors/protocol/messages/link_test.h"
#include "actors/protocol/messages/parcel.h"
#include "actors/protocol/messages/part_save.h"
#include "actors/protocol/messages/plugin.h"
#include "actors/protocol/messages/profile.h"
#include "actors/protocol/tables/purge.h"
#include "actors/protocol/messages/replica.h"
#include "actors/protocol/rules/resize.h"
#include "actors/protocol/messages/restart.h"
#include "actors/protocol/messages/rotation.h"
#include "actors/protocol/messages/api.h"
#include "actors/protocol/tables/root.h"
#include "actors/protocol/messages/session.h"
#include "actors/protocol/messages/scaling.h"
#include "actors/protocol/tables/secret.h"
#include "actors/protocol/tables/site.h"
#include "actors/protocol/messages/departure.h"
#include "actors/protocol/rules/sizing.h"
#include "actors/protocol/messages/snapshot.h"
#include "actors/protocol/messages/stack.h"
#include "actors/protocol/messages/traffic.h"
#include "actors/protocol/messages/usage.h"
#include "actors/protocol/tables/user.h"
#include "actors/protocol/messages/worker_terms.h"
#include "transport/pace/pacer.h"
#include "transport/paths/path.h"
#include "transport/paths/probe.h"
#include "transport/shared_memory.h"
#include "transport/paths/tunnel_broker.h"

enum {
    MASTER = ROLE_BIT (ROLE_MASTER),
    WORKER = ROLE_BIT (ROLE_WORKER),
    TASK = ROLE_BIT (ROLE_TASK),
    JOINER = ROLE_BIT (ROLE_JOINER),
    REMOVED = ROLE_BIT (ROLE_REMOVED),
    PLUGIN = ROLE_BIT (ROLE_PLUGIN)
};

/*  Sorted by id. failure and done are answers to requests. */
static const catalog_entry_t entries[] = {
    {&failure_record, MASTER | WORKER},
    {&done_record, MASTER | WORKER},
    {&chunk_push_record, TASK | WORKER},
    {&chunk_result_record, WORKER},
    {&sum_offer_record, TASK},
    {&sum_order_record, WORKER},
    {&exchange_profile_record, TASK},
    {&profiles_read_record, MASTER},
    {&exchange_profiles_record, WORKER},
    {&propose_record, MASTER | WORKER},
    {&proposed_record, MASTER},
    {&kv_get_record, MASTER | WORKER},
    {&kv_get_reply_record, MASTER},
    {&join_request_record, JOINER},
    {&join_reply_record, MASTER},
    {&report_ack_record, MASTER},
    {&worker_report_record, WORKER | REMOVED}, /* the answer tells a worker that it was removed */
    {&worker_metrics_record, WORKER},
    {&group_view_record, WORKER},
    {&assignment_record, MASTER},
    {&log_read_record, MASTER},
    {&log_chunk_record, WORKER, CHANNEL_LOGS},
    {&master_list_record, MASTER},
    {&task_join_record, TASK},
    {&task_metrics_record, TASK},
    {&task_stop_record, WORKER},
    {&api_call_record, MASTER},
    {&api_answer_record, MASTER},
    {&gateway_probe_record, MASTER},
    {&gateway_state_record, MASTER},
    {&memory_ask_record, TASK},
    {&memory_offer_record, WORKER},
    {&consensus_record, MASTER},
    {&leadership_transfer_record, MASTER},
    {&master_change_record, MASTER},
    {&raft_view_get_record, MASTER},
    {&raft_view_record, MASTER},
    {&snapshot_read_record, MASTER},
    {&snapshot_chunk_record, MASTER},
    {&file_chunk_get_record, MASTER | WORKER},
    {&file_chunk_record, MASTER},
    {&file_chunk_put_record, MASTER | WORKER, CHANNEL_FILES},
    {&file_chunks_find_record, MASTER | WORKER, CHANNEL_FILES},
    {&file_chunks_record, MASTER},
    {&run_files_record, WORKER},
    {&log_lines_read_record, MASTER},
    {&log_lines_record, WORKER, CHANNEL_LOGS},
    {&log_copies_record, MASTER | WORKER, CHANNEL_LOGS},
    {&plugin_ask_record, MASTER},
    {&plugin_register_record, PLUGIN},
    {&plugin_call_record, MASTER},
    {&plugin_answer_record, PLUGIN},
    {&audit_proof_get_record, MASTER | WORKER},
    {&audit_proof_record, MASTER},
    {&audit_memory_get_record, MASTER},
    {&audit_memory_record, WORKER},
    {&metrics_request_record, MASTER},
    {&metrics_text_record, WORKER},
    {&tunnel_expect_record, MASTER},
    {&tunnel_end_record, MASTER},
    {&tunnel_usage_get_record, MASTER},
    {&tunnel_usage_record, MASTER | WORKER},
    {&tunnel_ask_record, WORKER},
    {&tunnel_grant_record, MASTER},
    {&tunnel_order_record, MASTER},
    {&tunnel_failed_record, MASTER | WORKER},
    {&tunnel_lease_record, MASTER},
    {&tunnel_leases_record, WORKER},
    {&tunnel_ends_record, MASTER},
    {&tunnel_offer_record, MASTER},
    {&pace_report_record, TASK},
    {&pace_rates_record, WORKER},
    {&log_follow_record, MASTER},
    {&path_find_record, TASK},
    {&path_found_record, WORKER},
    {&path_changed_record, WORKER},
    {&path_report_record, TASK},
    {&paths_get_record, MASTER},
    {&path_list_record, WORKER},
    {&probe_ask_record, MASTER},
    {&probe_answer_record, WORKER},
    {&kept_chunk_get_record, MASTER},
    {&kept_chunk_record, WORKER, CHANNEL_FILES},
    {&replica_update_record, WORKER},
    {&replica_state_record, WORKER},
    {&replica_probe_record, WORKER},
    {&replica_complete_record, WORKER},
    {&replica_result_record, WORKER},
    {&replica_claim_record, WORKER},
    {&replica_merge_step_record, WORKER},
    {&replica_merge_state_record, WORKER},
    {&replica_merge_probe_record, WORKER},
    {&replica_late_record, WORKER},
    {&parcel_record, TASK | WORKER},
    {&parcel_receipt_record, TASK | WORKER},
    {&parcel_attach_record, TASK},
    {&parcel_neighbours_record, WORKER},
    {&rank_report_record, TASK},
    {&rank_directive_record, WORKER},
    {&rank_copies_get_record, WORKER},
    {&rank_copies_record, MASTER},
    {&echo_ask_record, MASTER},
    {&echo_answer_record, WORKER},
    {&job_plan_get_record, MASTER},
    {&job_plan_record, MASTER},
    {&meter_get_record, MASTER},
    {&meter_report_record, WORKER},
    {&refusals_record, MASTER},
    {&key_order_record, MASTER},
    {&key_state_record, WORKER},
    {&root_seed_record, MASTER},
    {&root_offer_record, MASTER},
    {&root_fetch_record, MASTER},
    {&membership_renewal_record, MASTER},
    {&drill_order_record, MASTER},
    {&drill_ask_record, MASTER},
    {&drill_observation_record, MASTER | WORKER},
    {&job_waits_get_record, MASTER},
    {&job_waits_record, MASTER},
    {&restart_order_record, MASTER},
    {&restart_result_record, WORKER},
    {&scaling_get_record, MASTER},
    {&scaling_record, MASTER},
    {&session_order_record, MASTER},
    {&stacks_read_record, MASTER},
    {&worker_stacks_record, WORKER},
    {&usage_sample_record, WORKER},
    {&usage_get_record, MASTER},
    {&usage_report_record, MASTER},
    {&assignment_change_record, MASTER},
    {&terms_get_record, MASTER},
    {&worker_terms_record, WORKER},
    {&users_check_record, WORKER},
    {&unknown_users_record, MASTER},
    {&part_save_record, WORKER},
    {&part_saved_record, WORKER},
};

const catalog_t protocol_catalog = {entries, sizeof (entries) / sizeof (entries[0])};

static const catalog_entry_t command_entries[] = {
    {&submit_job_record, 0},
    {&end_job_record, 0},
    {&place_job_record, 0},
    {&explain_job_record, 0},
    {&update_tasks_record, 0},
    {&add_metrics_record, 0},
    {&add_worker_record, 0},
    {&set_worker_record, 0},
    {&remove_worker_record, 0},
    {&set_master_record, 0},
    {&add_join_token_record, 0},
    {&kv_put_record, 0},
    {&kv_delete_record, 0},
    {&change_masters_record, 0},
    {&advance_clock_record, 0},
    {&set_run_files_record, 0},
    {&worker_command_record, 0},
    {&client_command_record, 0},
    {&add_api_token_record, 0},
    {&revoke_api_token_record, 0},
    {&rotate_api_token_record, 0},
    {&use_api_token_record, 0},
    {&user_command_record, 0},
    {&add_audit_record, 0},
    {&add_plugin_record, 0},
    {&remove_plugin_record, 0},
    {&report_masters_record, 0},
    {&set_stall_record, 0},
    {&set_secret_record, 0},
    {&remove_secret_record, 0},
    {&set_cluster_version_record, 0},
    {&expire_mark_record, 0},
    {&shrink_job_record, 0},
    {&set_site_record, 0},
    {&measure_sites_record, 0},
    {&charge_traffic_record, 0},
    {&raise_anomalies_record, 0},
    {&note_networks_record, 0},
    {&ask_rotation_record, 0},
    {&offer_key_record, 0},
    {&retire_key_record, 0},
    {&explain_rotation_record, 0},
    {&set_roots_record, 0},
    {&note_root_holder_record, 0},
    {&reseal_secret_record, 0},
    {&renew_membership_record, 0},
    {&start_drill_record, 0},
    {&advance_drill_record, 0},
    {&set_user_record, 0},
    {&preempt_job_record, 0},
    {&resize_job_record, 0},
    {&note_scaling_record, 0},
    {&expire_drain_record, 0},
    {&purge_jobs_record, 0},
    {&size_shards_record, 0},
    {&move_shard_record, 0},
    {&advance_departures_record, 0},
    {&want_model_record, 0},
    {&hold_model_record, 0},
    {&drop_models_record, 0},
    {&trust_worker_record, 0},
};

const catalog_t command_catalog = {command_entries,
                                   sizeof (command_entries) / sizeof (command_entries[0])};
