/*  client_options - the options with which commands reach a cluster, and print its answers */
#include "cli/common/client_options.h"

#include "cli/common/command.h"

#include <stdio.h>
#include <string.h>

static bool has_flag (const options_t *options, const char *name)
{
    return options_known (options, name) && options_flag (options, name);
}

/*  An option of the command line comes before all variables. Between equals, the directory comes
    before the context, and the token before the certificate. */
static cluster_choice_t read_choice (const options_t *options)
{
    bool by_name = options_source (options, "context") > options_source (options, "dir");
    bool by_certificate =
        options_source (options, "client-certificate") > options_source (options, "token");
    return (cluster_choice_t){
        .dir = by_name ? NULL : options_text (options, "dir"),
        .context = options_text (options, "context"),
        .endpoint = options_text (options, "endpoint"),
        .token = by_certificate ? NULL : options_text (options, "token"),
        .certificate = options_text (options, "client-certificate"),
        .key = options_text (options, "client-key"),
        .authority = options_text (options, "authority"),
        .system_authorities = options_flag (options, "system-authorities"),
    };
}

int client_find_cluster (const options_t *options, cluster_access_t *access, nexus_error_t *error)
{
    cluster_choice_t choice = read_choice (options);
    return cluster_access_find (&choice, access, error);
}

void client_remember_master (const options_t *options, const char *url)
{
    cluster_choice_t choice = read_choice (options);
    cluster_access_remember (&choice, url);
}

client_t *client_new (const options_t *options, nexus_error_t *error)
{
    cluster_access_t cluster;
    client_t *self =
        client_find_cluster (options, &cluster, error) ? NULL : client_new_for (&cluster, error);
    if (!self)
        return NULL;
    client_set_patience (self, options_time_ms (options, "patience"));
    client_set_stale (self, has_flag (options, "stale"));
    if (options_source (options, "patience") != OPTION_DEFAULT)
        client_insist (self);
    return self;
}

int client_print (client_t *self, const options_t *options, const char *path, const char *body,
                  const record_t *record, void (*print) (const void *value))
{
    nexus_error_t error;
    client_response_t response;
    arena_t arena;
    client_request_t request = {.path = path, .body = body, .body_size = body ? strlen (body) : 0};
    if (client_send (self, &request, &response, &error))
        return command_fail (&error);
    arena_init (&arena, CLIENT_DECODED_MAX, NULL, 0);
    void *value = arena_alloc (&arena, record->size);
    int rc = 0;
    if (has_flag (options, "json"))
        printf ("%s\n", (const char *)response.body.data);
    else if (client_read (self, &response, record, &arena, value, &error))
        rc = command_fail (&error);
    else
        print (value);
    arena_reset (&arena);
    client_response_free (&response);
    return rc;
}

int client_run (const options_t *options, const char *body, const record_t *record,
                void (*print) (const void *value), const char *path, ...)
{
    nexus_error_t error;
    va_list texts;
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    va_start (texts, path);
    int rc =
        client_print (client, options, client_vpath (client, path, texts), body, record, print);
    va_end (texts);
    client_destroy (&client);
    return rc;
}
