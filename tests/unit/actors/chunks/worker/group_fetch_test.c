/*  A rank gets the model of a checkpoint before its optional region, and no chunk travels twice. On a slow
    uplink, a copy leaves out the zeros at the end of its chunks. The test plays a master and the rank. */
#include "actors/chunks/task_files.h"
#include "actors/protocol/messages/kept.h"
#include "actors/protocol/messages/model_index.h"
#include "runtime/simulator/harness.h"
#include "storage/chunk_name.h"
#include "storage/little_endian.h"
#include "temp_dir.h"
#include "transport/link.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

enum { MODEL = 3, OPTIONAL = 5, CHUNKS = MODEL + OPTIONAL + 1, FILLED = 1000 };

/*  The lists of the former job and of this job follow the chunks of the file. */
enum { LIST = CHUNKS, OWN_LIST, NAMES };

static task_files_config_t config;
static task_files_args_t args;
static char dir[64];
static harness_t *harness;

static uint8_t content[CHUNKS][CHUNK_BYTES_MAX];
static size_t index_bytes;
static record_key_t names[NAMES];
static buffer_t lists[2];
static size_t copy_count;
static unsigned sent[NAMES]; /* how often each chunk has travelled */

static int give (const void *owner, int fd)
{
    (void)owner;
    return fd < 0 ? -1 : 0;
}

static const char *path_in (const char *name)
{
    static char path[200];
    snprintf (path, sizeof (path), "%s/tasks/job-2.0/%s", dir, name);
    return path;
}

