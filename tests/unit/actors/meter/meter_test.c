/*  The tally counts messages, and the meter reports them by site and job, each byte once. */
#include "actors/meter/meter.h"
#include "actors/protocol/catalog.h"
#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/data.h"
#include "actors/protocol/messages/replica.h"
#include "actors/protocol/messages/traffic.h"
#include "runtime/simulator/harness.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/*  This worker is in hq, with a rank of the jobs a and b. */
static const record_key_t own = {{1}}, far = {{2}}, master = {{3}}, own_rank = {{4}},
                          far_rank = {{5}};

static void assign (harness_t *h, size_t jobs)
{
    group_host_t hosts[] = {{own, "hq"}, {far, "lab"}};
    group_member_t of_a[] = {{0, .key = own_rank, .node = own}, {1, .key = far_rank, .node = far}};
    group_member_t of_b[] = {{0, .node = own}};
    group_shard_t shards[] = {{.node = own}};
    group_view_t views[] = {
        {"a", .members = {of_a, 2}, .hosts = {hosts, 2}},
        {"b", .members = {of_b, 1}, .hosts = {hosts, 2}, .shards = {shards, 1}}};
    harness_deliver (h, NULL, &assignment_record, &(assignment_t){.groups = {views, jobs}});
}

static void count (harness_t *h, tally_row_t row)
{
    harness_deliver (h, NULL, &tally_rows_record, &(tally_rows_t){{&row, 1}});
}

static const meter_report_t *ask (harness_t *h, uint64_t received)
{
    address_t from = address_remote (&master, "anomalies", 0);
    uint64_t asked = harness_ask (h, &from, &meter_get_record, &(meter_get_t){received});
    const meter_report_t *report = harness_expect_reply (h, asked, meter_report);
    assert_non_null (report);
    return report;
}

static byte_counts_t find (const meter_report_t *report, const char *site, const char *job_id)
{
    for (size_t i = 0; i < report->rows.count; i++) {
        const traffic_row_t *row = &report->rows.items[i];
        if (strcmp (row->site, site) == 0 && strcmp (row->job_id, job_id) == 0) {
            assert_true (*site || record_key_equal (&row->node, &master));
            return row->counts;
        }
    }
    return (byte_counts_t){0};
}

static void test_sites_and_jobs (void **state)
{
    (void)state;
    harness_t *h = harness_new (&meter_behaviour, NULL, &own, NULL);
    assign (h, 2);
    count (h, (tally_row_t){far, own_rank, "b", .counts.rounds = 1}); /* a rank of a names b */
    count (h, (tally_row_t){far_rank, .counts.rounds = 10});
    count (h, (tally_row_t){far, .job_id = "b", .counts.rounds = 100});
    count (h, (tally_row_t){far, .actor = shard_instance ("b", 0), .counts.rounds = 1000});
    count (h, (tally_row_t){far, .counts.sent = 2000});
    count (h, (tally_row_t){master, .counts = {.sent = 700, .files = 601}});
    assign (h, 0); /* the jobs end before the leader asks */
    const meter_report_t *report = ask (h, 0);
    assert_int_equal (find (report, "lab", "a").rounds, 11);
    assert_int_equal (find (report, "lab", "b").rounds, 1100);
    assert_int_equal (find (report, "lab", "").sent, 2000);
    assert_int_equal (find (report, "", "a").files, 300);
    assert_int_equal (find (report, "", "b").files, 301);
    assert_int_equal (find (report, "", "").files, 0);
    assert_int_equal (find (report, "", "").sent, 700);
    harness_destroy (&h);
}

static void test_each_byte_counts_once (void **state)
{
    (void)state;
    harness_t *h = harness_new (&meter_behaviour, NULL, &own, NULL);
    assign (h, 1);
    count (h, (tally_row_t){far_rank, .counts.rounds = 1});
    harness_advance (h, 7200000); /* a partition */
    const meter_report_t *report = ask (h, 0);
    uint64_t received = report->number;
    assert_int_equal (find (report, "lab", "a").rounds, 1);

    for (int lost = 0; lost < 2; lost++) {
        count (h, (tally_row_t){far_rank, .counts.rounds = 10});
        ask (h, received);
    }
    report = ask (h, received);
    assert_int_equal (find (report, "lab", "a").rounds, 20);
    count (h, (tally_row_t){far_rank, .counts.rounds = 100});
    assert_int_equal (find (ask (h, report->number), "lab", "a").rounds, 100);
    assert_int_equal (ask (h, 0)->rows.count, 0); /* a new leader */
    harness_destroy (&h);
}

static void send_data (tally_t *tally, const record_t *kind, const void *body)
{
    address_t to = address_remote (&far, "shard", 1), from = address_local ("shard", 7);
    static const uint8_t data[10000];
    payload_t *payload = payload_new (data, sizeof data, NULL, NULL);
    message_t *message = message_new (kind, body, &payload, &to, &from);
    tally_add_data (tally, &far, message, 50);
    message_release (&message);
}

static void test_tally (void **state)
{
    (void)state;
    tally_t tally = {.hashes = NULL};
    send_data (&tally, &chunk_push_record, &(chunk_push_t){"a", .ticket = 1});
    send_data (&tally, &chunk_push_record, &(chunk_push_t){"a", .ticket = 2});
    send_data (&tally, &chunk_push_record, &(chunk_push_t){"a", .ticket = 1});
    send_data (&tally, &replica_update_record, &(replica_update_t){.head.job_id = "a"});
    send_data (&tally, &chunk_result_record, &(chunk_result_t){.ticket = 1});
    assert_int_equal (tally.rows.count, 2);
    const tally_row_t *result = &tally.rows.items[0], *named = &tally.rows.items[1];
    assert_int_equal (result->actor, 7);
    assert_int_equal (result->counts.rounds, 10050);
    assert_string_equal (named->job_id, "a");
    assert_int_equal (named->counts.rounds, 3 * 10050);
    assert_int_equal (named->counts.repeated, 10050);
    tally_clear (&tally);

    static const uint8_t chunk[100000];
    address_t to = address_remote (&master, "chunks", 0), from = address_local ("task_files", 0);
    message_t *messages[] = {
        message_new (&file_chunk_put_record, &(file_chunk_put_t){.data = {chunk, sizeof chunk}},
                     NULL, &to, &from),
        message_new (&propose_record, &(propose_t){.command = {chunk, sizeof chunk}}, NULL, &to,
                     &from)};
    for (size_t i = 0; i < 2; i++) {
        tally_add_control (&tally, &master, messages[i], &protocol_catalog);
        message_release (&messages[i]);
    }
    assert_in_range (tally.rows.items[0].counts.files, sizeof chunk, sizeof chunk + 500);
    tally_free (&tally);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_sites_and_jobs),
        cmocka_unit_test (test_each_byte_counts_once),
        cmocka_unit_test (test_tally),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
