/*  reexec - replaces the program of a worker's process by the one that is installed now */
#include "actors/node/reexec.h"

#include "actors/node/node.h"
#include "actors/protocol/messages/adopted.h"
#include "runtime/array.h"
#include "runtime/clock.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <sys/auxv.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define VARIABLE_PROGRAM "NEXUS_RESTART_PROGRAM"
#define VARIABLE_CONFIG  "NEXUS_RESTART_CONFIG"
#define VARIABLE_STATE   "NEXUS_RESTART_STATE"
#define VARIABLE_FORMER  "NEXUS_RESTART_FORMER"
#define VARIABLE_FAILURE "NEXUS_RESTART_FAILURE"
#define OWN_PROGRAM      "/proc/self/exe"
#define CHECK_PASSED     "can adopt\n"
#define CHECK_FAILED     "cannot adopt: "

enum { CHECK_MS = 15000, CHECK_TEXT_MAX = 300, REAP_MS = 5000 };

/*  ---- the start ------------------------------------------------------------------------- */

static void take_text (const char *name, char *out, size_t size)
{
    const char *value = getenv (name);
    (void)snprintf (out, size, "%s", value ? value : "");
    unsetenv (name);
}

static int take_descriptor (const char *name)
{
    char text[16];
    take_text (name, text, sizeof (text));
    long fd = strtol (text, NULL, 10);
    return fd > STDERR_FILENO && fd <= INT_MAX && fcntl ((int)fd, F_SETFD, FD_CLOEXEC) == 0
               ? (int)fd
               : -1;
}

/*  An operator may install a release by changing a link, so links are not resolved. */
static void find_program (char path[PATH_MAX])
{
    static const char deleted[] = " (deleted)";
    const char *started =
        (const char *)getauxval (AT_EXECFN); /* NOLINT(performance-no-int-to-ptr) */
    if (started && strncmp (started, "/proc/", 6) != 0 && strncmp (started, "/dev/fd/", 8) != 0) {
        (void)snprintf (path, PATH_MAX, "%s", started);
        return;
    }
    ssize_t size = readlink (OWN_PROGRAM, path, PATH_MAX - 1);
    path[size > 0 ? size : 0] = 0;
    if (strlen (path) > strlen (deleted) && !strcmp (path + size - strlen (deleted), deleted))
        path[(size_t)size - strlen (deleted)] = 0;
}

/*  The reason is shown in the API, which takes only valid text. */
static void clean_text (char *text)
{
    text[strcspn (text, "\n")] = 0;
    if (!record_text_valid (text, strlen (text)))
        for (; *text; text++)
            if (*text < ' ' || *text > '~')
                *text = '?';
}

void reexec_init (reexec_t *self)
{
    take_text (VARIABLE_PROGRAM, self->program, sizeof (self->program));
    take_text (VARIABLE_CONFIG, self->config, sizeof (self->config));
    take_text (VARIABLE_FAILURE, self->failure, sizeof (self->failure));
    clean_text (self->failure);
    self->state = take_descriptor (VARIABLE_STATE);
    self->former = take_descriptor (VARIABLE_FORMER);
    self->adoption = adoption_new ();
    if (*self->program) /* exec may have named the process after a descriptor */
        prctl (PR_SET_NAME, program_invocation_short_name);
    else
        find_program (self->program);
}

void reexec_clear (reexec_t *self)
{
    adoption_destroy (&self->adoption);
}

int reexec_load (reexec_t *self, arena_t *arena, worker_config_t *ret_config, nexus_error_t *error)
{
    if (self->state >= 0 && adoption_load (self->adoption, self->state, adopted_kinds, error))
        return -1;
    message_t *item =
        *self->failure ? adoption_find (self->adoption, &worker_config_record, 0) : NULL;
    int rc = !item ? node_config_load (&worker_config_record, self->config, NULL, arena, ret_config,
                                       error)
             : record_clone (&worker_config_record, item->body, arena, ret_config)
                 ? nexus_error_set (error, NEXUS_EXHAUSTED, "out of memory")
                 : 0;
    message_release (&item);
    return rc;
}

void reexec_finish (reexec_t *self)
{
    adoption_finish (self->adoption);
    if (self->former >= 0)
        close (self->former);
    self->state = self->former = -1;
}

/*  ---- the check ------------------------------------------------------------------------- */

int reexec_check_main (int argc, char **argv)
{
    worker_config_t config;
    nexus_error_t error;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    int rc = argc < 4 || strtol (argv[2], NULL, 10) != ADOPTION_FORMAT
                 ? nexus_error_set (&error, NEXUS_INVALID, "it reads only states of format %d",
                                    ADOPTION_FORMAT)
                 : node_config_load (&worker_config_record, argv[3], NULL, &arena, &config, &error);
    if (rc)
        printf (CHECK_FAILED "%s\n", error.text);
    else
        printf (CHECK_PASSED);
    arena_reset (&arena);
    return rc ? 1 : 0;
}

/*  Returns 0, or an errno. */
static int spawn_check (const reexec_t *self, int output, pid_t *ret_pid)
{
    char format[16];
    posix_spawn_file_actions_t actions;
    (void)snprintf (format, sizeof (format), "%d", ADOPTION_FORMAT);
    char *arguments[] = {(char *)self->program, (char *)REEXEC_CHECK_ARGUMENT, format,
                         (char *)self->config, NULL};
    posix_spawn_file_actions_init (&actions);
    posix_spawn_file_actions_addopen (&actions, STDIN_FILENO, "/dev/null", O_RDONLY, 0);
    posix_spawn_file_actions_adddup2 (&actions, output, STDOUT_FILENO);
    posix_spawn_file_actions_adddup2 (&actions, output, STDERR_FILENO);
    int reason = posix_spawn (ret_pid, self->program, &actions, NULL, arguments, environ);
    posix_spawn_file_actions_destroy (&actions);
    return reason;
}

