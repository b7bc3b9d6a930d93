/*  chunks_test - a master confirms, finds, repairs and deletes the files of jobs

    The master has a store on disk and a ledger in memory. The test plays the other two masters. */
#include "actors/chunks/chunks.h"
#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/tables/purge.h"
#include "ledger_fixture.h"
#include "temp_dir.h"

#include "runtime/simulator/harness.h"
#include "storage/chunk_store.h"
#include "storage/disk_room.h"
#include "transport/link.h"

#include <fcntl.h>
#include <sched.h>
#include <setjmp.h>
#include <sodium.h>
#include <stdarg.h>
#include <sys/mount.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

static ledger_fixture_t fixture;
static master_t masters[3];
static files_config_t config;
static chunks_args_t args;
static char dir[64], store[80];
static harness_t *harness;

static void connect_master (unsigned i, bool up)
{
    peer_event_t event = {.node = masters[i].key, .role = ROLE_MASTER, .up = up};
    harness_deliver (harness, NULL, &peer_event_record, &event);
}

static void begin (size_t master_count)
{
    args.master_count = master_count;
    harness = harness_new (&chunks_behaviour, &args, &masters[0].key, NULL);
    assert_non_null (harness);
    assert_non_null (harness_expect (harness, link_subscribe));
    for (unsigned i = 1; i < master_count; i++)
        connect_master (i, true);
}

static int setup (void **state)
{
    (void)state;
    ledger_fixture_init (&fixture);
    temp_dir_new (dir);
    snprintf (store, sizeof (store), "%s/chunks", dir);
    for (unsigned i = 0; i < 3; i++)
        masters[i] = (master_t){.key = key_of (201 + i), .name = "m", .role = MASTER_VOTER};
    record_init (&files_config_record, &config);
    config.job_bytes = 1 << 20;
    config.keep_ms = 1000000;
    args = (chunks_args_t){.name = "chunks",
                           .dir = store,
                           .tables = fixture.tables,
                           .config = &config,
                           .masters = masters};
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    ledger_fixture_clear (&fixture);
    temp_dir_remove (dir);
    return 0;
}

/*  ---- helpers --------------------------------------------------------------------------- */

static record_key_t name_of (const char *text)
{
    return chunk_name (text, strlen (text));
}

static uint64_t put (const char *text)
{
    file_chunk_put_t chunk = {.data = {(const uint8_t *)text, strlen (text)}};
    return harness_ask (harness, NULL, &file_chunk_put_record, &chunk);
}

/*  Another master stores a chunk here. */
static void put_copy (const char *text)
{
    address_t from = address_remote (&masters[1].key, "chunks", 0);
    file_chunk_put_t chunk = {.data = {(const uint8_t *)text, strlen (text)}, .local = true};
    uint64_t id = harness_ask (harness, &from, &file_chunk_put_record, &chunk);
    assert_non_null (harness_expect_reply (harness, id, done));
}

static void path_of (const char *text, char path[200])
{
    char hex[65];
    record_key_t name = name_of (text);
    snprintf (path, 200, "%s/%s", store, sodium_bin2hex (hex, sizeof (hex), name.bytes, 32));
}

static bool is_stored (const char *text)
{
    char path[200];
    path_of (text, path);
    return !access (path, F_OK);
}

/*  Stores a list of files as another master does. Returns its name. */
static int store_list (void *self, const record_key_t *name, const void *data, size_t size,
                       nexus_error_t *error)
{
    address_t from = address_remote (&masters[1].key, "chunks", 0);
    file_chunk_put_t chunk = {.data = {data, size}, .local = true};
    uint64_t id = harness_ask (harness, &from, &file_chunk_put_record, &chunk);
    (void)self, (void)name, (void)error;
    return harness_expect_reply (harness, id, done) ? 0 : -1;
}

static record_key_t store_bundle (const char *text, uint64_t size)
{
    uint8_t names[32 * 40];
    record_key_t chunk = name_of (text), name;
    size_t count = (size + CHUNK_BYTES_MAX - 1) / CHUNK_BYTES_MAX;
    for (size_t i = 0; i < count; i++)
        memcpy (names + 32 * i, chunk.bytes, 32);
    bundle_file_t file = {.path = "a", .size = size, .chunks = {names, 32 * count}};
    bundle_t bundle = {.files = {&file, 1}};
    assert_int_equal (bundle_encode (&bundle, store_list, NULL, &name, NULL), 0);
    return name;
}

