/*  memory_sum - which task must go if the work on a worker uses more memory than the worker offers

    As in Kubernetes, it is the one that is furthest above its claim. A task within its claim is never chosen,
    because the masters have reserved that memory for it. Pure; all figures are bytes.
*/
#pragma once

#include <stddef.h>
#include <stdint.h>

typedef struct {
    uint64_t bytes;
    uint64_t claim; /* resources.memory of its job; 0: none */
} memory_user_t;

/*  Returns the index of that task, or count if none must go. own: what the worker and its aggregators use.
    *ret_total is the sum of all. */
size_t memory_sum_choose (uint64_t offer, uint64_t own, const memory_user_t *tasks, size_t count,
                          uint64_t *ret_total);
