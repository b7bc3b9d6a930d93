/*  launch - starts the program of a task */
#include "actors/executor/process/launch.h"

#include "actors/executor/process/environment.h"
#include "actors/executor/process/error_file.h"
#include "actors/executor/process/join_file.h"
#include "actors/executor/process/launcher.h"
#include "actors/executor/process/python_flags.h"
#include "actors/executor/sandbox/image_files.h"
#include "actors/executor/sandbox/unshared.h"
#include "actors/executor/session/entrance.h"
#include "actors/executor/session/server.h"
#include "actors/executor/setup/cache.h"
#include "actors/executor/setup/preparer.h"
#include "actors/executor/setup/puller.h"
#include "actors/executor/process/shim.h"
#include "actors/executor/shorten.h"
#include "actors/executor/task_secrets.h"
#include "actors/protocol/rules/job_processes.h"
#include "transport/identity.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

enum { MEMORY_MAX = 4 << 20, REAP_TIMEOUT_MS = 4000 };

/*  The data for the child. It is prepared before the fork, because the child may only use system
    calls. */
typedef struct {
    const char *program;
    const char *launcher; /* starts the program, and argv is its own; or NULL */
    char **argv;
    const char *tool; /* with diloco: the job's own program, and its arguments; or NULL */
    char **tool_arguments;
    environment_t environment;
    const char *workdir;
    const sandbox_t *sandbox;
    confinement_t confined;
    const cpu_set_t *cores;
    int program_fd; /* runs instead of launcher or program; or -1 */
    int input;      /* -1: none */
    int output;     /* write end; -1: a new pipe */
    int status;     /* write end: errno if exec fails; negative if the sandbox fails */
    int control;    /* the shim's end */
    int cgroup;     /* for cgroup_enter; or -1 */
    char name[128]; /* the name that ps shows */
    bool is_revocable;
    entrance_t entrance; /* without a program: it has none */
} plan_t;

/*  ---- program --------------------------------------------------------------------------- */

/*  As access and stat. For an isolated task, what it does not see is missing: errors go to the job's submitter. */
static bool find_file (const plan_t *plan, const char *path, int mode, struct stat *ret_status)
{
    char real[PATH_MAX];
    if (!plan->confined.is_isolated)
        return !access (path, mode) && !stat (path, ret_status);
    const view_entry_t *entry = sandbox_find (&plan->confined, path, real);
    return entry && entry->kind != VIEW_HIDDEN && !access (real, mode) && !stat (real, ret_status);
}

/*  Finds the program. A path is used as it is; a name is searched in the task's PATH. In an image, only
    the task itself can search. */
static int find_program (plan_t *plan, const char *name, const task_order_t *order, arena_t *arena,
                         nexus_error_t *error)
{
    if (strchr (name, '/') || plan->confined.image) {
        plan->program = arena_strdup (arena, name);
        return 0;
    }
    const char *path = environment_get (&plan->environment, "PATH");
    while (path && *path) {
        size_t size = strcspn (path, ":");
        char *program = size ? arena_printf (arena, "%.*s/%s", (int)size, path, name) : NULL;
        struct stat status;
        if (program && find_file (plan, program, X_OK, &status) && S_ISREG (status.st_mode)) {
            plan->program = program;
            return 0;
        }
        path += size + (path[size] == ':');
    }
    for (size_t i = 0; i < order->spec.env.count; i++)
        if (!strcmp (order->spec.env.items[i].key, "PATH"))
            return nexus_error_set (error, NEXUS_NOT_FOUND,
                                    "command \"%s\" is not on the PATH that the job's env sets: "
                                    "add its directory there, or give its path; searched: %s",
                                    name, order->spec.env.items[i].value);
    return nexus_error_set (error, NEXUS_NOT_FOUND,
                            "command \"%s\" is not on this worker's PATH: install it there, or "
                            "give its path%s; searched: %s",
                            name,
                            plan->confined.is_isolated ? " (a folder in a home needs --share)" : "",
                            environment_get (&plan->environment, "PATH"));
}

/*  ---- files ----------------------------------------------------------------------------- */

/*  Opens the task's own directory. Earlier attempts, and other tasks of the same user, could
    replace it by anything. So anything that is not a directory is removed, and links are never
    followed. The owner gets back its access rights. */
