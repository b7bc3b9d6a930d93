/*  api_paths - the records of the operation that lists the paths between workers */
#pragma once

#include "transport/paths/path.h"

enum { WORKER_PATHS_MAX = 16384 }; /* in an answer */

/* clang-format off */

#define PATH_QUERY(F) \
    F (STRING, worker, _, .max = 511, .doc = "Only paths from and to this worker.") \
    F (STRING, job_id, _, .max = 511, .doc = "Only paths between the workers of this job.")
RECORD_DECLARE (path_query, PATH_QUERY)

#define WORKER_PATH(F) \
    F (STRING, worker, _, .max = 63, .doc = "The worker that connects, also for its ranks.") \
    F (STRING, other, _, .max = 63, .doc = "The worker that it connects to.") \
    F (ENUM, kind, path_kind, .doc = "How; with several connections, the worst way. none: it cannot.") \
    F (STRING, via, _, .max = 255, .doc = "The address that is used, or the name of the host of the tunnel.") \
    F (REAL, round_trip_ms, _, .unit = "ms", .doc = "There and back; 0: unknown.") \
    F (UINT, bytes_per_s, _, .unit = "bytes", .doc = "What it has carried lately, each second.") \
    F (UINT, flows, _, .doc = "Open connections.") \
    F (UINT, down_ms, _, .unit = "ms", .doc = "With the kind none: for how long.") \
    F (STRING, failures, _, .max = 1000, .doc = "Why better ways have failed, separated by semicolons.") \
    F (UINT, tls_flows, _, .since = 3, .doc = "How many of the flows use TLS.")
RECORD_DECLARE (worker_path, WORKER_PATH)

#define WORKER_PATHS(F) \
    F (RECORDS, paths, worker_path, .max = 16384, .doc = "Missing ones first, then by the names of the workers.") \
    F (STRINGS, unanswered, _, .max = 65536, .doc = "Workers with work whose paths are not listed: they are silent, or did not answer within a second.") \
    F (STRING, note, _, .max = 300, .doc = "Why the list is empty or cut; else empty.")
RECORD_DECLARE (worker_paths, WORKER_PATHS)

/* clang-format on */
