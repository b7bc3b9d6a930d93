/*  coordinator_machine_test - the state machines of a coordinator and of ranks, without actors

    tests/simulation/coordinator_test.c has the failures and the timing. */
#include "actors/aggregator/coordinator/machine.h"
#include "actors/aggregator/coordinator/participant.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

enum { FRAGMENTS = 2, STEP_NS = 10000000 };

typedef struct {
    machine_t machine;
    participant_t *ranks;
    group_view_t view;
    int64_t now_ns;
    size_t report_bytes, directive_bytes; /* of the last exchange */
} job_model_t;

static size_t size_of (const record_t *record, const void *value)
{
    buffer_t bytes = {0};
    record_encode (record, value, &bytes);
    const size_t size = bytes.size;
    buffer_free (&bytes);
    return size;
}

static record_key_t key_of (size_t rank)
{
    return (record_key_t){{(uint8_t)rank, (uint8_t)(rank >> 8), 1}};
}

static void deliver (void *context, const record_key_t *key, const rank_directive_t *directive)
{
    job_model_t *job = context;
    job->directive_bytes += size_of (&rank_directive_record, directive);
    participant_receive (&job->ranks[key->bytes[0] | key->bytes[1] << 8], directive, job->now_ns);
}

/*  Lets time pass, in which each rank reports and gets its directive. */
static void exchange (job_model_t *job, int times)
{
    for (; times > 0; times--) {
        job->now_ns += STEP_NS;
        job->report_bytes = job->directive_bytes = 0;
        for (size_t rank = 0; rank < job->view.members.count; rank++) {
            arena_t arena;
            arena_init (&arena, 0, NULL, 0);
            const rank_report_t report =
                participant_report (&job->ranks[rank], job->now_ns, &arena);
            job->report_bytes += size_of (&rank_report_record, &report);
            assert_true (machine_receive (&job->machine, &job->view.members.items[rank].key,
                                          &report, job->now_ns));
            arena_reset (&arena);
        }
        machine_decide (&job->machine, job->now_ns, deliver, job);
    }
}

static void train_all (job_model_t *job, uint64_t timeline)
{
    for (size_t rank = 0; rank < job->view.members.count; rank++) {
        participant_train (&job->ranks[rank], timeline, job->now_ns);
        participant_propose (&job->ranks[rank], &(merge_pace_t){4, false, 1, (double)rank / 4096});
    }
    exchange (job, 1);
}

static uint64_t found (job_model_t *job, const buffer_t *saved)
{
    uint64_t timeline = 0;
    exchange (job, 1);
    assert_int_equal (
        participant_begin_timeline (job->ranks, saved->data, saved->size, &timeline, NULL), 0);
    assert_int_equal (participant_publish_timeline (job->ranks, NULL), 0);
    exchange (job, 1);
    train_all (job, timeline);
    return timeline;
}

static job_model_t *new_job (size_t ranks)
{
    job_model_t *job = memory_new (sizeof (*job));
    job->ranks = memory_new (ranks * sizeof (participant_t));
    job->view = (group_view_t){.members = {memory_new (ranks * sizeof (group_member_t)), ranks},
                               .min_ranks = 1};
    for (size_t rank = 0; rank < ranks; rank++) {
        job->view.members.items[rank] = (group_member_t){rank, .key = key_of (rank)};
        participant_init (&job->ranks[rank], rank, ranks);
        participant_open (&job->ranks[rank], 7, 100 + rank, FRAGMENTS);
    }
    machine_init (&job->machine, 12345, job->now_ns = 1);
    machine_set_view (&job->machine, &job->view, true);
    found (job, &(buffer_t){0});
    return job;
}

static void free_job (job_model_t *job)
{
    for (size_t rank = 0; rank < job->view.members.count; rank++)
        participant_free (&job->ranks[rank]);
    machine_free (&job->machine);
    free (job->view.members.items);
    free (job->ranks);
    free (job);
}

static void begin (job_model_t *job, size_t rank, uint64_t pass, uint64_t batches, const char *note)
{
    const pass_opening_t opening = {
        pass + 1, batches, true, {(const uint8_t *)note, strlen (note)}};
    participant_begin_pass (&job->ranks[rank], &opening, job->now_ns);
}

