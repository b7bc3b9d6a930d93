/*  sandbox - keeps tasks away from nodes, from other users' jobs, and from the files of the machine's owner */
#include "actors/executor/sandbox/sandbox.h"

#include "actors/executor/sandbox/apparmor.h"
#include "actors/executor/sandbox/hidden_files.h"
#include "actors/executor/sandbox/image_files.h"
#include "actors/executor/sandbox/landlock.h"
#include "actors/executor/sandbox/mounts.h"
#include "actors/executor/sandbox/reach.h"
#include "actors/executor/sandbox/unshared.h"
#include "actors/executor/settings/settings.h"
#include "actors/executor/setup/cache.h"
#include "runtime/durable_file.h"
#include "runtime/memory.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <pwd.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/wait.h>
#include <unistd.h>

#define MOUNTS "/proc/self/mounts"

struct sandbox {
    sandbox_args_t args;
    arena_t arena;
    hidden_files_t files;
    task_user_t user;
    protection_t protection;
    bool has_user_namespaces; /* root can do without */
    bool hides;               /* the files of nodes */
    const char *scratch, *stage;
    view_t view; /* of all isolated tasks without an image */
    python_places_t python;
    const char *apparmor; /* the remedy, if AppArmor forbids namespaces; or NULL */
};

static bool uses (const sandbox_t *self, sandbox_kind_t kind)
{
    return self && self->protection.sandbox == (int)kind;
}

/*  ---- enclosures ------------------------------------------------------------------------- */

/*  In a user namespace, root would lose rights that its jobs have had, such as locking memory for RDMA. */
static bool needs_user_namespace (const sandbox_t *self, bool isolates)
{
    return self->has_user_namespaces && (isolates || geteuid () || self->user.name);
}

static int give_folder (const sandbox_t *self, const char *path)
{
    return self->user.name ? lchown (path, self->user.uid, self->user.gid) : 0;
}

static int fill (const sandbox_t *self, enclosure_t *enclosure, bool isolates, const char *owner)
{
    if (uses (self, SANDBOX_NAMESPACES) &&
        enclosure_make_namespaces (enclosure, needs_user_namespace (self, isolates),
                                   isolates ? self->scratch : NULL))
        return errno;
    if (!isolates || !owner)
        return 0;
    arena_t arena = {.limit = 0};
    const char *folder = cache_owner_folder (self->files.real_dir, owner, &self->user, &arena);
    const bool fails = (mkdir (folder, 0700) && errno != EEXIST) || give_folder (self, folder) ||
                       enclosure_make_home (enclosure, folder) ||
                       task_user_give (&self->user, enclosure->fds[ENCLOSURE_HOME]) ||
                       task_user_give (&self->user, enclosure->fds[ENCLOSURE_CACHE]) ||
                       (!enclosure->init &&
                        (enclosure_make_tmp (enclosure) || give_folder (self, enclosure->tmp)));
    const int reason = fails ? errno : 0;
    arena_reset (&arena);
    return reason;
}

/*  The masters place no such task, but the owner need not trust them for that. */
static const char *find_refusal (const protection_t *protection, const task_order_t *order)
{
    bool is_listed = order->owner && record_strings_has (&protection->users, order->owner);
    if (protection->users.count && !is_listed)
        return "its owner accepts only the jobs of other users";
    return job_has_image (&order->spec) && *protection->no_images ? protection->no_images : NULL;
}

