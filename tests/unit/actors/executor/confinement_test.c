/*  confinement_test - the files, image and cores that a task gets, and what it is told about the rest */
#include "actors/executor/cores.h"
#include "actors/executor/sandbox/shown_files.h"
#include "actors/executor/sandbox/unshared.h"
#include "actors/protocol/job_image.h"
#include "temp_dir.h"

#include <setjmp.h>
#include <stdarg.h>
#include <unistd.h>
#include <cmocka.h>

static char root[64];
static arena_t arena;
static view_t view = {.arena = &arena};

/*  Puts the test's folder in the place of @. */
static const char *at (const char *text)
{
    const int before = (int)strcspn (text, "@");
    return text[before] ? arena_printf (&arena, "%.*s%s%s", before, text, root, text + before + 1)
                        : text;
}

static int share (const char *text, nexus_error_t *error)
{
    const char *path = at (text);
    return shown_files_add_shares (&view, &(record_strings_t){&path, 1}, error);
}

static int setup (void **state)
{
    static const char *const folders[] = {"@/disk",      "@/disk/out",    "@/disk/node",
                                          "@/diskette",  "@/my letters",  "@/home",
                                          "@/home/data", "@/home/.local", "@/home/lib"};
    (void)state;
    temp_dir_new (root);
    setenv ("HOME", at ("@/home"), 1);
    for (size_t i = 0; i < sizeof (folders) / sizeof (*folders); i++)
        mkdir (at (folders[i]), 0700);
    view_add (&view, VIEW_HIDDEN, at ("@/disk/node"));
    return symlink ("../disk", at ("@/home/link")) || symlink ("../home", at ("@/disk/back")) ||
           share ("@/disk/out:rw", NULL) || share ("@/home/link", NULL);
}

static int teardown (void **state)
{
    (void)state;
    temp_dir_remove (root);
    array_free (&view.entries);
    arena_reset (&arena);
    return 0;
}

static void test_the_deepest_entry_decides (void **state)
{
    (void)state;
    assert_int_equal (view_find (&view, at ("@/home/link/new/file"))->kind, VIEW_READ);
    assert_int_equal (view_find (&view, at ("@/disk/out/new"))->kind, VIEW_WRITE);
    assert_false (view_shows (&view, at ("@/disk/node/key")));
    assert_false (view_shows (&view, at ("@/diskette")));
    assert_false (view_shows (&view, at ("@/disk/back/data")));
}

static void test_wrong_shares_are_refused (void **state)
{
    static const char *const cases[][2] = {{"data", "must begin with /"},
                                           {"/usr/..", "name the folders"},
                                           {"@/none:rw", "/none: No such file"},
                                           {"@/home/link/node", "folder of a node"}};
    nexus_error_t error;
    (void)state;
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        assert_int_equal (share (cases[i][0], &error), -1);
        assert_non_null (strstr (error.text, cases[i][1]));
    }
}

static void test_no_setting_of_the_worker_shows_the_home (void **state)
{
    (void)state;
    setenv ("LD_LIBRARY_PATH",
            arena_printf (&arena, "/::.:%s:%s:%s", root, at ("@/home/.local"), at ("@/home/lib")),
            1);
    shown_files_add_system (&view, &(installation_t){.program_dir = at ("@/home")});
    assert_true (view_shows (&view, at ("@/home/lib")) && view_shows (&view, "/bin/sh"));
    assert_false (view_shows (&view, at ("@/home/data")) ||
                  view_shows (&view, at ("@/home/.local")));
}

static void test_a_failure_names_the_folder_that_is_not_shared (void **state)
{
    static const char *const cases[][2] = {
        {"FileNotFoundError: [Errno 2] No such file or directory: '@/my letters/a'\n",
         "see @/my letters: "},
        {"cat: @/diskette/a: No such file or directory", "see @/diskette: "},
        {"mkdir: cannot create \xe2\x80\x98@/diskette/a\xe2\x80\x99: Read-only",
         "see @/diskette: "},
        {"Dataset not found in @/diskette/.", "see @/diskette: "},
        {"OSError: Read-only file system: '@/home/link/a'", "write in @/disk: "},
        {"no such file: /w/environments/12/home-34/data", "write @/home/data, "},
        {"no such file: @/disk/misspelt", NULL},
        {"no such file: @/nowhere/a", NULL},
        {"no such file: @/home/misspelt", NULL},
        {"no such file: @/disk/node/key", NULL},
        {"Read-only file system: /usr/lib/a", NULL},
        {"3 / 4 of https://host/var failed in /tmp/nexus-never-made, /proc/self and /dev/null",
         NULL}};
    (void)state;
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        char reason[200] = "its error";
        const char *output = at (cases[i][0]);
        unshared_explain (&view, (record_bytes_t){(const uint8_t *)output, strlen (output)}, reason,
                          sizeof (reason));
        if (cases[i][1] ? !strstr (reason, at (cases[i][1])) || !strstr (reason, "; its error")
                        : strcmp (reason, "its error") != 0)
            fail_msg ("%s gives: %s", output, reason);
    }
}

static void test_the_parts_of_names_of_images (void **state)
{
    static const char *const cases[][2] = {
        {"python:3.12", "docker.io python 3.12  0"},
        {"docker://pytorch/pytorch", "docker.io pytorch/pytorch latest  0"},
        {"localhost:5000/a/b", "localhost:5000 localhost:5000/a/b latest  1"},
        {"localhost.example/a:1@sha256:0", "localhost.example localhost.example/a 1 sha256:0 0"}};
    (void)state;
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        const image_name_t name = job_image_split (cases[i][0], &arena);
        assert_string_equal (arena_printf (&arena, "%s %s %s %s %d", name.registry, name.repository,
                                           name.tag, name.digest, name.is_local),
                             cases[i][1]);
    }
    assert_true (job_image_is_digest (arena_printf (&arena, "sha256:%064d", 1)));
    assert_false (job_image_is_digest (arena_printf (&arena, "sha256:%061d/..", 1)));
}

static void test_ranks_get_the_cores_with_the_fewest_others (void **state)
{
    static const struct {
        double wanted;
        unsigned long cores;
    } ranks[] = {{1.5, 0x06}, {0, 0x10}, {2, 0x22}, {9, 0x36}};
    const cpu_set_t allowed = {{0x36}};
    core_loads_t loads = {{0}};
    (void)state;
    for (size_t i = 0; i < sizeof (ranks) / sizeof (*ranks); i++) {
        const cpu_set_t chosen = cores_choose (&loads, &allowed, ranks[i].wanted);
        assert_true (CPU_EQUAL (&chosen, &(cpu_set_t){{ranks[i].cores}}));
        cores_count (&loads, &chosen);
    }
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_the_deepest_entry_decides),
        cmocka_unit_test (test_wrong_shares_are_refused),
        cmocka_unit_test (test_no_setting_of_the_worker_shows_the_home),
        cmocka_unit_test (test_a_failure_names_the_folder_that_is_not_shared),
        cmocka_unit_test (test_the_parts_of_names_of_images),
        cmocka_unit_test (test_ranks_get_the_cores_with_the_fewest_others),
    };
    return cmocka_run_group_tests (tests, setup, teardown);
}
