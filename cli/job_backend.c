#include "cli/job_backend.h"

#include "cli/program.h"

#include <stdio.h>
#include <string.h>

enum { LABELS_MAX = 64 }; /* as in a job_spec */

/*  A backend stands alone in quotes, or after a device: "cpu:gloo,cuda:nccl". */
static bool names_backend (const char *path, const char *backend)
{
    static const char *const around[] = {"\"\"", "''", ":\"", ":'", ":,"};
    for (size_t i = 0; i < sizeof around / sizeof around[0]; i++) {
        char word[16];
        (void)snprintf (word, sizeof word, "%c%s%c", around[i][0], backend, around[i][1]);
        if (program_contains (path, word))
            return true;
    }
    return false;
}

static bool uses_only_nexus (const char *path)
{
    return path && program_contains (path, "init_process_group") &&
           names_backend (path, JOB_BACKEND_NEXUS) && !names_backend (path, "gloo") &&
           !names_backend (path, "nccl");
}

/*  A word may be a line for the shell. */
static bool names_such_a_file (const char *word, const char *folder, arena_t *arena)
{
    static const char blanks[] = " \t\n;&|\"'";
    for (const char *at = word; *(at += strspn (at, blanks));) {
        int size = (int)strcspn (at, blanks);
        if (size > 3 && memcmp (at + size - 3, ".py", 3) == 0 &&
            uses_only_nexus (arena_printf (arena, "%s/%.*s", *at == '/' ? "" : folder, size, at)))
            return true;
        at += size;
    }
    return false;
}

void job_backend_label (job_spec_t *spec, const char *folder, arena_t *arena)
{
    record_map_t *labels = &spec->labels;
    bool found = false;
    if (spec->launch != LAUNCH_TORCHRUN || job_find_backend (spec) || labels->count >= LABELS_MAX)
        return;
    if (spec->workdir && *spec->workdir == '/')
        folder = spec->workdir;
    for (size_t i = 0; i < spec->command.count && !found; i++)
        found = names_such_a_file (spec->command.items[i], folder, arena);
    record_pair_t *items = found ? arena_alloc (arena, (labels->count + 1) * sizeof *items) : NULL;
    if (!items)
        return;
    for (size_t i = 0; i < labels->count; i++)
        items[i] = labels->items[i];
    items[labels->count] = (record_pair_t){JOB_BACKEND_LABEL, JOB_BACKEND_NEXUS};
    *labels = (record_map_t){items, labels->count + 1};
}
