/*  job_files_test - which files travel with a job, where they arrive, and how they are cut */
#include "cli/client/job_files.h"
#include "cli/job/left_behind.h"
#include "runtime/memory.h"

#include "temp_dir.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

static char dir[64];
static job_files_t *files;
static arena_t arena;
static nexus_error_t error;

static int set_up (void **state)
{
    (void)state;
    temp_dir_new (dir);
    files = job_files_new ();
    error.text[0] = 0;
    return 0;
}

static int tear_down (void **state)
{
    (void)state;
    temp_dir_remove (dir);
    job_files_destroy (&files);
    arena_reset (&arena);
    return 0;
}

/*  Returns DIR/name, with all folders on the way. */
static const char *path_of (const char *name)
{
    static char path[4][300];
    static int next;
    char *text = path[next++ % 4];
    snprintf (text, 300, "%s/%s", dir, name);
    for (char *slash = strchr (text + strlen (dir) + 1, '/'); slash;
         slash = strchr (slash + 1, '/')) {
        *slash = 0;
        mkdir (text, 0700);
        *slash = '/';
    }
    return text;
}

static void put (const char *name, const char *text)
{
    FILE *file = fopen (path_of (name), "w");
    assert_non_null (file);
    fputs (text, file);
    fclose (file);
}

/*  Adds base/name. Returns the paths in the bundle, each with a space after it. */
static const char *add (const char *base, const char *name)
{
    static char paths[1000];
    bundle_t bundle;
    paths[0] = 0;
    if (job_files_add (files, path_of (base), name, &error) ||
        job_files_name (files, &arena, &bundle, &error))
        return NULL;
    if (bundle_check (&bundle, NULL, &error))
        fail_msg ("%s", error.text);
    for (size_t i = 0; i < bundle.files.count; i++) {
        strcat (paths, bundle.files.items[i].path);
        strcat (paths, " ");
    }
    return paths;
}

static void test_files_keep_their_relative_path (void **state)
{
    (void)state;
    put ("home/train.py", "x");
    put ("home/src/a/b.py", "x");
    put ("home/src/c.py", "x");
    put ("other/data.txt", "x");
    mkdir (path_of ("home/src/empty"), 0700);
    assert_string_equal (add ("home", "train.py"), "train.py ");
    assert_string_equal (add ("home", "./src//a/"), "src/a/b.py train.py ");
    assert_string_equal (add ("home", "."), "src/a/b.py src/c.py train.py ");
    assert_string_equal (add ("home", "../other"), "other/data.txt src/a/b.py src/c.py train.py ");
    assert_string_equal (add ("home", path_of ("other/data.txt")),
                         "data.txt other/data.txt src/a/b.py src/c.py train.py ");
}

static void test_a_folder_above_arrives_under_its_name (void **state)
{
    (void)state;
    put ("home/here/x", "x");
    assert_string_equal (add ("home/here", ".."), "home/here/x ");
    assert_null (add ("home", "/"));
    assert_non_null (strstr (error.text, "root folder"));
}

static void test_ignored_files_stay_behind (void **state)
{
    (void)state;
    put ("home/.nexusignore", "*.log\n/data\n");
    put ("home/.git/config", "x");
    put ("home/a.log", "x");
    put ("home/data/large", "x");
    put ("home/src/data/small", "x");
    put ("home/src/.nexusignore", "!keep.log\n");
    put ("home/src/keep.log", "x");
    put ("home/src/drop.log", "x");
    put ("home/src/__pycache__/x.pyc", "x");
    assert_string_equal (add ("home", "."),
                         ".nexusignore src/.nexusignore src/data/small src/keep.log ");
    /*  The rules above a named folder apply to its files, but not to the folder itself. */
    assert_string_equal (add ("home", "data"), ".nexusignore data/large src/.nexusignore "
                                               "src/data/small src/keep.log ");
    job_files_destroy (&files);
    files = job_files_new ();
    assert_string_equal (add ("home", "src"), "src/.nexusignore src/data/small src/keep.log ");
    assert_string_equal (add ("home", "a.log"),
                         "a.log src/.nexusignore src/data/small src/keep.log ");
}

