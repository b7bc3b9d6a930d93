/*  watch - shows the progress of a job until it ends

    On a terminal, it redraws a few lines in place. Otherwise it prints one line after each change.
*/
#pragma once

#include "cli/client/client.h"

/*  Options of commands that watch a job, and what their exit codes mean. */
/* clang-format off */
#define WATCH_OPTIONS \
    {"timeout", 't', "SECONDS", .def = "0", .max = 31536000, .is_time = true, \
     .doc = "Stop waiting after this time. The job continues. 0: no limit."}, \
    {"notes", 0, "FILE", .doc = "Show lines that are appended to FILE above the progress."}
#define WATCH_EXIT_CODES \
    "exit code is the outcome of the job: 0 succeeded, 1 failed, 2 not started within --timeout, " \
    "3 cancelled, 4 timed out, 75 still running after --timeout. Other codes from 64 on: the command " \
    "itself failed."
/* clang-format on */

/*  Shows a job's progress until the job ends, or until timeout_ms have passed (0: no limit). If a
    rank has failed, prints the last lines of its output. Returns the job's exit code (command.h).
    Returns EX_TEMPFAIL if the time is over and the job still runs, or another sysexits code if no
    master has answered for a minute. If quiet is set, prints nothing. notes is a file or NULL;
    lines that are appended to the file appear above the progress. */
int watch_job (client_t *client, const char *id, int64_t timeout_ms, bool quiet, const char *notes);

/*  Prints why the first failed rank has failed, its worker, and the last lines of its output. */
void watch_show_failure (client_t *client, const job_detail_t *detail);

/*  Returns how many bytes of a job's message come before the command line that it recommends, and its colon.
    *ret_command is that line, or NULL. */
int watch_split_message (const job_t *job, const char **ret_command);