int sandbox_enclose (const sandbox_t *self, enclosures_t *enclosures, const task_order_t *order,
                     enclosure_t **ret_enclosure, nexus_error_t *error)
{
    char name[sizeof ((*ret_enclosure)->name)];
    *ret_enclosure = NULL;
    if (!self)
        return 0;
    const char *owner = order->owner ? order->owner : "";
    const char *refusal = find_refusal (&self->protection, order);
    const bool isolates = self->protection.isolated || job_has_image (&order->spec);
    if (isolates)
        snprintf (name, sizeof (name), "job %s.%" PRId64, order->job_id, order->submitted_ms);
    else
        snprintf (name, sizeof (name), "user %s", owner);
    for (size_t i = 0; !refusal && i < enclosures->count; i++)
        if (!strcmp (enclosures->items[i]->name, name)) {
            *ret_enclosure = enclosures->items[i];
            return 0;
        }
    if (self->protection.one_user && enclosures->count)
        refusal = "it has no sandbox, and a job of another user still runs";
    if (refusal)
        return nexus_error_set (error, NEXUS_DENIED, "this worker refuses the job: %s", refusal);
    enclosure_t *enclosure = enclosure_new (name);
    const int reason = fill (self, enclosure, isolates, owner);
    if (reason) {
        enclosure_destroy (&enclosure);
        return nexus_error_set (error, NEXUS_IO, "cannot make the sandbox of the job: %s",
                                strerror (reason));
    }
    *ret_enclosure = *array_add (enclosures) = enclosure;
    return 0;
}

/*  ---- one task --------------------------------------------------------------------------- */

static void add_hidden (const sandbox_t *self, view_t *view)
{
    view->why = VIEW_FOR_OWNER;
    for (size_t i = 0; i < self->files.hidden_count; i++)
        view_put (view, VIEW_HIDDEN, self->files.hidden[i], self->files.hidden[i]);
}

static int add_machine (const sandbox_t *self, view_t *view, nexus_error_t *error)
{
    add_hidden (self, view);
    view_add (view, VIEW_FOLDER, self->args.dir);
    const int rc = shown_files_add_shares (view, &self->args.config->share, error);
    shown_files_add_system (view, &self->args.nexus);
    return rc;
}

/*  Tasks own these folders, so no link in their place is followed. */
static void add_own (const sandbox_t *self, view_t *view, view_kind_t kind, const char *path)
{
    const char *real =
        arena_printf (view->arena, "%s%s", self->files.real_dir, path + strlen (self->args.dir));
    view_put (view, kind, real, real);
}

static void add_enclosure (const sandbox_t *self, view_t *view, const enclosure_t *enclosure)
{
    static const char *const temporary[][2] = {
        {"tmp", "/tmp"}, {"tmp", "/var/tmp"}, {"shm", "/dev/shm"}};
    const char *home = enclosure->home;
    for (size_t i = 0; enclosure->init && i < sizeof (temporary) / sizeof (*temporary); i++)
        if (!view_shows (view, temporary[i][1]))
            view_put (view, VIEW_WRITE,
                      arena_printf (view->arena, "%s/%s", self->scratch, temporary[i][0]),
                      temporary[i][1]);
    if (!enclosure->init) {
        view_put (view, VIEW_WRITE, enclosure->tmp, enclosure->tmp);
        view_add (view, VIEW_WRITE, "/proc");
        view_add (view, VIEW_UNLISTED, "/dev/shm");
    }
    if (enclosure->init &&
        !faccessat (enclosure->fds[ENCLOSURE_SCRATCH], ENCLOSURE_RESOLVER, F_OK, 0))
        shown_files_use_resolver (
            view, arena_printf (view->arena, "%s/" ENCLOSURE_RESOLVER, self->scratch));
    if (*home) {
        const char *cache = arena_printf (view->arena, "%.*s/" CACHE_OF_HOMES,
                                          (int)(strrchr (home, '/') - home), home);
        view_put (view, VIEW_WRITE, home, home);
        view_put (view, VIEW_WRITE, cache, cache);
    }
}

static void inspect_image (confinement_t *task)
{
    const image_facts_t facts = image_files_inspect (task->image, &task->view);
    task->python.user_base = facts.user_base;
    task->cuda_compat = facts.cuda_compat;
    if (!facts.has_nccl_conf)
        shown_files_add_nccl_conf (&task->view);
}

