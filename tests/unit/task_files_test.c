/*  task_files_test - a worker writes the files of jobs, and sends outputs

    The test plays the masters, also hostile ones, and the executor. */
#include "actors/chunks/task_files.h"
#include "actors/chunks/worker/choose_saves.h"
#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/kept.h"
#include "ledger_fixture.h"
#include "temp_dir.h"

#include "runtime/simulator/harness.h"
#include "storage/chunk_name.h"
#include "storage/tree.h"
#include "transport/link.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

static task_files_config_t config;
static task_files_args_t args;
static char dir[64];
static record_key_t masters[2];
static harness_t *harness;
static unsigned given;

static int give (const void *owner, int fd)
{
    (void)owner;
    given++;
    return fd < 0 ? -1 : 0;
}

static const char *path_in (const char *name)
{
    static char path[200];
    snprintf (path, sizeof (path), "%s/%s", dir, name);
    return path;
}

static void restart (void)
{
    harness_destroy (&harness);
    harness = harness_new (&task_files_behaviour, &args, NULL, NULL);
    assert_non_null (harness);
    for (unsigned i = 0; i < 2; i++) /* "link" and "lane" */
        assert_non_null (harness_expect (harness, link_subscribe));
    for (unsigned i = 0; i < 2; i++) {
        masters[i] = key_of (201 + i);
        peer_event_t event = {
            .node = masters[i], .role = ROLE_MASTER, .up = true, .channels = true};
        harness_deliver (harness, NULL, &peer_event_record, &event);
    }
}

static int setup (void **state)
{
    (void)state;
    temp_dir_new (dir);
    mkdir (path_in ("tasks"), 0700);
    record_init (&task_files_config_record, &config);
    args = (task_files_args_t){.dir = dir, .config = &config, .give = give};
    given = 0;
    restart ();
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    temp_dir_remove (dir);
    return 0;
}

/*  ---- the masters' store -------------------------------------------------------------------- */

static struct {
    record_key_t name;
    uint8_t data[1000];
    size_t size;
} stored[20];
static size_t stored_count;

static int keep (void *self, const record_key_t *name, const void *data, size_t size,
                 nexus_error_t *error)
{
    (void)self, (void)error;
    stored[stored_count].name = *name;
    stored[stored_count].size = size;
    memcpy (stored[stored_count++].data, data, size);
    return 0;
}

/*  Answers all requests for chunks. Returns their number. */
static unsigned serve (void)
{
    unsigned count = 0;
    while (harness_count (harness, &file_chunk_get_record)) {
        const file_chunk_get_t *get = harness_find (harness, file_chunk_get);
        size_t i = 0;
        while (i < stored_count && !record_key_equal (&stored[i].name, &get->name))
            i++;
        if (i < stored_count)
            harness_reply (harness, harness_message (harness), &file_chunk_record,
                           &(file_chunk_t){.data = {stored[i].data, stored[i].size}});
        else
            harness_reply_failure (harness, harness_message (harness), NEXUS_NOT_FOUND, "no");
        count++;
    }
    return count;
}

/*  Stores a bundle without any check, as a hostile master could. */
static record_key_t store_files (const bundle_file_t *files, size_t count)
{
    bundle_t bundle = {.files = {(bundle_file_t *)(uintptr_t)files, count}};
    buffer_t list = {0};
    record_encode (&bundle_record, &bundle, &list);
    record_key_t name = chunk_name (list.data, list.size);
    keep (NULL, &name, list.data, list.size, NULL);
    buffer_free (&list);
    return name;
}

static bundle_file_t file_of (const char *path, const char *text, record_key_t *name)
{
    *name = chunk_name (text, strlen (text));
    keep (NULL, name, text, strlen (text), NULL);
    return (bundle_file_t){
        .path = path, .mode = 0640, .size = strlen (text), .chunks = {name->bytes, 32}};
}

static uint64_t unpack (const record_key_t *bundle, uint64_t rank)
{
    bundle_unpack_t request = {.bundle = *bundle, .job_id = "test-1", .rank = rank};
    return harness_ask_without_deadline (harness, NULL, &bundle_unpack_record, &request);
}

