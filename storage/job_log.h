/*  job_log - stores the output of a task on its worker's disk

    Each run (job, rank, attempt) has one stream of bytes: its stdout and stderr in the order of
    arrival. The stream is stored in segments, plain files that are named after the offset of
    their first byte:

        DIR/JOB/RANK.ATTEMPT/00000000000000000000
        DIR/JOB/RANK.ATTEMPT/00000000000000000000.times   when its parts came
        DIR/JOB/RANK.ATTEMPT/00000000000016777216
        DIR/JOB/RANK.ATTEMPT/end                          the stream is complete
        DIR/JOB/RANK.ATTEMPT/unsent                       the masters may lack a part

    Segments have no header and no index, so a crash cannot leave them inconsistent with the data.
    Without its times, output is complete, but the time of each line is unknown.
    When a segment is full, the next one starts, and the oldest is deleted if there are more than
    the limit. Offsets never change.

    Each run has one writer. Readers are plain functions that any thread or process can call;
    they see everything that was appended before. A job ID can be any text: in file names, all
    characters except letters, digits, - and _ are written as %XX.
*/
#pragma once

#include "runtime/error.h"

#include <stdbool.h>
#include <stdint.h>

typedef struct {
    const char *dir;  /* created if its parent exists */
    uint64_t segment; /* size of a segment in bytes; 0: 16 MiB */
    unsigned keep;    /* segments to keep for each run; 0: 4 */
} job_log_config_t;

typedef struct {
    const char *job; /* 1 to 63 bytes */
    uint64_t rank;
    uint64_t attempt;
} job_log_run_t;

typedef struct job_log job_log_t;

/*  Opens a run's log and continues at its end if it exists. Copies config. Returns NULL on
    error. */
job_log_t *job_log_open (const job_log_config_t *config, const job_log_run_t *run,
                         nexus_error_t *error);
void job_log_close (job_log_t **self_p);

/*  Sets the time of the output that is appended next, in milliseconds since 1970. */
void job_log_set_time (job_log_t *self, int64_t time_ms);
/*  Appends data. On failure (NEXUS_EXHAUSTED: disk full) some of it may have been appended; see
    job_log_end_offset. */
int job_log_append (job_log_t *self, const void *data, size_t size, nexus_error_t *error);
/*  Continues at an offset after the end: the bytes between are missing. */
int job_log_skip (job_log_t *self, uint64_t offset, nexus_error_t *error);
/*  Deletes the segments before the one in which the last bytes of the stream begin. */
void job_log_trim (job_log_t *self, uint64_t bytes);
/*  Returns the length of the stream in bytes, including deleted segments. */
uint64_t job_log_end_offset (const job_log_t *self);
/*  Flushes the log and marks the stream as complete. Do not append after this. */
int job_log_finish (job_log_t *self, nexus_error_t *error);

typedef struct {
    uint64_t first;  /* offset of the first byte that still exists */
    uint64_t offset; /* of the bytes read; larger than requested if bytes are missing there */
    uint64_t next;   /* offset for the next read */
    bool end;        /* the stream is complete and was read to its end */
} job_log_position_t;

/*  Reads at most max bytes from offset into out. Returns their number (0: no more data yet, or
    the end), or -1: NEXUS_NOT_FOUND if the run has no log, or if the segment with offset was
    deleted (then continue at ret_position->first, which is 0 otherwise); NEXUS_INVALID if offset
    is beyond the end. Always fills *ret_position. */
int64_t job_log_read (const char *dir, const job_log_run_t *run, uint64_t offset, void *out,
                      size_t max, job_log_position_t *ret_position, nexus_error_t *error);

/*  Finds the start of a line in a run's log: of the first line that came at or after since_ms (0:
    any time), but at most tail lines before the end (-1: any number). If there is none, returns the
    end. Times are exact to 100 ms. Returns -1 with NEXUS_NOT_FOUND if the run has no log. */
int job_log_find (const char *dir, const job_log_run_t *run, int64_t tail, int64_t since_ms,
                  uint64_t *ret_offset, nexus_error_t *error);

/*  When the bytes from an offset on came, until the offset of the next job_log_time_t. */
typedef struct {
    uint64_t offset;
    int64_t time_ms; /* since 1970 */
} job_log_time_t;

/*  Lists at most max times, in order: first that of the byte at offset, then later ones of the same
    segment. Returns their number; 0: the time is not known. */
size_t job_log_times (const char *dir, const job_log_run_t *run, uint64_t offset,
                      job_log_time_t *ret_times, size_t max);

/*  Sets or clears the mark of an existing log. Ignores errors: a full disk must not stop a task. */
void job_log_set_unsent (const char *dir, const job_log_run_t *run, bool is_unsent);
typedef void (job_log_visit_t) (void *context, const job_log_run_t *run);
/*  Calls visit for each log that has the mark. */
void job_log_list_unsent (const char *dir, job_log_visit_t *visit, void *context);

/*  Deletes the logs of runs that have not changed for keep_ms, and then the oldest ones until all
    together have at most bytes_max. The logs of these runs stay. Returns the number of deleted
    logs. */
size_t job_log_expire (const char *dir, int64_t now_ms, int64_t keep_ms, uint64_t bytes_max,
                       const job_log_run_t *runs, size_t run_count);
