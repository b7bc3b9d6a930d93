/*  url - reads the addresses that nodes announce: [SCHEME://]HOST[:PORT][/PATH]

    libnexus runs inside the processes of users, so it does not link libcurl and its 30 libraries.
*/
#pragma once

#include "transport/connect/host_port.h"

#include <string.h>

/*  Returns what follows the scheme, or all if there is none. NULL counts as "". */
static inline const char *url_skip_scheme (const char *url)
{
    if (!url)
        return "";
    const char *scheme_end = strstr (url, "://");
    return scheme_end ? scheme_end + 3 : url;
}

/*  Reads the host and the port. Returns false if they are missing or malformed. */
static inline bool url_parse_server (const char *url, host_port_t *ret_server)
{
    const char *server = url_skip_scheme (url);
    return host_port_parse (server, strcspn (server, "/"), ret_server);
}
