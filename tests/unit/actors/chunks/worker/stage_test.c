/*  stage_test - a worker fetches large files once: also after a restart, and for several ranks and jobs

    The test plays a master and the executor. */
#include "actors/chunks/task_files.h"
#include "actors/chunks/worker/stage.h"
#include "actors/protocol/messages/kept.h"
#include "runtime/simulator/harness.h"
#include "storage/disk_room.h"
#include "temp_dir.h"
#include "transport/link.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

enum { CHUNKS = 12, SIZE = CHUNKS * CHUNK_BYTES_MAX, ALL = 1000 };

static task_files_config_t config;
static task_files_args_t args;
static char dir[64];
static harness_t *harness;
static uint8_t content[SIZE], found[SIZE + 1];
static record_key_t names[CHUNKS], bundle;
static buffer_t list;

static int give (const void *owner, int fd)
{
    (void)owner, (void)fd;
    return 0;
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
    for (unsigned i = 0; i < 2; i++) /* "link" and "lane" */
        assert_non_null (harness_expect (harness, link_subscribe));
    peer_event_t event = {.node = {{1}}, .role = ROLE_MASTER, .up = true, .channels = true};
    harness_deliver (harness, NULL, &peer_event_record, &event);
}

static int setup (void **state)
{
    (void)state;
    temp_dir_new (dir);
    mkdir (path_in ("tasks"), 0700);
    record_init (&task_files_config_record, &config);
    config.cache_bytes = SIZE; /* so the file is too large for the cache */
    args = (task_files_args_t){.dir = dir, .config = &config, .give = give};
    for (size_t i = 0; i < CHUNKS; i++)
        names[i] = chunk_name (memset (content + i * CHUNK_BYTES_MAX, (int)i + 1, CHUNK_BYTES_MAX),
                               CHUNK_BYTES_MAX);
    bundle_file_t file = {
        .path = "data/a", .mode = 0644, .size = SIZE, .chunks = {names->bytes, sizeof (names)}};
    record_encode (&bundle_record, &(bundle_t){.files = {&file, 1}}, &list);
    bundle = chunk_name (list.data, list.size);
    restart ();
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    buffer_free (&list);
    temp_dir_remove (dir);
    return 0;
}

/*  Sends chunks of the file, at most so many, and the list. Returns the number of the former. */
static unsigned serve (unsigned max)
{
    unsigned count = 0;
    while (count < max && harness_count (harness, &file_chunk_get_record)) {
        const file_chunk_get_t *get = harness_find (harness, file_chunk_get);
        file_chunk_t chunk = {{list.data, list.size}};
        for (size_t i = 0; i < CHUNKS; i++)
            if (record_key_equal (&names[i], &get->name))
                chunk.data = (record_bytes_t){content + i * CHUNK_BYTES_MAX, CHUNK_BYTES_MAX};
        count += chunk.data.size == CHUNK_BYTES_MAX;
        harness_reply (harness, harness_message (harness), &file_chunk_record, &chunk);
    }
    return count;
}

static uint64_t unpack (const char *job_id, uint64_t rank)
{
    bundle_unpack_t request = {.bundle = bundle, .job_id = job_id, .rank = rank};
    return harness_ask_without_deadline (harness, NULL, &bundle_unpack_record, &request);
}

static void expect_file (uint64_t request, const char *name)
{
    assert_non_null (harness_expect_reply (harness, request, bundle_unpacked));
    int fd = open (path_in (name), O_RDONLY);
    assert_int_equal (read (fd, found, sizeof (found)), SIZE);
    assert_memory_equal (found, content, SIZE);
    close (fd);
}

static void change (const char *name, off_t offset)
{
    int fd = open (path_in (name), O_WRONLY);
    assert_int_equal (pwrite (fd, "changed", 7, offset), 7);
    close (fd);
}

/*  What was damaged or added meanwhile does not get into the result. */
static void test_restart (void **state)
{
    (void)state;
    unpack ("a-1", 0);
    assert_int_equal (serve (7), 7);
    harness_stop (harness);
    change ("partial/a-1.0/0", 5);
    change ("partial/a-1.0/0", SIZE);
    restart ();
    uint64_t id = unpack ("a-1", 0);
    assert_int_equal (serve (ALL), CHUNKS - 7 + 1);
    expect_file (id, "tasks/a-1.0/data/a");
    assert_int_equal (rmdir (path_in ("partial")), 0); /* it is empty */
}

