/*  job_rehearse - nexus job rehearse: sends a job's files, and lets nexus/_rehearsal run and compare its trials */
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/python_module.h"
#include "cli/job/job_source.h"
#include "cli/job/submit.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

static const option_t rehearse_options[] = {
    JOB_FIELD_OPTIONS,
    {"faults", 0, "LIST", .def = "kill,stop", .refuses_empty = true, .group = "Rehearsal options",
     .doc = "Try these faults: kill, stop, drain, or none. drain moves all work away from a "
            "worker for a while, so use it only on a cluster of your own."},
    {"victim", 0, "RANK", .def = "0", .max = 1, .group = "Rehearsal options",
     .doc = "Kill or move this rank."},
    {"keep", 0, .group = "Rehearsal options",
     .doc = "Keep the logs, files and models of the jobs, also if no check fails."},
    {"json", 'j', .group = "Rehearsal options", .doc = "Print the result as JSON."},
    CLUSTER_OPTIONS,
    {0},
};

/*  Returns NULL if the list has an unknown fault. */
static json_t *read_faults (const char *list, arena_t *arena)
{
    json_t *faults = json_array ();
    char *rest = arena_strdup (arena, strcmp (list, "none") ? list : "");
    for (const char *name; (name = strtok_r (rest, ", ", &rest));) {
        if (strcmp (name, "kill") != 0 && strcmp (name, "stop") != 0 && strcmp (name, "drain") != 0) {
            json_decref (faults);
            return NULL;
        }
        json_array_append_new (faults, json_string (name));
    }
    return faults;
}

/*  Returns the cluster options of the command line, for the commands that the module runs. Other
    users can read a command line, so the token goes into its variable. */
static json_t *pass_cluster_options (const options_t *options, arena_t *arena)
{
    static const option_t table[] = {CLUSTER_OPTIONS, {0}};
    json_t *words = json_array ();
    for (const option_t *option = table; option->name; option++) {
        if (options_source (options, option->name) != OPTION_COMMAND_LINE)
            continue;
        const char *value = option->argument ? options_text (options, option->name) : NULL;
        if (option->is_secret)
            (void)setenv (option->environment[0], value, 1);
        else
            json_array_append_new (words, json_string (arena_printf (arena, "--%s%s%s", option->name,
                                                                     value ? "=" : "",
                                                                     value ? value : "")));
    }
    return words;
}

/*  The request has the job's variables, so it goes into no file that has a name. */
static int put_on_stdin (const json_t *request, nexus_error_t *error)
{
    const int fd = memfd_create ("rehearsal", MFD_CLOEXEC);
    if (fd < 0 || !request || json_dumpfd (request, fd, JSON_COMPACT) || lseek (fd, 0, SEEK_SET) ||
        dup2 (fd, STDIN_FILENO) < 0)
        return nexus_error_set (error, NEXUS_IO, "cannot pass the job to the rehearsal: %s",
                                strerror (errno));
    return 0;
}

static int hand_over (const options_t *options, const job_spec_t *spec, json_t *faults,
                      arena_t *arena)
{
    nexus_error_t error;
    json_t *request = json_pack (
        "{ss so so sO sI sb sb}", "command", python_module_find_command (arena), "options",
        pass_cluster_options (options, arena), "job",
        record_to_json (&job_spec_record, spec, RECORD_SHOW_SECRETS | RECORD_REQUEST), "faults",
        faults, "victim", (json_int_t)options_number (options, "victim"), "keep",
        options_flag (options, "keep"), "json", options_flag (options, "json"));
    if (put_on_stdin (request, &error) == 0)
        (void)python_module_run ("_rehearsal", NULL, NULL, arena, &error);
    json_decref (request);
    return command_fail (&error);
}

static int rehearse (const options_t *options, json_t *faults, arena_t *arena)
{
    nexus_error_t error;
    job_draft_t source = {.folder = "."};
    int rc = job_source_read (options, arena, &source);
    if (rc)
        return rc;
    if (source.spec.array && *source.spec.array)
        return command_fail_usage ("a rehearsal tries one job: remove the field or option array");
    if (job_is_resumed (&source.spec))
        return command_fail_usage ("a rehearsal tries a new job: remove the field resume");
    client_t *client = client_new (options, &error);
    rc = client ? submit_send_files (client, options, &source, arena) : command_fail (&error);
    client_destroy (&client);
    source.spec.files = (record_strings_t){NULL, 0}; /* its bundle has them */
    return rc ? rc : hand_over (options, &source.spec, faults, arena);
}

static int run_rehearse (options_t *options)
{
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    json_t *faults = read_faults (options_text (options, "faults"), &arena);
    const int rc = faults ? rehearse (options, faults, &arena)
                          : command_fail_usage ("--faults: expected none, or some of kill, stop "
                                                "and drain with commas between them");
    json_decref (faults);
    arena_reset (&arena);
    return rc;
}

const command_t command_job_rehearse = {
    .name = "job rehearse",
    .arguments = "FILE [ARGUMENT...]",
    .summary = "Check that a training survives failures",
    .details =
        "Runs a program as several short jobs: without Nexus's training, on two ranks, with a "
        "killed rank, and stopped and resumed. Then it compares their batches, learning rates, "
        "steps, losses and models. Each check prints passed, failed or not judged, and a failure "
        "says what to change.\n\n"
        "FILE and the options are those of nexus job submit. Give the program ARGUMENTs that make "
        "its training short: about 100 steps, in three epochs. The jobs have two ranks. They are "
        "elastic if --ranks is a range. One worker suffices, also with one GPU. This machine needs "
        "python3, but not PyTorch.\n\n"
        "If no check fails, the files and models of the jobs are deleted, and the exit code is 0. "
        "Otherwise it is 1. Codes from 64 on: the command itself failed.",
    .example = "nexus job rehearse train.py --requirements requirements.txt -- --epochs 3\n"
               "nexus job rehearse train.py --ranks 2:16 --gpus 1 -- --limit 500\n"
               "nexus job rehearse --diloco --files a.yaml -- trl sft --config a.yaml",
    .options = rehearse_options,
    .run = run_rehearse,
};
