/*  up - nexus up: runs a cluster on this machine, in the foreground or in the background */
#include "actors/executor/settings/settings.h"
#include "actors/node/node.h"
#include "cli/common/command.h"
#include "cli/setup/config_file.h"
#include "cli/local/supervisor.h"
#include "cli/setup/task_options.h"
#include "runtime/record/units.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sysexits.h>
#include <unistd.h>

static const option_t up_options[] = {
    {"masters", 'm', "N", .def = "3", .min = 1, .max = 9,
     .doc = "Start N masters, 1 to 9. Odd numbers are best."},
    {"workers", 'w', "N", .def = "4", .max = LOCAL_WORKERS_MAX, .doc = "Start N workers, 0 to 64."},
    {"all-gpus", .doc = "Let w1 offer all GPUs, also with --workers."},
    {"sites", 's', "N", .def = "2", .min = 1, .max = 16, .doc = "Spread the nodes over N sites."},
    {"cpu", 0, "CORES", .def = "2", .doc = "Offer this many CPU cores per worker to jobs."},
    {"port", 'p', "PORT", .def = "7400", .max = 65535,
     .doc = "Use ports from PORT on, three per master. 0: any free ports."},
    {"detach", 'D', .doc = "Return when the cluster is ready; run it in the background."},
    LOCAL_DIR_OPTION,
    ISOLATION_OPTIONS,
    {0},
};

typedef struct {
    options_t *options;
    char dir[PATH_MAX];
    local_cluster_t cluster;
    arena_t arena;
    bool found; /* the directory already has a cluster */
    int pid_file;
    int report; /* if detached, a pipe to the waiting command; otherwise -1 */
} up_t;

/*  ---- the supervisor's process -------------------------------------------------------- */

static int write_pid (up_t *self)
{
    char text[32];
    int size = snprintf (text, sizeof (text), "%d\n", (int)getpid ());
    return ftruncate (self->pid_file, 0) || pwrite (self->pid_file, text, (size_t)size, 0) != size;
}

/*  Sends the supervisor's report to the user, directly or through the pipe. */
static void report (void *context, int code, const char *text)
{
    up_t *self = context;
    if (self->report < 0) {
        fputs (text, code ? stderr : stdout);
        fflush (stdout);
        return;
    }
    uint8_t byte = (uint8_t)code;
    if (write (self->report, &byte, 1) != 1 ||
        write (self->report, text, strlen (text)) != (ssize_t)strlen (text))
        return; /* the command was interrupted */
    close (self->report);
    self->report = -1;
}

static int run (up_t *self)
{
    /*  This shell belongs to the user who gets the cluster's first token. */
    (void)setenv (SETTINGS_OWNER_VARIABLE, "admin", 0); /* NOLINT(concurrency-mt-unsafe): one thread */
    int code = supervisor_run (self->dir, &self->cluster, !self->found, report, self);
    unlink (arena_printf (&self->arena, "%s/supervisor.pid", self->dir));
    return code;
}