static int open_task_dir (const launch_config_t *config, const char *path, nexus_error_t *error)
{
    struct stat status;
    int dir = -1;
    for (int i = 0; i < 2 && dir < 0; i++) {
        if (mkdir (path, 0700) && errno != EEXIST)
            break;
        dir = open (path, O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
        if (dir < 0 && (errno == ENOTDIR || errno == ELOOP))
            unlink (path);
    }
    if (dir >= 0 && !fstat (dir, &status) && (status.st_mode & S_IRWXU) != S_IRWXU) {
        char link[40];
        snprintf (link, sizeof (link), "/proc/self/fd/%d", dir);
        chmod (link, (status.st_mode & 07777) | S_IRWXU);
    }
    if (dir >= 0 && !task_user_give (sandbox_user (config->sandbox), dir))
        return dir;
    nexus_error_set (error, NEXUS_IO, "cannot make the directory %s: %s", path, strerror (errno));
    if (dir >= 0)
        close (dir);
    return -1;
}

/*  dir is the folder of path. */
static int create_for_task (const launch_config_t *config, int dir, const char *path,
                            const buffer_t *text, nexus_error_t *error)
{
    if (!path)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "the job is too large");
    int fd = openat (dir, strrchr (path, '/') + 1,
                     O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC | O_NOFOLLOW, 0600);
    int rc = 0;
    if (fd < 0 || (text->size && write (fd, text->data, text->size) != (ssize_t)text->size) ||
        task_user_give (sandbox_user (config->sandbox), fd))
        rc = nexus_error_set (error, NEXUS_IO, "cannot write %s: %s", path, strerror (errno));
    if (fd >= 0)
        close (fd);
    return rc;
}

/*  The file's name contains random digits, so an earlier task cannot have created a file with
    that name. */
static int write_task_file (const launch_config_t *config, const task_order_t *order,
                            const keypair_t *key, const plan_t *plan, const char *path,
                            arena_t *arena, nexus_error_t *error)
{
    int dir = open_task_dir (config, plan->confined.dir, error);
    if (dir < 0)
        return -1;
    const char *shared = order->spec.checkpoint.dir;
    const char *checkpoints =
        shared && *shared ? arena_printf (arena, "%s/%s", shared, order->job_id)
                          : arena_printf (arena, "%s/" CHECKPOINT_FOLDER, plan->confined.dir);
    task_file_t file = {.job_id = order->job_id,
                        .rank = order->rank,
                        .world = order->world,
                        .attempt = order->attempt,
                        .agent = config->key,
                        .endpoint = config->endpoint,
                        .public_key = key->public_key,
                        .secret_key = key->secret_key,
                        .checkpoints = checkpoints,
                        .checkpoints_keep = order->spec.checkpoint.keep};
    buffer_t text = {0};
    record_to_yaml (&task_file_record, &file, RECORD_SHOW_SECRETS, &text);
    int rc = text.failed
                 ? nexus_error_set (error, NEXUS_INVALID,
                                    "cannot write the task file: a path is not UTF-8, or memory is short")
                 : create_for_task (config, dir, path, &text, error);
    if (!rc && order->spec.diloco)
        rc = create_for_task (config, dir, arena_printf (arena, "%s" JOIN_FILE_ENDING, path),
                              &(buffer_t){0}, error);
    close (dir);
    buffer_free (&text);
    return rc;
}

void launch_clean_up (const launch_config_t *config, const record_key_t *key, char *file)
{
    keyring_forget (config->keyring, config->domain, key);
    unlink (file);
    error_file_remove (file);
    join_file_remove (file);
    char *slash = strrchr (file, '/');
    if (!slash)
        return;
    *slash = 0;
    rmdir (file);
}

/*  ---- processes ------------------------------------------------------------------------- */

/*  Makes the kernel end this process before the worker if the machine runs out of memory. Otherwise
    it may choose the worker, because the memory that tasks share with it counts as its own, too. */
