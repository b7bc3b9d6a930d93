/*  key_file_test - a worker's key file through rotations, crashes and damage */
#include "actors/node/key_file.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

static char dir[64], path[100];

static int set_up (void **state)
{
    (void)state;
    (void)snprintf (dir, sizeof (dir), "/tmp/nexus-key-file-XXXXXX");
    return !mkdtemp (dir) || snprintf (path, sizeof (path), "%s/node.key", dir) < 0;
}

/*  Fails if anything but the key file is left. */
static int tear_down (void **state)
{
    (void)state;
    return unlink (path) || rmdir (dir);
}

static void expect_file (const keypair_t *key, const record_key_t *id)
{
    keypair_t found;
    record_key_t found_id;
    assert_int_equal (key_file_open (path, &found, &found_id, NULL), 0);
    assert_memory_equal (&found, key, sizeof (found));
    assert_memory_equal (&found_id, id, sizeof (found_id));
}

static void the_id_stays_through_rotations (void **state)
{
    keypair_t key;
    record_key_t id;
    struct stat status;
    (void)state;
    assert_int_equal (key_file_open (path, &key, &id, NULL), 0);
    assert_memory_equal (&id, &key.public_key, sizeof (id));
    assert_int_equal (keypair_load (&key, path, NULL), 0); /* as an older release reads it */
    for (int i = 0; i < 2; i++) {
        keypair_generate (&key);
        assert_int_equal (key_file_replace (path, &key, &id, NULL), 0);
        expect_file (&key, &id);
    }
    assert_int_equal (stat (path, &status), 0);
    assert_int_equal (status.st_mode & 0777, 0600);
    assert_int_equal (keypair_load (&key, path, NULL), -1); /* it must not pass for another node */
}

static void a_crash_before_the_rename_leaves_the_old_key_and_no_secret (void **state)
{
    static const char *const suffixes[] = {".rotating", ".rotating.Ab3xYz"};
    keypair_t key, next;
    record_key_t id;
    (void)state;
    assert_int_equal (key_file_open (path, &key, &id, NULL), 0);
    keypair_generate (&next);
    for (size_t i = 0; i < 2; i++) {
        char left[140];
        (void)snprintf (left, sizeof (left), "%s%s", path, suffixes[i]);
        assert_int_equal (keypair_save (&next, left, NULL), 0);
    }
    expect_file (&key, &id);
}

static void a_failed_write_keeps_the_old_key (void **state)
{
    keypair_t key, next;
    record_key_t id;
    nexus_error_t error;
    char blocker[140];
    (void)state;
    assert_int_equal (key_file_open (path, &key, &id, NULL), 0);
    keypair_generate (&next);
    (void)snprintf (blocker, sizeof (blocker), "%s.rotating", path);
    assert_int_equal (mkdir (blocker, 0700), 0);
    assert_int_equal (key_file_replace (path, &next, &id, &error), -1);
    assert_non_null (strstr (error.text, blocker));
    assert_int_equal (rmdir (blocker), 0);
    expect_file (&key, &id);
}

static void a_damaged_or_exposed_file_is_refused_and_kept (void **state)
{
    keypair_t key;
    record_key_t id = {{1}};
    nexus_error_t error;
    (void)state;
    keypair_generate (&key);
    assert_int_equal (key_file_replace (path, &key, &id, NULL), 0);
    assert_int_equal (chmod (path, 0644), 0);
    assert_int_equal (key_file_open (path, &key, &id, &error), -1);
    assert_int_equal (error.code, NEXUS_DENIED);
    assert_int_equal (chmod (path, 0600), 0);
    for (off_t size = 140; size >= 0; size -= 10) {
        assert_int_equal (truncate (path, size), 0);
        assert_int_equal (key_file_open (path, &key, &id, &error), -1);
        assert_int_equal (error.code, NEXUS_CORRUPT);
    }
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST (the_id_stays_through_rotations),
        TEST (a_crash_before_the_rename_leaves_the_old_key_and_no_secret),
        TEST (a_failed_write_keeps_the_old_key),
        TEST (a_damaged_or_exposed_file_is_refused_and_kept)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
