/*  proxy_fuzz - the same bytes as a proxy's URL, as no_proxy, and as the head of a response */
#include "transport/connect/proxy.h"

#include "transport/connect/response_head.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

static void check_printable (const char *text)
{
    for (; *text; text++)
        assert (*text >= ' ' && *text <= '~');
}

static void read_url (const char *url)
{
    char text[HOST_PORT_TEXT_SIZE];
    host_port_t again, server = proxy_parse (url).server;
    if (!*server.host)
        return;
    check_printable (host_port_text (server.host, server.port, text));
    assert (!strpbrk (text, " @/") && host_port_parse (text, strlen (text), &again));
    assert (strcmp (again.host, server.host) == 0 && again.port == server.port);
}

static void read_response (const uint8_t *data, size_t size)
{
    response_head_t head = {.size = 0};
    response_state_t state = RESPONSE_INCOMPLETE;
    char value[32];
    for (size_t i = 0; i < size && state == RESPONSE_INCOMPLETE; i++)
        state = response_head_add (&head, (char)data[i]);
    if (state != RESPONSE_COMPLETE)
        return;
    assert (head.status < 1000 && data[head.size - 1] == '\n');
    check_printable (head.reason);
    check_printable (response_head_header (&head, "Sec-WebSocket-Accept", value, sizeof value));
}

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    char *text = calloc (1, size + 1);
    memcpy (text, data, size);
    read_url (text);
    proxy_list_has (text, "a.example", 443);
    proxy_list_has (text, "10.0.0.1", 443);
    proxy_list_has ("example 10.0.0.0/9 2001:db8::/33", text, 443);
    read_response (data, size);
    free (text);
    return 0;
}
