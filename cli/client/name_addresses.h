/*  name_addresses - the addresses behind one DNS name for several masters

    libcurl takes the first address that accepts a connection. That master may be frozen or cut off
    from the others, and an address that does not answer uses half of the time. So clients treat
    each address as a master of its own.
*/
#pragma once

#include <curl/curl.h>
#include <stddef.h>

enum { NAME_ADDRESSES_MAX = 10 };

/*  A value for CURLOPT_CONNECT_TO: "::ADDRESS:". "": libcurl resolves the name. */
typedef struct name_address {
    char text[56];
} name_address_t;

/*  Returns the number of addresses, at least 1. There is only "" unless the host of the URL has
    several addresses of one family, and no proxy applies. May wait for DNS. */
size_t name_addresses_find (const char *url, name_address_t addresses[NAME_ADDRESSES_MAX]);

/*  Makes a handle connect to this address. Free the result with curl_slist_free_all after the
    transfer. */
struct curl_slist *name_address_use (const name_address_t *address, CURL *curl);
