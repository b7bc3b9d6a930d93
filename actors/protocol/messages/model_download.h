/*  model_download - the input and the output of the operations that read the files of a model */
#pragma once

#include "runtime/record/record.h"

/*  The files of a folder that have tensors. */
#define MODEL_WEIGHTS         "model.safetensors"
#define MODEL_ADAPTER_WEIGHTS "adapter_model.safetensors"

enum {
    MODEL_ID_MAX = 64,
    MODEL_PIECE_BYTES_MAX = 1 << 20,
    MODEL_CHECKSUM_BYTES_MAX = 16 << 20,
    MODEL_FILES_MAX = 32, /* of a folder */
    MODEL_FILE_NAME_MAX = 100,
    MODEL_NOTE_MAX = 1000
};

/* clang-format off */
#define MODEL_FILE_QUERY(F) \
    F (STRING, job_id, _, .since = 4, .min = 1, .max = 63, .doc = "The job.") \
    F (STRING, model, _, .since = 4, .max = MODEL_ID_MAX, .doc = "The ID of one of its models; empty: the newest. An offset needs it, so that no file has parts of two models.") \
    F (UINT, offset, _, .since = 4, .unit = "bytes", .doc = "Where to begin.") \
    F (UINT, length, _, .since = 4, .unit = "bytes", .doc = "How much at most; 0: the rest. Only HTTPS sends more than 1 MiB in one answer.") \
    F (STRING, file, _, .since = 5, .max = MODEL_FILE_NAME_MAX, \
       .doc = "One of the files of the model's folder; empty: all tensors, under the model's own names.") \
    F (BOOL, average, _, .since = 5, .doc = "The tensors have the values of the script's moving average.")
RECORD_DECLARE (model_file_query, MODEL_FILE_QUERY)

#define MODEL_FILE_PIECE(F) \
    F (BYTES, data, _, .since = 4, .max = MODEL_PIECE_BYTES_MAX, .doc = "Bytes of the file from the offset; none only at its end.") \
    F (STRING, model, _, .since = 4, .max = MODEL_ID_MAX, .doc = "The ID of the model.") \
    F (UINT, size, _, .since = 4, .unit = "bytes", .doc = "Size of the whole file.")
RECORD_DECLARE (model_file_piece, MODEL_FILE_PIECE)

#define MODEL_CHECKSUM_QUERY(F) \
    F (STRING, job_id, _, .since = 5, .min = 1, .max = 63, .doc = "The job.") \
    F (STRING, model, _, .since = 5, .max = MODEL_ID_MAX, .doc = "As in the download.") \
    F (STRING, file, _, .since = 5, .max = MODEL_FILE_NAME_MAX, .doc = "As in the download.") \
    F (BOOL, average, _, .since = 5, .doc = "As in the download.") \
    F (UINT, offset, _, .since = 5, .unit = "bytes", .doc = "Where the range begins.")
RECORD_DECLARE (model_checksum_query, MODEL_CHECKSUM_QUERY)

#define MODEL_CHECKSUM(F) \
    F (KEY, checksum, _, .since = 5, .doc = "The BLAKE2b-256 of the bytes from the offset.") \
    F (UINT, length, _, .since = 5, .unit = "bytes", \
       .doc = "How many it covers: at most 16 MiB, and fewer if the master reads slowly.")
RECORD_DECLARE (model_checksum, MODEL_CHECKSUM)

#define MODEL_CONTENTS_QUERY(F) \
    F (STRING, job_id, _, .since = 5, .min = 1, .max = 63, .doc = "The job.") \
    F (STRING, model, _, .since = 5, .max = MODEL_ID_MAX, .doc = "The ID of one of its models; empty: the newest.")
RECORD_DECLARE (model_contents_query, MODEL_CONTENTS_QUERY)

#define MODEL_CONTENTS(F) \
    F (STRING, model, _, .since = 5, .max = MODEL_ID_MAX, .doc = "The ID of the model.") \
    F (STRINGS, files, _, .since = 5, .max = MODEL_FILES_MAX, .doc = "The names of the files of its folder.") \
    F (STRING, left_out, _, .since = 5, .max = MODEL_NOTE_MAX, \
       .doc = "Which frozen tensors it lacks, and where they come from; empty: none.") \
    F (STRING, folder_note, _, .since = 5, .max = MODEL_NOTE_MAX, \
       .doc = "What its folder lacks, and why; empty: nothing.") \
    F (STRING, average, _, .since = 5, .max = MODEL_NOTE_MAX, \
       .doc = "The name of the moving average that it has; empty: none.")
RECORD_DECLARE (model_contents, MODEL_CONTENTS)
/* clang-format on */

/*  Returns whether a folder may have a file of this name. It has only letters, digits and "._-", is
    not hidden, and has an ending of data. So it neither leaves the folder nor replaces a program. */
bool model_file_name_is_safe (const char *name);
