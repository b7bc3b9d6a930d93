/*  time_text - reads the value of an option such as --since */
#pragma once

#include "runtime/error.h"

#include <stdint.h>

/*  Reads a time: "10m" (ago), "13:45" (today), "2026-05-01", "2026-05-01 13:45:10", or RFC 3339.
    Sets *ret_ms to milliseconds since 1970. Local time, unless the text names a time zone. */
int time_text_parse (const char *text, int64_t now_ms, int64_t *ret_ms, nexus_error_t *error);
