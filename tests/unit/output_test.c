/*  output_test - notices in a log where output could not be stored

    Both live readers and later readers must see where output is missing, and how much. */
#include "actors/executor/logs/output.h"
#include "temp_dir.h"

#include <inttypes.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include <cmocka.h>

enum { TEXT_MAX = 1 << 20 };

static const job_log_run_t run = {.job = "train-7", .rank = 3, .attempt = 1};
static char dir[64], text[TEXT_MAX];

static int setup (void **state)
{
    (void)state;
    signal (SIGXFSZ, SIG_IGN);
    temp_dir_new (dir);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    temp_dir_remove (dir);
    return 0;
}

/*  Appends while no file may become larger than this size, as on a full disk. */
static int append (output_t *output, const char *data, size_t size, rlim_t file_max,
                   nexus_error_t *error)
{
    struct rlimit limit;
    assert_int_equal (getrlimit (RLIMIT_FSIZE, &limit), 0);
    rlim_t before = limit.rlim_cur;
    limit.rlim_cur = file_max;
    assert_int_equal (setrlimit (RLIMIT_FSIZE, &limit), 0);
    int rc = output_append (output, data, size, error);
    limit.rlim_cur = before;
    assert_int_equal (setrlimit (RLIMIT_FSIZE, &limit), 0);
    return rc;
}

/*  Reads all output after offset, in pieces. If output is NULL, reads from the disk only.
    Returns the last position. */
static uint64_t read_on (const output_t *output, uint64_t offset, size_t piece, bool *ret_end)
{
    job_log_position_t position;
    nexus_error_t error;
    for (int64_t got = 1; got > 0; offset = position.next) {
        got = output ? output_read (output, offset, text + offset, piece, &position, &error)
                     : job_log_read (dir, &run, offset, text + offset, piece, &position, &error);
        if (got < 0)
            fail_msg ("%s", error.text);
        assert_int_equal (position.offset, offset);
        assert_int_equal (position.next, offset + (uint64_t)got);
        *ret_end = position.end;
    }
    text[offset] = 0;
    return offset;
}

static void expect_text (const char *begin, const char *end)
{
    size_t size = strlen (text);
    if (strncmp (text, begin, strlen (begin)) || size < strlen (end) ||
        strcmp (text + size - strlen (end), end))
        fail_msg ("%s", text);
}

static void test_a_notice_replaces_missing_output (void **state)
{
    (void)state;
    nexus_error_t error;
    bool end;
    output_t *output = output_new (dir, &run);
    assert_int_equal (append (output, "one\ntw", 6, RLIM_INFINITY, &error), 0);
    assert_int_equal (append (output, "o\nthree\n", 8, 7, &error), -1);
    assert_int_equal (error.code, NEXUS_EXHAUSTED);
    uint64_t next = read_on (output, 0, 5, &end);
    expect_text ("one\ntwo\n[nexus: output is missing from here on: ", "]\n");
    assert_non_null (strstr (text, "make room"));
    assert_int_equal (append (output, "four\n", 5, 7, &error), 0); /* reported once */
    assert_int_equal (read_on (output, next, 5, &end), next);
    assert_int_equal (append (output, "five\n", 5, RLIM_INFINITY, &error), 0);
    read_on (output, next, 5, &end);
    expect_text ("one\ntwo\n[nexus: ", "]\n[nexus: 12 bytes are missing here]\nfive\n");
    assert_false (end);
    assert_true (output_end (output));
    output_destroy (&output);
    memset (text, 0, 1000);
    read_on (NULL, 0, 100, &end);
    expect_text ("one\ntwo\n[nexus: ", "]\n[nexus: 12 bytes are missing here]\nfive\n");
    assert_true (end);
}

static void test_readers_get_the_notice_if_nothing_can_be_stored (void **state)
{
    (void)state;
    char logs[100];
    bool end = false;
    snprintf (logs, sizeof (logs), "%s/later/logs", dir);
    output_t *output = output_new (logs, &run);
    nexus_error_t error;
    assert_int_equal (output_append (output, "hello\n", 6, &error), -1);
    assert_int_equal (output_append (output, "world\n", 6, &error), 0);
    assert_false (output_end (output));
    assert_false (output_end (output));
    read_on (output, 0, 10, &end);
    expect_text ("[nexus: output is missing from here on: ",
                 "]\n[nexus: 12 bytes are missing here]\n");
    assert_true (end);
    char *said = strdup (text);

    /*  When the disk accepts data again, the same text is stored. */
    logs[strlen (logs) - 5] = 0;
    assert_int_equal (mkdir (logs, 0700), 0);
    logs[strlen (logs)] = '/';
    assert_true (output_end (output));
    output_destroy (&output);
    job_log_position_t position;
    int64_t size = job_log_read (logs, &run, 0, text, TEXT_MAX - 1, &position, &error);
    assert_int_equal (size, strlen (said));
    assert_memory_equal (text, said, (size_t)size);
    assert_true (position.end);
    free (said);
}

/*  The disk is full at random times. Readers get the same output during the run and after it. */
static void test_notices_account_for_every_missing_byte (void **state)
{
    (void)state;
    enum { STEPS = 3000 };
    unsigned seed = 7;
    bool end;
    nexus_error_t error;
    output_t *output = output_new (dir, &run);
    char line[64];
    uint64_t written = 0, next = 0;
    memset (line, '.', sizeof (line));
    for (int step = 0; step < STEPS; step++) {
        size_t size = 1 + (size_t)rand_r (&seed) % sizeof (line);
        rlim_t room =
            rand_r (&seed) % 3 ? (rlim_t)(next + (uint64_t)rand_r (&seed) % 100) : RLIM_INFINITY;
        append (output, line, size, room, &error);
        written += size;
        if (rand_r (&seed) % 2)
            next = read_on (output, next, 1 + (size_t)rand_r (&seed) % 50, &end);
    }
    assert_true (output_end (output));
    output_destroy (&output);
    char *live = strdup (text);
    uint64_t size = read_on (NULL, 0, 1000, &end);
    assert_true (end);
    assert_true (size >= next);
    assert_memory_equal (text, live, next);
    free (live);
    uint64_t found = 0;
    for (const char *at = text; *at;) {
        if (*at != '[') {
            found += *at++ == '.';
            continue;
        }
        const char *close = strchr (at, ']');
        uint64_t missing;
        assert_non_null (close);
        if (sscanf (at, "[nexus: %" SCNu64 " bytes are missing here]", &missing) == 1)
            found += missing;
        at = close + 1;
    }
    assert_int_equal (found, written);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_a_notice_replaces_missing_output, setup, teardown),
        cmocka_unit_test_setup_teardown (test_readers_get_the_notice_if_nothing_can_be_stored,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_notices_account_for_every_missing_byte, setup,
                                         teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
