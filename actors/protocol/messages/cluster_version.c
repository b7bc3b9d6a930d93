/*  cluster_version - which commands and fields all masters know */
#include "actors/protocol/messages/cluster_version.h"

/* clang-format off */
#define RECORD_SELF set_cluster_version_t
RECORD_DEFINE (set_cluster_version, 236, 0, "Record that all masters are upgraded.", SET_CLUSTER_VERSION)
#undef RECORD_SELF
/* clang-format on */
