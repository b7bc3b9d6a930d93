/*  sandbox - keeps tasks away from the files and processes of nodes */
#include "actors/executor/sandbox/sandbox.h"

#include "actors/executor/sandbox/landlock.h"
#include "actors/executor/setup/cache.h"
#include "runtime/memory.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <limits.h>
#include <linux/capability.h>
#include <pthread.h>
#include <pwd.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum { GROUPS_MAX = 256 };

struct sandbox {
    sandbox_args_t args;
    arena_t arena;
    hidden_files_t files;
    bool mounts; /* a mount namespace hides the files */

    const char *user, *home; /* the user of tasks if it is not the worker's user; or NULL */
    uid_t uid;
    gid_t gid, groups[GROUPS_MAX];
    int group_count;

    /*  The thread that forks tasks. */
    pthread_t thread;
    bool runs;
    bool landlock_hides; /* Landlock hides the files */
    int landlock;        /* errno if Landlock is not available */
    sem_t go, done;
    void (*run) (const void *argument); /* NULL: the thread must end */
    const void *argument;
    pid_t pid;
    int reason;
};

/*  ---- in the child: system calls only --------------------------------------------------- */

/*  Makes the system calls itself. The C library's functions wait for all threads of the process,
    and a forked child does not have those threads. */
static int become_user (const sandbox_t *self)
{
    if (syscall (SYS_setgroups, self->group_count, self->groups) ||
        syscall (SYS_setresgid, self->gid, self->gid, self->gid) ||
        syscall (SYS_setresuid, self->uid, self->uid, self->uid))
        return errno;
    return 0;
}

/*  Drops the capabilities with which root could remove the sandbox, or read files and memory
    outside it. A process with fewer capabilities than a node also cannot trace the node. */
static int drop_capabilities (void)
{
    static const int dropped[] = {CAP_SYS_ADMIN,       CAP_SYS_PTRACE, CAP_SYS_MODULE,
                                  CAP_SYS_RAWIO,       CAP_SYS_BOOT,   CAP_MKNOD,
                                  CAP_DAC_READ_SEARCH, CAP_MAC_ADMIN,  CAP_MAC_OVERRIDE,
                                  CAP_PERFMON,         CAP_BPF,        CAP_CHECKPOINT_RESTORE};
    for (size_t i = 0; i < sizeof (dropped) / sizeof (dropped[0]); i++)
        if (prctl (PR_CAPBSET_READ, dropped[i], 0, 0, 0) == 1 &&
            prctl (PR_CAPBSET_DROP, dropped[i], 0, 0, 0))
            return errno;
    return 0;
}

int sandbox_enter (const sandbox_t *self, const task_view_t *view)
{
    if (!self)
        return 0;
    int at_parents_death = 0;
    pid_t parent = getppid ();
    prctl (PR_GET_PDEATHSIG, &at_parents_death);
    int rc = self->mounts ? hidden_files_enter (&self->files, view) : 0;
    if (!rc && self->user)
        rc = become_user (self);
    if (!rc && self->args.config->sandbox && !geteuid ())
        rc = drop_capabilities ();
    /*  The kernel resets this signal when a process changes its user. */
    if (prctl (PR_SET_PDEATHSIG, at_parents_death) || getppid () != parent)
        _exit (127);
    return rc;
}

/*  ---- the thread that forks ------------------------------------------------------------- */

static void wait_for (sem_t *semaphore)
{
    while (sem_wait (semaphore))
        ;
}

static void *launch (void *argument)
{
    sandbox_t *self = argument;
    const hidden_files_t *files = &self->files;
    if (self->args.config->sandbox)
        self->landlock =
            landlock_restrict (files->hidden, self->landlock_hides ? files->hidden_count : 0,
                               files->shown, self->landlock_hides ? 2 : 0);
    sem_post (&self->done);
    for (;;) {
        wait_for (&self->go);
        if (!self->run)
            return NULL;
        self->pid = fork ();
        if (self->pid == 0)
            self->run (self->argument);
        self->reason = errno;
        sem_post (&self->done);
    }
}