static void test_ranks_and_jobs (void **state)
{
    (void)state;
    uint64_t first = unpack ("a-1", 0);
    assert_int_equal (serve (5), 5);
    uint64_t second = unpack ("a-1", 1);
    assert_int_equal (serve (ALL), CHUNKS - 5);
    expect_file (first, "tasks/a-1.0/data/a");
    expect_file (second, "tasks/a-1.1/data/a");

    change ("tasks/a-1.0/data/a", CHUNK_BYTES_MAX);
    change ("tasks/a-1.1/data/a", CHUNK_BYTES_MAX);
    uint64_t later = unpack ("b-2", 0);
    assert_int_equal (serve (ALL), 1);
    expect_file (later, "tasks/b-2.0/data/a");
}

/*  The rank is stopped, so the fetch ends. What has come is deleted when no attempt has used it. */
static void test_progress (void **state)
{
    (void)state;
    uint64_t id = unpack ("a-1", 0);
    serve (4);
    harness_advance (harness, 3000);
    const pack_progress_t *progress = harness_find (harness, pack_progress);
    assert_true (progress && progress->request == id);
    assert_string_equal (progress->text, "gets its files: 1.0 of 3.0 MiB");
    harness_reply_failure (harness, harness_message (harness), NEXUS_NOT_FOUND, "nobody waits");
    assert_true (serve (ALL) > 0);
    assert_non_null (harness_expect_reply (harness, id, failure));
    assert_int_equal (access (path_in ("partial/a-1.0"), F_OK), 0);
    assert_int_equal (access (path_in ("tasks/a-1.0"), F_OK), -1);

    harness_advance (harness, 600000);
    assert_int_equal (access (path_in ("partial/a-1.0"), F_OK), 0);
    config.keep_ms = 0;
    harness_advance (harness, 600000);
    assert_int_equal (access (path_in ("partial/a-1.0"), F_OK), -1);
}

/*  Old directories give way first. If that is not enough, the rank fails long before the disk is full. */
static void test_no_room (void **state)
{
    (void)state;
    if (disk_room (dir, 0) >= BUNDLE_BYTES_MAX)
        skip ();
    size_t size = BUNDLE_CHUNKS_MAX * sizeof (record_key_t);
    bundle_file_t file = {
        .path = "a", .size = BUNDLE_BYTES_MAX, .chunks = {memory_new (size), size}};
    bundle_entries_t entries = {&file, 1};
    chunk_store_t *cache =
        chunk_store_open (path_in ("chunks"), &(chunk_store_config_t){.bytes_max = SIZE}, NULL);
    nexus_error_t error;
    for (size_t i = 0; i < 100; i++)
        memcpy ((uint8_t *)(uintptr_t)file.chunks.data + i * sizeof (*names), names,
                sizeof (*names));
    assert_int_equal (chunk_store_put (cache, names, content, CHUNK_BYTES_MAX, &error), 0);
    stage_t stage;
    fetcher_t fetcher = {.store = cache};
    stage_init (&stage, path_in ("partial/a"), dir, SIZE);
    assert_int_equal (stage_fill (&stage, &entries, &fetcher, NULL, found, &error), 1);
    assert_true (stage.wants_room && !stage.done_bytes);
    stage.wants_room = false;
    assert_int_equal (stage_fill (&stage, &entries, &fetcher, NULL, found, &error), -1);
    assert_non_null (
        strstr (error.text, "its files have 512 GiB, and the worker's disk has room for only"));
    stage_free (&stage);
    assert_int_equal (access (path_in ("partial/a"), F_OK), -1);
    chunk_store_close (&cache);
    free ((void *)(uintptr_t)file.chunks.data);
}

#define TEST(function) cmocka_unit_test_setup_teardown (function, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {TEST (test_restart), TEST (test_ranks_and_jobs),
                                       TEST (test_progress), TEST (test_no_room)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
