/*  What a user writes as the indexes of an array, as the model of a GPU, and as an image. */
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/rules/job_array.h"
#include "actors/protocol/rules/job_image.h"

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
    record_faults_t faults = {0};
    job_image_check (&(job_spec_t){.image = text}, &arena, &faults);
    const image_name_t image = job_image_split (text, &arena);
    if (*text && !faults.count &&
        (!*image.repository || !*image.tag || (*image.digest && !job_image_is_digest (image.digest))))
        abort ();
    arena_reset (&arena);
    free (text);
    return 0;
}
