/*  model_download - the input and the output of the operations that read the files of a model */
#include "actors/protocol/messages/model_download.h"

/* clang-format off */
#define RECORD_SELF model_file_query_t
RECORD_DEFINE (model_file_query, 0, 0, "Which bytes of which model.", MODEL_FILE_QUERY)
#undef RECORD_SELF
#define RECORD_SELF model_file_piece_t
RECORD_DEFINE (model_file_piece, 0, 0, "A part of the safetensors file of a model.", MODEL_FILE_PIECE)
#undef RECORD_SELF
#define RECORD_SELF model_checksum_query_t
RECORD_DEFINE (model_checksum_query, 0, 0, "Which range of which file of a model.", MODEL_CHECKSUM_QUERY)
#undef RECORD_SELF
#define RECORD_SELF model_checksum_t
RECORD_DEFINE (model_checksum, 0, 0, "The checksum of a range of a model's file.", MODEL_CHECKSUM)
#undef RECORD_SELF
#define RECORD_SELF model_contents_query_t
RECORD_DEFINE (model_contents_query, 0, 0, "Which model.", MODEL_CONTENTS_QUERY)
#undef RECORD_SELF
#define RECORD_SELF model_contents_t
RECORD_DEFINE (model_contents, 0, 0, "What a model has, and what it lacks.", MODEL_CONTENTS)
#undef RECORD_SELF
/* clang-format on */

bool model_file_name_is_safe (const char *name)
{
    static const char signs[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-";
    static const char *const endings[] = {".safetensors", ".json", ".txt",      ".jinja",
                                          ".model",       ".spm",  ".tiktoken", ".codes"};
    const size_t size = strspn (name, signs);
    const char *ending = strrchr (name, '.');
    if (name[size] || size > MODEL_FILE_NAME_MAX || !ending || *name == '.' || *name == '-')
        return false;
    for (size_t i = 0; i < sizeof (endings) / sizeof (*endings); i++)
        if (strcmp (ending, endings[i]) == 0)
            return true;
    return false;
}
