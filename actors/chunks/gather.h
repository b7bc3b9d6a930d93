/*  gather - brings the chunks of a bundle into the local store

    Either the list of files, which consists of chunks itself, or chunks that the owner names. The owner
    calls gather_continue at the start and after each end of a fetch.
*/
#pragma once

#include "actors/chunks/fetcher.h"

typedef enum { GATHER_FIRST, GATHER_PARTS, GATHER_FILES, GATHER_COMPLETE } gather_stage_t;

typedef struct {
    record_key_t name; /* of the bundle */
    bool files;        /* false: it brings the list */
    bool local;        /* fail instead of fetching what the store lacks */
    const char *part;  /* of a copy of checkpoints (model.h): no other files count; NULL: all */
    gather_stage_t stage;
    arena_t arena;
    record_bytes_t parts; /* the names of the list's chunks, if it has more than one */
    bundle_t bundle;      /* complete from GATHER_FILES on */
    uint64_t bytes;       /* size of all files */
    record_key_t *names;  /* the chunks of this stage */
    size_t count, next;
    size_t waiting_count;
    record_key_t waiting[WINDOW_MAX];
    unsigned damaged; /* how often a chunk could not be read after all */
    nexus_error_t error;
} gather_t;

void gather_init (gather_t *self, const record_key_t *bundle);
/*  Prepares to fetch these chunks, which the caller keeps. */
void gather_init_chunks (gather_t *self, record_key_t *names, size_t count);
void gather_free (gather_t *self);

/*  Returns all chunks of a bundle whose list is complete, sorted and each once. The caller frees
    them. */
record_key_t *gather_list_chunks (const gather_t *self, size_t *ret_count);

/*  Returns 1 if it waits for fetches, 0 if everything is in the store, or -1 if it has failed
    (self->error). */
int gather_continue (gather_t *self, fetcher_t *fetcher, context_t *ctx);
/*  Notes the end of a fetch. Call gather_continue afterwards. */
void gather_take_end (gather_t *self, const fetched_t *end);