static void expect_failure (uint64_t id, nexus_code_t code, const char *text)
{
    const failure_t *failure = harness_expect_reply (harness, id, failure);
    assert_non_null (failure);
    assert_int_equal (failure->code, code);
    if (!strstr (failure->text, text))
        fail_msg ("expected \"%s\", found \"%s\"", text, failure->text);
}

/*  ---- tests ----------------------------------------------------------------------------- */

static void test_a_padded_chunk_is_stored_and_copied_whole (void **state)
{
    (void)state;
    static const uint8_t whole[CHUNK_BYTES_MAX] = "start";
    const record_key_t name = chunk_name (whole, sizeof (whole));
    begin (3);
    harness_ask (harness, NULL, &file_chunk_put_record,
                 &(file_chunk_put_t){.data = {whole, 5}, .is_padded = true});
    const file_chunk_put_t *copy = harness_expect (harness, file_chunk_put);
    assert_true (copy && !copy->is_padded && copy->data.size == sizeof (whole));
    assert_memory_equal (copy->data.data, whole, sizeof (whole));
    const uint64_t id =
        harness_ask (harness, NULL, &file_chunk_get_record, &(file_chunk_get_t){.name = name});
    assert_non_null (harness_expect (harness, file_chunk_put));
    const file_chunk_t *chunk = harness_expect_reply (harness, id, file_chunk);
    assert_true (chunk && chunk_name_matches (&name, chunk->data.data, chunk->data.size));
}

/*  The sender waits until two of three masters have the chunk. */
static void test_majority (void **state)
{
    (void)state;
    begin (3);
    uint64_t id = put ("one");
    assert_true (is_stored ("one"));
    assert_int_equal (harness_count (harness, &file_chunk_put_record), 2);
    assert_int_equal (harness_count (harness, &done_record), 0);
    const file_chunk_put_t *copy = harness_expect (harness, file_chunk_put);
    assert_true (copy->local && copy->data.size == 3);
    harness_reply_failure (harness, harness_message (harness), NEXUS_EXHAUSTED, "m2 is full");
    assert_int_equal (harness_count (harness, &done_record), 0);
    assert_non_null (harness_expect (harness, file_chunk_put));
    harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
    assert_non_null (harness_expect_reply (harness, id, done));

    id = put ("two");
    for (int i = 0; i < 2; i++) {
        assert_non_null (harness_expect (harness, file_chunk_put));
        harness_reply_failure (harness, harness_message (harness), NEXUS_EXHAUSTED, "it is full");
    }
    expect_failure (id, NEXUS_EXHAUSTED, "it is full");
    for (int i = 0; i < 2; i++) {
        const file_chunks_find_t *notice = harness_expect (harness, file_chunks_find);
        assert_true (notice && notice->refused);
    }

    connect_master (1, false);
    connect_master (2, false);
    expect_failure (put ("three"), NEXUS_UNAVAILABLE, "not connected");
}

static void test_alone (void **state)
{
    (void)state;
    begin (1);
    assert_non_null (harness_expect_reply (harness, put ("one"), done));
    file_chunk_get_t get = {.name = name_of ("other")};
    expect_failure (harness_ask (harness, NULL, &file_chunk_get_record, &get), NEXUS_NOT_FOUND,
                    "no such chunk");
}

/*  A chunk that only this master has counts as missing: its upload was never confirmed. */
static void test_find (void **state)
{
    (void)state;
    begin (3);
    put_copy ("here");
    record_key_t names[] = {name_of ("here"), name_of ("nowhere")};
    file_chunks_find_t find = {.names = {names->bytes, sizeof (names)}};
    file_chunks_t all = {.names = find.names}, second = {.names = {names[1].bytes, 32}};
    for (int shared = 0; shared < 2; shared++) {
        uint64_t id = harness_ask (harness, NULL, &file_chunks_find_record, &find);
        for (int i = 0; i < 2; i++) {
            const file_chunks_find_t *question = harness_expect (harness, file_chunks_find);
            assert_true (question && question->local);
            harness_reply (harness, harness_message (harness), &file_chunks_record,
                           shared && i ? &second : &all);
        }
        const file_chunks_t *missing = harness_expect_reply (harness, id, file_chunks);
        assert_non_null (missing);
        assert_int_equal (missing->names.size, shared ? 32 : 64);
        assert_memory_equal (missing->names.data, shared ? names[1].bytes : names[0].bytes, 32);
    }
}

static uint64_t check (const record_key_t *bundle)
{
    return harness_ask (harness, NULL, &bundle_check_record, &(bundle_check_t){*bundle});
}

