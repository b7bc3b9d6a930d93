/*  api_cost - the cost of a job, as the API shows it */
#pragma once

#include "runtime/record/record.h"

/* clang-format off */
#define COST_INFO(F) \
    F (BOOL, priced, _, .doc = "The job has used a site with a price. Otherwise all costs are 0.") \
    F (REAL, total, _, .doc = "The sum of ranks and traffic.") \
    F (REAL, ranks, _, .doc = "The cost of the time in which its ranks had workers.") \
    F (REAL, traffic, _, .doc = "The cost of its bytes between sites.") \
    F (UINT, bytes, _, .unit = "bytes", .doc = "What it has sent between sites.") \
    F (REAL, per_hour, _, .doc = "What its ranks cost now.")
RECORD_DECLARE (cost_info, COST_INFO)
/* clang-format on */