static void test_what_cannot_travel_is_named (void **state)
{
    (void)state;
    put ("home/x", "x");
    assert_int_equal (symlink ("../x", path_of ("home/link")), 0);
    assert_int_equal (symlink ("/nowhere", path_of ("home/broken")), 0);
    assert_int_equal (mkfifo (path_of ("home/pipe"), 0600), 0);
    assert_int_equal (symlink ("x/../..", path_of ("home/another")), 0);
    assert_null (add ("home", "."));
    assert_int_equal (error.code, NEXUS_INVALID);
    assert_non_null (strstr (error.text, "symbolic link"));
    assert_non_null (strstr (error.text, "and 1 more"));
    assert_non_null (strstr (error.text, ".nexusignore"));
    assert_null (add ("home", "missing"));
    assert_int_equal (error.code, NEXUS_NOT_FOUND);
    assert_non_null (strstr (error.text, "home/missing: No such file"));
}

static void test_a_named_link_is_followed (void **state)
{
    (void)state;
    put ("store/x", "x");
    put ("home/y", "y");
    assert_int_equal (symlink ("../store", path_of ("home/data")), 0);
    assert_string_equal (add ("home", "data"), "data/x ");
}

static void test_an_unreadable_folder_is_named (void **state)
{
    (void)state;
    if (!geteuid ())
        skip (); /* root can read everything */
    put ("home/secret/x", "x");
    chmod (path_of ("home/secret"), 0);
    assert_null (add ("home", "."));
    assert_non_null (strstr (error.text, "home/secret: Permission denied"));
    chmod (path_of ("home/secret"), 0700);
}

static void test_two_files_cannot_arrive_as_one (void **state)
{
    (void)state;
    put ("home/x", "1");
    put ("other/x", "2");
    assert_non_null (add ("home", "x"));
    assert_null (add ("home", "../other/x"));
    assert_non_null (strstr (error.text, "would both arrive as x"));
}

static void test_the_largest_files_are_named (void **state)
{
    (void)state;
    put ("home/small", "x");
    put ("home/large", "xxxxxxxxxx");
    put ("home/middle", "xxxxx");
    put ("home/less", "xx");
    assert_non_null (add ("home", "."));
    assert_int_equal (job_files_bytes (files), 18);
    assert_int_equal (job_files_too_large (files, 17, &error), -1);
    assert_non_null (strstr (error.text, "large (10 B), middle (5 B), less (2 B)"));
}

/*  Writes a file of two and a half chunks, which begins with this text. */
static void put_long (const char *name, const char *text)
{
    put (name, text);
    assert_int_equal (truncate (path_of (name), CHUNK_BYTES_MAX * 5 / 2), 0);
}

