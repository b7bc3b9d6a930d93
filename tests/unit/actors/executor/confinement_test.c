/*  confinement_test - the files, image and cores that a task gets, and what it is told about the rest */
#include "actors/executor/resources/cores.h"
#include "actors/executor/sandbox/image_files.h"
#include "actors/executor/sandbox/reach.h"
#include "actors/executor/sandbox/shown_files.h"
#include "actors/executor/sandbox/unshared.h"
#include "actors/protocol/rules/job_image.h"
#include "temp_dir.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <unistd.h>
#include <cmocka.h>

static char root[64];
static arena_t arena;
static view_t view = {.arena = &arena, .lacks_tmp = true};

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

/*  Also makes the folders above it. With a target, it is a link. */
static void make_file (const char *name, const char *text, const char *target)
{
    char *path = arena_strdup (&arena, at (name));
    for (char *slash = path; (slash = strchr (slash + 1, '/')); *slash = '/') {
        *slash = 0;
        mkdir (path, 0700);
    }
    FILE *file = target ? NULL : fopen (path, "we");
    assert_true (target ? !symlink (at (target), path)
                        : file && fputs (at (text), file) >= 0 && !fclose (file));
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

static void test_a_job_learns_nothing_about_files_that_it_does_not_see (void **state)
{
    static const char *const cases[][2] = {{"@/home/link/./out//new", "@/disk/out/new"},
                                           {"@/home/data/../../disk", "@/disk"},
                                           {"@/home/none/../../disk", "@/disk"},
                                           {"@/home/link/../home/link/a", "@/disk/a"},
                                           {"@/home/unshared-link/a", NULL},
                                           {"@/disk/back/data", NULL},
                                           {"@/disk/loop", NULL},
                                           {"disk", NULL}};
    char real[PATH_MAX];
    (void)state;
    make_file ("@/home/unshared-link", NULL, "@/disk");
    make_file ("@/disk/loop", NULL, "loop");
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++)
        assert_string_equal (view_look (&view, at (cases[i][0]), real) ? real : "unseen",
                             cases[i][1] ? at (cases[i][1]) : "unseen");
}

static void test_only_an_automounter_adds_mounts_to_a_read_only_folder (void **state)
{
    static const struct {
        const char *path;
        view_kind_t kind;
        bool is_automounted;
    } cases[] = {{"/a", VIEW_READ, true},          {"/a/net/key", VIEW_READ, true},
                 {"/a/net/key/x", VIEW_READ, false}, {"/usb", VIEW_READ, false},
                 {"/w", VIEW_WRITE, false},        {"/w/net", VIEW_READ, false}};
    view_t own = {.arena = &arena};
    char real[PATH_MAX];
    (void)state;
    make_file ("@/mounts", "m /a/net autofs rw 0 0\nm /w/net autofs rw 0 0\nm /usb/d vfat rw 0 0\n",
               NULL);
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++)
        view_put (&own, cases[i].kind, cases[i].path, cases[i].path);
    assert_true (view_mark_automounted (&own, at ("@/mounts")));
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++)
        assert_int_equal (view_look (&own, cases[i].path, real)->is_automounted,
                          cases[i].is_automounted);
    array_free (&own.entries);
}

static void test_the_owner_gets_a_list (void **state)
{
    view_t own = {.arena = &arena};
    const char *shares[] = {"~/data", "~/lib:rw"};
    buffer_t text = {0};
    (void)state;
    assert_int_equal (shown_files_add_shares (&own, &(record_strings_t){shares, 2}, NULL), 0);
    shown_files_add_system (&own, &(installation_t){NULL});
    reach_describe (&own, &(protection_t){.isolated = true, .gaps = "some", .no_images = ""}, true,
                    "ann", &text);
    const char *list = arena_strndup (&arena, (const char *)text.data, text.size);
    assert_non_null (strstr (list, at ("\nwrite   share    @/home/lib\n")));
    assert_non_null (strstr (list, at ("\nread    share    @/home/data\n")));
    assert_true (strstr (list, "\nread    system   /usr\n") && strstr (list, "\nGaps: some\n"));
    buffer_free (&text);
    array_free (&own.entries);
}