static void test_check (void **state)
{
    (void)state;
    begin (1);
    record_key_t unknown = name_of ("unknown"), text;
    record_key_t small = store_bundle ("hello", 5), large = store_bundle ("hello", (1 << 20) + 1);
    expect_failure (check (&unknown), NEXUS_CONFLICT, "do not have the list");
    expect_failure (check (&large), NEXUS_INVALID, "1 MiB are allowed");
    expect_failure (check (&small), NEXUS_CONFLICT,
                    "lack 1 of 2 chunks of the job's files: repeat the command");
    put_copy ("hello");
    assert_non_null (harness_expect_reply (harness, check (&small), done));
    text = name_of ("hello"); /* not a list of files */
    expect_failure (check (&text), NEXUS_INVALID, "no list of files");
}

/*  The masters have confirmed a chunk, and then one of them has failed. A job that needs the chunk
    waits until two masters have it again. */
static void test_check_spreads (void **state)
{
    (void)state;
    begin (3);
    record_key_t bundle = store_bundle ("hello", 5);
    put_copy ("hello");
    connect_master (2, false);
    uint64_t id = check (&bundle);
    const file_chunks_find_t *find = harness_expect (harness, file_chunks_find);
    assert_non_null (find);
    assert_int_equal (find->names.size, 64);
    harness_reply (harness, harness_message (harness), &file_chunks_record,
                   &(file_chunks_t){.names = find->names});
    for (int i = 0; i < 2; i++) {
        assert_non_null (harness_expect (harness, file_chunk_put));
        harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
    }
    harness_advance (harness, 200);
    assert_non_null (harness_expect (harness, file_chunks_find));
    harness_reply (harness, harness_message (harness), &file_chunks_record, &(file_chunks_t){0});
    assert_non_null (harness_expect_reply (harness, id, done));
}

/*  A damaged chunk comes from another master before a worker gets it. */
static void test_damage (void **state)
{
    (void)state;
    char path[200];
    record_key_t worker = key_of (7);
    address_t from = address_remote (&worker, "chunks", 0);
    begin (3);
    put_copy ("hello");
    path_of ("hello", path);
    assert_int_equal (truncate (path, 3), 0);
    harness_set_role (harness, ROLE_WORKER);
    file_chunk_get_t get = {.name = name_of ("hello")};
    uint64_t id = harness_ask (harness, &from, &file_chunk_get_record, &get);
    harness_set_role (harness, ROLE_MASTER);
    const char *const answers[] = {"jello", "hello"}; /* the first master lies */
    for (int i = 0; i < 2; i++) {
        const file_chunk_get_t *question = harness_expect (harness, file_chunk_get);
        assert_true (question && question->local && question->unchecked == !i);
        harness_reply (harness, harness_message (harness), &file_chunk_record,
                       &(file_chunk_t){.data = {(const uint8_t *)answers[i], 5}});
    }
    const file_chunk_t *chunk = harness_expect_reply (harness, id, file_chunk);
    assert_non_null (chunk);
    assert_memory_equal (chunk->data.data, "hello", 5);
    assert_true (is_stored ("hello"));
}

/*  A worker can't make masters believe that it is one, nor take the last room from new jobs. */
static void test_worker (void **state)
{
    (void)state;
    record_key_t worker = key_of (7);
    address_t from = address_remote (&worker, "chunks", 0);
    config.bytes_max = 32;
    begin (1);
    harness_set_role (harness, ROLE_WORKER);
    file_chunk_put_t chunk = {.data = {(const uint8_t *)"a chunk that has thirty bytes.", 30},
                              .local = true,
                              .name = name_of ("x")};
    harness_ask (harness, &from, &file_chunk_put_record, &chunk);
    assert_true (harness_quiet (harness));
    chunk.local = false;
    uint64_t id = harness_ask (harness, &from, &file_chunk_put_record, &chunk);
    assert_non_null (harness_expect_reply (harness, id, done));
    assert_false (is_stored ("x")); /* the name that it claims */
    chunk.data.size = 1;
    id = harness_ask (harness, &from, &file_chunk_put_record, &chunk);
    harness_advance (harness, 10);
    expect_failure (id, NEXUS_EXHAUSTED, "raise files.size");
    harness_set_role (harness, ROLE_TASK);
    harness_ask (harness, &from, &file_chunk_put_record, &chunk);
    assert_true (harness_quiet (harness));
    assert_non_null (harness_expect_reply (harness, put ("a"), done));
}

