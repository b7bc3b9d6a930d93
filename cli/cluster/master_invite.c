/*  master_invite - nexus master invite: prints the command with which a machine becomes a master */
#include "actors/protocol/messages/invitation.h"
#include "cli/client/master_address.h"
#include "cli/client/server_authority.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/setup/master_setup.h"
#include "cli/common/shell_word.h"
#include "cli/common/table.h"

#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>

static const option_t options_table[] = {
    {"name", 'n', "NAME", .def = "",
     .doc = "Name the master. Without it: the first free one of m1, m2, ..."},
    {"valid", 0, "SECONDS", .def = "1h", .min = 1, .max = 86400, .is_time = true,
     .doc = "Let the invitation expire after this time."},
    CLUSTER_OPTIONS,
    {0},
};

typedef struct {
    const options_t *options;
    host_port_t address;
    cluster_access_t access;
    invitation_t invitation;
    invite_result_t result;
    arena_t arena;
} invite_t;

/*  Returns the port of the other masters, if they have the same one: firewalls let that pass. */
static uint16_t usual_port (const invite_t *self)
{
    uint16_t port = 0;
    for (size_t i = 0; i < self->result.masters.count; i++) {
        host_port_t api;
        if (master_address_parse (&api, self->result.masters.items[i].api, 443, NULL) ||
            (port && port != api.port))
            return MASTER_DEFAULT_PORT;
        port = api.port;
    }
    return port ? port : MASTER_DEFAULT_PORT;
}

static int read_address (invite_t *self, nexus_error_t *error)
{
    if (master_address_parse (&self->address, options_argument (self->options, 0),
                              usual_port (self), error))
        return -1;
    const char *name = options_text (self->options, "name");
    if (*name && (strlen (name) > INVITATION_NAME_MAX || !worker_name_check (name)))
        return nexus_error_set (
            error, NEXUS_INVALID,
            "--name: expected up to %d letters, digits, '.', '_' and '-'; found "
            "\"%.80s\"",
            INVITATION_NAME_MAX, name);
    return 0;
}

static int find_fingerprint (invite_t *self, nexus_error_t *error)
{
    char fingerprint[FINGERPRINT_SIZE + 1];
    for (size_t i = 0; i < self->access.endpoint_count; i++)
        if (!server_authority_verified (self->access.endpoints[i], &self->access, fingerprint,
                                        error))
            return key_from_hex (&self->invitation.fingerprint, fingerprint);
    return -1;
}

static int ask (invite_t *self, nexus_error_t *error)
{
    invitation_t *invitation = &self->invitation;
    client_t *client = client_new (self->options, error);
    if (!client)
        return -1;
    randombytes_buf (invitation->secret.bytes, sizeof (invitation->secret.bytes));
    invite_request_t request = {.hash = invitation_hash (&invitation->secret, NULL),
                                .name = options_text (self->options, "name"),
                                .valid_ms = (uint64_t)options_time_ms (self->options, "valid")};
    json_t *json = record_to_json (&invite_request_record, &request, RECORD_REQUEST);
    char *body = json_dumps (json, 0);
    int rc = client_fetch (client, "/api/v1/masters/invite", body, &invite_result_record,
                           &self->arena, &self->result, error);
    if (rc == 0) {
        snprintf (invitation->name, sizeof (invitation->name), "%s", self->result.name);
        invitation->root = self->result.root;
    }
    free (body);
    json_decref (json);
    client_destroy (&client);
    return rc;
}

/*  A master's configuration need not name its API; then this client's address is the best one. */
static const char *list_urls (invite_t *self)
{
    const char *list = "";
    for (size_t i = 0; i < self->result.masters.count && i < ENDPOINTS_MAX; i++) {
        const char *url = self->result.masters.items[i].api;
        if (*url)
            list = arena_printf (&self->arena, "%s%s%s", list, *list ? "," : "", url);
    }
    return *list ? list : self->access.endpoints[0];
}

static void print_command (invite_t *self)
{
    char text[INVITATION_TEXT_MAX];
    invitation_write (&self->invitation, text);
    command_hide_output ();
    command_created ("an invitation", "which is lost, because it is secret and not shown here; "
                                      "create another one");
    fprintf (stderr,
             "Open TCP port %u on the machine of %s, and run this there within %s.\n"
             "It works for one machine. Keep it secret: it gives the root key of the cluster.\n\n",
             self->address.port, self->invitation.name,
             figure_duration (options_time_ms (self->options, "valid")).text);
    printf ("nexus master --join %s --master %s --token %s\n",
            shell_word (&self->arena, master_address_text (&self->address, "").text),
            shell_word (&self->arena, list_urls (self)), text);
    sodium_memzero (text, sizeof (text));
}

static int run (options_t *options)
{
    nexus_error_t error = {NEXUS_IO, "cannot initialize libsodium"};
    invite_t self = {.options = options};
    arena_init (&self.arena, 1 << 20, NULL, 0);
    int rc = sodium_init () < 0 || read_address (&self, &error) ||
             client_find_cluster (options, &self.access, &error) ||
             find_fingerprint (&self, &error) || ask (&self, &error) ||
             read_address (&self, &error); /* again, now that the masters are known */
    if (rc == 0)
        print_command (&self);
    /*  So that this user's commands continue when the new master is the only one left. */
    if (rc == 0 && self.address.port)
        client_remember_master (options, master_address_text (&self.address, "https://").text);
    arena_reset (&self.arena);
    sodium_memzero (&self, sizeof (self));
    return rc ? command_fail (&error) : 0;
}

const command_t command_master_invite = {
    .name = "master invite",
    .arguments = "HOST[:PORT]",
    .summary = "Print the command that starts a further master",
    .details =
        "HOST is the name or the address at which other machines reach the new master. Default "
        "port: that of all other masters, else 7443. Run the printed command on that machine: it "
        "gets the "
        "root key, copies the cluster's state, becomes a voter, and runs in the foreground. If it "
        "is interrupted, run "
        "it again. To withdraw an invitation: nexus token revoke invitation-NAME.",
    .example = "nexus master invite m2.example.org",
    .options = options_table,
    .run = run,
};
