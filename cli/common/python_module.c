/*  python_module - lets a module of the Python package do the work of a command */
#include "cli/common/python_module.h"

#include "actors/node/program_dir.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

const char *python_module_find_command (arena_t *arena)
{
    const char *dir = program_dir_find (arena);
    return dir ? arena_printf (arena, "%s/nexus", dir) : "nexus";
}

int python_module_run (const char *folder, const char *first, const char *second, arena_t *arena,
                       nexus_error_t *error)
{
    const char *package = program_dir_find_python (program_dir_find (arena), arena);
    if (!package)
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "the Python package nexus is not installed with this program");
    const char *before = getenv ("PYTHONPATH");
    (void)setenv ("PYTHONPATH",
                  before && *before ? arena_printf (arena, "%s:%s", package, before) : package, 1);
    /*  Unlike -m, this imports nothing from the user's current directory. */
    execlp ("python3", "python3", "-B", arena_printf (arena, "%s/nexus/%s", package, folder), first,
            second, (char *)NULL);
    return nexus_error_set (error, NEXUS_IO, "cannot run python3, which this command needs: %s",
                            strerror (errno));
}
