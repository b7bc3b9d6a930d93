/*  coordinator_world - an elastic job in virtual time, for coordinator_test.c and slow_links_test.c

    Coordinators and participants are the real actors. The training programs and the shards are models: a
    parameter fragment is the set of the batches that it contains. The invariants are checked as the
    programs run; the first broken one is in world->fault.

    A push takes the time that the plan gives, and the model travels at once, unless the world has links. */
#pragma once

#include "actors/aggregator/coordinator/coordinator.h"
#include "actors/aggregator/coordinator/participant_actor.h"
#include "runtime/simulator/simulator.h"

enum {
    RANKS = 4,
    WORKERS = 2,
    PROCESSES_MAX = 60,
    FRAGMENTS_MAX = 16,
    BATCHES_MAX = 16384,
    BUFFERS = 2
};
#define SECONDS(s) MS_TO_NS ((s)*1000)

typedef struct {
    uint64_t words[BATCHES_MAX / 64];
} batches_t;

typedef struct {
    batches_t batches;
    uint64_t version;
} base_t;

typedef struct {
    uint64_t passes, batches, fragments, every, min_ranks;
    bool waits;
    size_t prefetch;       /* batches */
    double step_ms[RANKS]; /* 0: the rank is vacant at first */
    double link_ms[RANKS]; /* to push a fragment */
    double first_step_ms;  /* in addition, once in each process */
    double test_ms[RANKS]; /* after each pass */
    double delay_ms;       /* of messages, one way */
    double tail;           /* share of a step that follows its report, as a wait for a GPU does */
} plan_t;

typedef struct world world_t;

typedef enum { FLIGHT_NONE, FLIGHT_PUSHING, FLIGHT_IN_ROUND, FLIGHT_ANSWERED } flight_phase_t;

typedef struct {
    flight_phase_t phase;
    int64_t at_ns; /* when the push arrives, or the answer */
    int64_t waited_ns; /* for other ranks */
    participant_round_t round;
    unsigned expected; /* a bit for each rank */
    uint64_t weight;
    batches_t batches;
    base_t result;
    bool is_late, is_rejected;
} flight_t;

typedef struct {
    world_t *world;
    size_t rank, index; /* among all processes */
    uint64_t attempt;
    unsigned node;
    record_key_t key;
    contributor_shared_t counters;
    participant_shared_t *shared;
    bool is_alive, is_frozen, has_finished, must_drain, drains;
    int64_t view_ns;      /* when it gets the newest view; 0: it has it */
    int64_t disturbed_ns; /* when it was frozen or cut off last */
    int64_t pause_ns;     /* it tests its model for so long after its next step */
    int64_t tail_ns;      /* of the current step */
    int64_t idle_ns;      /* since when it waits for a lease; 0: it does not */

    participant_status_t seen;
    uint64_t timeline, founding, pass;
    bool is_in_pass, is_in_step, has_stepped;
    ARRAY (participant_lease_t) leases;
    uint64_t used; /* batches of the first lease */
    base_t bases[FRAGMENTS_MAX];
    batches_t unsent[FRAGMENTS_MAX];
    flight_t flights[FRAGMENTS_MAX];
    int64_t link_ns; /* when its link is free */
} process_t;

typedef struct {
    base_t base;
    batches_t accepted;    /* with those that wait for a round */
    uint64_t closed, open; /* rounds; open 0: none */
    int64_t deadline_ns;
    unsigned missing; /* expected ranks */
    uint64_t weight, last_weight; /* for the open round; of the last one */
} tensor_model_t;

/*  Carries the bytes of the ranks. */
typedef struct {
    /*  Calls take_push when the push has arrived. */
    void (*push) (process_t *process, size_t fragment);
    /*  Sets the time of the flight when its answer has arrived. */
    void (*answer) (process_t *process, size_t fragment);
    /*  Begins or continues to give the model to the shards, or to read it into the bases. Returns whether
        that is complete. */
    bool (*move_model) (process_t *process, uint64_t timeline, bool gives);
    void (*advance) (world_t *world, int64_t slice_ns);
} links_t;

