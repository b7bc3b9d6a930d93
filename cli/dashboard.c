/*  dashboard - nexus dashboard: lets a browser open the cluster's dashboard */
#include "cli/client.h"
#include "cli/command.h"
#include "cli/tunnel.h"

#include <stdio.h>

static const option_t dashboard_options[] = {
    {"port", 'p', "PORT", .def = "0", .max = 65535,
     .doc = "Use this port of 127.0.0.1. 0: any free port."},
    CLUSTER_OPTIONS,
    {0},
};

/*  Checks that a master answers and accepts the token, so that errors appear here and not in the
    browser. */
static int check_access (const options_t *options, nexus_error_t *error)
{
    arena_t arena;
    cluster_status_t status;
    client_t *client = client_new (options, error);
    arena_init (&arena, 4 << 20, NULL, 0);
    int rc = client ? client_fetch (client, "/api/v1/cluster/status?stale=true", NULL,
                                    &cluster_status_record, &arena, &status, error)
                    : -1;
    arena_reset (&arena);
    client_destroy (&client);
    return rc;
}

static int run_dashboard (options_t *options)
{
    nexus_error_t error;
    cluster_access_t access;
    tunnel_t tunnel;
    if (cluster_access_find (options, &access, &error) || check_access (options, &error) ||
        tunnel_open (&tunnel, &access, (uint16_t)options_number (options, "port"), &error))
        return command_fail (&error);
    command_hide_output ();
    printf ("Open this link in a browser on this machine:\n\n"
            "  http://127.0.0.1:%u/#token=%s\n\n"
            "It contains your token, so do not share it. Ctrl-C ends the connection.\n",
            tunnel.port, access.token);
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
