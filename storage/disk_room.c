/*  disk_room - keeps space free for what a node cannot do without, such as the Raft log */
#include "storage/disk_room.h"

#include <inttypes.h>
#include <stdbool.h>
#include <sys/statvfs.h>

static uint64_t find_reserve (const struct statvfs *status, uint64_t reserve_max)
{
    uint64_t reserve = (uint64_t)status->f_blocks * status->f_frsize / 10;
    return reserve < reserve_max ? reserve : reserve_max;
}

static bool lacks_inodes (const struct statvfs *status)
{
    return status->f_files && status->f_favail < status->f_files / 10;
}

uint64_t disk_room (const char *dir, uint64_t reserve_max)
{
    struct statvfs status;
    if (statvfs (dir, &status) || !status.f_blocks)
        return INT64_MAX;
    uint64_t free_bytes = (uint64_t)status.f_bavail * status.f_frsize;
    uint64_t reserve = find_reserve (&status, reserve_max);
    return lacks_inodes (&status) || free_bytes < reserve ? 0 : free_bytes - reserve;
}

int disk_room_check (const char *dir, uint64_t size, uint64_t reserve_max, nexus_error_t *error)
{
    struct statvfs status;
    if (statvfs (dir, &status) || !status.f_blocks)
        return 0;
    uint64_t free_bytes = (uint64_t)status.f_bavail * status.f_frsize;
    uint64_t reserve = find_reserve (&status, reserve_max);
    if (lacks_inodes (&status))
        return nexus_error_set (error, NEXUS_UNAVAILABLE,
                                "%.300s: this file system can hold only %" PRIu64
                                " more files; delete some there",
                                dir, (uint64_t)status.f_favail);
    if (free_bytes >= reserve + size)
        return 0;
    return nexus_error_set (error, NEXUS_UNAVAILABLE,
                            "%.300s: only %" PRIu64
                            " MiB are free on this file system, and files of "
                            "jobs leave %" PRIu64 " MiB free; make room there",
                            dir, free_bytes >> 20, reserve >> 20);
}
