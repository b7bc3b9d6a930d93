/*  election_behaviour_test - the behaviour of the election, without other masters */
#include "tests/unit/election_alone.h"
#include "actors/election/election_private.h"
#include "actors/election/raft/core.h"
#include "actors/protocol/rules/release_gap.h"
#include "actors/protocol/tables/ledger.h"
#include "transport/link.h"

/*  A proposal is answered before the ledger's commit. A read waits for the commit. */
static void test_results_before_they_show (void **state)
{
    (void)state;
    fixture_t self;
    lead_alone (&self);
    propose_t propose = {.command = {(const uint8_t *)"x", 1}};
    uint64_t proposal = harness_ask (self.harness, NULL, &propose_record, &propose);
    persist (&self);
    assert_int_equal (expect_apply (&self), 2);
    uint64_t read = harness_ask (self.harness, NULL, &read_barrier_record, &(read_barrier_t){0});
    tell_applied (&self, 1, 2, "result");
    const proposed_t *proposed = harness_expect_reply (self.harness, proposal, proposed);
    assert_non_null (proposed);
    assert_int_equal (proposed->index, 2);
    assert_string_equal (proposed->value, "result");
    uint64_t later = harness_ask (self.harness, NULL, &read_barrier_record, &(read_barrier_t){0});
    assert_int_equal (harness_count (self.harness, &done_record), 0);
    tell_applied (&self, 2, 2, NULL);
    const done_t *done = harness_expect_reply (self.harness, read, done);
    assert_non_null (done);
    assert_int_equal (done->value, 2);
    assert_non_null (harness_expect_reply (self.harness, later, done));
    teardown (&self);
}

/*  A new leader reports that it leads only when readers can see all earlier entries. */
static void test_leads_when_it_shows (void **state)
{
    (void)state;
    fixture_t self;
    address_t subscriber = address_local ("test", 0);
    setup (&self, 1);
    harness_deliver (self.harness, &subscriber, &leadership_subscribe_record,
                     &(leadership_subscribe_t){true});
    assert_int_equal (expect_apply (&self), 0);
    tell_applied (&self, 0, 0, NULL);
    persist (&self);
    assert_int_equal (expect_apply (&self), 1);
    tell_applied (&self, 0, 1, "");
    const leadership_t *leadership;
    while (harness_count (self.harness, &leadership_record)) {
        leadership = harness_find (self.harness, leadership);
        assert_false (leadership->leading);
    }
    tell_applied (&self, 1, 1, NULL);
    leadership = harness_find (self.harness, leadership);
    assert_non_null (leadership);
    assert_true (leadership->leading);
    teardown (&self);
}

static void test_a_wrong_state_of_consensus_ends_the_actor (void **state)
{
    (void)state;
    fixture_t self;
    nexus_error_t error;
    lead_alone (&self);
    ((election_t *)harness_state (self.harness))->raft->journal.committed--;
    propose_t propose = {.command = {(const uint8_t *)"x", 1}};
    harness_ask (self.harness, NULL, &propose_record, &propose);
    assert_int_equal (harness_count (self.harness, &log_append_record), 0);
    assert_true (harness_ended (self.harness, &error));
    assert_int_equal (error.code, NEXUS_CORRUPT);
    assert_non_null (
        strstr (error.text, "the state of consensus is wrong: the commit index went back"));
    teardown (&self);
}

static void test_the_only_master_outlasts_a_slow_disk_and_says_why_it_steps_down (void **state)
{
    (void)state;
    fixture_t self;
    char *text = NULL;
    size_t size = 0;
    FILE *trace = open_memstream (&text, &size);
    lead_alone (&self);
    simulator_trace (harness_simulator (self.harness), trace);
    propose_t propose = {.command = {(const uint8_t *)"x", 1}};
    harness_ask (self.harness, NULL, &propose_record, &propose);
    harness_advance (self.harness, 5000);
    persist (&self);
    fflush (trace);
    assert_null (strstr (text, "steps down"));
    assert_int_equal (expect_apply (&self), 2);
    self.damaged = 1;
    harness_advance (self.harness, 1000);
    teardown (&self);
    fclose (trace);
    const char *line = strstr (text, "this master steps down as leader");
    assert_non_null (line);
    assert_non_null (strstr (line, "an entry of its Raft log can't be read"));
    assert_null (strstr (line + 1, "this master steps down"));
    free (text);
}

