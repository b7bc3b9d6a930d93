/*  application - what the commands share while they are applied

    Reads and writes records, loads a job with its ranks and aggregators, and updates the job's
    phase. Every command first checks, then writes, so that a rejected command changes nothing. If
    the tables fail, `fatal` is set, reads find nothing, and the node must end.

    These functions also update "active" and "held", so that no command has to read all jobs.
*/
#pragma once

#include "actors/ledger/apply.h"

typedef struct {
    tables_txn_t *txn;
    arena_t arena;   /* for the command */
    arena_t scratch; /* for the loaded job: application_load empties it */
    kv_sizes_t *kv_sizes;
    audit_tree_t *audit;
    uint64_t *changed;
    uint64_t index;             /* log index of the command */
    const record_t *record;     /* its kind, or NULL while its backlog is worked off ... */
    const void *command;        /* ... and value */
    int phase_before;           /* of the loaded job; -1: it is new */
    uint64_t events;            /* that the command has added */
    const record_key_t *worker; /* asked for the change; NULL: the cluster or its API */
    const audit_entry_t *asked; /* the user who asked for it; NULL: no user */
    char *value;                /* LEDGER_VALUE_MAX bytes */
    ledger_backlog_t *backlog;  /* what the command has still to do (chains.h) */
    bool fatal;
    nexus_error_t *error;
} application_t;

/*  ---- records ------------------------------------------------------------- */

/*  Reads a record into *value, with its texts in scratch. Returns false if there is none or the
    tables failed. */
bool application_get (application_t *self, ledger_table_t table, ledger_key_t key, void *value);
bool application_has (application_t *self, ledger_table_t table, ledger_key_t key);
void application_put (application_t *self, ledger_table_t table, ledger_key_t key,
                      const record_t *record, const void *value);
void application_put_bytes (application_t *self, ledger_table_t table, ledger_key_t key,
                            slice_t value);
void application_erase (application_t *self, ledger_table_t table, ledger_key_t key);
/*  Returns a number of the table meta; 0 if it is missing. */
uint64_t application_number (application_t *self, ledger_key_t key);
void application_put_number (application_t *self, ledger_key_t key, uint64_t number);

/*  Returns true if all masters have reached this version (cluster_version.h). */
bool application_has_version (application_t *self, uint64_t version);

/*  Advances the cluster clock to the value that a command has carried, and returns the clock. */
int64_t application_clock (application_t *self, int64_t clock_ms);

/*  Returns at most max bytes of a text, cut between two characters. The command's arena owns it. */
const char *application_clip (application_t *self, const char *text, size_t max);

/*  Returns the time of day that the command carries, or 0 (events.c). */
int64_t application_time (const application_t *self);
/*  Adds an event (events.c). rank: -1 if it is not about a rank. */
void application_add_event (application_t *self, event_topic_t topic, const char *name,
                            int64_t rank, const char *state, const char *message);

/*  Adds an entry to the audit; sets its number and index (audit.c). */
void application_add_audit (application_t *self, const audit_entry_t *entry);
/*  Adds what a user asked for, with its result: self->value, or self->error if rc is not 0. */
void application_audit_result (application_t *self, const audit_entry_t *asked, int rc);

/*  ---- a job, its ranks, its aggregators ------------------------------------- */

/*  Loads a job into *state. Returns false if it does not exist or the tables failed. */
bool application_load (application_t *self, const char *job_id, job_state_t *state);
/*  Sets the error for a job that application_load did not find. Returns -1. */
int application_no_job (application_t *self, const char *job_id);

/*  Writes a new job (apply_jobs.c). */
void application_add_job (application_t *self, const job_t *job, bool with_rows);
/*  Writes the ranks and aggregators of a job that has no rows yet. The caller writes the ranks before
    first_rank next. */
void application_add_rows (application_t *self, const job_state_t *state, size_t first_rank);
/*  Writes the job and its row in "active". */
void application_put_job (application_t *self, const job_t *job);
void application_put_task (application_t *self, const task_t *task);
void application_put_shard (application_t *self, const shard_t *shard);
void application_explain (application_t *self, job_t *job, const char *reason, const char *message);

/*  Gives a worker to a waiting rank, or starts another attempt of a failed rank on the same
    worker. gpus is as in a place_t. */
void application_place_task (application_t *self, const job_state_t *state, task_t *task,
                             const worker_t *worker, uint64_t gpus);
/*  Puts a waiting rank on its last worker again. It gets so many GPUs. If one of them is broken
    now, the rank continues to wait, for any worker. */