static void expect_text (const char *name, const char *text)
{
    char found[100] = "";
    FILE *file = fopen (path_in (name), "r");
    assert_non_null (file);
    assert_int_equal (fread (found, 1, sizeof (found) - 1, file), strlen (text));
    assert_string_equal (found, text);
    fclose (file);
}

static void write_text (const char *name, const char *text)
{
    FILE *file = fopen (path_in (name), "w");
    assert_non_null (file);
    fputs (text, file);
    fclose (file);
}

/*  ---- files of jobs ------------------------------------------------------------------------- */

static void test_unpack (void **state)
{
    (void)state;
    record_key_t a, b;
    struct stat status;
    stored_count = 0;
    bundle_file_t files[] = {file_of ("lib/util/a.py", "print (1)", &a),
                             file_of ("train.py", "import a", &b),
                             {.path = "zero", .mode = 0755}};
    record_key_t bundle = store_files (files, 3);
    uint64_t first = unpack (&bundle, 0), second = unpack (&bundle, 1);
    assert_int_equal (serve (), 3); /* two ranks fetch each chunk once */
    assert_non_null (harness_expect_reply (harness, first, bundle_unpacked));
    assert_non_null (harness_expect_reply (harness, second, bundle_unpacked));
    expect_text ("tasks/test-1.0/lib/util/a.py", "print (1)");
    expect_text ("tasks/test-1.1/train.py", "import a");
    assert_int_equal (stat (path_in ("tasks/test-1.1/zero"), &status), 0);
    assert_int_equal (status.st_mode & 0777, 0755);
    assert_int_equal (given, 2 * (3 + 2 + 1)); /* files, folders, the directory */

    /* A restarted rank finds its own changes. */
    write_text ("tasks/test-1.0/train.py", "changed");
    assert_non_null (harness_expect_reply (harness, unpack (&bundle, 0), bundle_unpacked));
    expect_text ("tasks/test-1.0/train.py", "changed");
    assert_int_equal (serve (), 0);
}

/*  A job has the ID of one that the masters have forgotten. */
static void test_directory_of_another_job (void **state)
{
    (void)state;
    record_key_t name;
    stored_count = 0;
    bundle_file_t file = file_of ("train.py", "new", &name);
    bundle_unpack_t request = {.bundle = store_files (&file, 1), .job_id = "test-1"};
    /* First the directory of an older release, then that of a known job; then the job's own. */
    static const struct {
        int64_t submitted_ms;
        uint64_t attempt;
        const char *text;
    } steps[] = {{1000, 0, "new"}, {2000, 3, "new"}, {2000, 4, "old"}};
    mkdir (path_in ("tasks/test-1.0"), 0700);
    for (size_t i = 0; i < 3; i++) {
        write_text ("tasks/test-1.0/train.py", "old");
        request.submitted_ms = steps[i].submitted_ms;
        request.attempt = steps[i].attempt;
        uint64_t id = harness_ask_without_deadline (harness, NULL, &bundle_unpack_record, &request);
        serve ();
        assert_non_null (harness_expect_reply (harness, id, bundle_unpacked));
        expect_text ("tasks/test-1.0/train.py", steps[i].text);
    }
}

/*  After a power failure, a directory that was filled lately may have incomplete files. */
static void test_power_failure (void **state)
{
    (void)state;
    record_key_t name;
    char marker[200];
    stored_count = 0;
    bundle_file_t file = file_of ("train.py", "import a", &name);
    record_key_t bundle = store_files (&file, 1);
    unpack (&bundle, 0);
    unpack (&bundle, 1);
    serve ();
    harness_stop (harness);
    restart ();
    expect_text ("tasks/test-1.0/train.py", "import a");

    snprintf (marker, sizeof (marker), "%s/unpack/another-boot@test-1.0", dir);
    harness_stop (harness);
    fclose (fopen (marker, "w"));
    restart ();
    assert_int_equal (access (path_in ("tasks/test-1.0"), F_OK), -1);
    assert_int_equal (access (path_in ("tasks/test-1.1"), F_OK), 0);
    assert_int_equal (access (marker, F_OK), -1);

    /* Later it is on disk. */
    unpack (&bundle, 0);
    serve ();
    assert_int_equal (rmdir (path_in ("unpack")), -1);
    harness_advance (harness, 62000);
    assert_int_equal (rmdir (path_in ("unpack")), 0);
}