static void test_nccl_gets_its_files (void **state)
{
    view_t own = {.arena = &arena};
    (void)state;
    setenv ("NCCL_CONF_FILE", at ("@/nccl.conf"), 1);
    make_file ("@/nccl.conf", "NCCL_DEBUG=WARN\nNCCL_TOPO_FILE=@/cloud/topology.xml\n", NULL);
    make_file ("@/cloud/topology.xml", "", NULL);
    shown_files_add_system (&own, &(installation_t){NULL});
    assert_true (view_shows (&own, at ("@/nccl.conf")));
    assert_true (view_shows (&own, at ("@/cloud/topology.xml")));
    assert_false (view_shows (&own, at ("@/cloud")));
    array_free (&own.entries);
}

static void test_what_an_image_has (void **state)
{
    view_t own = {.arena = &arena};
    (void)state;
    make_file ("@/image/rootfs/bin/sh", "", NULL);
    make_file ("@/image/rootfs/usr/local/cuda", NULL, "/cuda-13");
    make_file ("@/image/rootfs/cuda-13/compat/lib.real/libcuda.so.580.82.07", "", NULL);
    make_file ("@/home/.local/lib/python3.12/site-packages/a", "", NULL);
    make_file ("@/image/rootfs/home/out", NULL, "@/home");
    image_facts_t facts = image_files_inspect (at ("@/image"), &own);
    assert_true (!facts.user_base && !facts.cuda_compat && !facts.has_nccl_conf);

    make_file ("@/image/rootfs/root/.local/lib/python3.12/site-packages/a", "", NULL);
    view_put (&own, VIEW_READ, "/lib/libcuda.so.580.65.06", IMAGE_DRIVER "/libcuda.so.1");
    facts = image_files_inspect (at ("@/image"), &own);
    assert_string_equal (facts.user_base, "/root/.local");
    assert_null (facts.cuda_compat);

    make_file ("@/image/rootfs/home/user/.local/lib/python3.12/site-packages/a", "", NULL);
    own.entries.items[0].source = "/lib/libcuda.so.535.274.02";
    facts = image_files_inspect (at ("@/image"), &own);
    assert_string_equal (facts.user_base, "/home/user/.local");
    assert_string_equal (facts.cuda_compat, "/usr/local/cuda/compat/lib.real");
    array_free (&own.entries);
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
         "see @/my letters/a: "},
        {"cat: @/diskette/a: No such file or directory\nbye", "see @/diskette/a: "},
        {"ls: cannot open \xe2\x80\x98@/diskette/a\xe2\x80\x99", "see @/diskette/a: "},
        {"Dataset not found in @/diskette/.", "see @/diskette: "},
        {"no such file: @/disk/back/data", "see @/home/data: "},
        {"no such file: @/home/misspelt", "see @/home/misspelt: "},
        {"OSError: Read-only file system: '@/home/link/a'", "write in @/disk: "},
        {"Read-only file system: /usr/lib/a", "an image and the system are read-only"},
        {"OSError: Read-only file system: 'out.txt'", "an image and the system are read-only"},
        {"no such file: /w/environments/12/home-34/data", "write @/home/data, "},
        {"no such file: /w/environments/12/home-34/none", "write @/home/none, "},
        {"sh: 1: cannot create /tmp/my.log: Permission denied", "/tmp: write to $TMPDIR"},
        {"results go to @/diskette\nNo such file: 'a'", NULL},
        {"@/diskette/run.sh: 3: make: not found", NULL},
        {"no such file: @/disk/misspelt", NULL},
        {"no such file: /nexus-never-made/a", NULL},
        {"no such file: @/disk/node/key", NULL},
        {"3 / 4 of https://host/var not found in /tmp/nexus-never-made, /proc/self and /dev/null",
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
        cmocka_unit_test (test_a_job_learns_nothing_about_files_that_it_does_not_see),
        cmocka_unit_test (test_only_an_automounter_adds_mounts_to_a_read_only_folder),
        cmocka_unit_test (test_the_owner_gets_a_list),
        cmocka_unit_test (test_nccl_gets_its_files),
        cmocka_unit_test (test_what_an_image_has),
        cmocka_unit_test (test_wrong_shares_are_refused),
        cmocka_unit_test (test_no_setting_of_the_worker_shows_the_home),
        cmocka_unit_test (test_a_failure_names_the_folder_that_is_not_shared),
        cmocka_unit_test (test_the_parts_of_names_of_images),
        cmocka_unit_test (test_ranks_get_the_cores_with_the_fewest_others),
    };
    return cmocka_run_group_tests (tests, setup, teardown);
}
