#include "cli/client/job_backend.h"

#include "cli/client/module.h"
#include "cli/client/program.h"

#include <stdio.h>
#include <string.h>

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

bool job_backend_is_nexus (const char *path)
{
    return path && program_contains (path, "init_process_group") &&
           names_backend (path, JOB_BACKEND_NEXUS) && !names_backend (path, "gloo") &&
           !names_backend (path, "nccl");
}

static bool is_word (const char *at, size_t size, const char *word)
{
    return size == strlen (word) && memcmp (at, word, size) == 0;
}

/*  An item of the command may be a line for the shell. */
static bool runs_on_nexus (const job_spec_t *spec, const char *folder, arena_t *arena)
{
    static const char blanks[] = " \t\n;&|\"'";
    bool is_module = false;
    for (size_t i = 0; i < spec->command.count; i++)
        for (const char *at = spec->command.items[i]; *(at += strspn (at, blanks));) {
            const size_t size = strcspn (at, blanks);
            if (is_module && is_word (at, size, "nexus.torch"))
                return true;
            module_t module;
            if (is_module &&
                !module_find (folder, arena_strndup (arena, at, size), arena, &module, NULL) &&
                module.main &&
                job_backend_is_nexus (arena_printf (arena, "%s/%s", folder, module.main)))
                return true;
            if (size > 3 && memcmp (at + size - 3, ".py", 3) == 0 &&
                job_backend_is_nexus (
                    arena_printf (arena, "%s/%.*s", *at == '/' ? "" : folder, (int)size, at)))
                return true;
            is_module = is_word (at, size, "-m");
            at += size;
        }
    return false;
}

void job_backend_label (job_spec_t *spec, const char *folder, arena_t *arena)
{
    if (spec->launch != LAUNCH_TORCHRUN || job_find_backend (spec))
        return;
    if (spec->workdir && *spec->workdir == '/')
        folder = spec->workdir;
    if (runs_on_nexus (spec, folder, arena))
        job_add_label (spec, JOB_BACKEND_LABEL, JOB_BACKEND_NEXUS, arena);
}
