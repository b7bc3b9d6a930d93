#include "transport/connector.h"

/* clang-format off */
RECORD_ENUM_DEFINE (connect_way, CONNECT_WAYS)

#define RECORD_SELF connect_open_t
RECORD_DEFINE (connect_open, 250, 0, "Opens a connection.", CONNECT_OPEN)
#undef RECORD_SELF
/* clang-format on */
