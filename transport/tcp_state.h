/*  tcp_state - what the kernel knows about the health of a TCP connection */
#pragma once

#include <stdbool.h>
#include <stdint.h>

typedef struct {
    uint64_t received, acknowledged; /* bytes */
    uint64_t segments;               /* received, also those without data */
    int64_t round_trip_us, base_us;  /* smoothed; the shortest */
    bool is_blind;                   /* the kernel does not count, as that of gVisor */
} tcp_state_t;

/*  Returns false if fd is not a TCP socket. */
bool tcp_state_read (int fd, tcp_state_t *ret_state);
/*  Returns whether the kernel holds bytes that wait for earlier ones. */
bool tcp_state_has_gap (int fd);
/*  Returns whether this machine has lost the address from which the socket sends. */
bool tcp_state_has_lost_address (int fd);
