/*  saves_test - what ranks copy of their checkpoints, and what a restarted rank gets

    Each rank has a real directory. A story writes and deletes files there, and lets the workers look. */
#include "actors/chunks/worker/choose_saves.h"
#include "actors/chunks/worker/listing.h"
#include "actors/chunks/worker/merge_saves.h"
#include "storage/beneath.h"
#include "storage/tree.h"
#include "temp_dir.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <unistd.h>

#include <cmocka.h>

enum { RANKS = 2, MIB = 1 << 20 };

static const char *folder = "c";
static const record_strings_t patterns = {&folder, 1};
static char dir[64];
static arena_t arena;
static int64_t now_ms;
static task_memory_t memories[RANKS];
static merge_source_t copies[RANKS];
static merged_t former; /* of the job that was resumed */
static const char *dropped;
static size_t uncopied; /* further ranks, of which the masters have nothing */
static bool no_snapshots;

static int setup (void **state)
{
    (void)state;
    temp_dir_new (dir);
    arena_init (&arena, 0, NULL, 0);
    now_ms = 1000000;
    no_snapshots = false;
    uncopied = 0;
    memset (memories, 0, sizeof (memories));
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    for (size_t i = 0; i < RANKS; i++)
        array_free (&copies[i].entries);
    merged_free (&former);
    arena_reset (&arena);
    temp_dir_remove (dir);
    return 0;
}

/*  ---- what ranks do ------------------------------------------------------------------------- */

static const char *path_of (size_t rank, const char *name)
{
    return arena_printf (&arena, "%s/%zu/c/%s", dir, rank, name);
}

/*  Sets the time of a path and of the folders above it. */
static void touch (const char *path)
{
    struct timespec time = {now_ms / 1000, now_ms % 1000 * 1000000}, times[2] = {time, time};
    for (char *copy = arena_strdup (&arena, path); strlen (copy) > strlen (dir);
         *strrchr (copy, '/') = 0)
        assert_int_equal (utimensat (AT_FDCWD, copy, times, AT_SYMLINK_NOFOLLOW), 0);
}

