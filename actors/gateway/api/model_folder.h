/*  model_folder - the files that a model has as a folder

    A folder has small files, such as a configuration, and one or two files of tensors. If the index gives
    no tensor an alias, that is MODEL_WEIGHTS with all tensors. The functions use no file.
*/
#pragma once

#include "actors/gateway/api/model_file.h"

/*  Returns the names of the files. They are in the arena, or belong to the index. */
record_strings_t model_folder_list (const model_index_t *index, arena_t *arena);

/*  Lays out one of these files; with the name "", the file of all tensors under the model's own names.
    average: the tensors have the values of the moving average. Returns NULL with NEXUS_NOT_FOUND if the
    model lacks the file or the average, with NEXUS_CORRUPT, or with NEXUS_EXHAUSTED. */
model_file_t *model_folder_open (const model_index_t *index, const char *name, bool average,
                                 const char *job_id, const char *model_id, nexus_error_t *error);
