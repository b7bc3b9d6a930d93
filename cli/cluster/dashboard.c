/*  dashboard - nexus dashboard: lets a browser open the cluster's dashboard */
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/tunnel.h"

#include <poll.h>
#include <pthread.h>
#include <stdio.h>

static const option_t dashboard_options[] = {
    {"port", 'p', "PORT", .def = "0", .max = 65535,
     .doc = "Use this port of 127.0.0.1. 0: any free port."},
    CLUSTER_OPTIONS,
    {0},
};

enum { FOLLOW_S = 10 };

/*  Checks that a master answers and accepts the user, so that errors appear here and not in the
    browser. */
static int check_access (const options_t *options, const cluster_access_t *access,
                         nexus_error_t *error)
{
    client_response_t response = {0};
    client_request_t request = {.path = "/api/v1/cluster/status?stale=true"};
    client_t *client = client_new_for (access, error);
    if (!client)
        return -1;
    client_set_patience (client, options_time_ms (options, "patience"));
    int rc = client_send (client, &request, &response, error);
    client_response_free (&response);
    client_destroy (&client);
    return rc;
}

/*  The tunnel does not read responses, so it would not learn of a new authority. */
static void *follow_authority (void *access)
{
    nexus_error_t error;
    client_t *client = client_new_for (access, &error);
    while (client) {
        client_response_t response;
        (void)poll (NULL, 0, FOLLOW_S * 1000);
        (void)client_send (client, &(client_request_t){.path = "/healthz"}, &response, &error);
        client_response_free (&response);
    }
    return NULL;
}

static int run_dashboard (options_t *options)
{
    static cluster_access_t access; /* threads use it until the process ends */
    nexus_error_t error;
    tunnel_t tunnel;
    pthread_t follower;
    if (client_find_cluster (options, &access, &error) ||
        (!*access.token && client_identity_open (&access.identity, &error)) ||
        check_access (options, &access, &error) ||
        tunnel_open (&tunnel, &access, (uint16_t)options_number (options, "port"), &error))
        return command_fail (&error);
    if (access.owns_authority && !pthread_create (&follower, NULL, follow_authority, &access))
        pthread_detach (follower);
    command_hide_output ();
    printf ("Open this link in a browser on this machine:\n\n"
            "  http://127.0.0.1:%u/#token=%s\n\n"
            "It contains your token, so do not share it. Ctrl-C ends the connection.\n",
            tunnel.port, tunnel.token);
    fflush (stdout);
    tunnel_run (&tunnel, &error);
    return command_fail (&error);
}

const command_t command_dashboard = {
    .name = "dashboard",
    .summary = "Open the dashboard in a browser",
    .details = "Prints a link, and connects the browser to the cluster until Ctrl-C is pressed.\n"
               "The connection to the masters is encrypted, and their certificates are checked.\n"
               "If a master fails, the browser continues with another one.",
    .example = "nexus dashboard\n"
               "ssh -L 8080:127.0.0.1:8080 HOST nexus dashboard --port 8080",
    .options = dashboard_options,
    .run = run_dashboard,
};
