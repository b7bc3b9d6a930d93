/*  outputs_test - a worker streams outputs to the masters, and keeps those that do not fit

    The test plays three masters with one store, and the executor. */
#include "actors/chunks/task_files.h"
#include "actors/chunks/worker/origins.h"
#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/kept.h"
#include "ledger_fixture.h"
#include "temp_dir.h"

#include "runtime/simulator/harness.h"
#include "transport/link.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

enum { MASTERS = 3, MIB = 1 << 20 };

typedef struct {
    record_key_t name;
    record_bytes_t data;
} chunk_t;

static task_files_config_t config;
static task_files_args_t args;
static char dir[64];
static harness_t *harness;
static arena_t arena;

static struct {
    ARRAY (chunk_t) chunks;
    uint64_t bytes, capacity;
    int64_t rooms[MASTERS]; /* what each says */
    size_t puts, open_max;
    bool recorded;
    run_files_t run;
} masters;

static const char *path_in (const char *name)
{
    return arena_printf (&arena, "%s/%s", dir, name);
}

static int give (const void *owner, int fd)
{
    (void)owner, (void)fd;
    return 0;
}

static void restart (void)
{
    if (harness)
        harness_stop (harness);
    harness_destroy (&harness);
    harness = harness_new (&task_files_behaviour, &args, NULL, NULL);
    assert_non_null (harness);
    for (unsigned i = 0; i < MASTERS; i++)
        harness_deliver (
            harness, NULL, &peer_event_record,
            &(peer_event_t){
                .node = key_of (201 + i), .role = ROLE_MASTER, .up = true, .channels = true});
}

static int setup (void **state)
{
    (void)state;
    temp_dir_new (dir);
    arena_init (&arena, 0, NULL, 0);
    mkdir (path_in ("tasks"), 0700);
    mkdir (path_in ("tasks/test-1.0"), 0700);
    record_init (&task_files_config_record, &config);
    args = (task_files_args_t){.dir = dir, .name = "w1", .config = &config, .give = give};
    memset (&masters, 0, sizeof (masters));
    masters.capacity = UINT64_MAX;
    for (size_t i = 0; i < MASTERS; i++)
        masters.rooms[i] = -1;
    restart ();
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_stop (harness);
    harness_destroy (&harness);
    array_free (&masters.chunks);
    arena_reset (&arena);
    temp_dir_remove (dir);
    return 0;
}

/*  Writes a file of the rank in which no two chunks are equal. Returns its bytes. */
static const uint8_t *write_output (const char *name, size_t size)
{
    uint8_t *data = arena_alloc (&arena, size + 32);
    for (size_t at = 0; at < size; at += CHUNK_BYTES_MAX)
        snprintf ((char *)data + at, 32, "%zu %.10s", at, name);
    FILE *file = fopen (path_in (arena_printf (&arena, "tasks/test-1.0/%s", name)), "w");
    assert_non_null (file);
    assert_int_equal (fwrite (data, 1, size, file), size);
    fclose (file);
    return data;
}

static uint64_t pack_rank (uint64_t rank, bool resumes)
{
    static const char *all = "*";
    bundle_pack_t request = {
        .paths = {&all, 1}, .job_id = "test-1", .rank = rank, .attempt = 2, .resumes = resumes};
    return harness_ask_without_deadline (harness, NULL, &bundle_pack_record, &request);
}

/*  ---- the masters --------------------------------------------------------------------------- */

static const chunk_t *find_chunk (const record_key_t *name)
{
    for (size_t i = 0; i < masters.chunks.count; i++)
        if (record_key_equal (&masters.chunks.items[i].name, name))
            return &masters.chunks.items[i];
    return NULL;
}

static void answer_find (void)
{
    const file_chunks_find_t *find = harness_find (harness, file_chunks_find);
    const record_key_t *names = (const void *)find->names.data;
    record_key_t *missing = arena_alloc (&arena, find->names.size + 1);
    size_t count = 0, master = 0;
    for (size_t i = 0; i < find->names.size / sizeof (*names); i++)
        if (!find_chunk (&names[i]))
            missing[count++] = names[i];
    for (record_key_t key = key_of (201);
         !record_key_equal (&key, &harness_message (harness)->to.node);)
        key = key_of (201 + (unsigned)++master);
    harness_reply (harness, harness_message (harness), &file_chunks_record,
                   &(file_chunks_t){.names = {missing->bytes, count * sizeof (*names)},
                                    .room = masters.rooms[master]});
}