static void add_worker (unsigned n)
{
    buffer_t bytes = {0};
    worker_t worker = {.key = key_of (n), .name = "w"};
    ledger_key_t key = ledger_key_node (&worker.key);
    record_encode (&worker_record, &worker, &bytes);
    tables_txn_t *txn = tables_begin (fixture.tables, true, NULL);
    assert_int_equal (tables_put (txn, LEDGER_WORKERS, ledger_slice (&key),
                                  (slice_t){bytes.data, bytes.size}, NULL),
                      0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
    buffer_free (&bytes);
    harness_advance (harness, 1000);
}

/*  Worker n sends 10,000 times a letter: itself, or through another master. */
static uint64_t put_output (unsigned n, char letter, bool copied)
{
    static uint8_t data[10000];
    record_key_t worker = key_of (n);
    address_t from = address_remote (copied ? &masters[1].key : &worker, "chunks", 0);
    file_chunk_put_t chunk = {.data = {memset (data, letter, sizeof (data)), sizeof (data)},
                              .local = copied};
    if (copied)
        chunk.worker = worker;
    harness_set_role (harness, copied ? ROLE_MASTER : ROLE_WORKER);
    return harness_ask (harness, &from, &file_chunk_put_record, &chunk);
}

static int64_t ask_for_room (unsigned n)
{
    record_key_t worker = key_of (n);
    address_t from = address_remote (&worker, "chunks", 0);
    harness_set_role (harness, ROLE_WORKER);
    uint64_t id = harness_ask (harness, &from, &file_chunks_find_record, &(file_chunks_find_t){0});
    const file_chunks_t *chunks = harness_expect_reply (harness, id, file_chunks);
    assert_non_null (chunks);
    return chunks->room;
}

/*  One of several workers may take half of the store in a day. */
static void test_budget (void **state)
{
    (void)state;
    config.bytes_max = 64000;
    begin (1);
    add_worker (7);
    assert_int_equal (ask_for_room (7), 60000);
    add_worker (8);
    assert_int_equal (ask_for_room (7), 32000);
    for (const char *letter = "abaca"; *letter; letter++) /* a repeated chunk is free */
        assert_non_null (
            harness_expect_reply (harness, put_output (7, *letter, *letter == 'b'), done));
    assert_int_equal (ask_for_room (7), 2000);
    expect_failure (put_output (7, 'd', false), NEXUS_EXHAUSTED, "of outputs a day");
    expect_failure (put_output (7, 'd', true), NEXUS_EXHAUSTED, "of outputs a day");
    assert_int_equal (ask_for_room (8), 32000);
    assert_non_null (harness_expect_reply (harness, put_output (8, 'e', false), done));
    harness_advance (harness, 86401000);
    assert_non_null (harness_expect_reply (harness, put_output (7, 'd', false), done));
}

static void test_checkpoints_have_no_budget (void **state)
{
    (void)state;
    args.checkpoints = true;
    config.checkpoint_bytes = 64000;
    begin (1);
    add_worker (7);
    add_worker (8);
    for (const char *letter = "abcdef"; *letter; letter++)
        assert_non_null (harness_expect_reply (harness, put_output (7, *letter, false), done));
}

/*  A worker can record only outputs that the masters have. A wrong list would stop the deletion of
    old files, and one that names a chunk very often would fill the disk of who fetches it. */
static void test_outputs (void **state)
{
    (void)state;
    record_key_t worker = key_of (7);
    address_t from = address_remote (&worker, "chunks", 0);
    config.bytes_max = 2 << 20;
    begin (1);
    put_copy ("hello");
    record_key_t good = store_bundle ("hello", 5), huge = store_bundle ("hello", 2 << 20);
    record_key_t incomplete = store_bundle ("lost", 4);
    const struct {
        record_key_t bundle;
        nexus_code_t code;
        const char *text;
    } wrong[] = {{name_of ("hello"), NEXUS_INVALID, "no list of files"},
                 {huge, NEXUS_INVALID, "1 MiB are allowed"},
                 {incomplete, NEXUS_UNAVAILABLE, "lack 1 of 2 chunks"},
                 {name_of ("unknown"), NEXUS_UNAVAILABLE, "do not have the list"}};
    harness_set_role (harness, ROLE_WORKER);
    run_files_t run = {.job_id = "test-1"};
    for (size_t i = 0; i < sizeof (wrong) / sizeof (wrong[0]); i++) {
        run.bundle = wrong[i].bundle;
        expect_failure (harness_ask (harness, &from, &run_files_record, &run), wrong[i].code,
                        wrong[i].text);
        assert_true (harness_quiet (harness));
    }
    run.bundle = good;
    harness_ask (harness, &from, &run_files_record, &run);
    assert_int_equal (harness_count (harness, &propose_record), 1);
}

static void make_old (const char *text)
{
    char path[200];
    struct timespec times[2] = {{.tv_sec = time (NULL) - 100000}, {.tv_sec = time (NULL) - 100000}};
    path_of (text, path);
    assert_int_equal (utimensat (AT_FDCWD, path, times, 0), 0);
}

/*  What a job uses is fetched and stays; the rest is deleted when it is old. */
static void test_collect (void **state)
{
    (void)state;
    const char *command = "true";
    begin (2);
    record_key_t bundle = store_bundle ("used", 4);
    put_copy ("old");
    put_copy ("new");
    make_old ("old");
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "test";
    spec.command = (record_strings_t){&command, 1};
    spec.bundle = bundle;
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = spec), NEXUS_OK);
    harness_advance (harness, 6000);
    const file_chunk_get_t *question = harness_expect (harness, file_chunk_get);
    record_key_t used = name_of ("used");
    assert_true (question && record_key_equal (&question->name, &used));
    harness_reply (harness, harness_message (harness), &file_chunk_record,
                   &(file_chunk_t){.data = {(const uint8_t *)"used", 4}});
    harness_advance (harness, 10);
    assert_true (is_stored ("used") && is_stored ("new"));
    assert_false (is_stored ("old"));

    make_old ("used");
    harness_advance (harness, 600000);
    assert_true (is_stored ("used"));
    assert_int_equal (
        COMMAND (&fixture, end_job, .job_id = "test-1", .ending = JOB_CANCELLED, .time_ms = 1, ),
        NEXUS_OK);
    /*  The time of day at which the job ended was wrong. Only the cluster clock counts. */
    make_old ("used");
    harness_advance (harness, 2000000);
    assert_true (is_stored ("used"));
    assert_int_equal (COMMAND (&fixture, advance_clock, .clock_ms = 1000001), NEXUS_OK);
    make_old ("used");
    harness_advance (harness, 2000000);
    assert_false (is_stored ("used"));
}

