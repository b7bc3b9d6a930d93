/*  adoption_test - the state between two programs of one process */
#include "actors/executor/logs/mask.h"
#include "actors/protocol/messages/adopted.h"
#include "actors/registry/liveness.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include <cmocka.h>

static nexus_error_t error;

static adoption_t *begin (void)
{
    adoption_t *old = adoption_new ();
    assert_int_equal (adoption_prepare (old, &error), 0);
    assert_false (adoption_has_begun (old));
    adoption_begin (old);
    return old;
}

static int end (adoption_t *old)
{
    int state = adoption_end (old, &error);
    adoption_destroy (&old);
    return state;
}

static int load (int state)
{
    adoption_t *next = adoption_new ();
    int rc = adoption_load (next, state, adopted_kinds, &error);
    assert_int_equal (adoption_is_loaded (next), rc == 0);
    adoption_destroy (&next);
    return rc;
}

static void test_a_failed_start_leaves_all_to_the_former_program (void **unused)
{
    const record_bytes_t parts[] = {{(const uint8_t *)"abc", 3}, {(const uint8_t *)"de", 2}};
    int ends[2];
    char byte;
    (void)unused;
    assert_int_equal (pipe (ends), 0);
    adoption_t *old = begin ();
    const int kept = adoption_put_fd (old, ends[1]);
    close (ends[1]);
    adoption_put_data (old, &adopted_agent_record, &(adopted_agent_t){5}, 77, parts, 2);
    const int state = end (old);
    for (int program = 0; program < 2; program++) {
        adoption_t *next = adoption_new ();
        adoption_pass_on (state);
        assert_int_equal (fcntl (kept, F_GETFD) | fcntl (state, F_GETFD), 0);
        assert_int_equal (adoption_load (next, state, adopted_kinds, &error), 0);
        assert_int_equal (fcntl (kept, F_GETFD) & fcntl (state, F_GETFD), FD_CLOEXEC);
        assert_null (adoption_find (next, &adopted_agent_record, 0));
        message_t *item = adoption_find (next, &adopted_agent_record, 77);
        assert_int_equal (((const adopted_agent_t *)item->body)->session, 5);
        assert_int_equal (item->payload->size, 5);
        assert_memory_equal (item->payload->data, "abcde", 5);
        message_release (&item);
        assert_int_equal (adoption_take_fd (next, ends[0]), -1);
        int fd = adoption_take_fd (next, kept);
        assert_int_equal (write (fd, "x", 1) + read (ends[0], &byte, 1), 2);
        close (fd);
        if (program)
            adoption_finish (next);
        adoption_destroy (&next);
    }
    assert_int_equal (read (ends[0], &byte, 1), 0);
    assert_int_equal (fcntl (state, F_GETFD), -1);
    close (ends[0]);
}

static void test_an_incomplete_state_closes_its_descriptors (void **unused)
{
    (void)unused;
    adoption_t *old = begin ();
    int kept = adoption_put_fd (old, STDERR_FILENO);
    adoption_fail (old, "logs does not answer");
    assert_int_equal (end (old), -1);
    assert_non_null (strstr (error.text, "logs does not answer"));
    assert_int_equal (fcntl (kept, F_GETFD), -1);
}

static void test_a_state_that_is_cut_or_newer_is_refused (void **unused)
{
    struct stat status;
    (void)unused;
    adoption_t *old = begin ();
    adoption_put (old, &adopted_agent_record, &(adopted_agent_t){5});
    int state = end (old);
    assert_int_equal (pwrite (state, "\2", 1, 8), 1);
    assert_int_equal (load (state), -1);
    assert_non_null (strstr (error.text, "has format 2"));
    assert_int_equal (pwrite (state, "\1", 1, 8), 1);
    assert_int_equal (load (state), 0);
    assert_int_equal (fstat (state, &status), 0);
    while (status.st_size--) {
        assert_int_equal (ftruncate (state, status.st_size), 0);
        assert_int_equal (load (state), -1);
        assert_int_equal (error.code, NEXUS_CORRUPT);
    }
    close (state);
}

