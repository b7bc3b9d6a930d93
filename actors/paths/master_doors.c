#include "actors/paths/master_doors.h"

#include "transport/connect/url.h"

#include <stdio.h>

enum { HTTPS_PORT = 443 };

static bool parse (const char *url, host_port_t *ret_server)
{
    if (!url_parse_server (url, ret_server))
        return false;
    if (!ret_server->port)
        ret_server->port = HTTPS_PORT;
    return true;
}

detour_master_t master_doors_find (const master_t *master, const peer_event_t *event)
{
    detour_master_t result = {.key = master->key, .up = event && event->up};
    snprintf (result.name, sizeof result.name, "%s", master->name);
    if (!event || !event->up)
        return result;
    result.websocket = event->websocket;
    result.direct = !event->websocket && !event->proxy;

    host_port_t api, used, numeric;
    bool has_api = parse (master->api, &api), has_used = parse (event->endpoint, &used);
    /*  One name may stand for all masters. Its address says which one this is. */
    if (has_used && result.direct && parse (event->address, &numeric))
        memcpy (used.host, numeric.host, sizeof used.host);
    bool is_door = has_used && strncmp (event->endpoint, "https://", 8) == 0;
    if (has_used && has_api && !is_door)
        used.port = api.port;
    if (is_door || (has_used && has_api && strcmp (used.host, api.host) != 0))
        result.doors[result.door_count++] = used;
    if (has_api && !is_door)
        result.doors[result.door_count++] = api;
    return result;
}
