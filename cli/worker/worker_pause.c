/*  worker_pause - nexus worker pause and resume: the owner of a machine takes it back for a while

    Both only change a file in the worker's directory, so they need neither a master nor a worker that
    runs. The worker looks at that file with each heartbeat.
*/
#include "actors/protocol/rules/consent.h"
#include "cli/client/files.h"
#include "cli/client/printable.h"
#include "cli/worker/own_workers.h"
#include "runtime/durable_file.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

static const option_t pause_options[] = {OWN_WORKER_OPTIONS, {0}};

static int set_marker (const char *path, bool pauses, nexus_error_t *error)
{
    if (pauses)
        return file_write (path, "", 0, error);
    if (unlink (path) ? errno == ENOENT : !file_flush_directory (path))
        return 0;
    return nexus_error_set (error, NEXUS_IO, "cannot delete %s: %s", path, strerror (errno));
}

static int change_worker (const own_worker_t *worker, bool pauses, nexus_error_t *error)
{
    if (set_marker (arena_printf (worker->arena, "%s/" PAUSE_FILE, worker->dir), pauses, error))
        return -1;
    const char *effect = pauses ? "Its ranks stop, and it gets no work until nexus worker resume."
                                : "It gets work again, unless an operator has drained it.";
    printable_print (stdout, "Worker %s is %s. %s\n", worker->name, pauses ? "paused" : "resumed",
                     worker->runs ? effect : "It does not run now.");
    return 0;
}

static int pause_worker (const own_worker_t *worker, nexus_error_t *error)
{
    return change_worker (worker, true, error);
}

static int resume_worker (const own_worker_t *worker, nexus_error_t *error)
{
    return change_worker (worker, false, error);
}

static int run_pause (options_t *options)
{
    return own_workers_visit (options, pause_worker);
}

static int run_resume (options_t *options)
{
    return own_workers_visit (options, resume_worker);
}

const command_t command_worker_pause = {
    .name = "worker pause",
    .summary = "Stop the work on this machine for a while",
    .details = "Your workers on this machine stop their ranks as in a drain, also if no master "
               "answers. They get no work until nexus worker resume, also after a reboot. The "
               "command needs no login. For the Debian package's worker, run it with sudo.",
    .example = "nexus worker pause",
    .options = pause_options,
    .run = run_pause,
};
const command_t command_worker_resume = {
    .name = "worker resume",
    .summary = "Let this machine work again after a pause",
    .example = "nexus worker resume",
    .options = pause_options,
    .run = run_resume,
};