/*  All masters fail while the files travel. The worker asks again when they are back. */
static void test_masters_restart (void **state)
{
    (void)state;
    record_key_t name;
    stored_count = 0;
    bundle_file_t file = file_of ("train.py", "import a", &name);
    record_key_t bundle = store_files (&file, 1);
    uint64_t id = unpack (&bundle, 0);
    for (unsigned i = 0; i < 2; i++) {
        assert_non_null (harness_expect (harness, file_chunk_get));
        peer_event_t event = {.node = masters[i], .role = ROLE_MASTER, .up = false};
        harness_deliver (harness, NULL, &peer_event_record, &event);
        harness_reply_failure (harness, harness_message (harness), NEXUS_UNAVAILABLE, "it is gone");
        harness_advance (harness, 1000);
    }
    harness_advance (harness, 20000);
    const char *text = "";
    while (harness_count (harness, &pack_progress_record))
        text = ((const pack_progress_t *)harness_expect (harness, pack_progress))->text;
    assert_string_equal (text, "waits for a master to send its files");
    assert_true (harness_quiet (harness));
    peer_event_t event = {.node = masters[1], .role = ROLE_MASTER, .up = true, .channels = true};
    harness_deliver (harness, NULL, &peer_event_record, &event);
    harness_advance (harness, 1000);
    assert_int_equal (serve (), 2);
    assert_non_null (harness_expect_reply (harness, id, bundle_unpacked));
}

static void expect_refused (const record_key_t *bundle, const char *text)
{
    uint64_t id = unpack (bundle, 0);
    serve ();
    const failure_t *failure = harness_expect_reply (harness, id, failure);
    assert_non_null (failure);
    if (!strstr (failure->text, text))
        fail_msg ("expected \"%s\", found \"%s\"", text, failure->text);
    assert_int_equal (access (path_in ("tasks/test-1.0"), F_OK), -1);
    assert_int_equal (rmdir (path_in ("unpack")), 0); /* it is empty */
    mkdir (path_in ("unpack"), 0700);
}

static void test_hostile (void **state)
{
    (void)state;
    static const char *const paths[] = {"../escaped", "/tmp/nexus-escaped", "a/../../escaped"};
    record_key_t name;
    stored_count = 0;
    for (size_t i = 0; i < 3; i++) {
        bundle_file_t file = file_of (paths[i], "x", &name);
        record_key_t bundle = store_files (&file, 1);
        expect_refused (&bundle, "relative path");
    }
    bundle_file_t file = file_of ("a", "x", &name);
    file.size = UINT64_MAX;
    record_key_t bundle = store_files (&file, 1);
    expect_refused (&bundle, "number of chunks");
    file.size = 2; /* but the chunk has one byte */
    bundle = store_files (&file, 1);
    expect_refused (&bundle, "wrong size");
    file = file_of ("a", "right", &name);
    bundle = store_files (&file, 1);
    for (size_t i = 0; i < stored_count; i++)
        if (record_key_equal (&stored[i].name, &name))
            stored[i].data[0] = 'w'; /* these bytes have another name */
    expect_refused (&bundle, "restored from a backup");
}

/*  ---- outputs ------------------------------------------------------------------------------- */

static uint64_t pack (const char **paths, size_t count)
{
    bundle_pack_t request = {.paths = {paths, count}, .job_id = "test-1", .rank = 0, .attempt = 2};
    return harness_ask (harness, NULL, &bundle_pack_record, &request);
}

/*  Both masters answer that they have room. */
static void give_room (void)
{
    for (int i = 0; i < 2; i++) {
        const file_chunks_find_t *find = harness_find (harness, file_chunks_find);
        assert_true (find && !find->names.size);
        harness_reply (harness, harness_message (harness), &file_chunks_record,
                       &(file_chunks_t){.room = 1 << 20});
    }
}