static double damaged_index (fixture_t *self)
{
    metrics_t *metrics = context_metrics (harness_context (self->harness));
    return metric_value (metrics_gauge (metrics, "nexus_raft_damaged_index",
                                        "Lowest entry of the Raft log that can't be read, 0 for "
                                        "none: this master is impaired.",
                                        NULL));
}

static void tell (fixture_t *self, consensus_t message)
{
    address_t leader = address_remote (&self->masters[1], "election", 0);
    message.term = 1;
    message.release = message.release ? message.release : RELEASE;
    harness_deliver (self->harness, &leader, &consensus_record, &message);
}

/*  A master fetches the entries that its disk lost from the leader. Until then it acknowledges none
    of them. */
static void test_damaged_log (void **state)
{
    (void)state;
    fixture_t self;
    setup_with (&self, 3, 9, 4);
    tell_applied (&self, 9, 9, NULL);
    harness_clear (self.harness);
    assert_true (damaged_index (&self) == 4);
    tell (&self, (consensus_t){.type = RAFT_MSG_APP, .index = 9, .log_term = 1, .commit = 9});
    const consensus_t *answer = harness_find (self.harness, consensus);
    assert_non_null (answer);
    assert_int_equal (answer->type, RAFT_MSG_APP_RESP);
    assert_true (answer->reject && answer->force);
    assert_int_equal (answer->reject_hint, 3);
    consensus_entry_t entry = {.index = 4, .term = 1, .data = {(const uint8_t *)"lost", 4}};
    tell (
        &self,
        (consensus_t){
            .type = RAFT_MSG_APP, .index = 3, .log_term = 1, .commit = 9, .entries = {&entry, 1}});
    const log_append_t *append = harness_find (self.harness, log_append);
    assert_non_null (append);
    assert_int_equal (append->repairs.count, 1);
    assert_int_equal (append->repairs.items[0].index, 4);
    assert_memory_equal (append->repairs.items[0].data.data, "lost", 4);
    assert_int_equal (append->truncate_from, 0);
    assert_int_equal (append->entries.count, 0);
    assert_int_equal (harness_count (self.harness, &consensus_record), 0);
    message_t *request = message_retain ((message_t *)harness_message (self.harness));
    self.damaged = 0;
    log_durable_t durable = {.sequence = append->sequence};
    harness_reply (self.harness, request, &log_durable_record, &durable);
    message_release (&request);
    answer = harness_find (self.harness, consensus);
    assert_non_null (answer);
    assert_false (answer->reject);
    assert_int_equal (answer->index, 4);
    assert_true (damaged_index (&self) == 0);
    teardown (&self);
}

/*  ---- forwarding ---------------------------------------------------------------------- */

/*  Delivers a heartbeat: that master leads in that term. */
static void heartbeat (fixture_t *self, size_t master, uint64_t term)
{
    address_t leader = address_remote (&self->masters[master], "election", 0);
    consensus_t message = {.type = RAFT_MSG_HEARTBEAT, .term = term, .release = RELEASE};
    harness_set_role (self->harness, ROLE_MASTER);
    harness_deliver (self->harness, &leader, &consensus_record, &message);
    harness_set_role (self->harness, ROLE_LOCAL);
}

static void follow (fixture_t *self)
{
    setup_with (self, 3, 9, 0);
    tell_applied (self, 9, 9, NULL);
    harness_clear (self->harness);
    heartbeat (self, 1, 1);
}

static uint64_t ask_propose (fixture_t *self, role_t role, propose_t propose)
{
    record_key_t node = {{7}};
    address_t other = address_remote (&node, "test", 0);
    harness_set_role (self->harness, role);
    uint64_t asked =
        harness_ask (self->harness, role == ROLE_LOCAL ? NULL : &other, &propose_record, &propose);
    harness_set_role (self->harness, ROLE_LOCAL);
    return asked;
}

