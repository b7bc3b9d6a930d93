/*  workspace - what all parts of the task_files actor share: folders, the cache, and the masters */
#pragma once

#include "actors/chunks/fetcher.h"
#include "actors/chunks/task_files.h"

typedef struct {
    const task_files_args_t *args;
    const char *tasks, *unpack, *memory, *origins; /* paths */
    chunk_store_t *store;
    fetcher_t fetcher, checkpoints;     /* of files of jobs, and of checkpoints */
    int64_t sent_bytes, sent_ns;        /* of the last whole chunks: the rate of the uplink */
    uint8_t data[CHUNK_BYTES_MAX];
} workspace_t;

enum { TIMER_POLL, TIMER_UNPACK, TIMER_UPLOAD, TIMER_EXPIRE, TIMER_GROUP, TIMER_LISTEN };

/*  Returns the path of a rank's entry in a folder: its working directory, or its memory. */
static inline const char *workspace_path (const char *folder, const char *job_id, uint64_t rank,
                                          arena_t *arena)
{
    return arena_printf (arena, "%s/%s.%u", folder, job_id, (unsigned)rank);
}

