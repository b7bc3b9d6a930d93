/*  The checkpoint of a training, as a rank has written it: the index of its model. */
#include "actors/gateway/api/model_folder.h"
#include "actors/protocol/messages/model_download.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

/*  Each file of the folder has a safe name, and ends within the first chunk. */
static void open_folder (const model_index_t *index, arena_t *arena)
{
    const record_strings_t names = model_folder_list (index, arena);
    for (size_t i = 0; i < names.count; i++) {
        model_file_t *file =
            model_folder_open (index, names.items[i], *index->average, "job", "id", NULL);
        const size_t chunk = file ? model_file_find (file, model_file_size (file) - 1, 1).chunk : 0;
        if (!model_file_name_is_safe (names.items[i]) || (chunk && chunk != MODEL_FILE_HEADER))
            abort ();
        model_file_destroy (&file);
    }
}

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
    if (!model_index_parse (data, size, 4096, &arena, &index, NULL))
        open_folder (&index, &arena);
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