/*  Starts the thread that forks tasks. It blocks all signals, so that other threads handle them. */
static int start_thread (sandbox_t *self)
{
    sigset_t all, before;
    sigfillset (&all);
    pthread_sigmask (SIG_SETMASK, &all, &before);
    int rc = pthread_create (&self->thread, NULL, launch, self);
    pthread_sigmask (SIG_SETMASK, &before, NULL);
    self->runs = !rc;
    if (!rc)
        wait_for (&self->done);
    return rc;
}

static void stop_thread (sandbox_t *self)
{
    if (!self->runs)
        return;
    self->runs = false;
    self->run = NULL;
    sem_post (&self->go);
    pthread_join (self->thread, NULL);
}

pid_t sandbox_fork (sandbox_t *self, void (*run) (const void *argument), const void *argument)
{
    if (!self) {
        pid_t pid = fork ();
        if (pid == 0)
            run (argument);
        return pid;
    }
    self->run = run;
    self->argument = argument;
    sem_post (&self->go);
    wait_for (&self->done);
    errno = self->reason;
    return self->pid;
}

/*  ---- the user -------------------------------------------------------------------------- */

int sandbox_give (const sandbox_t *self, int fd)
{
    return sandbox_user (self) ? fchownat (fd, "", self->uid, self->gid, AT_EMPTY_PATH) : 0;
}

static int find_user (sandbox_t *self, nexus_error_t *error)
{
    const char *name = self->args.config->user;
    if (!name || !*name)
        return 0;
    struct passwd entry, *found = NULL;
    size_t room = 65536;
    char *text = arena_alloc (&self->arena, room);
    if (!text || getpwnam_r (name, &entry, text, room, &found) || !found)
        return nexus_error_set (error, NEXUS_INVALID, "tasks.user: this machine has no user \"%s\"",
                                name);
    if (entry.pw_uid == geteuid ())
        return 0;
    if (geteuid ())
        return nexus_error_set (error, NEXUS_DENIED,
                                "tasks.user: only a worker that root has started can run tasks as "
                                "\"%s\": start it as root, or remove tasks.user",
                                name);
    self->group_count = GROUPS_MAX;
    if (getgrouplist (name, entry.pw_gid, self->groups, &self->group_count) < 0)
        self->group_count = GROUPS_MAX;
    self->user = entry.pw_name;
    self->home = entry.pw_dir;
    self->uid = entry.pw_uid;
    self->gid = entry.pw_gid;
    return 0;
}

/*  ---- trying it out --------------------------------------------------------------------- */

typedef struct {
    const sandbox_t *self;
    const char *dir;
    int report;
} probe_t;

static void run_probe (const void *argument)
{
    const probe_t *probe = argument;
    int reason = sandbox_enter (probe->self, &(task_view_t){.dir = probe->dir});
    if (!reason && access (probe->dir, F_OK))
        reason = errno;
    _exit (write (probe->report, &reason, sizeof (reason)) < 0);
}

/*  Forks a task that does nothing. Returns 0, or an errno. */
static int probe (sandbox_t *self)
{
    int pipes[2], reason = EIO;
    if (pipe2 (pipes, O_CLOEXEC))
        return errno;
    const char *tasks = arena_printf (&self->arena, "%s/tasks", self->args.dir);
    probe_t what = {.self = self, .dir = tasks, .report = pipes[1]};
    pid_t pid = sandbox_fork (self, run_probe, &what);
    int failure = errno;
    close (pipes[1]);
    if (pid < 0)
        reason = failure;
    else if (read (pipes[0], &reason, sizeof (reason)) != sizeof (reason))
        reason = EIO;
    close (pipes[0]);
    if (pid > 0) {
        kill (pid, SIGKILL); /* under valgrind, a normal exit would take minutes */
        waitpid (pid, NULL, 0);
    }
    return reason;
}

static int fail_thread (int reason, nexus_error_t *error)
{
    return nexus_error_set (error, NEXUS_EXHAUSTED, "cannot start the thread that starts tasks: %s",
                            strerror (reason));
}

/*  Allows the user of tasks to pass through the worker's directories. The files in them stay
    private. */
static int open_path (const sandbox_t *self, nexus_error_t *error)
{
    const char *tasks = self->files.shown[0];
    if (!chmod (self->files.real_dir, 0711) && !chmod (tasks, 0711) &&
        !chmod (self->files.shown[1], 0711))
        return 0;
    return nexus_error_set (error, NEXUS_IO, "cannot let tasks into %s: %s", tasks,
                            strerror (errno));
}