struct world {
    plan_t plan;
    const links_t *links; /* or NULL */
    void *network;        /* their state */
    simulator_t *sim;
    uint64_t random, epoch;
    process_t *processes[PROCESSES_MAX], *current[RANKS];
    size_t count;
    uint64_t attempts[RANKS];
    bool is_done[RANKS];
    uint64_t generations[WORKERS];
    bool is_ready[WORKERS], must_start[WORKERS];
    int64_t view_ns[WORKERS];
    coordinator_args_t args[WORKERS];
    int64_t view_delay_ms; /* at most */

    uint64_t timeline; /* of the shards */
    tensor_model_t shards[FRAGMENTS_MAX];
    buffer_t saved;
    base_t saved_bases[FRAGMENTS_MAX];
    uint64_t saved_cycle;
    bool saves_no_more;
    base_t results[FRAGMENTS_MAX]; /* the model that rank 0 ends with */
    bool outlives_rank_0;          /* the other ranks run on to their end */

    uint64_t trained, rejected, timelines, checkpoints, passes, cycles;
    double capacity; /* batches that the live ranks could have trained */
    int64_t longest_wait_ns; /* of a rank that has trained, for a lease or the end of its pass */
    int64_t end_ns;
    char fault[200];
};

static uint64_t draw (world_t *world, uint64_t below)
{
    world->random = world->random * 6364136223846793005U + 1442695040888963407U;
    return (world->random >> 33) % below;
}

static void expect (const process_t *self, bool holds, const char *text)
{
    world_t *world = self->world;
    if (!holds && !world->fault[0])
        snprintf (world->fault, sizeof (world->fault), "%.3f s, rank %zu, attempt %d: %s",
                  (double)simulator_now (world->sim) / 1e9, self->rank, (int)self->attempt, text);
}

static int64_t to_ns (double ms)
{
    return (int64_t)(ms * 1e6);
}

static bool has_batch (const batches_t *set, uint64_t batch)
{
    return set->words[batch / 64] >> batch % 64 & 1;
}

static void add_batches (batches_t *set, const batches_t *other)
{
    for (size_t i = 0; i < BATCHES_MAX / 64; i++)
        set->words[i] |= other->words[i];
}

/*  Returns whether the set has all batches that are done. */
static bool covers (const plan_t *plan, const batches_t *set, const intervals_t *done)
{
    for (const interval_t *range = done->items; range < done->items + done->count; range++)
        for (uint64_t pass = range->start >> COORDINATION_PASS_SHIFT;
             position_place (pass, 0) < range->stop; pass++) {
            const uint64_t first = position_place (pass, 0), offset = pass * plan->batches;
            const uint64_t stop = offset + least_of (range->stop - first, plan->batches);
            for (uint64_t batch = offset + most_of (range->start, first) - first; batch < stop;
                 batch++)
                if (set->words[batch / 64] == UINT64_MAX)
                    batch |= 63;
                else if (!has_batch (set, batch))
                    return false;
        }
    return true;
}

/*  ---- the shards ----------------------------------------------------------------------------- */

static void answer (process_t *self, size_t fragment, int64_t now_ns)
{
    const world_t *world = self->world;
    flight_t *flight = &self->flights[fragment];
    flight->waited_ns = flight->phase == FLIGHT_IN_ROUND ? now_ns - flight->at_ns : 0;
    flight->phase = FLIGHT_ANSWERED;
    flight->result = world->shards[fragment].base;
    flight->at_ns = world->links ? INT64_MAX : now_ns + to_ns (world->plan.delay_ms);
    if (world->links)
        world->links->answer (self, fragment);
}

static void close_round (world_t *world, size_t fragment, int64_t now_ns)
{
    tensor_model_t *shard = &world->shards[fragment];
    shard->base.batches = shard->accepted;
    shard->base.version += shard->weight > 0;
    shard->closed = shard->open;
    shard->open = 0;
    shard->last_weight = shard->weight;
    shard->weight = 0;
    for (size_t i = 0; i < world->count; i++)
        if (world->processes[i]->flights[fragment].phase == FLIGHT_IN_ROUND &&
            world->processes[i]->timeline == world->timeline)
            answer (world->processes[i], fragment, now_ns);
}

