#include "transport/tunnel_host.h"

/* clang-format off */
#define RECORD_SELF tunnel_expect_t
RECORD_DEFINE (tunnel_expect, 240, 0, "Announces a tunnel to its host.", TUNNEL_EXPECT)
#undef RECORD_SELF
#define RECORD_SELF tunnel_attach_t
RECORD_DEFINE (tunnel_attach, 241, 0, "One end of a tunnel has connected.", TUNNEL_ATTACH)
#undef RECORD_SELF
#define RECORD_SELF tunnel_end_t
RECORD_DEFINE (tunnel_end, 242, 0, "Ends tunnels.", TUNNEL_END)
#undef RECORD_SELF
/* clang-format on */
