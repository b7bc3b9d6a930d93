/*  worker_pause - nexus worker pause and resume: the owner of a machine takes it back for a while

    Both only change a file in the worker's directory, so they need neither a master nor a worker that
    runs. The worker looks at that file with each heartbeat.
*/
#include "actors/node/node.h"
#include "actors/protocol/consent.h"
#include "cli/client/files.h"
#include "cli/client/printable.h"
#include "cli/command.h"
#include "cli/worker_restart.h"
#include "runtime/durable_file.h"
#include "transport/identity.h"

#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define PACKAGE_DIR "/var/lib/nexus-worker"

static const option_t pause_options[] = {
    {"name", 'n', "NAME", .refuses_empty = true, .doc = "Choose only the worker with this name."},
    {"dir", 'd', "DIR",
     .doc = "Choose the worker in DIR, or those in its folders. Default: ~/.local/share/nexus; if "
            "none runs there, also " PACKAGE_DIR "."},
    {"config", 'c', "FILE", .refuses_empty = true,
     .doc = "Choose the worker with this configuration file."},
    {0}};

typedef struct {
    bool pauses;
    const char *name; /* or NULL: any */
    size_t found, running;
    arena_t arena;
} change_t;

static int set_marker (const char *path, bool pauses, nexus_error_t *error)
{
    if (pauses)
        return file_write (path, "", 0, error);
    if (unlink (path) ? errno == ENOENT : !file_flush_directory (path))
        return 0;
    return nexus_error_set (error, NEXUS_IO, "cannot delete %s: %s", path, strerror (errno));
}

/*  Returns the name in a worker's membership, or NULL. */
static const char *read_name (const char *path, arena_t *arena)
{
    buffer_t file = {0};
    membership_t membership;
    const char *name = NULL;
    if (!file_read (path, 4096, &file, NULL) &&
        !record_decode (&membership_record, file.data, file.size, arena, &membership, NULL))
        name = arena_strdup (arena, membership.name);
    buffer_free (&file);
    return name;
}

/*  Does nothing if the directory has no chosen worker. */
static int change_worker (change_t *self, const char *dir, nexus_error_t *error)
{
    const char *name = read_name (arena_printf (&self->arena, "%s/membership", dir), &self->arena);
    if (!name || (self->name && strcmp (name, self->name) != 0))
        return 0;
    if (set_marker (arena_printf (&self->arena, "%s/" PAUSE_FILE, dir), self->pauses, error))
        return -1;
    const bool runs = worker_restart_is_running (dir);
    const char *effect = self->pauses
                             ? "Its ranks stop, and it gets no work until nexus worker resume."
                             : "It gets work again, unless an operator has drained it.";
    self->found++;
    self->running += runs;
    printable_print (stdout, "Worker %s is %s. %s\n", name, self->pauses ? "paused" : "resumed",
                     runs ? effect : "It does not run now.");
    return 0;
}

static int change_workers (change_t *self, const char *dir, nexus_error_t *error)
{
    if (access (dir, R_OK | X_OK) && errno == EACCES)
        return nexus_error_set (error, NEXUS_DENIED,
                                "cannot read %.300s: run this with sudo, or as the worker's user",
                                dir);
    if (access (arena_printf (&self->arena, "%s/membership", dir), F_OK) == 0)
        return change_worker (self, dir, error);
    DIR *folders = opendir (dir);
    int rc = 0;
    if (!folders)
        return 0;
    for (const struct dirent *entry = readdir (folders); entry; entry = readdir (folders))
        if (strcmp (entry->d_name, "..") != 0 &&
            change_worker (self, arena_printf (&self->arena, "%s/%s", dir, entry->d_name), error))
            rc = -1;
    closedir (folders);
    return rc;
}

static int change_chosen (change_t *self, const char *dir, const char *file, nexus_error_t *error)
{
    const char *home = getenv ("HOME");
    const bool is_default = !dir && !file;
    worker_config_t config;
    if (file && node_config_load (&worker_config_record, file, NULL, &self->arena, &config, error))
        return -1;
    if (!dir)
        dir = file ? config.dir
                   : arena_printf (&self->arena, "%s/.local/share/nexus", home ? home : "");
    if (change_workers (self, dir, error) ||
        (is_default && !(self->name ? self->found : self->running) &&
         change_workers (self, PACKAGE_DIR, error)))
        return -1;
    if (self->found)
        return 0;
    return nexus_error_set (error, NEXUS_NOT_FOUND,
                            "there is no worker%s in %.300s: repeat the --dir or --config with "
                            "which it was started",
                            self->name ? " with this name" : "", dir);
}

static int run_change (const options_t *options, bool pauses)
{
    const char *dir = options_text (options, "dir"), *file = options_text (options, "config");
    change_t self = {.pauses = pauses, .name = options_text (options, "name")};
    nexus_error_t error;
    if (dir && file)
        return command_fail_usage ("--config and --dir cannot be combined");
    const int rc = change_chosen (&self, dir, file, &error);
    arena_reset (&self.arena);
    return rc ? command_fail (&error) : 0;
}

static int run_pause (options_t *options)
{
    return run_change (options, true);
}

static int run_resume (options_t *options)
{
    return run_change (options, false);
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