static void test_only_known_kinds_are_checked (void **unused)
{
    (void)unused;
    adoption_t *old = begin ();
    adoption_put (old, &done_record, &(done_t){1});
    int state = end (old);
    assert_int_equal (load (state), 0);
    close (state);
    old = begin ();
    adoption_put (old, &adopted_task_record, &(adopted_task_t){.shim = 1});
    state = end (old);
    assert_int_equal (load (state), -1);
    assert_non_null (strstr (error.text, "shim"));
    close (state);
}

/*  A running worker of this release writes these bytes, so each later release must read them. Names are
    part of the format. */
static void test_format_1_stays_readable (void **unused)
{
    static const struct {
        char magic[8];
        uint64_t format;
        struct {
            char kind[40];
            uint64_t owner, record_size, data_size;
            uint8_t record[8];
        } items[2];
    } bytes = {{'N', 'X', 'A', 'D', 'O', 'P', 'T', '\n'},
               1,
               {{"adopted_agent", 0, 2, 0, {0x91, 42}}, {"end", 0, 0, 0, {0}}}};
    (void)unused;
    int state = memfd_create ("state", MFD_CLOEXEC);
    assert_int_equal (write (state, &bytes, sizeof (bytes)), sizeof (bytes));
    adoption_t *next = adoption_new ();
    assert_int_equal (adoption_load (next, state, adopted_kinds, &error), 0);
    message_t *item = adoption_find (next, &adopted_agent_record, 0);
    assert_int_equal (((const adopted_agent_t *)item->body)->session, 42);
    message_release (&item);
    adoption_finish (next);
    adoption_destroy (&next);
}

static void take (mask_t *mask, const void *text, size_t size, bool ends, buffer_t *out)
{
    record_bytes_t shown = mask_take (mask, (record_bytes_t){text, size}, ends);
    if (shown.size)
        buffer_append (out, shown.data, shown.size);
}

static void test_a_mask_continues_at_each_byte (void **unused)
{
    static const char values[] = "A=abcdefgh12\0B=efgh123456789",
                      text[] = "<abcdefgh123456789 abcdefgh1234 abc";
    const record_bytes_t secrets = {(const uint8_t *)values, sizeof (values)};
    (void)unused;
    for (size_t cut = 0; cut < sizeof (text); cut++) {
        buffer_t out = {0}, held = {0};
        mask_t *old = mask_new (&secrets), *next = mask_new (&secrets);
        take (old, text, cut, false, &out);
        mask_set_hidden (next, mask_get_held (old, &held));
        take (next, held.data, held.size, false, &out);
        take (next, text + cut, sizeof (text) - cut, true, &out);
        assert_string_equal ((const char *)out.data, "<*** ***34 abc");
        mask_destroy (&old);
        mask_destroy (&next);
        buffer_free (&out);
        buffer_free (&held);
    }
}

static void test_masters_wait_for_an_announced_restart_once (void **unused)
{
    const int64_t second = 1000000000;
    const liveness_bounds_t bounds = {3000, 60000};
    liveness_t worker = {0};
    (void)unused;
    liveness_record_report (&worker, second, second / 2, 0, &bounds);
    liveness_record_pause (&worker, 60 * second);
    liveness_record_connection (&worker, second, false);
    assert_false (liveness_is_late (&worker, 60 * second, 0, &bounds));
    assert_false (liveness_is_lost (&worker, 60 * second, 0, &bounds));
    assert_true (liveness_is_lost (&worker, 62 * second, 0, &bounds));
    liveness_record_report (&worker, 50 * second, second / 2, 0, &bounds);
    assert_true (liveness_is_lost (&worker, 54 * second, 0, &bounds));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_a_failed_start_leaves_all_to_the_former_program),
        cmocka_unit_test (test_an_incomplete_state_closes_its_descriptors),
        cmocka_unit_test (test_a_state_that_is_cut_or_newer_is_refused),
        cmocka_unit_test (test_only_known_kinds_are_checked),
        cmocka_unit_test (test_format_1_stays_readable),
        cmocka_unit_test (test_a_mask_continues_at_each_byte),
        cmocka_unit_test (test_masters_wait_for_an_announced_restart_once),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
