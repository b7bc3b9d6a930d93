/*  proxy - makes libcurl follow the rules of transport/connect/proxy.h, and explains a proxy's failures */
#include "cli/client/proxy.h"

#include <stdlib.h>
#include <string.h>

/*  The host is empty if the URL is malformed. */
static host_port_t find_server (const char *url)
{
    host_port_t server = {.port = 0};
    char *host = nullptr, *port = nullptr;
    CURLU *parsed = curl_url ();
    if (parsed && !curl_url_set (parsed, CURLUPART_URL, url, CURLU_DEFAULT_SCHEME) &&
        !curl_url_get (parsed, CURLUPART_HOST, &host, 0) &&
        !curl_url_get (parsed, CURLUPART_PORT, &port, CURLU_DEFAULT_PORT) &&
        host_port_parse (host, strlen (host), &server))
        server.port = (uint16_t)strtoul (port, nullptr, 10);
    curl_free (host);
    curl_free (port);
    curl_url_cleanup (parsed);
    return server;
}

void proxy_prepare (CURL *curl, const char *url, proxy_route_t *route)
{
    *route = (proxy_route_t){.server = find_server (url), .proxy.url = ""};
    proxy_find (route->server.host, route->server.port, &route->proxy);
    curl_easy_setopt (curl, CURLOPT_PROXY, route->proxy.url);
    curl_easy_setopt (curl, CURLOPT_NOPROXY, "");
#if CURL_AT_LEAST_VERSION(7, 85, 0)
    curl_easy_setopt (curl, CURLOPT_PROTOCOLS_STR, "https");
#else
    curl_easy_setopt (curl, CURLOPT_PROTOCOLS, (long)CURLPROTO_HTTPS);
#endif
}

bool proxy_explain (CURL *curl, const char *url, const proxy_route_t *route, CURLcode code,
                    const char *reason, nexus_error_t *error)
{
    const proxy_t *proxy = &route->proxy;
    char name[HOST_PORT_TEXT_SIZE] = "";
    long answer = 0;
    if (!proxy->variable)
        return false;
    curl_easy_getinfo (curl, CURLINFO_HTTP_CONNECTCODE, &answer);
    if (*proxy->server.host)
        host_port_text (proxy->server.host, proxy->server.port, name);
    /*  If libcurl cannot read the URL, its reason repeats it in quotes, with the password. */
    if (!*name || (code && *proxy->credentials && strstr (reason, " '")))
        reason = "its address is malformed";
    nexus_error_set (
        error, NEXUS_UNAVAILABLE, "cannot reach %s through the proxy %s (%s): %s; %s%s%s", url,
        name, proxy->variable, reason,
        answer != 407 && answer != 401 ? "to connect directly, add "
        : *proxy->credentials
            ? "check the user and the password in its URL, or add "
            : "write its user and password as in http://USER:PASSWORD@HOST:PORT, or add ",
        route->server.host, " to NO_PROXY");
    return true;
}
