/*  model_index - where the checkpoint of a training has the tensors of its model

    A rank appends the index to its file .nexus-group/PROGRESS-RANK.state: JSON, the length of the
    JSON (8 bytes, little-endian), and MODEL_INDEX_MAGIC. With it, a program finds the model without
    PyTorch, and runs no pickle.

        {"progress": 1200, "saved_ms": 1767000000000, "loss": 0.31, "final": false, "kind": "fixed",
         "ranks": 2, "processes": 1, "tensors": [{"name": "0.weight", "dtype": "BF16",
         "stored": "F32", "shape": [8, 4], "offset": 4096}]}

    A file with regions also has these keys:

        "timeline": 0, "step": 7, "series": 1234, "optional": 1048576,
        "parts": [{"name": "fragment 0", "count": 100, "offset": 262144}, ...]

    A *part* is a range of float32 that the aggregators have under its name. The first one is stored at
    its offset, and each further one begins with the next chunk of the file. Offsets of tensors and parts
    do not count these gaps within an array: model_base_locate adds them. From "optional" up to the index
    the file has what a copy may leave out.

    For the model's folder, a tensor may have "whole" or "adapter": its name in MODEL_WEIGHTS or in
    MODEL_ADAPTER_WEIGHTS. Its "average" is the offset of its moving average, which is stored as its
    dtype. These keys say the rest; the three texts are those of a model_contents:

        "files": [{"name": "config.json", "offset": 524288, "size": 700}],
        "left_out": "", "folder_note": "", "average": "AveragedModel"

    Unknown keys are ignored. The bytes come from a user's program, so nothing in them is trusted.
    The functions use no file.
*/
#pragma once

#include "runtime/record/record.h"

#define MODEL_INDEX_MAGIC "NXMODEL\n"

enum {
    MODEL_INDEX_END_BYTES = 16, /* the length and the magic */
    MODEL_INDEX_BYTES_MAX = 64 << 20,
    MODEL_TENSORS_MAX = 200000,
    MODEL_PARTS_MAX = 1024
};

typedef enum { MODEL_FIXED, MODEL_ELASTIC, MODEL_SYNCHRONOUS } model_training_t;

enum { MODEL_ALIAS_WHOLE, MODEL_ALIAS_ADAPTER, MODEL_ALIASES };

/*  A type of elements. There is one of each, so compare the pointers. */
typedef struct {
    const char *name; /* as in safetensors: "BF16" */
    size_t bytes;
} model_dtype_t;

typedef struct {
    const char *name;
    const model_dtype_t *dtype;  /* in the model */
    const model_dtype_t *stored; /* in the file: dtype, or F32 if that is F16 or BF16 */
    record_ints_t shape;
    uint64_t count;  /* of elements */
    uint64_t offset; /* in the file; tied tensors have the same */
    bool has_average;
    uint64_t average;                   /* an offset, too */
    const char *aliases[MODEL_ALIASES]; /* NULL: that file of the folder does not have it */
} model_tensor_t;

/*  A file of the folder that has no tensors. */
typedef struct {
    const char *name; /* see model_file_name_is_safe */
    uint64_t offset;
    uint64_t size; /* at least 1 */
} model_small_file_t;

typedef struct {
    const char *name;
    uint64_t count;  /* of elements; at least 1 */
    uint64_t offset; /* as tensors count */
    uint64_t stored; /* where it is in the file; a multiple of CHUNK_BYTES_MAX */
} model_part_t;

/*  The common parameters in a file. */
typedef struct {
    model_part_t *parts; /* ascending */
    size_t count;
    uint64_t timeline, step; /* as in a part_save */
    uint64_t series;         /* equal in files that have the same parts */
} model_base_t;

typedef struct {
    uint64_t progress; /* as run.progress */
    int64_t saved_ms;
    double loss; /* finite */
    bool has_loss;
    bool final;
    model_training_t kind;
    uint64_t ranks, processes;
    model_tensor_t *tensors; /* in the order of their names */
    size_t tensor_count;
    model_base_t base;
    uint64_t optional_offset, optional_bytes; /* whole chunks, which follow the parts */
    model_small_file_t *files;                /* each name once */
    size_t file_count;
    const char *left_out, *folder_note, *average; /* never NULL */
} model_index_t;

/*  Reads the last bytes of a file of file_size bytes; of a shorter file it reads none. The JSON is
    the *ret_size bytes at *ret_offset. Returns -1 with NEXUS_NOT_FOUND if the file has no index (it
    is of release 0.3.0 or earlier), or with NEXUS_CORRUPT. */
int model_index_locate (const uint8_t end[MODEL_INDEX_END_BYTES], uint64_t file_size,
                        uint64_t *ret_offset, size_t *ret_size, nexus_error_t *error);

/*  Parses and checks the JSON, which is at `offset` of its file. Afterwards each tensor lies before
    that offset, and has a name of its own. The result belongs to the arena. Returns -1 with
    NEXUS_CORRUPT, or with NEXUS_EXHAUSTED if the arena is full. */
int model_index_parse (const void *json, size_t size, uint64_t offset, arena_t *arena,
                       model_index_t *ret_index, nexus_error_t *error);

/*  Sorts tensors by their names. Returns whether each name is there once. */
bool model_tensors_sort (model_tensor_t *tensors, size_t count);

/*  Returns where the file has the byte at this offset of a tensor. Lowers *left to the bytes from there
    that are in the same part. */
uint64_t model_base_locate (const model_base_t *self, uint64_t offset, uint64_t *left);
