/*  capture - reads the commands, states and stacks of the processes of tasks

    It tries py-spy, and then faulthandler. All texts are masked as logs are.
*/
#pragma once

#include "actors/executor/resources/memory_usage.h"
#include "actors/executor/stacks/inspector.h"
#include "actors/executor/stacks/py_spy.h"
#include "actors/protocol/rules/hang.h"

enum { CAPTURE_MS = 6000 }; /* that all tasks together may take */

/*  Set the first four fields, and zero the others. */
typedef struct {
    const process_list_t *processes;
    const py_spy_t *py_spy;
    const task_user_t *user;
    int64_t begun_ns;

    ARRAY (stack_entry_t) entries;
    arena_t arena;
    size_t bytes; /* that the entries need in a message */
} capture_t;

/*  Adds the processes of a task. Returns false if there is no room for some of them. */
bool capture_add_task (capture_t *self, const inspected_task_t *task);
void capture_free (capture_t *self);

/*  The texts of a standstill. */
typedef struct {
    char place[STANDSTILL_PLACE_MAX + 1], stack[STANDSTILL_STACK_MAX + 1];
    uint64_t digest; /* of the stacks of the main threads; 0: there are none */
} capture_summary_t;

capture_summary_t capture_summarize (capture_t *self);
