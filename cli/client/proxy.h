/*  proxy - makes libcurl follow the rules of transport/connect/proxy.h, and explains a proxy's failures */
#pragma once

#include "runtime/error.h"
#include "transport/connect/proxy.h"

#include <curl/curl.h>

/*  The way that a transfer takes. */
typedef struct {
    host_port_t server;
    proxy_t proxy; /* without a variable: there is none */
} proxy_route_t;

/*  Chooses the proxy for a transfer to this URL, or none. Allows only HTTPS. */
void proxy_prepare (CURL *curl, const char *url, proxy_route_t *route);

/*  If the failed transfer went through a proxy, sets an error that names the proxy, without its
    password, and returns true. */
bool proxy_explain (CURL *curl, const char *url, const proxy_route_t *route, CURLcode code,
                    const char *reason, nexus_error_t *error);
