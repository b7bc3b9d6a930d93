/*  model - chooses a model of a job, and downloads it into a file or a folder

    A file gets its name when it is whole and checked. Until then it is PATH.part, which grows at its
    end. Its first bytes name its model, so a later download knows whether it can continue there. The
    Python package does the same, and each continues the other's work.
*/
#pragma once

#include "actors/protocol/messages/model.h"
#include "cli/client/client.h"

typedef struct {
    const char *job_id;
    int64_t at;         /* the progress of the model; -1: the newest */
    bool fresh;         /* a running job saves a new one first */
    int64_t timeout_ms; /* of the wait for it; 0: none */
    bool stale;         /* see client_set_stale */
    bool average;       /* take the moving average that the script keeps */
    const char *path;   /* a folder if it is one, or ends with a slash */
} model_order_t;

/*  Gets the models of a job. Their memory is in the arena. */
int model_read_list (client_t *client, const char *job_id, arena_t *arena, model_list_t *ret_list,
                     nexus_error_t *error);

/*  Returns whether a file is the whole download of this model. */
bool model_is_in_file (const saved_model_t *model, const char *path);

/*  Writes the file or the folder. Tells on standard error what it waits for, how far it is, and what
    the model lacks. The memory of *ret_model is in the arena. */
int model_take (client_t *client, const model_order_t *order, arena_t *arena,
                saved_model_t *ret_model, nexus_error_t *error);
