/*  task_files_private - the state of the task_files actor, shared by its files

        task_files.c  the behaviour
        unpack.c      writes bundles into working directories
        pack.c        sends files to the masters
        pack_files.c  chooses these files, and cuts them into chunks
        expire.c      deletes old working directories

    The other files of this folder have headers of their own. A checkpoint passes choose_saves on its
    way to the masters, and restore, merge_saves and tree_writer on its way back.
*/
#pragma once

#include "actors/chunks/task_files.h"
#include "actors/chunks/worker/progress.h"
#include "actors/chunks/worker/restore.h"
#include "storage/boot_id.h"
#include "transport/link.h"

#include <limits.h>

typedef struct task_files task_files_t;

/*  ---- unpack.c ------------------------------------------------------------------------------ */

typedef struct {
    message_t *request;
    arena_t arena;
    const char *dir, *memory; /* paths */
    bool needs_files;         /* the directory does not exist yet */
    gather_t files;           /* the list of the job's files */
    tree_writer_t writer;     /* of these */
    restore_t restore;
    progress_t progress;
} unpack_t;

/*  A directory that was filled lately. */
typedef struct {
    char *marker;
    int64_t filled_ns;
} fresh_t;

/*  Deletes the working directories that a power failure may have damaged, and what a killed worker
    was unpacking. */
int unpack_recover (task_files_t *self, nexus_error_t *error);
/*  Reports progress, and forgets directories that are on disk by now. Call it every second. */
void unpack_poll (task_files_t *self, context_t *ctx);
void unpack_take (task_files_t *self, context_t *ctx, const message_t *message);
void unpack_take_end (task_files_t *self, context_t *ctx, const fetched_t *end);
void unpack_timer (task_files_t *self, context_t *ctx);
/*  Returns false if the reply is not for unpack.c. */
bool unpack_take_reply (task_files_t *self, context_t *ctx, const message_t *reply);
/*  Deletes what interrupted attempts have fetched long ago. */
void unpack_expire (task_files_t *self);
void unpack_stop (task_files_t *self);

/*  ---- pack.c -------------------------------------------------------------------------------- */

typedef enum { PACK_WAITING, PACK_FINDING, PACK_SENDING, PACK_RECORDING } pack_stage_t;

enum { PACK_AHEAD = 2 };

/*  A chunk that is not in the store, because this worker's disk is full, or because it belongs to a
    checkpoint. */
typedef struct {
    record_key_t name;
    int fd;           /* of its file; -1: open the path */
    const char *path; /* of its file, in the working directory; NULL: the bytes are in data */
    bool reused;      /* an earlier copy had it, so the masters should */
    uint64_t offset;
    const void *data;
    size_t size;
} unstored_t;

typedef struct {
    message_t *request;
    pack_stage_t stage;
    bundle_packed_t result;
    arena_t arena;              /* of the files and the result */
    ARRAY (record_key_t) names; /* all chunks */
    ARRAY (unstored_t) unstored;
    ARRAY (int) fds; /* files of a checkpoint, which the rank may delete meanwhile */
    const char *dir, *memory_path;
    task_memory_t memory;         /* with checkpoints: as it will be when they are recorded */
    bool changed;                 /* there is something to record */
    bool empty;                   /* ... but it only tells that this rank may save checkpoints */
    int64_t saved_ms;             /* when the checkpoint was written */
    int64_t found_ns;             /* when the masters were asked last which chunks they lack */
    int64_t next_ns;              /* the bandwidth for checkpoints allows no chunk before */
    uint64_t pace;                /* waits for that; 0: none */
    ARRAY (record_key_t) missing; /* the chunks that the masters lack */
    size_t next;                  /* the next one of these to send */
    uint64_t open[PACK_AHEAD];    /* correlations of the requests in progress; 0: none */
    int64_t asked_ns[PACK_AHEAD]; /* when they were sent ... */
    record_key_t asked;           /* ... and to which master */
    int64_t answer_ms;            /* how long the last one took */
    unsigned failures;            /* since the last success */
    uint64_t timer;               /* waits before it tries again; 0: none */
    size_t master;                /* which one is asked */
} pack_t;

/*  Cuts the files of the request into chunks. pack->changed tells whether there is anything to
    send. */
int pack_read_files (task_files_t *self, pack_t *pack, int64_t now_ms, nexus_error_t *error);
/*  Remembers how a copy of checkpoints has ended; error is NULL if it is recorded. */
void pack_remember (pack_t *pack, const nexus_error_t *error);
/*  Reads a chunk into self->data. Returns its size, or -1. */
int64_t pack_load_chunk (task_files_t *self, const pack_t *pack, const record_key_t *name,
                         nexus_error_t *error);

void pack_take (task_files_t *self, context_t *ctx, const message_t *message);
/*  Returns false if the reply is not for pack.c. */
bool pack_take_reply (task_files_t *self, context_t *ctx, const message_t *reply);
/*  Ends the copies of a rank's checkpoints that are in progress. */
void pack_cancel_copies (task_files_t *self, context_t *ctx, const char *job_id, uint64_t rank);
/*  Notes that the connection to a master has changed. Requests to it are sent again. */
void pack_take_peer (task_files_t *self, context_t *ctx, const peer_event_t *event);
void pack_timer (task_files_t *self, context_t *ctx);
void pack_pace (task_files_t *self, context_t *ctx);
void pack_stop (task_files_t *self, context_t *ctx);

/*  ---- expire.c ------------------------------------------------------------------------------ */

/*  Asks "executor" which directories are in use. */
void expire_begin (task_files_t *self, context_t *ctx);
bool expire_take_reply (task_files_t *self, context_t *ctx, const message_t *reply);

/*  ---- task_files.c -------------------------------------------------------------------------- */

/*  Returns the path of a rank's entry in a folder: its working directory, or its memory. */
const char *task_files_path (const char *folder, const char *job_id, uint64_t rank, arena_t *arena);

struct task_files {
    const task_files_args_t *args;
    char *tasks, *unpack, *memory; /* paths */
    chunk_store_t *store;
    fetcher_t fetcher, checkpoints; /* of files of jobs, and of checkpoints */
    uint64_t unpack_timer;          /* 0: none */
    ARRAY (unpack_t *) unpacks;
    ARRAY (pack_t *) packs;             /* the first one is sent now */
    ARRAY (record_key_t) older_masters; /* that get chunks on the control connection */
    uint64_t expire_request;
    uint64_t unpacked; /* number of directories that were filled */
    ARRAY (fresh_t) fresh;
    char boot_id[BOOT_ID_MAX];
    uint8_t data[CHUNK_BYTES_MAX];
};

enum { TIMER_POLL, TIMER_UNPACK, TIMER_PACK, TIMER_PACE, TIMER_EXPIRE };
