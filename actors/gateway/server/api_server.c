/*  api_server - what the HTTPS server and the gRPC server have in common */
#include "actors/gateway/server/api_server.h"

#include "actors/protocol/messages/consensus.h"
#include "transport/door/door.h"
#include "transport/door/tunnel_host.h"
#include "transport/handover.h"
#include "transport/listener.h"
#include "transport/refusal.h"

#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static void refresh_identity (api_server_t *self)
{
    nexus_error_t error;
    if (tls_identity_refresh (&self->identity, &error))
        log_warning (context_log (self->ctx), "the certificate of the API can't be replaced",
                     LOG_TEXT ("reason", error.text));
}

/*  A client may have dropped a retired authority already, so this cannot wait for the next tick. */
static void follow_roots (api_server_t *self)
{
    if (tls_identity_is_behind (&self->identity))
        refresh_identity (self);
}

const char *api_server_authorities (api_server_t *self)
{
    follow_roots (self);
    return self->identity.announced;
}

static void serve_group (api_server_t *self, client_group_t group)
{
    client_t *ready[CLIENTS_READY_MAX];
    follow_roots (self);
    size_t count = clients_ready (&self->clients, group, ready);
    for (size_t i = 0; i < count; i++)
        self->serve (self, ready[i]);
    clients_collect (&self->clients);
}

static void on_ready (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)socket, (void)events;
    api_server_t *self = state;
    self->ctx = ctx;
    serve_group (self, fd == self->clients.groups[CLIENT_AUTHENTICATED].epoll_fd
                           ? CLIENT_AUTHENTICATED
                           : CLIENT_ANONYMOUS);
}

static void on_connections (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)socket, (void)events;
    api_server_t *self = state;
    self->ctx = ctx;
    self->pauses = !clients_accept (&self->clients, fd, context_now (ctx));
    if (self->pauses)
        context_poll (ctx, NULL, fd, 0, on_connections);
    clients_collect (&self->clients);
}

static void refresh_files (api_server_t *self)
{
    nexus_error_t error;
    if (access_refresh (self->access, self->ctx, &error))
        log_warning (context_log (self->ctx), "tokens can't be read",
                     LOG_TEXT ("reason", error.text));
    refresh_identity (self);
}

void api_server_tick (api_server_t *self)
{
    refresh_files (self);
    clients_expire (&self->clients, context_now (self->ctx));
    clients_collect (&self->clients);
    if (self->pauses)
        context_poll (self->ctx, NULL, self->listen_fd, POLLIN, on_connections);
    self->pauses = false;
}

int api_server_start (api_server_t *self, const clients_config_t *clients, nexus_error_t *error)
{
    const api_server_args_t *args = self->args;
    tls_identity_args_t identity = {args->config, args->dir, args->names, args->roots};
    self->access = access_new (args->config, args->dir, args->tables);
    int rc = tls_identity_load (&self->identity, &identity, error);
    if (rc == 0 && clients_init (&self->clients, clients))
        rc = nexus_error_set (error, NEXUS_IO, "the API can't start: %s", strerror (errno));
    if (rc) {
        api_server_stop (self);
        return -1;
    }
    if (self->listen_fd >= 0)
        context_poll (self->ctx, NULL, self->listen_fd, POLLIN, on_connections);
    for (int group = 0; group < CLIENT_GROUPS; group++)
        context_poll (self->ctx, NULL, self->clients.groups[group].epoll_fd, POLLIN, on_ready);
    refresh_files (self);
    return 0;
}

void api_server_stop (api_server_t *self)
{
    if (self->clients.config.client_size) {
        context_poll (self->ctx, NULL, self->listen_fd, 0, on_connections);
        for (int group = 0; group < CLIENT_GROUPS; group++)
            context_poll (self->ctx, NULL, self->clients.groups[group].epoll_fd, 0, on_ready);
        clients_free (&self->clients);
    }
    if (self->listen_fd >= 0)
        close (self->listen_fd);
    tls_identity_free (&self->identity);
    access_destroy (&self->access);
}