/*  Returns the last proposal that was forwarded to that master, or NULL. */
static const propose_t *passed_on (fixture_t *self, size_t master, message_t **ret_request)
{
    const propose_t *propose = NULL;
    while (harness_count (self->harness, &propose_record)) {
        propose = harness_find (self->harness, propose);
        const message_t *request = harness_message (self->harness);
        assert_memory_equal (&request->to.node, &self->masters[master], sizeof (record_key_t));
        message_release (ret_request);
        *ret_request = message_retain ((message_t *)request);
        propose = (*ret_request)->body;
    }
    return propose;
}

static void expect_failure (fixture_t *self, uint64_t asked, nexus_code_t code)
{
    const failure_t *failure = harness_expect_reply (self->harness, asked, failure);
    assert_non_null (failure);
    assert_int_equal (failure->code, code);
}

static void expect_same (const propose_t *first, const propose_t *again)
{
    assert_non_null (again);
    assert_true (again->client && again->client == first->client);
    assert_int_equal (again->sequence, first->sequence);
    assert_int_equal (again->after, first->after);
    assert_int_equal (again->command.size, first->command.size);
}

/*  A proposal is repeated with the same id until its result is known. */
static void test_passed_on_until_answered (void **state)
{
    (void)state;
    fixture_t self;
    message_t *request = NULL, *first = NULL;
    follow (&self);
    propose_t propose = {.command = {(const uint8_t *)"xy", 2}};
    uint64_t asked = ask_propose (&self, ROLE_LOCAL, propose);
    const propose_t *before = passed_on (&self, 1, &request), *again;
    assert_non_null (before);
    assert_true (before->client && before->client >> 63 == 0);
    assert_int_equal (before->after, 9);
    first = message_retain (request);
    /*  The answer "nothing was done" is for this copy only: another one may be in flight. */
    harness_reply_failure (self.harness, request, NEXUS_UNAVAILABLE, "I don't lead");
    assert_int_equal (harness_count (self.harness, &failure_record), 0);
    harness_advance (self.harness, 100);
    again = passed_on (&self, 1, &request);
    expect_same (before, again);
    /*  The connection breaks and comes back: messages may be lost. */
    peer_event_t event = {.node = self.masters[1], .role = ROLE_MASTER};
    harness_deliver (self.harness, NULL, &peer_event_record, &event);
    event.up = true;
    harness_deliver (self.harness, NULL, &peer_event_record, &event);
    expect_same (before, passed_on (&self, 1, &request));
    /*  Another master leads. */
    heartbeat (&self, 2, 2);
    persist (&self);
    expect_same (before, passed_on (&self, 2, &request));
    harness_reply (self.harness, request, &proposed_record,
                   &(proposed_t){.index = 12, .value = "done"});
    const proposed_t *proposed = harness_expect_reply (self.harness, asked, proposed);
    assert_non_null (proposed);
    assert_string_equal (proposed->value, "done");
    /*  The next proposal has a new id. */
    ask_propose (&self, ROLE_LOCAL, propose);
    again = passed_on (&self, 2, &request);
    assert_true (again->client == before->client && again->sequence != before->sequence);
    /*  A master that lags gets the commit index from the leader. */
    address_t leader = address_remote (&self.masters[2], "election", 0);
    consensus_t ahead = {
        .type = RAFT_MSG_APP, .term = 2, .index = 9, .log_term = 1, .commit = 4000,
        .release = RELEASE};
    harness_set_role (self.harness, ROLE_MASTER);
    harness_deliver (self.harness, &leader, &consensus_record, &ahead);
    harness_set_role (self.harness, ROLE_LOCAL);
    ask_propose (&self, ROLE_LOCAL, propose);
    assert_int_equal (passed_on (&self, 2, &request)->after, 4000);
    message_release (&first);
    message_release (&request);
    teardown (&self);
}

