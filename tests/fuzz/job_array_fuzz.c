/*  What a user writes as the indexes of an array, and as the model of a GPU. */
#include "actors/protocol/constraints.h"
#include "actors/protocol/job_array.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    char *text = strndup (size ? (const char *)data : "", size);
    const char *model = text;
    const constraints_t constraints = {.gpu_models = {&model, 1}};
    arena_t arena = {.limit = 0};
    array_indexes_t indexes;
    if (!text)
        abort ();
    if (job_array_parse (text, &arena, &indexes, NULL) == 0 &&
        (!indexes.count || indexes.count > JOB_ARRAY_MAX ||
         indexes.items[indexes.count - 1] > JOB_ARRAY_INDEX_MAX))
        abort ();
    if (*text && !constraints_accept_gpu (&constraints, text, 0))
        abort (); /* each name contains itself */
    arena_reset (&arena);
    free (text);
    return 0;
}
