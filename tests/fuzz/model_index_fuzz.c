/*  The checkpoint of a training, as a rank has written it: the index of its model. */
#include "actors/protocol/messages/model_index.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    uint64_t offset;
    size_t length;
    model_index_t index;
    arena_t arena = {0};
    if (size >= MODEL_INDEX_END_BYTES &&
        !model_index_locate (data + size - MODEL_INDEX_END_BYTES, size, &offset, &length, NULL) &&
        offset + length > size)
        abort ();
    /*  All of the input is JSON, so that a mutation need not also correct its length. */
    if (!model_index_parse (data, size, 4096, &arena, &index, NULL))
        for (size_t i = 0; i < index.tensor_count; i++)
            if (index.tensors[i].offset + index.tensors[i].count * index.tensors[i].stored->bytes >
                4096)
                abort ();
    /*  A larger file has room for parts, which must lie before the index too. */
    if (!model_index_parse (data, size, 1 << 20, &arena, &index, NULL))
        for (size_t i = 0; i < index.base.count; i++) {
            uint64_t left = UINT64_MAX;
            if (model_base_locate (&index.base, index.base.parts[i].offset, &left) + left > 1 << 20)
                abort ();
        }
    arena_reset (&arena);
    return 0;
}
