/*  log_lines_test - output of several runs as lines, and where a reader begins

    The times of the lines are set by the test. */
#include "actors/executor/logs/log_lines.h"
#include "cli/job/job_lines.h"
#include "cli/common/time_text.h"
#include "temp_dir.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

enum { START_MS = 1000000, RANKS = 64 };

static char dir[64];
static arena_t arena;
static log_lines_t lines;

static int setup (void **state)
{
    (void)state;
    temp_dir_new (dir);
    arena_init (&arena, 0, NULL, 0);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    arena_reset (&arena);
    temp_dir_remove (dir);
    return 0;
}

static job_log_t *open_log (uint64_t rank, uint64_t segment, unsigned keep)
{
    job_log_t *log = job_log_open (&(job_log_config_t){dir, segment, keep},
                                   &(job_log_run_t){"train-7", rank, 0}, NULL);
    assert_non_null (log);
    return log;
}

static void append (job_log_t *log, int64_t time_ms, const char *text)
{
    job_log_set_time (log, START_MS + time_ms);
    assert_int_equal (job_log_append (log, text, strlen (text), NULL), 0);
}

static int64_t read_log (const void *context, const job_log_run_t *run, uint64_t offset, void *out,
                         size_t max, job_log_position_t *ret_position, nexus_error_t *error)
{
    return job_log_read (context, run, offset, out, max, ret_position, error);
}

/*  Reads on after these positions, and updates them. */
static void collect (log_position_t *positions, size_t count, log_lines_read_t request)
{
    nexus_error_t error;
    request.job_id = "train-7";
    request.runs.items = positions;
    request.runs.count = count;
    if (log_lines_collect (&request, dir, false, read_log, dir, &arena, &lines, &error))
        fail_msg ("%s", error.text);
    assert_int_equal (lines.runs.count, count);
    memcpy (positions, lines.runs.items, count * sizeof (*positions));
}

static void expect_line (size_t i, uint64_t run, int64_t time_ms, const char *text)
{
    assert_true (i < lines.lines.count);
    const log_line_t *line = &lines.lines.items[i];
    assert_int_equal (line->run, run);
    assert_int_equal (line->time_ms, START_MS + time_ms);
    assert_int_equal (line->text.size, strlen (text));
    assert_memory_equal (line->text.data, text, line->text.size);
}

static void test_lines_are_in_the_order_of_time (void **state)
{
    (void)state;
    log_position_t positions[] = {{.rank = 0}, {.rank = 1}, {.rank = 2}};
    job_log_t *a = open_log (0, 0, 0), *b = open_log (1, 0, 0);
    append (a, 0, "a1\na2\n");
    append (b, 200, "b1\n");
    append (a, 400, "a3\nunfinished");
    append (b, 600, "b2\n");
    collect (positions, 3, (log_lines_read_t){.tail = -1, .max = 1000});
    assert_int_equal (lines.lines.count, 5);
    expect_line (0, 0, 0, "a1");
    expect_line (1, 0, 0, "a2");
    expect_line (2, 1, 200, "b1");
    expect_line (3, 0, 400, "a3");
    expect_line (4, 1, 600, "b2");
    assert_false (lines.more);
    assert_true (positions[2].missing);
    assert_int_equal (positions[0].offset, 9);
    /*  The rest of a line comes with its start, or at the end of the run. */
    collect (positions, 3, (log_lines_read_t){.tail = -1, .max = 1000});
    assert_int_equal (lines.lines.count, 0);
    append (a, 800, " line");
    assert_int_equal (job_log_finish (a, NULL), 0);
    collect (positions, 3, (log_lines_read_t){.tail = -1, .max = 1000});
    assert_int_equal (lines.lines.count, 1);
    expect_line (0, 0, 400, "unfinished line");
    assert_true (positions[0].end);
    assert_false (positions[1].end);
    job_log_close (&a);
    job_log_close (&b);
}

