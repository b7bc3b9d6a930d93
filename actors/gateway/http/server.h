/*  server - the actor that serves the HTTPS API

    It gets connections from the door, and serves HTTP/1.1 over TLS 1.2 and 1.3. It checks the
    token (actors/gateway/access), sends each request as an api_call to "gateway", and returns the
    answer as the HTTP response (exchange.h).

        connection.h  one connection
        parser.h      reads the bytes of a request
        clients.h     limits the number of connections

    Limits: 32 KiB of headers; 1 MiB of body; 30 s to receive a request; 30 s for the client to read
    the response, and longer for a large one.

    Actor name: "http", one on each master, on its own thread. It fails to start if the address is
    in use, or if a file is missing or invalid; the error names the address or the file.
*/
#pragma once

#include "actors/gateway/server/api_server.h"

extern const behaviour_t http_behaviour; /* args: an api_server_args_t */
