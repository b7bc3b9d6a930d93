/*  master_join - what a new master asks the cluster, with an invitation */
#include "cli/setup/master_join.h"

#include "cli/client/client.h"
#include "cli/client/files.h"
#include "cli/client/server_authority.h"
#include "cli/common/command.h"
#include "runtime/behaviour.h"
#include "runtime/clock.h"
#include "runtime/utf8.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { PATIENCE_MS = 30000, PAUSE_US = 250000 };

/*  Reads an invitation from the option's value, or from the file that it names. */
static int read_invitation (const char *text, invitation_t *invitation, nexus_error_t *error)
{
    buffer_t file = {0};
    if (strncmp (text, "nexus-", 6) == 0 && access (text, F_OK))
        return invitation_parse (invitation, text, error);
    /*  The error of the file would show a mistyped secret. */
    if (file_read (text, 4096, &file, NULL))
        return nexus_error_set (error, NEXUS_INVALID,
                                "expected an invitation (" INVITATION_PREFIX
                                "...) or a readable file that contains one");
    buffer_append (&file, "", 1);
    const char *word = utf8_first_word ((char *)file.data, file.size - 1, error);
    int rc = word ? invitation_parse (invitation, word, error)
                  : nexus_error_prefix (error, "%s: ", text);
    explicit_bzero (file.data, file.size);
    buffer_free (&file);
    return rc;
}

int master_join_read (master_join_t *self, const options_t *options, nexus_error_t *error)
{
    const char *urls = options_text (options, "master"), *token = options_text (options, "token");
    if (!urls || !token)
        return nexus_error_set (error, NEXUS_INVALID,
                                "--join needs --master URL and --token TOKEN: nexus master invite "
                                "HOST prints the whole command");
    if (read_invitation (token, &self->invitation, error))
        return nexus_error_prefix (error, "--token: ");
    return cluster_access_set_endpoints (&self->masters, urls, error);
}

int master_join_find (master_join_t *self, arena_t *arena, nexus_error_t *error)
{
    char expected[FINGERPRINT_SIZE + 1], found[FINGERPRINT_SIZE + 1];
    key_to_hex (&self->invitation.fingerprint, expected);
    for (size_t i = 0; i < self->masters.endpoint_count && !self->authority; i++) {
        const char *url = self->masters.endpoints[i];
        buffer_t pem = {0};
        int rc = server_authority_fetch (url, &pem, found, error);
        if (rc == 0 && strcmp (found, expected) == 0)
            self->authority = arena_strdup (arena, (const char *)pem.data);
        else if (rc == 0)
            nexus_error_set (error, NEXUS_DENIED,
                             "%s has another authority than the one in the invitation: this is "
                             "another cluster, or the connection is intercepted. Nothing was sent",
                             url);
        buffer_free (&pem);
    }
    return self->authority ? 0 : -1;
}

static int send_request (master_join_t *self, const master_join_request_t *request, arena_t *arena,
                         master_join_result_t *result, nexus_error_t *error)
{
    client_t *client = client_new_for (&self->masters, error);
    if (!client)
        return -1;
    json_t *json =
        record_to_json (&master_join_request_record, request, RECORD_REQUEST | RECORD_SHOW_SECRETS);
    char *body = json_dumps (json, 0);
    int64_t until_ns = clock_now_ns () + MS_TO_NS (PATIENCE_MS);
    int rc;
    client_set_patience (client, PATIENCE_MS);
    /*  A conflict: another master is being added at this moment. */
    while ((rc = client_fetch (client, "/api/v1/masters/join", body, &master_join_result_record,
                               arena, result, error)) &&
           error->code == NEXUS_CONFLICT && clock_now_ns () < until_ns)
        (void)usleep (PAUSE_US);
    self->refused = rc && client_problem (client)->code &&
                    (error->code == NEXUS_DENIED || error->code == NEXUS_EXISTS ||
                     error->code == NEXUS_INVALID);
    if (body)
        explicit_bzero (body, strlen (body));
    free (body);
    json_decref (json);
    client_destroy (&client);
    return rc;
}

int master_join_ask (master_join_t *self, const char *dir, const keypair_t *key,
                     const peer_config_t *own, arena_t *arena, master_join_result_t *result,
                     cluster_root_t *ret_root, nexus_error_t *error)
{
    char *file = self->masters.authority;
    snprintf (file, sizeof (self->masters.authority), "%s/authority.pem.join", dir);
    if (file_write (file, self->authority, strlen (self->authority), error))
        return -1;
    master_join_request_t request = {own->name, self->invitation.secret, own->key, own->endpoint,
                                     own->api};
    int rc = send_request (self, &request, arena, result, error);
    explicit_bzero (&request, sizeof (request));
    (void)unlink (file);
    if (rc == 0 && !invitation_open_root (&self->invitation, &result->sealed_root, key, ret_root))
        return nexus_error_set (error, NEXUS_DENIED,
                                "the answer has another root key than the invitation");
    return rc;
}
