/*  status - nexus status: shows the state of the cluster */
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/cluster/status_raft.h"
#include "cli/common/table.h"
#include "cli/common/usage.h"

#include <inttypes.h>

static const option_t status_options[] = {
    {"raft", 'r', .doc = "Show the consensus state of each master."},
    LIST_OPTIONS,
    CLUSTER_OPTIONS,
    {0},
};

static void print_status (const cluster_status_t *status)
{
    const worker_counts_t *workers = &status->workers;
    const job_counts_t *jobs = &status->jobs;
    if (*status->leader)
        printf ("Leader   %s (term %" PRIu64 ", commit index %" PRIu64 ")\n", status->leader,
                status->term, status->commit);
    else
        printf ("Leader   none known to %s: %s\n", status->answered_by, status->message);
    printf ("Workers  %" PRIu64 " of %" PRIu64 " alive; %" PRIu64 " draining, %" PRIu64 " lost\n",
            workers->alive, workers->total, workers->draining, workers->lost);
    if (workers->unreachable)
        printf ("         %" PRIu64
                " unreachable since the same moment: probably the network failed,"
                "\n         so their work stays with them\n",
                workers->unreachable);
    for (size_t i = 0; i < status->refused.count; i++)
        printable_print (stdout, "%-9s%s\n", i ? "" : "Refused", status->refused.items[i]);
    if (status->resources.cpu > 0) {
        printf ("Free     ");
        usage_print_free (&status->free, &status->resources);
    }
    printf ("Jobs     %" PRIu64 " running, %" PRIu64 " queued, %" PRIu64 " restarting, %" PRIu64
            " stopping\n         %" PRIu64 " succeeded, %" PRIu64 " failed, %" PRIu64
            " cancelled, %" PRIu64 " timed out\n\n",
            jobs->running, jobs->queued, jobs->restarting + jobs->recovering, jobs->stopping,
            jobs->succeeded, jobs->failed, jobs->cancelled, jobs->timed_out);
    table_t *table = table_new ("applied,api,grpc");
    table_headers (table, "master,role,reachable,>applied,api,grpc");
    for (size_t i = 0; i < status->masters.count; i++)
        table_record (table, &master_status_record, &status->masters.items[i]);
    table_show (&table, 0);
}

/*  Without a majority, no master can confirm that its state is up to date. Users need this
    command most in that situation. So it then shows the state that one master knows, and sets
    *ret_rc to a failure. */
static int fetch (client_t *client, const options_t *options, client_response_t *response,
                  int *ret_rc, nexus_error_t *error)
{
    client_request_t request = {.path = "/api/v1/cluster/status"};
    int rc = client_send (client, &request, response, error);
    if (!rc || options_flag (options, "stale") || client_problem (client)->status != 503)
        return rc;
    *ret_rc = command_fail (error);
    fprintf (stderr, "nexus: the following state may be outdated\n");
    client_set_stale (client, true);
    return client_send (client, &request, response, error);
}

static int show_status (client_t *client, const options_t *options)
{
    int rc = 0;
    arena_t arena;
    cluster_status_t status;
    client_response_t response;
    nexus_error_t error;
    if (fetch (client, options, &response, &rc, &error))
        return command_fail (&error);
    arena_init (&arena, 64 << 20, NULL, 0);
    if (options_flag (options, "json"))
        printf ("%s\n", (const char *)response.body.data);
    else if (client_read (client, &response, &cluster_status_record, &arena, &status, &error))
        rc = command_fail (&error);
    else
        print_status (&status);
    client_response_free (&response);
    arena_reset (&arena);
    return rc;
}

static int run_status (options_t *options)
{
    nexus_error_t error;
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    if (options_source (options, "patience") == OPTION_DEFAULT)
        client_set_patience (client, 0); /* the masters themselves wait for an election */
    int rc = options_flag (options, "raft") ? status_raft (client, options)
                                            : show_status (client, options);
    client_destroy (&client);
    return rc;
}

const command_t command_status = {
    .name = "status",
    .summary = "Show the state of the cluster",
    .example = "nexus status",
    .options = status_options,
    .run = run_status,
};
