/*  resolve - resolves host names on a thread of its own

    libzmq resolves names on its I/O thread, where one slow DNS server delays every connection.
    So a link sends the name to this I/O actor and connects only to addresses. It asks again
    before each reconnect.
*/
#pragma once

#include "runtime/behaviour.h"

#define RESOLVED_MAX 8

/* clang-format off */
#define RESOLVE(F)                                                                                 \
    F (STRING, host, _, .max = 255, .doc = "A host name.")                                         \
    F (STRING, port, _, .max = 15, .doc = "A port's number.")
RECORD_DECLARE (resolve, RESOLVE)

#define RESOLVED(F)                                                                                \
    F (STRINGS, endpoints, _, .max = RESOLVED_MAX, .doc = "tcp://ADDRESS:PORT, best first.")
RECORD_DECLARE (resolved, RESOLVED)

/*  Asks why a connection fails, because libzmq does not report it. The answer takes at most
    REACH_MS. */
#define REACH(F)                                                                                   \
    F (STRING, endpoint, _, .max = 255, .doc = "tcp://ADDRESS:PORT, in numbers.")
RECORD_DECLARE (reach, REACH)
/* clang-format on */
enum { REACH_MS = 2000 };

/*  Answers a resolve request with resolved, or with a failure (NEXUS_NOT_FOUND: the host is
    unknown). Answers a reach request with done if a connection succeeds, or with a failure and
    the reason. Takes no arguments. */
extern const behaviour_t resolve_behaviour;

/*  Splits "tcp://HOST:PORT". Returns 1 if *host must be resolved, 0 if it is a numeric address,
    -1 if the endpoint is invalid. */
int resolve_split (const char *endpoint, char host[256], char port[16]);

/*  Returns whether the endpoint is the door of a master: "https://HOST[:PORT]". */
bool resolve_is_door (const char *endpoint);
/*  Does the same as resolve_split, but also accepts a door. */
int resolve_split_dialled (const char *endpoint, char host[256], char port[16]);

/*  Returns whether the endpoint is only for listening: all addresses of a machine, or any port. */
bool resolve_is_wildcard (const char *endpoint);

/*  Returns whether the endpoint is a tcp://HOST:PORT that other machines can connect to. */
bool resolve_is_reachable (const char *endpoint);
/*  Returns whether the endpoint is a tcp://ADDRESS:PORT for listening: a numeric address, or *
    for all addresses of the machine. */
bool resolve_is_listenable (const char *endpoint);
