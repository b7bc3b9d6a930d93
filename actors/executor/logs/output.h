/*  output - the stored output of a run, with notices where a part is missing

    This is the run's log on disk (storage/job_log.h). If bytes can't be stored, the log says so in
    their place, so that readers know that it is not complete.

        epoch 3, loss 0.21 [nexus: output is missing from here on: .../logs: can't append to the
        log: No space left on device ...] [nexus: 70412 bytes are missing here] epoch 9, loss 0.11

    A notice is part of the log at once. Until it can be written, it is kept in memory and read from
    there. The task is not disturbed.
*/
#pragma once

#include "runtime/record/record.h"
#include "storage/job_log.h"

#include <stdbool.h>

typedef struct output output_t;

/*  Starts or continues the log of this run. dir is borrowed, run is copied. */
output_t *output_new (const char *dir, const job_log_run_t *run);
void output_destroy (output_t **self_p);

/*  Sets the time of the output that is appended next, in milliseconds since 1970. */
void output_set_time (output_t *self, int64_t time_ms);
/*  Stores as much as possible. Returns -1 with the reason if bytes are lost, but only once until
    bytes can be stored again. */
int output_append (output_t *self, const void *data, size_t size, nexus_error_t *error);
/*  Appends "[nexus: TEXT]" as a line of its own, unless the disk accepts no data. */
void output_note (output_t *self, const char *text);

/*  What the disk has not accepted yet. */
typedef struct {
    record_bytes_t notices;
    uint64_t lost;
} output_backlog_t;

/*  These two let another object continue the log. The notices are borrowed. */
output_backlog_t output_get_backlog (const output_t *self);
void output_set_backlog (output_t *self, const output_backlog_t *backlog);

/*  Ends the log: no more bytes can be appended. Returns true if all of it is on disk. If false,
    keep the object and call this again later, because part of the log is only in memory. */
bool output_end (output_t *self);

/*  Reads like job_log_read, and includes the notices that are in memory. */
int64_t output_read (const output_t *self, uint64_t offset, void *out, size_t max,
                     job_log_position_t *ret_position, nexus_error_t *error);
