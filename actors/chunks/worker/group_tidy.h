/*  group_tidy - deletes the states of a training when its job has ended

    A rank of nexus.torch cannot do that: until the job has ended, it may be restarted, or another rank
    may need its checkpoint. The states are GROUP_FOLDER, state-JOB and history-JOB in its directory.
    Without the first, the others are the program's own. They stay while no master says that the job has ended.
*/
#pragma once

#include "actors/chunks/worker/workspace.h"

typedef struct {
    char job_id[64];
    uint64_t rank;
} tidy_dir_t;

typedef struct {
    const workspace_t *space;
    ARRAY (tidy_dir_t) dirs; /* that have states; a master is asked about the last one */
    uint64_t request;        /* to "executor", or to that master; 0: none */
    int64_t due_ns;          /* the next look */
    size_t looks;
} group_tidy_t;

/*  Call it every second. */
void group_tidy_poll (group_tidy_t *self, context_t *ctx);
/*  Returns false if the reply is not for this module. */
bool group_tidy_take_reply (group_tidy_t *self, context_t *ctx, const message_t *reply);
