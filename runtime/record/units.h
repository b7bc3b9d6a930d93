/*  units - reads and writes sizes and durations as users do: 4GiB, 512MB, 1.5h, 250ms

    Programs count in a base unit: "bytes" for sizes, "ms" for durations. A field of a record names
    its base unit (.unit in record.h); users write a unit after the number. */
#pragma once

#include "runtime/error.h"

#include <stdbool.h>
#include <stdint.h>

/*  Returns true for "bytes" and "ms". Other units, such as "cores", only describe a number. */
bool unit_is_known (const char *unit);
const char *unit_noun (const char *unit); /* returns "a size", "a duration" */

/*  Reads a size ("4GiB", "4Gi", "4G", "1.5 GiB", "512MB") or a duration ("30s", "90min", "1h30m",
    "02:00:00", "1-12:00:00"); a number without a unit is in the base unit. Returns -1 with an error
    that shows an example: "4 gigs" is not a size; write for example 4GiB. The size "500m" and the
    duration "10:00" are errors, because tools disagree about them. */
int unit_parse (const char *unit, const char *text, uint64_t *ret_value, nexus_error_t *error);

/*  Reads a number of CPU cores: "0.5", or thousandths as in Kubernetes: "500m". */
bool unit_parse_cores (const char *text, double *ret_cores);

typedef struct {
    char text[32];
} figure_t;

/*  Returns the value as text that unit_parse can read: "256KiB", "90m". */
figure_t figure_exact (const char *unit, uint64_t value);

/*  Returns a rounded value for tables: "1.50 GiB"; "2h03m", "1m05s", "12s", "250ms". */
figure_t figure_bytes (uint64_t bytes);
figure_t figure_duration (int64_t ms);
/*  For measurements: "0.4 ms", "420 ms", "12.5 s". */
figure_t figure_measured (double ms);
/*  Returns a price or a cost with two decimals, or with three digits that count: "12.50", "0.0042". */
figure_t figure_price (double price);
