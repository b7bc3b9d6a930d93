/*  main - the nexus program: finds the command, checks its arguments, runs it */
#include "actors/agent/cuda_probe.h"
#include "actors/agent/nvml_probe.h"
#include "actors/aggregator/cuda/cuda.h"
#include "actors/executor/process/launcher.h"
#include "actors/executor/session/server.h"
#include "actors/executor/setup/preparer.h"
#include "actors/executor/setup/puller.h"
#include "actors/node/program_dir.h"
#include "actors/node/reexec.h"
#include "cli/autoscale/autoscale.h"
#include "cli/client/files.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/help.h"
#include "cli/manual/suggest.h"
#include "cli/common/table.h"
#include "nexus_version.h"

#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <unistd.h>

/*  Prints which optional parts the build of a wheel has left out, and why (cmake/left_out.cmake). */
static void print_left_out (void)
{
    arena_t arena;
    buffer_t text = {0};
    nexus_error_t error;
    arena_init (&arena, 0, NULL, 0);
    const char *dir = program_dir_find (&arena);
    if (dir && !file_read (arena_printf (&arena, "%s/left-out.txt", dir), 1 << 20, &text, &error) &&
        text.size)
        fwrite (text.data, 1, text.size, stderr);
    buffer_free (&text);
    arena_reset (&arena);
}

static int run_version (options_t *options)
{
    (void)options;
    printf ("nexus %s (%s)\n", NEXUS_VERSION, NEXUS_COMMIT);
    print_left_out ();
    return 0;
}

static const option_t no_options[] = {{0}};
static const command_t command_version = {.name = "version",
                                          .summary = "Print the version",
                                          .example = "nexus version",
                                          .options = no_options,
                                          .run = run_version};

const command_t *const commands[] = {
    &command_up,
    &command_down,
    &command_invite,
    &command_status,
    &command_top,
    &command_events,
    &command_anomalies,
    &command_dashboard,
    &command_backup,
    &command_restore,
    &command_cluster_roots,
    &command_cluster_rotate_root,
    &command_cluster_retire_root,
    &command_audit_list,
    &command_audit_export,
    &command_audit_verify,
    &command_job_submit,
    &command_job_rehearse,
    &command_job_list,
    &command_job_show,
    &command_job_watch,
    &command_job_logs,
    &command_job_top,
    &command_job_stack,
    &command_job_metrics,
    &command_job_fetch,
    &command_job_model,
    &command_job_exec,
    &command_job_forward,
    &command_job_stop,
    &command_job_resume,
    &command_job_purge,
    &command_worker_list,
    &command_worker_show,
    &command_worker_paths,
    &command_worker_drain,
    &command_worker_undrain,
    &command_worker_trust,
    &command_worker_status,
    &command_worker_pause,
    &command_worker_resume,
    &command_worker_restart,
    &command_worker_reload,
    &command_worker_rotate,
    &command_worker_remove,
    &command_worker_token,
    &command_scaling,
    &command_autoscale,
    &command_site_list,
    &command_site_set,
    &command_user_list,
    &command_user_set,
    &command_storage,
    &command_drill_cut,
    &command_drill_show,
    &command_drill_list,
    &command_master_list,
    &command_master_invite,
    &command_master_add,
    &command_master_promote,
    &command_master_remove,
    &command_master_transfer,
    &command_token_create,
    &command_token_list,
    &command_token_revoke,
    &command_token_rotate,
    &command_login,
    &command_logout,
    &command_context,
    &command_context_use,
    &command_fingerprint,
    &command_authority,
    &command_secret_set,
    &command_secret_list,
    &command_secret_remove,
    &command_kv_put,
    &command_kv_get,
    &command_kv_delete,
    &command_kv_list,
    &command_api_list,
    &command_api,
    &command_plugin_add,
    &command_plugin_run,
    &command_plugin_list,
    &command_plugin_remove,
    &command_master,
    &command_worker,
    &command_doctor,
    &command_key,
    &command_root,
    &command_completion,
    &command_reference,
    &command_version,
    &command_simulate,
    &command_check_history,
};
enum { COMMANDS = sizeof (commands) / sizeof (commands[0]) };
const size_t commands_count = COMMANDS;

/*  ---- finding the command ------------------------------------------------------------- */

/*  Returns the number of words in argv that form the command's name, or 0 if they name another
    command. */
static int match (const command_t *command, int argc, char **argv)
{
    const char *name = command->name;
    for (int words = 0; words < argc; words++) {
        size_t size = strcspn (name, " ");
        if (strlen (argv[words]) != size || strncmp (name, argv[words], size) != 0)
            return 0;
        if (!name[size])
            return words + 1;
        name += size + 1;
    }
    return 0;
}

static const command_t *find_command (int argc, char **argv, int *ret_words)
{
    const command_t *found = NULL;
    *ret_words = 0;
    for (size_t i = 0; i < COMMANDS; i++) {
        int words = match (commands[i], argc, argv);
        if (words > *ret_words) {
            found = commands[i];
            *ret_words = words;
        }
    }
    return found;
}