static void test_pack (void **state)
{
    (void)state;
    static const char *paths[] = {"*.pt", "results/", "nothing"};
    mkdir (path_in ("tasks/test-1.0"), 0700);
    mkdir (path_in ("tasks/test-1.0/results"), 0700);
    write_text ("secret", "key");
    write_text ("tasks/test-1.0/model.pt", "model");
    write_text ("tasks/test-1.0/train.py", "source");
    write_text ("tasks/test-1.0/results/loss.csv", "1,2");
    assert_int_equal (symlink ("../../secret", path_in ("tasks/test-1.0/link.pt")), 0);
    assert_int_equal (mkfifo (path_in ("tasks/test-1.0/pipe.pt"), 0600), 0);
    uint64_t id = pack (paths, 3);
    give_room ();
    const file_chunks_find_t *find = harness_expect (harness, file_chunks_find);
    assert_non_null (find);
    assert_int_equal (find->names.size, 3 * 32); /* two files and their list */

    /* The first master does not answer; the next one lacks the last chunk, which is the list. */
    harness_reply_failure (harness, harness_message (harness), NEXUS_UNAVAILABLE, "no leader");
    harness_advance (harness, 1000);
    give_room ();
    find = harness_expect (harness, file_chunks_find);
    assert_non_null (find);
    file_chunks_t missing = {.names = {find->names.data + 64, 32}};
    harness_reply (harness, harness_message (harness), &file_chunks_record, &missing);
    const file_chunk_put_t *put = harness_expect (harness, file_chunk_put);
    assert_non_null (put);
    arena_t arena;
    bundle_t bundle;
    arena_init (&arena, 0, NULL, 0);
    assert_int_equal (bundle_decode (put->data.data, put->data.size, false, &arena, &bundle, NULL),
                      0);
    assert_int_equal (bundle.files.count, 2);
    assert_string_equal (bundle.files.items[0].path, "model.pt");
    assert_string_equal (bundle.files.items[1].path, "results/loss.csv");
    record_key_t name = chunk_name (put->data.data, put->data.size);
    harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
    const run_files_t *run = harness_expect (harness, run_files);
    assert_true (run && run->attempt == 2 && record_key_equal (&run->bundle, &name));
    harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
    const bundle_packed_t *packed = harness_expect_reply (harness, id, bundle_packed);
    assert_non_null (packed);
    assert_int_equal (packed->bytes, 8);
    assert_int_equal (packed->unmatched.count, 1);
    assert_string_equal (packed->unmatched.items[0], "nothing");
    assert_string_equal (packed->left_out, "link.pt (a link that leads out of the working "
                                           "directory), pipe.pt (not a regular file)");
    arena_reset (&arena);
}

static void test_pack_nothing (void **state)
{
    (void)state;
    static const char *paths[] = {"*.pt"};
    for (int empty = 0; empty < 2; empty++) { /* at first there is not even a directory */
        const bundle_packed_t *packed =
            harness_expect_reply (harness, pack (paths, 1), bundle_packed);
        assert_true (packed && !packed->files && record_key_is_zero (&packed->bundle));
        assert_int_equal (packed->unmatched.count, 1);
        mkdir (path_in ("tasks/test-1.0"), 0700);
    }
}

/*  A file changes between the time at which its chunks get their names and that of sending them. */
static void test_pack_a_changing_file (void **state)
{
    (void)state;
    static const char *paths[] = {"*.pt"};
    mkdir (path_in ("tasks/test-1.0"), 0700);
    write_text ("tasks/test-1.0/a.pt", "model");
    write_text ("tasks/test-1.0/b.pt", "other");
    uint64_t id = pack (paths, 1);
    give_room ();
    const file_chunks_find_t *find = harness_expect (harness, file_chunks_find);
    assert_non_null (find);
    assert_int_equal (find->names.size, 3 * 32);
    write_text ("tasks/test-1.0/b.pt", "later");
    harness_reply (harness, harness_message (harness), &file_chunks_record,
                   &(file_chunks_t){.names = find->names});
    const file_chunk_put_t *put = harness_expect (harness, file_chunk_put);
    assert_true (put && put->data.size == 5 && !memcmp (put->data.data, "model", 5));
    const failure_t *failure = harness_expect_reply (harness, id, failure);
    assert_non_null (failure);
    assert_non_null (strstr (failure->text, "b.pt has changed"));
}

