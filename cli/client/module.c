/*  module - finds what "python -m NAME" runs in a folder */
#include "cli/client/module.h"

#include <ctype.h>
#include <dirent.h>
#include <stdbool.h>
#include <string.h>
#include <sys/stat.h>

static bool is_python (const char *name)
{
    const char *ending = strrchr (name, '.');
    return ending && !strcmp (ending, ".py");
}

/*  Python also runs modules that no statement can import, such as 01-train. */
static bool is_name (const char *name)
{
    for (const unsigned char *c = (const unsigned char *)name; *c; c++)
        if (*c == '.' ? c[1] == '.' || !c[1] : *c < 0x80 && !isalnum (*c) && !strchr ("_-", *c))
            return false;
    return *name && !strchr (".-", *name);
}

static bool is_file (const char *folder, const char *path, arena_t *arena)
{
    struct stat status;
    return !stat (arena_printf (arena, "%s/%s", folder, path), &status) && S_ISREG (status.st_mode);
}

/*  A folder without Python files, such as that of wandb's logs, hides no installed package. */
static bool has_python (const char *path)
{
    DIR *dir = opendir (path);
    bool found = false;
    for (const struct dirent *entry; dir && !found && (entry = readdir (dir));)
        found = is_python (entry->d_name);
    if (dir)
        closedir (dir);
    return found;
}

int module_find (const char *folder, const char *name, arena_t *arena, module_t *ret_module,
                 nexus_error_t *error)
{
    static const char advice[] = "expected the name of a module, such as package.train";
    if (!is_name (name))
        return nexus_error_set (error, NEXUS_INVALID, "%s; found \"%s\"", advice, name);
    char *path = arena_strdup (arena, name);
    for (char *dot = path; (dot = strchr (dot, '.'));)
        *dot = '/';
    const char *top = arena_strndup (arena, name, strcspn (name, "."));
    const char *file = arena_printf (arena, "%s.py", path);
    const char *start = arena_printf (arena, "%s/__main__.py", path);
    /*  As in Python, a folder precedes a file of its name only if it has __init__.py. */
    bool is_package = is_file (folder, arena_printf (arena, "%s/__init__.py", path), arena);
    if (!is_package && is_file (folder, file, arena))
        *ret_module = (module_t){strchr (name, '.') ? top : file, file};
    else if (is_file (folder, start, arena))
        *ret_module = (module_t){top, start};
    else if (is_python (name) || (strchr (name, '.') && is_file (folder, name, arena)))
        return nexus_error_set (error, NEXUS_INVALID, "%s; found the name of a file, %s", advice,
                                name);
    else if (has_python (arena_printf (arena, "%s/%s", folder, path)))
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "%s is a package without __main__.py: name one of its modules",
                                name);
    else if (has_python (arena_printf (arena, "%s/%s", folder, top)) ||
             is_file (folder, arena_printf (arena, "%s.py", top), arena))
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "cannot find the module %s: there is no file %s", name, file);
    else
        *ret_module = (module_t){NULL, NULL};
    return 0;
}
