/*  outgoing - the files of a bundle that is being sent, and their chunks

    The files are read in small steps, the smallest file first, and each chunk is hashed once. Its
    bytes are not kept: a chunk that must be sent is read again, usually from the page cache.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"

/*  An open file that travels in another form than it has on disk. */
typedef struct {
    const bundle_file_t *entry;     /* has the size without the gap; NULL: there is no such file */
    int fd;                         /* borrowed */
    uint64_t gap_offset, gap_bytes; /* whole chunks that are left out */
    uint64_t mark_offset;           /* this byte of the first chunk travels as 1; 0: none */
    /*  Of the first chunks. The masters should have those that are not zero, so they are not read. */
    const record_key_t *names;
    size_t name_count;
} file_view_t;

/*  A regular file. */
typedef struct {
    bundle_file_t *entry; /* gets its chunks when it has been read */
    int fd;               /* -1: it is opened for each chunk */
    bool reused;     /* an earlier copy has named its chunks, so the masters should have them */
    bool kept;       /* it stays on this worker */
    int64_t sent_ns; /* for how long its chunks were on their way */
} source_t;

/*  A chunk, and whether the masters have it. */
typedef struct {
    record_key_t name;
    source_t *source; /* NULL: its bytes are in data */
    union {
        uint64_t offset;
        const void *data;
    };
    uint32_t size;
    bool stored;
    bool given; /* its name is from the view, so the file may have other bytes */
} piece_t;

typedef struct {
    const char *dir; /* the working directory */
    arena_t *arena;
    bool live;              /* the rank may be writing; only logs may change while they are read */
    bool careful;           /* hash each chunk again before it is sent */
    file_view_t view;
    ARRAY (source_t) files; /* the smallest first */
    ARRAY (piece_t) pieces; /* as far as they are named; those in memory come last */
    size_t current;         /* the first file that is not read completely */
    uint64_t offset;        /* in that file */
    uint64_t read_bytes;    /* of all files */
} outgoing_t;

/*  Takes the regular files among the entries, which must not move any more. Set dir, arena,
    live and view first. The largest live files are opened now, because the rank may delete them before they
    are sent. */
int outgoing_open (outgoing_t *self, bundle_entries_t *entries, nexus_error_t *error);
void outgoing_close (outgoing_t *self);

static inline bool outgoing_is_read (const outgoing_t *self)
{
    return self->current == self->files.count;
}

/*  Returns true if the masters should get this chunk. */
static inline bool piece_travels (const piece_t *piece)
{
    return !piece->source || !piece->source->kept;
}

/*  Names some more chunks. room has CHUNK_BYTES_MAX bytes. Bytes that are appended to a file
    meanwhile don't travel. */
int outgoing_read_more (outgoing_t *self, uint8_t *room, nexus_error_t *error);
/*  Adds a chunk that is in memory. A bundle_chunk_fn for a outgoing_t. */
int outgoing_add_chunk (void *outgoing, const record_key_t *name, const void *data, size_t size,
                        nexus_error_t *error);
/*  Removes all such chunks. */
void outgoing_drop_chunks (outgoing_t *self);

/*  Reads a chunk into room. Returns -1 if its file has changed. */
int outgoing_load (const outgoing_t *self, const piece_t *piece, uint8_t *room,
                   nexus_error_t *error);
/*  Returns the size of the files that are not kept, and how much of it the masters have. */
uint64_t outgoing_count_travelling (const outgoing_t *self);
uint64_t outgoing_count_stored (const outgoing_t *self);
/*  Waits until all files, or only the kept ones, are on disk. Returns -1 if one can't be flushed. */
int outgoing_flush (const outgoing_t *self, bool only_kept);