/*  Trains the next lease, and returns it. */
static participant_lease_t train (job_model_t *job, size_t rank)
{
    const participant_lease_t lease = participant_next_lease (&job->ranks[rank], job->now_ns);
    assert_true (lease.stop > lease.start);
    assert_int_equal (participant_trained (&job->ranks[rank], &lease, lease.stop - lease.start,
                                           job->now_ns, NULL),
                      0);
    return lease;
}

/*  Merges all rounds that a rank owes, and returns the sum of their weights. */
static uint64_t merge (job_model_t *job, size_t rank, bool is_accepted)
{
    participant_t *self = &job->ranks[rank];
    uint64_t weight = 0;
    for (uint64_t round; (round = participant_next_round (self, job->now_ns).number);) {
        weight += participant_send (self, round, job->now_ns);
        participant_sent (self, round, is_accepted, false, 0, job->now_ns);
    }
    return weight;
}

static void merge_cycle (job_model_t *job, size_t rank, bool is_accepted)
{
    participant_request_cycle (&job->ranks[rank], job->now_ns);
    assert_false (participant_status (&job->ranks[rank]).is_merged);
    exchange (job, 1);
    merge (job, rank, is_accepted);
    assert_true (participant_status (&job->ranks[rank]).is_merged);
    exchange (job, 1);
}

/*  ---- tests ---------------------------------------------------------------------------------- */

static void the_seed_and_pace_of_the_lowest_rank_and_the_first_note_count (void **state)
{
    (void)state;
    static char large[COORDINATION_NOTE_MAX + 1];
    job_model_t *job = new_job (2);
    memset (large, 'n', COORDINATION_NOTE_MAX);
    begin (job, 1, 0, 100, large);
    exchange (job, 1);
    begin (job, 0, 0, 100, "later");
    exchange (job, 2);
    assert_true (job->directive_bytes + job->report_bytes < 1000);
    for (size_t rank = 0; rank < 2; rank++) {
        const participant_status_t status = participant_status (&job->ranks[rank]);
        assert_true (status.seed == 100 && status.ranks == 2 && status.is_leader == !rank);
        assert_int_equal (job->ranks[rank].position.opening.note.size, COORDINATION_NOTE_MAX);
        train (job, rank);
        train (job, rank);
        assert_true (participant_next_round (&job->ranks[rank], job->now_ns).pace.momentum == 0);
    }
    free_job (job);
}

static void another_model_or_length_is_an_error (void **state)
{
    (void)state;
    job_model_t *job = new_job (2);
    begin (job, 0, 0, 100, "");
    begin (job, 1, 0, 120, "");
    exchange (job, 1);
    assert_int_equal (job->ranks[0].failure.code, NEXUS_OK);
    assert_non_null (
        strstr (job->ranks[1].failure.text, "120 batches on rank 1 and 100 on another"));
    participant_close (&job->ranks[0]);
    participant_open (&job->ranks[0], 7, 0, FRAGMENTS + 1);
    assert_non_null (strstr (job->ranks[0].failure.text, "another model"));
    free_job (job);
}

static void a_rank_that_cuts_its_own_steps_takes_the_first_length (void **state)
{
    (void)state;
    job_model_t *job = new_job (2);
    participant_set_step (&job->ranks[1], 1);
    begin (job, 0, 0, 100, "");
    begin (job, 1, 0, 400, "");
    exchange (job, 1);
    assert_int_equal (job->ranks[1].failure.code, NEXUS_OK);
    assert_int_equal (job->ranks[1].position.opening.batches, 100);
    assert_true (train (job, 1).stop <= 100);
    free_job (job);
}

