/*  disk_room - keeps space free for what a node cannot do without, such as the Raft log */
#pragma once

#include "runtime/error.h"

#include <stdint.h>

/*  What other data leaves free on the file system of a master, if that is less than a tenth of
    it. */
#define DISK_ROOM_MASTER (UINT64_C (1) << 30)

/*  Returns -1 with an error if less than a tenth of the file system that contains dir would be free
    after size bytes are written there, and less than reserve_max. The same holds for a tenth of the
    number of files. The code is NEXUS_UNAVAILABLE, because other nodes may have room. */
int disk_room_check (const char *dir, uint64_t size, uint64_t reserve_max, nexus_error_t *error);
/*  Returns the largest size that disk_room_check allows; INT64_MAX if the file system does not tell. */
uint64_t disk_room (const char *dir, uint64_t reserve_max);