/*  Writes text, and zeros after it up to size. */
static void write_sized (size_t rank, const char *name, const char *text, off_t size)
{
    const char *last, *path = path_of (rank, name);
    int root = open (dir, O_RDONLY | O_DIRECTORY);
    int parent = beneath_open_parent (root, path + strlen (dir) + 1, true, &last);
    int fd = openat (parent, last, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    assert_int_equal (write (fd, text, strlen (text)), strlen (text));
    assert_int_equal (ftruncate (fd, size), 0);
    close (fd);
    close (parent);
    close (root);
    touch (path);
    now_ms += 10;
}

/*  Writes files, whose names are separated by spaces. */
static void save (size_t rank, const char *names)
{
    char *rest = arena_strdup (&arena, names);
    for (const char *name; (name = strsep (&rest, " "));)
        write_sized (rank, name, "{}", 2);
}

static void delete_folder (size_t rank, const char *name)
{
    assert_int_equal (tree_remove (path_of (rank, name), NULL), 0);
}

/*  ---- what workers do ----------------------------------------------------------------------- */

/*  Copies the checkpoints of a rank. Returns what is named as left out. */
static const char *copy (size_t rank, bool ended)
{
    task_memory_t *memory = &memories[rank];
    bundle_entries_t entries = {0}, busy = {0};
    nexus_error_t error;
    save_look_t look = {.dir = arena_printf (&arena, "%s/%zu", dir, rank),
                        .patterns = &patterns,
                        .keep = 2,
                        .no_snapshots = no_snapshots,
                        .ended = ended,
                        .now_ms = now_ms,
                        .memory = memory,
                        .arena = &arena};
    if (choose_saves (&look, &entries, &busy, &error)) {
        array_free (&entries);
        array_free (&busy);
        return arena_strdup (&arena, error.text);
    }
    for (size_t i = 0; i < entries.count; i++) /* each rank writes other content */
        if (entries.items[i].size)
            entries.items[i].chunks = (record_bytes_t){(const uint8_t *)&"01"[rank], 1};
    array_free (&copies[rank].entries);
    copies[rank] = (merge_source_t){entries, ended};
    memory->copy.items = entries.items;
    memory->copy.count = entries.count;
    memory->busy.items = arena_copy (&arena, busy.items, busy.count * sizeof (bundle_file_t));
    memory->busy.count = busy.count;
    array_free (&busy);
    return listing_name_left_out (&entries, &arena);
}

/*  Lets the files rest, and copies those of all ranks. */
static void rest (void)
{
    now_ms += 3000;
    for (size_t rank = 0; rank < RANKS; rank++)
        copy (rank, false);
}

/*  Returns the files and links that a rank finds when it restarts. */
static const char *restart (size_t rank, bool together)
{
    merged_t merged;
    const char *text = "";
    merge_saves (&(merge_input_t){&patterns, copies, RANKS, rank, together, &arena, former.entries,
                                  RANKS + uncopied},
                 &merged);
    for (size_t i = 0; i < merged.entries.count; i++) {
        const bundle_file_t *entry = &merged.entries.items[i];
        if (entry->kind != BUNDLE_FOLDER)
            text = arena_printf (&arena, "%s %s%s%s", text, entry->path + 2, entry->text ? ">" : "",
                                 entry->text ? entry->text : "");
    }
    dropped = listing_name_left_out (&merged.dropped, &arena);
    merged_free (&merged);
    return text + (*text == ' ');
}

static void expect_all_find (const char *files)
{
    for (size_t rank = 0; rank < RANKS; rank++)
        assert_string_equal (restart (rank, true), files);
}

/*  ---- stories ------------------------------------------------------------------------------- */

static void test_parts_are_merged_and_deleted (void **state)
{
    (void)state;
    save (0, "step-1/model");
    save (1, "step-1/rng");
    rest ();
    expect_all_find ("step-1/model step-1/rng");
    save (0, "step-2/model");
    save (1, "step-2/rng");
    delete_folder (0, "step-1");
    rest ();
    rest ();
    expect_all_find ("step-2/model step-2/rng");
    assert_string_equal (restart (1, false), "step-2/model step-2/rng");
    assert_string_equal (dropped, "");
}

static void test_a_part_is_lost (void **state)
{
    (void)state;
    save (0, "step-1/model");
    save (1, "step-1/rng");
    assert_int_equal (symlink ("step-2", path_of (1, "latest")), 0);
    rest ();
    save (1, "step-2/rng step-3/rng step-4/rng");
    copy (1, true);
    expect_all_find ("latest>step-1 step-1/model step-1/rng");
    assert_string_equal (dropped, "c/step-4, c/step-3, c/step-2 (not whole)");
}

/*  The only whole checkpoint was deleted for one that never became whole. */
static void test_a_deletion_is_undone (void **state)
{
    (void)state;
    save (0, "step-1/a");
    save (1, "step-1/b");
    rest ();
    save (0, "step-2/a");
    delete_folder (0, "step-1");
    copy (0, true);
    expect_all_find ("step-1/a step-1/b");
    delete_folder (0, "step-2"); /* now the rank wants none */
    copy (0, true);
    expect_all_find ("");
}

static void test_killed_while_it_writes (void **state)
{
    (void)state;
    write_sized (0, "step-1/a", "a", 100000);
    write_sized (0, "step-1/b", "b", 100000);
    rest ();
    write_sized (0, "step-2/a", "a", 100000);
    rest (); /* a pause between two files */
    expect_all_find ("step-1/a step-1/b");
    write_sized (0, "step-2/b", "b", 50000);
    assert_string_equal (copy (0, true), "c/step-2 (not finished)");
    expect_all_find ("step-1/a step-1/b");
    write_sized (0, "step-2/b", "b", 100000);
    assert_string_equal (copy (0, true), "");
    expect_all_find ("step-1/a step-1/b step-2/a step-2/b");
}

/*  There is no earlier checkpoint to compare with. */
static void test_the_first_checkpoint (void **state)
{
    (void)state;
    write_sized (0, "last.pt", "PK\3\4", 1000);
    write_sized (0, "epoch-1/state.json", "{\"step\":", 8);
    save (1, "checkpoint-5/rng_state_1.pth dcp-5/__1_0.distcp");
    write_sized (1, "other-5/.metadata", "\x0c__0_0.distcp\x94\x0c__1_0.distcp", 27);
    save (1, "other-5/__1_0.distcp");
    copy (0, true);
    copy (1, true);
    expect_all_find ("");
    save (0, "checkpoint-5/trainer_state.json other-5/__0_0.distcp");
    copy (0, true);
    expect_all_find ("checkpoint-5/rng_state_1.pth checkpoint-5/trainer_state.json "
                     "other-5/.metadata other-5/__0_0.distcp other-5/__1_0.distcp");
}

/*  Each checkpoint replaces the one before, and the worker of rank 1 is lost before it has copied its
    shard. */
static void test_shards_of_two_steps (void **state)
{
    (void)state;
    for (int step = 0; step < 2; step++) {
        save (1, "__1_0.distcp");
        save (0, "__0_0.distcp .metadata");
        rest ();
        expect_all_find (".metadata __0_0.distcp __1_0.distcp");
    }
    save (0, "__0_0.distcp .metadata");
    copy (0, true);
    expect_all_find ("");
    assert_string_equal (dropped, "c (not whole)");
}

static void test_files_side_by_side (void **state)
{
    (void)state;
    save (0, "model");
    now_ms += 5000;
    write_sized (0, "optimizer", "", 1000);
    copy (0, false);
    expect_all_find ("");
    for (int look = 0; look < 2; look++) {
        now_ms += 3000;
        save (0, "train.log progress");
        dropped = copy (0, false);
    }
    assert_string_equal (dropped, "c/progress, c/train.log (keeps changing)");
    expect_all_find ("model optimizer");
}

/*  The rank saves more often than its worker looks. */
static void test_quick_saves (void **state)
{
    (void)state;
    save (0, "run-1/step-1/a run-1/step-2/a");
    assert_string_equal (copy (0, false), "c/run-1/step-2 (not finished)");
    expect_all_find ("run-1/step-1/a");
}

static void test_old_and_large (void **state)
{
    (void)state;
    for (int i = 1; i <= 5; i++)
        write_sized (0, arena_printf (&arena, "step-%d/a", i), "", (off_t)600 * MIB);
    assert_int_equal (symlink ("step-1", path_of (0, "best")), 0);
    assert_string_equal (copy (0, true), "c/step-2 (older than checkpoint.keep)");
    expect_all_find ("best>step-1 step-1/a step-3/a step-4/a step-5/a");
    write_sized (1, "step-1/b", "", (off_t)600000 * MIB);
    assert_non_null (strstr (copy (1, true), "with c/step-1 it has more than 512 GiB"));
}

/*  Ranks that train models of their own never get those of others. */
static void test_ranks_that_share_nothing (void **state)
{
    (void)state;
    save (0, "step-1/model 0-00000000000000000001.checkpoint");
    save (1, "step-1/model");
    rest ();
    save (0, "step-2/model");
    delete_folder (0, "step-1");
    rest ();
    assert_string_equal (restart (0, false), "0-00000000000000000001.checkpoint step-2/model");
    assert_string_equal (restart (1, false), "step-1/model");
    no_snapshots = true;
    rest ();
    assert_string_equal (restart (0, false), "step-2/model");
}

/*  The others have continued while a rank had no worker. */
static void test_a_rank_was_away (void **state)
{
    (void)state;
    save (0, "step-1/model");
    save (1, "step-1/rng");
    copy (1, true);
    save (0, "step-2/model step-3/model step-4/model");
    now_ms += 3000;
    copy (0, false);
    assert_non_null (strstr (restart (1, false), "step-4/model"));
}

/*  Ends the job, and begins one that resumes it. Only rank 0 of the new job writes. */
static void resume (void)
{
    copy (0, true);
    copy (1, true);
    merge_saves (&(merge_input_t){&patterns, copies, RANKS, RANKS, true, &arena}, &former);
    for (size_t rank = 0; rank < RANKS; rank++) {
        array_free (&copies[rank].entries);
        memories[rank] = (task_memory_t){.inherited = {former.inherited.items, former.inherited.count}};
    }
}

static void test_a_resumed_job (void **state)
{
    (void)state;
    save (0, "step-1/model.json config.json");
    save (1, "step-1/rng");
    assert_int_equal (symlink ("step-1", path_of (0, "latest")), 0);
    touch (path_of (0, "latest"));
    resume ();
    expect_all_find ("config.json latest>step-1 step-1/model.json step-1/rng");

    /*  The program deletes the former checkpoint for one that is not whole. */
    delete_folder (0, "step-1");
    write_sized (0, "step-2/model.json", "{", 1);
    assert_int_equal (unlink (path_of (0, "latest")) || symlink ("step-2", path_of (0, "latest")), 0);
    copy (0, true);
    expect_all_find ("config.json latest>step-1 step-1/model.json step-1/rng");
    assert_string_equal (dropped, "c/step-2 (not whole)");

    save (0, "step-2/model.json");
    copy (0, true);
    expect_all_find ("config.json latest>step-2 step-2/model.json");
}

static void test_a_rank_is_lost_before_its_first_copy (void **state)
{
    (void)state;
    save (0, "step-1/a");
    save (1, "step-1/b");
    resume ();
    delete_folder (0, "step-1");
    save (0, "step-2/a config.json");
    save (1, "step-2/b");
    rest ();
    uncopied = 1;
    expect_all_find ("config.json step-1/a step-1/b");
    assert_string_equal (dropped, "c/step-2 (not whole)");
    uncopied = 2; /* one of two replicas writes */
    expect_all_find ("config.json step-2/a step-2/b");

    uncopied = 1;
    save (0, "step-3/a step-4/a");
    save (1, "step-3/b step-4/b");
    rest ();
    expect_all_find ("config.json step-1/a step-1/b");
    now_ms += 60000; /* a copy would have arrived by now */
    save (0, "step-5/a");
    save (1, "step-5/b");
    rest ();
    assert_non_null (strstr (restart (0, true), "step-5/a step-5/b"));
}

#define TEST(function) cmocka_unit_test_setup_teardown (function, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_parts_are_merged_and_deleted),
        TEST (test_a_part_is_lost),
        TEST (test_a_deletion_is_undone),
        TEST (test_killed_while_it_writes),
        TEST (test_the_first_checkpoint),
        TEST (test_shards_of_two_steps),
        TEST (test_files_side_by_side),
        TEST (test_quick_saves),
        TEST (test_old_and_large),
        TEST (test_ranks_that_share_nothing),
        TEST (test_a_rank_was_away),
        TEST (test_a_resumed_job),
        TEST (test_a_rank_is_lost_before_its_first_copy),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
