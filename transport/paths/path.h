/*  path - how a link finds a peer by its key, and what is known about the way there

    A lane asks its directory before each attempt to connect, as it would ask DNS. The directory is
    the actor "paths" of the worker: local for the worker's own lane, remote for that of a rank.
*/
#pragma once

#include "runtime/message.h"

enum {
    PATH_ADDRESSES_MAX = 8, /* that a worker reports */
    PATH_JOBS_MAX = 16,
    PATH_FLOWS_MAX = 64 /* connections of a link to one peer */
};

/* clang-format off */

/*  ---- between a link and its directory ---------------------------------------- */

/*  A request. The reply is a path_found, or a failure if the directory does not know the peer. */
#define PATH_FIND(F) \
    F (KEY, node, _, .doc = "The peer.") \
    F (BOOL, small_segments, _, .doc = "Large packets do not reach it, so the detour must avoid them.")
RECORD_DECLARE (path_find, PATH_FIND)

#define PATH_FOUND(F) \
    F (STRINGS, endpoints, _, .max = 16, .doc = "tcp://HOST:PORT of the peer itself, in the order in which to try them.") \
    F (STRING, detour, _, .max = 63, .doc = "An endpoint on this machine that leads to the peer in another way; empty: there is none.") \
    F (STRING, flow_detour, _, .since = 2, .max = 63, .doc = "Where further flows connect if the first connection takes the detour; empty: they cannot.") \
    F (UINT, flows_max, _, .since = 2, .doc = "How many connections the link may have to the peer, on any way; 0: not said.") \
    F (UINT, flows, _, .since = 2, .max = PATH_FLOWS_MAX, .doc = "How many links of this worker had to that site lately, at most; 0: not known.")
RECORD_DECLARE (path_found, PATH_FOUND)

/*  Tells the links that have asked for a peer that its addresses have changed. */
#define PATH_CHANGED(F) \
    F (KEY, node, _, .doc = "The peer.") \
    F (STRINGS, endpoints, _, .max = 16, .doc = "As in a path_found.")
RECORD_DECLARE (path_changed, PATH_CHANGED)

/*  A link sends it for each peer that it dials: after each change, and every 2 s. */
#define PATH_REPORT(F) \
    F (KEY, node, _, .doc = "The peer.") \
    F (BOOL, wanted, _, .doc = "The link dials the peer. False: this is the last report.") \
    F (STRING, endpoint, _, .max = 255, .doc = "The endpoint of its connection; empty: it has none.") \
    F (UINT, round_trip_us, _, .unit = "us", .doc = "To the peer and back; 0: unknown.") \
    F (UINT, bytes_per_s, _, .unit = "bytes", .doc = "What the connection has carried lately, each second, in both directions.") \
    F (STRING, failures, _, .max = 500, .doc = "Why the endpoints before it have failed: HOST:PORT: REASON, separated by semicolons.") \
    F (UINT, flows, _, .since = 2, .max = 65535, .doc = "Its open connections; 0: one, if it has an endpoint.") \
    F (UINT, tls_flows, _, .since = 3, .max = 65535, .doc = "How many of the flows use TLS.")
RECORD_DECLARE (path_report, PATH_REPORT)

/*  ---- from the directory to its worker and the masters -------------------------- */

#define PATH_KINDS(E) \
    E (PATH_NONE, "none") \
    E (PATH_DIRECT, "direct") \
    E (PATH_PROXY, "proxy")        /* direct, through the HTTP proxy of this worker */ \
    E (PATH_BACK, "dialled_back")  /* the peer has connected to this worker */ \
    E (PATH_WORKER, "via_worker")  /* a tunnel */ \
    E (PATH_MASTER, "via_master")  /* a tunnel */
RECORD_ENUM (path_kind, PATH_KINDS)

/*  The way from a worker and its ranks to another worker. */
#define PATH(F) \
    F (KEY, node, _, .doc = "Key of the other worker.") \
    F (STRING, name, _, .max = 63, .doc = "Its name.") \
    F (ENUM, kind, path_kind, .doc = "How it is reached; with several connections, the worst way.") \
    F (STRING, via, _, .max = 255, .doc = "The address that is used, or the name of the host of the tunnel.") \
    F (UINT, round_trip_us, _, .unit = "us", .doc = "There and back; 0: unknown.") \
    F (UINT, bytes_per_s, _, .unit = "bytes", .doc = "What it has carried lately, each second.") \
    F (UINT, flows, _, .doc = "Open connections.") \
    F (UINT, down_ms, _, .unit = "ms", .doc = "With the kind none: for how long.") \
    F (STRING, failures, _, .max = 1000, .doc = "Why better ways have failed, separated by semicolons.") \
    F (STRINGS, jobs, _, .since = 2, .max = PATH_JOBS_MAX, .doc = "With the kind none: the jobs whose ranks wait for it.") \
    F (UINT, tls_flows, _, .since = 3, .doc = "How many of the flows use TLS.")
RECORD_DECLARE (path, PATH)

/*  A request to "paths". The reply is a path_list. */
#define PATHS_GET(F) F (STRING, job_id, _, .max = 63, .doc = "Only paths to the workers of this job; empty: all.")
RECORD_DECLARE (paths_get, PATHS_GET)
#define PATH_LIST(F) F (RECORDS, paths, path, .max = 8192, .doc = "One for each peer that is dialled.")
RECORD_DECLARE (path_list, PATH_LIST)

/* clang-format on */
