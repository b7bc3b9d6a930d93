/*  one_way - how long packets wait on their way to a peer

    A round trip also contains the queue on the way back, which a sender cannot shorten. So the peer
    names the time at which a probe has arrived. The two clocks have an unknown offset, but the least
    difference between them belongs to an empty queue. Pure.
*/
#pragma once

#include <stdbool.h>
#include <stdint.h>

/*  All zero at the start. */
typedef struct {
    bool known;
    int64_t least_us; /* arrival minus departure */
    int64_t queue_us; /* that the last probe has met */
} one_way_t;

/*  Takes a probe: its arrival by the peer's clock minus its departure by the own one, and its round trip
    minus the shortest one. */
void one_way_note (one_way_t *self, int64_t difference_us, int64_t both_queues_us);
