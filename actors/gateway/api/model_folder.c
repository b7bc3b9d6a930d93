/*  model_folder - the files that a model has as a folder */
#include "actors/gateway/api/model_folder.h"

#include "actors/protocol/messages/model_download.h"
#include "runtime/array.h"

static const char *const tensor_files[MODEL_ALIASES] = {
    [MODEL_ALIAS_WHOLE] = MODEL_WEIGHTS, [MODEL_ALIAS_ADAPTER] = MODEL_ADAPTER_WEIGHTS};

static bool has_alias (const model_index_t *index, size_t kind)
{
    for (size_t i = 0; i < index->tensor_count; i++)
        if (index->tensors[i].aliases[kind])
            return true;
    return false;
}

static bool has_own_names (const model_index_t *index)
{
    return !has_alias (index, MODEL_ALIAS_WHOLE) && !has_alias (index, MODEL_ALIAS_ADAPTER);
}

record_strings_t model_folder_list (const model_index_t *index, arena_t *arena)
{
    const char **names = arena_alloc (arena, (index->file_count + MODEL_ALIASES) * sizeof (*names));
    size_t count = 0;
    if (!names)
        return (record_strings_t){0};
    if (has_own_names (index))
        names[count++] = MODEL_WEIGHTS;
    for (size_t kind = 0; kind < MODEL_ALIASES; kind++)
        if (has_alias (index, kind))
            names[count++] = tensor_files[kind];
    for (size_t i = 0; i < index->file_count; i++)
        names[count++] = index->files[i].name;
    return (record_strings_t){names, count};
}

/*  Fills view->tensors, which has room for all. It gets none if the model has no such file. */
static void select_tensors (const model_index_t *index, const char *name, model_index_t *view)
{
    const bool takes_all = !*name || (strcmp (name, MODEL_WEIGHTS) == 0 && has_own_names (index));
    size_t kind = 0;
    while (kind < MODEL_ALIASES && strcmp (name, tensor_files[kind]) != 0)
        kind++;
    view->tensor_count = 0;
    for (size_t i = 0; i < index->tensor_count; i++) {
        model_tensor_t tensor = index->tensors[i];
        if (!takes_all)
            tensor.name = kind < MODEL_ALIASES ? tensor.aliases[kind] : NULL;
        if (*view->average && tensor.has_average) {
            tensor.offset = tensor.average;
            tensor.stored = tensor.dtype;
        }
        if (tensor.name)
            view->tensors[view->tensor_count++] = tensor;
    }
}

model_file_t *model_folder_open (const model_index_t *index, const char *name, bool average,
                                 const char *job_id, const char *model_id, nexus_error_t *error)
{
    if (average && !*index->average) {
        nexus_error_set (error, NEXUS_NOT_FOUND, "this model of job %s has no moving average",
                         job_id);
        return NULL;
    }
    for (size_t i = 0; i < index->file_count; i++)
        if (strcmp (name, index->files[i].name) == 0)
            return model_file_new_small (&index->files[i]);
    model_file_t *file = NULL;
    model_index_t view = *index;
    view.average = average ? index->average : "";
    view.tensors = memory_try (NULL, index->tensor_count * sizeof (model_tensor_t));
    if (!view.tensors) {
        nexus_error_set (error, NEXUS_EXHAUSTED, "no memory for %zu tensors", index->tensor_count);
        return NULL;
    }
    select_tensors (index, name, &view);
    if (!view.tensor_count)
        nexus_error_set (error, NEXUS_NOT_FOUND, "this model of job %s has no file \"%s\"", job_id,
                         name);
    else if (!model_tensors_sort (view.tensors, view.tensor_count))
        nexus_error_set (error, NEXUS_CORRUPT, "%s of job %s would have a name of a tensor twice",
                         name, job_id);
    else
        file = model_file_new (&view, job_id, model_id, error);
    free (view.tensors);
    return file;
}
