/*  usage_table - the series of all ranks, machines and GPUs, in bounded memory

    Series that get samples share half of USAGE_TABLE_POINTS, so in a large cluster each has fewer
    points. The others stay until their room is needed; the oldest goes first.

    No I/O, no clock. Times are times of day, because users see them and they survive a restart.
*/
#pragma once

#include "actors/protocol/messages/usage.h"
#include "runtime/array.h"

enum { USAGE_TABLE_POINTS = 1 << 19 /* 36 MiB */ };

/*  All zero: empty. */
typedef struct {
    ARRAY (struct series_row *) rows; /* by job, or else by worker; then by rank and GPU */
    size_t live;                      /* how many got samples at the last trim */
} usage_table_t;

void usage_table_free (usage_table_t *self);

/*  Adds sample->now to the series that the fields before it describe. Ignores a sample that follows
    the last one within a second, and a new series beyond USAGE_SERIES_MAX. */
void usage_table_add (usage_table_t *self, const usage_series_t *sample, int64_t now_ms);
/*  Adds a whole series, unless it exists or has no points. */
void usage_table_restore (usage_table_t *self, const usage_series_t *series);
/*  Removes what a former worker of this name has used. */
void usage_table_forget_former (usage_table_t *self, const char *worker, int64_t joined_ms,
                                int64_t now_ms);
/*  Removes what exceeds the limits. Call it every minute. */
void usage_table_trim (usage_table_t *self, int64_t now_ms);

/*  The results are in the arena, which has no limit, and point into the table until that changes. */
usage_report_t usage_table_query (const usage_table_t *self, const usage_get_t *query,
                                  int64_t now_ms, arena_t *arena);
/*  Returns all series with their points, and without means. */
usage_report_t usage_table_list (const usage_table_t *self, int64_t now_ms, arena_t *arena);
