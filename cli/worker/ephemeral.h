/*  ephemeral - the name, the directory and the time of a worker that leaves no trace on its machine

    actors/protocol/messages/departure.h says how it leaves the cluster.
*/
#pragma once

#include "cli/common/options.h"
#include "runtime/arena.h"

/*  The options' table must include WORKER_OPTIONS. */
bool ephemeral_is_wanted (const options_t *options);

/*  Returns the name of the machine with a random end, in the arena. */
const char *ephemeral_make_name (const char *host, arena_t *arena);

/*  Creates PARENT/NAME. First deletes what killed workers of this machine have left there. */
int ephemeral_make_dir (const char *parent, const char *name, nexus_error_t *error);
/*  Deletes a directory if ephemeral_make_dir has made it, unless it has outputs that the masters lack. */
void ephemeral_remove_dir (const char *dir);

/*  Returns when the worker must begin to leave, in seconds since 1970; 0: never. */
int64_t ephemeral_find_leaving_s (const options_t *options);
/*  Returns how long before the end of so much time that is. */
int64_t ephemeral_margin_s (int64_t lifetime_s);
