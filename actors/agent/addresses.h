/*  addresses - the actor that tells the agent at which addresses this worker may be reached

    It looks at the interfaces of the machine again whenever the kernel reports a change. Nobody
    guesses which address works: callers try them all.

    An I/O actor. Sends: lane_addresses to "agent".
*/
#pragma once

#include "runtime/behaviour.h"
#include "transport/paths/path.h"

/*  All texts are borrowed. */
typedef struct {
    const char *bound;     /* the endpoint at which the lane listens; "": there is no lane */
    const char *advertise; /* lane.advertise; or "" */
    const char *toward;    /* the address that this machine has used towards the masters; or "" */
    const char *address;   /* for torchrun, from the configuration; or "" */
} addresses_args_t;

/* clang-format off */
#define LANE_ADDRESSES(F) \
    F (STRINGS, endpoints, _, .max = 8, .doc = "tcp://HOST:PORT of the data lane, the likeliest first.") \
    F (UINT, port, _, .max = 65535, .doc = "At which the lane listens; 0: it has none, or only on loopback.") \
    F (STRING, address, _, .max = 255, .doc = "Address at which ranks on other workers reach those on this one.")
RECORD_DECLARE (lane_addresses, LANE_ADDRESSES)
/* clang-format on */

/*  Makes the list from the addresses of the interfaces. It leaves room for one more. */
lane_addresses_t addresses_list (const addresses_args_t *args, const char *const *interfaces,
                                 size_t count, arena_t *arena);
/*  Adds an address from which a master sees this worker, unless the list has it or is full. */
void addresses_add_seen (record_strings_t *endpoints, const char *seen, uint64_t port,
                         arena_t *arena);
/*  The same as addresses_list, with the interfaces of this machine. */
lane_addresses_t addresses_find (const addresses_args_t *args, arena_t *arena);

extern const behaviour_t addresses_behaviour; /* "addresses" */
