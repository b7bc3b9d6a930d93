/*  embed - what only the nexus command may do with an embedded node */
#pragma once

#include <czmq.h>

/*  As nexus_worker, for a process that runs nothing else. args is a reexec_t (actors/node/reexec.h) that
    outlives the actor. "RESTART" asks the worker to restart. If adoption_has_begun when the actor says
    "DOWN", the caller must call reexec_forward. */
void embed_restartable_worker (zsock_t *pipe, void *args);