static int keep_list (void *self, const record_key_t *name, const void *data, size_t size,
                      nexus_error_t *error)
{
    (void)self, (void)error;
    *array_add (&masters.chunks) = (chunk_t){*name, {arena_copy (&arena, data, size), size}};
    return 0;
}

static void answer_put (void)
{
    const file_chunk_put_t *put = harness_find (harness, file_chunk_put);
    masters.puts++;
    if (masters.bytes + put->data.size > masters.capacity) {
        harness_reply_failure (harness, harness_message (harness), NEXUS_EXHAUSTED, "disk is full");
        return;
    }
    masters.bytes += put->data.size;
    const size_t size = put->is_padded ? CHUNK_BYTES_MAX : put->data.size; /* with zeros */
    uint8_t *data = memset (arena_alloc (&arena, size), 0, size);
    memcpy (data, put->data.data, put->data.size);
    *array_add (&masters.chunks) = (chunk_t){chunk_name (data, size), {data, size}};
    harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
}

/*  Answers until a run is recorded, or so many chunks have come in all. */
static void serve (size_t puts_max)
{
    masters.recorded = false;
    for (int idle = 0; !masters.recorded && masters.puts < puts_max;) {
        size_t open = harness_count (harness, &file_chunk_put_record);
        masters.open_max = open > masters.open_max ? open : masters.open_max;
        if (harness_count (harness, &file_chunks_find_record))
            answer_find ();
        else if (open)
            answer_put ();
        else if (harness_count (harness, &run_files_record)) {
            const run_files_t *run = harness_find (harness, run_files);
            assert_int_equal (record_clone (&run_files_record, run, &arena, &masters.run), 0);
            masters.recorded = true;
            harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
        } else {
            assert_true (idle++ < 1000);
            harness_advance (harness, 100);
        }
    }
}

static bundle_t decode (record_bytes_t data)
{
    bundle_t bundle;
    assert_int_equal (bundle_decode (data.data, data.size, false, &arena, &bundle, NULL), 0);
    return bundle;
}

/*  Returns the paths of the files that the masters have recorded, and checks that they have them. */
static const char *list_stored (void)
{
    const chunk_t *list = find_chunk (&masters.run.bundle);
    const char *paths = "";
    assert_non_null (list);
    bundle_t bundle = decode (list->data);
    for (size_t i = 0; i < bundle.files.count; i++) {
        const bundle_file_t *file = &bundle.files.items[i];
        for (size_t k = 0; k < bundle_file_chunks (file); k++)
            assert_non_null (find_chunk (bundle_file_chunk (file, k)));
        paths = arena_printf (&arena, "%s%s%s", paths, i ? " " : "", file->path);
    }
    return paths;
}

/*  Asks the worker for a chunk, as a master. Returns the correlation. */
static uint64_t ask_kept (const record_key_t *name)
{
    record_key_t master = key_of (202);
    address_t from = address_remote (&master, "gateway", 0);
    return harness_ask (harness, &from, &kept_chunk_get_record,
                        &(kept_chunk_get_t){.job_id = "test-1", .name = *name});
}

static record_bytes_t get_kept (const record_key_t *name)
{
    const kept_chunk_t *chunk = harness_expect_reply (harness, ask_kept (name), kept_chunk);
    assert_non_null (chunk);
    return chunk->data;
}

static void expect_refusal (const record_key_t *name, const char *text)
{
    const failure_t *failure = harness_expect_reply (harness, ask_kept (name), failure);
    assert_non_null (failure);
    assert_int_equal (failure->code, NEXUS_NOT_FOUND);
    assert_non_null (strstr (failure->text, text));
}

/*  Returns a file of the kept bundle, and checks that the worker serves these bytes for it. */
static bundle_file_t expect_kept (const char *path, const uint8_t *data)
{
    bundle_t bundle = decode (get_kept (&masters.run.kept.bundle));
    const bundle_file_t *file =
        bundle_find (bundle.files.items, bundle.files.count, path, strlen (path));
    assert_non_null (file);
    for (size_t i = 0; i < bundle_file_chunks (file); i++) {
        record_bytes_t chunk = get_kept (bundle_file_chunk (file, i));
        assert_int_equal (chunk.size, bundle_file_chunk_size (file, i));
        assert_memory_equal (chunk.data, data + i * CHUNK_BYTES_MAX, chunk.size);
    }
    return *file;
}

/*  ---- streaming ----------------------------------------------------------------------------- */

