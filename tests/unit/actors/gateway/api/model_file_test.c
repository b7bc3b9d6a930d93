/*  model_file_test - each range of a model's file has the right bytes, and uses only its own chunk */
#include "actors/gateway/api/model_file.h"

#include "storage/chunk_name.h"
#include "storage/little_endian.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <cmocka.h>

enum { SOURCE_BYTES = 2 * CHUNK_BYTES_MAX + 64, WIDE = 65540 };

/*  "wide" begins 8 bytes before the end of the first chunk, and ends in the third. */
static const char index_json[] =
    "{\"progress\":7,\"saved_ms\":1767000000000,\"kind\":\"fixed\",\"ranks\":1,\"processes\":1,"
    "\"tensors\":["
    "{\"name\":\"mask\",\"dtype\":\"BOOL\",\"stored\":\"BOOL\",\"shape\":[3],\"offset\":1},"
    "{\"name\":\"wide\",\"dtype\":\"BF16\",\"stored\":\"F32\",\"shape\":[2,32770],\"offset\":"
    "262136},"
    "{\"name\":\"none\",\"dtype\":\"F32\",\"stored\":\"F32\",\"shape\":[0],\"offset\":0},"
    "{\"name\":\"half\",\"dtype\":\"F16\",\"stored\":\"F32\",\"shape\":[3],\"offset\":16},"
    "{\"name\":\"tied\",\"dtype\":\"F32\",\"stored\":\"F32\",\"shape\":[4],\"offset\":262136},"
    "{\"name\":\"a\\\"\\\\\\n\",\"dtype\":\"I64\",\"stored\":\"I64\",\"shape\":[],\"offset\":8}]}";

static const char header[] =
    "{\"__metadata__\":{\"model\":\"abc\",\"format\":\"pt\",\"job\":\"train-1\",\"progress\":\"7\","
    "\"time\":\"2025-12-29T09:20:00Z\"},"
    "\"a\\u0022\\u005c\\u000a\":{\"dtype\":\"I64\",\"shape\":[],\"data_offsets\":[0,8]},"
    "\"none\":{\"dtype\":\"F32\",\"shape\":[0],\"data_offsets\":[8,8]},"
    "\"tied\":{\"dtype\":\"F32\",\"shape\":[4],\"data_offsets\":[8,24]},"
    "\"half\":{\"dtype\":\"F16\",\"shape\":[3],\"data_offsets\":[24,30]},"
    "\"wide\":{\"dtype\":\"BF16\",\"shape\":[2,32770],\"data_offsets\":[30,131110]},"
    "\"mask\":{\"dtype\":\"BOOL\",\"shape\":[3],\"data_offsets\":[131110,131113]}}";

static uint8_t source[3 * CHUNK_BYTES_MAX];

/*  Fills the checkpoint, and returns the file that it must give. */
static buffer_t make_expected (void)
{
    buffer_t file = {0};
    buffer_printf (&file, "--------%-*s", (int)(sizeof (header) + 6) / 8 * 8, header);
    put_u64 (file.data, file.size - 8);
    /*  Two ties, which go to the even neighbour, and a value that is too large for float16. */
    const float halves[] = {1 + 0x1p-11F, 1 + 0x3p-11F, -1e9F};
    memcpy (source, "\0\1\0\1----1234567", 16);
    memcpy (source + 16, halves, sizeof (halves));
    for (size_t i = 0; i < WIDE; i++)
        put_u32 (source + 262136 + 4 * i, (uint32_t)(i % 30000) << 16 | 0x8000);
    buffer_append (&file, source + 8, 8);
    buffer_append (&file, source + 262136, 16);
    buffer_append (&file, "\x00\x3c\x02\x3c\x00\xfc", 6);
    for (size_t i = 0; i < WIDE; i++)
        buffer_append (&file, &(uint16_t){(uint16_t)(i % 30000 + i % 2)}, 2);
    buffer_append (&file, source + 1, 3);
    return file;
}

static void test_pieces_of_any_size_give_the_file (void **state)
{
    (void)state;
    static const size_t sizes[] = {1, 2, 3, 1001, SIZE_MAX};
    static uint8_t chunks[3][CHUNK_BYTES_MAX + 64];
    arena_t arena = {0};
    model_index_t index;
    assert_int_equal (
        model_index_parse (index_json, strlen (index_json), SOURCE_BYTES, &arena, &index, NULL), 0);
    model_file_t *file = model_file_new (&index, "train-1", "abc", NULL);
    arena_reset (&arena);
    buffer_t expected = make_expected ();
    assert_int_equal (model_file_size (file), expected.size);
    for (size_t i = 0; i < 3; i++)
        memcpy (chunks[i], source + i * CHUNK_BYTES_MAX, CHUNK_BYTES_MAX);
    for (size_t i = 0; i < sizeof (sizes) / sizeof (*sizes); i++) {
        uint8_t *out = calloc (1, expected.size);
        for (size_t at = 0; at < expected.size;) {
            model_span_t span = model_file_find (file, at, sizes[i]);
            assert_in_range (span.size, 1, sizes[i]);
            model_file_copy (file, at, span.size,
                             span.chunk == MODEL_FILE_HEADER ? NULL : chunks[span.chunk], out + at);
            at += span.size;
        }
        assert_memory_equal (out, expected.data, expected.size);
        free (out);
    }
    buffer_free (&expected);
    model_file_destroy (&file);
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_pieces_of_any_size_give_the_file)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