static void check_round (world_t *world, size_t fragment, int64_t now_ns)
{
    tensor_model_t *shard = &world->shards[fragment];
    for (size_t rank = 0; rank < RANKS; rank++)
        if (!world->current[rank])
            shard->missing &= ~(1U << rank);
    if (shard->open && (!shard->missing || now_ns >= shard->deadline_ns))
        close_round (world, fragment, shard->missing ? shard->deadline_ns : now_ns);
}

static void take_push (process_t *self, size_t fragment, int64_t now_ns)
{
    world_t *world = self->world;
    tensor_model_t *shard = &world->shards[fragment];
    flight_t *flight = &self->flights[fragment];
    check_round (world, fragment, now_ns);
    flight->is_late = flight->round.number <= shard->closed;
    flight->is_rejected =
        flight->weight && shard->base.version > self->bases[fragment].version + MERGE_AGE_MAX;
    world->rejected += flight->is_rejected;
    if (!flight->is_rejected) {
        add_batches (&shard->accepted, &flight->batches);
        shard->weight += flight->weight;
    }
    if (flight->is_late || flight->is_rejected) {
        answer (self, fragment, now_ns);
        return;
    }
    if (!shard->open) {
        shard->deadline_ns = now_ns + (int64_t)flight->round.grace_ns;
        shard->missing = flight->expected;
    }
    shard->open = most_of (shard->open, flight->round.number);
    shard->missing &= ~(1U << self->rank);
    flight->phase = FLIGHT_IN_ROUND;
    check_round (world, fragment, now_ns);
}

static bool reaches_shards (const process_t *self)
{
    return self->timeline == self->world->timeline && self->world->current[self->rank] == self;
}

/*  ---- the program ---------------------------------------------------------------------------- */

static participant_t *participant_of (const process_t *self)
{
    return &self->shared->participant;
}

static participant_status_t read_status (process_t *self)
{
    const participant_status_t now = participant_status (participant_of (self)),
                               *before = &self->seen;
    const plan_t *plan = &self->world->plan;
    expect (self, !participant_of (self)->failure.code, participant_of (self)->failure.text);
    if (now.timeline == before->timeline)
        expect (self,
                now.progress >= before->progress && now.passes >= before->passes &&
                    now.cycle >= before->cycle,
                "progress, passes or cycles decrease");
    expect (self, now.progress <= (now.passes + 1) * plan->batches, "a batch counts twice");
    expect (self, now.progress >= now.passes * plan->batches,
            "a pass has ended with untrained batches");
    self->world->passes = now.timeline == self->world->timeline ? now.passes : self->world->passes;
    self->world->cycles = most_of (self->world->cycles, now.cycle);
    return self->seen = now;
}

static void check_merged (process_t *self)
{
    const world_t *world = self->world;
    for (size_t i = 0; reaches_shards (self) && i < world->plan.fragments; i++)
        expect (self,
                covers (&world->plan, &world->shards[i].accepted,
                        &participant_of (self)->position.done),
                "a batch is merged, and a fragment has not accepted it");
}

static void write_checkpoint (process_t *self)
{
    world_t *world = self->world;
    const buffer_t *saved = &participant_of (self)->stint.restore.ready;
    position_t position = {0};
    if (world->saves_no_more || !self->seen.is_leader || !saved->size ||
        self->seen.cycle == world->saved_cycle || !reaches_shards (self))
        return;
    expect (self, position_restore (&position, saved->data, saved->size, NULL) == 0,
            "a damaged state");
    for (size_t i = 0; i < world->plan.fragments; i++)
        expect (self, covers (&world->plan, &self->bases[i].batches, &position.done),
                "a checkpoint lacks a batch that it calls merged");
    position_free (&position);
    buffer_clear (&world->saved);
    buffer_append (&world->saved, saved->data, saved->size);
    memcpy (world->saved_bases, self->bases, sizeof (self->bases));
    world->saved_cycle = self->seen.cycle;
    world->checkpoints++;
}