int sandbox_plan (const sandbox_t *self, confinement_t *task)
{
    view_t *view = &task->view;
    *view = (view_t){.arena = &task->arena, .is_image = task->image};
    task->ruleset = -1;
    task->is_isolated = self && (task->enclosure->init || *task->enclosure->home);
    if (!task->is_isolated)
        view_put (view, VIEW_WRITE, "/", "/");
    else if (task->image)
        add_machine (self, view, NULL);
    else {
        for (size_t i = 0; i < self->view.entries.count; i++)
            *array_add (&view->entries) = self->view.entries.items[i];
        task->python = self->python;
    }
    if (task->is_isolated) {
        shown_files_add_devices (view, task->gpus);
        add_enclosure (self, view, task->enclosure);
    } else if (self && self->hides)
        add_hidden (self, view);
    if (task->is_isolated && task->image)
        inspect_image (task);
    task->sees_only_own_gpus =
        task->gpus &&
        (task->is_isolated || (task->has_lost_gpu && self && !uses (self, SANDBOX_NONE) &&
                               shown_files_hide_gpus (view, task->gpus)));
    if (self && self->hides) {
        add_own (self, view, VIEW_WRITE, task->dir);
        if (task->cache)
            add_own (self, view, task->writes_cache ? VIEW_WRITE : VIEW_READ, task->cache);
    }
    task->is_guarded =
        task->is_isolated && task->enclosure->init && view_mark_automounted (view, MOUNTS);
    return uses (self, SANDBOX_LANDLOCK) && (task->ruleset = landlock_make_rules (view)) < 0 ? errno
                                                                                             : 0;
}

void sandbox_end_plan (confinement_t *task)
{
    if (task->ruleset >= 0)
        close (task->ruleset);
    array_free (&task->view.entries);
    arena_reset (&task->arena);
}

/*  Landlock does not hide whether a file exists, and follows all links. */
const view_entry_t *sandbox_find (const confinement_t *task, const char *path,
                                  char ret_real[PATH_MAX])
{
    if (task->is_isolated && task->enclosure->init)
        return view_look (&task->view, path, ret_real);
    snprintf (ret_real, PATH_MAX, "%s", path);
    return view_find (&task->view, path);
}

pid_t sandbox_fork (const sandbox_t *self, const confinement_t *task,
                    void (*run) (const void *argument), const void *argument)
{
    fork_request_t request = {.run = run, .argument = argument};
    if (!self || !self->args.config->sandbox)
        return forker_fork (NULL, &request);
    enclosure_t *enclosure = task->enclosure;
    request.namespaces = enclosure->fds;
    request.namespace_count = enclosure->init ? ENCLOSURE_MOUNTS + 1 : 0;
    /*  Below the forker's domain, a guard would let no file move. The PID namespace stops signals, too. */
    if (task->is_guarded)
        return forker_fork (NULL, &request);
    if (!enclosure->forker)
        enclosure->forker = forker_new (uses (self, SANDBOX_LANDLOCK));
    return enclosure->forker ? forker_fork (enclosure->forker, &request) : -1;
}

int sandbox_enter (const sandbox_t *self, const confinement_t *task)
{
    if (!self)
        return 0;
    const int user_namespace = task->enclosure->fds[ENCLOSURE_USER];
    if (task->enclosure->init) {
        const int reason = mounts_make_root (&task->view, self->stage, task->image);
        return reason || !task->is_guarded ? reason
                                           : landlock_restrict (landlock_make_guard (&task->view));
    }
    if (!uses (self, SANDBOX_NAMESPACES))
        return task->ruleset < 0 ? 0 : landlock_restrict (task->ruleset);
    return user_namespace >= 0 && setns (user_namespace, 0) ? errno : mounts_hide (&task->view);
}

/*  ---- trying it out --------------------------------------------------------------------- */

typedef struct {
    const sandbox_t *self;
    confinement_t task;
    int pipe[2];
} probe_t;

static void run_probe (const void *argument)
{
    const probe_t *probe = argument;
    int reason = sandbox_enter (probe->self, &probe->task);
    if (!reason)
        reason = task_user_become (&probe->self->user);
    if (!reason && access (probe->task.dir, F_OK))
        reason = errno;
    _exit (write (probe->pipe[1], &reason, sizeof (reason)) < 0);
}

