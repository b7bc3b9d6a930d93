/*  join - makes a worker with a join token a member of the cluster */
#include "actors/node/join.h"

#include "actors/node/node.h"
#include "actors/protocol/catalog.h"
#include "actors/protocol/messages/release.h"
#include "runtime/clock.h"
#include "runtime/durable_file.h"
#include "runtime/utf8.h"
#include "transport/join_token.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum {
    JOIN_TIMEOUT_MS = 90000, /* the connection alone can take 30 s over a very slow link */
    ASK_TIMEOUT_MS = 3000,   /* for each master in the first round; longer in later rounds */
    PAUSE_US = 300000,
    CERTIFICATE_MAX = 1024
};

/*  Returns true if the file has a certificate for this key. */
static bool has_certificate (const char *path, const record_key_t *key)
{
    uint8_t bytes[CERTIFICATE_MAX];
    int fd = open (path, O_RDONLY | O_CLOEXEC);
    ssize_t size = fd >= 0 ? read (fd, bytes, sizeof (bytes)) : -1;
    if (fd >= 0)
        close (fd);
    membership_t membership;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    bool good =
        size > 0 &&
        !record_decode (&membership_record, bytes, (size_t)size, &arena, &membership, NULL) &&
        record_key_equal (&membership.node, key);
    arena_reset (&arena);
    return good;
}

static int read_token (const char *path, join_token_t *token, nexus_error_t *error)
{
    char text[4096];
    FILE *file = path && *path ? fopen (path, "re") : NULL;
    if (!file)
        return path && *path
                   ? nexus_error_set (error, NEXUS_NOT_FOUND, "token: %s: %s", path,
                                      strerror (errno))
                   : nexus_error_set (error, NEXUS_INVALID,
                                      "token: this worker has not joined yet and needs the file "
                                      "of a join token: make one with nexus worker token");
    size_t size = fread (text, 1, sizeof (text) - 1, file);
    fclose (file);
    const char *word = utf8_first_word (text, size, error);
    if (!word || join_token_parse (token, word, error))
        return nexus_error_prefix (error, "%s: ", path);
    return 0;
}

/*  Checks that the certificate is for this node, and that the root of the token's cluster has
    signed it. */
static int check_answer (const join_reply_t *join_reply, const join_token_t *token,
                         const record_key_t *key, nexus_error_t *error)
{
    membership_t membership;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    int rc = record_decode (&membership_record, join_reply->certificate.data,
                            join_reply->certificate.size, &arena, &membership, error) ||
             membership_verify (&membership, &token->root_public_key, clock_wall_ms (), error);
    if (!rc && !record_key_equal (&membership.node, key))
        rc = nexus_error_set (error, NEXUS_DENIED,
                              "the masters sent a certificate for another node's key");
    arena_reset (&arena);
    return rc ? -1 : 0;
}

/*  Asks the masters, one after the other, until one of them gives a final answer. */
static int ask (const worker_config_t *config, runtime_t *runtime, const join_token_t *token,
                const record_key_t *key, const char *certificate, nexus_error_t *error)
{
    join_request_t join_request = {.key = *key,
                                   .name = config->name,
                                   .site = config->site,
                                   .ephemeral = config->ephemeral,
                                   .idle_timeout_ms = config->idle_timeout_ms,
                                   .release = RELEASE};
    int64_t end = clock_now_ns () + MS_TO_NS (JOIN_TIMEOUT_MS);
    for (size_t i = 0;; i++) {
        address_t to =
            address_remote (&config->masters.items[i % config->masters.count].key, "registry", 0);
        size_t round = i / config->masters.count;
        int64_t timeout_ms = ASK_TIMEOUT_MS << (round < 2 ? round : 2);
        message_t *reply =
            runtime_call (runtime, &to, &join_request_record, &join_request, timeout_ms, error);
        if (reply) {
            const join_reply_t *join_reply = message_body (reply, join_reply);
            int rc =
                join_reply
                    ? check_answer (join_reply, token, key, error)
                    : nexus_error_set (error, NEXUS_INVALID,
                                       "a master sent an invalid reply to the request to join");
            if (!rc)
                rc = file_replace (certificate, join_reply->certificate.data,
                                   join_reply->certificate.size, 0600, error);
            message_release (&reply);
            return rc;
        }
        bool final = error->code != NEXUS_UNAVAILABLE && error->code != NEXUS_DEADLINE &&
                     error->code != NEXUS_CONFLICT;
        if (final)
            return nexus_error_prefix (error, "%s could not join: ", config->name);
        if (clock_now_ns () > end)
            return nexus_error_set (error, NEXUS_UNAVAILABLE,
                                    "%s could not join: no master accepted it within %d s. Check "
                                    "that a master is running, that "
                                    "`masters:` has the right endpoints and keys, and that the "
                                    "join token has not expired (nexus "
                                    "token makes another one). Last error: %.200s",
                                    config->name, JOIN_TIMEOUT_MS / 1000, error->text);
        usleep (PAUSE_US);
    }
}

int node_join (const worker_config_t *config, const record_key_t *id, const char *certificate,
               log_t *log, nexus_error_t *error)
{
    nexus_error_t own;
    error = error ? error : &own;
    if (has_certificate (certificate, id))
        return 0;
    join_token_t token;
    if (read_token (config->token, &token, error))
        return -1;
    keyring_t *keyring = keyring_new ();
    node_masters_t masters = {0};
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    node_plan_dials (node_configured_masters (config->masters.items, config->masters.count, &arena),
                     config->masters.count, &token.pair.public_key, &arena, &masters);
    link_config_t link = {.name = config->name,
                          .key = &token.pair,
                          .domain = "control",
                          .keyring = keyring,
                          .catalog = &protocol_catalog,
                          .shared_endpoints = config->master_urls};
    child_t child = {.behaviour = &link_behaviour, .name = "link", .args = &link, .thread = true};
    node_args_t node = {
        .children = &child, .count = 1, .dials = masters.dials, .dial_count = masters.dial_count};
    runtime_t *runtime = runtime_new (
        &(runtime_config_t){.name = config->name, .key = token.pair.public_key, .log = log}, error);
    zactor_t *host = NULL;
    int rc = -1;
    if (runtime) {
        runtime_route (runtime, false, "link");
        host = host_new (runtime,
                         &(child_t){.behaviour = &node_behaviour, .name = "node", .args = &node},
                         error);
        if (host)
            rc = ask (config, runtime, &token, id, certificate, error);
    }
    zactor_destroy (&host);
    runtime_destroy (&runtime);
    keyring_release (&keyring);
    arena_reset (&arena);
    join_token_wipe (&token);
    return rc;
}
