/*  session - a user's connection into a rank: nexus job exec and nexus job forward

        client ==WebSocket==> "tunnels" of a master <==tunnel== "paths" --> session process in the sandbox

    The operation prepares the right side, and returns a ticket for the left one. Nothing runs before the
    client has connected, so the call may be repeated. Ids: 1000-1019.
*/
#pragma once

#include "runtime/record/record.h"

#define SESSIONS_ACTOR "sessions"
enum { SESSION_OPEN_MS = 12000 }; /* a client waits 15 s */

/* clang-format off */

#define EXEC_REQUEST(F) \
    F (STRING, job_id, _, .since = 3, .flags = RECORD_REQUIRED, .max = 63, .doc = "The job.") \
    F (INT, rank, _, .since = 3, .def = "-1", .min = -1, .max = 4095, .doc = "The rank; -1: the first one that runs.") \
    F (STRINGS, command, _, .since = 3, .doc = "The program and its arguments; none: bash, or else sh.") \
    F (STRING, terminal, _, .since = 3, .max = 63, .doc = "The command gets a terminal, and this as TERM; empty: it gets pipes.") \
    F (UINT, rows, _, .since = 3, .max = 65535, .doc = "Height of the terminal.") \
    F (UINT, columns, _, .since = 3, .max = 65535, .doc = "Width of the terminal.")
RECORD_DECLARE (exec_request, EXEC_REQUEST)
RECORD_DECLARE (session_command, EXEC_REQUEST) /* the API has job_id in the path */

#define FORWARD_REQUEST(F) \
    F (STRING, job_id, _, .since = 3, .flags = RECORD_REQUIRED, .max = 63, .doc = "The job.") \
    F (INT, rank, _, .since = 3, .def = "-1", .min = -1, .max = 4095, .doc = "The rank; -1: the first one that runs.") \
    F (UINT, port, _, .since = 3, .flags = RECORD_REQUIRED, .min = 1, .max = 65535, .doc = "A TCP port on which the rank listens.")
RECORD_DECLARE (forward_request, FORWARD_REQUEST)

#define SESSION_TICKET(F) \
    F (KEY, ticket, _, .since = 3, .doc = "Valid once, for 30 s, at the WebSocket /api/v1/tunnel of the master that has answered.") \
    F (UINT, rank, _, .since = 3, .doc = "The rank.") \
    F (UINT, attempt, _, .since = 3, .doc = "Its attempt.") \
    F (STRING, worker, _, .since = 3, .max = 63, .doc = "Its worker.")
RECORD_DECLARE (session_ticket, SESSION_TICKET)

/*  A request of a master to "sessions". The reply is a done when the session waits for its client. */
#define SESSION_ORDER(F) \
    F (RECORD, exec, session_command, .since = 3, .doc = "Job and rank; and the command, unless there is a port.") \
    F (UINT, port, _, .since = 3, .max = 65535, .doc = "The port to forward; 0: none.") \
    F (UINT, attempt, _, .since = 3, .doc = "Attempt of the rank.") \
    F (STRING, user, _, .since = 3, .max = 63, .doc = "The user of the request.") \
    F (KEY, ticket, _, .since = 3, .flags = RECORD_SECRET, .doc = "For the worker's end of the tunnel.") \
    F (KEY, secret, _, .since = 3, .flags = RECORD_SECRET, .doc = "The key of that end.")
RECORD_DECLARE (session_order, SESSION_ORDER)

/* clang-format on */
