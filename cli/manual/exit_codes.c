/*  exit_codes - what the exit codes of the nexus program mean */
#include "cli/manual/exit_codes.h"

#include "cli/common/command.h"

#include <sysexits.h>

const exit_code_t exit_codes[] = {
    {EXIT_JOB_SUCCEEDED, "The command succeeded. With a job's outcome: the job succeeded."},
    {EXIT_JOB_FAILED, "The job failed. `nexus drill`: something has not recovered."},
    {EXIT_JOB_NOT_PLACED, "The job was accepted, but did not start within `--timeout`."},
    {EXIT_JOB_CANCELLED, "The job was cancelled."},
    {EXIT_JOB_TIMED_OUT, "The job ran longer than its `max_runtime`."},
    {EX_USAGE, "The command line is wrong."},
    {EX_DATAERR, "A file, a name or a value is wrong."},
    {EX_NOINPUT, "Not found: a file, a job, a node, a key, or the cluster's configuration."},
    {EX_UNAVAILABLE, "No master answers, or the cluster has no leader."},
    {EX_CANTCREAT, "It exists already."},
    {EX_IOERR, "Reading or writing failed. If the command created something, its name is on "
               "standard error."},
    {EX_TEMPFAIL, "Not possible now; try again later. `nexus job watch`: the job still runs "
                  "after `--timeout`."},
    {EX_NOPERM, "Not allowed: the token, its role, or a certificate."},
    {79, "The node was removed from the cluster. Do not restart it."},
    {80, "Another process uses the node's identity. Do not restart it."},
};
const size_t exit_codes_count = sizeof (exit_codes) / sizeof (exit_codes[0]);
