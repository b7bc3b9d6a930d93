/*  reach - which workers can be reached from where */
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "transport/keyring.h"
#include "transport/paths/probe.h"

/* clang-format off */

/*  Reports what this master has found when it dialled a worker. "prober" sends it to "broker" and
    "scheduler" on the same master, after each change and every 10 s for each connected worker. */
#define WORKER_REACH(F) \
    F (KEY, key, _, .doc = "Which worker.") \
    F (BOOL, open, _, .doc = "Its lane answers at a public address.") \
    F (STRING, door, _, .max = 255, .doc = "tcp://HOST:PORT at which its door answers this master, public if possible; empty: at none, so it hosts no tunnels.") \
    F (UINT, round_trip_us, _, .unit = "us", .doc = "Between this master and that door.") \
    F (BOOL, answers, _, .doc = "Its lane answers at any address.") \
    F (UINT, network, _, .doc = "The same for workers that connect from the same address; 0: from this machine.")
RECORD_DECLARE (worker_reach, WORKER_REACH)

/* clang-format on */

/*  Returns a number that changes when earlier tests of this worker say nothing any more. */
uint64_t reach_version (const worker_t *worker);
/*  Returns the request that tests whether the lane of this worker answers at these endpoints. */
probe_ask_t reach_probe (const worker_t *worker, record_strings_t endpoints, uint64_t timeout_ms);
/*  Returns the entry by which a lane dials and accepts a worker of a group. */
keyring_entry_t reach_keyring_entry (const group_host_t *host);
