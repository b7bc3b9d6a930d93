/*  paths - the actor that finds the way from this worker and its ranks to other workers

    It is the directory of their lanes (transport/paths/directory.h): it knows the workers in the views of the
    assignment, and tells a rank only about those of its own job. Where a lane cannot dial a peer, it
    opens a detour (transport/paths/detour.h) and copies the bytes. So it needs a thread of its own.

    It also ends the tunnels that this worker hosts for others, when a master says that their job has
    ended or their worker was removed.

    An I/O actor.
    Sends: path_changed to lanes; path_list to "agent", when the peers without a path or the reasons
           change; tunnel_ask, tunnel_failed, tunnel_leases to masters' "broker"; tunnel_end to
           "tunnels".
    Takes: assignment, master_list, task_states through "agent"; path_find, path_report; paths_get;
           tunnel_order, tunnel_failed, tunnel_lease; tunnel_attach and door_flush, which it passes on
           to "tunnels" unless a peer dials back.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "runtime/behaviour.h"

typedef struct {
    uint16_t lane_port;      /* where the lane listens on 127.0.0.1; 0: nowhere */
    const master_t *masters; /* known at the start; borrowed */
    size_t master_count;
    record_key_t local_key;     /* by which its ranks name this worker; zero: its ID */
    const char *local_endpoint; /* where the lane shows that key; NULL: at lane_port */
} paths_args_t;

extern const behaviour_t paths_behaviour; /* "paths" */