static void end_before_worker (void)
{
    const int fd = open ("/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC);
    if (fd < 0) /* a system that forbids it may still run tasks */
        return;
    (void)!write (fd, "1000", 4);
    close (fd);
}

static void end_if_failed (const plan_t *plan, int reason)
{
    if (reason)
        _exit (write (plan->status, &(int){-reason}, sizeof (int)) < 0 ? 126 : 127);
}

/*  Runs in the task's first process: system calls only. */
static void run_child (const void *argument)
{
    const plan_t *plan = argument;
    end_if_failed (plan, entrance_join (sandbox_user (plan->sandbox), plan->cgroup));
    prctl (PR_SET_PTRACER, getppid ()); /* Yama then lets a session trace it */
    for (int i = 1; i < NSIG; i++)
        signal (i, SIG_DFL);
    sigset_t none;
    sigemptyset (&none);
    if (!plan->launcher)
        sigprocmask (SIG_SETMASK, &none, NULL);
    int input = plan->input < 0 ? open ("/dev/null", O_RDONLY) : plan->input;
    if (dup2 (input, 0) >= 0 && dup2 (plan->output, 1) >= 0 && dup2 (plan->output, 2) >= 0 &&
        dup2 (plan->status, 3) >= 0 && fcntl (3, F_SETFD, plan->launcher ? 0 : FD_CLOEXEC) >= 0 &&
        !chdir (plan->workdir)) {
        if (plan->environment.notes)
            (void)!write (1, plan->environment.notes, strlen (plan->environment.notes));
        if (plan->tool)
            python_flags_warn (plan->tool, plan->tool_arguments);
        bool by_fd = plan->program_fd >= 0 && dup3 (plan->program_fd, 4, O_CLOEXEC) >= 0;
        shim_close_from (by_fd ? 5 : 4);
        if (by_fd)
            fexecve (4, plan->argv, plan->environment.items);
        const char *program = plan->launcher ? plan->launcher : plan->program;
        environ = (char **)(uintptr_t)plan->environment.items;
        (strchr (program, '/') ? execv : execvp) (program, plan->argv);
    }
    int reason = errno;
    if (write (3, &reason, sizeof (reason)) < 0)
        _exit (126);
    _exit (127);
}

static void run_shim (const void *argument)
{
    const plan_t *plan = argument;
    end_before_worker (); /* later, only root could open the file */
    if (CPU_COUNT (plan->cores))
        sched_setaffinity (0, sizeof (*plan->cores), plan->cores);
    end_if_failed (plan, sandbox_enter (plan->sandbox, &plan->confined));
    shim_run (plan->control, plan->name, plan->is_revocable, run_child, plan,
              plan->entrance.program ? &plan->entrance : NULL);
}

/*  Waits until the program runs. Returns 0, or the errno of the failure; the errno is negative
    if the sandbox failed. */
static int await_exec (int status, int control, pid_t *ret_pid)
{
    struct pollfd wait = {.fd = status, .events = POLLIN};
    int reason = 0;
    if (poll (&wait, 1, LAUNCH_TIMEOUT_MS) == 0)
        return ETIMEDOUT;
    if (read (status, &reason, sizeof (reason)) > 0)
        return reason;
    /*  exec has closed the pipe. The report was sent before exec. */
    shim_report_t report;
    struct ucred sender; /* has its ID outside of the job's PID namespace */
    union {
        struct cmsghdr header;
        char bytes[CMSG_SPACE (sizeof (sender))];
    } credentials = {.bytes = ""};
    struct msghdr message = {.msg_iov = &(struct iovec){&report, sizeof (report)},
                             .msg_iovlen = 1,
                             .msg_control = &credentials,
                             .msg_controllen = sizeof (credentials)};
    if (recvmsg (control, &message, MSG_DONTWAIT) != sizeof (report))
        return ECHILD;
    memcpy (&sender, CMSG_DATA (&credentials.header), sizeof (sender));
    *ret_pid = sender.pid ? sender.pid : report.pid;
    return report.pid < 0 ? -report.pid : 0;
}

static int fail_exec (const plan_t *plan, int reason, nexus_error_t *error)
{
    struct stat status;
    char path[2 * PATH_MAX];
    snprintf (path, sizeof (path), "%s/%s", *plan->program == '/' ? "" : plan->workdir,
              plan->program);
    const bool has_dir = find_file (plan, plan->workdir, F_OK, &status) && S_ISDIR (status.st_mode);
    const bool exists = has_dir && find_file (plan, path, F_OK, &status);
    if (reason < 0)
        return nexus_error_set (
            error, NEXUS_IO,
            "cannot set up the sandbox of the task: %s; see `tasks:` in the worker's configuration",
            strerror (-reason));
    if (plan->confined.image && plan->workdir != plan->confined.dir)
        return nexus_error_set (error, NEXUS_IO,
                                "cannot run %s in the workdir %s: %s: the image must have both",
                                plan->program, plan->workdir, strerror (reason));
    if (plan->confined.image)
        return nexus_error_set (error, NEXUS_IO, "cannot run %s in its image: %s%s", plan->program,
                                strerror (reason),
                                reason == ENOENT ? ": the image lacks it, or its interpreter" : "");
    const view_t *machine = sandbox_view (plan->sandbox);
    const bool is_noexec = machine && machine->is_noexec && !plan->confined.is_isolated;
    const char *hint = reason == EACCES && is_noexec           ? ": " UNSHARED_NOEXEC
                       : reason != ENOENT && reason != ENOTDIR ? ""
                       : !has_dir ? ": the job's workdir does not exist on this worker"
                       : exists ? ": the interpreter in its first line (#!) does not exist, or the "
                                  "sandbox hides the program or the directory"
                       : strstr (plan->program, "\xc2\xa0")
                           ? ": no-break spaces, as in text from a web page, do not separate "
                             "words: type normal ones"
                           : "";
    return nexus_error_set (error, NEXUS_IO, "cannot run %s in %s: %s%s", plan->program,
                            plan->workdir, strerror (reason), hint);
}

static void close_both (const int ends[2])
{
    for (int i = 0; i < 2; i++)
        if (ends[i] >= 0)
            close (ends[i]);
}

int launch_fail_pipes (nexus_error_t *error)
{
    return nexus_error_set (error, NEXUS_EXHAUSTED,
                            "cannot open the pipes of another task: %s; raise the worker's limit of "
                            "open files (ulimit -n)",
                            strerror (errno));
}

/*  Forks the shim, which forks the program. */
static int spawn (const launch_config_t *config, plan_t *plan, launched_t *task,
                  nexus_error_t *error)
{
    int output[2] = {-1, -1}, status[2] = {-1, -1}, control[2] = {-1, -1};
    if ((plan->output < 0 ? pipe2 (output, O_CLOEXEC)
                          : (output[1] = fcntl (plan->output, F_DUPFD_CLOEXEC, 0)) < 0) ||
        pipe2 (status, O_CLOEXEC) ||
        socketpair (AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, control)) {
        launch_fail_pipes (error);
        close_both (output);
        close_both (status);
        return -1;
    }
    task_user_give (sandbox_user (config->sandbox),
                    output[1]); /* so that the task can open /dev/stderr */
    plan->output = output[1];
    plan->status = status[1];
    plan->control = control[1];
    plan->entrance.cgroup = plan->cgroup;
    setsockopt (control[0], SOL_SOCKET, SO_PASSCRED, &(int){1}, sizeof (int));
    task->shim = sandbox_fork (config->sandbox, &plan->confined, run_shim, plan);
    int reason = task->shim < 0 ? errno : 0;
    close (output[1]);
    close (status[1]);
    close (control[1]);
    if (!reason)
        reason = await_exec (status[0], control[0], &task->pid);
    close (status[0]);
    task->control = control[0];
    task->output = output[0];
    if (!reason)
        return 0;
    if (output[0] >= 0)
        close (output[0]);
    close (control[0]); /* the shim then kills what it has started, and ends */
    if (task->shim > 0)
        shim_reap (task->shim, REAP_TIMEOUT_MS);
    fail_exec (plan, reason, error);
    char paths[2400];
    snprintf (paths, sizeof (paths), "%s: '%s' '%s'", strerror (abs (reason)), plan->program,
              plan->workdir);
    if (plan->confined.is_isolated && reason > 0)
        unshared_explain (sandbox_view (config->sandbox),
                          (record_bytes_t){(uint8_t *)paths, strlen (paths)}, error->text, 200);
    return -1;
}

/*  Checks that rank 0 can open the port at which the other ranks wait for it. Other programs may
    use this port: the ledger knows only the ports of jobs. */
static int check_port (const task_order_t *order, nexus_error_t *error)
{
    struct sockaddr_in address = {.sin_family = AF_INET,
                                  .sin_port = htons ((uint16_t)order->place.port)};
    int fd =
        order->place.port && !order->rank ? socket (AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0) : -1;
    int on = 1, rc = 0;
    if (fd < 0)
        return 0;
    setsockopt (fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof (on));
    if (bind (fd, (struct sockaddr *)&address, sizeof (address)) || listen (fd, 1))
        rc = nexus_error_set (error, NEXUS_EXISTS,
                              "port %" PRIu64 ", at which the ranks find each other, is in use on "
                              "this worker",
                              order->place.port);
    close (fd);
    return rc;
}

/*  ---- the whole ------------------------------------------------------------------------- */

static int check_size (const arena_t *arena, nexus_error_t *error)
{
    return arena->failed
               ? nexus_error_set (error, NEXUS_EXHAUSTED,
                                  "the job's command and env together are larger than 4 MiB")
               : 0;
}

static char **prepend (const char *const *words, size_t count, char **argv, arena_t *arena)
{
    size_t rest = 0;
    while (argv && argv[rest])
        rest++;
    char **all = arena_alloc (arena, (count + rest + 1) * sizeof (char *));
    for (size_t i = 0; all && i < count + rest; i++)
        all[i] = i < count ? arena_strdup (arena, words[i]) : argv[i - count];
    return all;
}

/*  Makes nexus the program for the plan's arguments. In an image it runs with the worker's libraries. */
static int plan_nexus (const launch_config_t *config, const task_order_t *order, int nexus,
                       plan_t *plan, arena_t *arena, nexus_error_t *error)
{
    static const char *const loader[] = {"nexus", "--library-path", IMAGE_HOST,
                                         IMAGE_NEXUS "/nexus"};
    if (check_size (arena, error))
        return -1;
    if (!plan->confined.image) {
        plan->program_fd = nexus;
        return find_program (plan, config->nexus ? config->nexus : "nexus", order, arena, error);
    }
    plan->program = IMAGE_HOST "/ld.so";
    plan->argv = prepend (loader, sizeof (loader) / sizeof (*loader), plan->argv + 1, arena);
    return check_size (arena, error);
}

/*  Only a process in the image can try whether the image's driver works. */
static int plan_cuda_compat (plan_t *plan, arena_t *arena, nexus_error_t *error)
{
    plan->argv = prepend (&plan->confined.cuda_compat, 1, plan->argv, arena);
    plan->argv = prepend (image_compat_words, IMAGE_COMPAT_WORDS, plan->argv, arena);
    plan->program = image_compat_words[0];
    return check_size (arena, error);
}

/*  Puts the launcher before the program that the plan has. */
static int plan_launcher (const launch_config_t *config, const task_order_t *order, int nexus,
                          plan_t *plan, arena_t *arena, nexus_error_t *error)
{
    const char *const words[LAUNCHER_WORDS] = {"nexus", LAUNCHER_ARGUMENT, plan->program};
    plan->argv = prepend (words, LAUNCHER_WORDS, plan->argv, arena);
    if (plan_nexus (config, order, nexus, plan, arena, error))
        return -1;
    plan->launcher = plan->program;
    plan->program = words[LAUNCHER_WORDS - 1];
    return 0;
}

/*  A rank also runs if the program that embeds its worker has no nexus. */
static void plan_entrance (const launch_config_t *config, const task_order_t *order, int nexus,
                           plan_t *plan, arena_t *arena)
{
    plan_t server = *plan;
    server.argv = prepend ((const char *[]){"nexus", SERVER_ARGUMENT}, 2, NULL, arena);
    if (!plan_nexus (config, order, nexus, &server, arena, NULL))
        plan->entrance = (entrance_t){.program = server.program,
                                      .workdir = plan->workdir,
                                      .argv = server.argv,
                                      .environment = plan->environment.items,
                                      .user = *sandbox_user (config->sandbox),
                                      .program_fd = server.program_fd};
}

static int plan_program (const launch_config_t *config, const task_order_t *order,
                         const launch_setup_t *setup, const keypair_t *key, const char *file,
                         plan_t *plan, arena_t *arena, nexus_error_t *error)
{
    const record_strings_t *command = &order->spec.command;
    environment_make (config, order, file, arena, &plan->environment);
    if (preparer_is_needed (&order->spec) || (setup && !setup->pulls)) /* its log has them already */
        plan->environment.notes = NULL;
    for (size_t i = 0; setup && i < setup->variable_count; i++)
        environment_activate (&plan->environment, setup->variables[i], arena);
    size_t first = setup && setup->python == LAUNCH_PYTHON_BEFORE;
    const char *name = setup && setup->python ? "python3" : command->items[0];
    plan->argv = arena_alloc (arena, (first + command->count + 1) * sizeof (char *));
    for (size_t i = 0; plan->argv && i < first + command->count; i++)
        plan->argv[i] = arena_strdup (arena, i ? command->items[i - first] : name);
    keyring_entry_t entry = {.key = key->public_key, .role = ROLE_TASK};
    snprintf (entry.name, sizeof (entry.name), "%.50s.%" PRIu64, order->job_id, order->rank);
    return check_size (arena, error) || check_port (order, error) ||
                   find_program (plan, name, order, arena, error) ||
                   write_task_file (config, order, key, plan, file, arena, error) ||
                   keyring_allow (config->keyring, config->domain, &entry, error)
               ? -1
               : 0;
}

/*  A preparer gets no key, and its task file does not exist. */
static int plan_preparer (const launch_config_t *config, const task_order_t *order,
                          const launch_request_t *request, const char *file, plan_t *plan,
                          arena_t *arena, nexus_error_t *error)
{
    const char *cache = plan->confined.cache,
               *home = request->enclosure ? request->enclosure->home : "";
    task_order_t seen = *order;
    if (request->setup->pulls) /* the job's variables are meant for its image */
        seen.spec.env.count = 0;
    environment_make_for_preparer (config, &seen, file, arena, &plan->environment);
    if (request->setup->pulls)
        plan->environment.notes = NULL;
    environment_activate (&plan->environment, preparer_make_wishes (&order->spec, arena), arena);
    environment_activate (&plan->environment, preparer_name_script (&order->spec, arena), arena);
    plan->argv = request->setup->pulls ? puller_make_arguments (order, cache, arena)
                                       : preparer_make_arguments (order, cache, home, arena);
    plan->input = request->setup->reports;
    return plan_nexus (config, &seen, request->nexus, plan, arena, error);
}

/*  Checkpoints that go to the job's own /tmp would be lost without a word. */
static int check_shared (const task_order_t *order, const plan_t *plan, nexus_error_t *error)
{
    const char *folder = order->spec.checkpoint.dir;
    char real[PATH_MAX];
    const view_entry_t *entry = folder ? sandbox_find (&plan->confined, folder, real) : NULL;
    if (folder && *folder == '/' && !(entry && entry->kind == VIEW_WRITE))
        return nexus_error_set (
            error, NEXUS_DENIED,
            "jobs on this worker cannot write in %s (checkpoint.dir): its owner "
            "can allow it with --share PATH:rw",
            folder);
    return 0;
}

/*  Makes the task's folders, and finds what it sees. */
static int confine (const launch_config_t *config, const task_order_t *order,
                    const launch_request_t *request, plan_t *plan, arena_t *arena,
                    nexus_error_t *error)
{
    confinement_t *confined = &plan->confined;
    const launch_setup_t *setup = request->setup;
    bool knows_devices = false;
    const record_strings_t devices =
        gpu_names_devices (config->gpu_names, &request->job_gpus, arena, &knows_devices);
    if (knows_devices || !request->job_gpus.count)
        confined->gpus = arena_copy (arena, &devices, sizeof (devices));
    confined->has_lost_gpu = request->job_gpus.count && gpu_names_has_lost (config->gpu_names);
    if (setup)
        confined->cache =
            cache_owner_folder (config->dir, order->owner, sandbox_user (config->sandbox), arena);
    if (setup && *setup->image_digest)
        confined->image = cache_image_folder (confined->cache, setup->image_digest, arena);
    const char *const folders[] = {confined->dir, confined->cache, NULL};
    for (size_t i = 0; folders[i]; i++) {
        const int fd = open_task_dir (config, folders[i], error);
        if (fd < 0)
            return -1;
        close (fd);
    }
    const int reason = sandbox_plan (config->sandbox, confined);
    if (reason)
        return nexus_error_set (error, NEXUS_IO, "cannot plan the sandbox of the task: %s",
                                strerror (reason));
    plan->environment.visible_gpus = confined->sees_only_own_gpus ? &request->job_gpus : NULL;
    if (!confined->is_isolated)
        return 0;
    plan->environment.isolation = confined;
    return check_shared (order, plan, error);
}

/*  A preparer has only the worker's limit of memory: the job's figure is for its program, not for a compiler. */
static int spawn_in_cgroup (const launch_config_t *config, const task_order_t *order, plan_t *plan,
                            launched_t *task, nexus_error_t *error)
{
    const bool prepares = plan->input >= 0;
    const uint64_t claim = prepares ? 0 : order->spec.resources.memory;
    const resources_t limits = {.cpu = order->spec.resources.cpu,
                                .memory = claim ? claim : config->memory_max};
    if (!config->cgroups)
        return spawn (config, plan, task, error);
    plan->cgroup =
        cgroup_make (config->cgroups, order->job_id, order->rank, &limits, &task->cgroup, error);
    if (plan->cgroup < 0)
        return -1;
    if (config->limits_cpu)
        cgroup_limit_cpu (config->cgroups, &task->cgroup, limits.cpu);
    int rc = spawn (config, plan, task, error);
    close (plan->cgroup);
    if (rc)
        cgroup_remove (config->cgroups, &task->cgroup);
    return rc;
}

static int launch (const launch_config_t *config, const task_order_t *order,
                   const launch_request_t *request, launched_t *task, arena_t *arena,
                   nexus_error_t *error)
{
    const launch_setup_t *setup = request->setup;
    char *dir =
        arena_printf (arena, "%s/tasks/%s.%" PRIu64, config->dir, order->job_id, order->rank);
    keypair_t key;
    uint64_t unique;
    keypair_generate (&key);
    memcpy (&unique, &key.public_key, sizeof (unique));
    task->key = key.public_key;
    snprintf (task->file, sizeof (task->file), "%s/task.%" PRIu64 ".%016" PRIx64 ".yaml", dir,
              order->attempt, unique);
    const bool prepares = setup && setup->reports >= 0;
    const bool has_workdir =
        order->spec.workdir && *order->spec.workdir && !(prepares && setup->pulls);
    plan_t plan = {.workdir = has_workdir ? order->spec.workdir : dir,
                   .sandbox = config->sandbox,
                   .confined = {request->enclosure, dir, .writes_cache = prepares, .ruleset = -1},
                   .cores = &request->cores,
                   .program_fd = -1,
                   .input = -1,
                   .cgroup = -1,
                   .is_revocable = config->is_revocable,
                   .output = setup ? setup->output : -1};
    snprintf (plan.name, sizeof (plan.name), "%s.%" PRIu64, order->job_id, order->rank);
    int rc = confine (config, order, request, &plan, arena, error);
    if (!rc)
        rc = prepares ? plan_preparer (config, order, request, task->file, &plan, arena, error)
                      : plan_program (config, order, setup, &key, task->file, &plan, arena, error);
    keypair_wipe (&key); /* before the fork copies the key */
    const char *withheld = environment_get (&plan.environment, ENVIRONMENT_WITHHELD);
    shorten_to_line (withheld ? withheld : "", task->withheld, sizeof (task->withheld));
    if (!rc && !prepares && order->spec.diloco) {
        plan.tool = plan.program;
        plan.tool_arguments = plan.argv + 1;
    }
    if (!rc && !prepares)
        plan_entrance (config, order, request->nexus, &plan, arena);
    if (!rc && !prepares && plan.confined.cuda_compat)
        rc = plan_cuda_compat (&plan, arena, error);
    if (!rc && !prepares && job_has_processes (&order->spec))
        rc = plan_launcher (config, order, request->nexus, &plan, arena, error);
    if (!rc)
        rc = spawn_in_cgroup (config, order, &plan, task, error);
    sandbox_end_plan (&plan.confined);
    if (rc)
        launch_clean_up (config, &task->key, task->file);
    return rc;
}

int launch_task (const launch_config_t *config, const task_order_t *order,
                 const launch_request_t *request, launched_t *ret_task, nexus_error_t *error)
{
    if (!order->spec.command.count || !*order->spec.command.items[0])
        return nexus_error_set (error, NEXUS_INVALID, "the job has no command");
    if (task_secrets_check (order, error))
        return -1;
    launched_t task = {.shim = -1};
    arena_t arena;
    arena_init (&arena, MEMORY_MAX, NULL, 0);
    int rc = launch (config, order, request, &task, &arena, error);
    arena_reset (&arena);
    if (!rc)
        *ret_task = task;
    return rc;
}
