/*  owner - the I/O actor on a worker that informs the machine's owner, and speaks for it

    It keeps the file for nexus worker status up to date, tells masters what the owner permits, and warns
    about names in tasks.users that no user has.

    Sends: users_check to masters' "gateway".
    Takes: machine_use from "memory_watch"; terms_get from masters.
*/
#pragma once

#include "actors/protocol/messages/machine_status.h"
#include "runtime/behaviour.h"

/*  All pointers are borrowed. */
typedef struct {
    machine_status_t status; /* without use */
    const master_t *masters;
    size_t master_count;
} owner_args_t;

extern const behaviour_t owner_behaviour;