/*  Reads until the pipe ends or the text is full. Returns false if the time is up before. */
static bool read_answer (int fd, char text[CHECK_TEXT_MAX])
{
    const int64_t end_ns = clock_now_ns () + MS_TO_NS (CHECK_MS);
    size_t size = 0;
    for (ssize_t got = 1; got > 0 && size<CHECK_TEXT_MAX - 1; size += got> 0 ? (size_t)got : 0) {
        int64_t left_ms = NS_TO_MS (end_ns - clock_now_ns ());
        if (left_ms <= 0 || poll (&(struct pollfd){fd, POLLIN, 0}, 1, (int)left_ms) == 0)
            return false;
        got = read (fd, text + size, CHECK_TEXT_MAX - 1 - size);
    }
    return true;
}

int reexec_check (const reexec_t *self, nexus_error_t *error)
{
    char text[CHECK_TEXT_MAX] = "";
    int ends[2];
    pid_t pid;
    if (pipe2 (ends, O_CLOEXEC))
        return nexus_error_set (error, NEXUS_IO, "cannot open a pipe: %s", strerror (errno));
    int reason = spawn_check (self, ends[1], &pid);
    close (ends[1]);
    bool has_answered = !reason && read_answer (ends[0], text);
    close (ends[0]);
    if (reason)
        return nexus_error_set (error, NEXUS_IO, "cannot run %.200s: %s; install Nexus again",
                                self->program, strerror (reason));
    kill (pid, SIGKILL);
    waitpid (pid, NULL, 0);
    if (!has_answered)
        return nexus_error_set (
            error, NEXUS_DEADLINE,
            "%.200s did not answer within %d s; try again, or install Nexus again", self->program,
            CHECK_MS / 1000);
    if (strstr (text, CHECK_PASSED))
        return 0;
    const char *refusal = strstr (text, CHECK_FAILED);
    char *said = refusal ? text + (refusal - text) + strlen (CHECK_FAILED) : text;
    clean_text (said);
    return refusal ? nexus_error_set (error, NEXUS_INVALID, "%.100s says: %s", self->program, said)
                   : nexus_error_set (
                         error, NEXUS_INVALID,
                         "%.100s is broken, or its release cannot adopt ranks (%.150s); "
                         "install Nexus again, or drain the worker and restart its service",
                         self->program, *said ? said : "it prints nothing");
}

/*  ---- exec ------------------------------------------------------------------------------ */

static void set_descriptor (const char *name, int fd)
{
    char text[16];
    (void)snprintf (text, sizeof (text), "%d", fd);
    setenv (name, text, 1);
    (void)fcntl (fd, F_SETFD, 0);
}

/*  Executes the program at the path, or else that of the descriptor. Returns an errno. */
static int execute (const reexec_t *self, const char *path, int program)
{
    ARRAY (char *) arguments = {0};
    size_t room = 0;
    FILE *file = fopen ("/proc/self/cmdline", "re"); /* main has reordered its own list */
    if (!file)
        return errno;
    while (getdelim (array_add (&arguments), &room, 0, file) > 0)
        room = 0;
    (void)fclose (file);
    free (arguments.items[arguments.count - 1]);
    arguments.items[arguments.count - 1] = NULL;
    setenv (VARIABLE_PROGRAM, self->program, 1);
    setenv (VARIABLE_CONFIG, self->config, 1);
    setenv (VARIABLE_FAILURE, self->failure, 1);
    set_descriptor (VARIABLE_STATE, self->state);
    set_descriptor (VARIABLE_FORMER, path ? self->former : -1);
    adoption_pass_on (self->state);
    if (path)
        execv (path, arguments.items);
    else
        fexecve (program, arguments.items, environ);
    int reason = errno;
    for (size_t i = 0; i < arguments.count; i++)
        free (arguments.items[i]);
    array_free (&arguments);
    return reason;
}

/*  The shims kill their tasks when their sockets close. The next program would not reap them. */
static void give_up_tasks (reexec_t *self, const nexus_error_t *why)
{
    reexec_clear (self);
    (void)snprintf (self->failure, sizeof (self->failure), "its ranks were ended: %.300s",
                    why->text);
    for (int waited_ms = 0; waited_ms < REAP_MS && waitpid (-1, NULL, WNOHANG) >= 0; waited_ms++)
        usleep (1000);
}

void reexec_forward (reexec_t *self, nexus_error_t *error)
{
    *self->failure = 0;
    self->state = adoption_end (self->adoption, error);
    if (self->state < 0)
        give_up_tasks (self, error);
    self->former = open (OWN_PROGRAM, O_PATH | O_CLOEXEC);
    nexus_error_set (error, NEXUS_IO, "cannot run it: %s",
                     strerror (execute (self, self->program, -1)));
    reexec_back (self, error);
}

void reexec_back (reexec_t *self, const nexus_error_t *why)
{
    if (self->former < 0)
        return;
    if (!*self->failure)
        (void)snprintf (self->failure, sizeof (self->failure),
                        "it runs its former program and keeps its ranks, because %.80s did not "
                        "start: %.230s",
                        self->program, why->text);
    (void)fcntl (self->former, F_SETFD, FD_CLOEXEC);
    (void)execute (self, NULL, self->former);
}