static void found_timeline (process_t *self, int64_t now_ns)
{
    world_t *world = self->world;
    participant_t *participant = participant_of (self);
    for (size_t rank = 0; rank < RANKS; rank++) {
        const process_t *other = world->current[rank];
        expect (self,
                !other || !other->timeline || !reaches_shards (other) || other->is_frozen ||
                    (other->disturbed_ns && now_ns - other->disturbed_ns < SECONDS (2)) ||
                    !position_timeline (&participant_of (other)->position),
                "a restore, although a healthy rank has the parameters");
    }
    expect (self,
            participant_begin_timeline (participant, world->saved.data, world->saved.size,
                                        &self->founding, NULL) == 0,
            "the founder cannot begin");
    if (self->founding <= world->timeline) {
        participant_lose_timeline (participant, self->founding);
        return;
    }
    world->timeline = self->founding;
    world->timelines++;
    for (size_t i = 0; i < FRAGMENTS_MAX; i++)
        world->shards[i] = (tensor_model_t){.base.batches = world->saved_bases[i].batches,
                                            .accepted = world->saved_bases[i].batches};
}

/*  Returns whether the program has the base of the current timeline. */
static bool join_timeline (process_t *self, int64_t now_ns)
{
    world_t *world = self->world;
    participant_t *participant = participant_of (self);
    if (self->founding && world->links && self->founding == world->timeline &&
        !world->links->move_model (self, self->founding, true))
        return false;
    if (self->founding && (!world->links || self->founding == world->timeline))
        participant_publish_timeline (participant, NULL);
    self->founding = 0;
    const participant_status_t status = read_status (self);
    if (status.timeline && status.timeline != world->timeline)
        participant_lose_timeline (participant, status.timeline);
    else if (status.timeline && status.timeline == self->timeline)
        return true;
    self->timeline = self->leases.count = self->used = 0;
    self->is_in_pass = false;
    for (size_t i = 0; i < FRAGMENTS_MAX; i++)
        self->flights[i].phase = FLIGHT_NONE;
    if (status.is_founder && world->current[self->rank] == self)
        found_timeline (self, now_ns);
    if (!status.timeline || status.timeline != world->timeline)
        return false;
    if (world->links && !world->links->move_model (self, status.timeline, false))
        return false;
    for (size_t i = 0; !world->links && i < FRAGMENTS_MAX; i++)
        self->bases[i] = world->shards[i].base;
    memset (self->unsent, 0, sizeof (self->unsent));
    self->timeline = status.timeline;
    participant_train (participant, status.timeline, now_ns);
    if (world->links && status.cycle > participant->stint.base_round / world->plan.fragments + 2)
        participant_request_cycle (participant, now_ns); /* as Learner.catch_up does */
    participant_propose (participant, &(merge_pace_t){world->plan.every, world->plan.waits, 1, 0});
    return true;
}

/*  Reports share the link with the pushes, and wait behind them. */
static void clog_link (const process_t *self)
{
    simulator_t *sim = self->world->sim;
    const int64_t busy_ns = self->link_ns - simulator_now (sim);
    for (unsigned worker = 0; busy_ns > 0 && worker < WORKERS; worker++)
        simulator_clog (sim, self->node, worker, busy_ns);
}

static void start_flight (process_t *self, context_t *ctx, const participant_round_t *round)
{
    const plan_t *plan = &self->world->plan;
    const int64_t now_ns = simulator_now (self->world->sim);
    flight_t *flight = &self->flights[round->fragment];
    expect (self, flight->phase == FLIGHT_NONE, "two rounds of one fragment");
    flight->phase = FLIGHT_PUSHING;
    flight->round = *round;
    flight->expected = 0;
    for (size_t rank = 0; rank < RANKS; rank++)
        flight->expected |= (unsigned)intervals_size_within (round->expected, rank, rank + 1)
                            << rank;
    flight->weight = participant_send (participant_of (self), round->number, context_now (ctx));
    flight->batches = self->unsent[round->fragment];
    self->unsent[round->fragment] = (batches_t){0};
    if (self->world->links) {
        self->world->links->push (self, round->fragment);
        return;
    }
    self->link_ns =
        (self->link_ns > now_ns ? self->link_ns : now_ns) + to_ns (plan->link_ms[self->rank]);
    clog_link (self);
    flight->at_ns = self->link_ns + to_ns (plan->delay_ms);
    context_after (ctx, flight->at_ns - now_ns, 1 + round->fragment);
}

