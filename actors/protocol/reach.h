/*  reach - which workers can be reached from where */
#pragma once

#include "runtime/message.h"

/* clang-format off */

/*  Reports what this master has found when it dialled a worker. "prober" sends it to "broker" and
    "scheduler" on the same master, after each change and every 10 s for each open worker. */
#define WORKER_REACH(F) \
    F (KEY, key, _, .doc = "Which worker.") \
    F (BOOL, open, _, .doc = "Its lane answers at a public address.") \
    F (STRING, door, _, .max = 255, .doc = "tcp://HOST:PORT at which its door answers this master, public if possible; empty: at none, so it hosts no tunnels.") \
    F (UINT, round_trip_us, _, .unit = "us", .doc = "Between this master and that door.")
RECORD_DECLARE (worker_reach, WORKER_REACH)

/* clang-format on */