static void write_file (const char *name, const void *data, size_t size)
{
    const int fd = open (path_in (name), O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    assert_int_equal (write (fd, data, size), size);
    close (fd);
}

static bool exists (const char *name)
{
    return !access (path_in (name), F_OK);
}

static size_t count_bytes (size_t chunks)
{
    return chunks * CHUNK_BYTES_MAX + index_bytes;
}

static void make_checkpoint (bool has_index)
{
    char *json = (char *)content[CHUNKS - 1];
    const size_t size = (size_t)snprintf (
        json, CHUNK_BYTES_MAX,
        "{\"progress\":7,\"saved_ms\":1,\"kind\":\"elastic\",\"ranks\":2,\"processes\":1,"
        "\"optional\":%d,\"tensors\":[{\"name\":\"w\",\"dtype\":\"F32\",\"stored\":\"F32\","
        "\"shape\":[1],\"offset\":0}]}",
        MODEL * CHUNK_BYTES_MAX);
    put_u64 ((uint8_t *)json + size, size);
    snprintf (json + size + 8, 9, "%s", has_index ? MODEL_INDEX_MAGIC : "--------");
    index_bytes = size + MODEL_INDEX_END_BYTES;
    for (size_t i = 0; i < CHUNKS; i++) {
        if (i < CHUNKS - 1)
            memset (content[i], (int)i + 1, FILLED);
        names[i] = chunk_name (content[i], i < CHUNKS - 1 ? CHUNK_BYTES_MAX : index_bytes);
    }
    bundle_file_t file = {.path = GROUP_FOLDER "/7-0.state",
                          .mode = 0600,
                          .mtime_ms = 1234567,
                          .size = count_bytes (CHUNKS - 1),
                          .chunks = {names->bytes, CHUNKS * sizeof (*names)}};
    record_encode (&bundle_record, &(bundle_t){.files = {&file, 1}}, &lists[0]);
    record_key_t lean[MODEL + 1] = {[MODEL] = names[CHUNKS - 1]};
    memcpy (lean, names, MODEL * sizeof (*names));
    file.size = count_bytes (MODEL);
    file.chunks = (record_bytes_t){lean->bytes, sizeof (lean)};
    record_encode (&bundle_record, &(bundle_t){.files = {&file, 1}}, &lists[1]);
    for (size_t i = 0; i < 2; i++)
        names[LIST + i] = chunk_name (lists[i].data, lists[i].size);
}

static void look_for_checkpoints (void)
{
    static const char *pattern = "checkpoints";
    const bundle_pack_t request = {.paths = {&pattern, 1}, .job_id = "job-2", .checkpoints = 2};
    harness_ask_without_deadline (harness, NULL, &bundle_pack_record, &request);
}

static int setup (void **state)
{
    (void)state;
    char tasks[100];
    temp_dir_new (dir);
    snprintf (tasks, sizeof (tasks), "%s/tasks", dir);
    if (mkdir (tasks, 0700) || mkdir (path_in (""), 0700) || mkdir (path_in (GROUP_FOLDER), 0700))
        return -1;
    record_init (&task_files_config_record, &config);
    config.cache_bytes = 4 << 20; /* the file is too large for it */
    args = (task_files_args_t){.dir = dir, .config = &config, .give = give};
    harness = harness_new (&task_files_behaviour, &args, NULL, NULL);
    harness_deliver (harness, NULL, &peer_event_record,
                     &(peer_event_t){.node = {{1}}, .role = ROLE_MASTER, .up = true});
    memset (sent, 0, sizeof (sent));
    copy_count = 1;
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    buffer_free (&lists[0]);
    buffer_free (&lists[1]);
    temp_dir_remove (dir);
    return 0;
}

static void answer_chunk (void)
{
    const file_chunk_get_t *get = harness_find (harness, file_chunk_get);
    size_t i = 0;
    while (i < OWN_LIST && !record_key_equal (&names[i], &get->name))
        i++;
    const record_bytes_t data =
        i >= LIST ? (record_bytes_t){lists[i - LIST].data, lists[i - LIST].size}
                  : (record_bytes_t){content[i], i < CHUNKS - 1 ? CHUNK_BYTES_MAX : index_bytes};
    sent[i]++;
    harness_reply (harness, harness_message (harness), &file_chunk_record, &(file_chunk_t){data});
}

/*  Answers as a master until the request is gone. */
static void serve (const char *wanted, const char *fetching)
{
    rank_copy_t copies[] = {{.bundle = names[LIST], .age = 1, .part = ""},
                            {.bundle = names[OWN_LIST], .part = ""}};
    for (unsigned turn = 0; exists (wanted) || exists (fetching); turn++) {
        assert_true (turn < 100);
        if (harness_count (harness, &file_chunk_get_record))
            answer_chunk ();
        else if (harness_count (harness, &rank_copies_get_record)) {
            assert_non_null (harness_find (harness, rank_copies_get));
            harness_reply (harness, harness_message (harness), &rank_copies_record,
                           &(rank_copies_t){{copies, copy_count}});
        } else
            harness_advance (harness, 500);
    }
}

static void ask_for_lean_copy (void)
{
    write_file (GROUP_FOLDER "/wanted-0-99-lean", "", 0);
    look_for_checkpoints ();
    serve (GROUP_FOLDER "/wanted-0-99-lean", GROUP_FOLDER "/fetching-0-99-lean");
}

/*  Expects the first chunks, and then the index. */
static void expect_file (size_t chunks)
{
    static uint8_t found[sizeof (content)];
    const int fd = open (path_in (GROUP_FOLDER "/7-0.state"), O_RDONLY | O_CLOEXEC);
    assert_int_equal (read (fd, found, sizeof (found)), count_bytes (chunks));
    close (fd);
    assert_memory_equal (found, content, chunks * CHUNK_BYTES_MAX);
    assert_memory_equal (found + chunks * CHUNK_BYTES_MAX, content[CHUNKS - 1], index_bytes);
}

static void test_the_optional_region_follows_the_model (void **state)
{
    (void)state;
    make_checkpoint (true);
    ask_for_lean_copy ();
    expect_file (MODEL);
    assert_true (exists (GROUP_FOLDER "/completing-7-8"));
    assert_int_equal (sent[MODEL], 0);

    look_for_checkpoints (); /* the lean copy must not become the checkpoint of the new job */
    assert_int_equal (harness_count (harness, &file_chunks_find_record), 0);

    write_file (GROUP_FOLDER "/wanted-8-99", "", 0);
    harness_advance (harness, 1000);
    serve (GROUP_FOLDER "/wanted-8-99", GROUP_FOLDER "/fetching-8-99");
    expect_file (MODEL);

    serve (GROUP_FOLDER "/completing-7-8", GROUP_FOLDER "/completing-7-8");
    expect_file (MODEL + OPTIONAL);
    for (size_t i = 0; i < CHUNKS; i++)
        assert_int_equal (sent[i], 1);
}

static void test_a_lean_copy_of_the_new_job_does_not_hide_the_whole_file (void **state)
{
    (void)state;
    make_checkpoint (true);
    copy_count = 2;
    ask_for_lean_copy ();
    serve (GROUP_FOLDER "/completing-7-8", GROUP_FOLDER "/completing-7-8");
    expect_file (MODEL + OPTIONAL);
}

/*  A lean copy of it would take the place of the whole file on the masters, before other ranks have asked. */
static void test_the_file_of_a_former_job_is_not_copied_again (void **state)
{
    (void)state;
    make_checkpoint (true);
    ask_for_lean_copy ();
    serve (GROUP_FOLDER "/completing-7-8", GROUP_FOLDER "/completing-7-8");
    look_for_checkpoints ();
    assert_int_equal (harness_count (harness, &file_chunks_find_record), 0);

    write_file (GROUP_FOLDER "/7-0.state", content, count_bytes (CHUNKS - 1)); /* the rank's own */
    look_for_checkpoints ();
    assert_int_equal (harness_count (harness, &file_chunks_find_record), 1);
}

static void test_a_file_without_an_index_travels_whole (void **state)
{
    (void)state;
    make_checkpoint (false);
    ask_for_lean_copy ();
    expect_file (MODEL + OPTIONAL);
    assert_false (exists (GROUP_FOLDER "/completing-7-8"));
}

/*  Returns the size of the first chunk of a copy that a rank waits for. */
static size_t measure_first_put (uint64_t bytes_per_s)
{
    make_checkpoint (true);
    write_file (GROUP_FOLDER "/7-0.state", content, count_bytes (CHUNKS - 1));
    write_file (GROUP_FOLDER "/send", "", 0);
    harness_deliver (harness, NULL, &link_load_record, &(link_load_t){.bytes_per_s = bytes_per_s});
    look_for_checkpoints ();
    const file_chunks_find_t *find = harness_find (harness, file_chunks_find);
    assert_non_null (find);
    harness_reply (harness, harness_message (harness), &file_chunks_record,
                   &(file_chunks_t){.names = find->names});
    const file_chunk_put_t *put = harness_find (harness, file_chunk_put);
    assert_non_null (put);
    assert_int_equal (put->is_padded, put->data.size < CHUNK_BYTES_MAX);
    return put->data.size;
}

static void test_a_slow_uplink_sends_no_padding (void **state)
{
    (void)state;
    assert_int_equal (measure_first_put (125000), FILLED);
}

static void test_whole_chunks_measure_an_unknown_uplink (void **state)
{
    (void)state;
    assert_int_equal (measure_first_put (0), CHUNK_BYTES_MAX);
}

#define TEST(function) cmocka_unit_test_setup_teardown (function, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_the_optional_region_follows_the_model),
        TEST (test_a_lean_copy_of_the_new_job_does_not_hide_the_whole_file),
        TEST (test_the_file_of_a_former_job_is_not_copied_again),
        TEST (test_a_file_without_an_index_travels_whole),
        TEST (test_a_slow_uplink_sends_no_padding),
        TEST (test_whole_chunks_measure_an_unknown_uplink),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
