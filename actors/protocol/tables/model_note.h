/*  model_note - tells users by how much a model is behind its training, and why no newer one comes

    It compares the newest model with what the ranks have reported last (trained.h). Each model lacks the
    steps since the last exchange, and that of a running training lacks more. Neither is a fault. Pure.
*/
#pragma once

#include "actors/protocol/tables/job_models.h"

/*  As in a model_list. */
typedef struct {
    const char *text;
    bool is_behind;
} model_note_t;

/*  The text is constant, or in the arena. */
model_note_t model_note_write (const job_state_t *state, const job_models_t *row, arena_t *arena);

/*  Returns why no model can come as the job runs now, or NULL. */
const char *model_note_find_obstacle (const job_t *job, const job_models_t *row, arena_t *arena);
