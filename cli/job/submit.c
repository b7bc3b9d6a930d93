/*  submit - nexus job submit: sends a job and its files */
#include "cli/job/submit.h"

#include "cli/client/job_backend.h"
#include "cli/client/printable.h"
#include "cli/client/upload.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/job/job_array.h"
#include "cli/job/job_plan.h"
#include "cli/job/job_source.h"
#include "cli/job/left_behind.h"
#include "cli/job/watch.h"
#include "runtime/clock.h"
#include "runtime/record/units.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const option_t submit_options[] = {
    JOB_FIELD_OPTIONS,
    {"dry-run", 0,
     .doc = "Show where the job would run, what it would cost and why other sites lose. Send no "
            "files, and submit nothing."},
    {"wait", 'w', .doc = "Show the job's progress until it ends."},
    WATCH_OPTIONS,
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

/*  Prints all errors that a master has found in the job. */
static int fail_submit (const client_t *client, const options_t *options,
                        const nexus_error_t *error)
{
    const problem_t *problem = client_problem (client);
    const char *file = options_argument (options, 0);
    if (error->code != NEXUS_INVALID || !problem->errors.count)
        return command_fail (error);
    for (size_t i = 0; i < problem->errors.count; i++) {
        const problem_fault_t *fault = &problem->errors.items[i];
        if (!strcmp (fault->path, "near") &&
            options_source (options, "near") == OPTION_COMMAND_LINE)
            printable_print (stderr, "nexus job submit: --near: %s\n", fault->message);
        else
            printable_print (stderr, "%s: %s%s%s\n", strcmp (file, "-") ? file : "standard input",
                             fault->path, *fault->path ? ": " : "", fault->message);
    }
    return nexus_code_exit (NEXUS_INVALID);
}

static void print_submitted (const options_t *options, const client_response_t *response,
                             const char *id)
{
    command_created ("job", id);
    if (options_flag (options, "json"))
        printf ("%s\n", (const char *)response->body.data);
    else if (options_flag (options, "wait"))
        printf ("job %s is submitted\n", id);
    else
        printf ("%s\n", id);
    if (options_flag (options, "wait"))
        fflush (stdout);
}

/*  Tells a user at a terminal why the job does not start now, for example because no worker has a
    GPU. Gives the scheduler half a second to look at the job. */
static void explain_waiting (client_t *client, const char *id)
{
    nexus_error_t error;
    arena_t arena;
    job_detail_t detail = {.index = 0};
    bool queued = true, unseen = true;
    arena_init (&arena, 64 << 20, NULL, 0);
    for (int i = 0; i < 2 && queued && unseen; i++) {
        char path[100];
        snprintf (path, sizeof (path), "/api/v1/jobs/{}?index=%" PRIu64 "&wait=%d", detail.index,
                  i ? 500 : 0);
        queued = client_fetch (client, client_path (client, path, id), NULL, &job_detail_record,
                               &arena, &detail, &error) == 0 &&
                 detail.job.phase == JOB_QUEUED;
        unseen = queued && detail.job.reason && strcmp (detail.job.reason, "Queued") == 0;
    }
    if (queued)
        printable_print (stderr, "%s waits: %s\n", id,
                         detail.job.message ? detail.job.message : "");
    arena_reset (&arena);
}

static void print_origin (const job_t *job)
{
    const int64_t age_ms = clock_wall_ms () - job->origin.saved_ms;
    char what[60] = "its checkpoints";
    if (job->origin.progress >= 0)
        snprintf (what, sizeof (what), "its model at progress %" PRId64, job->origin.progress);
    printable_print (stderr, "%s continues %s from %s, saved %s ago\n", job->id, job->spec.resume,
                     what, figure_duration (age_ms > 0 ? age_ms : 0).text);
}

static int show_submitted (client_t *client, const options_t *options, client_response_t *response,
                           arena_t *arena)
{
    nexus_error_t error;
    job_t job;
    if (client_read (client, response, &job_record, arena, &job, &error))
        return command_fail (&error);
    const bool is_array = job.array_id && *job.array_id;
    print_submitted (options, response, is_array ? job.array_id : job.id);
    if (job.origin.saved_ms)
        print_origin (&job);
    if (is_array && options_flag (options, "wait"))
        return job_array_watch (client, job.array_id, options_time_ms (options, "timeout"),
                                options_flag (options, "json"));
    if (options_flag (options, "wait"))
        return watch_job (client, job.id, options_time_ms (options, "timeout"),
                          options_flag (options, "json"), options_text (options, "notes"));
    if (isatty (STDERR_FILENO))
        explain_waiting (client, job.id);
    return 0;
}

