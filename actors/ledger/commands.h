/*  commands - the commands without a header of their own, and what they ask each other */
#pragma once

#include "actors/ledger/application.h"

/*  ---- the secrets of a user (apply_secrets.c) ---------------------------------- */

size_t application_count_secrets (application_t *self, const char *owner);
/*  Returns how many there were. */
size_t application_erase_secrets (application_t *self, const char *owner);
/*  Returns -1 with an error if the user lacks one of these secrets. */
int application_check_secrets (application_t *self, const char *owner,
                               const record_strings_t *names);

/*  ---- the keys of workers (apply_rotation.c) ------------------------------------ */

/*  Returns true if a worker, also a removed one, got this key by a rotation and has not left it. */
bool application_is_credential (application_t *self, const record_key_t *key);

/*  ---- the commands ----------------------------------------------------------- */

int apply_submit_job (application_t *self, const void *body);
int apply_end_job (application_t *self, const void *body);
int apply_purge_jobs (application_t *self, const void *body);
int apply_place_job (application_t *self, const void *body);
int apply_shrink_job (application_t *self, const void *body);
int apply_resize_job (application_t *self, const void *body);
int apply_preempt_job (application_t *self, const void *body);
int apply_size_shards (application_t *self, const void *body);
int apply_move_shard (application_t *self, const void *body);
int apply_explain_job (application_t *self, const void *body);
int apply_set_stall (application_t *self, const void *body);
int apply_update_tasks (application_t *self, const void *body);
int apply_advance_clock (application_t *self, const void *body);
int apply_set_run_files (application_t *self, const void *body);
int apply_add_metrics (application_t *self, const void *body);
int apply_add_worker (application_t *self, const void *body);
int apply_set_worker (application_t *self, const void *body);
int apply_expire_drain (application_t *self, const void *body);
int apply_advance_departures (application_t *self, const void *body);
int apply_expire_mark (application_t *self, const void *body);
int apply_note_scaling (application_t *self, const void *body);
int apply_remove_worker (application_t *self, const void *body);
int apply_trust_worker (application_t *self, const void *body);
int apply_ask_rotation (application_t *self, const void *body);
int apply_offer_key (application_t *self, const void *body);
int apply_retire_key (application_t *self, const void *body);
int apply_explain_rotation (application_t *self, const void *body);
int apply_set_master (application_t *self, const void *body);
int apply_change_masters (application_t *self, const void *body);
int apply_add_join_token (application_t *self, const void *body);
int apply_add_audit (application_t *self, const void *body);
int apply_kv_put (application_t *self, const void *body);
int apply_kv_delete (application_t *self, const void *body);
int apply_add_plugin (application_t *self, const void *body);
int apply_remove_plugin (application_t *self, const void *body);
int apply_add_api_token (application_t *self, const void *body);
int apply_revoke_api_token (application_t *self, const void *body);
int apply_rotate_api_token (application_t *self, const void *body);
int apply_use_api_token (application_t *self, const void *body);
int apply_report_masters (application_t *self, const void *body);
int apply_set_cluster_version (application_t *self, const void *body);
int apply_set_secret (application_t *self, const void *body);
int apply_remove_secret (application_t *self, const void *body);
int apply_raise_anomalies (application_t *self, const void *body);
int apply_note_networks (application_t *self, const void *body);
