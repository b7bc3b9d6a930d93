/*  master_socket - a TLS connection to a master, for a caller that speaks HTTP/1.1 itself */
#pragma once

#include "cli/client/cluster_access.h"
#include "cli/client/name_addresses.h"
#include "cli/client/proxy.h"

#include <curl/curl.h>

/*  Zero it. Read with curl_easy_recv, and end it with curl_easy_cleanup. */
typedef struct {
    bool shows_certificate; /* of the client */
    CURL *curl;
    proxy_route_t route;
    curl_socket_t fd;
} master_socket_t;

/*  Ends its former connection. Uses the proxy, and checks the certificate, as every command does. */
CURLcode master_socket_open (master_socket_t *self, const cluster_access_t *access,
                             const char *endpoint, const name_address_t *address, long timeout_ms);
/*  Waits until all is sent. Returns false if the connection has ended. */
bool master_socket_send (master_socket_t *self, const char *data, size_t size);
