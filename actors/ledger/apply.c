/*  apply - finds the function that applies a command */
#include "actors/ledger/apply_drills.h"
#include "actors/ledger/apply_models.h"
#include "actors/ledger/apply_roots.h"
#include "actors/ledger/apply_sites.h"
#include "actors/ledger/chains.h"
#include "actors/ledger/commands.h"
#include "actors/ledger/sharing.h"
#include "actors/protocol/tables/anomaly.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/messages/departure.h"
#include "actors/protocol/rules/failures.h"
#include "actors/protocol/tables/purge.h"
#include "actors/protocol/messages/rotation.h"
#include "actors/protocol/messages/scaling.h"
#include "actors/protocol/tables/secret.h"
#include "actors/protocol/rules/resize.h"
#include "actors/protocol/rules/sizing.h"

enum { CHORE_STEPS = 256 }; /* jobs that are changed without a pause: a few milliseconds */

static const struct {
    const record_t *record;
    int (*apply) (application_t *, const void *);
    bool worker; /* a worker may ask for it */
} commands[] = {
    {&submit_job_record, apply_submit_job},
    {&end_job_record, apply_end_job},
    {&place_job_record, apply_place_job},
    {&shrink_job_record, apply_shrink_job},
    {&explain_job_record, apply_explain_job},
    {&set_stall_record, apply_set_stall},
    {&update_tasks_record, apply_update_tasks},
    {&add_metrics_record, apply_add_metrics, true},
    {&add_worker_record, apply_add_worker},
    {&set_worker_record, apply_set_worker},
    {&expire_drain_record, apply_expire_drain},
    {&advance_departures_record, apply_advance_departures},
    {&expire_mark_record, apply_expire_mark},
    {&note_scaling_record, apply_note_scaling},
    {&remove_worker_record, apply_remove_worker},
    {&trust_worker_record, apply_trust_worker},
    {&ask_rotation_record, apply_ask_rotation},
    {&offer_key_record, apply_offer_key},
    {&retire_key_record, apply_retire_key},
    {&explain_rotation_record, apply_explain_rotation},
    {&set_master_record, apply_set_master},
    {&add_join_token_record, apply_add_join_token},
    {&kv_put_record, apply_kv_put, true},
    {&kv_delete_record, apply_kv_delete, true},
    {&change_masters_record, apply_change_masters},
    {&advance_clock_record, apply_advance_clock},
    {&set_run_files_record, apply_set_run_files, true},
    {&add_plugin_record, apply_add_plugin},
    {&remove_plugin_record, apply_remove_plugin},
    {&add_audit_record, apply_add_audit},
    {&add_api_token_record, apply_add_api_token},
    {&revoke_api_token_record, apply_revoke_api_token},
    {&rotate_api_token_record, apply_rotate_api_token},
    {&use_api_token_record, apply_use_api_token},
    {&report_masters_record, apply_report_masters},
    {&set_secret_record, apply_set_secret},
    {&remove_secret_record, apply_remove_secret},
    {&set_cluster_version_record, apply_set_cluster_version},
    {&raise_anomalies_record, apply_raise_anomalies},
    {&note_networks_record, apply_note_networks},
    {&set_site_record, apply_set_site},
    {&measure_sites_record, apply_measure_sites},
    {&charge_traffic_record, apply_charge_traffic},
    {&start_drill_record, apply_start_drill},
    {&advance_drill_record, apply_advance_drill},
    {&set_roots_record, apply_set_roots},
    {&note_root_holder_record, apply_note_root_holder},
    {&reseal_secret_record, apply_reseal_secret},
    {&renew_membership_record, apply_renew_membership},
    {&set_user_record, apply_set_user},
    {&preempt_job_record, apply_preempt_job},
    {&resize_job_record, apply_resize_job},
    {&size_shards_record, apply_size_shards},
    {&move_shard_record, apply_move_shard},
    {&purge_jobs_record, apply_purge_jobs},
    {&want_model_record, apply_want_model},
    {&hold_model_record, apply_hold_model},
    {&drop_models_record, apply_drop_models},
};

static void settle (application_t *self, bool at_once)
{
    chains_settle (self, at_once ? SIZE_MAX : CHORE_STEPS);
    if (self->arena.failed || self->scratch.failed || self->backlog->arena.failed) {
        self->fatal = true;
        nexus_error_set (self->error, NEXUS_EXHAUSTED, "no memory to apply a command");
    }
    if (self->fatal || !ledger_backlog_is_open (self->backlog))
        ledger_backlog_clear (self->backlog);
}

/*  The arenas have no limit: a limit that is reached halfway would leave half a change. The size of
    the command and of its job limits the memory. If this node has no memory left, it must end. */
static int apply (size_t i, application_t *self, slice_t body, bool at_once)
{
    void *value = arena_alloc (&self->arena, commands[i].record->size);
    int rc = -1;
    self->command = value;
    if (value && !record_decode_in_place (commands[i].record, body.data, body.size, &self->arena,
                                          value, self->error))
        rc = commands[i].apply (self, value);
    settle (self, at_once);
    return self->fatal ? -1 : rc;
}

