/*  runner - runs the add and remove commands of pools */
#include "cli/autoscale/runner.h"

#include "cli/common/shell_word.h"
#include "runtime/clock.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

/*  Exit codes of a guard, as those of timeout(1). */
enum { EXIT_TIMED_OUT = 124, EXIT_NOT_STARTED = 127, EXIT_SIGNAL = 128 };
/*  The autoscaler opens only a few: its connections to masters. */
enum { DESCRIPTORS_MAX = 1024 };

static bool is_program (const char *dir, const char *folder, size_t size, const char *name)
{
    char path[4096];
    struct stat info;
    bool absolute = (size ? *folder : *name) == '/';
    int length =
        snprintf (path, sizeof (path), "%s/%.*s/%s", absolute ? "" : dir, (int)size, folder, name);
    return length < (int)sizeof (path) && stat (path, &info) == 0 && S_ISREG (info.st_mode) &&
           access (path, X_OK) == 0;
}

static bool can_run (const char *dir, const char *name)
{
    const char *path = getenv ("PATH");
    if (strchr (name, '/'))
        return is_program (dir, "", 0, name);
    for (const char *at = path ? path : "/bin:/usr/bin"; *at; at += strspn (at, ":")) {
        size_t size = strcspn (at, ":");
        if (is_program (dir, at, size, name))
            return true;
        at += size;
    }
    return false;
}

int runner_check (const runner_t *self, const machine_pool_t *pool, nexus_error_t *error)
{
    const char *names[] = {pool->add.items[0], pool->remove.items[0]};
    for (size_t i = 0; i < 2; i++)
        if (!can_run (self->dir, names[i]))
            return nexus_error_set (
                error, NEXUS_INVALID,
                "pool %s: %s: \"%.150s\" does not exist or is not executable. A name without '/' "
                "is looked up in PATH; a relative path begins at %.150s",
                pool->name, i ? "remove" : "add", names[i], self->dir);
    return 0;
}

/*  ---- the environment --------------------------------------------------------------------- */

static const char *labels_text (const record_map_t *labels, arena_t *arena)
{
    const char *text = "";
    for (size_t i = 0; i < labels->count; i++)
        text = arena_printf (arena, "%s%s%s=%s", text, i ? "," : "", labels->items[i].key,
                             labels->items[i].value);
    return text;
}

static char **make_environment (const runner_t *self, const action_t *action, const char *token,
                                arena_t *arena)
{
    const machine_size_t *size = &action->pool->machine;
    const char *line = self->line ? self->line
                                  : arena_printf (arena, "nexus worker --master %s --isolate",
                                                  shell_word (arena, self->master));
    const record_pair_t own[] = {
        {"NEXUS_MACHINE", action->machine},
        {"NEXUS_POOL", action->pool->name},
        {"NEXUS_SITE", action->pool->site},
        {"NEXUS_MASTER", self->master},
        {"NEXUS_JOIN_TOKEN", token},
        {"NEXUS_WORKER_LINE", token ? line : NULL},
        {"NEXUS_MACHINE_CPU", arena_printf (arena, "%g", size->cpu)},
        {"NEXUS_MACHINE_MEMORY", arena_printf (arena, "%" PRIu64, size->memory)},
        {"NEXUS_MACHINE_GPUS", arena_printf (arena, "%" PRIu64, size->gpus)},
        {"NEXUS_MACHINE_LABELS", labels_text (&size->labels, arena)},
        {"NEXUS_TOKEN", NULL}, /* an operator's token must not reach a worker */
    };
    size_t own_count = sizeof (own) / sizeof (own[0]), inherited = 0, count = 0;
    while (environ[inherited])
        inherited++;
    char **variables = arena_alloc (arena, (inherited + own_count + 1) * sizeof (char *));
    for (size_t i = 0; i < inherited; i++) {
        size_t length = strcspn (environ[i], "=");
        bool replaced = false;
        for (size_t k = 0; k < own_count; k++)
            replaced = replaced || (strlen (own[k].key) == length &&
                                    strncmp (own[k].key, environ[i], length) == 0);
        if (!replaced)
            variables[count++] = environ[i];
    }
    for (size_t k = 0; k < own_count; k++)
        if (own[k].value)
            variables[count++] = arena_printf (arena, "%s=%s", own[k].key, own[k].value);
    return variables;
}

