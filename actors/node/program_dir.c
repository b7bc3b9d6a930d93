/*  program_dir - finds what is installed together with this program */
#include "actors/node/program_dir.h"

#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

const char *program_dir_find (arena_t *arena)
{
    char path[PATH_MAX];
    ssize_t size = readlink ("/proc/self/exe", path, sizeof (path));
    while (size > 0 && path[size - 1] != '/')
        size--;
    return size > 1 ? arena_printf (arena, "%.*s", (int)size - 1, path) : NULL;
}

const char *program_dir_for_path (const char *program_dir, arena_t *arena)
{
    const char *path = getenv ("PATH");
    bool is_there =
        program_dir && path &&
        strstr (arena_printf (arena, ":%s:", path), arena_printf (arena, ":%s:", program_dir));
    return is_there ? NULL : program_dir;
}

const char *program_dir_find_python (const char *program_dir, arena_t *arena)
{
    static const char *const folders[] = {"python", "../lib/nexus/python"}; /* built, installed */
    for (size_t i = 0; program_dir && i < sizeof (folders) / sizeof (folders[0]); i++) {
        const char *folder = arena_printf (arena, "%s/%s", program_dir, folders[i]);
        if (!access (arena_printf (arena, "%s/nexus/__init__.py", folder), R_OK))
            return folder;
    }
    return NULL;
}
