/*  model_file - the safetensors file of a model, as a view of the checkpoint that has its values

    The file is never stored. It is a header, which this module keeps, and then the tensors, which are
    copied or converted from the chunks of the checkpoint. The same checkpoint gives the same bytes on
    each master, so a download can continue anywhere. Tied tensors appear under each of their names.

    Format: https://huggingface.co/docs/safetensors. The module uses no file and no actor.
*/
#pragma once

#include "actors/protocol/messages/model_index.h"

/*  What follows the 8 bytes of the header's length. Then comes the ID of the model, so that a client
    finds it in an incomplete file without a parser. */
#define MODEL_FILE_START "{\"__metadata__\":{\"model\":\""
/*  Stands for a chunk where bytes are part of the header. */
#define MODEL_FILE_HEADER SIZE_MAX

typedef struct model_file model_file_t;

/*  Bytes of the file that are neighbours in one chunk of the checkpoint. */
typedef struct {
    size_t chunk; /* its number, or MODEL_FILE_HEADER */
    size_t size;  /* bytes of the file; at least 1 */
} model_span_t;

/*  Lays out the file. Its metadata names index->average, unless that is empty. Nothing is borrowed.
    Returns NULL if memory runs out. */
model_file_t *model_file_new (const model_index_t *index, const char *job_id, const char *model_id,
                              nexus_error_t *error);
/*  Does the same with a file that has no tensors, and so no header. */
model_file_t *model_file_new_small (const model_small_file_t *small);
void model_file_destroy (model_file_t **self_p);

/*  Return the size of the file, and the memory that *self takes, in bytes. */
uint64_t model_file_size (const model_file_t *self);
size_t model_file_memory (const model_file_t *self);

/*  Returns the span that begins at an offset below the file's size, and has at most size_max bytes. */
model_span_t model_file_find (const model_file_t *self, uint64_t offset, size_t size_max);
/*  Writes the `size` bytes of the span at this offset. chunk is all of the span's chunk. */
void model_file_copy (const model_file_t *self, uint64_t offset, size_t size, const uint8_t *chunk,
                      uint8_t *out);
