/*  chunk_store_test - chunks survive a restart, damage is found, limits hold */
#include "storage/chunk_store.h"

#include "temp_dir.h"

#include <fcntl.h>
#include <setjmp.h>
#include <sodium.h>
#include <stdarg.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include <cmocka.h>

static const chunk_store_config_t large = {.bytes_max = 1 << 20, .durable = true};
static uint8_t out[CHUNK_BYTES_MAX];

static chunk_store_t *open_store (const char *dir, const chunk_store_config_t *config)
{
    nexus_error_t error;
    chunk_store_t *self = chunk_store_open (dir, config, &error);
    if (!self)
        fail_msg ("%s", error.text);
    return self;
}

static record_key_t put_text (chunk_store_t *self, const char *text)
{
    nexus_error_t error;
    record_key_t name = chunk_name (text, strlen (text));
    if (chunk_store_put (self, &name, text, strlen (text), &error))
        fail_msg ("%s", error.text);
    return name;
}

static void path_of (char path[200], const char *dir, const record_key_t *name)
{
    char hex[65];
    snprintf (path, 200, "%s/%s", dir, sodium_bin2hex (hex, sizeof (hex), name->bytes, 32));
}

static void age (const char *dir, const record_key_t *name, int64_t seconds)
{
    char path[200];
    path_of (path, dir, name);
    struct timespec times[2] = {{.tv_sec = time (NULL) - seconds},
                                {.tv_sec = time (NULL) - seconds}};
    assert_int_equal (utimensat (AT_FDCWD, path, times, 0), 0);
}

static void test_restart (void **state)
{
    (void)state;
    char dir[64], path[200];
    nexus_error_t error;
    temp_dir_new (dir);
    chunk_store_t *self = open_store (dir, &large);
    record_key_t name = put_text (self, "hello"), other = chunk_name ("other", 5);
    put_text (self, "hello");
    assert_int_equal (chunk_store_flush (self, &error), 0);
    assert_int_equal (chunk_store_bytes (self), 5);
    chunk_store_close (&self);

    /* What a killed process was writing is gone. */
    snprintf (path, sizeof (path), "%s/part.0badcafe", dir);
    close (open (path, O_CREAT | O_WRONLY, 0600));
    self = open_store (dir, &large);
    assert_int_equal (access (path, F_OK), -1);
    assert_int_equal (chunk_store_bytes (self), 5);
    assert_int_equal (chunk_store_read (self, &name, out, &error), 5);
    assert_memory_equal (out, "hello", 5);
    assert_int_equal (chunk_store_read (self, &other, out, &error), -1);
    assert_int_equal (error.code, NEXUS_NOT_FOUND);
    assert_false (chunk_store_has (self, &other));
    chunk_store_close (&self);
    temp_dir_remove (dir);
}

static void test_damage (void **state)
{
    (void)state;
    char dir[64], path[200];
    nexus_error_t error;
    temp_dir_new (dir);
    chunk_store_t *self = open_store (dir, &large);
    record_key_t name = put_text (self, "hello");
    path_of (path, dir, &name);
    for (int longer = 0; longer < 2; longer++) {
        assert_int_equal (chunk_store_flush (self, &error), 0);
        int fd = open (path, O_WRONLY);
        assert_int_equal (pwrite (fd, "J", 1, 0), 1);
        if (longer)
            assert_int_equal (ftruncate (fd, 5 << 20), 0);
        close (fd);
        assert_int_equal (chunk_store_read (self, &name, out, &error), -1);
        assert_int_equal (error.code, NEXUS_CORRUPT);
        assert_false (chunk_store_has (self, &name));
        put_text (self, "hello");
        assert_int_equal (chunk_store_read (self, &name, out, &error), 5);
    }
    /* Storing a chunk again repairs it, too. */
    assert_int_equal (chunk_store_flush (self, &error), 0);
    assert_int_equal (truncate (path, 2), 0);
    put_text (self, "hello");
    assert_int_equal (chunk_store_read (self, &name, out, &error), 5);
    chunk_store_close (&self);
    temp_dir_remove (dir);
}

static void test_limit (void **state)
{
    (void)state;
    char dir[64];
    nexus_error_t error;
    temp_dir_new (dir);
    chunk_store_config_t config = {.bytes_max = 10};
    chunk_store_t *self = open_store (dir, &config);
    record_key_t first = put_text (self, "12345"), second = put_text (self, "67890");
    record_key_t third = chunk_name ("x", 1);
    assert_int_equal (chunk_store_put (self, &third, "x", 1, &error), -1);
    assert_int_equal (error.code, NEXUS_EXHAUSTED);
    put_text (self, "12345"); /* it is there already */
    chunk_store_close (&self);

    config.evict = true;
    self = open_store (dir, &config);
    age (dir, &first, 2000);
    age (dir, &second, 1000);
    put_text (self, "x");
    assert_false (chunk_store_has (self, &first));
    assert_true (chunk_store_has (self, &second));
    put_text (self, "12345"); /* recently used chunks stay, even above the limit */
    put_text (self, "abcde");
    assert_true (chunk_store_has (self, &first));
    assert_true (chunk_store_has (self, &third));
    assert_false (chunk_store_has (self, &second));
    chunk_store_close (&self);
    temp_dir_remove (dir);
}

static bool keep_fresh (void *kept, const record_key_t *name, uint64_t size, int64_t used_ms)
{
    (void)size;
    return chunk_store_now_ms () - used_ms < 1000000 || (kept && record_key_equal (kept, name));
}

/*  A chunk gets its name only when it is on disk, but can be read before. */
static void test_flush (void **state)
{
    (void)state;
    char dir[64], path[200], text[20];
    temp_dir_new (dir);
    chunk_store_t *self = open_store (dir, &large);
    record_key_t name = put_text (self, "hello");
    put_text (self, "hello");
    path_of (path, dir, &name);
    assert_int_equal (access (path, F_OK), -1);
    assert_int_equal (chunk_store_read (self, &name, out, NULL), 5);
    for (int i = 100; i < 140; i++) {
        snprintf (text, sizeof (text), "%d", i);
        name = put_text (self, text);
    }
    assert_int_equal (chunk_store_flush (self, NULL), 0);
    path_of (path, dir, &name);
    assert_int_equal (access (path, F_OK), 0);
    assert_int_equal (chunk_store_bytes (self), 5 + 40 * 3);
    chunk_store_close (&self);
    temp_dir_remove (dir);
}

static void test_sweep (void **state)
{
    (void)state;
    char dir[64];
    temp_dir_new (dir);
    chunk_store_t *self = open_store (dir, &large);
    record_key_t kept = put_text (self, "kept"), old = put_text (self, "old"),
                 fresh = put_text (self, "fresh");
    assert_int_equal (chunk_store_flush (self, NULL), 0);
    age (dir, &kept, 2000);
    age (dir, &old, 2000);
    assert_int_equal (chunk_store_sweep (self, keep_fresh, &kept), 1);
    assert_true (chunk_store_has (self, &kept) && chunk_store_has (self, &fresh));
    assert_false (chunk_store_has (self, &old));
    assert_int_equal (chunk_store_bytes (self), 9);
    assert_true (chunk_store_use (self, &kept));
    assert_int_equal (chunk_store_sweep (self, keep_fresh, NULL), 0);
    chunk_store_close (&self);
    temp_dir_remove (dir);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_restart), cmocka_unit_test (test_damage),
        cmocka_unit_test (test_limit),   cmocka_unit_test (test_sweep),
        cmocka_unit_test (test_flush),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
