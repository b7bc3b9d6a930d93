/*  process_state - what /proc says about a process of a task */
#pragma once

#include "actors/executor/resources/memory_usage.h"
#include "actors/executor/stacks/activity.h"
#include "runtime/arena.h"

#include <sys/types.h>

enum { STACK_SIGNAL = 61 }; /* as in nexus/_startup/sitecustomize.py */

/*  Of a file "stat". Times are in ticks. */
typedef struct {
    char state; /* R, S, D, T ...; 0: the text is invalid */
    bool is_of_libnexus;
    uint64_t faults, ticks, child_faults, child_ticks, started;
} process_stat_t;

process_stat_t process_stat_parse (const char *text);

typedef struct {
    char state; /* 0: it has ended */
    bool is_traced;
    bool is_young;       /* it may be between fork and exec */
    bool catches, holds; /* STACK_SIGNAL: it has a handler; the signal is pending or blocked */
    uid_t uid;
    uint64_t inner_pid; /* as its job sees it */
} process_state_t;

/*  Returns whether a process is below this shim, and not of a user's session. */
bool process_is_of_rank (const process_list_t *list, const listed_process_t *process, pid_t shim);

process_state_t process_state_read (pid_t pid);
/*  Returns "sleeping in futex_wait". */
const char *process_state_describe (pid_t pid, const process_state_t *state, arena_t *arena);
/*  Returns its arguments with spaces between them, as any bytes. The caller frees them. */
char *process_state_command (pid_t pid);
/*  Adds the process to a sample. */
void process_state_sample (pid_t pid, activity_sample_t *sample);
