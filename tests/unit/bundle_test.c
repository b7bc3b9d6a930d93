/*  bundle_test - lists of files: which paths are refused, and that long lists survive encoding */
#include "actors/protocol/messages/bundle.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

static void test_paths (void **state)
{
    (void)state;
    static const char *const good[] = {"a", "train.py", "a/b/c", ".hidden", "..a/b..", "a b/ü"};
    static const char *const bad[] = {"",      "/",      "/etc/passwd", "..",   "../a",
                                      "a/..",  ".",      "./a",         "a//b", "a/",
                                      "a/./b", "a/../b", "a\nb",        "\xff", "a\x01"};
    nexus_error_t error;
    for (size_t i = 0; i < sizeof (good) / sizeof (good[0]); i++)
        assert_int_equal (bundle_path_check (good[i], &error), 0);
    for (size_t i = 0; i < sizeof (bad) / sizeof (bad[0]); i++)
        if (bundle_path_check (bad[i], &error) == 0)
            fail_msg ("accepted: \"%s\"", bad[i]);
    char path[BUNDLE_PATH_MAX + 2] = "";
    memset (path, 'x', BUNDLE_PATH_MAX);
    assert_int_equal (bundle_path_check (path, &error), 0);
    path[BUNDLE_PATH_MAX] = 'x';
    assert_int_equal (bundle_path_check (path, &error), -1);
}

static void check_rejected (bundle_t bundle, const char *text)
{
    nexus_error_t error = {0};
    assert_int_equal (bundle_check (&bundle, NULL, &error), -1);
    if (!strstr (error.text, text))
        fail_msg ("expected \"%s\", found \"%s\"", text, error.text);
}

static void test_lists (void **state)
{
    (void)state;
    uint8_t names[96] = {0};
    uint64_t bytes;
    bundle_file_t files[] = {{.path = "a"}, {.path = "a-b"}, {.path = "b/c"}, {.path = "a/b"}};
    bundle_t bundle = {.files = {files, 3}};
    files[2].size = CHUNK_BYTES_MAX + 1;
    files[2].chunks = (record_bytes_t){names, 64};
    assert_int_equal (bundle_check (&bundle, &bytes, NULL), 0);
    assert_int_equal (bytes, CHUNK_BYTES_MAX + 1);
    assert_int_equal (bundle_file_chunks (&files[2]), 2);
    assert_int_equal (bundle_file_chunk_size (&files[2], 0), CHUNK_BYTES_MAX);
    assert_int_equal (bundle_file_chunk_size (&files[2], 1), 1);

    files[2].size = UINT64_MAX;
    check_rejected (bundle, "number of chunks");
    files[2].size = CHUNK_BYTES_MAX;
    check_rejected (bundle, "number of chunks");
    files[2] = (bundle_file_t){.path = "a-b"};
    check_rejected (bundle, "twice");
    files[2] = (bundle_file_t){.path = "../../etc/passwd"};
    check_rejected (bundle, "relative path");
    /* "a" is a file and a folder, with another file between them. */
    files[2] = (bundle_file_t){.path = "a/b"};
    bundle_entries_sort (&(bundle_entries_t){bundle.files.items, bundle.files.count, 0});
    check_rejected (bundle, "a part of this path is a file");
}

/*  ---- encoding ---------------------------------------------------------------------------- */

typedef struct {
    record_key_t names[40];
    buffer_t chunks[40];
    size_t count;
} store_t;

static int put (void *self, const record_key_t *name, const void *data, size_t size,
                nexus_error_t *error)
{
    store_t *store = self;
    (void)error;
    assert_true (size <= CHUNK_BYTES_MAX && chunk_name_matches (name, data, size));
    store->names[store->count] = *name;
    buffer_append (&store->chunks[store->count++], data, size);
    return 0;
}

static void make_files (bundle_t *bundle, size_t count, arena_t *arena)
{
    bundle->files.items = arena_alloc (arena, count * sizeof (bundle_file_t));
    bundle->files.count = count;
    for (size_t i = 0; i < count; i++)
        bundle->files.items[i] =
            (bundle_file_t){.path = arena_printf (arena, "folder/file-%zu", i), .mode = 0600};
    bundle_entries_sort (&(bundle_entries_t){bundle->files.items, count, 0});
}

