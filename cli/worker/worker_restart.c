/*  worker_restart - nexus worker restart and reload: restart a worker, and keep its ranks */
#include "cli/worker/worker_restart.h"

#include "actors/node/program_dir.h"
#include "actors/node/restarter.h"
#include "actors/protocol/messages/restart.h"
#include "cli/client/files.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "runtime/clock.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#define PROGRAM_FILE "program"

enum {
    ANSWER_MS = 45000, /* the master answers when the worker is back */
    RELOAD_MS = 80000, /* systemd waits 90 s */
    LOOK_US = 20000
};

static const option_t restart_options[] = {JSON_OPTION, CLUSTER_OPTIONS, {0}};
static const option_t reload_options[] = {{0}};

/*  ---- through the masters --------------------------------------------------------------- */

static void print_result (const void *value)
{
    const restart_result_t *result = value;
    printable_print (stdout, "%s has restarted with version %s, and has kept %" PRIu64 " rank%s\n",
                     result->name, result->version, result->ranks, result->ranks == 1 ? "" : "s");
}

static int run_restart (options_t *options)
{
    nexus_error_t error;
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    client_set_wait (client, ANSWER_MS);
    int rc = client_print (
        client, options,
        client_path (client, "/api/v1/workers/{}/restart", options_argument (options, 0)), "{}",
        &restart_result_record, print_result);
    client_destroy (&client);
    return rc;
}

/*  ---- on the worker's machine ----------------------------------------------------------- */

