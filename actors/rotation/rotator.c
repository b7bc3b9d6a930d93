/*  rotator - the actor that leads workers through the rotation of their keys */
#include "actors/rotation/rotator.h"

#include "actors/protocol/messages/rotation.h"
#include "actors/rotation/obstacles.h"
#include "runtime/log_repeat.h"
#include "runtime/planted.h"
#include "runtime/rate_limit.h"

#include <stdio.h>
#include <string.h>

enum {
    TICK_MS = 1000,
    ORDER_TIMEOUT_MS = 10000,
    STEPS_MAX = 16, /* workers at a time: each opens all its connections again */
    /*  While thousands of workers join, changes wait for the next tick, because each look reads all
        workers. */
    READ_US_EACH = 100
};

/*  One step of a worker's rotation: an order, and the command that follows from the answer. */
typedef struct {
    record_key_t worker; /* zero: the slot is free */
    uint64_t request; /* 0: the step has ended; without an index, the worker rests until a tick */
    uint64_t index;   /* of its command; the next step begins when readers see that. 0: none */
    record_key_t credential, next; /* as the ledger had them at the time of the order */
    char waits[301];               /* likewise */
} step_t;

typedef struct {
    const rotator_args_t *args;
    bool leading;
    bool due;    /* it is time to look at the ledger */
    bool ticked; /* ... and at the age of keys */
    size_t worker_count;
    int64_t reads_ns; /* for rate_limit_take */
    step_t steps[STEPS_MAX];
    log_repeat_t refusals;
} rotator_t;

/*  ---- steps ----------------------------------------------------------------------------- */

/*  Returns a free slot, or NULL if there is none or the worker has one already. */
static step_t *find_slot (rotator_t *self, const record_key_t *worker)
{
    step_t *slot = NULL;
    for (size_t i = 0; i < STEPS_MAX; i++) {
        if (record_key_equal (&self->steps[i].worker, worker))
            return NULL;
        if (record_key_is_zero (&self->steps[i].worker))
            slot = &self->steps[i];
    }
    return slot;
}

/*  Returns the request, or 0 if the ledger has this reason already. */
static uint64_t explain (context_t *ctx, const step_t *step, const char *reason)
{
    explain_rotation_t command = {
        .worker = step->worker, .reason = reason, .time_ms = context_wall_ms (ctx)};
    return strcmp (reason, step->waits) != 0
               ? command_propose (ctx, &explain_rotation_record, &command)
               : 0;
}

static void begin_step (context_t *ctx, step_t *step, const worker_t *worker)
{
    *step = (step_t){.worker = worker->key,
                     .credential = *rotation_credential (worker),
                     .next = worker->next_credential};
    (void)snprintf (step->waits, sizeof (step->waits), "%s", worker->rotation_waits);
    const key_order_t order = {.credential = step->credential, .next = step->next};
    address_t to = address_remote (&worker->key, "keys", 0);
    step->request = context_request (ctx, &to, &key_order_record, &order, ORDER_TIMEOUT_MS);
}

/*  Proposes what follows from a worker's answer. Returns the request, or 0. */
static uint64_t choose_step (context_t *ctx, const step_t *step, const key_state_t *state)
{
    int64_t time_ms = context_wall_ms (ctx);
    bool offers_next = record_key_equal (&state->next, &step->next);
    if (!record_key_is_zero (&step->next) && (record_key_equal (&state->credential, &step->next) ||
                                              (offers_next && PLANTED (RETIRE_OFFERED))))
        return command_propose (
            ctx, &retire_key_record,
            &(retire_key_t){.worker = step->worker, .next = step->next, .time_ms = time_ms});
    if (!offers_next && !record_key_is_zero (&state->next) &&
        record_key_equal (&state->credential, &step->credential))
        return command_propose (ctx, &offer_key_record,
                                &(offer_key_t){.worker = step->worker,
                                               .credential = step->credential,
                                               .replaces = step->next,
                                               .next = state->next,
                                               .time_ms = time_ms});
    return explain (ctx, step, state->problem);
}

static void take_reply (rotator_t *self, context_t *ctx, const message_t *reply)
{
    step_t *step = self->steps;
    while (step < self->steps + STEPS_MAX && step->request != reply->correlation)
        step++;
    if (step == self->steps + STEPS_MAX || !step->request)
        return;
    const key_state_t *state = message_body (reply, key_state);
    const failure_t *failure = message_body (reply, failure);
    const proposed_t *proposed = message_body (reply, proposed);
    step->request = state ? choose_step (ctx, step, state) : 0;
    step->index = proposed ? proposed->index : 0;
    self->due |= proposed != NULL;
    if (failure && failure->code == NEXUS_EXISTS &&
        log_repeat_due (&self->refusals, context_now (ctx)))
        log_warning (context_log (ctx), "a worker offers a key that is not its own",
                     LOG_NODE ("worker", &step->worker), LOG_TEXT ("reason", failure->text));
}

