/*  server - the actor that serves the gRPC API

    It serves the same operations as the HTTPS API (actors/gateway/http), with the same tokens, on
    the API port and on a port of its own: gRPC over HTTP/2 and TLS 1.2 or 1.3. It sends each call
    as an api_call to "gateway".

        session.h     one connection: HTTP/2 and the framing of gRPC
        service.h     answers the calls
        exchange.h    a call of an operation, its messages and its status
        schema.h      the .proto file
        reflection.h  describes the services (grpc.reflection)

    It also answers health checks (grpc.health.v1.Health): the master serves if it knows a leader.

    Limits: 100 calls at a time for each connection; 32 KiB of metadata; 1 MiB for a message; 45 s
    for an answer of the gateway; 30 s for the client to read an answer, and longer for a large one.

    Actor name: "grpc", one on each master, on its own thread. It fails to start if the address is
    in use, or if a file is missing or invalid; the error names the address or the file.
*/
#pragma once

#include "actors/gateway/server/api_server.h"

extern const behaviour_t grpc_behaviour; /* args: an api_server_args_t */
