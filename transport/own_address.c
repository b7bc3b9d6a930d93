/*  own_address - how programs on other machines reach those on this one */
#include "transport/own_address.h"

#include "transport/resolve.h"

#include <ifaddrs.h>
#include <linux/rtnetlink.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

/*  Connecting a UDP socket only asks for the route. */
static bool find_route (const struct addrinfo *to, char address[OWN_ADDRESS_MAX])
{
    struct sockaddr_storage own;
    socklen_t size = sizeof (own);
    int fd = socket (to->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    bool found = fd >= 0 && !connect (fd, to->ai_addr, to->ai_addrlen) &&
                 !getsockname (fd, (struct sockaddr *)&own, &size) &&
                 !getnameinfo ((struct sockaddr *)&own, size, address, OWN_ADDRESS_MAX, NULL, 0,
                               NI_NUMERICHOST);
    if (fd >= 0)
        close (fd);
    return found;
}

bool own_address_toward (const char *endpoint, char address[OWN_ADDRESS_MAX])
{
    struct addrinfo hints = {.ai_socktype = SOCK_DGRAM}, *list = NULL;
    char host[256], port[16];
    bool found = false;
    if (resolve_split (endpoint, host, port) < 0 || getaddrinfo (host, port, &hints, &list))
        return false;
    for (const struct addrinfo *to = list; to && !found; to = to->ai_next)
        found = find_route (to, address);
    freeaddrinfo (list);
    return found;
}

static bool same_address (const struct sockaddr *a, const struct sockaddr *b)
{
    if (!a || a->sa_family != b->sa_family)
        return false;
    if (a->sa_family == AF_INET)
        return !memcmp (&((const struct sockaddr_in *)(const void *)a)->sin_addr,
                        &((const struct sockaddr_in *)(const void *)b)->sin_addr,
                        sizeof (struct in_addr));
    return a->sa_family == AF_INET6 &&
           !memcmp (&((const struct sockaddr_in6 *)(const void *)a)->sin6_addr,
                    &((const struct sockaddr_in6 *)(const void *)b)->sin6_addr,
                    sizeof (struct in6_addr));
}

bool own_address_interface (const char *address, char name[IF_NAMESIZE])
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *list = NULL;
    struct ifaddrs *own = NULL;
    bool found = false;
    if (getaddrinfo (address, NULL, &hints, &list))
        return false;
    if (!getifaddrs (&own))
        for (const struct ifaddrs *i = own; i && !found; i = i->ifa_next)
            for (const struct addrinfo *to = list; to && !found; to = to->ai_next)
                if (same_address (i->ifa_addr, to->ai_addr)) {
                    snprintf (name, IF_NAMESIZE, "%s", i->ifa_name);
                    found = true;
                }
    freeifaddrs (own);
    freeaddrinfo (list);
    return found;
}

/*  Bridges for containers have no carrier while they are unused, so IFF_RUNNING leaves them out. */
static bool write_usable (const struct ifaddrs *own, int family, char address[OWN_ADDRESS_MAX])
{
    socklen_t size = family == AF_INET ? sizeof (struct sockaddr_in) : sizeof (struct sockaddr_in6);
    return own->ifa_addr && own->ifa_addr->sa_family == family && (own->ifa_flags & IFF_RUNNING) &&
           !getnameinfo (own->ifa_addr, size, address, OWN_ADDRESS_MAX, NULL, 0, NI_NUMERICHOST) &&
           strncmp (address, "127.", 4) != 0 && strcmp (address, "::1") != 0 &&
           strncmp (address, "169.254.", 8) != 0 && strncmp (address, "fe80:", 5) != 0;
}

size_t own_address_list (const char **ret_addresses, size_t max, arena_t *arena)
{
    static const int families[] = {AF_INET, AF_INET6};
    char address[OWN_ADDRESS_MAX];
    struct ifaddrs *own = NULL;
    size_t count = 0;
    if (getifaddrs (&own))
        return 0;
    for (size_t k = 0; k < sizeof (families) / sizeof (families[0]); k++)
        for (const struct ifaddrs *i = own; i && count < max; i = i->ifa_next)
            if (write_usable (i, families[k], address))
                ret_addresses[count++] = arena_strdup (arena, address);
    freeifaddrs (own);
    return count;
}

int own_address_watch (void)
{
    const struct sockaddr_nl groups = {
        .nl_family = AF_NETLINK, .nl_groups = RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR};
    int fd = socket (AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, NETLINK_ROUTE);
    if (fd < 0 || !bind (fd, (const struct sockaddr *)&groups, sizeof (groups)))
        return fd;
    close (fd);
    return -1;
}

void own_address_drain (int fd)
{
    char unread;
    while (recv (fd, &unread, sizeof (unread), 0) > 0)
        continue;
}