/*  The connection breaks, and later the worker restarts. No chunk that has arrived is sent again. */
static void test_an_upload_continues (void **state)
{
    (void)state;
    write_output ("model", 16 * (size_t)MIB + 5);
    write_output ("notes", 10);
    pack_rank (0, false);
    serve (30);
    assert_true (masters.open_max > 4);
    harness_clear (harness);
    harness_deliver (harness, NULL, &peer_event_record,
                     &(peer_event_t){.node = key_of (201), .role = ROLE_MASTER});
    harness_advance (harness, 4000);
    const pack_progress_t *progress = harness_find (harness, pack_progress);
    assert_non_null (progress);
    assert_non_null (strstr (progress->text, ": 7.3 of 16.0 MiB"));
    serve (50);
    restart ();
    uint64_t id = pack_rank (0, true);
    serve (SIZE_MAX);
    assert_int_equal (masters.puts, 65 + 1 + 1);
    assert_string_equal (list_stored (), "model notes");
    const bundle_packed_t *packed = harness_expect_reply (harness, id, bundle_packed);
    assert_true (packed && packed->files == 2 && !packed->kept.files);
}

static void test_no_upload_continues_after_a_power_failure (void **state)
{
    (void)state;
    write_output ("model", 10);
    pack_rank (0, false);
    restart ();
    assert_int_equal (unlink (path_in ("sending/test-1.0")), 0);
    assert_int_equal (symlink ("2 another-boot", path_in ("sending/test-1.0")), 0);
    const failure_t *failure = harness_expect_reply (harness, pack_rank (0, true), failure);
    assert_true (failure && failure->code == NEXUS_CORRUPT);

    /* After a minute the files are on disk, and the boot does not matter. */
    char mark[80] = "";
    pack_rank (0, false);
    harness_advance (harness, 62000);
    assert_true (readlink (path_in ("sending/test-1.0"), mark, sizeof (mark) - 1) > 0);
    assert_string_equal (mark, "2 flushed");
    restart ();
    pack_rank (0, true);
    serve (SIZE_MAX);
    assert_string_equal (list_stored (), "model");
}

static void test_a_large_upload_lets_others_have_a_turn (void **state)
{
    (void)state;
    write_output ("model", 4 * (size_t)MIB);
    mkdir (path_in ("tasks/test-1.1"), 0700);
    write_output ("../test-1.1/notes", 10);
    pack_rank (0, false);
    pack_rank (1, false);
    serve (2);
    harness_advance (harness, 11000);
    serve (SIZE_MAX);
    assert_int_equal (masters.run.rank, 1);
    serve (SIZE_MAX);
    assert_string_equal (list_stored (), "model");
    assert_int_equal (masters.puts, 16 + 1 + 2);
}

/*  ---- outputs that do not fit --------------------------------------------------------------- */

static void test_the_limit_of_the_worker (void **state)
{
    (void)state;
    const uint8_t *model = write_output ("model", MIB + 5);
    write_output ("notes", 10);
    config.outputs_bytes = MIB;
    uint64_t id = pack_rank (0, false);
    serve (SIZE_MAX);
    const bundle_packed_t *packed = harness_expect_reply (harness, id, bundle_packed);
    assert_true (packed && packed->kept.files == 1 && packed->kept.bytes == MIB + 5);
    assert_string_equal (masters.run.kept.names, "model");
    assert_non_null (strstr (masters.run.kept.why, "files.outputs"));
    assert_string_equal (list_stored (), "notes");
    assert_true (masters.bytes < 1000);
    bundle_t bundle = decode (find_chunk (&masters.run.bundle)->data);
    assert_int_equal (bundle.notes.count, 1);
    assert_string_equal (bundle.notes.items[0].path, "model");
    assert_non_null (strstr (bundle.notes.items[0].text, KEPT_NOTE "w1 until "));
    restart ();
    expect_kept ("model", model);

    /* The outputs of the next attempt fit. */
    record_key_t earlier = masters.run.kept.bundle;
    write_output ("model", 5);
    pack_rank (0, false);
    serve (SIZE_MAX);
    assert_int_equal (masters.run.kept.files, 0);
    expect_refusal (&earlier, "no longer has");
}

static void test_a_majority_must_have_room (void **state)
{
    (void)state;
    write_output ("large", 2 * (size_t)MIB);
    write_output ("middle", MIB);
    write_output ("small", 10);
    memcpy (masters.rooms, (int64_t[]){INT64_C (100) * MIB, 0, INT64_C (2) * MIB},
            sizeof (masters.rooms));
    pack_rank (0, false);
    serve (SIZE_MAX);
    assert_string_equal (list_stored (), "middle small");
    assert_int_equal (masters.puts, 4 + 1 + 1); /* nothing of the large file was sent */
    assert_non_null (strstr (masters.run.kept.why, "room for 2.00 MiB"));
}