/*  Tries a mount namespace, then Landlock, and otherwise continues without a sandbox. Starts the
    thread that forks tasks. */
static int choose_means (sandbox_t *self, log_t *log, nexus_error_t *error)
{
    int rc = 0, reason = 0;
    self->mounts = self->args.config->sandbox;
    if (self->mounts && geteuid ())
        hidden_files_make_user_namespace (&self->files);
    if ((rc = start_thread (self)))
        return fail_thread (rc, error);
    reason = self->mounts ? probe (self) : 0;
    if (!reason && self->mounts) {
        log_info (log, "tasks cannot see the files of nodes", LOG_TEXT ("by", "mount namespaces"));
        return 0;
    }
    self->mounts = false;
    if (self->user)
        return open_path (self, error);
    if (!self->args.config->sandbox)
        return 0;
    hidden_files_drop_missing (&self->files);
    if (hidden_files_suit_landlock (&self->files)) {
        stop_thread (self);
        self->landlock_hides = true;
        if ((rc = start_thread (self)))
            return fail_thread (rc, error);
        if (!self->landlock) {
            log_info (log, "tasks cannot see the files of nodes", LOG_TEXT ("by", "Landlock"));
            return 0;
        }
    }
    log_warning (log,
                 self->landlock_hides
                     ? "tasks can read the files of this worker, its key included: this system "
                       "allows neither mount namespaces nor Landlock. Set tasks.user, and start the "
                       "worker as root"
                     : "tasks can read the files of this worker, its key included: this system "
                       "allows no mount namespaces, and Landlock cannot hide files below a directory "
                       "in which tasks may write. Set tasks.user, and start the worker as root",
                 LOG_TEXT ("reason", strerror (reason)));
    return 0;
}

/*  ---- the whole ------------------------------------------------------------------------- */

static int make_dir (const char *dir, const char *name, nexus_error_t *error)
{
    char path[1200];
    snprintf (path, sizeof (path), "%s/%s", dir, name);
    if (mkdir (path, 0700) && errno != EEXIST)
        return nexus_error_set (error, NEXUS_IO, "cannot make the directory %s: %s", path,
                                strerror (errno));
    return 0;
}

int sandbox_make_dirs (const char *dir, nexus_error_t *error)
{
    return make_dir (dir, "tasks", error) || make_dir (dir, CACHE_FOLDER, error) ? -1 : 0;
}

static int prepare (sandbox_t *self, log_t *log, nexus_error_t *error)
{
    const sandbox_args_t *args = &self->args;
    if (sandbox_make_dirs (args->dir, error) ||
        hidden_files_init (&self->files, args->dir, args->token, &args->config->hide, error) ||
        find_user (self, error) || choose_means (self, log, error))
        return -1;
    int reason = self->user ? probe (self) : 0;
    if (reason)
        return nexus_error_set (
            error, NEXUS_DENIED,
            "tasks.user: \"%s\" can't reach %s (%s): let other users pass through "
            "the directories above it (chmod o+x), or choose another dir",
            self->user, self->files.real_dir, strerror (reason));
    if (!geteuid () && !self->user && self->args.config->sandbox)
        log_warning (
            log, "tasks run as root, which can reach the files of nodes although they are hidden: "
                 "set tasks.user");
    return 0;
}

sandbox_t *sandbox_new (const sandbox_args_t *args, log_t *log, nexus_error_t *error)
{
    sandbox_t *self = memory_new (sizeof (*self));
    self->args = *args;
    self->files.user_namespace = -1;
    arena_init (&self->arena, 0, NULL, 0);
    sem_init (&self->go, 0, 0);
    sem_init (&self->done, 0, 0);
    if (!prepare (self, log, error))
        return self;
    sandbox_destroy (&self);
    return NULL;
}

void sandbox_destroy (sandbox_t **self_p)
{
    sandbox_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    stop_thread (self);
    hidden_files_clear (&self->files);
    sem_destroy (&self->go);
    sem_destroy (&self->done);
    arena_reset (&self->arena);
    free (self);
}

const char *sandbox_user (const sandbox_t *self)
{
    return self ? self->user : NULL;
}

const char *sandbox_home (const sandbox_t *self)
{
    return self ? self->home : NULL;
}