static int identify (const api_server_t *self, const client_t *client, const char *authorization,
                     bool from_page, access_caller_t *ret_caller, nexus_error_t *error)
{
    api_certificate_t certificate;
    const char *token = access_bearer (authorization);
    bool chosen = token && !strncmp (token, API_TOKEN_CERTIFICATE, strlen (API_TOKEN_CERTIFICATE));
    int found = (token || from_page) && !chosen
                    ? 0
                    : client_certificate_check (&self->identity.authorities, client->stream.session,
                                                &certificate, error);
    *ret_caller = (access_caller_t){.role = API_NO_ROLE};
    if (found < 0)
        return -1;
    if (found)
        return access_check (self->access, NULL, &certificate, ret_caller, error);
    /*  A token of the file api-tokens may be any text. */
    int rc = access_check (self->access, token, NULL, ret_caller, error);
    if (rc && chosen)
        nexus_error_set (error, NEXUS_DENIED, "%s",
                         self->identity.authorities.users
                             ? "no client certificate was sent"
                             : "this master accepts no certificates of users: an admin must set "
                               "api.user_authority in its configuration");
    return rc;
}

int api_server_identify (const api_server_t *self, const client_t *client,
                         const char *authorization, bool from_page, bool is_repeated,
                         access_caller_t *ret_caller, nexus_error_t *error)
{
    int rc = identify (self, client, authorization, from_page, ret_caller, error);
    if (rc && !is_repeated)
        refusal_report_token (self->ctx, client->peer);
    return rc;
}

uint64_t api_server_catch_up (const api_server_t *self, const char *authorization)
{
    const address_t election = address_local ("election", 0);
    const char *token = access_bearer (authorization);
    char name[64];
    if (!token || !self->args->tables || !api_token_read_name (token, name))
        return 0;
    return context_request (self->ctx, &election, &read_barrier_record, &(read_barrier_t){0},
                            API_CATCH_UP_MS);
}

static void take_connection (api_server_t *self, const message_t *message)
{
    const door_connection_t *connection = message->body;
    int fd = handover_take (message, NULL);
    if (fd >= 0)
        clients_add (&self->clients, fd,
                     context_now (self->ctx) - MS_TO_NS (connection->waited_ms));
    clients_collect (&self->clients);
}

/*  The door sends more after the reply, and these could close those that have not started TLS. */
static void confirm_taken (api_server_t *self, const message_t *request)
{
    serve_group (self, CLIENT_ANONYMOUS);
    context_reply (self->ctx, request, &done_record, &(done_t){0});
}

static void tell_endpoint (const api_server_t *self, const message_t *request)
{
    char address[190], url[200];
    listener_address (self->args->config->bind, self->port, address);
    snprintf (url, sizeof (url), "https://%s", address);
    http_endpoint_t endpoint = {url, self->port, self->identity.certificate_path};
    context_reply (self->ctx, request, &http_endpoint_record, &endpoint);
}

static void check_client (const api_server_t *self, const message_t *request)
{
    const tunnel_client_t *client = request->body;
    access_caller_t caller = {"", (api_role_t)client->role, client->token, client->file_token};
    snprintf (caller.name, sizeof (caller.name), "%s", client->user);
    if (access_still_holds (self->access, &caller))
        context_reply (self->ctx, request, &done_record, &(done_t){0});
    else
        context_reply_failure (self->ctx, request, NEXUS_DENIED, "the token is no longer valid");
}

bool api_server_answer (api_server_t *self, const message_t *message)
{
    if (message->role != ROLE_LOCAL)
        return false;
    if (message_body (message, door_connection))
        take_connection (self, message);
    else if (message_body (message, door_flush))
        confirm_taken (self, message);
    else if (message_body (message, tunnel_client))
        check_client (self, message);
    else if (message_body (message, http_endpoint_get))
        tell_endpoint (self, message);
    else
        return false;
    return true;
}