/*  worker or user asked for the change; both NULL: the cluster itself. */
static int apply_kind (ledger_writer_t *self, uint64_t index, slice_t command,
                       const record_key_t *worker, const audit_entry_t *user, char *value,
                       nexus_error_t *error)
{
    enum { STACK = 4096 }; /* enough for most commands */
    char first[STACK], second[STACK];
    value[0] = 0;
    unsigned id = command_kind (command.data, command.size);
    for (size_t i = 0; i < sizeof (commands) / sizeof (commands[0]); i++) {
        if (commands[i].record->id != id)
            continue;
        if (worker && !commands[i].worker)
            return nexus_error_set (error, NEXUS_DENIED, "%s: no worker may ask for that",
                                    commands[i].record->name);
        ledger_backlog_t backlog = {.first = NULL};
        application_t application = {.txn = self->txn,
                                     .kv_sizes = self->kv_sizes,
                                     .audit = self->audit,
                                     .changed = &self->changed,
                                     .index = index,
                                     .record = commands[i].record,
                                     .worker = worker,
                                     .asked = user,
                                     .backlog = self->backlog ? self->backlog : &backlog,
                                     .value = value,
                                     .error = error};
        arena_init (&application.arena, 0, first, sizeof (first));
        arena_init (&application.scratch, 0, second, sizeof (second));
        int rc =
            apply (i, &application, (slice_t){(const uint8_t *)command.data + 2, command.size - 2},
                   !self->backlog);
        if (application.asked && !application.fatal)
            application_audit_result (&application, application.asked, rc);
        self->fatal = application.fatal;
        arena_reset (&application.arena);
        arena_reset (&application.scratch);
        return rc;
    }
    return nexus_error_set (error, NEXUS_INVALID, "command %u is not known to this version", id);
}

static int apply_command (ledger_writer_t *self, uint64_t index, slice_t command, char *value,
                          nexus_error_t *error)
{
    const uint8_t *bytes = command.data;
    unsigned kind = command_kind (command.data, command.size);
    bool worker = kind == worker_command_record.id;
    if (!worker && kind != user_command_record.id)
        return apply_kind (self, index, command, NULL, NULL, value, error);
    char memory[256];
    arena_t arena;
    union {
        worker_command_t worker;
        user_command_t user;
    } asked;
    arena_init (&arena, 0, memory, sizeof (memory));
    int rc = record_decode_in_place (worker ? &worker_command_record : &user_command_record,
                                     bytes + 2, command.size - 2, &arena, &asked, error);
    const record_bytes_t *inner = worker ? &asked.worker.command : &asked.user.command;
    self->fatal = arena.failed;
    if (rc == 0)
        rc = apply_kind (self, index, (slice_t){inner->data, inner->size},
                         worker ? &asked.worker.worker : NULL, worker ? NULL : &asked.user.audit,
                         value, error);
    arena_reset (&arena);
    return rc;
}

/*  Applies a new request and stores its result. */
static int apply_first (ledger_writer_t *self, uint64_t index, const client_command_t *once,
                        char *value, nexus_error_t *error)
{
    nexus_error_t refusal = {NEXUS_OK, ""};
    int rc = apply_command (self, index, (slice_t){once->command.data, once->command.size}, value,
                            &refusal);
    if (!self->fatal &&
        requests_add (self->requests, self->txn, once, index,
                      rc ? (uint64_t)refusal.code : NEXUS_OK, rc ? refusal.text : value, &refusal))
        self->fatal = true;
    return rc || self->fatal ? nexus_error_set (error, refusal.code, "%s", refusal.text) : 0;
}

static int apply_once (ledger_writer_t *self, uint64_t index, const client_command_t *once,
                       char *value, nexus_error_t *error)
{
    uint64_t code = NEXUS_OK;
    switch (requests_find (self->requests, self->txn, once, &code, value, error)) {
    case REQUEST_NEW:
        return apply_first (self, index, once, value, error);
    case REQUEST_DONE:
        self->repeated++;
        return code ? nexus_error_set (error, (nexus_code_t)code, "%s", value) : 0;
    case REQUEST_TOO_OLD:
        return nexus_error_set (
            error, NEXUS_DEADLINE,
            "this request is too old: its result is no longer known. Check whether it was "
            "applied before you send a new request");
    case REQUEST_FAILED:
        break;
    }
    self->fatal = true;
    return -1;
}

int ledger_apply (ledger_writer_t *self, uint64_t index, slice_t command, char *value,
                  nexus_error_t *error)
{
    enum { STACK = 4096 };
    const uint8_t *bytes = command.data;
    char stack[STACK];
    client_command_t once;
    self->fatal = false;
    value[0] = 0;
    if (command_kind (command.data, command.size) != client_command_record.id)
        return apply_command (self, index, command, value, error);
    arena_t arena;
    arena_init (&arena, 0, stack, sizeof (stack));
    int rc = record_decode_in_place (&client_command_record, bytes + 2, command.size - 2, &arena,
                                     &once, error);
    if (rc == 0 && once.client)
        rc = apply_once (self, index, &once, value, error);
    else if (rc == 0)
        rc = apply_command (self, index, (slice_t){once.command.data, once.command.size}, value,
                            error);
    else if (arena.failed)
        self->fatal = true;
    arena_reset (&arena);
    return rc;
}

int ledger_continue (ledger_writer_t *self, nexus_error_t *error)
{
    application_t application = {.txn = self->txn,
                                 .changed = &self->changed,
                                 .index = self->backlog->index,
                                 .events = self->backlog->events,
                                 .backlog = self->backlog,
                                 .error = error};
    settle (&application, false);
    self->fatal = application.fatal;
    arena_reset (&application.arena);
    arena_reset (&application.scratch);
    return self->fatal ? -1 : 0;
}
