/*  stack - the stacks of a job's processes, with equal ones grouped */
#include "actors/protocol/messages/stack.h"

/* clang-format off */
#define RECORD_SELF stack_process_t
RECORD_DEFINE (stack_process, 0, 0, "A process of a rank.", STACK_PROCESS)
#undef RECORD_SELF
#define RECORD_SELF stack_group_t
RECORD_DEFINE (stack_group, 0, 0, "Processes with the same stack.", STACK_GROUP)
#undef RECORD_SELF
#define RECORD_SELF stack_gap_t
RECORD_DEFINE (stack_gap, 0, 0, "A rank whose stacks are missing.", STACK_GAP)
#undef RECORD_SELF
#define RECORD_SELF stacks_read_t
RECORD_DEFINE (stacks_read, 1020, 0, "Read the stacks of a job.", STACKS_READ)
#undef RECORD_SELF
#define RECORD_SELF job_stacks_t
RECORD_DEFINE (job_stacks, 0, 0, "The stacks of a job.", JOB_STACKS)
#undef RECORD_SELF
#define RECORD_SELF worker_stacks_t
RECORD_DEFINE (worker_stacks, 1021, 0, "The answer to stacks_read.", WORKER_STACKS)
#undef RECORD_SELF
#define RECORD_SELF stack_query_t
RECORD_DEFINE (stack_query, 0, 0, "Which stacks to read.", STACKS_READ)
#undef RECORD_SELF
/* clang-format on */

static int compare_numbers (uint64_t a, uint64_t b)
{
    return (a > b) - (a < b);
}

static int compare_processes (const stack_process_t *a, const stack_process_t *b)
{
    return a->rank != b->rank ? compare_numbers (a->rank, b->rank)
                              : compare_numbers (a->pid, b->pid);
}

static int compare_stacks (const stack_entry_t *a, const stack_entry_t *b)
{
    if (*a->stack || *b->stack)
        return strcmp (a->stack, b->stack);
    const int order = strcmp (a->process.command, b->process.command);
    return order ? order : strcmp (a->process.state, b->process.state);
}

static int compare_entries (const void *first, const void *second)
{
    const stack_entry_t *a = first, *b = second;
    const int order = compare_stacks (a, b);
    return order ? order : compare_processes (&a->process, &b->process);
}

static int compare_groups (const void *first, const void *second)
{
    const stack_group_t *a = first, *b = second;
    if (!*a->stack != !*b->stack)
        return *a->stack ? -1 : 1;
    const int order = compare_numbers (a->processes.count, b->processes.count);
    return order ? order : compare_processes (a->processes.items, b->processes.items);
}

int stacks_group (stack_entry_t *entries, size_t count, arena_t *arena, job_stacks_t *out)
{
    if (!count)
        return 0;
    stack_process_t *processes = arena_alloc (arena, count * sizeof (*processes));
    stack_group_t *groups = arena_alloc (arena, count * sizeof (*groups));
    size_t used = 0;
    if (!processes || !groups)
        return -1;
    qsort (entries, count, sizeof (*entries), compare_entries);
    for (size_t i = 0; i < count; i++) {
        if (!i || compare_stacks (&entries[i - 1], &entries[i]))
            groups[used++] = (stack_group_t){entries[i].stack, {&processes[i], 0}};
        processes[i] = entries[i].process;
        groups[used - 1].processes.count++;
    }
    qsort (groups, used, sizeof (*groups), compare_groups);
    out->groups.items = groups;
    out->groups.count = used;
    return 0;
}