static void a_batch_is_not_merged_if_a_part_of_it_was_rejected (void **state)
{
    (void)state;
    for (int is_accepted = 0; is_accepted < 2; is_accepted++) {
        job_model_t *job = new_job (1);
        participant_t *rank = job->ranks;
        participant_set_step (rank, 1);
        begin (job, 0, 0, 100, "");
        exchange (job, 1);
        const participant_lease_t lease = participant_next_lease (rank, job->now_ns);
        assert_int_equal (participant_trained (rank, &lease, 0, job->now_ns, NULL), 0);
        merge_cycle (job, 0, is_accepted);
        assert_int_equal (participant_trained (rank, &lease, 1, job->now_ns, NULL), 0);
        merge_cycle (job, 0, true);
        assert_int_equal (intervals_size (&rank->position.done), is_accepted);
        free_job (job);
    }
}

static void a_break_skips_the_rest_but_not_what_a_lost_rank_has_trained (void **state)
{
    (void)state;
    job_model_t *job = new_job (2);
    begin (job, 0, 0, 100, "");
    begin (job, 1, 0, 100, "");
    exchange (job, 1);
    train (job, 0);
    const participant_lease_t lost = train (job, 1);
    participant_end_pass (&job->ranks[0], 0, job->now_ns);
    exchange (job, 1);
    assert_true (participant_next_round (&job->ranks[0], job->now_ns).is_closing);
    assert_int_equal (merge (job, 0, true), FRAGMENTS);
    participant_train (&job->ranks[1], 0, job->now_ns);
    exchange (job, 1);
    participant_status_t status = participant_status (&job->ranks[0]);
    assert_true (status.passes == 1 && status.progress == 2 && status.dropped == 1 &&
                 status.is_merged);
    begin (job, 0, 1, 100, "");
    exchange (job, 1);
    const participant_lease_t again = train (job, 0);
    assert_true (again.number == 1 && again.origin == 0 && again.start == lost.start);
    exchange (job, 1);
    status = participant_status (&job->ranks[0]);
    assert_true (status.progress == 2 && status.repeated == 1 && status.dropped == 0);
    free_job (job);
}

static void a_left_pass_ends_when_all_before_the_place_of_rank_0_is_trained (void **state)
{
    (void)state;
    job_model_t *job = new_job (2);
    begin (job, 0, 0, 100, "");
    begin (job, 1, 0, 100, "");
    exchange (job, 1);
    train (job, 0);
    participant_leave_pass (&job->ranks[0], 0, 34, job->now_ns);
    size_t trained = 1;
    for (exchange (job, 2); !participant_status (job->ranks).passes; exchange (job, 2)) {
        const participant_lease_t lease = train (job, 1);
        trained += lease.stop - lease.start;
    }
    const participant_status_t status = participant_status (job->ranks);
    /*  Rank 1 asks for the batches of rank 0 when it has trained 16 of its own lease. */
    assert_true (trained == 34 + 16 && status.progress == trained && !status.dropped);
    free_job (job);
}

static void batches_for_which_no_rank_has_a_step_go_into_the_next_pass (void **state)
{
    (void)state;
    job_model_t *job = new_job (2);
    begin (job, 0, 0, 10, "");
    begin (job, 1, 0, 10, "");
    exchange (job, 1);
    train (job, 0);
    participant_leave_pass (&job->ranks[1], 0, 3, job->now_ns);
    exchange (job, 2);
    assert_int_equal (participant_status (job->ranks).passes, 0); /* only rank 0 decides */
    participant_leave_pass (&job->ranks[0], 0, 10, job->now_ns);
    exchange (job, 2);
    const participant_status_t status = participant_status (job->ranks);
    assert_true (status.passes == 1 && status.progress == 10 && status.dropped == 9);
    begin (job, 0, 1, 10, "");
    exchange (job, 1);
    const participant_lease_t lease = train (job, 0);
    assert_true (lease.number == 1 && lease.origin == 0 && lease.start == 1);
    free_job (job);
}

static void all_ranks_learn_the_rate_of_rank_0 (void **state)
{
    (void)state;
    job_model_t *job = new_job (2);
    job->ranks[0].rate = (rate_sample_t){2, 0.5};
    job->ranks[1].rate = (rate_sample_t){3, 0.25};
    exchange (job, 1);
    assert_true (record_equal (&rate_sample_record, &job->ranks[1].stint.rank_0_rate, &job->ranks[0].rate));
    free_job (job);
}

