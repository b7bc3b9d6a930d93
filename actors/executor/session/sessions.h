/*  sessions - the I/O actor that opens the worker's side of sessions (actors/protocol/messages/session.h)

    It gets the end of a tunnel from "paths". It puts that into a socket, with the order, and "process" gives
    the socket to the shim of the rank. The shim starts a session process (server.h), which answers there, and
    keeps the socket until its end. No key enters the sandbox.
*/
#pragma once

#include "runtime/behaviour.h"

enum { SESSIONS_MAX = 256, SESSIONS_PER_JOB_MAX = 64 };

/*  Its argument is a tasks_config_t. */
extern const behaviour_t sessions_behaviour;