/*  Ends and starts merges. Returns how many are on their way. */
static size_t merge (process_t *self, context_t *ctx)
{
    const int64_t now_ns = simulator_now (self->world->sim);
    size_t flying = 0;
    for (size_t i = 0; i < self->world->plan.fragments; i++) {
        flight_t *flight = &self->flights[i];
        check_round (self->world, i, now_ns);
        if (flight->phase == FLIGHT_ANSWERED && flight->at_ns <= now_ns) {
            expect (self, flight->result.version >= self->bases[i].version, "an older version");
            self->bases[i] = flight->result;
            flight->phase = FLIGHT_NONE;
            participant_sent (participant_of (self), flight->round.number, !flight->is_rejected,
                              flight->is_late, flight->waited_ns, context_now (ctx));
            check_merged (self);
            write_checkpoint (self);
        }
        flying += flight->phase != FLIGHT_NONE;
    }
    for (; flying < BUFFERS; flying++) {
        const participant_round_t round =
            participant_next_round (participant_of (self), context_now (ctx));
        if (!round.number)
            break;
        start_flight (self, ctx, &round);
    }
    return flying;
}

static void end_step (process_t *self, int64_t now_ns)
{
    const participant_lease_t lease = self->leases.items[0];
    const uint64_t batch = lease.origin * self->world->plan.batches + lease.start + self->used;
    for (size_t i = 0; i < self->world->plan.fragments; i++)
        self->unsent[i].words[batch / 64] |= UINT64_C (1) << batch % 64;
    expect (self, participant_trained (participant_of (self), &lease, 1, now_ns, NULL) == 0,
            "a lease is too short");
    self->world->trained++;
    self->is_in_step = false;
    if (lease.start + ++self->used == lease.stop) {
        array_remove (&self->leases, 0);
        self->used = 0;
    }
}

/*  Returns how long the step takes; 0: there is no lease. */
static int64_t begin_step (process_t *self, int64_t now_ns)
{
    const plan_t *plan = &self->world->plan;
    uint64_t batches = 0;
    for (size_t i = 0; i < self->leases.count; i++)
        batches += self->leases.items[i].stop - self->leases.items[i].start;
    while (batches - self->used <= plan->prefetch) {
        const participant_lease_t lease = participant_next_lease (participant_of (self), now_ns);
        if (!lease.stop)
            break;
        const bool is_valid = lease.stop <= plan->batches && lease.origin <= self->pass;
        expect (self, is_valid, "a lease of batches that do not exist");
        if (!is_valid)
            return 0;
        *array_add (&self->leases) = lease;
        batches += lease.stop - lease.start;
    }
    self->is_in_step = self->leases.count;
    self->idle_ns = self->is_in_step ? 0 : self->idle_ns ? self->idle_ns : now_ns;
    if (self->idle_ns && self->has_stepped && now_ns - self->idle_ns > self->world->longest_wait_ns)
        self->world->longest_wait_ns = now_ns - self->idle_ns;
    if (!self->is_in_step)
        return 0;
    const double first_ms = self->has_stepped ? 0 : plan->first_step_ms;
    const double step_ms =
        plan->step_ms[self->rank] * (0.9 + (double)draw (self->world, 201) / 1000);
    self->has_stepped = true;
    self->tail_ns = to_ns (step_ms * plan->tail);
    return to_ns (first_ms + step_ms) - self->tail_ns;
}

static void finish (process_t *self)
{
    if (!self->rank && !self->drains)
        memcpy (self->world->results, self->bases, sizeof (self->bases));
    participant_close (participant_of (self));
    self->has_finished = true;
}

