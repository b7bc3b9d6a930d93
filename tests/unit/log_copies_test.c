/*  log_copies_test - copies of output on a master, and the end of old logs */
#include "actors/executor/logs/log_copies.h"
#include "actors/executor/logs/logs.h"
#include "actors/protocol/tables/ledger.h"
#include "runtime/simulator/harness.h"
#include "temp_dir.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include <cmocka.h>

#define KEY(n) ((record_key_t){{n, n, n}})

static char dir[64], text[1 << 16];
static output_config_t config;
static logs_args_t args;
static harness_t *harness;

/*  Puts a rank whose run 0 is on worker 7. */
static void put_task (tables_t *tables)
{
    task_t task;
    task_run_t run;
    buffer_t bytes = {0};
    record_init (&task_record, &task);
    record_init (&task_run_record, &run);
    task.job_id = "train-1";
    run.worker = KEY (7);
    task.runs.items = &run;
    task.runs.count = 1;
    record_encode (&task_record, &task, &bytes);
    ledger_key_t key = ledger_key_number ("train-1", 0);
    tables_txn_t *txn = tables_begin (tables, true, NULL);
    assert_int_equal (tables_put (txn, LEDGER_TASKS, ledger_slice (&key),
                                  (slice_t){bytes.data, bytes.size}, NULL),
                      0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
    buffer_free (&bytes);
}

static int setup (void **state)
{
    (void)state;
    record_init (&output_config_record, &config);
    config.copy_bytes = 4000;
    args = (logs_args_t){.dir = temp_dir_new (dir),
                         .config = &config,
                         .tables = tables_open_memory (ledger_table_names, LEDGER_TABLES)};
    put_task (args.tables);
    harness = harness_new (&logs_behaviour, &args, NULL, NULL);
    assert_non_null (harness);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    tables_close (&args.tables);
    temp_dir_remove (dir);
    return 0;
}

/*  Sends output as a worker does, with one time for its start. */
static void copy (uint8_t worker, uint64_t offset, const char *data, int64_t time_ms, bool end)
{
    log_time_t time = {offset, time_ms};
    log_copy_t item = {.job_id = "train-1",
                       .offset = offset,
                       .data = {(const uint8_t *)data, strlen (data)},
                       .times = {&time, 1},
                       .end = end};
    record_key_t key = KEY (worker);
    address_t from = address_remote (&key, "logs", 0);
    harness_set_role (harness, ROLE_WORKER);
    log_copies_t copies = {.copies = {&item, 1}};
    uint64_t asked = harness_ask (harness, &from, &log_copies_record, &copies);
    assert_non_null (harness_expect_reply (harness, asked, done));
}

/*  Reads the copy as lines, each with its time. */
static const char *read_copy (bool *ret_end)
{
    log_position_t run = {.rank = 0};
    log_lines_read_t read = {
        .job_id = "train-1", .runs = {&run, 1}, .tail = -1, .max = 1 << 20, .unfinished = true};
    uint64_t asked = harness_ask (harness, NULL, &log_lines_read_record, &read);
    const log_lines_t *lines = harness_expect_reply (harness, asked, log_lines);
    assert_non_null (lines);
    size_t size = 0;
    text[0] = 0;
    for (size_t i = 0; i < lines->lines.count; i++)
        size += (size_t)snprintf (
            text + size, sizeof (text) - size, "%d %.*s\n", (int)lines->lines.items[i].time_ms,
            (int)lines->lines.items[i].text.size, (const char *)lines->lines.items[i].text.data);
    *ret_end = lines->runs.items[0].end;
    return text;
}

static void test_output_is_stored_once (void **state)
{
    (void)state;
    bool end;
    copy (7, 0, "one\ntw", 1000, false);
    assert_string_equal (read_copy (&end), "1000 one\n1000 tw\n");
    assert_false (end);
    /*  The answer was lost, so the worker sends a part again. */
    copy (7, 4, "two\nthree\n", 2000, false);
    copy (7, 0, "one\n", 1000, false);
    assert_string_equal (read_copy (&end), "1000 one\n1000 two\n2000 three\n");
    copy (7, 14, "", 3000, true);
    read_copy (&end);
    assert_true (end);
}

static void test_a_worker_can_write_only_its_own_runs (void **state)
{
    (void)state;
    bool end;
    copy (8, 0, "false\n", 1000, false);
    assert_string_equal (read_copy (&end), "");
    copy (7, 0, "true\n", 1000, false);
    assert_string_equal (read_copy (&end), "1000 true\n");
}

/*  A hostile worker cannot keep the disk of a master busy. */
static void test_a_worker_has_a_budget (void **state)
{
    (void)state;
    static uint8_t data[1 << 16];
    log_copy_t items[16];
    for (int i = 0; i < 16; i++)
        items[i] = (log_copy_t){.job_id = "train-1", .data = {data, sizeof (data)}};
    record_key_t key = KEY (7);
    address_t from = address_remote (&key, "logs", 0);
    log_copies_t copies = {.copies = {items, 16}};
    int accepted = 0;
    harness_set_role (harness, ROLE_WORKER);
    while (accepted < 10 &&
           harness_expect_reply (harness, harness_ask (harness, &from, &log_copies_record, &copies),
                                 done))
        accepted++;
    assert_int_equal (accepted, 4);
    harness_advance (harness, 2000);
    copy (7, 0, "later\n", 1000, false);
}

/*  A program writes more than is copied: readers see the rest, and a master keeps only the end. */
static void test_the_end_of_long_output_is_kept (void **state)
{
    (void)state;
    char data[1001];
    bool end;
    memset (data, 'x', 1000);
    data[999] = '\n';
    data[1000] = 0;
    copy (7, 0, "first\n", 1000, false);
    for (uint64_t i = 0; i < 20; i++)
        copy (7, 50000 + i * 1000, data, 2000, i == 19);
    read_copy (&end);
    assert_true (end);
    const char *notice = strstr (text, "bytes of older output are missing: the worker is gone");
    assert_non_null (notice);
    assert_null (strstr (text, "first"));
    assert_in_range (strlen (notice), 4000, 6300);
}

static void test_a_gap_in_a_copy_is_named (void **state)
{
    (void)state;
    bool end;
    copy (7, 0, "first\n", 1000, false);
    copy (7, 106, "last\n", 2000, true);
    assert_non_null (strstr (read_copy (&end), "first\n2000 [nexus: 100 bytes of output are"));
    assert_non_null (strstr (text, "]\n2000 last\n"));
    assert_true (end);
}

static void test_no_gap_stays_before_a_part_that_fills_the_copy (void **state)
{
    (void)state;
    char data[4001] = {0};
    bool end;
    memset (data, 'x', 4000);
    copy (7, 0, "first\n", 1000, false);
    copy (7, 50000, data, 2000, true);
    assert_ptr_equal (strstr (read_copy (&end), "2000 [nexus: 50000 bytes of older output"), text);
    assert_non_null (strstr (text, data));
}

/*  Asks for the lines from an offset on, as a user who follows the rank. */
static uint64_t follow (uint64_t offset)
{
    log_position_t run = {.offset = offset, .begun = true};
    log_lines_read_t read = {.job_id = "train-1",
                             .runs = {&run, 1},
                             .tail = -1,
                             .max = 1000,
                             .wait_ms = 4000,
                             .follow = KEY (7)};
    return harness_ask (harness, NULL, &log_lines_read_record, &read);
}

static void test_followers_share_the_copy (void **state)
{
    (void)state;
    copy (7, 0, "one\n", 1000, false);
    uint64_t users[] = {follow (4), follow (4)};
    assert_int_equal (harness_count (harness, &log_follow_record), 2);
    assert_int_equal (harness_count (harness, &log_lines_record), 0);
    copy (7, 4, "two\n", 2000, false);
    for (size_t i = 0; i < 2; i++) {
        const log_lines_t *lines = harness_expect_reply (harness, users[i], log_lines);
        assert_non_null (lines);
        assert_int_equal (lines->lines.count, 1);
        assert_memory_equal (lines->lines.items[0].text.data, "two", 3);
    }
    assert_int_equal (harness_count (harness, &log_lines_read_record), 0);
}

/*  Answers the read that went to the worker, and checks that the user gets that answer. */
static void expect_read_from_worker (uint64_t user, uint64_t offset)
{
    const log_lines_read_t *read = harness_find (harness, log_lines_read);
    assert_non_null (read);
    assert_int_equal (read->runs.items[0].offset, offset);
    assert_true (record_key_equal (&harness_message (harness)->to.node, &KEY (7)));
    harness_reply (harness, harness_message (harness), &log_lines_record,
                   &(log_lines_t){.more = true});
    const log_lines_t *lines = harness_expect_reply (harness, user, log_lines);
    assert_true (lines && lines->more);
    harness_clear (harness);
}

static void test_followers_get_from_the_worker_what_the_copy_lacks (void **state)
{
    (void)state;
    expect_read_from_worker (follow (0), 0); /* the worker has sent no copy yet */
    copy (7, 0, "one\ntw", 1000, false);
    copy (7, 100, "later\n", 2000, false);
    expect_read_from_worker (follow (4), 4); /* a part of this line was left out */

    uint64_t user = follow (106);
    assert_non_null (harness_find (harness, log_follow));
    harness_reply_failure (harness, harness_message (harness), NEXUS_NOT_FOUND, "not copied");
    expect_read_from_worker (user, 106);

    user = follow (106); /* the copy is stuck */
    harness_advance (harness, 4000);
    expect_read_from_worker (user, 106);
}

static size_t count_logs (void)
{
    size_t count = 0;
    for (uint64_t rank = 0; rank < 10; rank++) {
        char path[200];
        struct stat status;
        snprintf (path, sizeof (path), "%s/old-%d/%d.0", dir, (int)rank % 2, (int)rank);
        count += stat (path, &status) == 0;
    }
    return count;
}

static void test_old_logs_are_deleted (void **state)
{
    (void)state;
    static const char *const jobs[] = {"old-0", "old-1"};
    memset (text, 'x', 10000);
    for (uint64_t rank = 0; rank < 10; rank++) {
        job_log_run_t run = {jobs[rank % 2], rank, 0};
        job_log_t *log = job_log_open (&(job_log_config_t){.dir = dir}, &run, NULL);
        assert_int_equal (job_log_append (log, text, 10000, NULL), 0);
        job_log_close (&log);
    }
    struct stat status;
    assert_int_equal (stat (dir, &status), 0);
    int64_t now_ms = (int64_t)status.st_mtime * 1000;
    job_log_run_t used = {"old-1", 3, 0};
    assert_int_equal (job_log_expire (dir, now_ms, 60000, 1 << 30, &used, 1), 0);
    assert_int_equal (count_logs (), 10);
    size_t deleted = job_log_expire (dir, now_ms, 60000, 50000, &used, 1);
    assert_in_range (deleted, 4, 8);
    assert_int_equal (count_logs (), 10 - deleted);
    assert_int_equal (job_log_expire (dir, now_ms + 90000, 60000, 1 << 30, &used, 1), 9 - deleted);
    assert_int_equal (count_logs (), 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown (test_##name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (output_is_stored_once),
        TEST (a_worker_can_write_only_its_own_runs),
        TEST (a_worker_has_a_budget),
        TEST (the_end_of_long_output_is_kept),
        TEST (a_gap_in_a_copy_is_named),
        TEST (old_logs_are_deleted),
        TEST (no_gap_stays_before_a_part_that_fills_the_copy),
        TEST (followers_share_the_copy),
        TEST (followers_get_from_the_worker_what_the_copy_lacks),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
