/*  listener - opens a listening TCP socket */
#pragma once

#include "runtime/error.h"

#include <stdbool.h>
#include <stdint.h>

typedef struct {
    const char *bind; /* address or host name; "*", "0.0.0.0" and "::": all, IPv4 and IPv6 */
    uint64_t port;    /* 0: any free one */
    /*  For errors: what listens, and the names of both settings. */
    const char *name;         /* "the API" */
    const char *bind_setting; /* "api.bind" */
    const char *port_setting; /* "api.port" */
} listener_config_t;

/*  Returns the descriptor, which is non-blocking, or -1 with an error that names the address. The
    code is NEXUS_EXISTS if the port is in use. */
int listener_open (const listener_config_t *self, uint16_t *ret_port, nexus_error_t *error);

/*  Writes "ADDRESS:PORT", at which a client on this machine reaches the server. */
void listener_address (const char *bind, uint16_t port, char text[190]);
