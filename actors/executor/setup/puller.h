/*  puller - brings the image of a job into the cache of its owner

    The puller is the program nexus with the argument below. It runs as a preparer does (preparer.h), before that,
    and outside the image. skopeo talks to the registry, and umoci unpacks the layers.

    A tag may move while a job runs. So the puller reports the digest, the ledger keeps the first one, and a rank
    starts only when its order names the digest that it has. If they differ, it pulls again.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"

#define PULLER_ARGUMENT "--pull"
#define PULLER_SECRET   "REGISTRY_LOGIN" /* USER:PASSWORD */

/*  Returns the puller's command line, which ends with NULL. cache: the folder of the job's owner. */
char **puller_make_arguments (const task_order_t *order, const char *cache, arena_t *arena);

/*  Is the puller, and returns its exit status: JOB_IMAGE_EXIT_REFUSED if the registry refuses name or login, and else as a
    preparer. The arguments are those of main. */
int puller_main (int argc, char **argv);
