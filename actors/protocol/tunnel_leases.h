/*  tunnel_leases - for which jobs and workers a node hosts tunnels (transport/paths/tunnel_broker.h)

    A lease stays until a ledger says that its job has ended or its worker was removed.
*/
#pragma once

#include "runtime/array.h"
#include "runtime/behaviour.h"
#include "transport/paths/tunnel_broker.h"

/*  All zero is empty. The list owns the texts. */
typedef ARRAY (tunnel_lease_t) tunnel_lease_list_t;

/*  Adds a lease, unless the list has it. A full list forgets its oldest one. */
void tunnel_leases_add (tunnel_lease_list_t *self, const tunnel_lease_t *lease);
/*  Sends each end to the local "tunnels", and forgets the leases that it concerns. */
void tunnel_leases_end (tunnel_lease_list_t *self, context_t *ctx, const tunnel_ends_t *ends);
void tunnel_leases_free (tunnel_lease_list_t *self);
