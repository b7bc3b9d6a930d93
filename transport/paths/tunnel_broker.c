#include "transport/paths/tunnel_broker.h"

/* clang-format off */
#define RECORD_SELF tunnel_ask_t
RECORD_DEFINE (tunnel_ask, 270, 0, "Asks a master for a tunnel to another worker.", TUNNEL_ASK)
#undef RECORD_SELF
#define RECORD_SELF tunnel_grant_t
RECORD_DEFINE (tunnel_grant, 271, 0, "Where the caller opens its end of a tunnel.", TUNNEL_GRANT)
#undef RECORD_SELF
#define RECORD_SELF tunnel_order_t
RECORD_DEFINE (tunnel_order, 272, 0, "Where the callee opens its end of a tunnel.", TUNNEL_ORDER)
#undef RECORD_SELF
#define RECORD_SELF tunnel_failed_t
RECORD_DEFINE (tunnel_failed, 273, 0, "The callee cannot open its end of a tunnel.", TUNNEL_FAILED)
#undef RECORD_SELF
#define RECORD_SELF tunnel_lease_t
RECORD_DEFINE (tunnel_lease, 274, 0, "For whom a worker hosts tunnels.", TUNNEL_LEASE)
#undef RECORD_SELF
#define RECORD_SELF tunnel_leases_t
RECORD_DEFINE (tunnel_leases, 275, 0, "Asks a master which tunnels must end.", TUNNEL_LEASES)
#undef RECORD_SELF
#define RECORD_SELF tunnel_ends_t
RECORD_DEFINE (tunnel_ends, 276, 0, "The tunnels that must end.", TUNNEL_ENDS)
#undef RECORD_SELF
#define RECORD_SELF tunnel_offer_t
RECORD_DEFINE (tunnel_offer, 277, 0, "One more worker can host tunnels.", TUNNEL_OFFER)
#undef RECORD_SELF
#define RECORD_SELF tunnel_dial_t
RECORD_DEFINE (tunnel_dial, 1002, 0, "Opens the end of a session.", TUNNEL_DIAL)
#undef RECORD_SELF
/* clang-format on */
