/*  log_lines - reads the output of several runs as lines, in the order of time

    It returns a part of the lines, and for each run where to continue. A line ends with a newline,
    or where the run has ended. A line of more than 16 KiB becomes several. A progress bar
    draws its line again and again after a carriage return: what it has drawn so far is a line, too.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "storage/job_log.h"

/*  Reads the output of a run like job_log_read. */
typedef int64_t (log_lines_source_t) (const void *context, const job_log_run_t *run,
                                      uint64_t offset, void *out, size_t max,
                                      job_log_position_t *ret_position, nexus_error_t *error);

/*  Collects what the request asks for, without waiting. dir has the logs (job_log.h); read returns
    their bytes. A line says where output is missing; is_copy: because these are a master's copies.
    The memory of *ret_lines is in the arena. Returns -1 with NEXUS_EXHAUSTED if there is too little
    memory. */
int log_lines_collect (const log_lines_read_t *request, const char *dir, bool is_copy,
                       log_lines_source_t *read, const void *context, arena_t *arena,
                       log_lines_t *ret_lines, nexus_error_t *error);
