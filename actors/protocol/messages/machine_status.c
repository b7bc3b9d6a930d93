/*  machine_status - the settings of a running worker and what its jobs use, for the machine's owner */
#include "actors/protocol/messages/machine_status.h"

/* clang-format off */
#define RECORD_SELF task_use_t
RECORD_DEFINE (task_use, 0, 0, "What a rank uses.", TASK_USE)
#undef RECORD_SELF
#define RECORD_SELF machine_use_t
RECORD_DEFINE (machine_use, 1114, 0, "What the work on a worker uses.", MACHINE_USE)
#undef RECORD_SELF
#define RECORD_SELF machine_status_t
RECORD_DEFINE (machine_status, 0, 0, "The settings of a worker, and what its jobs use.", MACHINE_STATUS)
#undef RECORD_SELF
/* clang-format on */
