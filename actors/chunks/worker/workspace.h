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
    uint64_t lane_rate;                 /* bytes a second of tensors, when they last filled it */
    uint8_t data[CHUNK_BYTES_MAX];
} workspace_t;

enum { TIMER_POLL, TIMER_UNPACK, TIMER_UPLOAD, TIMER_EXPIRE, TIMER_GROUP, TIMER_LISTEN };

/*  Returns the bytes a second of the uplink, or 0 if they are not known. */
static inline uint64_t workspace_find_rate (const workspace_t *self)
{
    return self->sent_bytes ? (uint64_t)(self->sent_bytes * 1000 / (NS_TO_MS (self->sent_ns) + 1))
                            : self->lane_rate;
}

/*  Returns the path of a rank's entry in a folder: its working directory, or its memory. */
static inline const char *workspace_path (const char *folder, const char *job_id, uint64_t rank,
                                          arena_t *arena)
{
    return arena_printf (arena, "%s/%s.%u", folder, job_id, (unsigned)rank);
}

