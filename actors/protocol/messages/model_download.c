/*  model_download - the input and the output of the operation that reads the file of a model */
#include "actors/protocol/messages/model_download.h"

/* clang-format off */
#define RECORD_SELF model_file_query_t
RECORD_DEFINE (model_file_query, 0, 0, "Which bytes of which model.", MODEL_FILE_QUERY)
#undef RECORD_SELF
#define RECORD_SELF model_file_piece_t
RECORD_DEFINE (model_file_piece, 0, 0, "A part of the safetensors file of a model.", MODEL_FILE_PIECE)
#undef RECORD_SELF
/* clang-format on */