/*  Does what the program does next. Returns how long that takes; 0: it waits. */
static int64_t advance (process_t *self, context_t *ctx)
{
    const plan_t *plan = &self->world->plan;
    const int64_t now_ns = context_now (ctx), pause_ns = self->pause_ns;
    if (self->is_in_step) {
        end_step (self, now_ns);
        if (self->tail_ns)
            return self->tail_ns;
    }
    participant_touch (participant_of (self), now_ns);
    if (!join_timeline (self, simulator_now (self->world->sim)))
        return self->founding ? MS_TO_NS (300) : 0;
    if (self->must_drain && !self->drains)
        participant_request_cycle (participant_of (self), now_ns);
    self->drains = self->must_drain;
    if (merge (self, ctx) && plan->waits)
        return 0;
    self->pause_ns = 0;
    if (pause_ns)
        return pause_ns;
    const participant_status_t status = read_status (self);
    if (self->drains || !self->is_in_pass || status.passes > self->pass) {
        self->leases.count = self->used = 0;
        self->idle_ns = 0;
        if (!status.is_merged)
            return 0;
        if (self->is_in_pass && !self->drains) {
            self->is_in_pass = false;
            return 1 + to_ns (plan->test_ms[self->rank]);
        }
        if (self->drains || status.passes >= plan->passes) {
            finish (self);
            return 0;
        }
        self->pass = status.passes;
        self->is_in_pass = true;
        participant_begin_pass (participant_of (self),
                                &(pass_opening_t){self->pass + 1, plan->batches, true}, now_ns);
    }
    return begin_step (self, now_ns);
}

static void program_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    process_t *self = *(process_t **)state;
    const int64_t now_ns = simulator_now (self->world->sim);
    if (data) {
        const flight_t *flight = &self->flights[data - 1];
        if (flight->phase == FLIGHT_PUSHING && flight->at_ns <= now_ns && reaches_shards (self))
            take_push (self, data - 1, now_ns);
        return;
    }
    const int64_t busy_ns = advance (self, ctx);
    const double poll_ms = self->world->plan.step_ms[0] / 8;
    const address_t participant = address_local (COORDINATION_PARTICIPANT, 0);
    if (!self->has_finished)
        context_after (ctx,
                       busy_ns ? busy_ns
                               : to_ns (poll_ms < 2     ? 2
                                        : poll_ms > 500 ? 500
                                                        : poll_ms),
                       0);
    if (participant_shared_must_wake (self->shared))
        context_send (ctx, &participant, &participant_wake_record, &(participant_wake_t){0});
}

static int program_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    process_t *self = *(process_t **)state = (process_t *)args;
    participant_open (participant_of (self), 1, self->rank, self->world->plan.fragments);
    context_after (ctx, MS_TO_NS (1), 0);
    return 0;
}

static void program_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state, (void)ctx, (void)message;
}

static const behaviour_t program_behaviour = {.name = "program",
                                              .state_size = sizeof (process_t *),
                                              .start = program_start,
                                              .receive = program_receive,
                                              .timer = program_timer};

/*  ---- the cluster ---------------------------------------------------------------------------- */

static void publish (world_t *world)
{
    const int64_t now_ns = simulator_now (world->sim) + 1;
    const uint64_t most = (uint64_t)world->view_delay_ms + 1;
    world->epoch++;
    for (size_t i = 0; i < WORKERS; i++)
        world->view_ns[i] = now_ns + MS_TO_NS (draw (world, most));
    for (size_t i = 0; i < RANKS; i++)
        if (world->current[i])
            world->current[i]->view_ns = now_ns + MS_TO_NS (draw (world, most));
}

static bool is_due (const world_t *world, int64_t *at_ns)
{
    const bool due = *at_ns && *at_ns <= simulator_now (world->sim) + 1;
    *at_ns = due ? 0 : *at_ns;
    return due;
}

static void inject_view (world_t *world, unsigned node, address_t to, const group_view_t *view)
{
    address_t from = address_local ("test", 0);
    message_t *message = message_new (&group_view_record, view, NULL, &to, &from);
    simulator_inject (world->sim, node, ROLE_LOCAL, &message);
}

