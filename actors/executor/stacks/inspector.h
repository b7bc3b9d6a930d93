/*  inspector - the I/O actor that looks into the processes of tasks

    It reads their stacks for users, and watches the ranks that others wait for (activity.h). Else it
    does nothing. It has a thread of its own, because it waits for these processes.

    Sends: awaited_ranks to "agent".
    Takes: inspected_task from "process"; awaited_ranks from "agent"; stacks_read from masters.
*/
#pragma once

#include "actors/protocol/messages/stack.h"
#include "runtime/behaviour.h"

/* clang-format off */
#define INSPECTED_TASK(F) \
    F (INT, id, _, .doc = "Number of the task.") \
    F (BOOL, on, _, .doc = "False: the task has ended.") \
    F (KEY, key, _, .doc = "Its public key.") \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .doc = "Rank.") \
    F (BOOL, is_isolated, _, .doc = "It sees only a part of the machine's files.") \
    F (BYTES, secrets, _, .flags = RECORD_SECRET, .doc = "As in the task_order: they are masked.")
RECORD_DECLARE (inspected_task, INSPECTED_TASK)
/* clang-format on */

enum { INSPECTOR_STOP_MS = 30000 };

/*  Its argument is the task_user_t of the sandbox. */
extern const behaviour_t inspector_behaviour;