/*  Many ranks, small answers: each line comes once, and the times never go back. */
static void test_all_lines_come_in_parts (void **state)
{
    (void)state;
    enum { LINES = 200 };
    log_position_t positions[RANKS];
    job_log_t *logs[RANKS];
    char text[100];
    unsigned seed = 3;
    size_t next[RANKS] = {0}, total = 0;
    int64_t last_ms = 0;
    for (uint64_t r = 0; r < RANKS; r++) {
        positions[r] = (log_position_t){.rank = r};
        logs[r] = open_log (r, 4000, 100);
    }
    for (int64_t n = 0; n < LINES * RANKS; n++) {
        size_t r = (size_t)rand_r (&seed) % RANKS;
        snprintf (text, sizeof (text), "line %zu, %080d\n", next[r]++, 0);
        append (logs[r], n, text);
    }
    memset (next, 0, sizeof (next));
    do {
        collect (positions, RANKS, (log_lines_read_t){.tail = -1, .max = 5000});
        for (size_t i = 0; i < lines.lines.count; i++) {
            const log_line_t *line = &lines.lines.items[i];
            assert_int_equal (strtoull ((const char *)line->text.data + 5, NULL, 10),
                              next[line->run]++);
            assert_true (line->time_ms >= last_ms);
            last_ms = line->time_ms;
        }
        total += lines.lines.count;
    } while (lines.more);
    assert_int_equal (total, LINES * RANKS);
    for (size_t r = 0; r < RANKS; r++)
        job_log_close (&logs[r]);
}

static void test_a_long_line_becomes_several (void **state)
{
    (void)state;
    log_position_t position = {0};
    job_log_t *log = open_log (0, 10000, 100);
    char *text = malloc (40001);
    assert_non_null (text);
    memset (text, 'x', 40000);
    strcpy (text + 39990, "\nend\n");
    append (log, 0, text);
    collect (&position, 1, (log_lines_read_t){.tail = -1, .max = 1 << 20});
    assert_int_equal (lines.lines.count, 4);
    assert_int_equal (lines.lines.items[0].text.size, 16384);
    assert_int_equal (lines.lines.items[2].text.size, 39990 - 2 * 16384);
    assert_memory_equal (lines.lines.items[3].text.data, "end", 3);
    free (text);
    job_log_close (&log);
}

static void test_a_reader_is_told_about_deleted_output (void **state)
{
    (void)state;
    log_position_t position = {.begun = true};
    job_log_t *log = open_log (0, 1000, 2);
    for (int i = 0; i < 100; i++)
        append (log, i, "0123456789012345678901234567890123456789012345678\n");
    collect (&position, 1, (log_lines_read_t){.tail = -1, .max = 1 << 20});
    assert_int_equal (lines.lines.count, 41);
    const char *notice = "[nexus: 3000 bytes of older output were deleted]";
    assert_memory_equal (lines.lines.items[0].text.data, notice, strlen (notice));
    assert_true (lines.lines.items[0].time_ms > 0);
    assert_int_equal (lines.lines.items[0].time_ms, lines.lines.items[1].time_ms);
    assert_int_equal (position.offset, 5000);
    job_log_close (&log);
}

/*  Returns the first line that a reader with these limits gets; "" if there is none. */
static const char *first_line (int64_t tail, int64_t since_ms)
{
    log_position_t position = {0};
    collect (
        &position, 1,
        (log_lines_read_t){.tail = tail, .since_ms = since_ms, .max = 1 << 20, .unfinished = true});
    const log_line_t *line = lines.lines.items;
    return lines.lines.count
               ? arena_strndup (&arena, (const char *)line->text.data, line->text.size)
               : "";
}

static void test_reading_can_begin_at_a_time_or_near_the_end (void **state)
{
    (void)state;
    char text[100];
    job_log_t *log = open_log (0, 3000, 100);
    for (int i = 0; i < 100; i++) {
        snprintf (text, sizeof (text), "%03d %090d\n", i, 0);
        append (log, i * 1000, text);
    }
    assert_string_equal (first_line (1, 0), text[3] ? arena_strndup (&arena, text, 94) : "");
    assert_memory_equal (first_line (100, 0), "000", 3);
    assert_memory_equal (first_line (1000, 0), "000", 3);
    assert_memory_equal (first_line (30, 0), "070", 3);
    assert_string_equal (first_line (0, 0), "");
    assert_memory_equal (first_line (-1, START_MS + 41500), "042", 3);
    assert_memory_equal (first_line (-1, START_MS + 42000), "042", 3);
    assert_memory_equal (first_line (-1, START_MS), "000", 3);
    assert_memory_equal (first_line (-1, 1), "000", 3);
    assert_string_equal (first_line (-1, START_MS + 100000), "");
    assert_memory_equal (first_line (10, START_MS + 41500), "090", 3);
    assert_memory_equal (first_line (90, START_MS + 41500), "042", 3);
    append (log, 200000, "no end");
    assert_string_equal (first_line (1, 0), "no end");
    assert_memory_equal (first_line (2, 0), "099", 3);
    assert_string_equal (first_line (-1, START_MS + 100000), "no end");
    job_log_close (&log);
}