/*  A request without a deadline is forwarded too, and the leader has enough time to answer. */
static void test_passed_on_without_deadline (void **state)
{
    (void)state;
    fixture_t self;
    message_t *request = NULL;
    follow (&self);
    propose_t propose = {.command = {(const uint8_t *)"xy", 2}};
    uint64_t asked = harness_ask_without_deadline (self.harness, NULL, &propose_record, &propose);
    assert_non_null (passed_on (&self, 1, &request));
    assert_true (request->deadline_ns - harness_now (self.harness) > MS_TO_NS (60000));
    harness_reply (self.harness, request, &proposed_record, &(proposed_t){.index = 12});
    assert_non_null (harness_expect_reply (self.harness, asked, proposed));
    message_release (&request);
    teardown (&self);
}

/*  Only proposals in flight count for a worker's quota. Other requesters are not delayed. */
static void test_a_worker_has_its_share (void **state)
{
    (void)state;
    fixture_t self;
    message_t *request = NULL;
    static uint8_t value[65536];
    buffer_t put = {0};
    command_encode (&kv_put_record, &(kv_put_t){.key = "workers/w1/x", .value = {value, 65000}},
                    &put);
    follow (&self);
    propose_t propose = {.command = {put.data, put.size}, .client = 5};
    uint64_t asked[20];
    for (size_t i = 0; i < 20; i++) {
        propose.sequence = i + 1;
        asked[i] = ask_propose (&self, ROLE_WORKER, propose);
    }
    assert_int_equal (harness_count (self.harness, &propose_record), 8); /* 512 KiB */
    for (size_t i = 8; i < 20; i++)
        expect_failure (&self, asked[i], NEXUS_UNAVAILABLE);
    passed_on (&self, 1, &request);
    ask_propose (&self, ROLE_LOCAL, propose);
    assert_int_equal (harness_count (self.harness, &propose_record), 1);
    harness_reply (self.harness, request, &proposed_record, &(proposed_t){.index = 12});
    propose.sequence = 21;
    ask_propose (&self, ROLE_WORKER, propose);
    assert_int_equal (harness_count (self.harness, &propose_record), 2);
    message_release (&request);
    buffer_free (&put);
    teardown (&self);
}

/*  A request that has an id keeps it. A forwarded request is not forwarded again. */
static void test_who_may_propose (void **state)
{
    (void)state;
    fixture_t self;
    message_t *request = NULL;
    static uint8_t value[65536];
    buffer_t put = {0}, foreign = {0};
    command_encode (&kv_put_record, &(kv_put_t){.key = "workers/w1/x", .value = {value, 65000}},
                    &put);
    command_encode (&kv_put_record, &(kv_put_t){.key = "x"}, &foreign);
    follow (&self);
    propose_t propose = {.command = {put.data, put.size}, .client = 5, .sequence = 6, .after = 7};
    ask_propose (&self, ROLE_WORKER, propose);
    const propose_t *passed = passed_on (&self, 1, &request);
    worker_command_t asked;
    char memory[64];
    arena_t arena;
    arena_init (&arena, 0, memory, sizeof (memory));
    assert_non_null (passed);
    assert_int_equal (passed->client, 5);
    assert_int_equal (passed->command.data[1], worker_command_record.id);
    assert_int_equal (record_decode_in_place (&worker_command_record, passed->command.data + 2,
                                              passed->command.size - 2, &arena, &asked, NULL),
                      0);
    assert_int_equal (asked.worker.bytes[0], 7);
    assert_int_equal (asked.command.size, put.size);
    assert_memory_equal (asked.command.data, put.data, put.size);
    expect_failure (&self, ask_propose (&self, ROLE_MASTER, propose), NEXUS_UNAVAILABLE);
    propose_t bad[5] = {propose, propose, propose, propose, propose};
    bad[0].client = 0;
    bad[1].client = UINT64_C (1) << 63;
    bad[2].command = (record_bytes_t){(const uint8_t *)"\0\310", 2}; /* submit_job */
    bad[3].command.size--;
    bad[4].command = (record_bytes_t){foreign.data, foreign.size};
    for (size_t i = 0; i < 5; i++)
        expect_failure (&self, ask_propose (&self, ROLE_WORKER, bad[i]), NEXUS_DENIED);
    expect_failure (&self, ask_propose (&self, ROLE_TASK, propose), NEXUS_DENIED);
    assert_int_equal (harness_count (self.harness, &propose_record), 0);
    buffer_free (&put);
    buffer_free (&foreign);
    message_release (&request);
    teardown (&self);
}

