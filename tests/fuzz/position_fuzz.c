/*  The saved position of an elastic job. A rank restores it, and trains on with a coordinator. The same
    bytes are also read as a report to that coordinator, and as a directive to that rank. */
#include "actors/aggregator/coordinator/machine.h"
#include "actors/aggregator/coordinator/participant.h"

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

static const record_key_t key = {{1}};

static void deliver (void *rank, const record_key_t *to, const rank_directive_t *directive)
{
    (void)to;
    participant_receive (rank, directive, 1);
}

static void take_turn (machine_t *machine, participant_t *rank, int64_t now_ns, arena_t *arena)
{
    const rank_report_t report = participant_report (rank, now_ns, arena);
    machine_receive (machine, &key, &report, now_ns);
    machine_decide (machine, now_ns, deliver, rank);
    const participant_status_t status = participant_status (rank);
    if (rank->failure.code)
        return;
    participant_train (rank, status.timeline, now_ns);
    participant_begin_pass (
        rank, &(pass_opening_t){status.passes + 1, rank->position.opening.batches, true}, now_ns);
    const participant_lease_t lease = participant_next_lease (rank, now_ns);
    if (lease.stop &&
        (lease.start >= lease.stop || participant_trained (rank, &lease, 1, now_ns, NULL) < 0))
        abort ();
    const uint64_t round = participant_next_round (rank, now_ns).number;
    participant_send (rank, round, now_ns);
    participant_sent (rank, round, true, false, 0, now_ns);
}

static void check_saved_again (const position_t *position)
{
    position_t copy = {0};
    buffer_t saved = {0};
    position_save (position, &saved);
    if (position_restore (&copy, saved.data, saved.size, NULL) < 0 ||
        position_progress (&copy) != position_progress (position))
        abort ();
    position_free (&copy);
    buffer_free (&saved);
}

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    position_t position = {.counters.fragments = 1};
    machine_t machine;
    participant_t rank;
    rank_report_t report;
    rank_directive_t directive;
    arena_t arena;
    uint64_t timeline;
    const bool is_saved = position_restore (&position, data, size, NULL) == 0;
    if (is_saved)
        check_saved_again (&position);
    arena_init (&arena, 0, NULL, 0);
    machine_init (&machine, 1, 1);
    machine_set_view (&machine, &(group_view_t){.members = {&(group_member_t){.key = key}, 1}},
                      true);
    participant_init (&rank, 0, 1);
    participant_open (&rank, position.counters.model, 0, position.counters.fragments);
    take_turn (&machine, &rank, 1, &arena);
    if (participant_begin_timeline (&rank, is_saved ? data : NULL, size, &timeline, NULL) == 0)
        participant_publish_timeline (&rank, NULL);
    for (int64_t turn = 1; turn < 8; turn++) {
        take_turn (&machine, &rank, turn * 1000000, &arena);
        if (turn == 3 &&
            record_decode (&rank_report_record, data, size, &arena, &report, NULL) == 0) {
            report.sequence = rank.sequence + 1;
            machine_receive (&machine, &key, &report, turn * 1000000);
        }
        if (turn == 3 &&
            record_decode (&rank_directive_record, data, size, &arena, &directive, NULL) == 0) {
            directive.sequence = rank.sequence;
            participant_receive (&rank, &directive, turn * 1000000);
        }
    }
    participant_free (&rank);
    machine_free (&machine);
    position_free (&position);
    arena_reset (&arena);
    return 0;
}