/*  Forks a task that does nothing. Returns 0, or an errno. */
static int probe (sandbox_t *self, bool isolates, const char *image)
{
    probe_t probe = {.self = self,
                     .task = {.dir = arena_printf (&self->arena, "%s/tasks", self->args.dir),
                              .image = image,
                              .gpus = &(record_strings_t){0},
                              .ruleset = -1}};
    if (pipe2 (probe.pipe, O_CLOEXEC))
        return errno;
    probe.task.enclosure = enclosure_new ("probe");
    int reason = fill (self, probe.task.enclosure, isolates, NULL);
    reason = reason ? reason : sandbox_plan (self, &probe.task);
    const pid_t pid = reason ? 0 : sandbox_fork (self, &probe.task, run_probe, &probe);
    reason = pid < 0 ? errno : reason;
    close (probe.pipe[1]);
    if (pid > 0) {
        if (TEMP_FAILURE_RETRY (read (probe.pipe[0], &reason, sizeof (reason))) <= 0)
            reason = EIO;
        kill (pid, SIGKILL); /* under valgrind, a normal exit would take minutes */
        (void)TEMP_FAILURE_RETRY (waitpid (pid, NULL, 0));
    }
    close (probe.pipe[0]);
    sandbox_end_plan (&probe.task);
    enclosure_destroy (&probe.task.enclosure);
    return reason;
}

/*  Root may have mount namespaces where user namespaces are forbidden. */
static int probe_namespaces (sandbox_t *self, bool isolates, const char *image)
{
    self->has_user_namespaces = true;
    const int reason = probe (self, isolates, image);
    if (!reason || geteuid ())
        return reason;
    self->has_user_namespaces = false;
    return probe (self, isolates, image);
}

static bool close_if_open (int fd)
{
    return fd >= 0 && !close (fd);
}

/*  Returns why there are no namespaces, or 0. */
static int choose_kind (sandbox_t *self)
{
    const tasks_config_t *config = self->args.config;
    protection_t *protection = &self->protection;
    self->hides = true;
    protection->sandbox = SANDBOX_NAMESPACES;
    const int reason = config->sandbox ? probe_namespaces (self, config->isolate, NULL) : EPERM;
    if (reason) {
        const bool has_landlock =
            config->sandbox && close_if_open (landlock_make_rules (&(view_t){0}));
        protection->sandbox = has_landlock ? SANDBOX_LANDLOCK : SANDBOX_NONE;
        self->hides =
            has_landlock && (config->isolate || hidden_files_suit_landlock (&self->files));
    }
    protection->isolated = config->isolate && self->hides;
    protection->one_user = config->allow_unprotected && uses (self, SANDBOX_NONE);
    protection->users = config->users;
    return reason;
}

static const char *explain_no_namespaces (int reason)
{
    return reason == ENOSPC ? "see sysctl user.max_user_namespaces" : strerror (reason);
}

static const char *explain_no_images (sandbox_t *self)
{
    if (self->args.is_embedded)
        return "another program embeds the worker";
    if (!uses (self, SANDBOX_NAMESPACES))
        return !self->args.config->sandbox ? "it has tasks.sandbox: false"
               : self->apparmor            ? self->apparmor
                                           : "its system forbids user namespaces";
    if (!shown_files_add_program (&self->view, "skopeo") ||
        !shown_files_add_program (&self->view, "umoci"))
        return "install skopeo and umoci there, and restart the worker";
    const bool had_user_namespaces = self->has_user_namespaces;
    const int reason = probe_namespaces (self, true, self->scratch); /* as an empty image */
    if (!reason)
        return "";
    self->has_user_namespaces = had_user_namespaces;
    if ((self->apparmor = apparmor_find_remedy (self->files.real_dir, &self->arena)))
        return self->apparmor; /* it permits a namespace, but no mount by the process that makes it */
    return arena_printf (&self->arena, "it cannot mount an overlay (%s); that needs Linux 5.11",
                         strerror (reason));
}

