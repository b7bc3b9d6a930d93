/*  worker_service - nexus worker --service: installs a systemd unit for the current user */
#include "cli/worker/worker_service.h"

#include "actors/executor/settings/other_variables.h"
#include "actors/executor/settings/settings.h"
#include "cli/client/files.h"
#include "cli/worker/worker_restart.h"
#include "runtime/buffer.h"
#include "runtime/durable_file.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { LOOKS = 60, LOOK_US = 500000 };

/*  cmake/debian/nexus-worker.service gives the reasons for these settings. */
#define UNIT                                                                                 \
    "[Unit]\nDescription=Nexus worker %s\n"                                                  \
    "Wants=network-online.target\nAfter=network-online.target\nStartLimitIntervalSec=0\n\n"  \
    "[Service]\n%s"                                                                          \
    "Restart=always\nRestartPreventExitStatus=64 79 80\nRestartSec=5\n"                      \
    "LimitNOFILE=65536\nLimitCORE=0\nLimitMEMLOCK=infinity\nKillMode=mixed\nTimeoutStopSec=" \
    "10min\n"                                                                                \
    "Delegate=cpu memory\nOOMPolicy=continue\n\n[Install]\nWantedBy=%s.target\n"

#define COMMANDS                       \
    "EnvironmentFile=%s/service.env\n" \
    "ExecStart=\"%s\" worker --dir \"%s\"\nExecReload=\"%s\" worker reload \"%s\"\n"
/*  SELinux lets the system's systemd neither read nor run a file in a home. A shell that it starts may do both. */
#define COMMANDS_IN_SHELL                                                               \
    "ExecStart=/bin/sh -ac '. \"%s/service.env\" && exec \"%s\" worker --dir \"%s\"'\n" \
    "ExecReload=/bin/sh -c 'exec \"%s\" worker reload \"%s\"'\n"

#define OWN_LINES "# The next --service replaces the lines above, and keeps those below.\n"

static const char *scope (void)
{
    return geteuid () ? " --user" : "";
}

/*  The name of a worker has no character that a shell changes. name: "" for no unit. */
static int systemctl (const char *words, const char *name)
{
    char command[300];
    (void)snprintf (command, sizeof (command), "systemctl%s %s%s%s%s >/dev/null", scope (), words,
                    *name ? " nexus-worker-" : "", name, *name ? ".service" : "");
    return system (command); /* NOLINT(cert-env33-c) */
}

int worker_service_check (nexus_error_t *error)
{
    char folder[40];
    (void)snprintf (folder, sizeof (folder), "/run/user/%u", geteuid ());
    if (geteuid ())
        (void)setenv ("XDG_RUNTIME_DIR", folder, 0); /* su and cron do not set it */
    if (access ("/run/systemd/system", F_OK))
        return nexus_error_set (error, NEXUS_INVALID,
                                "--service needs systemd, which does not run here. In a container, "
                                "let the worker be its command, or start it with nohup");
    /*  Lingering also starts the user's systemd. NOLINTNEXTLINE(cert-env33-c) */
    if (geteuid () && system ("loginctl --no-ask-password enable-linger"))
        (void)fputs ("nexus: warning: the service runs only while you are logged in, until root "
                     "runs: loginctl enable-linger YOUR_NAME\n",
                     stderr);
    return systemctl ("show-environment", "")
               ? nexus_error_set (error, NEXUS_UNAVAILABLE,
                                  "--service: systemctl%s does not work. Log in as this user, "
                                  "without su or sudo, and try again",
                                  scope ())
               : 0;
}

static const char *find_folder (arena_t *arena)
{
    const char *config = getenv ("XDG_CONFIG_HOME"), *home = getenv ("HOME");
    return !geteuid ()         ? "/etc/systemd/system"
           : config && *config ? arena_printf (arena, "%s/systemd/user", config)
                               : arena_printf (arena, "%s/.config/systemd/user", home ? home : "");
}

static const char *find_unit (const char *name, arena_t *arena)
{
    return arena_printf (arena, "%s/nexus-worker-%s.service", find_folder (arena), name);
}

bool worker_service_exists (const char *name)
{
    arena_t arena = {.limit = 0};
    const bool exists = access (find_unit (name, &arena), F_OK) == 0;
    arena_reset (&arena);
    return exists;
}

