/*  profile - defines the records of profiles */
#include "actors/protocol/messages/profile.h"

/* clang-format off */
RECORD_ENUM_DEFINE (traffic_hop, TRAFFIC_HOPS)

#define RECORD_SELF hop_traffic_t
RECORD_DEFINE (hop_traffic, 0, 0, "Bytes of one way and codec.", HOP_TRAFFIC)
#undef RECORD_SELF
#define RECORD_SELF exchange_path_t
RECORD_DEFINE (exchange_path, 0, 0, "Transfers to another worker.", EXCHANGE_PATH)
#undef RECORD_SELF
#define RECORD_SELF exchange_profile_t
RECORD_DEFINE (exchange_profile, 76, 0, "Where the time of some rounds went.", EXCHANGE_PROFILE)
#undef RECORD_SELF
#define RECORD_SELF profiles_read_t
RECORD_DEFINE (profiles_read, 77, 0, "Read the profiles of a job.", PROFILES_READ)
#undef RECORD_SELF
#define RECORD_SELF exchange_profiles_t
RECORD_DEFINE (exchange_profiles, 78, 0, "The profiles of a worker.", EXCHANGE_PROFILES)
#undef RECORD_SELF
/* clang-format on */
