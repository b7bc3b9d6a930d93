#include "actors/aggregator/coordinator/coordinator.h"

#include "actors/aggregator/coordinator/machine.h"
#include "actors/aggregator/level.h"

enum {
    TICK_MS = 100,
    /*  A decision looks at all ranks. This pause for each rank keeps its share of the time small. */
    PAUSE_NS = 20000,
};

typedef struct {
    machine_t machine;
    uint64_t index;
    bool is_due;
    int64_t decided_ns;
    uint64_t timer;
    int64_t timer_ns; /* when it expires; 0: there is none */
} coordinator_t;

/*  The machine takes 0 for "never". */
static int64_t coordinator_now (const context_t *ctx)
{
    return context_now (ctx) + 1;
}

static void set_view (coordinator_t *self, const group_view_t *view)
{
    machine_set_view (&self->machine, view, level_copy_in_use (view, 0) == self->index);
}

static void send_directive (void *ctx, const record_key_t *rank, const rank_directive_t *directive)
{
    const address_t to = address_remote (rank, COORDINATION_PARTICIPANT, 0);
    context_send (ctx, &to, &rank_directive_record, directive);
}

static void wake_at (coordinator_t *self, context_t *ctx, int64_t at_ns)
{
    if (self->timer_ns && self->timer_ns <= at_ns)
        return;
    if (self->timer_ns)
        context_cancel (ctx, self->timer);
    self->timer = context_after (ctx, at_ns - coordinator_now (ctx), 0);
    self->timer_ns = at_ns;
}

static void coordinator_end_turn (void *state, context_t *ctx)
{
    coordinator_t *self = state;
    const int64_t now_ns = coordinator_now (ctx);
    const int64_t next_ns = self->decided_ns + (int64_t)self->machine.peers.count * PAUSE_NS;
    if (!self->is_due)
        return;
    if (now_ns >= next_ns) {
        machine_decide (&self->machine, now_ns, send_directive, ctx);
        self->decided_ns = now_ns;
        self->is_due = false;
    }
    wake_at (self, ctx, self->is_due ? next_ns : now_ns + MS_TO_NS (TICK_MS));
}

static void coordinator_receive (void *state, context_t *ctx, const message_t *message)
{
    coordinator_t *self = state;
    const group_view_t *view = message_body (message, group_view);
    const rank_report_t *report = message_body (message, rank_report);
    if (view && message->role == ROLE_LOCAL)
        set_view (self, view);
    else if (report && message->role == ROLE_TASK)
        self->is_due |=
            machine_receive (&self->machine, &message->from.node, report, coordinator_now (ctx));
}

static void coordinator_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)ctx, (void)timer, (void)data;
    coordinator_t *self = state;
    self->timer_ns = 0;
    self->is_due = true;
}

static int coordinator_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    coordinator_t *self = state;
    const coordinator_args_t *given = args;
    self->index = given->index;
    machine_init (&self->machine, context_random (ctx), coordinator_now (ctx));
    set_view (self, given->view);
    return 0;
}

static void coordinator_stop (void *state, context_t *ctx)
{
    (void)ctx;
    machine_free (&((coordinator_t *)state)->machine);
}

const behaviour_t coordinator_behaviour = {
    .name = COORDINATION_COORDINATOR,
    .state_size = sizeof (coordinator_t),
    .start = coordinator_start,
    .receive = coordinator_receive,
    .timer = coordinator_timer,
    .end_turn = coordinator_end_turn,
    .stop = coordinator_stop,
};
