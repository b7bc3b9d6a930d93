/*  cache_test - the cache of environments stays within its limit, and keeps what is in use */
#include "actors/executor/setup/cache.h"

#include "temp_dir.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <cmocka.h>

enum { SIZE = 100 << 10 }; /* of each entry */

static char dir[64];
static arena_t arena;

static const char *path_of (const char *owner, const char *name)
{
    static const task_user_t own = {.name = NULL};
    return arena_printf (&arena, "%s/%s", cache_owner_folder (dir, owner, &own, &arena), name);
}

static int setup (void **state)
{
    (void)state;
    arena_init (&arena, 0, NULL, 0);
    return mkdir (arena_printf (&arena, "%s/" CACHE_FOLDER, temp_dir_new (dir)), 0700) ||
           mkdir (path_of ("ann", ""), 0700) || mkdir (path_of ("bob", ""), 0700);
}

static int teardown (void **state)
{
    (void)state;
    temp_dir_remove (dir);
    arena_reset (&arena);
    return 0;
}

/*  Returns the descriptor that keeps the entry in use. */
static int add (const char *owner, const char *name, bool complete, time_t used_s)
{
    int entry = cache_use (path_of (owner, name), true);
    int file = openat (entry, "data", O_WRONLY | O_CREAT, 0600);
    assert_int_equal (posix_fallocate (file, 0, SIZE), 0);
    close (file);
    assert_int_equal (mknodat (entry, "list", S_IFREG | 0600, 0), 0);
    if (complete)
        assert_int_equal (cache_complete (entry, "list"), 0);
    futimens (entry, (struct timespec[]){{.tv_sec = used_s}, {.tv_sec = used_s}});
    return entry;
}

static bool exists (const char *owner, const char *name)
{
    return !access (path_of (owner, name), F_OK);
}

static void test_what_was_unused_for_longest_goes_first (void **state)
{
    (void)state;
    int busy = add ("ann", "oldest", true, 1);
    close (add ("bob", CACHE_DOWNLOADS, false, 2));
    close (add ("ann", "middle", true, 3));
    close (add ("bob", "newest", true, 4));
    assert_int_equal (cache_trim (dir, 4 * SIZE + SIZE / 2).evicted, 0);
    assert_int_equal (cache_trim (dir, 3 * SIZE + SIZE / 2).evicted, 1);
    assert_false (exists ("bob", CACHE_DOWNLOADS));
    assert_int_equal (cache_trim (dir, 2 * SIZE + SIZE / 2).evicted, 1);
    assert_true (exists ("bob", "newest") && !exists ("ann", "middle"));
    assert_in_range (cache_trim (dir, 0).bytes, SIZE, SIZE + SIZE / 2);
    assert_true (exists ("ann", "oldest"));
    close (busy);
    assert_int_equal (cache_trim (dir, 0).bytes, 0);
}

static void test_an_incomplete_entry_stays_only_while_it_is_built (void **state)
{
    (void)state;
    int entry = add ("ann", "begun", false, 1);
    assert_int_equal (cache_open_manifest (entry), -1);
    (void)cache_trim (dir, UINT64_MAX);
    assert_true (exists ("ann", "begun"));
    assert_int_equal (renameat (entry, "list", entry, "manifest.of-another-boot"), 0);
    assert_int_equal (cache_open_manifest (entry), -1);
    close (entry);
    (void)cache_trim (dir, UINT64_MAX);
    assert_false (exists ("ann", "begun"));
}

static void test_a_linked_file_counts_once (void **state)
{
    (void)state;
    close (add ("ann", CACHE_DOWNLOADS, false, 1));
    close (add ("ann", "entry", true, 2));
    assert_int_equal (
        link (path_of ("ann", CACHE_DOWNLOADS "/data"), path_of ("ann", "entry/same")), 0);
    assert_int_equal (symlink (path_of ("ann", "entry"), path_of ("bob", "link")), 0);
    assert_in_range (cache_trim (dir, UINT64_MAX).bytes, 2 * SIZE, 2 * SIZE + SIZE / 4);
    /*  Without the downloads, the entry is as large as both were. */
    assert_int_equal (cache_trim (dir, 2 * SIZE - SIZE / 4).evicted, 2);
}

static void add_part (const char *name, off_t size, time_t read_s)
{
    const char *path = path_of ("ann", arena_printf (&arena, CACHE_OF_HOMES "/%s", name));
    for (const char *at = path + 1; (at = strchr (at, '/')); at++)
        (void)mkdir (arena_strndup (&arena, path, (size_t)(at - path)), 0700);
    const int file = open (path, O_WRONLY | O_CREAT, 0600);
    assert_int_equal (posix_fallocate (file, 0, size), 0);
    futimens (file, (struct timespec[]){{.tv_sec = read_s}, {.tv_sec = 1}});
    close (file);
}

static void test_the_cache_of_a_home_goes_in_parts (void **state)
{
    (void)state;
    add_part ("huggingface/hub/models--old/blobs/a", SIZE, 2);
    add_part ("uv/old", SIZE, 1);
    add_part ("uv/new", SIZE, 4);
    add_part ("huggingface/hub/blobs/ab/new", SIZE, 5);
    add_part ("huggingface/hub/blobs/ab/huge", (off_t)6 * SIZE, 6);
    close (add ("bob", "image", true, 3));
    const int busy = cache_use (path_of ("ann", CACHE_OF_HOMES), false);
    assert_int_equal (cache_trim (dir, 4 * SIZE + SIZE / 2).evicted, 0);
    close (busy);
    const cache_trimmed_t trimmed = cache_trim (dir, 4 * SIZE + SIZE / 2);
    assert_int_equal (trimmed.evicted, 2);
    assert_non_null (strstr (trimmed.names, "/huge "));
    assert_non_null (strstr (trimmed.names, "/models--old"));
    assert_true (exists ("bob", "image") && exists ("ann", CACHE_OF_HOMES "/uv/old"));
    assert_int_equal (cache_trim (dir, 2 * SIZE + SIZE / 2).evicted, 2);
    assert_false (exists ("ann", CACHE_OF_HOMES "/uv"));
    assert_true (exists ("ann", CACHE_OF_HOMES "/huggingface/hub/blobs/ab/new"));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_what_was_unused_for_longest_goes_first, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_an_incomplete_entry_stays_only_while_it_is_built,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_linked_file_counts_once, setup, teardown),
        cmocka_unit_test_setup_teardown (test_the_cache_of_a_home_goes_in_parts, setup, teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
