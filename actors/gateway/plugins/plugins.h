/*  plugins - the actor that passes requests of the API on to plugins

    A process of a plugin connects to each master, and registers its operations here. For a request
    below PLUGIN_PATHS, "http" sends a plugin_call. This actor finds the operation, checks the role
    of the caller, and sends the call to the process with the fewest open calls. So a plugin that is
    slow, ends, or sends nonsense delays only its own callers: each call has a deadline, and each
    process a limit of open calls.

    What a process has registered is remembered until its key is removed, so that callers learn that
    a plugin is not connected. It is not in the ledger: the process registers at each master itself.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"

typedef struct {
    tables_t *tables; /* the ledger's */
} plugins_args_t;

extern const behaviour_t plugins_behaviour; /* "plugins" */
