/*  chunk_store - keeps chunks of files in a directory

        DIR/NAME         a chunk; NAME is its hash (chunk_name.h) as 64 hex digits
        DIR/part.RANDOM  a chunk that is being written

    There is no index. A chunk is written under a temporary name and then renamed, in a durable store
    after it is on disk, so a crash leaves complete chunks only. A read checks the bytes against the name; a damaged chunk is deleted.
    The modification time of a file says when the chunk was last used.

    One thread uses a store at a time.
*/
#pragma once

#include "storage/chunk_name.h"

typedef struct chunk_store chunk_store_t;

typedef struct {
    uint64_t bytes_max; /* the limit for all chunks together */
    bool durable;       /* flush chunks to disk: see chunk_store_flush */
    bool evict; /* a cache: if it or the disk is full, delete what was not used for longest */
} chunk_store_config_t;

/*  Opens the store. Creates DIR if its parent exists, and deletes incomplete chunks. */
chunk_store_t *chunk_store_open (const char *dir, const chunk_store_config_t *config,
                                 nexus_error_t *error);
void chunk_store_close (chunk_store_t **self_p);

/*  Stores a chunk, and marks it as used. Replaces a damaged one. Returns -1 if the store is full
    (NEXUS_EXHAUSTED), if the disk has no room (NEXUS_UNAVAILABLE), or if it fails. */
int chunk_store_put (chunk_store_t *self, const record_key_t *name, const void *data, size_t size,
                     nexus_error_t *error);
/*  Makes all stored chunks durable, if the store's configuration says so. One call serves many
    chunks. */
int chunk_store_flush (chunk_store_t *self, nexus_error_t *error);

/*  Reads a chunk into out, which has CHUNK_BYTES_MAX bytes. Returns its size, or -1.
    NEXUS_NOT_FOUND: it is not here. NEXUS_CORRUPT: it was damaged, and is deleted now. */
int64_t chunk_store_read (chunk_store_t *self, const record_key_t *name, void *out,
                          nexus_error_t *error);

/*  Does the same, but does not compare the bytes with the name: for a receiver that does. */
int64_t chunk_store_read_unchecked (chunk_store_t *self, const record_key_t *name, void *out,
                                    nexus_error_t *error);

/*  Returns whether the store has the chunk, without reading it. */
bool chunk_store_has (const chunk_store_t *self, const record_key_t *name);
/*  Marks a chunk as used now. Returns false if the store does not have it, or not durably. */
bool chunk_store_use (chunk_store_t *self, const record_key_t *name);

/*  Returns whether a chunk stays. used_ms is on the clock of chunk_store_now_ms. */
typedef bool chunk_keep_fn (void *context, const record_key_t *name, uint64_t size,
                            int64_t used_ms);
/*  Deletes the chunks that keep does not want. Returns their number. */
size_t chunk_store_sweep (chunk_store_t *self, chunk_keep_fn *keep, void *context);

/*  Returns the time of day, in ms since 1970, with which files are marked as used. */
int64_t chunk_store_now_ms (void);

/*  Returns the size of all chunks in bytes. */
uint64_t chunk_store_bytes (const chunk_store_t *self);
