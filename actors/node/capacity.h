/*  capacity - how many cores and how much memory this process may use

    Under Docker, Kubernetes, Slurm or systemd that is less than the machine has.
*/
#pragma once

#include <stdint.h>

typedef struct {
    double cores;    /* above 0; a quota may be a fraction */
    uint64_t memory; /* bytes */
    /*  Bytes that can be taken now, without a reserve for other needs. Free swap space and the page
        cache count as free. */
    uint64_t spare;
} capacity_t;

/*  Returns the lowest limits of the machine, the CPU affinity of this thread, and the control
    groups (v1 and v2) of this process with their ancestors. A file that cannot be read sets no
    limit. root is the folder that has /proc and /sys: "", except in tests. */
capacity_t capacity_find (const char *root);

/*  The most threads that encrypt tensors. One encrypts about 1 GB a second. */
enum { CAPACITY_WORKER_THREADS = 32, CAPACITY_RANK_THREADS = 8 };

/*  Returns the number of libzmq's I/O threads for a node with a lane: one for control messages, and
    one for each core, up to data_max. */
int capacity_io_threads (capacity_t capacity, int data_max);
