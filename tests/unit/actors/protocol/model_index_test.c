/*  model_index_test - an index is read whole, or refused with its reason */
#include "actors/protocol/messages/model_index.h"

#include "storage/little_endian.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

#define FACTS "'progress': 12, 'saved_ms': 34, 'kind': 'elastic', 'ranks': 2, 'processes': 1"
#define TENSOR(name, dtype, stored, shape, offset)                                              \
    "{'name': '" name "', 'dtype': '" dtype "', 'stored': '" stored "', 'shape': [" shape "], " \
    "'offset': " offset "}"
#define INDEX(tensors) "{" FACTS ", 'tensors': [" tensors "]}"
#define FOLDER(files)  "{" FACTS ", 'tensors': [" PLAIN "], 'files': [" files "]}"
#define SMALL(name, n) "{'name': '" name "', 'offset': 250, 'size': " n "}"
#define PLAIN          TENSOR ("a", "F32", "F32", "2", "0")
#define MATRIX         TENSOR ("b\\u00e4", "BF16", "F32", "8, 4", "128")
#define SCALAR         TENSOR ("a", "I64", "I64", "", "8")

static arena_t arena;

/*  The text has ' for ". The index is at byte 256 of its file. */
static int parse (const char *text, model_index_t *index, nexus_error_t *error)
{
    char *json = arena_strdup (&arena, text);
    for (char *at = json; (at = strchr (at, '\''));)
        *at = '"';
    return model_index_parse (json, strlen (json), 256, &arena, index, error);
}

static void test_an_index_is_read (void **state)
{
    (void)state;
    model_index_t index;
    const char *text = "{'new': {'tensors': [1]}, 'tensors': [" MATRIX " ,\n" SCALAR "], " FACTS
                       ", 'final': true, 'loss': 0.5}\n";
    assert_int_equal (parse (text, &index, NULL), 0);
    assert_true (index.progress == 12 && index.saved_ms == 34 && index.kind == MODEL_ELASTIC);
    assert_true (index.ranks == 2 && index.processes == 1 && index.final);
    assert_true (index.has_loss && index.loss == 0.5 && index.tensor_count == 2);
    const model_tensor_t *a = &index.tensors[0], *b = &index.tensors[1];
    assert_true (a->count == 1 && a->shape.count == 0 && a->dtype->bytes == 8 && a->offset == 8);
    assert_string_equal (b->name, "b\xc3\xa4");
    assert_true (b->count == 32 && b->shape.items[1] == 4 && b->dtype->bytes == 2);
    assert_string_equal (b->stored->name, "F32");

    assert_int_equal (parse (INDEX (TENSOR ("a", "U8", "U8", "3, 0", "256")), &index, NULL), 0);
    assert_true (!index.has_loss && !index.final && index.tensors[0].count == 0);
}

static void test_a_wrong_index_is_refused (void **state)
{
    (void)state;
    static const char *const cases[][2] = {
        {"", "an object"},
        {INDEX (PLAIN) "x", "the end of the object"},
        {"{" FACTS ", 'tensors': [" PLAIN, "the end of the tensors"},
        {"{'tensors': [" PLAIN "]}", "integers from 0"},
        {"{" FACTS ", 'kind': 'other', 'tensors': [" PLAIN "]}", "the kind"},
        {INDEX (""), "at least one"},
        {INDEX (PLAIN "," PLAIN), "once"},
        {INDEX (PLAIN ", 7"), "tensor 1: expected an object"},
        {INDEX (TENSOR ("__metadata__", "F32", "F32", "1", "0")), "name"},
        {INDEX (TENSOR ("a", "F128", "F128", "1", "0")), "dtype"},
        {INDEX (TENSOR ("a", "F32", "F16", "1", "0")), "dtype"},
        {INDEX (TENSOR ("a", "I16", "F32", "1", "0")), "dtype"},
        {INDEX (TENSOR ("a", "U8", "U8", "-1, -1", "0")), "shape"},
        {INDEX (TENSOR ("a", "U8", "U8", "4294967296, 4294967296", "0")), "shape"},
        {INDEX (TENSOR ("a", "F32", "F32", "4611686018427387904", "0")), "before the index"},
        {INDEX (TENSOR ("a", "F16", "F32", "64", "4")), "before the index"},
        {INDEX (TENSOR ("a", "U8", "U8", "0", "257")), "before the index"},
        {INDEX (TENSOR ("a", "F32", "F32", "1", "2")), "aligned"},
        {INDEX (TENSOR ("a", "F32", "F32", "2", "0, 'average': 252")), "average"},
        {INDEX (TENSOR ("a", "F32", "F32", "2", "0, 'adapter': ''")), "whole and adapter"},
        {"{" FACTS ", 'tensors': [" PLAIN "], 'left_out': '\\u001b[2J'}", "control characters"},
        {FOLDER (SMALL ("../a.json", "1")), "plain names"},
        {FOLDER (SMALL (".a.json", "1")), "plain names"},
        {FOLDER (SMALL ("train.py", "1")), "plain names"},
        {FOLDER (SMALL ("model.safetensors", "1")), "plain names"},
        {FOLDER (SMALL ("a.json", "0")), "not empty"},
        {FOLDER (SMALL ("a.json", "7")), "before the index"},
        {FOLDER (SMALL ("a.json", "6") "," SMALL ("a.json", "1")), "name of a file once"}};
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        model_index_t index;
        nexus_error_t error = {0};
        if (!parse (cases[i][0], &index, &error) || !strstr (error.text, cases[i][1]))
            fail_msg ("%s: %s", cases[i][0], error.text);
        assert_int_equal (error.code, NEXUS_CORRUPT);
    }
}

static void test_the_end_of_a_file_locates_the_index (void **state)
{
    (void)state;
    uint8_t end[MODEL_INDEX_END_BYTES + 1] = "--------" MODEL_INDEX_MAGIC;
    uint64_t offset;
    size_t size;
    nexus_error_t error;
    put_u64 (end, 84);
    assert_int_equal (model_index_locate (end, 1000, &offset, &size, NULL), 0);
    assert_true (offset == 900 && size == 84);
    assert_true (model_index_locate (end, 99, &offset, &size, &error));
    assert_int_equal (error.code, NEXUS_CORRUPT);
    end[15] = 0;
    assert_true (model_index_locate (end, 1000, &offset, &size, &error));
    assert_int_equal (error.code, NEXUS_NOT_FOUND);
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_an_index_is_read),
                                       cmocka_unit_test (test_a_wrong_index_is_refused),
                                       cmocka_unit_test (test_the_end_of_a_file_locates_the_index)};
    int failures = cmocka_run_group_tests (tests, NULL, NULL);
    arena_reset (&arena);
    return failures;
}
