/*  tunnel_host - joins the two ends of tunnels

    Each end connects to the door of the host, and sends TUNNEL_MAGIC and its ticket. When both ends
    are there, each gets the byte TUNNEL_JOINED, and from then on what the other one sends.
*/
#pragma once

#include "runtime/behaviour.h"

#define TUNNEL_MAGIC "NXT1"
enum { TUNNEL_JOINED = 1, TUNNEL_TICKET_MS = 30000 };

/* clang-format off */

/*  A request of a master to "tunnels". The reply is a done, or a failure that names the limit. */
#define TUNNEL_EXPECT(F) \
    F (STRING, job_id, _, .max = 63, .doc = "The job that the two workers share.") \
    F (KEY, caller, _, .doc = "One worker.") \
    F (KEY, caller_ticket, _, .flags = RECORD_SECRET, .doc = "Its ticket.") \
    F (KEY, callee, _, .doc = "The other worker.") \
    F (KEY, callee_ticket, _, .flags = RECORD_SECRET, .doc = "Its ticket.")
RECORD_DECLARE (tunnel_expect, TUNNEL_EXPECT)

/*  Brings "tunnels" one end (handover.h), whose ticket was read. Only from local actors. */
#define TUNNEL_ATTACH(F) F (KEY, ticket, _, .flags = RECORD_SECRET, .doc = "What the end has sent.")
RECORD_DECLARE (tunnel_attach, TUNNEL_ATTACH)

/*  Ends the tunnels and tickets of a job, or of a worker. */
#define TUNNEL_END(F) \
    F (STRING, job_id, _, .max = 63, .doc = "The job; empty: none.") \
    F (KEY, node, _, .doc = "The worker; zero: none.")
RECORD_DECLARE (tunnel_end, TUNNEL_END)

/* clang-format on */
