/*  root_file - the files with the root keys of a master

    The master only reads the file that its configuration names (`root:`). That file may be shared,
    read-only, or written by a tool that manages the machine. From the first rotation on, the master
    keeps all roots in DIR/roots.key:

        nexus-root-key 1
        <hex digits: the secret of the current root>
        <saved_roots in YAML>

    The first two lines are those of any root file. So a copy of DIR/roots.key can be the `root:` of a
    master, which then has all roots in it.
*/
#pragma once

#include "actors/roots/vault.h"

#define ROOT_FILE_NAME "roots.key"

/*  Paths; borrowed. */
typedef struct {
    const char *configured;
    const char *own;
} root_files_t;

/*  Returns a store that loads from both files, and saves to the own one. Borrows *files. */
root_store_t root_files_store (root_files_t *files);

/*  Reads what follows the first two lines of a root file. Returns -1 with NEXUS_CORRUPT; the error
    never contains the text. */
int root_file_parse (const char *text, size_t size, arena_t *arena, saved_roots_t *ret_saved,
                     nexus_error_t *error);