static void rejected_batches_are_leased_again (void **state)
{
    (void)state;
    job_model_t *job = new_job (1);
    begin (job, 0, 0, 2, "");
    exchange (job, 1);
    train (job, 0);
    merge_cycle (job, 0, false);
    assert_int_equal (train (job, 0).start, 0);
    assert_int_equal (train (job, 0).start, 1);
    free_job (job);
}

static void a_stream_gets_new_notes_without_a_closing_cycle (void **state)
{
    (void)state;
    job_model_t *job = new_job (2);
    for (uint64_t pass = 0; pass < 3; pass++) {
        begin (job, 0, pass, 0, "note");
        participant_trained (&job->ranks[1], NULL, 5, job->now_ns, NULL);
        assert_int_equal (participant_status (&job->ranks[1]).progress, 5 * (pass + 1));
        exchange (job, 1);
    }
    const participant_status_t status = participant_status (&job->ranks[0]);
    assert_true (status.progress == 15 && status.begun == 3 && status.cycle == 0 &&
                 !status.repeated);
    assert_int_equal (merge (job, 1, true), FRAGMENTS * 15);
    participant_end_pass (&job->ranks[0], 2, job->now_ns);
    exchange (job, 1);
    assert_true (participant_next_round (&job->ranks[1], job->now_ns).is_closing);
    free_job (job);
}

static void a_restore_repeats_what_was_not_merged (void **state)
{
    (void)state;
    job_model_t *job = new_job (1);
    buffer_t saved = {0};
    const uint64_t first = participant_status (job->ranks).timeline;
    begin (job, 0, 0, 100, "note");
    exchange (job, 1);
    train (job, 0);
    merge_cycle (job, 0, true);
    train (job, 0);
    merge_cycle (job, 0, true);
    buffer_append (&saved, job->ranks->stint.restore.ready.data,
                   job->ranks->stint.restore.ready.size);
    participant_lose_timeline (job->ranks, first);
    assert_true (found (job, &saved) > first);
    assert_int_equal (participant_status (job->ranks).progress, 1);
    assert_memory_equal (job->ranks->position.opening.note.data, "note", 4);
    begin (job, 0, 0, 100, "");
    exchange (job, 1);
    assert_int_equal (train (job, 0).start, 1);

    nexus_error_t error;
    position_t position = {0};
    for (size_t size = 0; size < saved.size; size++) {
        assert_int_equal (position_restore (&position, saved.data, size, &error), -1);
        assert_int_equal (error.code, NEXUS_CORRUPT);
    }
    saved.data[1] = 2;
    assert_int_equal (position_restore (&position, saved.data, saved.size, &error), -1);
    assert_non_null (strstr (error.text, "has format 2"));
    buffer_free (&saved);
    free_job (job);
}

static void timelines_grow_and_differ (void **state)
{
    (void)state;
    const uint64_t first = timelines_next (0, 1, 3, 4);
    assert_int_not_equal (timelines_next (0, 1, 2, 4), first);
    assert_true (timelines_next (first, 1, 0, 4) > first);
    assert_true (timelines_next (0, 2, 0, 4) > timelines_next (first, 1, 3, 4));
}

static void only_the_process_in_the_view_is_heard (void **state)
{
    (void)state;
    job_model_t *job = new_job (2);
    const record_key_t own = key_of (1), other = key_of (0), zero = {{0}};
    rank_report_t report = {.rank = 1, .sequence = UINT64_MAX, .position.counters.lost = 1000};
    assert_false (machine_receive (&job->machine, &other, &report, job->now_ns));
    report.rank = 2;
    assert_false (machine_receive (&job->machine, &own, &report, job->now_ns));
    report.rank = 1;
    report.merged = (record_ints_t){(int64_t[]){0, -5}, 2};
    assert_false (machine_receive (&job->machine, &own, &report, job->now_ns));
    report.merged.count = 0;
    job->view.members.items[1].key = zero;
    machine_set_view (&job->machine, &job->view, true);
    assert_false (machine_receive (&job->machine, &own, &report, job->now_ns));
    assert_false (machine_receive (&job->machine, &zero, &report, job->now_ns));
    assert_int_not_equal (position_timeline (&job->machine.position), 0);

    /*  Its worker returns. */
    job->view.members.items[1].key = own;
    machine_set_view (&job->machine, &job->view, true);
    begin (job, 1, 0, 100, "");
    exchange (job, 2);
    train (job, 1);
    free_job (job);
}

