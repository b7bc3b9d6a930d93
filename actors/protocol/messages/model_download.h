/*  model_download - the input and the output of the operation that reads the file of a model */
#pragma once

#include "runtime/record/record.h"

enum { MODEL_ID_MAX = 64, MODEL_PIECE_BYTES_MAX = 1 << 20 };

/* clang-format off */
#define MODEL_FILE_QUERY(F) \
    F (STRING, job_id, _, .since = 4, .min = 1, .max = 63, .doc = "The job.") \
    F (STRING, model, _, .since = 4, .max = MODEL_ID_MAX, .doc = "The ID of one of its models; empty: the newest. An offset needs it, so that no file has parts of two models.") \
    F (UINT, offset, _, .since = 4, .unit = "bytes", .doc = "Where to begin.") \
    F (UINT, length, _, .since = 4, .unit = "bytes", .doc = "How much at most; 0: the rest. Only HTTPS sends more than 1 MiB in one answer.")
RECORD_DECLARE (model_file_query, MODEL_FILE_QUERY)

#define MODEL_FILE_PIECE(F) \
    F (BYTES, data, _, .since = 4, .max = MODEL_PIECE_BYTES_MAX, .doc = "Bytes of the file from the offset; none only at its end.") \
    F (STRING, model, _, .since = 4, .max = MODEL_ID_MAX, .doc = "The ID of the model.") \
    F (UINT, size, _, .since = 4, .unit = "bytes", .doc = "Size of the whole file.")
RECORD_DECLARE (model_file_piece, MODEL_FILE_PIECE)
/* clang-format on */
