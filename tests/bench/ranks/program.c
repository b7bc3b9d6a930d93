#include "tests/bench/ranks/program.h"

enum { POLL_MS = 100 };

static void note_end (contributor_call_t *call, context_t *ctx)
{
    (void)ctx;
    if (call->error.code && call->error.code != NEXUS_CANCELLED) /* that is its crash */
        ranks_fail ("a call has failed", call->error.text);
    ((fragment_t *)call->context)->has_ended = true;
}

/*  Returns the call, which the contributor reads after this turn. */
static contributor_call_t *start_call (program_t *self, context_t *ctx, size_t number)
{
    static const char *const names[FRAGMENTS] = {"a", "b"};
    static int64_t shape = FLOATS;
    const address_t contributor = address_local ("contributor", 0);
    fragment_t *fragment = &self->fragments[number];
    fragment->is_open = true;
    fragment->has_ended = false;
    fragment->call = (contributor_call_t){.terms = {.operation = OPERATION_UPDATE,
                                                    .tensor = names[number],
                                                    .shape = {&shape, 1},
                                                    .count = FLOATS,
                                                    .codec = CODEC_NONE,
                                                    .timeline = self->timeline},
                                          .output = fragment->base,
                                          .merge = {.has_base = true},
                                          .ended = note_end,
                                          .context = fragment};
    context_send (ctx, &contributor, &call_start_record,
                  &(call_start_t){.call = (uintptr_t)&fragment->call});
    return &fragment->call;
}

static void read_base (program_t *self, context_t *ctx)
{
    participant_t *participant = &self->shared->participant;
    const participant_status_t status = participant_status (participant);
    self->timeline = status.timeline;
    self->founds = status.is_founder &&
                   participant_begin_timeline (participant, NULL, 0, &self->timeline, NULL) == 0;
    for (size_t i = 0; self->timeline && i < FRAGMENTS; i++) {
        contributor_call_t *call = start_call (self, ctx, i);
        call->reads = true;
        call->input = call->output;
        call->merge.only_reads = !self->founds;
        self->stage = STAGE_READS;
    }
}

static void enter (program_t *self, int64_t now_ns)
{
    participant_t *participant = &self->shared->participant;
    for (size_t i = 0; i < FRAGMENTS; i++)
        if (!self->fragments[i].has_ended)
            return;
    for (size_t i = 0; i < FRAGMENTS; i++)
        self->fragments[i].is_open = false;
    if (self->founds)
        participant_publish_timeline (participant, NULL);
    participant_train (participant, self->timeline, now_ns);
    participant_propose (participant, &(merge_pace_t){EVERY, false, 1, 0});
    self->stage = STAGE_TRAINS;
}

static void push (program_t *self, context_t *ctx, const participant_round_t *round)
{
    fragment_t *fragment = &self->fragments[round->fragment];
    uint8_t *expected = memset (self->expected[round->fragment], 0, sizeof (self->expected[0]));
    for (size_t rank = 0; rank < self->args.world; rank++)
        if (rank == self->args.rank || intervals_size_within (round->expected, rank, rank + 1))
            expected[rank / 8] |= (uint8_t)(1U << rank % 8);
    for (size_t i = 0; i < FLOATS; i++)
        fragment->sent[i] = fragment->base[i] + 1;
    contributor_call_t *call = start_call (self, ctx, round->fragment);
    call->weight =
        (double)participant_send (&self->shared->participant, round->number, context_now (ctx));
    call->terms.reduction = REDUCTION_MEAN;
    call->terms.update = (update_terms_t){.optimizer = OPTIMIZER_NESTEROV, .learning_rate = 1};
    call->merge.sent = fragment->sent;
    call->merge.round = round->number;
    call->merge.grace_us = round->grace_ns / 1000;
    call->merge.expected = (record_bytes_t){expected, (self->args.world + 7) / 8};
}

