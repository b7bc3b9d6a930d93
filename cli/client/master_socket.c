#include "cli/client/master_socket.h"

#include <poll.h>

CURLcode master_socket_open (master_socket_t *self, const cluster_access_t *access,
                             const char *endpoint, const name_address_t *address, long timeout_ms)
{
    curl_easy_cleanup (self->curl);
    CURL *curl = self->curl = curl_easy_init ();
    if (!curl)
        return CURLE_OUT_OF_MEMORY;
    curl_easy_setopt (curl, CURLOPT_URL, endpoint);
    curl_easy_setopt (curl, CURLOPT_CONNECT_ONLY, 1L);
    curl_easy_setopt (curl, CURLOPT_SSL_ENABLE_ALPN, 0L);
    curl_easy_setopt (curl, CURLOPT_CONNECTTIMEOUT_MS, timeout_ms);
    curl_easy_setopt (curl, CURLOPT_NOSIGNAL, 1L);
    cluster_access_trust (access, curl);
    if (self->shows_certificate)
        client_identity_use (&access->identity, curl);
    proxy_prepare (curl, endpoint, &self->route);
    struct curl_slist *list = name_address_use (address, curl);
    const CURLcode code = curl_easy_perform (curl);
    curl_easy_setopt (curl, CURLOPT_CONNECT_TO, NULL);
    curl_slist_free_all (list);
    return code ? code : curl_easy_getinfo (curl, CURLINFO_ACTIVESOCKET, &self->fd);
}

bool master_socket_send (master_socket_t *self, const char *data, size_t size)
{
    struct pollfd ready = {self->fd, POLLOUT, 0};
    while (size) {
        size_t sent = 0;
        const CURLcode code = curl_easy_send (self->curl, data, size, &sent);
        if (code == CURLE_AGAIN)
            poll (&ready, 1, -1);
        else if (code != CURLE_OK)
            return false;
        data += sent;
        size -= sent;
    }
    return true;
}
