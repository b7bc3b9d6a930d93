/*  tunnel_host - joins the two ends of tunnels

    Each end connects to the door of the host, and sends TUNNEL_MAGIC and its ticket. When both ends
    are there, each gets the byte TUNNEL_JOINED, and from then on what the other one sends.

    A ticket is valid once, for 30 s. An end may come up to 2 s before its tunnel_expect. So a wrong
    ticket is refused after that time, and counts as anonymous until then (door_waiting.h).

    The host never dials, and reads nothing of what it forwards. A tunnel ends with one of its
    sockets, with a dead peer (bridge.h), or on a tunnel_end.

    In a session, the caller is a user's client in a WebSocket, and no CurveZMQ protects the bytes. So the
    callee gets TUNNEL_JOINED as soon as it comes, and its end continues in TLS (websockets_secure). Each
    second the host asks "http" whether the user's token is still valid.

    Actor name: "tunnels", on its own thread, so that a full tunnel delays no other actor.
*/
#pragma once

#include "runtime/behaviour.h"

#define TUNNEL_MAGIC "NXT1"
#define TUNNEL_OF_SESSIONS "sessions" /* instead of a job: together they get one share */
enum {
    TUNNEL_JOINED = 1,
    TUNNEL_TICKET_MS = 30000,
    TUNNEL_EARLY_MS = 2000,
    /*  Tunnels count from their tunnel_expect. Further flows count apart from first connections. Each
        kind gets at most a quarter of the files that the process may open. */
    TUNNELS_PER_NODE_MAX = 256,
    TUNNELS_MAX = 4096,
    TUNNEL_FLOWS_PER_NODE_MAX = 1024,
    TUNNEL_FLOWS_MAX = 4096,
    TUNNEL_SESSIONS_PER_USER_MAX = 128, /* sessions count apart, too */
    TUNNEL_SESSIONS_MAX = 1024
};

typedef struct {
    uint64_t bytes_per_s; /* for both directions of all tunnels (tunnel_shares.h); 0: no limit */
    bool paced;           /* this node is a worker: "pacer" is told about the sockets */
    int64_t ticket_ms;    /* 0: TUNNEL_TICKET_MS */
} tunnel_host_args_t;

extern const behaviour_t tunnel_host_behaviour;

/* clang-format off */

/*  Also a local request to "http". The reply is a done, or a failure with NEXUS_DENIED. */
#define TUNNEL_CLIENT(F) \
    F (STRING, user, _, .since = 3, .max = 63, .doc = "Name of the token.") \
    F (UINT, role, _, .since = 3, .doc = "Its role at the start.") \
    F (KEY, token, _, .since = 3, .doc = "Its hash if it is in the ledger.") \
    F (KEY, file_token, _, .since = 3, .doc = "Its hash if it is in the master's file.")
RECORD_DECLARE (tunnel_client, TUNNEL_CLIENT)

/*  A request of a master to "tunnels". The reply is a done, or a failure that names the limit. */
#define TUNNEL_EXPECT(F) \
    F (STRING, job_id, _, .max = 63, .doc = "The job that the two workers share.") \
    F (KEY, caller, _, .doc = "One worker.") \
    F (KEY, caller_ticket, _, .flags = RECORD_SECRET, .doc = "Its ticket.") \
    F (KEY, callee, _, .doc = "The other worker.") \
    F (KEY, callee_ticket, _, .flags = RECORD_SECRET, .doc = "Its ticket.") \
    F (BOOL, flow, _, .since = 2, .doc = "It is for a further flow of a link.") \
    F (KEY, secret, _, .since = 3, .flags = RECORD_SECRET, .doc = "In a session: the key of the callee's end; else zero.") \
    F (RECORD, client, tunnel_client, .since = 3, .doc = "In a session: the caller.")
RECORD_DECLARE (tunnel_expect, TUNNEL_EXPECT)

/*  Brings "tunnels" one end (handover.h), whose ticket was read. Only from local actors. */
#define TUNNEL_ATTACH(F) F (KEY, ticket, _, .flags = RECORD_SECRET, .doc = "What the end has sent.")
RECORD_DECLARE (tunnel_attach, TUNNEL_ATTACH)

/*  Ends the tunnels and tickets of a job, or of a worker. */
#define TUNNEL_END(F) \
    F (STRING, job_id, _, .max = 63, .doc = "The job; empty: none.") \
    F (KEY, node, _, .doc = "The worker; zero: none.")
RECORD_DECLARE (tunnel_end, TUNNEL_END)

/*  A request to "tunnels". The reply is a tunnel_usage. */
#define TUNNEL_USAGE_GET(F) F (STRING, job_id, _, .max = 63, .doc = "The job; empty: all.")
RECORD_DECLARE (tunnel_usage_get, TUNNEL_USAGE_GET)

#define TUNNEL_JOB(F) \
    F (STRING, job_id, _, .max = 63, .doc = "The job.") \
    F (UINT, tunnels, _, .doc = "Its open tunnels.") \
    F (UINT, bytes_per_s, _, .unit = "bytes", .doc = "What they have carried each second, lately.") \
    F (BOOL, limited, _, .doc = "tunnel.bandwidth has slowed them down in the last 10 s.")
RECORD_DECLARE (tunnel_job, TUNNEL_JOB)

#define TUNNEL_USAGE(F) \
    F (UINT, bytes_per_s_max, _, .unit = "bytes", .doc = "The host's tunnel.bandwidth; 0: no limit.") \
    F (RECORDS, jobs, tunnel_job, .max = 4096, .doc = "The jobs that have open tunnels.")
RECORD_DECLARE (tunnel_usage, TUNNEL_USAGE)

/* clang-format on */
