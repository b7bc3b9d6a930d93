/*  memory_sum - which task must go if the work on a worker uses more memory than the worker offers */
#include "actors/executor/resources/memory_sum.h"

size_t memory_sum_choose (uint64_t offer, uint64_t own, const memory_user_t *tasks, size_t count,
                          uint64_t *ret_total)
{
    size_t chosen = count;
    uint64_t excess = 0;
    *ret_total = own;
    for (size_t i = 0; i < count; i++) {
        *ret_total += tasks[i].bytes;
        if (tasks[i].bytes > tasks[i].claim && tasks[i].bytes - tasks[i].claim > excess) {
            excess = tasks[i].bytes - tasks[i].claim;
            chosen = i;
        }
    }
    return *ret_total > offer ? chosen : count;
}
