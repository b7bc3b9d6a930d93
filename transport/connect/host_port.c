#include "transport/connect/host_port.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <stdio.h>
#include <string.h>

bool host_port_address (const char *host, uint8_t ret_address[16])
{
    char bare[INET6_ADDRSTRLEN];
    uint8_t address[16] = {[10] = 0xff, 0xff};
    size_t size = strcspn (host, "%"); /* without the interface of a link-local address */
    if (size >= sizeof bare)
        return false;
    memcpy (bare, host, size);
    bare[size] = 0;
    if (inet_pton (AF_INET, host, address + 12) != 1 && inet_pton (AF_INET6, bare, address) != 1)
        return false;
    memcpy (ret_address, address, sizeof address);
    return true;
}

/*  Returns 0 if the text is no port. */
static uint16_t read_port (const char *text, const char *end)
{
    unsigned port = 0;
    for (; text < end && port <= UINT16_MAX && isdigit ((unsigned char)*text); text++)
        port = port * 10 + (unsigned)(*text - '0');
    return text == end && port <= UINT16_MAX ? (uint16_t)port : 0;
}

bool host_port_parse (const char *text, size_t size, host_port_t *ret_server)
{
    static const char allowed[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_:%";
    host_port_t server = {.port = 0};
    const char *end = text + size, *colon = memrchr (text, ':', size);
    const char *host = text, *host_end = end;
    bool bracketed = size && *text == '[';
    if (bracketed) {
        host_end = memchr (++host, ']', size - 1);
        if (!host_end || (host_end + 1 != end && host_end + 1 != colon))
            return false;
    } else if (colon && colon == memchr (text, ':', size))
        host_end = colon;
    if (colon && colon >= host_end) {
        server.port = read_port (colon + 1, end);
        if (!server.port)
            return false;
    }
    size_t length = (size_t)(host_end - host);
    uint8_t address[16];
    if (!length || length >= sizeof server.host)
        return false;
    memcpy (server.host, host, length);
    if (strspn (server.host, allowed) != length)
        return false;
    if ((bracketed || strpbrk (server.host, ":%")) &&
        !(strchr (server.host, ':') && host_port_address (server.host, address)))
        return false;
    *ret_server = server;
    return true;
}

const char *host_port_text (const char *host, uint16_t port, char text[HOST_PORT_TEXT_SIZE])
{
    (void)snprintf (text, HOST_PORT_TEXT_SIZE, strchr (host, ':') ? "[%s]:%u" : "%s:%u", host,
                    port);
    return text;
}
