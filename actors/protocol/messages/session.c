#include "actors/protocol/messages/session.h"

/* clang-format off */
#define RECORD_SELF exec_request_t
RECORD_DEFINE (exec_request, 0, 0, "A command to run in a rank.", EXEC_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF session_command_t
RECORD_DEFINE (session_command, 0, 0, "Where a session runs, and what.", EXEC_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF forward_request_t
RECORD_DEFINE (forward_request, 0, 0, "A port of a rank.", FORWARD_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF session_ticket_t
RECORD_DEFINE (session_ticket, 0, 0, "Lets a client connect to a rank.", SESSION_TICKET)
#undef RECORD_SELF
#define RECORD_SELF session_order_t
RECORD_DEFINE (session_order, 1000, 0, "Opens the worker's side of a session.", SESSION_ORDER)
#undef RECORD_SELF
/* clang-format on */