/*  ---- processes ----------------------------------------------------------------------------- */

static _Noreturn void execute (const char *dir, char **argv, char **variables)
{
    sigset_t none;
    sigemptyset (&none);
    (void)setpgid (0, 0);
    (void)signal (SIGPIPE, SIG_DFL);
    (void)sigprocmask (SIG_SETMASK, &none, NULL);
    if (chdir (dir) == 0)
        (void)execvpe (argv[0], argv, variables);
    _exit (EXIT_NOT_STARTED);
}

static _Noreturn void guard (const char *dir, char **argv, char **variables, int64_t deadline_ns)
{
    sigset_t ended;
    int status = 0;
    sigemptyset (&ended);
    sigaddset (&ended, SIGCHLD);
    (void)sigprocmask (SIG_BLOCK, &ended, NULL);
    (void)setsid ();
    (void)dup2 (open ("/dev/null", O_RDONLY), STDIN_FILENO);
    for (int fd = 3; fd < DESCRIPTORS_MAX; fd++)
        (void)close (fd);
    if (clock_now_ns () >= deadline_ns)
        _exit (EXIT_TIMED_OUT);
    pid_t pid = fork ();
    if (pid == 0)
        execute (dir, argv, variables);
    if (pid < 0)
        _exit (EXIT_NOT_STARTED);
    (void)setpgid (pid, pid);
    while (waitpid (pid, &status, WNOHANG) != pid) {
        if (clock_now_ns () >= deadline_ns) {
            (void)kill (-pid, SIGKILL);
            (void)waitpid (pid, &status, 0);
            _exit (EXIT_TIMED_OUT);
        }
        (void)sigtimedwait (&ended, NULL, &(struct timespec){.tv_nsec = 100000000});
    }
    _exit (WIFEXITED (status) ? WEXITSTATUS (status) : EXIT_SIGNAL + WTERMSIG (status));
}

static pool_command_t *add_command (runner_t *self, const action_t *action, pid_t pid)
{
    pool_command_t *command = array_add (&self->commands);
    *array_add (&self->guards) = pid;
    command->kind = action->kind;
    snprintf (command->machine, sizeof (command->machine), "%s", action->machine);
    return command;
}

void runner_fail (runner_t *self, const action_t *action, const char *why)
{
    pool_command_t *command = add_command (self, action, 0);
    command->ended = true;
    snprintf (command->failure, sizeof (command->failure), "was not started: %.180s", why);
}

void runner_start (runner_t *self, const action_t *action, const char *token, int64_t deadline_ns)
{
    const record_strings_t *words =
        action->kind == ACTION_ADD ? &action->pool->add : &action->pool->remove;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    char **argv = arena_alloc (&arena, (words->count + 1) * sizeof (char *));
    memcpy (argv, words->items, words->count * sizeof (char *));
    char **variables = make_environment (self, action, token, &arena);
    pid_t pid = fork ();
    if (pid == 0)
        guard (self->dir, argv, variables, deadline_ns);
    if (pid < 0)
        runner_fail (self, action, strerror (errno));
    else
        (void)add_command (self, action, pid);
    arena_reset (&arena);
}

void runner_poll (runner_t *self)
{
    for (size_t i = 0; i < self->commands.count; i++) {
        pool_command_t *command = &self->commands.items[i];
        int status = 0;
        if (command->ended || waitpid (self->guards.items[i], &status, WNOHANG) <= 0)
            continue;
        int code = WIFEXITED (status) ? WEXITSTATUS (status) : EXIT_SIGNAL + WTERMSIG (status);
        command->ended = true;
        self->guards.items[i] = 0;
        if (code == EXIT_TIMED_OUT)
            snprintf (command->failure, sizeof (command->failure), "has timed out");
        else if (code)
            snprintf (command->failure, sizeof (command->failure), "has ended with exit code %d%s",
                      code, code == EXIT_NOT_STARTED ? " (a program was not found)" : "");
    }
}

void runner_forget_ended (runner_t *self)
{
    for (size_t i = self->commands.count; i-- > 0;)
        if (self->commands.items[i].ended) {
            array_remove (&self->commands, i);
            array_remove (&self->guards, i);
        }
}

void runner_free (runner_t *self)
{
    array_free (&self->commands);
    array_free (&self->guards);
}