static int show_plan (client_t *client, const options_t *options, client_response_t *response,
                      const job_spec_t *spec, arena_t *arena)
{
    nexus_error_t error;
    job_plan_t plan;
    if (client_read (client, response, &job_plan_record, arena, &plan, &error))
        return command_fail (&error);
    if (options_flag (options, "json"))
        printf ("%s\n", (const char *)response->body.data);
    else
        job_plan_print (&plan, spec);
    return 0;
}

int submit_send_job (client_t *client, const options_t *options, const job_spec_t *spec,
                     arena_t *arena)
{
    const bool is_dry = options_flag (options, "dry-run");
    json_t *json = record_to_json (&job_spec_record, spec, RECORD_SHOW_SECRETS | RECORD_REQUEST);
    char *body = json_dumps (json, JSON_COMPACT);
    client_request_t request = {.path = is_dry ? "/api/v1/jobs/plan" : "/api/v1/jobs",
                                .body = body,
                                .body_size = body ? strlen (body) : 0};
    client_response_t response;
    nexus_error_t error;
    int rc = client_send (client, &request, &response, &error)
                 ? fail_submit (client, options, &error)
             : is_dry ? show_plan (client, options, &response, spec, arena)
                      : show_submitted (client, options, &response, arena);
    client_response_free (&response);
    free (body);
    json_decref (json);
    return rc;
}

typedef struct {
    const options_t *options;
    job_draft_t *source;
    arena_t *arena;
} inspection_t;

static void inspect_files (void *owner, const job_files_t *files, const bundle_t *bundle)
{
    const inspection_t *self = owner;
    left_behind_explain (self->options, files, bundle);
    job_source_inspect (self->source, files, self->arena);
}

int submit_send_files (client_t *client, const options_t *options, job_draft_t *source,
                       arena_t *arena)
{
    nexus_error_t error;
    const bool is_dry = options_known (options, "dry-run") && options_flag (options, "dry-run");
    if (source->spec.files.count &&
        (is_dry ? upload_rehearse : upload_files) (
            client, source, inspect_files, &(inspection_t){options, source, arena}, arena, &error))
        return command_fail (&error);
    source->spec.files = source->named_files;
    job_backend_label (&source->spec, source->folder, arena);
    return 0;
}

static int submit (const options_t *options, arena_t *arena)
{
    nexus_error_t error;
    job_draft_t source = {.folder = "."};
    int rc = job_source_read (options, arena, &source);
    client_t *client = rc ? NULL : client_new (options, &error);
    if (rc == 0)
        rc = client ? submit_send_files (client, options, &source, arena) : command_fail (&error);
    if (rc == 0)
        rc = submit_send_job (client, options, &source.spec, arena);
    client_destroy (&client);
    return rc;
}

static int run_submit (options_t *options)
{
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    int rc = submit (options, &arena);
    arena_reset (&arena);
    return rc;
}

const command_t command_job_submit = {
    .section = "Jobs",
    .name = "job submit",
    .arguments = "FILE [ARGUMENT...]",
    .summary = "Submit a job and print its ID",
    .details =
        "FILE is a program or a job file. A program travels to the workers with the job, and gets "
        "the ARGUMENTs. An executable file runs as it is, a .py file with python3, another script "
        "with the interpreter that its first line names (#!), and else a .sh file "
        "with sh. With -m, FILE is the name of a Python module. After --, a FILE that is not here "
        "is a command on the workers, such as one of --requirements.\n\n"
        "Any other FILE describes the job in YAML, or in JSON if its name ends in .json. \"-\" "
        "reads standard input. nexus reference lists the fields. The options below "
        "replace values of the job file, or give those that it lacks; --env, --files, --secret and "
        "--outputs add to them.\n\n"
        "Other files travel if --files names them. Of a folder, virtual environments and what a "
        ".nexusignore describes stay behind; with --files . also what git ignores.\n\n"
        "With --wait, the " WATCH_EXIT_CODES,
    .example = "nexus job submit train.py --ranks 4 -- --epochs 3\n"
               "nexus job submit train.py --ranks 2:16\n"
               "nexus job submit -m package.train --ranks 4 -- --epochs 3\n"
               "nexus job submit --diloco --ranks 4 --files a.yaml -- trl sft --config a.yaml\n"
               "nexus job submit train.py --ranks 8 --prefer cheap --dry-run\n"
               "nexus job submit train.py --files . --requirements requirements.txt\n"
               "nexus job submit train.py --gpus 1 --gpu-model A100 --array 0-99%10\n"
               "nexus job submit report.py --after train-7-array\n"
               "nexus job submit job.yaml --wait --timeout 2h",
    .options = submit_options,
    .run = run_submit,
};
