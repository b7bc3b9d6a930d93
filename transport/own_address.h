/*  own_address - how programs on other machines reach those on this one

    own_address_toward and own_address_interface may wait for DNS.
*/
#pragma once

#include "runtime/arena.h"

#include <net/if.h>
#include <stdbool.h>

enum { OWN_ADDRESS_MAX = 256 };

/*  Finds the address from which this machine sends to an endpoint (tcp://HOST:PORT). Sends nothing.
    Returns false if there is no route to it. */
bool own_address_toward (const char *endpoint, char address[OWN_ADDRESS_MAX]);

/*  Finds the network interface that has this address or host name: "eth0". Returns false if none
    has it, for example behind NAT. */
bool own_address_interface (const char *address, char name[IF_NAMESIZE]);

/*  Lists the addresses of the interfaces that are up, as text in the arena: IPv4 first, without
    loopback and link-local ones. Returns their number. */
size_t own_address_list (const char **ret_addresses, size_t max, arena_t *arena);

/*  Returns a descriptor that becomes readable when an address is added or removed, or -1 if the
    kernel does not report that. Then call own_address_drain. */
int own_address_watch (void);
void own_address_drain (int fd);