/*  ---- checkpoints --------------------------------------------------------------------------- */

/*  Writes a file that was changed at this time. */
static void write_old (const char *name, const char *text, time_t seconds)
{
    struct timespec times[2] = {{.tv_sec = seconds}, {.tv_sec = seconds}};
    write_text (name, text);
    assert_int_equal (utimensat (AT_FDCWD, path_in (name), times, 0), 0);
}

static uint64_t copy (const char *pattern)
{
    bundle_pack_t request = {.paths = {&pattern, 1}, .job_id = "test-1", .checkpoints = 2};
    return harness_ask_without_deadline (harness, NULL, &bundle_pack_record, &request);
}

/*  Answers as masters that lack all chunks, and keeps these. Returns the bundle that is recorded. */
static run_files_t take_copy (void)
{
    const file_chunks_find_t *find = harness_expect (harness, file_chunks_find);
    assert_non_null (find);
    assert_string_equal (harness_message (harness)->to.actor, "checkpoints");
    harness_reply (harness, harness_message (harness), &file_chunks_record,
                   &(file_chunks_t){.names = find->names});
    while (harness_count (harness, &file_chunk_put_record)) {
        const file_chunk_put_t *put = harness_find (harness, file_chunk_put);
        record_key_t name = chunk_name (put->data.data, put->data.size);
        keep (NULL, &name, put->data.data, put->data.size, NULL);
        harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
        harness_advance (harness, 1000);
    }
    const run_files_t *run = harness_expect (harness, run_files);
    assert_true (run && run->checkpoint);
    run_files_t recorded = *run;
    harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
    return recorded;
}

static void test_a_rank_that_waits_for_a_copy_is_heard_soon (void **state)
{
    (void)state;
    assert_int_equal (mkdir (path_in ("tasks/test-1.0"), 0700), 0);
    assert_int_equal (mkdir (path_in ("tasks/test-1.0/.nexus-group"), 0700), 0);
    copy ("checkpoints");
    harness_advance (harness, 500);
    assert_int_equal (harness_count (harness, &copy_awaited_record), 0);
    write_text ("tasks/test-1.0/.nexus-group/send", "");
    harness_advance (harness, 100);
    const copy_awaited_t *awaited = harness_find (harness, copy_awaited);
    assert_true (awaited && !strcmp (awaited->job_id, "test-1") && awaited->rank == 0);
    harness_advance (harness, 500);
    assert_int_equal (harness_count (harness, &copy_awaited_record), 0);
}

/*  Checkpoints are copied once. Another worker writes them into the directory of another rank, which
    has an older one. */