static void start_coordinator (world_t *world, unsigned worker, const group_view_t *view)
{
    world->args[worker] = (coordinator_args_t){worker, view};
    world->must_start[worker] = false;
    const child_t child = {.behaviour = &coordinator_behaviour,
                           .name = COORDINATION_COORDINATOR,
                           .instance = shard_instance ("job", worker),
                           .args = &world->args[worker]};
    simulator_restart (world->sim, worker);
    if (simulator_spawn (world->sim, worker, &child, NULL) < 0)
        abort ();
}

static void send_views (world_t *world)
{
    group_member_t members[RANKS];
    group_shard_t shards[WORKERS];
    group_host_t hosts[WORKERS];
    const group_view_t view = {.job_id = "job",
                               .epoch = world->epoch,
                               .aggregation.shards = 1,
                               .members = {members, RANKS},
                               .shards = {shards, WORKERS},
                               .hosts = {hosts, WORKERS},
                               .min_ranks = world->plan.min_ranks};
    for (size_t i = 0; i < RANKS; i++) {
        const process_t *process = world->current[i];
        members[i] = process ? (group_member_t){i, process->attempt, process->key, .node = {{1}}}
                             : (group_member_t){i, .done = world->is_done[i]};
    }
    for (unsigned i = 0; i < WORKERS; i++) {
        hosts[i] = (group_host_t){.node = *simulator_key (world->sim, i), .endpoint = "tcp://w:1"};
        shards[i] =
            (group_shard_t){i, world->generations[i], hosts[i].node, .ready = world->is_ready[i]};
    }
    for (unsigned i = 0; i < WORKERS; i++) {
        if (!is_due (world, &world->view_ns[i]))
            continue;
        if (world->must_start[i])
            start_coordinator (world, i, &view);
        else
            inject_view (world, i,
                         address_local (COORDINATION_COORDINATOR, shard_instance ("job", i)),
                         &view);
    }
    for (size_t i = 0; i < RANKS; i++)
        if (world->current[i] && is_due (world, &world->current[i]->view_ns))
            inject_view (world, world->current[i]->node,
                         address_local (COORDINATION_PARTICIPANT, 0), &view);
}

/*  Takes a rank out of the view. Its process may go on, as one on a worker that is cut off. */
static void vacate (world_t *world, size_t rank, bool kills)
{
    process_t *process = world->current[rank];
    if (!process)
        return;
    if (kills)
        simulator_crash (world->sim, process->node);
    process->is_alive = !kills;
    world->current[rank] = NULL;
    publish (world);
}

/*  Once a rank has finished, only rank 0 is placed again. */
static void place (world_t *world, size_t rank)
{
    bool is_over = world->is_done[0];
    for (size_t i = 0; rank && i < RANKS; i++)
        is_over |= world->is_done[i];
    if (is_over || world->current[rank] || world->count == PROCESSES_MAX)
        return;
    process_t *self = world->current[rank] = world->processes[world->count] =
        memory_new (sizeof (*self));
    self->world = world;
    self->rank = rank;
    self->attempt = world->attempts[rank]++;
    self->is_alive = true;
    self->index = world->count++;
    self->key.bytes[0] = (uint8_t)(100 + self->index);
    self->counters.base_bytes = (uint64_t)(world->plan.link_ms[rank] * 2500); /* 20 Mbit/s */
    self->shared = participant_shared_new (
        &(contributor_args_t){.rank = rank, .world = RANKS, .shared = &self->counters});
    self->node = simulator_add_node (
        world->sim, &(simulator_node_t){.name = "rank", .key = self->key, .role = ROLE_TASK});
    const child_t children[] = {
        {&participant_behaviour, COORDINATION_PARTICIPANT, .args = self->shared},
        {&program_behaviour, "program", .args = self}};
    for (size_t i = 0; i < 2; i++)
        if (simulator_spawn (world->sim, self->node, &children[i], NULL) < 0)
            abort ();
    publish (world);
}