/*  The result of a forwarded request without an answer is unknown. A request that was not forwarded
    had no effect. */
static void test_unknown (void **state)
{
    (void)state;
    fixture_t self;
    message_t *request = NULL;
    setup_with (&self, 3, 9, 0);
    tell_applied (&self, 9, 9, NULL);
    propose_t propose = {.command = {(const uint8_t *)"xy", 2}};
    harness_clear (self.harness);
    expect_failure (&self, ask_propose (&self, ROLE_LOCAL, propose), NEXUS_UNAVAILABLE);
    heartbeat (&self, 1, 1);
    uint64_t asked = ask_propose (&self, ROLE_LOCAL, propose);
    assert_non_null (passed_on (&self, 1, &request));
    harness_stop (self.harness);
    expect_failure (&self, asked, NEXUS_DEADLINE);
    message_release (&request);
    teardown (&self);
}

static bool answers_heartbeat (fixture_t *self, uint64_t release)
{
    harness_set_role (self->harness, ROLE_MASTER);
    tell (self, (consensus_t){.type = RAFT_MSG_HEARTBEAT, .release = release});
    return harness_count (self->harness, &consensus_record) &&
           harness_find (self->harness, consensus);
}

static void test_a_master_is_heard_only_if_its_release_fits (void **state)
{
    (void)state;
    fixture_t self;
    follow (&self);
    harness_clear (self.harness);
    assert_true (answers_heartbeat (&self, RELEASE + 1));
    assert_false (answers_heartbeat (&self, RELEASE + 2));
    assert_false (answers_heartbeat (&self, RELEASE_UNSAID));
    assert_true (answers_heartbeat (&self, RELEASE_OLDEST)); /* it is upgraded */
    teardown (&self);
}

static void test_entries_go_only_to_a_master_whose_release_is_known_to_fit (void **state)
{
    (void)state;
    fixture_t self;
    follow (&self);
    context_t *ctx = harness_context (self.harness);
    election_peer_t peer = {.key = self.masters[2]};
    assert_true (election_release_may_send (ctx, &peer, RAFT_MSG_HEARTBEAT));
    assert_false (election_release_may_send (ctx, &peer, RAFT_MSG_APP));
    assert_false (election_release_may_send (ctx, &peer, RAFT_MSG_SNAP));
    peer.release = RELEASE_OLDEST;
    assert_true (election_release_may_send (ctx, &peer, RAFT_MSG_APP));
    peer.release = RELEASE_OLDEST - 1;
    assert_false (election_release_may_send (ctx, &peer, RAFT_MSG_HEARTBEAT));
    assert_true (peer.ask_again_ms > 0);
    teardown (&self);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_results_before_they_show),
        cmocka_unit_test (test_leads_when_it_shows),
        cmocka_unit_test (test_a_wrong_state_of_consensus_ends_the_actor),
        cmocka_unit_test (test_the_only_master_outlasts_a_slow_disk_and_says_why_it_steps_down),
        cmocka_unit_test (test_damaged_log),
        cmocka_unit_test (test_passed_on_until_answered),
        cmocka_unit_test (test_entries_go_only_to_a_master_whose_release_is_known_to_fit),
        cmocka_unit_test (test_a_master_is_heard_only_if_its_release_fits),
        cmocka_unit_test (test_passed_on_without_deadline),
        cmocka_unit_test (test_who_may_propose),
        cmocka_unit_test (test_a_worker_has_its_share),
        cmocka_unit_test (test_unknown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