/*  The masters have promised more room than they have: any amount of it. */
static void test_masters_that_become_full (void **state)
{
    (void)state;
    static const struct {
        uint64_t capacity;
        const char *stored, *kept;
    } cases[] = {{MIB + 1000, "middle small", "large"},
                 {1000, "small", "large, middle"},
                 {100, NULL, "large, middle, small"},
                 {0, NULL, "large, middle, small"}};
    const uint8_t *large = write_output ("large", 2 * (size_t)MIB);
    const uint8_t *small = write_output ("small", 10);
    write_output ("middle", CHUNK_BYTES_MAX);
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        masters.chunks.count = masters.bytes = 0;
        masters.capacity = cases[i].capacity;
        uint64_t id = pack_rank (0, false);
        serve (SIZE_MAX);
        assert_non_null (harness_expect_reply (harness, id, bundle_packed));
        assert_string_equal (masters.run.kept.names, cases[i].kept);
        assert_string_equal (masters.run.kept.why, "disk is full");
        expect_kept ("large", large);
        if (cases[i].stored)
            assert_string_equal (list_stored (), cases[i].stored);
        else {
            assert_true (record_key_is_zero (&masters.run.bundle));
            expect_kept ("small", small);
        }
    }
}

static void test_only_recorded_outputs_are_served (void **state)
{
    (void)state;
    const char *path = path_in ("tasks/test-1.0/model");
    const uint8_t *data = write_output ("model", 100);
    config.outputs_bytes = 0;
    pack_rank (0, false);
    serve (SIZE_MAX);
    bundle_file_t model = expect_kept ("model", data);
    record_key_t later = chunk_name (write_output ("later", 100), 100);
    expect_refusal (&later, "no such chunk");

    assert_int_equal (rename (path, path_in ("outside")), 0);
    assert_int_equal (symlink ("../../outside", path), 0);
    expect_refusal (bundle_file_chunk (&model, 0), "model was changed or deleted");
    assert_int_equal (rename (path_in ("tasks/test-1.0/later"), path), 0);
    expect_refusal (bundle_file_chunk (&model, 0), "model was changed or deleted");
    assert_int_equal (rename (path_in ("outside"), path), 0);
    expect_kept ("model", data);

    harness_clear (harness);
    harness_set_role (harness, ROLE_TASK);
    ask_kept (bundle_file_chunk (&model, 0));
    assert_int_equal (harness_count (harness, &kept_chunk_record), 0);
}

/*  A directory is marked for a minute after it was filled. After a reboot, a marked one is deleted. */
static void test_kept_outputs_outlast_a_reboot (void **state)
{
    (void)state;
    bundle_unpack_t unpack = {.job_id = "test-1"};
    bundle_file_t file = {.path = "empty"};
    assert_int_equal (
        bundle_encode (&(bundle_t){.files = {&file, 1}}, keep_list, NULL, &unpack.bundle, NULL), 0);
    assert_int_equal (rmdir (path_in ("tasks/test-1.0")), 0);
    uint64_t id = harness_ask (harness, NULL, &bundle_unpack_record, &unpack);
    assert_non_null (harness_find (harness, file_chunk_get));
    harness_reply (harness, harness_message (harness), &file_chunk_record,
                   &(file_chunk_t){find_chunk (&unpack.bundle)->data});
    assert_non_null (harness_expect_reply (harness, id, bundle_unpacked));
    assert_int_equal (rmdir (path_in ("unpack")), -1);
    write_output ("model", 100);
    config.outputs_bytes = 0;
    pack_rank (0, false);
    serve (SIZE_MAX);
    assert_int_equal (masters.run.kept.files, 1);
    assert_int_equal (rmdir (path_in ("unpack")), 0);
}

static void expire_after (int64_t ms)
{
    harness_advance (harness, ms);
    while (harness_count (harness, &task_states_get_record)) {
        assert_non_null (harness_find (harness, task_states_get));
        harness_reply (harness, harness_message (harness), &task_states_record,
                       &(task_states_t){.closing = false});
    }
}