/*  Returns the largest one. */
static const char *explain_gap (sandbox_t *self)
{
    const bool isolated = self->protection.isolated, is_root = !geteuid () && !self->user.name;
    const bool has_scopes = close_if_open (landlock_make_scope (false));
    const bool is_automounted = view_mark_automounted (&self->view, MOUNTS);
    for (size_t i = 0; i < self->view.entries.count; i++)
        self->view.entries.items[i].is_automounted = false; /* each task looks again */
    const char *landlock = arena_printf (
        &self->arena,
        "jobs share /dev/shm, read the command lines of all processes, %s: %s",
        has_scopes ? "and reach the Unix sockets of their user"
                   : "reach the Unix sockets of their user, and can signal its processes",
        self->apparmor ? self->apparmor : "permit user namespaces");
    /* clang-format off */
    const struct { bool holds; const char *text; } gaps[] = {
        {!self->args.config->sandbox, "jobs reach each other, and all files of their user: remove tasks.sandbox: false"},
        {uses (self, SANDBOX_NONE), "jobs reach each other, and all files of their user: the system has neither user namespaces nor Landlock"},
        {!self->hides, "jobs reach all files of their user, also those of other jobs: start the worker with --isolate"},
        {!isolated && !has_scopes, "jobs reach the home, /tmp and GPUs of the machine, and can signal its processes: start the worker with --isolate"},
        {!isolated, "jobs reach the home, /tmp and GPUs of the machine: start the worker with --isolate"},
        {uses (self, SANDBOX_LANDLOCK), landlock},
        {is_automounted && !landlock_guards_size (), "jobs can write to what an automounter mounts in a read-only folder: use Linux 6.2 with Landlock, or let it mount read-only"},
        {is_root, "jobs run as root, and read all of /etc: set tasks.user"},
        {true, ""}};
    /* clang-format on */
    size_t i = 0;
    while (!gaps[i].holds)
        i++;
    return gaps[i].text;
}

static void log_protection (const sandbox_t *self, log_t *log, int reason)
{
    if (self->hides)
        log_info (
            log,
            self->protection.isolated
                ? "tasks cannot see the files of nodes, of other jobs, or of this machine's users"
                : "tasks cannot see the files of nodes",
            LOG_TEXT ("by", reason ? "Landlock" : "mount namespaces"),
            LOG_TEXT ("gap", self->protection.gaps));
    else if (self->args.config->sandbox && !self->user.name)
        log_warning (log, "tasks can read the files of this worker, its key included",
                     LOG_TEXT ("gap", self->protection.gaps),
                     LOG_TEXT ("namespaces", explain_no_namespaces (reason)));
    if (!geteuid () && !self->user.name && self->args.config->sandbox)
        log_warning (
            log, "tasks run as root, which can reach the files of nodes although they are hidden: "
                 "set tasks.user");
}

/*  The owner's shell may have another PATH, so only the worker knows the list. It starts without it, too. */
static void tell_owner (sandbox_t *self, log_t *log)
{
    struct passwd entry, *found = NULL;
    char room[4096];
    nexus_error_t error;
    buffer_t text = {0};
    getpwuid_r (geteuid (), &entry, room, sizeof (room), &found);
    const char *own = found ? found->pw_name : arena_printf (&self->arena, "%u", geteuid ());
    reach_describe (&self->view, &self->protection, self->hides,
                    self->user.name ? self->user.name : own, &text);
    if (file_replace (arena_printf (&self->arena, "%s/" REACH_FILE, self->args.dir), text.data,
                    text.size, 0600, &error))
        log_warning (log, "cannot list what jobs reach", LOG_TEXT ("reason", error.text));
    buffer_free (&text);
    if (self->apparmor)
        log_warning (log, "jobs get no namespaces of their own, and no images",
                     LOG_TEXT ("reason", self->apparmor), LOG_TEXT ("dir", self->args.dir));
    if (self->view.is_noexec)
        log_warning (log, "jobs can run no program or library that they bring or install",
                     LOG_TEXT ("reason", UNSHARED_NOEXEC), LOG_TEXT ("dir", self->args.dir));
}

