/*  job_stop - nexus job stop: stop jobs and arrays by their IDs, or all those of a user */
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/job/job_array.h"

#include <string.h>

static const option_t stop_options[] = {
    {"owner", 0, "USER", .refuses_empty = true,
     .doc = "Stop all jobs of this user, instead of those with the IDs."},
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

static void print_phase (const void *value)
{
    const job_t *job = value;
    printf ("%s is %s\n", job->id, record_choice_name (&job_phase_choices, job->phase));
}

static int stop (client_t *client, const options_t *options, const char *id)
{
    const int rc =
        job_array_is_id (id)
            ? job_array_stop (client, options, id)
            : client_print (client, options, client_path (client, "/api/v1/jobs/{}/stop", id), "{}",
                            &job_record, print_phase);
    (void)fflush (stdout);
    return rc;
}

/*  A wrong ID does not keep the other jobs running. Returns the exit code of the first failure. */
static int stop_named (client_t *client, const options_t *options)
{
    int first = 0;
    for (size_t i = 0; i < options_count (options); i++) {
        const int rc = stop (client, options, options_argument (options, i));
        first = first ? first : rc;
    }
    return first;
}

/*  An array stops with one request. */
static int stop_page (client_t *client, const options_t *options, const job_list_t *list)
{
    const char *last = "";
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < list->jobs.count; i++) {
        const job_t *job = &list->jobs.items[i];
        const char *id = job->array_id && *job->array_id ? job->array_id : job->id;
        rc = strcmp (id, last) != 0 ? stop (client, options, id) : 0;
        /*  The job has ended by itself just now. A second request succeeds. */
        if (rc && client_problem (client)->status == 409)
            rc = stop (client, options, id);
        last = id;
    }
    return rc;
}

/*  The newest job stops first. So no job starts because the one for which it waits has ended. */
static int stop_owned (client_t *client, const options_t *options, const char *owner)
{
    char cursor[201] = "";
    int rc;
    do {
        arena_t arena = {.limit = 0};
        job_list_t list = {.next = ""};
        nexus_error_t error;
        const char *path = client_path (client,
                                        "/api/v1/jobs?phase=queued,running,restarting,recovering"
                                        "&reverse=true&limit=100&owner={}&cursor={}",
                                        owner, cursor);
        rc = client_fetch (client, path, NULL, &job_list_record, &arena, &list, &error)
                 ? command_fail (&error)
                 : stop_page (client, options, &list);
        if (rc == 0 && !list.jobs.count && !*cursor)
            printable_print (stderr, "user %s has no jobs that wait or run\n", owner);
        (void)snprintf (cursor, sizeof (cursor), "%s", rc ? "" : list.next);
        arena_reset (&arena);
    } while (*cursor);
    return rc;
}

static int run_stop (options_t *options)
{
    const bool has_owner = options_source (options, "owner") == OPTION_COMMAND_LINE;
    if (has_owner && options_count (options))
        return command_fail_usage ("give either IDs or --owner");
    if (!has_owner && !options_count (options))
        return command_fail_usage ("ID is missing; to stop all jobs of a user: --owner USER");
    nexus_error_t error;
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    const int rc = has_owner ? stop_owned (client, options, options_text (options, "owner"))
                             : stop_named (client, options);
    client_destroy (&client);
    return rc;
}

const command_t command_job_stop = {
    .name = "job stop",
    .arguments = "[ID...]",
    .summary = "Stop jobs or arrays",
    .details = "A job's processes get the stop signal and the time that the job file allows.",
    .example = "nexus job stop mnist-1\nnexus job stop --owner alice",
    .options = stop_options,
    .run = run_stop,
};
