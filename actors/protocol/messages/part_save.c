/*  part_save - defines the messages with which the aggregators put a model on the masters */
#include "actors/protocol/messages/part_save.h"

/* clang-format off */
RECORD_ENUM_DEFINE (part_state, PART_STATES)
#define RECORD_SELF part_holders_get_t
RECORD_DEFINE (part_holders_get, 0, 0, "Asks where the parameters of a job are.", PART_HOLDERS_GET)
#undef RECORD_SELF
#define RECORD_SELF part_holders_t
RECORD_DEFINE (part_holders, 0, 0, "Where the parameters of a job are.", PART_HOLDERS)
#undef RECORD_SELF
#define RECORD_SELF part_tensor_t
RECORD_DEFINE (part_tensor, 0, 0, "Parameters that the aggregators have.", PART_TENSOR)
#undef RECORD_SELF
#define RECORD_SELF part_save_t
RECORD_DEFINE (part_save, 1130, RECORD_DATA_PLANE, "Asks a worker to send an aggregator's part of the model to the masters.", PART_SAVE)
#undef RECORD_SELF
#define RECORD_SELF part_saved_t
RECORD_DEFINE (part_saved, 1131, RECORD_DATA_PLANE, "How far a part of the model is on its way to the masters.", PART_SAVED)
#undef RECORD_SELF
#define RECORD_SELF part_chunk_get_t
RECORD_DEFINE (part_chunk_get, 0, 0, "Reads a chunk of parameters for a checkpoint.", PART_CHUNK_GET)
#undef RECORD_SELF
#define RECORD_SELF part_chunk_fetch_t
RECORD_DEFINE (part_chunk_fetch, 0, 0, "Fetches a chunk of parameters from the masters.", PART_CHUNK_FETCH)
#undef RECORD_SELF
#define RECORD_SELF part_chunk_t
RECORD_DEFINE (part_chunk, 0, 0, "A chunk of parameters for a checkpoint.", PART_CHUNK)
#undef RECORD_SELF
/* clang-format on */
