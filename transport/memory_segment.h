/*  memory_segment - one large memory file that a worker shares with tasks

    The file is sparse: only pages that were used take memory. It can't be shortened, so a task
    can't make the worker fail with SIGBUS in that way. The other way is a page that the system
    can't provide. So pages are prepared (memory_segment_prepare) before the worker touches them.

    Needs Linux 5.14 (MADV_POPULATE_READ). Thread-safe, except for the first and the last function.
*/
#pragma once

#include "runtime/error.h"

#include <stdbool.h>
#include <stdint.h>

typedef struct {
    uint8_t *data;
    size_t size;
    int fd;            /* what tasks get */
    bool writable;     /* by the worker; then tasks only read */
    uint8_t *prepared; /* a flag for each MiB; atomic */
} memory_segment_t;

/*  Creates the file and maps it. writable: for the worker; then fd is read-only. Returns -1 with an
    error on failure. */
int memory_segment_init (memory_segment_t *self, bool writable, nexus_error_t *error);
/*  Maps the file of a segment of the worker's former process, and takes over fd. Returns -1 and closes
    fd on failure: a system that may refuse pages allows no second mapping for writing. */
int memory_segment_adopt (memory_segment_t *self, int fd, bool writable);
/*  Unmaps the file. Its memory is free when no task has it mapped. */
void memory_segment_clear (memory_segment_t *self);

/*  Call it after the task has mapped a segment that it writes, and before the first prepare. From
    now on no process can map the file for writing again, or remove pages from it.
    Returns -1 if the task has prevented that; then the segment must not be used. */
int memory_segment_seal (memory_segment_t *self);

/*  Makes sure that these bytes have pages, and that this process can reach them without page
    faults. Returns -1 if there is no memory. */
int memory_segment_prepare (memory_segment_t *self, uint64_t begin, size_t size);
/*  Returns memory to the system, from begin to end, both rounded up to MiB. It must not be used
    meanwhile. */
void memory_segment_give_back (memory_segment_t *self, uint64_t begin, uint64_t end);
