/*  model_reader - the operations that read the files of a model, piece by piece

    The first call for a file opens it: it reads the list of the checkpoint's chunks and the index of
    its tensors. The master remembers both for the next calls, which read a few chunks each.
*/
#pragma once

#include "runtime/array.h"
#include "runtime/behaviour.h"

typedef struct call call_t;
typedef ARRAY (struct open_model *) open_models_t; /* the one that was used last comes last */

int api_read_model_file (call_t *call);
int api_read_model_checksum (call_t *call);
int api_read_model_contents (call_t *call);

/*  Forgets the models that were not read lately. */
void open_models_expire (open_models_t *self, const context_t *ctx);
void open_models_free (open_models_t *self);
