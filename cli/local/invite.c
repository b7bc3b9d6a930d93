/*  invite - nexus invite: prints the line with which a friend's machine joins */
#include "actors/protocol/rules/gang.h"
#include "cli/client/master_address.h"
#include "cli/client/printable.h"
#include "cli/client/server_authority.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/local/opening.h"
#include "cli/setup/enrol.h"
#include "cli/setup/install_line.h"
#include "cli/setup/master_setup.h"
#include "runtime/behaviour.h"
#include "runtime/clock.h"
#include "transport/connect/outbound.h"
#include "transport/connect/proxy.h"
#include "transport/origin.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

enum { LOOKUP_MS = 10000, CONNECT_MS = 1500, RESTART_MS = 30000 };

static const option_t options_table[] = {
    {"name", 'n', "NAME", .refuses_empty = true, .doc = "Let one machine join with the line, under this name."},
    {"uses", 'u', "N", .def = "20", .min = 1, .max = 100000, .doc = "Let N machines join with the line."},
    {"valid", 0, "SECONDS", .def = "24h", .min = 1, .max = 31536000, .is_time = true,
     .doc = "Let the line expire after this time. Machines that have joined stay."},
    CLUSTER_OPTIONS,
    {0},
};

typedef struct {
    const options_t *options;
    arena_t arena;
    cluster_access_t access;
    client_t *client;
    host_port_t address;
    const char *url;
} invite_t;

/*  ---- the address ----------------------------------------------------------------------------- */

static int check_name (const host_port_t *address, nexus_error_t *error)
{
    const outbound_t outbound = {.deadline_ns = clock_now_ns () + MS_TO_NS (LOOKUP_MS)};
    outbound_addresses_t found;
    nexus_error_t why;
    if (!outbound_resolve (&outbound, address, &found, &why) || proxy_applies (address->host, address->port))
        return 0;
    return nexus_error_set (error, NEXUS_INVALID,
                            "%s: %s. Write the name or the IP address at which other machines reach this one; in a "
                            "home, that is the public address of the router",
                            address->host, why.text);
}

static int read_address (invite_t *self, nexus_error_t *error)
{
    const char *given = options_argument (self->options, 0), *dir = self->access.local;
    host_port_t known = {.port = MASTER_DEFAULT_PORT};
    install_source_t source;
    if (*dir && !access (arena_printf (&self->arena, "%s/supervisor.pid", dir), F_OK)) {
        client_set_patience (self->client, RESTART_MS); /* an interrupted invitation may have restarted the master */
        client_insist (self->client);
    }
    if (install_line_ask (self->client, &self->arena, &source, error))
        return -1;
    const char *url = *dir ? opening_find_url (dir, &self->arena) : install_line_url (self->client, &source);
    if (!url && !given)
        return nexus_error_set (error, NEXUS_INVALID,
                                "this cluster is closed. Name the address at which other machines reach this one: "
                                "nexus invite HOST");
    if (url && master_address_parse (&known, url, 443, error))
        return -1;
    self->address = known;
    if (given &&
        (master_address_parse (&self->address, given, known.port, error) || check_name (&self->address, error)))
        return -1;
    self->url = arena_strdup (&self->arena, master_address_text (&self->address, "https://").text);
    return self->address.port ? 0 : nexus_error_set (error, NEXUS_INVALID, "%s: expected a port above 0", given);
}

static int open_cluster (invite_t *self, nexus_error_t *error)
{
    uint64_t removed = 0;
    if (!*self->access.local)
        return 0;
    if (opening_open (self->access.local, &self->address, &removed, error))
        return -1;
    if (removed)
        (void)fputs ("The cluster now has one master, so that one port is enough. Its jobs run on.\n", stderr);
    client_destroy (&self->client);
    self->client = client_new (self->options, error);
    return self->client ? 0 : -1;
}

/*  ---- what the user must know ----------------------------------------------------------------- */

/*  No answer proves nothing: many routers do not forward connections from inside. */
static void explain_port (const invite_t *self)
{
    const outbound_t outbound = {.server = self->address, .deadline_ns = clock_now_ns () + MS_TO_NS (CONNECT_MS)};
    char fingerprint[FINGERPRINT_SIZE + 1];
    nexus_error_t error;
    origin_t origin;
    const char *host = self->address.host;
    const bool is_numeric = origin_of_host (host, &origin);
    const char *how = "Open it in the firewall. In a home, let the router forward it to this machine.";
    if (is_numeric ? origin_is_local (&origin) : strcmp (host, "localhost") == 0)
        how = "That is their own address, so each needs a forwarded port, as from ssh -L.";
    else if (is_numeric && origin_is_private (&origin))
        how = "That is a private address, so they must be in the same network or VPN.";
    printable_print (stderr, "Other machines must reach TCP port %u of %s.\n", self->address.port, host);
    (void)fprintf (stderr, "%s\n", how);
    const int fd = outbound_connect (&outbound, &error);
    if (fd < 0) {
        (void)fputs ("This machine cannot check that from inside. If the line fails elsewhere, the port is closed or "
                     "the address is wrong.\n", stderr);
        return;
    }
    close (fd);
    if (*self->access.local && server_authority_verified (self->url, &self->access, fingerprint, &error))
        printable_print (stderr, "nexus: warning: another server than this cluster answers at %s. Is the address "
                         "right?\n", self->url);
}

