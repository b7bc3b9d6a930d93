/*  operations - the operations that a program or a user can call on a cluster

    An operation takes a record and returns a record or an error. Each operation is one row of the
    table. The HTTPS API, the gRPC API, their descriptions and the reference are generated from the
    row. To add an operation, add its row and its function (handlers.h).

    Every caller sends an api_call to the actor "gateway" (actors/protocol/messages/api.h): the HTTPS server
    (actors/gateway/http), the gRPC server (actors/gateway/grpc), or a program that embeds a master.
    Nothing in this folder depends on the protocol of the caller.

    An operation answers once, but may answer late: readJobLogs waits until there is more output. To
    follow something, the caller repeats the call with the position from the last answer
    (next_offset, next).
*/
#pragma once

#include "actors/protocol/messages/api.h"

typedef struct call call_t;

enum {
    /*  It only reads. It accepts `stale`. */
    OPERATION_READS = 1,
    /*  Its function runs at once. Without this flag the function runs after a read barrier, so
        that it sees everything that was done before the call. */
    OPERATION_AT_ONCE = 2,
    /*  It creates something (over HTTP: 201). */
    OPERATION_CREATES = 4,
    /*  The work continues after the answer (over HTTP: 202). */
    OPERATION_CONTINUES = 8,
    /*  It does not change the ledger, but the audit records it. */
    OPERATION_RECORDED = 16,
    /*  It changes something, and its function checks the sites of the caller's token
        (call_check_sites). Such a token may call no other operation that changes something. */
    OPERATION_AT_SITES = 32,
    /*  Its input has a secret, so the ledger must not get a plain hash of the input. */
    OPERATION_TAKES_SECRET = 64
};

typedef struct {
    const char *name;
    /*  Over HTTP: method and path. {name} is a field of the input; {name...} may contain
        slashes. */
    const char *http;
    const char *group;
    api_role_t role; /* the lowest role that may call it; API_NO_ROLE: it needs no token */
    int (*run) (call_t *call);
    const record_t *input;  /* NULL: none */
    const record_t *output; /* NULL: none */
    unsigned flags;
    const char *summary;
} operation_t;

extern const operation_t operations[];
extern const size_t operations_count;

/*  Returns the operation with this name, or NULL. */
const operation_t *operations_find (const char *name);

/*  Returns -1 with NEXUS_DENIED if that role may not call the operation. */
int operation_check_role (const operation_t *operation, api_role_t role, const char *user,
                          nexus_error_t *error);

/*  Returns whether a token that is limited to some sites may call the operation. */
bool operation_allows_sites (const operation_t *operation);

/*  Reads what a client can send with every request: an idempotency key, and the index of an earlier
    answer; "" for what it has not sent. Sets them in *call, and adds a fault for an invalid one. */
void operation_read_headers (api_call_t *call, const char *idempotency_key, const char *after,
                             arena_t *arena, record_faults_t *faults);