static void test_checkpoint (void **state)
{
    (void)state;
    stored_count = 0;
    mkdir (path_in ("tasks/test-1.0"), 0700);
    mkdir (path_in ("tasks/test-1.0/saved"), 0700);
    mkdir (path_in ("tasks/test-1.0/saved/step-3"), 0700);
    write_old ("tasks/test-1.0/saved/1.pt", "first", 1001);
    write_old ("tasks/test-1.0/saved/2.pt", "second", 1002);
    write_old ("tasks/test-1.0/saved/step-3/a", "a", 1000);
    write_old ("tasks/test-1.0/saved/step-3/b", "b", 1003);
    uint64_t id = copy ("saved");
    run_files_t run = take_copy ();
    assert_int_equal (run.bytes, 13);
    assert_int_equal (run.saved_ms, 1003000);
    const bundle_packed_t *packed = harness_expect_reply (harness, id, bundle_packed);
    assert_true (packed && packed->files == 4);
    packed = harness_expect_reply (harness, copy ("saved"), bundle_packed);
    assert_true (packed && !packed->files);

    assert_int_equal (tree_remove (path_in ("tasks/test-1.0"), NULL), 0);
    mkdir (path_in ("tasks/test-1.7"), 0700);
    mkdir (path_in ("tasks/test-1.7/saved"), 0700);
    write_text ("secret", "key");
    write_text ("tasks/test-1.7/saved/0.pt", "stale");
    assert_int_equal (symlink ("../../../secret", path_in ("tasks/test-1.7/saved/2.pt")), 0);
    const char *pattern = "saved";
    bundle_unpack_t unpack = {.job_id = "test-1",
                              .rank = 7,
                              .replaces = true,
                              .copies = {&(rank_copy_t){.bundle = run.bundle}, 1},
                              .paths = {&pattern, 1},
                              .attempt = 1};
    id = harness_ask_without_deadline (harness, NULL, &bundle_unpack_record, &unpack);
    assert_int_equal (serve (), 5); /* the list and 4 files */
    assert_non_null (harness_expect_reply (harness, id, bundle_unpacked));
    expect_text ("tasks/test-1.7/saved/2.pt", "second");
    expect_text ("tasks/test-1.7/saved/step-3/b", "b");
    expect_text ("secret", "key");
    assert_int_equal (access (path_in ("tasks/test-1.7/saved/0.pt"), F_OK), -1);
    expect_text ("tasks/test-1.7/.nexus-set-aside/saved/0.pt", "stale");

    /* What it has got from the other rank is not its own to copy. */
    bundle_pack_t request = {
        .paths = unpack.paths, .job_id = "test-1", .rank = 7, .checkpoints = 2};
    id = harness_ask_without_deadline (harness, NULL, &bundle_pack_record, &request);
    assert_non_null (harness_expect_reply (harness, id, bundle_packed));
}

static void begin_attempt (uint64_t attempt, const record_key_t *own_copy)
{
    const char *pattern = "saved";
    bundle_unpack_t request = {.job_id = "test-1",
                               .copies = {&(rank_copy_t){.bundle = *own_copy}, 1},
                               .paths = {&pattern, 1},
                               .attempt = attempt};
    uint64_t id = harness_ask_without_deadline (harness, NULL, &bundle_unpack_record, &request);
    serve ();
    assert_non_null (harness_expect_reply (harness, id, bundle_unpacked));
}

/*  The leader takes the directory for the current one, because the last attempt was placed on this
    worker. But that attempt has never begun. */
static void test_an_old_directory_does_not_replace_a_newer_checkpoint (void **state)
{
    (void)state;
    record_key_t chunk;
    stored_count = 0;
    begin_attempt (0, &(record_key_t){{0}});
    mkdir (path_in ("tasks/test-1.0"), 0700);
    mkdir (path_in ("tasks/test-1.0/saved"), 0700);
    write_old ("tasks/test-1.0/saved/last.pt", "copied", 2000);
    copy ("saved");
    record_key_t own = take_copy ().bundle;

    /* If the rank has recorded nothing elsewhere, the directory has its newest files. */
    write_old ("tasks/test-1.0/saved/last.pt", "not copied", 3000);
    begin_attempt (2, &own);
    expect_text ("tasks/test-1.0/saved/last.pt", "not copied");

    bundle_file_t file = file_of ("saved/last.pt", "elsewhere", &chunk);
    file.mtime_ms = 1000000; /* by the clock of that worker */
    record_key_t newer = store_files (&file, 1);
    begin_attempt (5, &newer);
    expect_text ("tasks/test-1.0/saved/last.pt", "elsewhere");
}

