/*  Which checkpoints of a training a copy has, and when it gets a new one. */
#include "actors/chunks/worker/choose_saves.h"
#include "actors/chunks/worker/group_files.h"
#include "actors/chunks/worker/listing.h"
#include "actors/chunks/worker/merge_saves.h"
#include "storage/tree.h"
#include "temp_dir.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

static const char *everything = "*";
static const record_strings_t patterns = {&everything, 1};
static char dir[64];
static arena_t arena;
static int64_t now_ms;
static task_memory_t memory;

static const char *path_of (const char *name)
{
    return arena_printf (&arena, "%s/" GROUP_FOLDER "/%s", dir, name);
}

static int setup (void **state)
{
    (void)state;
    temp_dir_new (dir);
    arena_init (&arena, 0, NULL, 0);
    now_ms = 1000000;
    memory = (task_memory_t){0};
    return mkdir (path_of (""), 0700);
}

static int teardown (void **state)
{
    (void)state;
    arena_reset (&arena);
    temp_dir_remove (dir);
    return 0;
}

static void save (const char *name)
{
    FILE *file = fopen (path_of (name), "w");
    assert_true (file && fputs ("state", file) >= 0 && !fclose (file));
}

static void remember (const bundle_entries_t *entries)
{
    memory.copy.items =
        arena_copy (&arena, entries->items, entries->count * sizeof (bundle_file_t));
    memory.copy.count = entries->count;
}

/*  Copies the files of rank 1. Returns their names, with a + before those that travel. */
static const char *copy (bool ended)
{
    bundle_entries_t entries = {0}, busy = {0};
    const char *text = "";
    save_look_t look = {.dir = dir,
                        .rank = 1,
                        .patterns = &patterns,
                        .keep = 2,
                        .ended = ended,
                        .awaited = group_files_are_awaited (dir),
                        .now_ms = now_ms,
                        .memory = &memory,
                        .arena = &arena};
    assert_int_equal (choose_saves (&look, &entries, &busy, NULL), 0);
    for (size_t i = 0; i < entries.count; i++) {
        bundle_file_t *entry = &entries.items[i];
        bool file = entry->kind == BUNDLE_REGULAR;
        text = arena_printf (&arena, "%s%s%s%s", text, i ? " " : "",
                             file && !entry->chunks.size ? "+" : "",
                             file ? strchr (entry->path, '/') + 1 : "(note)");
        entry->chunks = (record_bytes_t){(const uint8_t *)"name", file ? 4 : 0};
    }
    remember (&entries);
    array_free (&entries);
    array_free (&busy);
    return text;
}

static void test_a_copy_has_the_newest_file_of_the_rank_and_the_one_before (void **state)
{
    (void)state;
    const char *names[] = {"8-1.state",          "9-1.state",  "50-11.state",
                           "60-1.state.partial", "wanted-0-5", "9999999999999999999-1.state"};
    for (size_t i = 0; i < sizeof (names) / sizeof (*names); i++)
        save (names[i]);
    assert_string_equal (copy (false), "+9-1.state");
    assert_string_equal (copy (false), "9-1.state");
    save ("10-1.state");
    assert_string_equal (copy (false), "+10-1.state 9-1.state");
    save ("11-1.state");
    assert_string_equal (copy (false), "10-1.state +11-1.state");
    assert_int_equal (tree_remove (path_of (""), NULL), 0);
    assert_string_equal (copy (false), "10-1.state 11-1.state");
}

static void test_a_slow_uplink_skips_files (void **state)
{
    (void)state;
    static const struct {
        int64_t busy_ms, pause_ms;
    } cases[] = {{100, 1000},     {100, 5000},     {1000, 10000}, /* one slow copy */
                 {20000, 200000}, {20000, 600000}, {200000, 2000000}};
    for (size_t i = 0; i < 6; i++) {
        group_files_note (&memory, now_ms, cases[i].busy_ms, false);
        save (arena_printf (&arena, "%zu-1.state", i));
        now_ms += cases[i].pause_ms - 1;
        assert_null (strchr (copy (false), '+'));
        now_ms++;
        assert_non_null (strchr (copy (false), '+'));
    }
    save ("7-1.state");
    assert_null (strchr (copy (true), '+')); /* a drain does not wait for minutes */
    group_files_note (&memory, now_ms, 5000, false);
    assert_non_null (strchr (copy (true), '+'));
}

static void hold_for (int64_t seconds)
{
    const struct timespec time = {.tv_sec = now_ms / 1000 + seconds};
    save ("hold");
    assert_int_equal (utimensat (AT_FDCWD, path_of ("hold"), (struct timespec[]){time, time}, 0), 0);
}

static void test_the_first_file_stays_while_the_rank_holds_it (void **state)
{
    (void)state;
    hold_for (100);
    save ("1-1.state");
    assert_string_equal (copy (false), "");
    assert_string_equal (copy (true), "+1-1.state");
    save ("2-1.state");
    now_ms += 99000;
    assert_string_equal (copy (false), "1-1.state");
    now_ms += 1000;
    assert_string_equal (copy (false), "1-1.state +2-1.state");
    hold_for (601);
    save ("3-1.state");
    assert_string_equal (copy (false), "2-1.state +3-1.state");
}

static void test_a_file_that_the_rank_waits_for_is_not_skipped (void **state)
{
    (void)state;
    group_files_note (&memory, now_ms, 200000, false);
    save ("1-1.state");
    assert_string_equal (copy (false), "");
    save ("send");
    assert_string_equal (copy (false), "+1-1.state");
    assert_int_equal (access (path_of ("sending"), F_OK), 0);
    save ("2-1.state");
    assert_string_equal (copy (true), "1-1.state +2-1.state");
    group_files_answer (dir, false);
    assert_false (group_files_are_awaited (dir));
    assert_int_equal (access (path_of ("unsent"), F_OK), 0);
}

static void test_a_refused_file_holds_back_nothing_else (void **state)
{
    (void)state;
    save ("1-1.state");
    copy (false);
    save ("2-1.state");
    group_files_note (&memory, now_ms, 0, true);
    memory.frugal = true;
    assert_string_equal (copy (false), "(note) 1-1.state");
    now_ms += 60000;
    assert_string_equal (copy (false), "+2-1.state");
}

static void test_a_rank_that_moves_fetches_nothing_and_keeps_its_copy (void **state)
{
    (void)state;
    save ("1-1.state");
    copy (false);
    merge_source_t source = {.entries = {.items = memory.copy.items, .count = memory.copy.count}};
    merge_input_t input = {.patterns = &patterns, .sources = &source, .count = 1, .arena = &arena};
    merged_t merged;
    merge_saves (&input, &merged);
    assert_int_equal (merged.entries.count, 0);
    remember (&merged.own);
    merged_free (&merged);
    assert_int_equal (tree_remove (path_of (""), NULL), 0);
    assert_string_equal (copy (false), "1-1.state");
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (
            test_a_copy_has_the_newest_file_of_the_rank_and_the_one_before, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_slow_uplink_skips_files, setup, teardown),
        cmocka_unit_test_setup_teardown (test_the_first_file_stays_while_the_rank_holds_it, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_file_that_the_rank_waits_for_is_not_skipped, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_refused_file_holds_back_nothing_else, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_rank_that_moves_fetches_nothing_and_keeps_its_copy,
                                         setup, teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
