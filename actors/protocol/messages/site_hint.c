/*  site_hint - what a joining worker needs to find its site, if neither it nor its token names one */
#include "actors/protocol/messages/site_hint.h"

/* clang-format off */
#define RECORD_SELF neighbour_t
RECORD_DEFINE (neighbour, 0, 0, "A node to which a joining worker measures its distance.", NEIGHBOUR)
#undef RECORD_SELF
#define RECORD_SELF site_hint_t
RECORD_DEFINE (site_hint, 0, 0, "How a joining worker finds its site.", SITE_HINT)
#undef RECORD_SELF
/* clang-format on */
