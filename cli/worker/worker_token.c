/*  worker_token - nexus worker token: tokens with which workers join */
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/setup/enrol.h"
#include "cli/setup/install_line.h"

#include <stdio.h>

static const option_t options_table[] = {
    {"site", 's', "SITE", .doc = "Put the workers that use the token into this site."},
    {"uses", 'u', "N", .def = "1", .min = 1, .max = 100000,
     .doc = "Let N workers join with the token."},
    {"valid", 0, "SECONDS", .def = "1h", .min = 1, .max = 31536000, .is_time = true,
     .doc = "Let the token expire after this time."},
    CLUSTER_OPTIONS,
    {0},
};

static int run (options_t *options)
{
    nexus_error_t error;
    join_token_t token;
    join_token_request_t request = {.uses = options_number (options, "uses"),
                                    .site = options_text (options, "site"),
                                    .valid_ms = (uint64_t)options_time_ms (options, "valid")};
    client_t *client = client_new (options, &error);
    int rc = client ? enrol_create_join_token (client, &request, &token, &error) : -1;
    arena_t arena = {.limit = 0};
    /*  A cluster of nexus up may be closed to other machines. nexus invite prints its line. */
    const install_kind_t kind = !rc && *client_cluster (client)->local ? INSTALL_PORTABLE : INSTALL_ANY;
    const char *line = rc ? NULL : install_line_make (client, NULL, kind, &arena);
    client_destroy (&client);
    if (rc)
        return command_fail (&error);
    char *text = join_token_text (&token);
    command_hide_output ();
    command_created ("a join token", "which is lost, because it is secret and not shown here; "
                                     "create another one");
    if (puts (text) >= 0 && fflush (stdout) == 0) {
        if (line)
            command_hide_errors ();
        install_line_print (stderr, line, text);
    }
    arena_reset (&arena);
    join_token_text_free (&text);
    join_token_wipe (&token);
    return 0;
}

const command_t command_worker_token = {
    .name = "worker token",
    .summary = "Create a join token for a new worker",
    .details = "Prints the token. A worker joins with nexus worker --master URL --isolate "
               "--token TOKEN. Except after nexus up, standard error gets a line that "
               "installs Nexus on a machine, and joins with this token. The token is secret until "
               "it is used up or expires. nexus worker token > FILE creates a file that only "
               "its owner can read.",
    .example = "nexus worker token --site berlin > join-token",
    .options = options_table,
    .run = run,
};
