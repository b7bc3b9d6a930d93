/*  part_loader - fetches chunks of a saved model from the masters for an aggregator on this worker */
#pragma once

#include "actors/chunks/worker/workspace.h"

typedef struct {
    workspace_t *space;
    ARRAY (message_t *) requests; /* part_chunk_fetch, the oldest first */
} part_loader_t;

/*  Takes a part_chunk_fetch. Its reply follows when the masters have answered. */
void part_loader_take_request (part_loader_t *self, context_t *ctx, const message_t *request);
/*  Call it after each fetch of any module, because these share the room in the fetcher. */
void part_loader_take_end (part_loader_t *self, context_t *ctx, const fetched_t *end);
void part_loader_stop (part_loader_t *self);