/*  Runs the cluster in the background process. Its output goes to DIR/supervisor.log. */
static int run_detached (up_t *self)
{
    setsid ();
    int log = open (arena_printf (&self->arena, "%s/supervisor.log", self->dir),
                    O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    dup2 (open ("/dev/null", O_RDONLY | O_CLOEXEC), 0);
    dup2 (log, 1);
    dup2 (log, 2);
    return write_pid (self) ? EX_IOERR : run (self);
}

/*  Starts the background process, and returns when it reports success or failure. */
static int detach (up_t *self)
{
    int pipes[2];
    if (pipe2 (pipes, O_CLOEXEC))
        return EX_OSERR;
    pid_t pid = fork ();
    if (pid == 0) {
        close (pipes[0]);
        self->report = pipes[1];
        _exit (run_detached (self));
    }
    close (pipes[1]);
    uint8_t code = EX_OSERR;
    char text[PATH_MAX + 500];
    ssize_t got = pid > 0 ? read (pipes[0], &code, 1) : -1, size;
    if (got > 0 && !code)
        command_created ("cluster in", self->dir);
    while (got > 0 && (size = read (pipes[0], text, sizeof (text))) > 0)
        fwrite (text, 1, (size_t)size, code ? stderr : stdout);
    if (got <= 0)
        fprintf (stderr, "nexus: the cluster's supervisor has ended; see %s/supervisor.log\n",
                 self->dir);
    return code;
}

/*  ---- the cluster's directory ------------------------------------------------------------ */

/*  Locks the directory for this supervisor. */
static int take_pid_file (up_t *self, nexus_error_t *error)
{
    const char *path = arena_printf (&self->arena, "%s/supervisor.pid", self->dir);
    self->pid_file = open (path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (self->pid_file >= 0 && flock (self->pid_file, LOCK_EX | LOCK_NB))
        return nexus_error_set (error, NEXUS_EXISTS,
                                "the cluster in %s is already running; to stop it: nexus down "
                                "--dir %s",
                                self->dir, self->dir);
    if (self->pid_file < 0 || write_pid (self))
        return nexus_error_set (error, NEXUS_IO, "cannot write %s: %s", path, strerror (errno));
    return 0;
}

/*  Returns the value that the user requested, or the value of the existing cluster. */
static uint64_t choose (const up_t *self, const char *name, uint64_t existing)
{
    bool asked = options_source (self->options, name) != OPTION_DEFAULT;
    return self->found && !asked ? existing : options_number (self->options, name);
}

/*  Applies --isolate and --share to a cluster that exists. */
static int change_isolation (up_t *self, const tasks_config_t *tasks, nexus_error_t *error)
{
    if (!options_flag (self->options, "isolate") && !options_text (self->options, "share"))
        return 0;
    for (size_t i = 1; i <= self->cluster.workers; i++) {
        const char *file = arena_printf (&self->arena, "%s/w%zu/worker.yaml", self->dir, i);
        worker_config_t config;
        if (node_config_load (&worker_config_record, file, NULL, &self->arena, &config, error) ||
            task_options_read_isolation (self->options, &self->arena, &config.tasks, error) ||
            config_file_save (&worker_config_record, &config, file, error))
            return -1;
    }
    self->cluster.isolate = tasks->isolate;
    self->cluster.share = tasks->share;
    return config_file_save (&local_cluster_record, &self->cluster,
                             arena_printf (&self->arena, "%s/cluster.yaml", self->dir), error);
}

static int prepare (up_t *self, nexus_error_t *error)
{
    const char *dir = options_text (self->options, "dir"),
               *cpu = options_text (self->options, "cpu");
    local_cluster_t existing;
    record_init (&local_cluster_record, &existing);
    if (local_cluster_find (dir, &self->arena, &existing, &self->found, error))
        return -1;
    tasks_config_t tasks = {.isolate = existing.isolate, .share = existing.share};
    if (task_options_read_isolation (self->options, &self->arena, &tasks, error))
        return -1;
    self->cluster = (local_cluster_t){.masters = choose (self, "masters", existing.masters),
                                      .workers = choose (self, "workers", existing.workers),
                                      .sites = choose (self, "sites", existing.sites),
                                      .isolate = tasks.isolate,
                                      .share = tasks.share};
    self->cluster.divides_gpus = options_source (self->options, "workers") != OPTION_DEFAULT &&
                                 !options_flag (self->options, "all-gpus");
    uint64_t port =
        choose (self, "port", existing.ports.count ? (uint64_t)existing.ports.items[0] : 0);
    if (!unit_parse_cores (cpu, &self->cluster.cpu) ||
        !(self->cluster.cpu > 0 && self->cluster.cpu <= LOCAL_CORES_MAX))
        return nexus_error_set (error, NEXUS_INVALID,
                                "--cpu: expected a number above 0, found \"%s\"", cpu);
    if (self->found && options_source (self->options, "cpu") == OPTION_DEFAULT)
        self->cluster.cpu = existing.cpu;
    if (mkdir (dir, 0700) && errno != EEXIST)
        return nexus_error_set (error, NEXUS_IO, "cannot create the directory %s: %s", dir,
                                strerror (errno));
    if (!realpath (dir, self->dir) || strlen (self->dir) > 900)
        return nexus_error_set (error, NEXUS_IO, "cannot use the directory %s: %s", dir,
                                strerror (strlen (self->dir) > 900 ? ENAMETOOLONG : errno));
    return take_pid_file (self, error) ||
           local_cluster_make (self->dir, port, &self->cluster, &self->arena, error) ||
           (self->found && change_isolation (self, &tasks, error));
}

static int run_up (options_t *options)
{
    up_t self = {.options = options, .pid_file = -1, .report = -1};
    nexus_error_t error;
    arena_init (&self.arena, 0, NULL, 0);
    int code = prepare (&self, &error)            ? command_fail (&error)
               : options_flag (options, "detach") ? detach (&self)
                                                  : run (&self);
    if (self.pid_file >= 0)
        close (self.pid_file);
    arena_reset (&self.arena);
    return code;
}

const command_t command_up = {
    .section = "Cluster",
    .name = "up",
    .summary = "Start a cluster on this machine",
    .details = "The first start creates keys and configuration files in DIR. Later starts continue "
               "with the same cluster and the same options; only --cpu, --isolate and --share can "
               "change. Each node is a process of its own, and "
               "is restarted if it ends. Ctrl-C stops the cluster.\n\n"
               "The worker w1 offers all GPUs of this machine; with --workers, the workers divide "
               "them. A worker has the cores of --cpu for each of its GPUs.",
    .example = "nexus up --detach\n"
               "nexus status",
    .options = up_options,
    .run = run_up,
};