static void check_round_trip (size_t count, size_t expected_chunks)
{
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    nexus_error_t error = {0};
    bundle_t bundle = {0}, copy;
    store_t store = {0};
    record_key_t name;
    make_files (&bundle, count, &arena);
    assert_int_equal (bundle_encode (&bundle, put, &store, &name, &error), 0);
    assert_int_equal (store.count, expected_chunks);
    buffer_t *first = &store.chunks[store.count - 1];
    assert_true (record_key_equal (&name, &store.names[store.count - 1]));
    assert_int_equal (bundle_decode (first->data, first->size, false, &arena, &copy, &error), 0);
    if (expected_chunks > 1) {
        assert_int_equal (copy.parts.size, 32 * (expected_chunks - 1));
        assert_memory_equal (copy.parts.data, store.names, copy.parts.size);
        buffer_t joined = {0};
        for (size_t i = 0; i + 1 < store.count; i++)
            buffer_append (&joined, store.chunks[i].data, store.chunks[i].size);
        assert_int_equal (bundle_decode (joined.data, joined.size, true, &arena, &copy, &error), 0);
        buffer_free (&joined);
        /* A list of parts must not name another list of parts. */
        assert_int_equal (bundle_decode (first->data, first->size, true, &arena, &copy, &error),
                          -1);
    }
    assert_true (record_equal (&bundle_record, &bundle, &copy));
    for (size_t i = 0; i < store.count; i++)
        buffer_free (&store.chunks[i]);
    arena_reset (&arena);
}

static void test_encoding (void **state)
{
    (void)state;
    check_round_trip (0, 1);
    check_round_trip (3, 1);
    check_round_trip (30000, 5);
    check_round_trip (200000, 24);
}

/*  A model of 200 GB has a list, and more than the format carries is refused with a reason. */
static void test_large_file (void **state)
{
    (void)state;
    nexus_error_t error;
    record_key_t name;
    uint8_t *names = memory_new ((size_t)BUNDLE_CHUNKS_MAX * sizeof (name));
    bundle_file_t files[] = {
        {.path = "a", .size = UINT64_C (200) << 30, .chunks = {names, 819200 * sizeof (name)}},
        {.path = "b",
         .size = BUNDLE_BYTES_MAX,
         .chunks = {names, BUNDLE_CHUNKS_MAX * sizeof (name)}}};
    bundle_t bundle = {.files = {files, 1}}, copy;
    buffer_t list = {0};
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    record_encode (&bundle_record, &bundle, &list);
    assert_int_equal (bundle_decode_in_place (list.data, list.size, true, &arena, &copy, &error),
                      0);
    assert_int_equal (bundle_file_chunks (&copy.files.items[0]), 819200);
    bundle.files.count = 2;
    assert_int_equal (bundle_encode (&bundle, put, NULL, &name, &error), -1);
    assert_non_null (strstr (error.text, "712 GiB, and one list can name 512 GiB"));
    arena_reset (&arena);
    buffer_free (&list);
    free (names);
}

static int check_link (const char *path, const char *target, const char *file)
{
    bundle_file_t link = {.path = path, .kind = BUNDLE_LINK, .text = target};
    bundle_t bundle = {.files = {&(bundle_file_t){.path = file}, 1}, .others = {&link, 1}};
    nexus_error_t error;
    return bundle_check (&bundle, NULL, &error);
}

static void test_links (void **state)
{
    (void)state;
    static const char *const inside[] = {"b", "./b/", "../c/d", "..", ".", "...", "..b"};
    static const char *const outside[] = {"", "/etc", "../..", "./../../a", "b/..", "b/../../c"};
    for (size_t i = 0; i < sizeof (inside) / sizeof (*inside); i++)
        assert_int_equal (check_link ("a/link", inside[i], "a/b"), 0);
    for (size_t i = 0; i < sizeof (outside) / sizeof (*outside); i++)
        assert_int_equal (check_link ("a/link", outside[i], "a/b"), -1);
    assert_int_equal (check_link ("a", "b", "a/file"), -1);
    assert_int_equal (check_link ("a", "b", "a"), -1);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_paths),      cmocka_unit_test (test_lists),
        cmocka_unit_test (test_large_file), cmocka_unit_test (test_encoding),
        cmocka_unit_test (test_links),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