/*  Allows the user of tasks to pass through the worker's directories. The files in them stay private. */
static int open_path (sandbox_t *self, nexus_error_t *error)
{
    static const char *const folders[] = {"", "tasks", CACHE_FOLDER};
    const char *dir = self->files.real_dir;
    for (size_t i = 0; i < sizeof (folders) / sizeof (*folders); i++)
        if (chmod (arena_printf (&self->arena, "%s/%s", dir, folders[i]), 0711))
            return nexus_error_set (error, NEXUS_IO, "cannot let tasks into %s/%s: %s", dir,
                                    folders[i], strerror (errno));
    const int reason = probe (self, false, NULL);
    return reason ? nexus_error_set (error, NEXUS_DENIED,
                                     "tasks.user: \"%s\" can't reach %s (%s): let other users pass "
                                     "through the directories above it (chmod o+x), or choose "
                                     "another dir",
                                     self->user.name, dir, strerror (reason))
                  : 0;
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
    const tasks_config_t *config = args->config;
    if (config->isolate && !config->sandbox)
        return nexus_error_set (error, NEXUS_INVALID,
                                "tasks.isolate needs the sandbox: remove tasks.sandbox: false");
    if (sandbox_make_dirs (args->dir, error) || make_dir (args->dir, ENCLOSURE_FOLDER, error) ||
        hidden_files_init (&self->files, args->dir, args->token, &config->hide, error) ||
        task_user_find (&self->user, config->user, &self->arena, error) ||
        add_machine (self, &self->view, error))
        return -1;
    self->scratch = arena_printf (&self->arena, "%s/" ENCLOSURE_FOLDER, self->files.real_dir);
    self->stage = arena_printf (&self->arena, "%s/stage", self->scratch);
    if (config->isolate)
        self->python = shown_files_add_python (&self->view, log);
    const int reason = choose_kind (self);
    struct statvfs disk;
    self->view.is_noexec = !statvfs (args->dir, &disk) && disk.f_flag & ST_NOEXEC;
    self->view.lacks_tmp = uses (self, SANDBOX_LANDLOCK);
    if (uses (self, SANDBOX_LANDLOCK))
        shown_files_add_resolver_folder (&self->view);
    if (reason && config->sandbox)
        self->apparmor = apparmor_find_remedy (self->files.real_dir, &self->arena);
    if (config->isolate && !self->protection.isolated && !config->allow_unprotected)
        return nexus_error_set (
            error, NEXUS_DENIED,
            "cannot isolate jobs: this system has neither user namespaces (%s) "
            "nor Landlock. If jobs may read and change all files of this user, "
            "add --allow-unprotected (tasks.allow_unprotected). The worker then "
            "runs the jobs of one user at a time",
            self->apparmor ? self->apparmor : explain_no_namespaces (reason));
    if (reason && self->user.name && open_path (self, error))
        return -1;
    const char *home = getenv ("HOME");
    if (!reason && !self->user.name &&
        (!config->isolate || (home && view_shows (&self->view, home))))
        hidden_files_make_missing (&self->files);
    self->protection.no_images = explain_no_images (self);
    self->protection.gaps = explain_gap (self);
    log_protection (self, log, reason);
    settings_log (self->protection.isolated ? &self->view : NULL, log);
    tell_owner (self, log);
    return 0;
}

sandbox_t *sandbox_new (const sandbox_args_t *args, log_t *log, nexus_error_t *error)
{
    sandbox_t *self = memory_new (sizeof (*self));
    self->args = *args;
    self->user.drops_capabilities = args->config->sandbox;
    self->view.arena = &self->arena;
    if (prepare (self, log, error))
        sandbox_destroy (&self);
    return self;
}

void sandbox_destroy (sandbox_t **self_p)
{
    sandbox_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    hidden_files_clear (&self->files);
    array_free (&self->view.entries);
    arena_reset (&self->arena);
    free (self);
}

const protection_t *sandbox_protection (const sandbox_t *self)
{
    return &self->protection;
}

const task_user_t *sandbox_user (const sandbox_t *self)
{
    static const task_user_t own = {.name = NULL};
    return self ? &self->user : &own;
}

const view_t *sandbox_view (const sandbox_t *self)
{
    return self ? &self->view : NULL;
}