/*  The file of a former release has no mark. There, each line stays that this shell does not replace. */
static void keep_own_lines (const char *path, arena_t *arena, buffer_t *text)
{
    buffer_t old = {0};
    (void)file_read (path, 1 << 20, &old, NULL);
    buffer_append (&old, "", 1);
    const char *mark = strstr ((char *)old.data, OWN_LINES);
    for (const char *at = mark ? mark + strlen (OWN_LINES) : (char *)old.data; *at;) {
        const size_t size = strcspn (at, "\n");
        const char *name = arena_strndup (arena, at, strcspn (at, "=\n"));
        if (mark || !getenv (name) || setting_find_kind (name) < SETTING_OF_WORKER)
            buffer_printf (text, "%.*s\n", (int)size, at);
        at += size + (at[size] != 0);
    }
    buffer_free (&old);
}

/*  Writes what the worker and its tasks would have had in this shell. systemd and sh read it alike. */
static int write_variables (const char *path, arena_t *arena, nexus_error_t *error)
{
    buffer_t text = {0};
    const settings_t settings = settings_read (NULL, arena);
    const recipient_t job = {.is_owners = getenv (SETTINGS_OWNER_VARIABLE)}; /* NOLINT(concurrency-mt-unsafe): one thread */
    for (size_t i = 0; i < settings.count; i++) {
        if (setting_is_other (&settings.items[i]) ? !other_variables_give (&settings.items[i], &job, arena)
                                                  : settings.items[i].kind < SETTING_OF_WORKER)
            continue;
        buffer_printf (&text, "%s=\"", settings.items[i].name);
        for (const char *at = settings.items[i].value; *at; at++)
            buffer_printf (&text, "%s%c", strchr ("\\\"$`", *at) ? "\\" : "", *at);
        buffer_printf (&text, "\"\n");
    }
    buffer_printf (&text, OWN_LINES);
    keep_own_lines (path, arena, &text);
    const int rc = file_write (path, text.data, text.size, error);
    buffer_free (&text);
    return rc;
}

/*  Returns an absolute path, or NULL if the lines of a unit would each need another spelling of it. */
static const char *spell_path (const char *path, arena_t *arena)
{
    char here[4096];
    if (*path != '/')
        path = getcwd (here, sizeof (here)) ? arena_printf (arena, "%s/%s", here, path) : NULL;
    return path && !strpbrk (path, "\"'\\$%*?[\n\r") ? path : NULL;
}

static int write_files (const char *name, const char *dir, const char *program, arena_t *arena,
                        nexus_error_t *error)
{
    dir = spell_path (dir, arena);
    program = spell_path (program, arena);
    if (!dir || !program)
        return nexus_error_set (error, NEXUS_INVALID,
                                "--service: the paths of nexus and of --dir must have none of "
                                "\" ' \\ $ %% * ? [");
    const char *unit = find_unit (name, arena);
    const bool needs_shell = !geteuid () && !access ("/sys/fs/selinux/enforce", F_OK);
    const char *commands = arena_printf (arena, needs_shell ? COMMANDS_IN_SHELL : COMMANDS, dir,
                                         program, dir, program, dir);
    const char *text =
        arena_printf (arena, UNIT, name, commands, geteuid () ? "default" : "multi-user");
    return write_variables (arena_printf (arena, "%s/service.env", dir), arena, error) ||
                   file_make_dirs (find_folder (arena), error) ||
                   file_replace_shared (unit, text, strlen (text), error)
               ? -1
               : 0;
}

/*  A worker that fails at its start has the directory only for a moment. So it must be seen twice. */
static bool await_start (const char *name, const char *dir)
{
    int seen = 0;
    for (int i = 0; i < LOOKS && seen < 2 && !systemctl ("is-active", name); i++) {
        usleep (LOOK_US);
        seen = worker_restart_is_running (dir) ? seen + 1 : 0;
    }
    return seen == 2;
}

int worker_service_install (const char *name, const char *dir, const char *program,
                            nexus_error_t *error)
{
    arena_t arena = {.limit = 0};
    int rc = write_files (name, dir, program, &arena, error);
    if (!rc && (systemctl ("daemon-reload", "") || systemctl ("enable --quiet", name) ||
                systemctl ("restart", name) || !await_start (name, dir))) {
        (void)systemctl ("disable --quiet --now", name);
        rc = nexus_error_set (error, NEXUS_UNAVAILABLE,
                              "the worker does not start, so its service is turned off. This says "
                              "why: journalctl%s -u nexus-worker-%s",
                              scope (), name);
    }
    if (!rc) { /* the service lacks the variables that this names */
        log_t *log = log_new (STDERR_FILENO, false, LOG_LEVEL_INFO, name);
        settings_log (NULL, log);
        log_destroy (&log);
    }
    if (!rc)
        printf ("The worker %s runs as a service.\n"
                "  its log:   journalctl%s -u nexus-worker-%s\n"
                "  to end it: systemctl%s disable --now nexus-worker-%s\n",
                name, scope (), name, scope (), name);
    arena_reset (&arena);
    return rc;
}