static void merge (program_t *self, context_t *ctx)
{
    participant_t *participant = &self->shared->participant;
    for (fragment_t *fragment = self->fragments; fragment < self->fragments + FRAGMENTS;
         fragment++) {
        const contributor_call_t *call = &fragment->call;
        if (!fragment->is_open || !fragment->has_ended)
            continue;
        fragment->is_open = false;
        self->training->rejected += call->rejected;
        participant_sent (participant, call->merge.round, !call->rejected, call->late,
                          self->counters.round_waits_ns[call->merge.round % CONTRIBUTOR_ROUNDS],
                          context_now (ctx));
    }
    for (participant_round_t round;
         (round = participant_next_round (participant, context_now (ctx))).number;)
        push (self, ctx, &round);
}

/*  Returns whether a step has begun. */
static bool train (program_t *self, context_t *ctx)
{
    participant_t *participant = &self->shared->participant;
    training_t *training = self->training;
    const int64_t now_ns = context_now (ctx);
    if (self->is_in_step) {
        participant_trained (participant, &self->lease, 1, now_ns, NULL);
        training->trained++;
        self->left--;
    }
    merge (self, ctx);
    const participant_status_t status = participant_status (participant);
    if (status.timeline != self->timeline)
        ranks_fail ("the job has lost its parameters", "choose another seed");
    if (status.passes) {
        training->ended_ns = training->ended_ns ? training->ended_ns : simulator_now (training->sim);
        if (status.is_merged) {
            training->dropped = status.dropped;
            self->stage = STAGE_FINISHED;
        }
        return false;
    }
    if (training->batches && !self->is_in_epoch)
        participant_begin_pass (participant, &(pass_opening_t){1, training->batches, true}, now_ns);
    self->is_in_epoch = training->batches;
    if (!self->left) {
        self->lease = participant_next_lease (participant, now_ns);
        self->left = self->lease.stop - self->lease.start;
    }
    return self->left;
}

static void program_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    program_t *self = *(program_t **)state;
    const address_t participant = address_local (COORDINATION_PARTICIPANT, 0);
    participant_touch (&self->shared->participant, context_now (ctx));
    if (self->stage == STAGE_WAITS)
        read_base (self, ctx);
    else if (self->stage == STAGE_READS)
        enter (self, context_now (ctx));
    else
        self->is_in_step = train (self, ctx);
    /*  Steps vary by 5 %. */
    const int64_t step_ns = self->step_ns * (int64_t)(950 + context_random (ctx) % 101) / 1000;
    context_after (ctx, self->is_in_step ? step_ns : MS_TO_NS (POLL_MS), 0);
    if (participant_shared_must_wake (self->shared))
        context_send (ctx, &participant, &participant_wake_record, &(participant_wake_t){0});
}

/*  It also gets the views of a communicator, and ignores them. */
static void program_receive (void *state, context_t *ctx, const message_t *message)
{
    program_t *self = *(program_t **)state;
    const failure_t *failure = message_body (message, failure);
    if (failure)
        ranks_fail ("a rank cannot join", failure->text);
    if (!message_body (message, done))
        return;
    participant_open (&self->shared->participant, 1, 1, FRAGMENTS);
    self->stage = STAGE_WAITS;
    context_after (ctx, 0, 0);
}

static int program_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    const address_t contributor = address_local ("contributor", 0);
    *(program_t **)state = (program_t *)args;
    context_request (ctx, &contributor, &contributor_join_record, &(contributor_join_t){0},
                     3600000);
    return 0;
}

void program_spawn (program_t *self, unsigned node)
{
    static const behaviour_t behaviour = {.name = "program",
                                          .state_size = sizeof (program_t *),
                                          .start = program_start,
                                          .receive = program_receive,
                                          .timer = program_timer};
    nexus_error_t error;
    self->args.shared = &self->counters;
    self->args.communicator = "program";
    self->shared = participant_shared_new (&self->args);
    const child_t children[] = {
        {&participant_behaviour, COORDINATION_PARTICIPANT, .args = self->shared},
        {&contributor_behaviour, "contributor", .args = &self->args},
        {&behaviour, "program", .args = self}};
    for (size_t i = 0; i < 3; i++)
        if (simulator_spawn (self->training->sim, node, &children[i], &error) < 0)
            ranks_fail ("a rank cannot start", error.text);
}