static void messages_stay_small_with_1000_ranks_and_a_billion_batches (void **state)
{
    (void)state;
    const size_t ranks = 1000;
    job_model_t *job = new_job (ranks);
    intervals_t trained = {0};
    uint64_t batches = 0;
    for (size_t rank = 0; rank < ranks; rank++)
        begin (job, rank, 0, 1000000000, "note");
    exchange (job, 1);
    for (int step = 0; step < 8; step++) {
        for (size_t rank = 0; rank < ranks; rank++) {
            const participant_lease_t lease = train (job, rank);
            intervals_add (&trained, lease.start, lease.stop);
            batches += lease.stop - lease.start;
            merge (job, rank, true);
        }
        exchange (job, 1);
        assert_true (job->report_bytes / ranks < 210 && job->directive_bytes / ranks < 210);
    }
    assert_int_equal (intervals_size (&trained), batches);
    assert_int_equal (participant_status (&job->ranks[ranks - 1]).progress, batches);
    assert_true (job->machine.position.done.count >= ranks);
    array_free (&trained);
    free_job (job);
}

/*  Returns a bit for each rank that a round waits for. All times are in ms. */
static unsigned find_expected (size_t count, const uint64_t (*times)[3])
{
    peer_t items[4] = {0};
    const peers_t peers = {.items = items, .count = count};
    const position_t position = {.counters = {.fragments = 1, .pace = {.every = 4, .waits = true}}};
    for (size_t i = 0; i < count; i++)
        items[i] = (peer_t){.is_healthy = true,
                            .batch_ns = (double)times[i][1] * 1e6,
                            .state = {.contributes = true,
                                      .step_ns = times[i][0] * 1000000,
                                      .batch_ns = times[i][1] * 1000000,
                                      .delivery_ns = times[i][2] * 1000000}};
    rounds_t rounds = {0};
    unsigned expected = 0;
    rounds_plan (&rounds, &peers, &position);
    for (size_t i = 0; i < count; i++)
        if (intervals_size_within (&rounds.ordinary.expected, i, i + 1)) {
            expected |= 1U << i;
            assert_true (rounds.ordinary.grace_ns > (times[i][0] / 2 + times[i][2]) * 1000000);
        }
    rounds_free (&rounds);
    return expected;
}

static void a_round_waits_for_the_ranks_that_do_most_of_the_work (void **state)
{
    (void)state;
    /*  step, batch, delivery */
    const uint64_t slow_and_small[][3] = {{60, 60, 5}, {60, 60, 5}, {120, 120, 5}, {300, 300, 5}};
    const uint64_t slow_and_wide[][3] = {{60, 60, 5}, {90, 45, 5}, {120, 15, 5}, {600, 600, 5}};
    const uint64_t far_and_small[][3] = {{60, 60, 5}, {60, 30, 5}, {60, 60, 900}};
    const uint64_t far_and_wide[][3] = {{60, 60, 5}, {60, 60, 5}, {60, 15, 900}};
    assert_int_equal (find_expected (4, slow_and_small), 3);
    assert_int_equal (find_expected (4, slow_and_wide), 7);
    assert_int_equal (find_expected (3, far_and_small), 3);
    assert_int_equal (find_expected (3, far_and_wide), 7);
}