/*  A bundle as 7317fe0 has stored it: no kinds, and no other lists. */
static void test_checkpoint_of_an_older_release (void **state)
{
    (void)state;
    record_key_t chunk;
    uint8_t list[100] = "\x92\x91\x95\xaasaved/1.pt\xcd\x01\xa4\x05\xcd\x03\xe8\xc4\x20";
    const char *pattern = "saved";
    stored_count = 0;
    file_of ("saved/1.pt", "first", &chunk);
    memcpy (list + 23, chunk.bytes, 32);
    list[55] = 0xc4; /* no parts */
    rank_copy_t copy = {.bundle = chunk_name (list, 57)};
    bundle_unpack_t unpack = {.job_id = "test-1",
                              .copies = {&copy, 1},
                              .replaces = true,
                              .paths = {&pattern, 1}};
    keep (NULL, &copy.bundle, list, 57, NULL);
    uint64_t id = harness_ask_without_deadline (harness, NULL, &bundle_unpack_record, &unpack);
    serve ();
    assert_non_null (harness_expect_reply (harness, id, bundle_unpacked));
    expect_text ("tasks/test-1.0/saved/1.pt", "first");
}

/*  A task writes a checkpoint of very many files. Other tasks of the worker do not wait long. */
static void test_many_files (void **state)
{
    (void)state;
    enum { FILES = 30000 };
    char name[100];
    arena_t arena;
    bundle_entries_t files = {0}, busy = {0};
    nexus_error_t error;
    const char *pattern = "saved";
    mkdir (path_in ("saved"), 0700);
    mkdir (path_in ("saved/1"), 0700);
    int folder = open (path_in ("saved/1"), O_RDONLY | O_DIRECTORY);
    write_text ("saved/1/0", "");
    for (int i = 1; i < FILES; i++) {
        snprintf (name, sizeof (name), "%d", i);
        assert_int_equal (linkat (folder, "0", folder, name, 0), 0);
    }
    close (folder);
    arena_init (&arena, 0, NULL, 0);
    clock_t start = clock ();
    save_look_t look = {.dir = dir,
                        .patterns = &(record_strings_t){&pattern, 1},
                        .keep = 1,
                        .ended = true,
                        .memory = &(task_memory_t){0},
                        .arena = &arena};
    assert_int_equal (choose_saves (&look, &files, &busy, &error), 0);
    assert_true (clock () - start < 5 * CLOCKS_PER_SEC);
    assert_int_equal (files.count, FILES + 2);
    array_free (&files);
    arena_reset (&arena);
}

/*  A folder was replaced by a link that leads out of the directory. */
static void test_checkpoint_behind_a_link (void **state)
{
    (void)state;
    stored_count = 0;
    record_key_t name;
    bundle_file_t file = file_of ("saved/1.pt", "first", &name);
    record_key_t bundle = store_files (&file, 1);
    mkdir (path_in ("tasks/test-1.0"), 0700);
    mkdir (path_in ("outside"), 0700);
    assert_int_equal (symlink ("../../outside", path_in ("tasks/test-1.0/saved")), 0);
    bundle_unpack_t unpack = {.job_id = "test-1",
                              .copies = {&(rank_copy_t){.bundle = bundle}, 1},
                              .replaces = true,
                              .paths = {&(const char *){"saved"}, 1}};
    uint64_t id = harness_ask_without_deadline (harness, NULL, &bundle_unpack_record, &unpack);
    serve ();
    assert_non_null (harness_expect_reply (harness, id, failure));
    assert_int_equal (rmdir (path_in ("outside")), 0); /* it is empty */
}

/*  The outputs of a rank that has ended don't wait for a large checkpoint. */
static void test_outputs_go_first (void **state)
{
    (void)state;
    static const char *paths[] = {"*.txt"};
    mkdir (path_in ("tasks/test-1.0"), 0700);
    write_old ("tasks/test-1.0/1.pt", "first", 1001);
    write_old ("tasks/test-1.0/result.txt", "42", 1001);
    copy ("1.pt");
    assert_non_null (harness_expect (harness, file_chunks_find));
    pack (paths, 1);
    assert_int_equal (harness_count (harness, &failure_record), 0); /* the checkpoint only waits */
    assert_non_null (harness_expect (harness, file_chunks_find));
    assert_string_equal (harness_message (harness)->to.actor, "chunks");
}