static bool is_full (invite_t *self, const job_t *job)
{
    job_detail_t detail;
    const char *path = client_path (self->client, "/api/v1/jobs/{}", job->id);
    return job->spec.gang.elastic &&
           !client_fetch (self->client, path, NULL, &job_detail_record, &self->arena, &detail, NULL) &&
           gang_count (job, detail.tasks.items, detail.tasks.count).placed >= job->spec.gang.max;
}

static void explain_full_jobs (invite_t *self)
{
    job_list_t list;
    if (client_fetch (self->client, "/api/v1/jobs?phase=running&limit=3", NULL, &job_list_record, &self->arena, &list,
                      NULL))
        return;
    for (const job_t *job = list.jobs.items; job < list.jobs.items + list.jobs.count; job++)
        if (is_full (self, job))
            printable_print (stderr,
                             "%s has all its %" PRIu64 " ranks, and takes no further machine. For more: nexus job "
                             "stop %s && nexus job resume %s --ranks 1:%" PRIu64 "\n",
                             job->id, job->spec.gang.max, job->id, job->id, 4 * job->spec.gang.max);
}

static int print_line (invite_t *self, nexus_error_t *error)
{
    join_token_t token;
    const char *name = options_text (self->options, "name");
    const join_token_request_t request = {.uses = name ? 1 : options_number (self->options, "uses"),
                                          .site = "",
                                          .guest = true,
                                          .name = name ? name : "",
                                          .valid_ms = (uint64_t)options_time_ms (self->options, "valid")};
    if (install_line_await (self->client, error))
        return -1;
    const char *line = install_line_make (self->client, self->url, INSTALL_ANY, &self->arena);
    if (!line)
        return nexus_error_set (error, NEXUS_UNAVAILABLE,
                                "this master offers no installation: upgrade it, or give it a portable build");
    if (enrol_create_join_token (self->client, &request, &token, error))
        return -1;
    char end[32];
    const time_t end_s = time (NULL) + (time_t)(request.valid_ms / 1000);
    (void)strftime (end, sizeof (end), "%F %R", localtime_r (&end_s, &(struct tm){0}));
    explain_port (self);
    explain_full_jobs (self);
    (void)fprintf (stderr,
                   "\nSend this line to your friends. It needs Linux or WSL2 with curl and python3, and no root.\n"
                   "Keep it secret: until %s, %" PRIu64 " machine%s can join with it, and read the data of your "
                   "jobs.\nJobs with secrets need: nexus worker trust %s\n\n",
                   end, request.uses, request.uses == 1 ? "" : "s", name ? name : "NAME");
    char *text = join_token_text (&token);
    command_hide_output ();
    command_created ("a line", "which is lost, because it is secret and not shown here; create another one");
    printable_print (stdout, "%s --token %s\n", line, text);
    join_token_text_free (&text);
    join_token_wipe (&token);
    return 0;
}

static int run (options_t *options)
{
    nexus_error_t error;
    invite_t self = {.options = options};
    const char *name = options_text (options, "name");
    if (name && (strlen (name) > 63 || !worker_name_check (name)))
        return command_fail_usage ("--name: expected up to 63 letters, digits, '.', '_' and '-'");
    if (name && options_source (options, "uses") != OPTION_DEFAULT)
        return command_fail_usage ("a line with --name is for one machine: leave out --uses");
    const int rc = client_find_cluster (options, &self.access, &error) ||
                   !(self.client = client_new (options, &error)) || read_address (&self, &error) ||
                   open_cluster (&self, &error) || print_line (&self, &error);
    client_destroy (&self.client);
    arena_reset (&self.arena);
    explicit_bzero (&self.access, sizeof (self.access));
    return rc ? command_fail (&error) : 0;
}

const command_t command_invite = {
    .name = "invite",
    .arguments = "[HOST[:PORT]]",
    .summary = "Print the line with which other machines join",
    .details = "HOST is the name or the address at which they reach the master, by default at port 7443. Leave it out "
               "if the cluster is open already. The line installs Nexus from the master, and runs an isolated "
               "worker. That is a guest, and gets no secrets before nexus worker trust.\n\n"
               "A cluster of nexus up is closed to other machines until this command opens it. It then keeps only the "
               "master m1, and stays open after a restart. Its jobs run on. To correct the address, repeat the "
               "command.",
    .example = "nexus invite m1.example.org",
    .options = options_table,
    .run = run,
};
