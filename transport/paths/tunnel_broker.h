/*  tunnel_broker - how a worker gets a tunnel from "broker" on any master

        caller --tunnel_ask--> broker --tunnel_expect--> host (tunnel_host.h)
        caller <-tunnel_grant- broker --tunnel_order---> callee

    When the host has joined both ends, the caller sends TUNNEL_PROBE and the callee returns it. That
    tests the tunnel and measures its round trip. The callee passes all later bytes to its lane.

    A request is for one tunnel. Those for further flows are sent together, need no probe, and are
    counted apart everywhere, so that they never take the place of a first connection.
*/
#pragma once

#include "transport/paths/path.h"
#include "transport/door/tunnel_host.h"

enum {
    TUNNEL_PROBE = 2,
    TUNNEL_DOORS_MAX = PATH_ADDRESSES_MAX + 1,
    TUNNEL_LEASES_MAX = 8192,
};

/* clang-format off */

/*  A request. The reply is a tunnel_grant or a failure. NEXUS_NOT_FOUND: there is no such host. */
#define TUNNEL_ASK(F) \
    F (UINT, id, _, .doc = "The caller's number for this tunnel.") \
    F (KEY, callee, _, .doc = "The worker to reach.") \
    F (ENUM, kind, path_kind, .doc = "The host: the caller (dialled_back), another worker, or the master that is asked.") \
    F (UINT, choice, _, .max = 15, .doc = "With via_worker: 0 for the best host, 1 for the second best, and so on.") \
    F (KEY, prefer, _, .doc = "With via_worker: this host comes first.") \
    F (KEY, avoid, _, .doc = "With via_worker: this host comes last.") \
    F (KEY, ticket, _, .flags = RECORD_SECRET, .doc = "With dialled_back: what the caller expects at its door.") \
    F (BOOL, flow, _, .since = 2, .doc = "It is for a further flow of a link.")
RECORD_DECLARE (tunnel_ask, TUNNEL_ASK)

#define TUNNEL_GRANT(F) \
    F (KEY, host, _, .doc = "The host of the tunnel.") \
    F (STRING, name, _, .max = 63, .doc = "Its name.") \
    F (BOOL, leader, _, .doc = "It leads the masters.") \
    F (STRINGS, doors, _, .max = TUNNEL_DOORS_MAX, .doc = "With via_worker: each tcp://HOST:PORT at which its door may answer.") \
    F (KEY, ticket, _, .flags = RECORD_SECRET, .doc = "What the caller sends there.")
RECORD_DECLARE (tunnel_grant, TUNNEL_GRANT)

/*  Tells "paths" on the callee to open its end. */
#define TUNNEL_ORDER(F) \
    F (UINT, id, _, .doc = "The caller's number for this tunnel.") \
    F (KEY, caller, _, .doc = "The worker that has asked.") \
    F (STRINGS, doors, _, .max = TUNNEL_DOORS_MAX, .doc = "Each tcp://HOST:PORT at which the door of the host may answer; none: the sender is the host.") \
    F (KEY, ticket, _, .flags = RECORD_SECRET, .doc = "What the callee sends there.") \
    F (BOOL, flow, _, .since = 2, .doc = "As in the tunnel_ask.")
RECORD_DECLARE (tunnel_order, TUNNEL_ORDER)

/*  A local request to "paths": open the end of a session (tunnel_host.h). The reply is a done with the
    socket that has its plain bytes (handover.h). */
#define TUNNEL_DIAL(F) \
    F (KEY, master, _, .since = 3, .doc = "The host.") \
    F (KEY, ticket, _, .since = 3, .flags = RECORD_SECRET, .doc = "What to send there.") \
    F (KEY, secret, _, .since = 3, .flags = RECORD_SECRET, .doc = "The key for TLS.")
RECORD_DECLARE (tunnel_dial, TUNNEL_DIAL)

/*  Reports that the callee cannot open its end. The callee sends it to the broker, which passes it on
    to the caller. */
#define TUNNEL_FAILED(F) \
    F (UINT, id, _, .doc = "The caller's number for this tunnel.") \
    F (KEY, peer, _, .doc = "To the broker: the caller. From the broker: the callee.") \
    F (STRING, text, _, .max = 300, .doc = "Why.") \
    F (BOOL, flow, _, .since = 2, .doc = "As in the tunnel_ask.")
RECORD_DECLARE (tunnel_failed, TUNNEL_FAILED)

/*  Tells "paths" on the ends of a master's tunnels that there may be a better path now. */
#define TUNNEL_OFFER(F) F (KEY, host, _, .doc = "The worker that can host tunnels from now on.")
RECORD_DECLARE (tunnel_offer, TUNNEL_OFFER)

/*  Tells "paths" on a worker for whom it hosts a tunnel. The worker then asks any master now and then
    whether that may go on, so it does not depend on the master that has made the tunnel. */
#define TUNNEL_LEASE(F) \
    F (STRING, job_id, _, .max = 63, .doc = "The job.") \
    F (KEY, node, _, .doc = "One of its workers.") \
    F (UINT, index, _, .doc = "A log index at which the ledger had both.")
RECORD_DECLARE (tunnel_lease, TUNNEL_LEASE)

/*  A request. The reply is a tunnel_ends. */
#define TUNNEL_LEASES(F) F (RECORDS, leases, tunnel_lease, .max = TUNNEL_LEASES_MAX, .doc = "All that the sender has.")
RECORD_DECLARE (tunnel_leases, TUNNEL_LEASES)
#define TUNNEL_ENDS(F) F (RECORDS, ends, tunnel_end, .max = TUNNEL_LEASES_MAX, .doc = "Their jobs that have ended, and their workers that were removed.")
RECORD_DECLARE (tunnel_ends, TUNNEL_ENDS)

/* clang-format on */