/*  Replaces rank 0 of the first job. */
static void store_task (const task_t *task)
{
    buffer_t bytes = {0};
    ledger_key_t key = ledger_key_number ("test-1", 0);
    record_encode (&task_record, task, &bytes);
    tables_txn_t *txn = tables_begin (fixture.tables, true, NULL);
    assert_int_equal (tables_put (txn, LEDGER_TASKS, (slice_t){key.bytes, key.size},
                                  (slice_t){bytes.data, bytes.size}, NULL),
                      0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
    buffer_free (&bytes);
}

/*  Stores a checkpoint with this content, and lists it as the newest one of rank 0. */
static void set_checkpoint (const char *text)
{
    task_t task = ledger_fixture_task (&fixture, "test-1", 0);
    put_copy (text);
    task.checkpoint.bundle = store_bundle (text, strlen (text));
    store_task (&task);
}

/*  Only the newest checkpoint of a rank stays, until its job ends. */
static void test_collect_checkpoints (void **state)
{
    (void)state;
    const char *command = "true";
    args.checkpoints = true;
    begin (1);
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "test";
    spec.command = (record_strings_t){&command, 1};
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = spec), NEXUS_OK);
    set_checkpoint ("first");
    make_old ("first");
    harness_advance (harness, 61000);
    assert_true (is_stored ("first"));
    set_checkpoint ("second");
    make_old ("first");
    make_old ("second");
    harness_advance (harness, 61000);
    assert_false (is_stored ("first"));
    assert_true (is_stored ("second"));
    assert_int_equal (
        COMMAND (&fixture, end_job, .job_id = "test-1", .ending = JOB_CANCELLED, .time_ms = 1, ),
        NEXUS_OK);
    make_old ("second");
    harness_advance (harness, 61000);
    assert_false (is_stored ("second"));
}

/*  ---- a full store ---------------------------------------------------------------------- */

/*  Makes the millisecond pass in which chunks were used. */
static void tick (void)
{
    for (int64_t start_ms = chunk_store_now_ms (); chunk_store_now_ms () < start_ms + 2;)
        usleep (500);
}

/*  Returns a text of 1,000 times this letter. It is valid until the next call. */
static const char *kilo (char letter)
{
    static char text[1001];
    return memset (text, letter, 1000);
}

