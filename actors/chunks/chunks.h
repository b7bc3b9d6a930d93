/*  chunks - the actor that keeps the files of jobs on a master

    It runs twice: "chunks" has the files that travel with jobs and their outputs, "checkpoints" has
    copies of the newest checkpoints of ranks. They share no disk space, no bandwidth and no thread,
    because checkpoints are large, and are soon replaced by others.

    It stores chunks of files (actors/protocol/messages/bundle.h) on disk, outside the Raft log.

    - A chunk that a client or a worker sends is stored here and copied to the other masters. The
      sender gets its reply when a majority of the voting masters has the chunk on disk.
    - If a chunk is missing or damaged here, it is fetched from another master.
    - Every few minutes, and when a master connects, it compares the store with the ledger. It
      fetches what jobs need, and deletes the files of jobs that ended a week ago. A checkpoint is deleted
      soon after a newer one has replaced it, unless the ledger lists it as a model.
    - If the store or its disk is full, the files of jobs that have ended and of failed uploads are
      deleted at once. Outputs are only deleted by a purge (actors/protocol/tables/purge.h).
      Then models give way (actors/protocol/tables/job_models.h).
    - The operator can limit the bandwidth of chunks that other nodes read.

    Receives: file_chunk_put, file_chunk_get, file_chunks_find, bundle_check, run_files,
    rank_copies_get, store_usage_get; peer_event from "link". The disk can be slow, so the actor has its
    own thread. Its code is in master/.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"
#include "actors/protocol/messages/config.h"
#include "runtime/behaviour.h"
#include "storage/tables.h"

typedef struct {
    const char *name; /* of the actor: "chunks" or "checkpoints" */
    const char *dir;  /* of the store */
    bool checkpoints;
    tables_t *tables; /* of the ledger; read only */
    const files_config_t *config;
    const master_t *masters; /* as configured: used until the ledger lists them */
    size_t master_count;
} chunks_args_t;

extern const behaviour_t chunks_behaviour;