static void test_kept_outputs_stay_for_their_time (void **state)
{
    (void)state;
    const uint8_t *data = write_output ("model", 100);
    config.outputs_bytes = config.keep_bytes = 0;
    config.keep_ms = 20000;
    restart ();
    pack_rank (0, false);
    serve (SIZE_MAX);
    restart ();
    expire_after (18000);
    expect_kept ("model", data);
    expire_after (6000);
    expire_after (2000); /* it must be idle at two looks */
    assert_int_equal (access (path_in ("tasks/test-1.0"), F_OK), -1);
    assert_int_equal (access (path_in ("kept/test-1.0"), F_OK), -1);
    expect_refusal (&masters.run.kept.bundle, "no longer has");
}

/*  ---- ages ---------------------------------------------------------------------------------- */

static void begin_attempt_with (uint64_t attempt, const char *outputs)
{
    bundle_unpack_t unpack = {.job_id = "test-1", .attempt = attempt, .outputs = {&outputs, 1}};
    uint64_t id = harness_ask (harness, NULL, &bundle_unpack_record, &unpack);
    assert_non_null (harness_expect_reply (harness, id, bundle_unpacked));
}

static void begin_attempt (uint64_t attempt)
{
    begin_attempt_with (attempt, "*");
}

/*  Stores the outputs of an attempt. Returns "PATH:AGE " for each file and note on the masters. */
static const char *store_ages (uint64_t attempt)
{
    static const char *all = "*";
    bundle_pack_t request = {.paths = {&all, 1}, .job_id = "test-1", .attempt = attempt};
    bundle_entries_t entries = {0};
    const char *ages = "";
    harness_ask_without_deadline (harness, NULL, &bundle_pack_record, &request);
    serve (SIZE_MAX);
    bundle_t bundle = decode (find_chunk (&masters.run.bundle)->data);
    bundle_list (&bundle, &entries);
    for (size_t i = 0; i < entries.count; i++)
        ages = arena_printf (&arena, "%s%s:%u ", ages, entries.items[i].path,
                             (unsigned)entries.items[i].age);
    array_free (&entries);
    return ages;
}

/*  The worker is killed during attempts 0 and 2, so these store nothing. */
static void test_found_outputs_keep_their_age (void **state)
{
    (void)state;
    begin_attempt (0);
    write_output ("again", 10);
    const uint8_t *first = write_output ("first", 100);
    restart ();
    begin_attempt (2);
    write_output ("second", 10);
    restart ();
    begin_attempt (5);
    write_output ("again", 10);
    /* In the same tick of the kernel's clock, the file would look unchanged. */
    assert_int_equal (utimensat (AT_FDCWD, path_in ("tasks/test-1.0/again"),
                                 (struct timespec[]){{1, 0}, {1, 0}}, 0),
                      0);
    restart ();
    assert_string_equal (store_ages (5), "again:0 first:5 second:3 ");

    config.outputs_bytes = 50;
    begin_attempt (6);
    assert_string_equal (store_ages (6), "again:1 second:4 first:6 ");
    assert_int_equal (expect_kept ("first", first).age, 6);
}

static void test_the_files_of_an_older_release_have_no_age (void **state)
{
    (void)state;
    write_output ("model", 10);
    begin_attempt (3);
    assert_string_equal (store_ages (3), "model:0 ");
}

static void test_a_restart_looks_only_at_outputs (void **state)
{
    (void)state;
    begin_attempt (0);
    assert_int_equal (mkdir (path_in ("tasks/test-1.0/runs"), 0700), 0);
    write_output ("runs/best.pt", 10);
    write_output ("runs/cache", 10);
    begin_attempt_with (1, "*/*.pt");
    origins_t origins = origins_load (path_in ("origins/test-1.0"), &arena);
    bool has_output = false;
    for (size_t i = 0; i < origins.files.count; i++) {
        has_output |= !strcmp (origins.files.items[i].path, "runs/best.pt");
        assert_string_not_equal (origins.files.items[i].path, "runs/cache");
    }
    assert_true (has_output);
}

#define TEST(function) cmocka_unit_test_setup_teardown (function, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_an_upload_continues),
        TEST (test_no_upload_continues_after_a_power_failure),
        TEST (test_a_large_upload_lets_others_have_a_turn),
        TEST (test_the_limit_of_the_worker),
        TEST (test_a_majority_must_have_room),
        TEST (test_masters_that_become_full),
        TEST (test_only_recorded_outputs_are_served),
        TEST (test_kept_outputs_outlast_a_reboot),
        TEST (test_kept_outputs_stay_for_their_time),
        TEST (test_found_outputs_keep_their_age),
        TEST (test_a_restart_looks_only_at_outputs),
        TEST (test_the_files_of_an_older_release_have_no_age),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