/*  A rank would send them with the short grace of ordinary rounds, and others would be late. */
static void closing_rounds_come_only_with_the_end_of_their_pass (void **state)
{
    (void)state;
    arena_t arena = {0};
    position_t rank = {.counters = {.timeline = 1, .fragments = 2, .opened = 4}};
    position_t ended = {.counters = rank.counters};
    position_copy_opening (&ended.opening, &(pass_opening_t){1, 10, true});
    position_end_passes (&ended, 1, false);
    ended.counters.closing = ended.counters.opened = 6;
    for (int with_sets = 0; with_sets < 2; with_sets++) {
        const group_position_t news = position_encode (&ended, with_sets, true, &arena);
        position_join (&rank, &news);
        assert_int_equal (rank.counters.opened, with_sets ? 6 : 4);
        assert_int_equal (rank.counters.closing, with_sets ? 6 : 0);
    }
    position_free (&rank);
    position_free (&ended);
    arena_reset (&arena);
}

/*  ---- roles ---------------------------------------------------------------------------------- */

enum { PROMPT_RATE = 1000, LATE_RATE = 100 };

/*  Rank n makes n + 1 steps in a second. */
static job_model_t *new_linked_job (size_t ranks, const uint64_t *rates)
{
    job_model_t *job = new_job (ranks);
    for (size_t rank = 0; rank < ranks; rank++) {
        const link_class_t own = {
            .ranks = 1, .speed = (double)rank + 1, .step_ns = 1000000000 / (rank + 1), .step_size = 1};
        job->ranks[rank].link_rate = rates[rank];
        participant_propose_roles (&job->ranks[rank], &own, PROMPT_RATE, LATE_RATE);
    }
    exchange (job, 1);
    return job;
}

static rank_role_t find_role_at (job_model_t *job, size_t rank, uint64_t rate)
{
    job->ranks[rank].link_rate = rate;
    exchange (job, 1);
    return job->ranks[rank].stint.role;
}

static void a_role_follows_the_link_and_a_prompt_rank_leads (void **state)
{
    (void)state;
    job_model_t *job = new_linked_job (3, (uint64_t[]){0, 5000, 1});
    assert_int_equal (find_role_at (job, 0, 0), RANK_PROMPT);
    assert_true (participant_status (&job->ranks[0]).is_leader);
    assert_int_equal (find_role_at (job, 0, PROMPT_RATE), RANK_PROMPT);
    assert_true (participant_status (&job->ranks[1]).is_leader); /* its uplink is much faster */
    assert_int_equal (find_role_at (job, 0, PROMPT_RATE - 1), RANK_LATE);
    assert_true (participant_status (&job->ranks[1]).is_leader);
    assert_int_equal (find_role_at (job, 0, LATE_RATE - 1), RANK_IDLE);
    assert_int_equal (find_role_at (job, 0, LATE_RATE + 1), RANK_IDLE);
    assert_int_equal (find_role_at (job, 0, PROMPT_RATE + 1), RANK_LATE);

    participant_close (&job->ranks[1]);
    assert_int_equal (find_role_at (job, 0, 2), RANK_PROMPT); /* it has the fastest link now */
    assert_int_equal (job->ranks[2].stint.role, RANK_IDLE);
    job->ranks[2].knows_roles = false; /* as a rank of release 0.5.0 */
    assert_int_equal (find_role_at (job, 2, 1), RANK_PROMPT);
    free_job (job);
}

static void a_link_is_slower_only_after_some_seconds (void **state)
{
    (void)state;
    const int64_t second_ns = 1000000000;
    peak_rate_t peak = {0};
    for (int64_t s = 100; s < 140; s++)
        assert_int_equal (peak_rate_add (&peak, s <= 105 ? 900 : 50, s * second_ns), s < 120 ? 900 : 50);
    assert_int_equal (peak_rate_add (&peak, 700, 140 * second_ns), 700);
}

static void ranks_with_similar_links_form_a_class (void **state)
{
    (void)state;
    job_model_t *job = new_linked_job (5, (uint64_t[]){110000, 0, 115000, 2000000, 112000});
    participant_propose_roles (&job->ranks[4], &(link_class_t){0}, 0, 0);
    exchange (job, 1);
    const link_classes_t *classes = &job->ranks[0].stint.classes;
    assert_int_equal (classes->count, 3);
    assert_true (classes->items[0].rate == 0 && classes->items[1].rate == 2000000);
    assert_true (classes->items[2].rate == 110000 && classes->items[2].ranks == 3);
    assert_true (classes->items[2].speed == 1 + 3 + 2.5); /* the last rank has the mean speed */
    assert_int_equal (classes->items[2].step_ns, 1000000000 / 3);
    free_job (job);
}

