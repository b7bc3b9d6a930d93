/*  task_files - the actor that handles the files of tasks on a worker

    - It writes the files of a job into the working directory of a rank. It fetches their chunks from
      the masters over the worker's connections, and keeps them for other ranks and later jobs. Many
      ranks of one job fetch them once.
    - It sends outputs and checkpoints to the masters, and records them in the ledger.
    - It sends the parts of a model that the aggregators of this worker have, and fetches those that they lack.
    - It serves the outputs that do not fit on the masters.
    - It deletes old working directories, and the states of trainings whose job has ended.

        DIR/chunks           fetched chunks (storage/chunk_store.h)
        DIR/partial          files that are being fetched (stage.h)
        DIR/unpack           working directories that are being filled
        DIR/tasks/JOB.RANK   working directories
        DIR/memory/JOB.RANK  whose each is, and what was copied of it (task_memory.h)
        DIR/origins/JOB.RANK which run has written its files (origins.h)
        DIR/kept, sending    its outputs that the masters don't have (kept_files.h)

    A working directory is filled completely before it gets its name, and only once: a rank that
    restarts on the same worker finds the directory as its last run has left it. Only the
    checkpoints are brought up to date (restore.h).

    Receives: bundle_unpack, bundle_pack; kept_chunk_get from masters; peer_event from "link";
    link_load from "lane"; part_save and part_saved from workers; part_holders from "aggregator";
    part_chunk_fetch from "shard". The disk can be slow, so the actor has its own thread.
    Its code is in worker/.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"
#include "actors/protocol/messages/config.h"
#include "runtime/behaviour.h"

/*  All pointers are borrowed. */
typedef struct {
    const char *dir;  /* the worker's */
    const char *name; /* the worker's */
    const task_files_config_t *config;
    /*  Makes the user of tasks the owner of an open file. Returns -1 with errno. */
    int (*give) (const void *owner, int fd);
    const void *owner;
} task_files_args_t;

extern const behaviour_t task_files_behaviour;