/*  Replaces a coordinator by an empty one. The other one is in use until make_ready. */
static inline void replace_coordinator (world_t *world, unsigned worker)
{
    simulator_crash (world->sim, worker);
    world->generations[worker]++;
    world->is_ready[worker] = false;
    world->must_start[worker] = true;
    publish (world);
}

static inline void make_ready (world_t *world)
{
    world->is_ready[0] = world->is_ready[1] = true;
    publish (world);
}

static inline void freeze (world_t *world, size_t rank, bool is_frozen)
{
    process_t *process = world->current[rank];
    if (!process || process->is_frozen == is_frozen)
        return;
    (is_frozen ? simulator_pause : simulator_resume) (world->sim, process->node);
    process->is_frozen = is_frozen;
    process->disturbed_ns = simulator_now (world->sim);
}

/*  Loses the parameters, and the ranks that could give them back. A frozen rank returns too late. */
static inline void lose_parameters (world_t *world)
{
    world->timeline = 0;
    for (size_t rank = 0; rank < RANKS; rank++)
        if (world->current[rank] && !world->current[rank]->is_frozen)
            vacate (world, rank, true);
}

static world_t *new_world (uint64_t seed, const plan_t *plan)
{
    world_t *world = memory_new (sizeof (*world));
    world->plan = *plan;
    world->random = seed * 7919;
    world->sim = simulator_new (seed, simulator_profile ("calm"));
    simulator_set (world->sim, SIMULATOR_DELAY_MS, plan->delay_ms);
    for (unsigned i = 0; i < WORKERS; i++) {
        simulator_add_node (world->sim,
                            &(simulator_node_t){"w", {{(uint8_t)(1 + i)}}, ROLE_WORKER});
        world->must_start[i] = world->is_ready[i] = true;
    }
    for (size_t rank = 0; rank < RANKS; rank++)
        if (plan->step_ms[rank] > 0)
            place (world, rank);
    return world;
}

static void free_world (world_t *world)
{
    simulator_destroy (&world->sim);
    for (size_t i = 0; i < world->count; i++) {
        participant_shared_destroy (&world->processes[i]->shared);
        array_free (&world->processes[i]->leases);
        free (world->processes[i]);
    }
    buffer_free (&world->saved);
    free (world);
}

/*  The contributor of a rank does so, whatever its program does. */
static void count_open_calls (process_t *self)
{
    const world_t *world = self->world;
    uint64_t calls = self->counters.transfer_total > 0;
    for (const flight_t *flight = self->flights; flight < self->flights + FRAGMENTS_MAX; flight++)
        calls += flight->phase != FLIGHT_NONE &&
                 (flight->phase != FLIGHT_ANSWERED || flight->at_ns > simulator_now (world->sim));
    self->counters.open_calls = calls;
}

static bool has_ended (const world_t *world)
{
    bool is_over = world->is_done[0];
    for (size_t rank = 0; world->outlives_rank_0 && rank < RANKS; rank++)
        is_over &= !world->current[rank];
    return is_over;
}

/*  Runs for this time, or until the job has ended or an invariant is broken. */
static void run_for (world_t *world, int64_t duration_ns)
{
    const int64_t slice_ns = world->plan.step_ms[0] < 1000 ? MS_TO_NS (50) : SECONDS (1);
    for (; duration_ns > 0 && !has_ended (world) && !world->fault[0]; duration_ns -= slice_ns) {
        send_views (world);
        if (simulator_run (world->sim, slice_ns, 0, NULL, NULL) == SIMULATOR_FAILED)
            snprintf (world->fault, sizeof (world->fault), "%s", simulator_error (world->sim));
        if (world->links)
            world->links->advance (world, slice_ns);
        for (size_t rank = 0; rank < RANKS; rank++) {
            process_t *process = world->current[rank];
            if (process)
                count_open_calls (process);
            if (process && !process->is_frozen)
                world->capacity += (double)slice_ns / 1e6 / world->plan.step_ms[rank];
            if (process && process->has_finished) {
                world->is_done[rank] = !process->drains;
                vacate (world, rank, true);
            }
        }
        world->end_ns = simulator_now (world->sim);
    }
}