static void test_files_are_cut_into_chunks (void **state)
{
    (void)state;
    uint8_t *data = memory_new (CHUNK_BYTES_MAX);
    bundle_t bundle;
    size_t count;
    put_long ("home/a", "1");
    put_long ("home/b", "2");
    put ("home/empty", "");
    chmod (path_of ("home/b"), 0700);
    assert_int_equal (job_files_add (files, path_of ("home"), ".", &error), 0);
    assert_int_equal (job_files_name (files, &arena, &bundle, &error), 0);
    assert_int_equal (bundle.files.count, 3);
    assert_int_equal (bundle.files.items[0].mode, 0644);
    assert_int_equal (bundle.files.items[1].mode, 0755);
    assert_int_equal (bundle_file_chunks (&bundle.files.items[0]), 3);
    assert_int_equal (bundle_file_chunks (&bundle.files.items[2]), 0);
    /*  Both files end with the same chunks, so there are four different ones. */
    const job_chunk_t *chunks = job_files_chunks (files, &count);
    assert_int_equal (count, 4);
    for (size_t i = 0; i < count; i++) {
        assert_int_equal (job_chunk_read (&chunks[i], data, &error), 0);
        assert_true (chunk_name_matches (&chunks[i].name, data, chunks[i].size));
    }
    /*  A file that only grows travels as it was. */
    assert_int_equal (truncate (path_of ("home/a"), (off_t)3 * CHUNK_BYTES_MAX), 0);
    assert_int_equal (job_chunk_read_unchecked (&chunks[2], data, &error), 0);
    put_long ("home/a", "3");
    assert_int_equal (job_chunk_read (&chunks[0], data, &error), -1);
    /*  Another change is noticed before the changed chunk is read. */
    const struct timespec times[] = {{.tv_sec = 1}, {.tv_sec = 1}};
    assert_int_equal (utimensat (AT_FDCWD, path_of ("home/a"), times, 0), 0);
    assert_int_equal (job_chunk_read_unchecked (&chunks[2], data, &error), -1);
    assert_int_equal (error.code, NEXUS_CONFLICT);
    free (data);
}

static void test_what_was_forgotten_is_named (void **state)
{
    (void)state;
    bundle_t bundle;
    char said[2000] = "";
    put ("home/train.py",
         "import os, model as m\nfrom net.layers import Layer\n  import sent\nimport far");
    put ("home/sent.py", "import deep.er, model");
    put ("home/model.py", "");
    put ("home/net/layers.py", "");
    put ("home/deep/er.py", "");
    put ("far.py", "");
    assert_int_equal (chdir (path_of ("home")), 0);
    assert_int_equal (job_files_add (files, ".", "train.py", &error), 0);
    assert_int_equal (job_files_add (files, ".", "sent.py", &error), 0);
    assert_int_equal (job_files_name (files, &arena, &bundle, &error), 0);
    int old = dup (STDERR_FILENO);
    assert_non_null (freopen (path_of ("said"), "w+", stderr));
    static const option_t none[] = {{0}};
    char *words[] = {"train.py", "net/layers.py", "./net/", "model.py/",
                     "sent.py",  "/etc/passwd",   "3"};
    options_t *options = options_parse (none, 7, words, &error);
    left_behind_explain (options, files, &bundle);
    options_destroy (&options);
    rewind (stderr);
    said[fread (said, 1, sizeof (said) - 1, stderr)] = 0;
    fflush (stderr);
    dup2 (old, STDERR_FILENO);
    close (old);
    assert_non_null (strstr (said,
                             "train.py imports net, which is not sent with the job; to send it, "
                             "add --files net\n"));
    assert_non_null (strstr (said, "sent.py imports deep,"));
    assert_non_null (strstr (said, "imports model.py,"));
    assert_null (strstr (strstr (said, "imports model.py,") + 1, "imports model.py,"));
    assert_null (strstr (said, "imports sent"));
    assert_null (strstr (said, "imports far"));
    assert_non_null (strstr (said,
                             "nexus: net/layers.py is not sent with the job; if the program reads "
                             "it, add --files net/layers.py\n"));
    assert_non_null (strstr (said, "nexus: net is not sent"));
    assert_null (strstr (said, "sent.py is not sent"));
    assert_null (strstr (said, "passwd"));
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, set_up, tear_down)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_files_keep_their_relative_path),
        TEST (test_a_folder_above_arrives_under_its_name),
        TEST (test_ignored_files_stay_behind),
        TEST (test_what_cannot_travel_is_named),
        TEST (test_a_named_link_is_followed),
        TEST (test_an_unreadable_folder_is_named),
        TEST (test_two_files_cannot_arrive_as_one),
        TEST (test_the_largest_files_are_named),
        TEST (test_files_are_cut_into_chunks),
        TEST (test_what_was_forgotten_is_named),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