/*  Returns false with errno if the file cannot be read. */
static bool read_text (int dir, const char *name, char *text, size_t size)
{
    int fd = openat (dir, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    ssize_t got = fd < 0 ? -1 : read (fd, text, size - 1);
    if (fd >= 0)
        close (fd);
    text[got > 0 ? got : 0] = 0;
    return got >= 0;
}

static bool is_locked (int dir)
{
    int fd = openat (dir, "node.lock", O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    bool is_held = fd >= 0 && flock (fd, LOCK_SH | LOCK_NB) && errno == EWOULDBLOCK;
    if (fd >= 0)
        close (fd);
    return is_held;
}

/*  The signal would kill a process that does not wait for it. */
static bool awaits_signal (pid_t pid)
{
    char path[40], text[4096];
    (void)snprintf (path, sizeof (path), "/proc/%d/status", (int)pid);
    const char *line =
        read_text (AT_FDCWD, path, text, sizeof (text)) ? strstr (text, "\nSigBlk:") : NULL;
    return line && strtoull (line + strlen ("\nSigBlk:"), NULL, 16) >> (SIGUSR2 - 1) & 1;
}

/*  Returns the process that runs in the directory, or 0. */
static pid_t find_node (int dir)
{
    char text[32];
    return is_locked (dir) && read_text (dir, "node.lock", text, sizeof (text))
               ? (pid_t)strtol (text, NULL, 10)
               : 0;
}

static int await_result (int dir, pid_t pid, const char *path, nexus_error_t *error)
{
    char text[600];
    const int64_t end_ns = clock_now_ns () + MS_TO_NS (RELOAD_MS);
    while (!read_text (dir, RESTARTER_RESULT_FILE, text, sizeof (text))) {
        if (find_node (dir) != pid)
            return nexus_error_set (
                error, NEXUS_IO,
                "the worker in %s has ended during its restart, so its ranks have "
                "ended: see its log",
                path);
        if (clock_now_ns () > end_ns)
            return nexus_error_set (error, NEXUS_DEADLINE,
                                    "the worker in %s is not back after %d s: see its log", path,
                                    RELOAD_MS / 1000);
        usleep (LOOK_US);
    }
    text[strcspn (text, "\n")] = 0;
    return *text ? nexus_error_set (error, NEXUS_CONFLICT, "%s", text) : 0;
}

static int reload (int dir, const char *path, nexus_error_t *error)
{
    if (faccessat (dir, "node.lock", R_OK, 0) && errno == EACCES)
        return nexus_error_set (error, NEXUS_DENIED,
                                "cannot read %s: run this as the worker's user", path);
    const pid_t pid = find_node (dir);
    if (pid <= 0)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "no worker runs in %s", path);
    if (!awaits_signal (pid))
        return nexus_error_set (
            error, NEXUS_CONFLICT,
            "the node in %s cannot restart itself: it is a master, is embedded, or "
            "runs an older release. Drain a worker before you stop and start it",
            path);
    if ((unlinkat (dir, RESTARTER_RESULT_FILE, 0) && errno != ENOENT) || kill (pid, SIGUSR2))
        return nexus_error_set (error, NEXUS_DENIED,
                                "cannot signal the worker in %s: %s; run this as its user", path,
                                strerror (errno));
    return await_result (dir, pid, path, error);
}

static int run_reload (options_t *options)
{
    const char *path = options_argument (options, 0);
    nexus_error_t error;
    int dir = open (path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    int rc = dir < 0
                 ? nexus_error_set (&error, NEXUS_NOT_FOUND, "%s: %s; name the worker's directory",
                                    path, strerror (errno))
                 : reload (dir, path, &error);
    if (dir >= 0)
        close (dir);
    if (rc)
        return command_fail (&error);
    printf ("the worker in %s has restarted, and has kept its ranks\n", path);
    return 0;
}

/*  ---- nexus worker --upgrade ------------------------------------------------------------ */

bool worker_restart_is_running (const char *dir)
{
    const int fd = open (dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    const bool runs = fd >= 0 && is_locked (fd);
    if (fd >= 0)
        close (fd);
    return runs;
}

void worker_restart_note_program (const char *dir)
{
    arena_t arena = {.limit = 0};
    const char *own = program_dir_find (&arena);
    if (own)
        (void)file_write (arena_printf (&arena, "%s/" PROGRAM_FILE, dir), own, strlen (own), NULL);
    arena_reset (&arena);
}

/*  Portable builds lie side by side, and the worker was started through the link to the current one. */
static int upgrade (int dir, const char *path, const char *own, nexus_error_t *error)
{
    char its[PATH_MAX];
    (void)read_text (dir, PROGRAM_FILE, its, sizeof (its));
    if (strcmp (its, own) == 0) {
        printable_print (stdout,
                         "The worker in %s runs this version, so nothing has changed. To change "
                         "its options, stop it first.\n",
                         path);
        return 0;
    }
    const bool is_sibling = strncmp (its, own, (size_t)(strrchr (own, '/') - own) + 1) == 0;
    if (is_sibling && reload (dir, path, error))
        return -1;
    (void)read_text (dir, PROGRAM_FILE, its, sizeof (its));
    if (strcmp (its, own) != 0)
        return nexus_error_set (error, NEXUS_EXISTS,
                                "the worker in %s runs another installation of Nexus: stop it "
                                "first, or give the new one another --name",
                                path);
    printable_print (stdout, "The worker in %s runs this version now, and has kept its ranks.\n",
                     path);
    return 0;
}

int worker_restart_upgrade (const char *dir, nexus_error_t *error)
{
    arena_t arena = {.limit = 0};
    const char *own = program_dir_find (&arena);
    const int fd = open (dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    const int rc = upgrade (fd, dir, own ? own : "/", error);
    if (fd >= 0)
        close (fd);
    arena_reset (&arena);
    return rc;
}

const command_t command_worker_restart = {
    .name = "worker restart",
    .arguments = "NAME",
    .summary = "Restart a worker, and keep its ranks running",
    .details =
        "The worker runs the program that is installed now, and reads its configuration again. "
        "It keeps its ranks, their output and its aggregators. If that program cannot start, "
        "the former one continues. The command returns when the worker is back.",
    .example = "nexus worker restart w3",
    .options = restart_options,
    .run = run_restart,
};
const command_t command_worker_reload = {
    .name = "worker reload",
    .arguments = "DIR",
    .summary = "Restart a local worker, and keep its ranks",
    .details = "It restarts the worker as nexus worker restart does, but needs no login. Run it as "
               "the worker's user. systemctl reload nexus-worker does that.",
    .example = "nexus worker reload /var/lib/nexus-worker",
    .options = reload_options,
    .run = run_reload,
};
