/*  pace - decides how fast each connection of a worker may send

    TCP's usual congestion control (cubic) sends faster until a queue overflows. The queue of a home
    router holds a second of traffic and more, and the worker's heartbeats wait in it. So the worker
    limits its rates until that queue is short (pace_limit.h).

    A queue that all busy paths see is in front of the uplink, and one limit applies to all of them
    together. A queue that only one path sees limits only that path. Paths within a site are not
    limited, until they show a queue. A limit is divided equally; what one connection does not use
    goes to the others. While tensors wait, files and logs get a fifth of the uplink together. They get
    more if the tensors leave it unused, because they wait for a slower peer.

        pace_note (&pace, &owner, &sample, now_ms);     for each socket
        pace_decide (&pace, now_ms);                    every PACE_STEP_MS
        limit = pace_limit_of (&pace, &owner, &sample);

    Pure: no I/O, no clock. Rates are in bytes a second.
*/
#pragma once

#include "runtime/key_table.h"
#include "transport/pace/pace_limit.h"
#include "transport/pace/pace_load.h"
#include "transport/pace/pacer.h"

enum { PACE_SOCKETS_MAX = 16384 };

/*  All zero at the start. */
typedef struct {
    key_table_t paths; /* by peer */
    size_t socket_count;
    pace_limit_t uplink;
    int64_t tensors_ms; /* when tensors last waited on a far path */
    double tensor_rate; /* their highest rate lately, while they waited */
    pace_load_t load;
    double
        sent[PACE_CONTROL]; /* bytes by kind, since the start; tensors only on slow connections */
    tally_t rates; /* of the paths; the owner takes the rows */
} pace_t;

/*  Takes a measurement. owner is the process that has the socket. It counts for a few steps, or until
    the next one. A socket without measurements is forgotten after some seconds. */
void pace_note (pace_t *self, const record_key_t *owner, const pace_sample_t *sample,
                int64_t now_ms);
/*  Computes all limits. */
void pace_decide (pace_t *self, int64_t now_ms);
/*  Returns the limit for the socket of a sample; 0: none. */
uint64_t pace_limit_of (const pace_t *self, const record_key_t *owner, const pace_sample_t *sample);
/*  Returns the rate on which files and logs can count in the next seconds; 0: no limit is known. */
uint64_t pace_bulk_rate (const pace_t *self, int64_t now_ms);
/*  Returns whether tensors for this peer have waited for the network. */
bool pace_is_slow (const pace_t *self, const record_key_t *peer);
void pace_free (pace_t *self);
