/*  Secrets: a file with a value, the secrets of an order, and output that contains them. */
#include "actors/executor/logs/mask.h"
#include "actors/executor/task_secrets.h"
#include "actors/protocol/tables/secret.h"
#include "cli/access/secret_value.h"

#include <assert.h>
#include <stdlib.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

/*  What the command accepts comes back from encryption unchanged. */
static void read_file (const uint8_t *data, size_t size)
{
    static const cluster_root_t root = {{{1}}, {1}};
    secret_t secret = {.owner = "alice", .name = "TOKEN"};
    arena_t arena = {.limit = 0};
    buffer_t value = {0};
    nexus_error_t error;
    if (secret_value_from_file (data, size, &value, &error) == 0) {
        const char *text = (const char *)value.data;
        assert (strlen (text) + 1 == value.size && !strchr (text, '\r'));
        int rc = secret_seal (&secret, &root, text, &arena);
        const char *opened = rc ? NULL : secret_open (&secret, &root, &arena, &error);
        assert (opened && strcmp (opened, text) == 0);
    }
    buffer_free (&value);
    arena_reset (&arena);
}

/*  The input is both the secrets and the output. No value is left in it, with any size of pieces. */
static void mask_output (record_bytes_t input)
{
    mask_t *whole = mask_new (&input), *parts = mask_new (&input);
    record_bytes_t shown = mask_take (whole, input, true);
    size_t offset = 0, compared = 0;
    for (const char *value; (value = task_secrets_next (&input, &offset));)
        if (strlen (value) >= SECRET_MASKED_MIN && !strpbrk (value, "*\n"))
            assert (!memmem (shown.data, shown.size, value, strlen (value)));
    for (size_t i = 0; i < input.size; i++) {
        record_bytes_t part =
            mask_take (parts, (record_bytes_t){input.data + i, 1}, i + 1 == input.size);
        assert (part.size <= shown.size - compared);
        assert (!part.size || memcmp (part.data, shown.data + compared, part.size) == 0);
        compared += part.size;
    }
    assert (compared == shown.size);
    mask_destroy (&whole);
    mask_destroy (&parts);
}

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    read_file (data, size);
    mask_output ((record_bytes_t){data, size});
    return 0;
}
