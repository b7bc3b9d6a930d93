/*  task_files_private - the state of the task_files actor, shared by its files

        task_files.c  the behaviour
        unpack.c      writes bundles into working directories
        pack.h        sends files to the masters
        group_fetch.h fetches the checkpoint of a training for a rank that runs
        expire.c      deletes old working directories

    The other files of this folder have headers of their own. A checkpoint passes choose_saves on its
    way to the masters, and restore, merge_saves and tree_writer on its way back.
*/
#pragma once

#include "actors/chunks/task_files.h"
#include "actors/chunks/worker/group_fetch.h"
#include "actors/chunks/worker/progress.h"
#include "actors/chunks/worker/kept_files.h"
#include "actors/chunks/worker/pack.h"
#include "actors/chunks/worker/restore.h"
#include "storage/boot_id.h"
#include "transport/link.h"

#include <limits.h>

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
/*  Flushes the directory JOB.RANK if it was filled lately, so that unpack_recover leaves it. */
void unpack_flush (task_files_t *self, const char *name);
/*  Reports progress, and forgets directories that are on disk by now. Call it every second. */
void unpack_poll (task_files_t *self, context_t *ctx);
void unpack_take (task_files_t *self, context_t *ctx, const message_t *message);
void unpack_take_end (task_files_t *self, context_t *ctx, const fetched_t *end);
/*  Returns true if a rank waits for room on the disk, and deleting so many bytes would be enough. */
bool unpack_needs_room (const task_files_t *self, uint64_t bytes_max);
/*  Lets these ranks go on: what could be deleted is gone. */
void unpack_take_room (task_files_t *self, context_t *ctx);
void unpack_timer (task_files_t *self, context_t *ctx);
/*  Returns false if the reply is not for unpack.c. */
bool unpack_take_reply (task_files_t *self, context_t *ctx, const message_t *reply);
/*  Deletes what interrupted attempts have fetched long ago. */
void unpack_expire (task_files_t *self);
void unpack_stop (task_files_t *self);

/*  ---- expire.c ------------------------------------------------------------------------------ */

typedef struct {
    char name[NAME_MAX + 1];
    uint64_t bytes;
    int64_t changed_s;
    int64_t idle_ns; /* since then it was found unused and unchanged at each look */
} old_dir_t;
typedef ARRAY (old_dir_t) old_dirs_t;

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
    ARRAY (pack_t *) packs;                /* the first one is sent now */
    ARRAY (record_key_t) older_masters;    /* that get chunks on the control connection */
    ARRAY (group_fetch_t *) group_fetches; /* one for each rank that runs */
    uint64_t group_timer;                  /* 0: none */
    kept_files_t kept;
    uint64_t expire_request;
    old_dirs_t unused; /* at the last look, by name */
    uint64_t unpacked; /* number of directories that were filled */
    ARRAY (fresh_t) fresh;
    char boot_id[BOOT_ID_MAX];
    uint8_t data[CHUNK_BYTES_MAX];
};

enum { TIMER_POLL, TIMER_UNPACK, TIMER_PACK, TIMER_PACE, TIMER_EXPIRE, TIMER_GROUP };
