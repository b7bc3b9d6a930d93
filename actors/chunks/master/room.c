/*  room - how much more this master can store

    The operator's limit and the disk both count. The reserve on the disk grows with the store: a small
    job still fits on a disk that others have almost filled, and large ones leave the Raft log and its
    snapshots more than the minimum at which these stop. */
#include "actors/chunks/master/chunks_private.h"

#include "runtime/record/units.h"
#include "storage/disk_room.h"

enum {
    RECENT_MS = 3000,
    RESERVE_PART = 8, /* the reserve grows by this part of the store */
    JOBS_PART = 16    /* workers leave this part of the limit to new jobs ... */
};
#define JOBS_BYTES_MAX  (UINT64_C (64) << 20) /* ... but no more than this */
#define LISTS_BYTES_MAX (UINT64_C (64) << 20)

static uint64_t least (uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t find_limit (const chunks_t *self)
{
    const files_config_t *config = self->args->config;
    return least (self->args->checkpoints ? config->checkpoint_bytes : config->bytes_max,
                  INT64_MAX);
}

uint64_t room_store_limit (const chunks_t *self)
{
    return find_limit (self) + UINT64_C (2) * BUNDLE_LIST_BYTES_MAX;
}

static uint64_t find_room_in_limit (const chunks_t *self)
{
    return find_limit (self) - least (chunk_store_bytes (self->store), find_limit (self));
}

/*  On a small disk, the reserve is the least that the store itself leaves. Lists of files need room
    beyond that: a master that cannot fetch them deletes nothing, and would stay full for ever. */
static uint64_t find_room_on_disk (const chunks_t *self)
{
    uint64_t part = chunk_store_bytes (self->store) / RESERVE_PART;
    uint64_t most = disk_room (self->args->dir, DISK_ROOM_MASTER);
    return least (disk_room (self->args->dir, DISK_ROOM_MASTER + part),
                  most - least (most, least (part, LISTS_BYTES_MAX)));
}

uint64_t room_find (const chunks_t *self)
{
    return least (find_room_in_limit (self), find_room_on_disk (self));
}

static uint64_t find_room_for_jobs (const chunks_t *self)
{
    return self->args->checkpoints ? 0 : least (find_limit (self) / JOBS_PART, JOBS_BYTES_MAX);
}

bool room_allows (const chunks_t *self, size_t size, bool from_worker)
{
    return room_find (self) >= size + (from_worker ? find_room_for_jobs (self) : 0);
}

/*  With several masters, the others may have larger disks, and be a majority. */
static uint64_t find_capacity (const chunks_t *self)
{
    uint64_t disk = chunk_store_bytes (self->store) + self->room.spare_bytes +
                    disk_room (self->args->dir, DISK_ROOM_MASTER);
    return self->fetcher.alone ? least (find_limit (self), disk) : find_limit (self);
}

uint64_t room_for_job (const chunks_t *self)
{
    return least (least (self->args->config->job_bytes, BUNDLE_BYTES_MAX), find_capacity (self));
}

uint64_t room_for_run (const chunks_t *self)
{
    uint64_t capacity = find_capacity (self);
    /*  A checkpoint stays until the next one is complete. */
    uint64_t bytes = self->args->checkpoints
                         ? least (capacity, find_limit (self) / 2)
                         : capacity - least (capacity, find_room_for_jobs (self));
    return least (bytes, BUNDLE_BYTES_MAX);
}

uint64_t room_left_for_run (const chunks_t *self, context_t *ctx)
{
    /*  Jobs may have ended since the last comparison, unless that was a moment ago. */
    bool recent = context_now (ctx) < self->room.made_ns + MS_TO_NS (RECENT_MS);
    uint64_t needed = self->room.used[USE_OUTPUTS] + (recent ? self->room.used[USE_JOBS] : 0);
    uint64_t all = least (room_find (self) + chunk_store_bytes (self->store) + self->room.spare_bytes,
                          find_limit (self));
    uint64_t taken = self->args->checkpoints ? 0 : needed + find_room_for_jobs (self);
    return least (all - least (all, taken), room_for_run (self));
}

bool room_lacks_disk (const chunks_t *self)
{
    return find_room_on_disk (self) < find_room_in_limit (self);
}

void room_explain (const chunks_t *self, nexus_error_t *error)
{
    const uint64_t *used = self->room.used;
    bool disk = room_lacks_disk (self);
    if (self->args->checkpoints) {
        nexus_error_set (error, NEXUS_EXHAUSTED,
                         "the space of a master for checkpoints is full (%s): free it with nexus job "
                         "purge (see nexus storage), or %s",
                         figure_bytes (chunk_store_bytes (self->store)).text,
                         disk ? "make room on its disk" : "raise files.checkpoints of the masters");
        return;
    }
    nexus_error_set (
        error, NEXUS_EXHAUSTED,
        "the store for files of jobs is full: delete those of ended jobs with nexus job "
        "purge, or %s. It has %s of outputs, %s of jobs that have not ended, and %s "
        "of uploads; nexus storage lists the owners",
        disk ? "make room on the disk of the masters" : "raise files.size of the masters",
        figure_bytes (used[USE_OUTPUTS]).text, figure_bytes (used[USE_JOBS]).text,
        figure_bytes (used[USE_OTHER]).text);
}

void room_note_refusal (chunks_t *self)
{
    self->room.refused_ms = chunk_store_now_ms ();
    self->room.pause_ns = 0;
}
