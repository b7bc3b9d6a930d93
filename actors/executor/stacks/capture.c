/*  capture - reads the commands, states and stacks of the processes of tasks */
#include "actors/executor/stacks/capture.h"

#include "actors/executor/logs/mask.h"
#include "actors/executor/shorten.h"
#include "actors/executor/stacks/faulthandler.h"
#include "actors/executor/stacks/process_state.h"
#include "actors/executor/stacks/stack_text.h"
#include "runtime/clock.h"
#include "runtime/fnv.h"

#include <inttypes.h>
#include <stdio.h>

enum {
    ANSWER_MS = 2000, /* for one process */
    BYTES_MAX = 512 << 10,
    ENTRY_BYTES = 64, /* besides its texts */
    PLACE_FRAMES = 3,
    SUMMARY_FRAMES = 12
};

/*  Empties the answer. */
static void convert_answer (buffer_t *answer, const inspected_task_t *task,
                            void (*convert) (const char *, const char *, char *), char *out)
{
    char folder[100];
    (void)snprintf (folder, sizeof (folder), "/%s.%" PRIu64 "/", task->job_id, task->rank);
    buffer_append (answer, "", 1);
    char *masked = mask_text (&task->secrets, answer->failed ? "" : (const char *)answer->data);
    convert (masked, folder, out);
    free (masked);
    buffer_free (answer);
}

/*  Returns the source of the stack. */
static const char *read_stack (const capture_t *self, const inspected_task_t *task, pid_t pid,
                               char out[STACK_TEXT_MAX])
{
    buffer_t answer = {0};
    py_spy_dump (self->py_spy, self->user, pid, task->is_isolated,
                 self->begun_ns + MS_TO_NS (CAPTURE_MS / 2), &answer);
    convert_answer (&answer, task, stack_text_from_py_spy, out);
    if (*out)
        return "py-spy";
    const int64_t end_ns = self->begun_ns + MS_TO_NS (CAPTURE_MS),
                  own_ns = clock_now_ns () + MS_TO_NS (ANSWER_MS);
    faulthandler_dump (pid, own_ns < end_ns ? own_ns : end_ns, &answer);
    convert_answer (&answer, task, stack_text_from_faulthandler, out);
    return *out ? "faulthandler" : "";
}

static const char *intern_stack (capture_t *self, const char *stack)
{
    for (size_t i = 0; i < self->entries.count; i++)
        if (!strcmp (self->entries.items[i].stack, stack))
            return self->entries.items[i].stack;
    self->bytes += strlen (stack);
    return arena_strdup (&self->arena, stack);
}

static void add_process (capture_t *self, const inspected_task_t *task, pid_t pid)
{
    char command[STACK_COMMAND_MAX + 1], stack[STACK_TEXT_MAX] = "";
    const process_state_t state = process_state_read (pid);
    if (!state.state)
        return;
    char *whole = process_state_command (pid), *masked = mask_text (&task->secrets, whole);
    shorten_to_line (masked, command, sizeof (command));
    free (masked);
    free (whole);
    stack_entry_t entry = {
        .process = {.rank = task->rank,
                    .pid = state.inner_pid,
                    .command = arena_strdup (&self->arena, command),
                    .state = process_state_describe (pid, &state, &self->arena)}};
    entry.process.source =
        state.catches || strstr (command, "python") ? read_stack (self, task, pid, stack) : "";
    entry.stack = intern_stack (self, stack);
    if (self->arena.failed)
        return;
    self->bytes += ENTRY_BYTES + strlen (command) + strlen (entry.process.state);
    *array_add (&self->entries) = entry;
}

bool capture_add_task (capture_t *self, const inspected_task_t *task)
{
    for (size_t i = 0; i < self->processes->all.count; i++) {
        const listed_process_t *process = &self->processes->all.items[i];
        if (!process_is_of_rank (self->processes, process, (pid_t)task->id))
            continue;
        if (self->bytes > BYTES_MAX)
            return false;
        add_process (self, task, process->pid);
    }
    return !self->arena.failed;
}

void capture_free (capture_t *self)
{
    array_free (&self->entries);
    arena_reset (&self->arena);
}

/*  Viewers see the place, so it has no command. */
static void write_place (const stack_group_t *group, char out[STANDSTILL_PLACE_MAX + 1])
{
    buffer_t text = {0};
    const char *end = group->stack + stack_text_measure_main (group->stack, PLACE_FRAMES);
    for (const char *line = group->stack; line < end; line += strcspn (line, "\n") + 1)
        buffer_printf (&text, "%s%.*s", text.size ? " < " : "", (int)strcspn (line, "\n"), line);
    buffer_append (&text, "", 1);
    shorten_text (text.size > 1 ? (const char *)text.data : group->processes.items->state, out,
                  STANDSTILL_PLACE_MAX + 1);
    buffer_free (&text);
}

capture_summary_t capture_summarize (capture_t *self)
{
    capture_summary_t summary = {.digest = 0};
    job_stacks_t stacks = {0};
    buffer_t text = {0};
    if (stacks_group (self->entries.items, self->entries.count, &self->arena, &stacks) ||
        !stacks.groups.count)
        return summary;
    write_place (stacks.groups.items, summary.place);
    for (size_t i = 0; i < stacks.groups.count; i++) {
        const stack_group_t *group = &stacks.groups.items[i];
        const stack_process_t *first = group->processes.items;
        const char *end = group->stack + stack_text_measure_main (group->stack, SUMMARY_FRAMES);
        if (*group->stack)
            summary.digest +=
                group->processes.count *
                fnv_add (FNV_EMPTY, group->stack, stack_text_measure_main (group->stack, SIZE_MAX));
        buffer_printf (&text, "pid %" PRIu64 "%s, %s: %s\n", first->pid,
                       group->processes.count > 1 ? " and others" : "", first->state,
                       first->command);
        for (const char *line = group->stack; line < end; line += strcspn (line, "\n") + 1)
            buffer_printf (&text, "  %.*s\n", (int)strcspn (line, "\n"), line);
    }
    buffer_append (&text, "", 1);
    shorten_text (text.failed ? "" : (const char *)text.data, summary.stack,
                  sizeof (summary.stack));
    buffer_free (&text);
    return summary;
}
