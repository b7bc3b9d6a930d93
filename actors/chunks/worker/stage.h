/*  stage - collects the content of files in a folder that no task can reach

    Each chunk comes from the first place that has it:

    1. the staged file itself, if an earlier attempt was interrupted;
    2. the same file in another working directory (sources.h), unless it is one chunk that the cache has;
    3. the worker's cache;
    4. a master. It goes straight into the file, and into the cache only if the files are small.

    Wherever it comes from, it is compared with its name once. So nothing is flushed, and what an
    interrupted attempt has left needs no index.
*/
#pragma once

#include "actors/chunks/fetcher.h"
#include "actors/chunks/worker/sources.h"

/*  It fills the window, and leaves room in the fetcher for the files of other jobs. */
enum { STAGE_WAITING_MAX = WINDOW_MAX + 8 };

typedef struct {
    size_t file, chunk; /* indexes */
} chunk_place_t;

typedef struct {
    char *dir;         /* the names of the files in it are their indexes */
    const char *tasks; /* the folder of the working directories */
    uint64_t cache_bytes;
    chunk_store_t *cache;
    const bundle_entries_t *entries; /* NULL: it has not begun */
    uint64_t total_bytes, done_bytes;
    uint64_t unchecked_bytes; /* that were written since the disk was asked for room */
    bool resumed;             /* dir has existed */
    bool busy;                /* stage_fill can go on at once */
    bool wants_room;          /* it waits, until the owner has made room and cleared this */
    bool keep;                /* stage_free leaves dir for a later attempt */
    chunk_place_t next;       /* the chunk to look for */
    bool missing;             /* it must be fetched */
    bool entered;             /* what follows is that of its file */
    bool staged;              /* the staged file may have it */
    int source;               /* the file in another directory; -1: none */
    size_t next_source, misses;
    sources_t sources;
    bool has_sources; /* they were searched for */
    int fd; /* of the staged file that was used last; -1: none */
    size_t fd_file;
    chunk_place_t waiting[STAGE_WAITING_MAX];
    size_t waiting_count;
    nexus_error_t error;
} stage_t;

/*  The parent of dir exists. tasks is borrowed. */
void stage_init (stage_t *self, const char *dir, const char *tasks, uint64_t cache_bytes);
void stage_free (stage_t *self);

/*  Works for a short time. Returns 0 when all files are complete, -1, or 1: call it again after
    stage_take_end, or in the next turn if it is busy. entries are the same in each call. data has
    room for a chunk. */
int stage_fill (stage_t *self, const bundle_entries_t *entries, fetcher_t *fetcher, context_t *ctx,
                uint8_t *data, nexus_error_t *error);
void stage_take_end (stage_t *self, const fetched_t *end);
/*  Returns how many bytes the disk lacks for the files. */
uint64_t stage_find_lack (const stage_t *self);

/*  Opens the file of an entry, and creates it if it is missing. path gets its path, and has PATH_MAX
    bytes. Returns -1 with errno. */
int stage_open (const stage_t *self, size_t index, char *path);