/*  Lets a rank end with one file: as its outputs, or as its last checkpoint. */
static void end_rank (uint64_t rank, bool checkpoint)
{
    static const char *pattern = "*.pt";
    char name[64];
    snprintf (name, sizeof (name), "tasks/test-1.%u", (unsigned)rank);
    mkdir (path_in (name), 0700);
    snprintf (name, sizeof (name), "tasks/test-1.%u/1.pt", (unsigned)rank);
    write_old (name, "first", 1001);
    bundle_pack_t request = {.paths = {&pattern, 1},
                             .job_id = "test-1",
                             .rank = rank,
                             .checkpoints = checkpoint,
                             .ended = checkpoint};
    harness_ask_without_deadline (harness, NULL, &bundle_pack_record, &request);
}

/*  Answers as masters that have all chunks, until an upload ends. Returns its rank. */
static uint64_t finish_upload (void)
{
    while (harness_count (harness, &file_chunks_find_record)) {
        assert_non_null (harness_find (harness, file_chunks_find));
        harness_reply (harness, harness_message (harness), &file_chunks_record,
                       &(file_chunks_t){.room = 1 << 20});
    }
    const run_files_t *run = harness_find (harness, run_files);
    assert_non_null (run);
    uint64_t rank = run->rank;
    harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
    return rank;
}

static void test_uploads_keep_their_order (void **state)
{
    (void)state;
    static const uint64_t order[] = {0, 4, 5, 1, 2, 3};
    for (uint64_t rank = 0; rank < 6; rank++)
        end_rank (rank, rank >= 4);
    for (size_t i = 0; i < 6; i++)
        assert_int_equal (finish_upload (), order[i]);
}

/*  Outputs come without a pause. */
static void test_a_checkpoint_does_not_starve (void **state)
{
    (void)state;
    uint64_t rank = 1;
    mkdir (path_in ("tasks/test-1.0"), 0700);
    write_old ("tasks/test-1.0/1.pt", "first", 1001);
    copy ("1.pt");
    end_rank (rank, false);
    do {
        harness_advance (harness, 4000);
        end_rank (++rank, false);
    } while (finish_upload () != 0 && rank < 20);
    assert_in_range (rank, 9, 12);
}

/*  ---- old directories ----------------------------------------------------------------------- */

static void test_expire (void **state)
{
    (void)state;
    task_state_t used = {.job_id = "test-1", .rank = 0, .reason = ""};
    task_states_t states = {.tasks = {&used, 1}};
    mkdir (path_in ("tasks/test-1.0"), 0700);
    mkdir (path_in ("tasks/test-1.1"), 0700);
    mkdir (path_in ("tasks/test-1.1/locked"), 0700);
    write_text ("tasks/test-1.1/locked/file", "x");
    write_text ("tasks/test-1.0/file", "x");
    chmod (path_in ("tasks/test-1.1/locked"), 0500);
    config.keep_bytes = 1;
    for (int look = 0; look < 2; look++) { /* at the first one, rank 1 may be in its back-off */
        harness_advance (harness, 600000);
        assert_non_null (harness_find (harness, task_states_get));
        harness_reply (harness, harness_message (harness), &task_states_record, &states);
        assert_int_equal (access (path_in ("tasks/test-1.1"), F_OK), look ? -1 : 0);
    }
    assert_int_equal (access (path_in ("tasks/test-1.0/file"), F_OK), 0);
}

#define TEST(function) cmocka_unit_test_setup_teardown (function, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_masters_restart),
        TEST (test_unpack),
        TEST (test_directory_of_another_job),
        TEST (test_checkpoint_of_an_older_release),
        TEST (test_power_failure),
        TEST (test_hostile),
        TEST (test_pack),
        TEST (test_pack_nothing),
        TEST (test_pack_a_changing_file),
        TEST (test_checkpoint),
        TEST (test_an_old_directory_does_not_replace_a_newer_checkpoint),
        TEST (test_many_files),
        TEST (test_checkpoint_behind_a_link),
        TEST (test_a_rank_that_waits_for_a_copy_is_heard_soon),
        TEST (test_outputs_go_first),
        TEST (test_uploads_keep_their_order),
        TEST (test_a_checkpoint_does_not_starve),
        TEST (test_expire),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