/*  Returns the batches that a rank trains until it gets no more. */
static uint64_t train_leases (job_model_t *job, size_t rank)
{
    const uint64_t before = job->ranks[rank].batches;
    for (exchange (job, 2); job->ranks[rank].stint.holdings.queued.count; exchange (job, 2))
        train (job, rank);
    return job->ranks[rank].batches - before;
}

static void a_pass_ends_without_a_late_or_an_idle_rank (void **state)
{
    (void)state;
    job_model_t *job = new_linked_job (3, (uint64_t[]){5000, 500, 50});
    for (size_t rank = 3; rank-- > 0;)
        begin (job, rank, 0, 200, "");
    assert_int_equal (train_leases (job, 2), 4);
    assert_in_range (train_leases (job, 1), 32, 200 - 3 * 4); /* it stops three cycles before the end */
    assert_int_equal (train_leases (job, 0), 200); /* also what the others have not merged */
    assert_int_equal (participant_status (&job->ranks[0]).passes, 1);
    const participant_round_t round = participant_next_round (&job->ranks[0], job->now_ns);
    assert_true (round.is_closing && intervals_size (round.expected) == 1);
    merge (job, 0, true);
    exchange (job, 2);
    assert_true (participant_status (&job->ranks[0]).is_merged);
    assert_int_equal (participant_status (&job->ranks[0]).dropped, 0);
    free_job (job);
}

static void a_closing_cycle_waits_for_a_rank_whose_link_has_just_become_slow (void **state)
{
    (void)state;
    job_model_t *job = new_linked_job (2, (uint64_t[]){5000, 5000});
    begin (job, 1, 0, 10, "");
    assert_int_equal (train_leases (job, 1), 10);
    assert_int_equal (find_role_at (job, 1, 1), RANK_PROMPT);
    assert_int_equal (merge (job, 1, true), 10 * FRAGMENTS);
    exchange (job, 2);
    assert_int_equal (job->ranks[1].stint.role, RANK_IDLE);
    free_job (job);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (the_seed_and_pace_of_the_lowest_rank_and_the_first_note_count),
        cmocka_unit_test (another_model_or_length_is_an_error),
        cmocka_unit_test (a_rank_that_cuts_its_own_steps_takes_the_first_length),
        cmocka_unit_test (a_batch_is_not_merged_if_a_part_of_it_was_rejected),
        cmocka_unit_test (a_break_skips_the_rest_but_not_what_a_lost_rank_has_trained),
        cmocka_unit_test (a_left_pass_ends_when_all_before_the_place_of_rank_0_is_trained),
        cmocka_unit_test (batches_for_which_no_rank_has_a_step_go_into_the_next_pass),
        cmocka_unit_test (all_ranks_learn_the_rate_of_rank_0),
        cmocka_unit_test (rejected_batches_are_leased_again),
        cmocka_unit_test (a_stream_gets_new_notes_without_a_closing_cycle),
        cmocka_unit_test (a_restore_repeats_what_was_not_merged),
        cmocka_unit_test (a_round_waits_for_the_ranks_that_do_most_of_the_work),
        cmocka_unit_test (closing_rounds_come_only_with_the_end_of_their_pass),
        cmocka_unit_test (a_role_follows_the_link_and_a_prompt_rank_leads),
        cmocka_unit_test (a_link_is_slower_only_after_some_seconds),
        cmocka_unit_test (ranks_with_similar_links_form_a_class),
        cmocka_unit_test (a_pass_ends_without_a_late_or_an_idle_rank),
        cmocka_unit_test (a_closing_cycle_waits_for_a_rank_whose_link_has_just_become_slow),
        cmocka_unit_test (timelines_grow_and_differ),
        cmocka_unit_test (only_the_process_in_the_view_is_heard),
        cmocka_unit_test (messages_stay_small_with_1000_ranks_and_a_billion_batches),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
