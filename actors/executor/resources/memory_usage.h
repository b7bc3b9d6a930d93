/*  memory_usage - how much memory all processes below a shim use

    What counts is what the kernel cannot take back: anonymous memory, mapped shared memory, and what
    of them is in swap. The page cache and mapped files do not count. A page that several processes
    have is divided among them (the proportional set size of proc(5)).

    Caveats. Files in /dev/shm that no process has mapped are seen only if the caller names their size. Of the processes that the
    worker may not inspect, only the largest counts, and only if it is larger than all others together.
*/
#pragma once

#include "runtime/array.h"

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

typedef struct {
    pid_t pid, parent;
    pid_t top;   /* its ancestor that is a child of this process, or itself; 0: it has none */
    ino_t inode; /* of its directory: differs if another process gets the same id */
} listed_process_t;

/*  The processes of this machine. All zero: empty. */
typedef struct {
    ARRAY (listed_process_t) all; /* by id */
} process_list_t;

/*  Lists /proc, and reads only the processes that are new. */
void process_list_update (process_list_t *self);
/*  Returns the child of parent that is this process or its ancestor; or 0. */
pid_t process_list_find_branch (const process_list_t *self, pid_t parent, pid_t pid);
void process_list_free (process_list_t *self);

/*  Both return bytes, for the descendants of a child of this process.

    The bound takes microseconds for each process, and counts a shared page for each process that
    has it. *ret_is_exact: no page can be shared. */
uint64_t memory_usage_bound (const process_list_t *list, pid_t shim, bool *ret_is_exact);
/*  Makes the kernel visit each page, which takes milliseconds for each GiB. It can be too high if
    processes begin or end meanwhile. files: the bytes that they have in a tmpfs. These may be the shared
    memory that they have mapped, so only the larger one counts. */
uint64_t memory_usage_measure (const process_list_t *list, pid_t shim, uint64_t files);

/*  Returns the bytes of this process, without those that it shares with tasks. */
uint64_t memory_usage_of_self (void);
/*  Returns the bytes of this machine that are not available to programs, or -1. *ret_total: all, or 0. */
int64_t memory_usage_of_machine (uint64_t *ret_total);

/*  Returns whether one of these descendants has mapped a file whose name begins like this. */
bool memory_usage_has_library (const process_list_t *list, pid_t shim, const char *name);