static uint64_t put_when_full (char letter)
{
    tick ();
    uint64_t id = put (kilo (letter));
    harness_advance (harness, 10);
    return id;
}

static void submit_files (char letter)
{
    const char *command = "true";
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "test";
    spec.command = (record_strings_t){&command, 1};
    put_copy (kilo (letter));
    spec.bundle = store_bundle (kilo (letter), 1000);
    assert_non_null (harness_expect_reply (harness, check (&spec.bundle), done));
    assert_int_equal (
        COMMAND (&fixture, submit_job, .spec = spec, .time_ms = chunk_store_now_ms ()), NEXUS_OK);
}

static void end_job (const char *id)
{
    assert_int_equal (COMMAND (&fixture, end_job, .job_id = id, .ending = JOB_CANCELLED,
                               .time_ms = chunk_store_now_ms ()),
                      NEXUS_OK);
}

static void set_outputs (char letter)
{
    task_t task = ledger_fixture_task (&fixture, "test-1", 0);
    put_copy (kilo (letter));
    task_run_t run = {.outputs = store_bundle (kilo (letter), 1000)};
    task.runs.items = &run;
    task.runs.count = 1;
    store_task (&task);
}

/*  Files of ended jobs and refused uploads give way. Outputs, the files of other jobs, and what a
    sender has asked for, do not. */
static void test_full (void **state)
{
    (void)state;
    config.bytes_max = 5500;
    begin (1);
    submit_files ('a');
    submit_files ('b');
    submit_files ('c');
    end_job ("test-1");
    end_job ("test-2");
    set_outputs ('o');
    tick ();
    record_key_t name = name_of (kilo ('b'));
    uint64_t id = harness_ask (harness, NULL, &file_chunks_find_record,
                               &(file_chunks_find_t){.names = {name.bytes, 32}});
    const file_chunks_t *answer = harness_expect_reply (harness, id, file_chunks);
    assert_true (answer && !answer->names.size && answer->job_bytes == 5500);
    assert_non_null (harness_expect_reply (harness, put_when_full ('x'), done));
    assert_non_null (harness_expect_reply (harness, put_when_full ('y'), done));
    assert_false (is_stored (kilo ('a')));
    for (const char *letter = "bcoxy"; *letter; letter++)
        assert_true (is_stored (kilo (*letter)));

    expect_failure (put_when_full ('z'), NEXUS_EXHAUSTED, "KiB of outputs, 1.0");
    assert_non_null (harness_expect_reply (harness, put_when_full ('z'), done));
    assert_false (is_stored (kilo ('x')));
    assert_true (is_stored (kilo ('o')) && is_stored (kilo ('c')));
}

static void test_outputs_outlast_the_files_of_their_job (void **state)
{
    (void)state;
    const char *command = "true";
    const char *output = "model.pt";
    begin (1);
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "test";
    spec.command = (record_strings_t){&command, 1};
    spec.outputs = (record_strings_t){&output, 1};
    put_copy (kilo ('a'));
    spec.bundle = store_bundle (kilo ('a'), 1000);
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = spec), NEXUS_OK);
    end_job ("test-1");
    set_outputs ('o');
    assert_int_equal (COMMAND (&fixture, advance_clock, .clock_ms = 1000001), NEXUS_OK);
    make_old (kilo ('a'));
    make_old (kilo ('o'));
    harness_advance (harness, 2000000);
    assert_false (is_stored (kilo ('a')));
    assert_true (is_stored (kilo ('o')));
}

/*  A bundle was checked, so its job may be in the ledger any moment. */
static void test_pin (void **state)
{
    (void)state;
    config.bytes_max = 1500;
    begin (1);
    put_copy (kilo ('a'));
    record_key_t bundle = store_bundle (kilo ('a'), 1000);
    assert_non_null (harness_expect_reply (harness, check (&bundle), done));
    for (int i = 0; i < 2; i++)
        expect_failure (put_when_full ('x'), NEXUS_EXHAUSTED, "is full");
    harness_advance (harness, 121000);
    assert_non_null (harness_expect_reply (harness, put_when_full ('x'), done));
}

/*  Records a checkpoint as another master does. */
static void record_checkpoint (const char *text)
{
    set_checkpoint (text);
    record_key_t name = name_of (text);
    file_chunks_find_t find = {
        .names = {name.bytes, 32}, .local = true, .bundle = store_bundle (text, strlen (text))};
    assert_non_null (harness_expect_reply (
        harness, harness_ask (harness, NULL, &file_chunks_find_record, &find), file_chunks));
    tick ();
}