/*  Small pieces need few times: they must not fill the disk. */
static void test_times_take_little_space (void **state)
{
    (void)state;
    job_log_time_t times[10];
    job_log_run_t run = {"train-7", 0, 0};
    job_log_t *log = open_log (0, 64000, 4);
    for (int i = 0; i < 100000; i++)
        append (log, i, "x");
    job_log_close (&log);
    /*  One time for each 64 bytes. */
    assert_int_equal (job_log_times (dir, &run, 99000, times, 10), 10);
    assert_int_equal (times[0].time_ms, START_MS + (int64_t)times[0].offset);
    assert_int_equal (times[1].offset - times[0].offset, 64);
    assert_true (times[0].offset <= 99000 && times[1].offset > 99000);
    log = open_log (1, 64000, 4);
    for (int i = 0; i < 10000; i++)
        append (log, i * 1000, "x");
    /*  A segment ends when its times need a quarter of its size. */
    job_log_position_t position;
    char byte;
    assert_int_equal (
        job_log_read (dir, &(job_log_run_t){"train-7", 1, 0}, 0, &byte, 1, &position, NULL), -1);
    assert_int_equal (position.first, 6000);
    job_log_close (&log);
}

static void expect_since (const char *text, int64_t now_ms, const char *utc)
{
    int64_t ms = 0;
    char found[40];
    nexus_error_t error;
    if (time_text_parse (text, now_ms, &ms, &error))
        fail_msg ("%s", error.text);
    time_t seconds = (time_t)(ms / 1000);
    strftime (found, sizeof (found), "%F %T", gmtime (&seconds));
    assert_string_equal (found, utc);
}

static void test_times_can_be_written_in_many_ways (void **state)
{
    (void)state;
    const int64_t now_ms = INT64_C (1782043200000); /* 2026-06-21 12:00:00 UTC */
    setenv ("TZ", "Europe/Berlin", 1);
    tzset ();
    expect_since ("90s", now_ms, "2026-06-21 11:58:30");
    expect_since ("1h30m", now_ms, "2026-06-21 10:30:00");
    expect_since ("13:45", now_ms, "2026-06-21 11:45:00");
    expect_since ("2026-05-01", now_ms, "2026-04-30 22:00:00");
    expect_since ("2026-01-31 13:45:10", now_ms, "2026-01-31 12:45:10");
    expect_since ("2026-05-01T13:45:10Z", now_ms, "2026-05-01 13:45:10");
    expect_since ("2026-05-01T13:45:10.250+05:30", now_ms, "2026-05-01 08:15:10");
    static const char *const wrong[] = {"", "10", "soon", "25:00", "2026-13-01",
                                        "2026-02-30", "12:00 pm", "-5m"};
    for (size_t i = 0; i < sizeof (wrong) / sizeof (wrong[0]); i++) {
        int64_t ms;
        nexus_error_t error = {0};
        if (!time_text_parse (wrong[i], now_ms, &ms, &error))
            fail_msg ("\"%s\" is accepted", wrong[i]);
        assert_non_null (strstr (error.text, "10m"));
    }
}

static void test_a_progress_bar_is_returned_while_it_moves (void **state)
{
    (void)state;
    log_position_t position = {.rank = 0};
    const log_lines_read_t request = {.tail = -1, .max = 1000};
    job_log_t *log = open_log (0, 0, 0);
    append (log, 0, "start\n\r1/3\r2/3");
    collect (&position, 1, request);
    assert_int_equal (lines.lines.count, 2);
    expect_line (1, 0, 0, "\r1/3\r2/3");
    append (log, 200, "\r3/3");
    collect (&position, 1, request);
    expect_line (0, 0, 200, "\r3/3");
    /*  The end of the bar is no empty line, but a real one stays. */
    append (log, 400, "\ndone\n");
    collect (&position, 1, request);
    assert_int_equal (lines.lines.count, 1);
    expect_line (0, 0, 400, "done");
    append (log, 600, "\n");
    collect (&position, 1, request);
    expect_line (0, 0, 600, "");
    job_log_close (&log);
}

#define TEST(name) cmocka_unit_test_setup_teardown (test_##name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (lines_are_in_the_order_of_time),
        TEST (all_lines_come_in_parts),
        TEST (a_progress_bar_is_returned_while_it_moves),
        TEST (a_long_line_becomes_several),
        TEST (a_reader_is_told_about_deleted_output),
        TEST (reading_can_begin_at_a_time_or_near_the_end),
        TEST (times_take_little_space),
        TEST (times_can_be_written_in_many_ways),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