static int fail_unknown (int argc, char **argv)
{
    char words[100];
    bool help = argc > 1 && (!strcmp (argv[1], "--help") || !strcmp (argv[1], "-h"));
    bool group = help_is_group (argv[0]);
    if (group && (argc < 2 || argv[1][0] == '-')) {
        help_print_group (argv[0], help ? stdout : stderr);
        return help ? 0 : EX_USAGE;
    }
    snprintf (words, sizeof (words), "%s%s%s", argv[0], group ? " " : "", group ? argv[1] : "");
    const command_t *meant = suggest_command (words);
    printable_print (stderr, "nexus: unknown command \"%s\"; ", words);
    if (meant)
        fprintf (stderr, "did you mean \"nexus %s%s%s\"?\n", meant->name,
                 meant->arguments ? " " : "", meant->arguments ? meant->arguments : "");
    else
        fputs ("see nexus --help\n", stderr);
    return EX_USAGE;
}

/*  Refuses a path in place of a job's ID, as in "nexus job fetch ../results". */
static int check_job_id (const command_t *command, const options_t *options)
{
    const char *id = options_argument (options, 0);
    if (!id || strncmp (command->name, "job ", 4) != 0 || !command->arguments ||
        strncmp (command->arguments + (*command->arguments == '['), "ID", 2) != 0 ||
        (*id != '.' && !strchr (id, '/')))
        return 0;
    printable_print (stderr,
                     "nexus: \"%s\" is no job ID: write nexus %s %s; nexus job list shows IDs\n",
                     id, command->name, command->arguments);
    return EX_USAGE;
}

/*  ---- running it ------------------------------------------------------------------------ */

static int run_command (const command_t *command, int argc, char **argv)
{
    nexus_error_t error;
    if (command->run_words)
        return command->run_words (argc, argv);
    options_t *options =
        options_parse_until (command->options, command->options_end, argc, argv, &error);
    if (!options) {
        printable_print (stderr, "nexus %s: %s%s\n", command->name, error.text,
                         error.code == NEXUS_NOT_FOUND && command_takes_any_number (command)
                             ? " (write -- before the options of your program)"
                             : "");
        return EX_USAGE;
    }
    int rc = 0;
    if (options_known (options, "wide") && options_flag (options, "wide"))
        table_set_wide ();
    if (options_help (options))
        help_print_command (command, stdout);
    else if (!(rc = command_check_arguments (command, options)) &&
             !(rc = check_job_id (command, options)))
        rc = command->run (options);
    options_destroy (&options);
    return rc;
}

/*  Moves options that choose the cluster behind the command: "nexus --endpoint URL status" is
    "nexus status --endpoint URL". */
static void move_options (int argc, char **argv)
{
    static const option_t table[] = {CLUSTER_OPTIONS, {0}};
    int options = 0, words = 0, size;
    while (options < argc && (size = options_measure (table, argc - options, argv + options)))
        options += size;
    (void)find_command (argc - options, argv + options, &words);
    for (int i = 0; options && i < words; i++) {
        char *word = argv[options + i];
        memmove (argv + i + 1, argv + i, (size_t)options * sizeof (*argv));
        argv[i] = word;
    }
}

static int run (int argc, char **argv)
{
    int words;
    move_options (argc - 1, argv + 1);
    if (argc < 2) {
        help_print (stderr);
        return EX_USAGE;
    }
    if (!strcmp (argv[1], "--help") || !strcmp (argv[1], "-h") || !strcmp (argv[1], "help")) {
        help_print (stdout);
        return 0;
    }
    if (!strcmp (argv[1], "--version"))
        return run_version (NULL);
    if (!strcmp (argv[1], CUDA_PROBE_ARGUMENT))
        return cuda_probe_main (cuda_check_gpu);
    if (!strcmp (argv[1], NVML_PROBE_ARGUMENT))
        return nvml_probe_main ();
    if (!strcmp (argv[1], REEXEC_CHECK_ARGUMENT))
        return reexec_check_main (argc, argv);
    if (!strcmp (argv[1], PREPARER_ARGUMENT))
        return preparer_main (argc, argv);
    if (!strcmp (argv[1], PULLER_ARGUMENT))
        return puller_main (argc, argv);
    if (!strcmp (argv[1], SERVER_ARGUMENT))
        return server_main ();
    if (!strcmp (argv[1], LAUNCHER_ARGUMENT))
        return launcher_main (argc, argv);
    if (argc > 2 && !strcmp (argv[1], "completion") && !strcmp (argv[2], "--")) {
        completion_print (argc - 3, argv + 3);
        return 0;
    }
    const command_t *command = find_command (argc - 1, argv + 1, &words);
    /*  "master" is both a command and a group. If a word follows, it names a command of the
        group. */
    bool word = argc > 1 + words && argv[1 + words][0] != '-';
    if (!command || (word && words == 1 && !command->arguments && help_is_group (argv[1])))
        return fail_unknown (argc - 1, argv + 1);
    return run_command (command, argc - 1 - words, argv + 1 + words);
}

/*  If the caller has closed a standard descriptor, the next file or socket would get its number,
    and output would go to that file. With a placeholder, writing fails instead. */
static void occupy_descriptors (void)
{
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++)
        if (fcntl (fd, F_GETFD) < 0)
            (void)open ("/dev/null", fd == STDIN_FILENO ? O_WRONLY : O_RDONLY);
}

int main (int argc, char **argv)
{
    occupy_descriptors ();
    init_if_first ();
    return command_finish (run (argc, argv));
}