/*  A replaced checkpoint does not stay for minutes, but while a worker may be reading it. */
static void test_replaced_checkpoint (void **state)
{
    (void)state;
    record_key_t worker = key_of (7);
    address_t from = address_remote (&worker, "chunks", 0);
    args.checkpoints = true;
    begin (1);
    submit_files ('a');
    record_checkpoint ("first");
    harness_advance (harness, 50000);
    record_checkpoint ("second");
    harness_set_role (harness, ROLE_WORKER);
    uint64_t id = harness_ask (harness, &from, &file_chunk_get_record,
                               &(file_chunk_get_t){.name = name_of ("first")});
    assert_non_null (harness_expect_reply (harness, id, file_chunk));
    harness_advance (harness, 20000);
    assert_true (is_stored ("first"));
    harness_advance (harness, 30000);
    assert_true (!is_stored ("first") && is_stored ("second"));
}

/*  The other two masters are a majority. */
static void test_full_master_forwards (void **state)
{
    (void)state;
    config.bytes_max = 500;
    begin (3);
    uint64_t id = put_when_full ('a');
    for (int i = 0; i < 2; i++) {
        assert_int_equal (harness_count (harness, &done_record), 0);
        assert_non_null (harness_expect (harness, file_chunk_put));
        harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
    }
    assert_non_null (harness_expect_reply (harness, id, done));
    assert_false (is_stored (kilo ('a')));
}

/*  A master deletes nothing while it lacks a list of files, so a full one must be able to fetch it. */
static void test_full_disk_has_room_for_lists (void **state)
{
    (void)state;
    static uint8_t data[CHUNK_BYTES_MAX];
    if (unshare (CLONE_NEWNS) || mount ("none", "/", NULL, MS_REC | MS_PRIVATE, NULL) ||
        mount ("none", dir, "tmpfs", 0, "size=8m"))
        skip ();
    begin (3);
    address_t from = address_remote (&masters[1].key, "chunks", 0);
    for (data[0] = 0; data[0] < 32; data[0]++) {
        harness_ask (harness, &from, &file_chunk_put_record,
                     &(file_chunk_put_t){.data = {data, sizeof (data)}, .local = true});
        harness_advance (harness, 10);
    }
    uint64_t room = disk_room (store, DISK_ROOM_MASTER);
    assert_int_equal (umount2 (dir, MNT_DETACH), 0);
    assert_true (harness_count (harness, &failure_record) > 0);
    assert_true (room >= CHUNK_BYTES_MAX);
}

/*  The chunks are asked for in batches. */
static void test_large_bundle (void **state)
{
    (void)state;
    enum { CHUNKS = 40000, DIFFERENT = FIND_NAMES_MAX + 1 };
    record_key_t *names = memory_new (CHUNKS * sizeof (*names)), name;
    for (unsigned i = 0; i < CHUNKS; i++)
        names[i] = chunk_name (&(unsigned){i % DIFFERENT}, sizeof (i));
    bundle_file_t file = {.path = "model",
                          .size = (uint64_t)CHUNKS * CHUNK_BYTES_MAX,
                          .chunks = {names->bytes, CHUNKS * sizeof (*names)}};
    config.job_bytes = UINT64_MAX;
    begin (3);
    assert_int_equal (
        bundle_encode (&(bundle_t){.files = {&file, 1}}, store_list, NULL, &name, NULL), 0);
    uint64_t id = check (&name);
    for (int i = 0; i < 4; i++) {
        const file_chunks_find_t *find = harness_expect (harness, file_chunks_find);
        assert_true (find && (find->names.size == FIND_NAMES_MAX * sizeof (name)) == (i < 2));
        harness_reply (harness, harness_message (harness), &file_chunks_record,
                       &(file_chunks_t){.room = 0});
        harness_advance (harness, 1);
    }
    assert_non_null (harness_expect_reply (harness, id, done));
    free (names);
}

