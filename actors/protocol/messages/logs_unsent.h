/*  logs_unsent - how many logs of a worker the masters lack */
#pragma once

#include "runtime/record/record.h"

/* clang-format off */
/*  "logs" to "agent", after each change and when a master connects. */
#define LOGS_UNSENT(F) \
    F (UINT, count, _, .doc = "As worker_report.unsent_logs.")
RECORD_DECLARE (logs_unsent, LOGS_UNSENT)
/* clang-format on */
