/*  master_doors - where this worker finds the door of a master

    The control link has already found a way through proxies and firewalls. Tunnels use the same one.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "transport/paths/detour.h"
#include "transport/link.h"

/*  event is the last one about this master, or NULL. */
detour_master_t master_doors_find (const master_t *master, const peer_event_t *event);
