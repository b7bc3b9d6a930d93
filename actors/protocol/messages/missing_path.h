/*  missing_path - a worker that another one cannot reach, as its report says */
#pragma once

#include "runtime/record/record.h"

enum { MISSING_PATHS_MAX = 16 }; /* in a report */

/* clang-format off */
#define MISSING_PATH(F) \
    F (KEY, node, _, .doc = "Key of the other worker.") \
    F (STRING, name, _, .max = 63, .doc = "Its name.") \
    F (UINT, down_ms, _, .unit = "ms", .doc = "For how long.") \
    F (STRING, failures, _, .max = 1000, .doc = "Why each way has failed, separated by semicolons. An address is written HOST:PORT: REASON.") \
    F (STRING, job_id, _, .max = 63, .doc = "With launch: torchrun: the job whose ranks cannot connect by themselves. Empty: the lane has no path.") \
    F (STRINGS, jobs, _, .since = 2, .max = 16, .doc = "The jobs whose ranks wait for that path of their lanes.")
RECORD_DECLARE (missing_path, MISSING_PATH)
/* clang-format on */

/*  Writes "FROM cannot reach w2 at 198.51.100.12:7500: connection timed out". A text that does not
    fit into size bytes, at least 4, ends in "...". */
void missing_path_describe (const missing_path_t *path, const char *from, char *text, size_t size);

/*  Returns whether the path holds up a job that runs on both workers. Aggregators need all paths. */
bool missing_path_concerns (const missing_path_t *self, const char *job_id, bool has_aggregators);
