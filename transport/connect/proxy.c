#include "transport/connect/proxy.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

/*  ---- no_proxy ---------------------------------------------------------- */

static size_t length_without_root (const char *name)
{
    size_t length = strlen (name);
    return length - (length && name[length - 1] == '.');
}

static bool is_in_domain (const char *name, const char *domain)
{
    size_t length = length_without_root (name), suffix = length_without_root (domain);
    return suffix && suffix <= length &&
           strncasecmp (name + length - suffix, domain, suffix) == 0 &&
           (suffix == length || name[length - suffix - 1] == '.');
}

static bool share_prefix (const uint8_t a[16], const uint8_t b[16], unsigned bits)
{
    return memcmp (a, b, bits / 8) == 0 &&
           (bits % 8 == 0 || (a[bits / 8] ^ b[bits / 8]) >> (8 - bits % 8) == 0);
}

static bool entry_has (const char *entry, size_t size, const char *host, uint16_t port)
{
    if (size == 1 && *entry == '*')
        return true;
    const char *end = entry + size, *slash = memchr (entry, '/', size);
    entry += *entry == '*';
    entry += *entry == '.';
    host_port_t listed;
    uint8_t address[16], network[16];
    if (!host_port_parse (entry, (size_t)((slash ? slash : end) - entry), &listed) ||
        (listed.port && listed.port != port))
        return false;
    if (!host_port_address (host, address))
        return !slash && is_in_domain (host, listed.host);
    if (!host_port_address (listed.host, network))
        return false;
    if (!slash)
        return share_prefix (address, network, 128);
    char *after;
    unsigned long bits = strtoul (slash + 1, &after, 10),
                  before = strchr (listed.host, ':') ? 0 : 96;
    return isdigit ((unsigned char)slash[1]) && after == end && bits <= 128 - before &&
           share_prefix (address, network, (unsigned)(before + bits));
}

bool proxy_list_has (const char *list, const char *host, uint16_t port)
{
    static const char separators[] = ", \t\r\n";
    while (*(list += strspn (list, separators))) {
        size_t size = strcspn (list, separators);
        if (entry_has (list, size, host, port))
            return true;
        list += size;
    }
    return false;
}

/*  ---- the URL ----------------------------------------------------------- */

/*  Returns false if they are too long, or contain a NUL. */
static bool read_credentials (const char *text, const char *end, proxy_t *proxy)
{
    size_t size = 0;
    bool has_password = memchr (text, ':', (size_t)(end - text));
    while (text < end) {
        char byte = *text++;
        if (byte == '%' && isxdigit ((unsigned char)text[0]) && isxdigit ((unsigned char)text[1])) {
            byte = (char)strtol ((char[]){text[0], text[1], 0}, NULL, 16);
            text += 2;
        }
        if (!byte || size + 2 >= sizeof proxy->credentials)
            return false;
        proxy->credentials[size++] = byte;
    }
    if (size && !has_password)
        proxy->credentials[size] = ':';
    return true;
}

proxy_t proxy_parse (const char *url)
{
    proxy_t proxy = {.url = url, .scheme = "http"};
    size_t letters = 0;
    while (isalnum ((unsigned char)url[letters]))
        letters++;
    if (letters && letters < sizeof proxy.scheme && strncmp (url + letters, "://", 3) == 0) {
        for (size_t i = 0; i < letters; i++)
            proxy.scheme[i] = (char)tolower ((unsigned char)url[i]);
        proxy.scheme[letters] = 0;
        url += letters + 3;
    }
    /*  The last @ counts, so that no part of a password is taken for the host, and shown. */
    const char *at = strrchr (url, '@'), *host = at ? at + 1 : url;
    if ((!at || read_credentials (url, at, &proxy)) &&
        host_port_parse (host, strcspn (host, "/"), &proxy.server) && !proxy.server.port)
        proxy.server.port = strcmp (proxy.scheme, "https") == 0 ? 443 : 1080;
    return proxy;
}

/*  ---- the environment --------------------------------------------------- */

/*  Returns the first of the variables that is not empty, or NULL. */
static const char *find_variable (const char *const *names, const char **ret_value)
{
    for (; *names; names++) {
        const char *value = getenv (*names);
        if (value && *value) {
            *ret_value = value;
            return *names;
        }
    }
    return NULL;
}

bool proxy_find (const char *host, uint16_t port, proxy_t *ret_proxy)
{
    static const char *const proxies[] = {"https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY",
                                          NULL};
    static const char *const exemptions[] = {"no_proxy", "NO_PROXY", NULL};
    const char *url = "", *list = "", *variable = find_variable (proxies, &url);
    find_variable (exemptions, &list);
    if (!variable || proxy_list_has ("localhost 127.0.0.0/8 0.0.0.0 ::1 ::", host, port) ||
        proxy_list_has (list, host, port))
        return false;
    *ret_proxy = proxy_parse (url);
    ret_proxy->variable = variable;
    return true;
}

bool proxy_applies (const char *host, uint16_t port)
{
    proxy_t proxy;
    return proxy_find (host, port, &proxy);
}
