/*  gateway - the actor that runs the operations of the management API */
#include "actors/gateway/api/gateway.h"

#include "actors/gateway/api/calls.h"
#include "actors/gateway/api/checkpoints.h"
#include "actors/gateway/api/master_reports.h"
#include "actors/gateway/api/terms.h"
#include "actors/protocol/messages/cluster_version.h"

/*  The data of timers. */
enum { TICK, CALLS_LEFT };

typedef struct {
    const gateway_args_t *args;
    master_states_t masters;
    master_reports_t reports;
    calls_t calls;
    recorder_t recorder;
    checkpoints_t checkpoints;
} gateway_t;

static void answer_probe (gateway_t *self, context_t *ctx, const message_t *message)
{
    const leadership_t *leadership = &self->masters.leadership;
    const master_state_t *own = master_states_own (&self->masters, ctx);
    tables_txn_t *txn = tables_begin (self->args->tables, false, NULL);
    gateway_state_t state = {.term = leadership->term,
                             .leading = leadership->leading,
                             .applied = txn ? ledger_number (txn, LEDGER_APPLIED) : 0,
                             .member_state = leadership->member_state,
                             .grpc_port = own ? own->state.grpc_port : 0,
                             .disk_low = master_reports_disk_low (&self->reports, ctx),
                             .version = CLUSTER_VERSION,
                             .release = RELEASE};
    tables_abort (&txn);
    context_reply (ctx, message, &gateway_state_record, &state);
}

static void read_masters (gateway_t *self)
{
    master_states_read (&self->masters, self->args->tables, self->args->masters,
                        self->args->master_count);
}

/*  The new leader may be a master that has just been added. */
static void take_leadership (gateway_t *self, context_t *ctx, const leadership_t *leadership)
{
    const bool takes_over = leadership->leading && !self->masters.leadership.leading;
    self->masters.leadership = *leadership;
    if (!record_key_is_zero (&leadership->leader) && !*master_states_leader (&self->masters))
        read_masters (self);
    if (takes_over)
        master_reports_record_version (&self->reports, ctx, self->args->tables, &self->masters);
}

static void take_state (gateway_t *self, context_t *ctx, const message_t *reply)
{
    master_states_receive (&self->masters, ctx, reply);
    if (message_body (reply, gateway_state))
        master_reports_record_version (&self->reports, ctx, self->args->tables, &self->masters);
}

static void gateway_receive (void *state, context_t *ctx, const message_t *message)
{
    gateway_t *self = state;
    const leadership_t *leadership = message_body (message, leadership);
    if (message->flags & MESSAGE_REPLY) {
        if (!calls_receive (&self->calls, ctx, message) &&
            !recorder_receive (&self->recorder, message) &&
            !master_reports_receive (&self->reports, message))
            take_state (self, ctx, message);
    } else if (message_body (message, gateway_probe))
        answer_probe (self, ctx, message);
    else if (message->role == ROLE_LOCAL && message_body (message, api_call))
        calls_start (&self->calls, ctx, message);
    else if (message_body (message, audit_proof_get))
        checkpoints_prove (&self->checkpoints, ctx, self->args->tables, &self->recorder, message);
    else if (message_body (message, users_check))
        terms_check_users (ctx, self->args->tables, message);
    else if (message->role == ROLE_MASTER && calls_may_pass (message))
        calls_start (&self->calls, ctx, message);
    else if (message->role == ROLE_LOCAL && message_body (message, audit_entry))
        recorder_add (&self->recorder, message->body);
    else if (message->role == ROLE_LOCAL && leadership)
        take_leadership (self, ctx, leadership);
}

static void gateway_end_turn (void *state, context_t *ctx)
{
    if (calls_end_turn (&((gateway_t *)state)->calls, ctx))
        context_after (ctx, 0, CALLS_LEFT);
}

static void measure_ledger (gateway_t *self, context_t *ctx)
{
    size_t used, limit;
    metrics_t *metrics = context_metrics (ctx);
    tables_usage (self->args->tables, &used, &limit);
    metric_set (metrics_gauge (metrics, "nexus_ledger_used_bytes",
                               "Bytes of the ledger's map that are in use.", NULL),
                (double)used);
    metric_set (
        metrics_gauge (metrics, "nexus_ledger_limit_bytes", "Size of the ledger's map.", NULL),
        (double)limit);
}

static void gateway_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    gateway_t *self = state;
    if (data == CALLS_LEFT)
        return; /* the end of this turn runs them */
    address_t election = address_local ("election", 0);
    /*  Repeated each time, because a restarted "election" has no subscribers. */
    context_send (ctx, &election, &leadership_subscribe_record,
                  &(leadership_subscribe_t){.on = true});
    read_masters (self);
    master_states_probe (&self->masters, ctx);
    master_reports_tick (&self->reports, ctx, self->args->tables, &self->masters);
    measure_ledger (self, ctx);
    recorder_work (&self->recorder, ctx, self->args->tables);
    open_models_expire (&self->calls.open_models, ctx);
    callers_tick (&self->calls.callers, ctx, self->args->tables);
    context_after (ctx, MS_TO_NS (MASTER_STATES_PERIOD_MS), TICK);
}

static int gateway_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    gateway_t *self = state;
    (void)error;
    self->args = args;
    self->calls.tables = self->args->tables;
    self->calls.master = self->args->name;
    self->calls.masters = &self->masters;
    self->calls.roots = self->args->roots;
    self->calls.api_names = self->args->api_names;
    self->calls.recorder = &self->recorder;
    gateway_timer (self, ctx, 0, 0);
    return 0;
}

static void gateway_stop (void *state, context_t *ctx)
{
    gateway_t *self = state;
    calls_stop (&self->calls, ctx);
    recorder_free (&self->recorder);
    master_states_free (&self->masters);
}

const behaviour_t gateway_behaviour = {.name = "gateway",
                                       .state_size = sizeof (gateway_t),
                                       .start = gateway_start,
                                       .receive = gateway_receive,
                                       .timer = gateway_timer,
                                       .end_turn = gateway_end_turn,
                                       .stop = gateway_stop};