void application_place_again (application_t *self, const job_state_t *state, task_t *task,
                              const record_key_t *key, uint64_t gpus);
/*  Returns true if the worker may get work of the job now: by consent.h and protection.one_user. */
bool application_admits (application_t *self, const worker_t *worker, const job_t *job);
/*  Chooses so many free GPUs of a worker that the job accepts. Returns true if it has enough (gpus.c). */
bool application_choose_gpus (application_t *self, const worker_t *worker, const job_spec_t *spec,
                              uint64_t count, record_ints_t *ret_gpus);
/*  Ends a run of a rank and frees its resources. phase is the rank's next phase. */
void application_end_run (application_t *self, const job_state_t *state, task_t *task,
                          task_phase_t phase, const char *ending);
void application_place_shard (application_t *self, shard_t *shard, const record_key_t *worker);
/*  Takes a shard from its worker. */
void application_free_shard (application_t *self, shard_t *shard);

/*  ---- ranks that restart together (restart_together.c) ------------------------ */

/*  Stops all ranks of such a job; when all have stopped, they start again. Does nothing for other
    jobs, or if the ranks are stopping already. Call it before you change the rank that is the
    reason. not_before_ms: the earliest time of the new start, by the cluster clock. */
void application_restart_together (application_t *self, job_state_t *state, int64_t not_before_ms);
/*  Puts a rank that has stopped for that on the same worker again. */
void application_rejoin (application_t *self, const job_state_t *state, task_t *task);
/*  Takes the workers from ranks that have stopped, if another rank of the job has none.
    application_update_phase calls it. */
void application_wait_together (application_t *self, job_state_t *state);
/*  Stops counting the failure that began this restart, if the restart still waits for a rank of
    this worker: the worker is gone, and the rank failed because of that. */
void application_forgive (application_t *self, job_state_t *state, const record_key_t *worker);
/*  Gives the job another port; application_free_port takes it back. Returns -1 if none is free. */
int application_lease_port (application_t *self, job_t *job);
void application_free_port (application_t *self, job_t *job);

/*  ---- ranks that join and leave (elastic.c) ------------------------------------- */

/*  Adds the event that says what has just happened to a rank of an elastic job, on which worker, and
    how many ranks run now. Notes the time in the rank. */
void application_note_member (application_t *self, const job_state_t *state, task_t *task,
                              const char *what, const char *why);
/*  Takes the worker from a leaving rank of any job, which has stopped now. */
void application_leave (application_t *self, job_state_t *state, task_t *task);
/*  Returns why the job fails, now that this rank has no restart left: message, or more. Returns NULL
    if it is an elastic job that continues. */
const char *application_explain_loss (application_t *self, const job_state_t *state,
                                      const task_t *task, const char *message);
/*  Stops the ranks that must not hold up an elastic job whose rank 0 has succeeded.
    application_update_phase calls it. */
void application_settle_gang (application_t *self, job_state_t *state);
/*  Sets the reason of an elastic job that has this phase now, if its ranks are the reason. */
void application_explain_gang (application_t *self, job_state_t *state, job_phase_t phase);

/*  ---- ranks without progress (no_progress.c) ------------------------------------- */

/*  Sets the reason of a running job that has made no progress for a long time. Returns true if so. */
bool application_explain_no_progress (application_t *self, job_state_t *state);
/*  The same for a job whose ranks hang. Notes that in these ranks. */
bool application_explain_hangs (application_t *self, job_state_t *state);
/*  Returns "rank 0 on worker w1". */
const char *application_name_rank (application_t *self, const task_t *task);

/*  ---- workers that may be broken (marks.c) ---------------------------------------- */

/*  Marks the suspect of a rank that has now run well on another worker, if the signs are clear. */
void application_judge_suspect (application_t *self, const job_state_t *state, task_t *task);
/*  Removes the mark of a worker, if it has one. The caller writes the worker. */
void application_unmark (application_t *self, worker_t *worker, const char *why);

/*  ---- the job's phase ---------------------------------------------------------- */

/*  Asks all ranks to stop; application_update_phase must follow. */
void application_stop (application_t *self, job_state_t *state, job_phase_t ending,
                       const char *reason, const char *message);
/*  Adds the event that says what the job's phase is, and why. */
void application_note_job (application_t *self, const job_t *job);
/*  Updates the job's phase after ranks or aggregators have changed, and writes the job. */
void application_update_phase (application_t *self, job_state_t *state, int64_t time_ms);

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
