/*  restart - the messages of a worker's restart that keeps its ranks. Ids: 860-879. */
#pragma once

#include "runtime/message.h"

/*  The masters wait for a worker that has announced its restart. Its state is copied twice, so it asks
    for more time the more memory it uses. The rate is that of an overloaded machine. */
enum { RESTART_MIN_MS = 60000, RESTART_MAX_MS = 1800000, RESTART_BYTES_PER_MS = 20000 };

#define RESTARTER_ACTOR "restarter"

/* clang-format off */

/*  The input of restartWorker. */
#define RESTART_REQUEST(F) \
    F (STRING, worker_id, _, .max = 511, .doc = "The worker's name.")
RECORD_DECLARE (restart_request, RESTART_REQUEST)

/*  A request to "restarter" on a worker. The reply is a restart_result. If
    the worker cannot restart, the reply is a failure, and nothing has changed. */
#define RESTART_ORDER(F) \
    F (BOOL, begin, _, .since = 2, .doc = "Restart after the reply. False: only reply.")
RECORD_DECLARE (restart_order, RESTART_ORDER)
#define RESTART_RESULT(F) \
    F (STRING, name, _, .since = 2, .max = 63, .doc = "The worker's name.") \
    F (STRING, version, _, .since = 2, .max = 63, .doc = "The version of the program that it runs.") \
    F (UINT, start, _, .since = 2, .doc = "A random number that changes with each restart.") \
    F (UINT, ranks, _, .since = 2, .doc = "How many running ranks it has adopted.") \
    F (STRING, failure, _, .since = 2, .max = 400, .doc = "What has gone wrong in its last restart; empty: nothing.") \
    F (BOOL, has_adopted, _, .since = 2, .doc = "It continues the work of its former process. False: it was started anew.")
RECORD_DECLARE (restart_result, RESTART_RESULT)

/*  With on, a request of "restarter" to another actor of its worker: do nothing that the state for the
    next process could miss. The reply is a done. An actor that has adopted a state begins with such a
    pause, and a message without on ends it. */
#define RESTART_PAUSE(F) \
    F (BOOL, on, _, .since = 2, .doc = "False: continue.")
RECORD_DECLARE (restart_pause, RESTART_PAUSE)

/* clang-format on */
