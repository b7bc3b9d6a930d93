/*  module - finds what "python -m NAME" runs in a folder

    bindings/python/nexus/_client/module.py follows the same rules. tests/twins/module.txt has cases
    for both.
*/
#pragma once

#include "runtime/arena.h"
#include "runtime/error.h"

/*  The paths are relative to the folder. Both are NULL if the module is not there, so that it must be
    installed. */
typedef struct {
    const char *top;  /* the outermost package, or the file of a module without one */
    const char *main; /* the file that runs */
} module_t;

/*  Returns -1 with an error if name is no module's name, or if its package is in the folder and
    lacks it. The texts are in the arena. */
int module_find (const char *folder, const char *name, arena_t *arena, module_t *ret_module,
                 nexus_error_t *error);
