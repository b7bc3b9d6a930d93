/*  stall - whether a connection makes progress

    Both ends send something every few seconds, so a connection is silent only if it is broken. It
    is stuck if the peer's small messages arrive, but ours do not. Single bytes count, not messages:
    a connection that is only slow is neither. These are pure functions.
*/
#pragma once

#include <stdbool.h>
#include <stdint.h>

enum { STALL_STEP_MS = 1000, STALL_PATIENCE_MS = 10000 };

/*  What is known about a connection at one moment. Counters never decrease. */
typedef struct {
    uint64_t received;  /* bytes from the peer */
    uint64_t delivered; /* grows when bytes arrive at the peer */
    uint64_t segments;  /* from the peer's TCP, also those without data */
    bool waiting;       /* the peer has not confirmed all that was sent */
    bool gap;           /* bytes from the peer wait for earlier ones */
    bool is_blind;      /* the counters are not known, so only TCP's own timeout ends the connection */
    int64_t round_trip_us;
} stall_sample_t;

/*  All zero: a new connection. */
typedef struct {
    stall_sample_t last;
    int64_t age_ms, silent_ms, stuck_ms;
    uint64_t received_before; /* when it got stuck */
    bool was_cut;             /* it was also silent for long since then */
    bool peer_acknowledges;   /* although it is silent */
    bool has_carried;         /* more than small packets, while it was not stuck */
} stall_t;

/*  Takes a sample. Call it every STALL_STEP_MS. Steps are counted, not time, so that a process that
    was suspended does not blame its peers. */
void stall_step (stall_t *self, const stall_sample_t *sample);

/*  Return whether it has lasted that long, and at least 8 round trips. */
bool stall_is_silent (const stall_t *self, int64_t patience_ms);
bool stall_is_stalled (const stall_t *self, int64_t patience_ms);
/*  Returns how many connections in a row have stalled just before this one: stalls, or 0 if this
    one has lasted for a minute. */
unsigned stall_count_before (const stall_t *self, unsigned stalls);
/*  Returns whether the connection follows a stall, and has not yet shown that it is any better. */
bool stall_is_unproven (const stall_t *self, unsigned stalls);

/*  Returns whether small packets pass and large ones do not, in one of the directions. That happens
    where the MTU is small and a firewall drops the ICMP messages which say so. If large packets
    are lost in both directions, nothing arrives at all. Then only repeated stalls show it: stalls
    is the number of those before this one. */
bool stall_suggests_mtu (const stall_t *self, unsigned stalls);