/*  ---- the ledger ------------------------------------------------------------------------ */

static void ask_for_oldest (rotator_t *self, context_t *ctx, obstacles_t *obstacles)
{
    const worker_t *oldest = NULL;
    int64_t time_ms = context_wall_ms (ctx);
    for (size_t i = 0; i < obstacles->count; i++) {
        const worker_t *worker = &obstacles->workers[i];
        if (!rotation_is_pending (worker) &&
            rotation_is_due (worker, self->args->lifetime_ms, time_ms) &&
            (!oldest || rotation_key_since_ms (worker) < rotation_key_since_ms (oldest)) &&
            obstacles_is_good_time (obstacles, worker))
            oldest = worker;
    }
    if (oldest)
        command_propose (ctx, &ask_rotation_record,
                         &(ask_rotation_t){.worker = oldest->key,
                                           .expired = *rotation_credential (oldest),
                                           .time_ms = time_ms});
}

/*  Begins at a random worker, so that those that cannot finish do not keep all slots. */
static void begin_steps (rotator_t *self, context_t *ctx, obstacles_t *obstacles)
{
    size_t first = obstacles->count ? (size_t)(context_random (ctx) % obstacles->count) : 0;
    for (size_t i = 0; i < obstacles->count; i++) {
        const worker_t *worker = &obstacles->workers[(first + i) % obstacles->count];
        step_t *slot = rotation_is_pending (worker) && !worker_is_silent (worker)
                           ? find_slot (self, &worker->key)
                           : NULL;
        if (slot)
            begin_step (ctx, slot, worker);
    }
}

static int follow_ledger (rotator_t *self, context_t *ctx, nexus_error_t *error)
{
    tables_txn_t *txn = tables_begin (self->args->tables, false, error);
    if (!txn)
        return -1;
    uint64_t applied = ledger_number (txn, LEDGER_APPLIED);
    for (size_t i = 0; i < STEPS_MAX; i++)
        if (self->steps[i].index && self->steps[i].index <= applied)
            self->steps[i] = (step_t){.request = 0};
    obstacles_t obstacles;
    int rc = obstacles_read (&obstacles, txn, error);
    self->worker_count = rc == 0 ? obstacles.count : 0;
    if (rc == 0)
        begin_steps (self, ctx, &obstacles);
    if (rc == 0 && self->ticked)
        ask_for_oldest (self, ctx, &obstacles);
    obstacles_free (&obstacles);
    tables_abort (&txn);
    return rc;
}

/*  ---- the actor ------------------------------------------------------------------------- */

static void rotator_receive (void *state, context_t *ctx, const message_t *message)
{
    rotator_t *self = state;
    if (message->flags & MESSAGE_REPLY)
        take_reply (self, ctx, message);
    else if (message->role == ROLE_LOCAL && message_body (message, leadership))
        self->leading = ((const leadership_t *)message->body)->leading;
    else if (message->role == ROLE_LOCAL && message_body (message, ledger_changed))
        self->due |= rate_limit_take (&self->reads_ns, context_now (ctx),
                                      (int64_t)self->worker_count * READ_US_EACH * 1000,
                                      MS_TO_NS (TICK_MS));
}

static void rotator_end_turn (void *state, context_t *ctx)
{
    rotator_t *self = state;
    nexus_error_t error;
    if (self->leading && self->due && follow_ledger (self, ctx, &error))
        context_fail (ctx, &error);
    self->due = self->ticked = false;
}

static void rotator_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    rotator_t *self = state;
    (void)id, (void)data;
    for (size_t i = 0; i < STEPS_MAX; i++)
        if (!self->steps[i].request)
            self->steps[i].worker = (record_key_t){{0}};
    self->due = self->ticked = true;
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
}

static int rotator_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    rotator_t *self = state;
    address_t election = address_local ("election", 0), ledger = address_local ("ledger", 0);
    (void)error;
    self->args = args;
    context_send (ctx, &election, &leadership_subscribe_record, &(leadership_subscribe_t){true});
    context_send (ctx, &ledger, &ledger_subscribe_record,
                  &(ledger_subscribe_t){.on = true, .tables = UINT64_C (1) << LEDGER_WORKERS});
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
    return 0;
}

const behaviour_t rotator_behaviour = {
    .name = "rotator",
    .state_size = sizeof (rotator_t),
    .start = rotator_start,
    .receive = rotator_receive,
    .timer = rotator_timer,
    .end_turn = rotator_end_turn,
};
