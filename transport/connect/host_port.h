/*  host_port - reads and writes HOST[:PORT], the part of a URL that names a server */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { HOST_PORT_TEXT_SIZE = 264 };

typedef struct {
    char host[256]; /* a name or an address, without brackets */
    uint16_t port;  /* 0: none was given */
} host_port_t;

/*  Reads size bytes. An IPv6 address needs brackets only before a port. Returns false if they are
    malformed. The host of a result is safe in a line of HTTP. */
bool host_port_parse (const char *text, size_t size, host_port_t *ret_server);

/*  Writes HOST:PORT, with brackets around an IPv6 address. Returns text. */
const char *host_port_text (const char *host, uint16_t port, char text[HOST_PORT_TEXT_SIZE]);

/*  Returns whether host is an address. An IPv4 address is written in its IPv6 form, ::ffff:A.B.C.D. */
bool host_port_address (const char *host, uint8_t ret_address[16]);