/*  Long lists that wait for the other masters share a budget of memory. Short ones always pass. */
static void test_long_lists_share_a_budget (void **state)
{
    (void)state;
    enum { CHUNKS = 180000 };
    record_key_t *names = memory_new (CHUNKS * sizeof (*names)), name;
    for (unsigned i = 0; i < CHUNKS; i++)
        memcpy (names[i].bytes, &i, sizeof (i));
    bundle_file_t file = {.path = "model",
                          .size = (uint64_t)CHUNKS * CHUNK_BYTES_MAX,
                          .chunks = {names->bytes, CHUNKS * sizeof (*names)}};
    config.job_bytes = UINT64_MAX;
    begin (3);
    assert_int_equal (
        bundle_encode (&(bundle_t){.files = {&file, 1}}, store_list, NULL, &name, NULL), 0);
    record_key_t small = store_bundle ("hello", 5);
    check (&name);
    check (&name);
    expect_failure (check (&name), NEXUS_UNAVAILABLE, "other long lists");
    check (&small);
    assert_int_equal (harness_count (harness, &file_chunks_find_record), 3 * 2);
    free (names);
}

#define TEST(function) cmocka_unit_test_setup_teardown (function, setup, teardown)

/*  ---- purges ---------------------------------------------------------------------------- */

static void purge (const char *id)
{
    assert_int_equal (COMMAND (&fixture, purge_jobs, {&id, 1}, chunk_store_now_ms (), "alice"),
                      NEXUS_OK);
    tick ();
}

static const store_usage_t *ask_usage (void)
{
    uint64_t id = harness_ask (harness, NULL, &store_usage_get_record, &(store_usage_get_t){0});
    harness_advance (harness, 15000);
    const store_usage_t *usage = harness_expect_reply (harness, id, store_usage);
    assert_non_null (usage);
    return usage;
}

/*  What another job has, and an upload, stay. */
static void test_purge (void **state)
{
    (void)state;
    begin (1);
    submit_files ('a');
    submit_files ('a');
    end_job ("test-1");
    end_job ("test-2");
    set_outputs ('o');
    put_copy (kilo ('u'));
    const store_usage_t *usage = ask_usage ();
    assert_int_equal (usage->stored.items[0], 1000);
    assert_in_range (usage->stored.items[1], 1000, 2200);
    purge ("test-1");
    usage = ask_usage ();
    assert_in_range (usage->freed.items[1], 1000, 1100);
    assert_true (!usage->stored.items[1] && usage->stored.items[2] > 1000 && !usage->purging);
    assert_true (!is_stored (kilo ('o')) && is_stored (kilo ('a')));

    harness_destroy (&harness); /* this master is down during the purge */
    purge ("test-2");
    begin (1);
    harness_advance (harness, 2000);
    assert_true (!is_stored (kilo ('a')) && is_stored (kilo ('u')));
    put_copy (kilo ('a')); /* a new upload */
    store_bundle (kilo ('a'), 1000);
    tick ();
    harness_advance (harness, 700000);
    assert_true (is_stored (kilo ('a')));
}

/*  A new job with the same files has been checked, and is about to enter the ledger. */
static void test_purge_waits_for_a_check (void **state)
{
    (void)state;
    begin (1);
    submit_files ('a');
    end_job ("test-1");
    tick ();
    const record_key_t bundle = store_bundle (kilo ('a'), 1000);
    assert_non_null (harness_expect_reply (harness, check (&bundle), done));
    purge ("test-1");
    harness_advance (harness, 9000);
    assert_true (is_stored (kilo ('a')));
    harness_advance (harness, 4000); /* it was not submitted after all */
    assert_false (is_stored (kilo ('a')));
}

static void test_purge_checkpoints (void **state)
{
    (void)state;
    args.checkpoints = true;
    begin (1);
    submit_files ('a');
    record_checkpoint ("last");
    end_job ("test-1");
    purge ("test-1");
    assert_true (ask_usage ()->freed.items[1] > 0);
    assert_false (is_stored ("last"));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_full),
        TEST (test_outputs_outlast_the_files_of_their_job),
        TEST (test_pin),
        TEST (test_replaced_checkpoint),
        TEST (test_full_master_forwards),
        TEST (test_full_disk_has_room_for_lists),
        TEST (test_large_bundle),
        TEST (test_long_lists_share_a_budget),
        TEST (test_majority),
        TEST (test_a_padded_chunk_is_stored_and_copied_whole),
        TEST (test_alone),
        TEST (test_find),
        TEST (test_check),
        TEST (test_check_spreads),
        TEST (test_damage),
        TEST (test_worker),
        TEST (test_budget),
        TEST (test_checkpoints_have_no_budget),
        TEST (test_collect),
        TEST (test_outputs),
        TEST (test_collect_checkpoints),
        TEST (test_purge),
        TEST (test_purge_waits_for_a_check),
        TEST (test_purge_checkpoints),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
