/*  server - the session process: the end of a session in a rank

    It is the program nexus with the argument below, and has no more rights than the rank. Its input is the socket
    of sessions.h. There it finds a session_order with the tunnel and perhaps a terminal. It answers with the
    reason for a refusal, or an empty text.

    A command runs below a shim of its own, so nothing of it outlasts the session.
*/
#pragma once

#include "actors/protocol/messages/session.h"

#define SERVER_ARGUMENT "--serve-session"
enum { SERVER_ORDER_MAX = 128 << 10, SERVER_ANSWER_MAX = 400 };

/*  Returns the exit status. All signals must be blocked. */
int server_main (void);

/*  Opens both ends of a terminal; the second one is for the program. Returns false with errno. */
bool server_open_terminal (int ret_ends[2]);
