/*  cluster_access - how to reach a cluster: its masters, a token, and the trusted certificates */
#include "cli/client/cluster_access.h"

#include "actors/node/node.h"
#include "actors/protocol/messages/api_token.h"
#include "cli/client/files.h"
#include "runtime/utf8.h"
#include "transport/connect/outbound.h"

#include <assert.h>
#include <curl/curl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

static int add_endpoint (cluster_access_t *access, const char *text, size_t size,
                         nexus_error_t *error)
{
    while (size && text[size - 1] == '/')
        size--;
    if (strncasecmp (text, "https://", 8) != 0)
        return nexus_error_set (error, NEXUS_INVALID,
                                "endpoint \"%.*s\": expected https://HOST:PORT", (int)size, text);
    if (access->endpoint_count < ENDPOINTS_MAX)
        snprintf (access->endpoints[access->endpoint_count++], 256, "%.*s", (int)size, text);
    return 0;
}

static int add_endpoints (cluster_access_t *access, const char *list, nexus_error_t *error)
{
    static const char separators[] = ", \t\r\n";
    for (list += strspn (list, separators); *list; list += strspn (list, separators)) {
        size_t size = strcspn (list, separators);
        if (add_endpoint (access, list, size, error))
            return -1;
        list += size;
    }
    return 0;
}

void cluster_access_add_endpoint (cluster_access_t *access, const char *url)
{
    for (size_t i = 0; i < access->endpoint_count; i++)
        if (strcmp (access->endpoints[i], url) == 0)
            return;
    (void)add_endpoint (access, url, strlen (url), NULL);
}

int cluster_access_set_endpoints (cluster_access_t *access, const char *list, nexus_error_t *error)
{
    access->endpoint_count = 0;
    if (add_endpoints (access, list, error))
        return -1;
    return access->endpoint_count ? 0
                                  : nexus_error_set (error, NEXUS_INVALID,
                                                     "no endpoint is given: expected "
                                                     "https://HOST:PORT");
}

int cluster_access_set_token (cluster_access_t *access, const char *text, nexus_error_t *error)
{
    text += utf8_mark_size (text, strlen (text));
    text += strspn (text, " \t\r\n");
    size_t size = strlen (text);
    while (size && strchr (" \t\r\n", text[size - 1]))
        size--;
    if (size >= sizeof (access->token) || strcspn (text, "\t\n") < size ||
        !record_text_valid (text, size))
        return nexus_error_set (error, NEXUS_INVALID,
                                "the token has a line break or a control character inside, or is "
                                "too long: copy it again");
    snprintf (access->token, sizeof (access->token), "%.*s", (int)size, text);
    return 0;
}

/*  Returns whether the path names DIR/authority.pem, and that is not a link to another one's file. */
static bool is_beside (const char *path, const char *dir)
{
    char beside[PATH_MAX];
    struct stat named, own;
    snprintf (beside, sizeof (beside), "%s/" CONTEXT_AUTHORITY, dir);
    return !stat (path, &named) && !lstat (beside, &own) && named.st_dev == own.st_dev &&
           named.st_ino == own.st_ino;
}

int cluster_access_read (const char *dir, cluster_access_t *access, nexus_error_t *error)
{
    arena_t arena;
    client_config_t config;
    arena_init (&arena, 4 << 20, NULL, 0);
    int rc = node_config_load (&client_config_record, arena_printf (&arena, "%s/client.yaml", dir),
                               NULL, &arena, &config, error);
    for (size_t i = 0; rc == 0 && i < config.endpoints.count; i++)
        rc = add_endpoints (access, config.endpoints.items[i], error);
    if (rc == 0)
        rc = cluster_access_set_token (access, config.token ? config.token : "", error);
    if (rc == 0)
        rc = client_identity_set (&access->identity, dir, config.certificate, config.key, error);
    if (rc == 0) {
        const char *authority = config.authority ? config.authority : "";
        bool relative = *authority && *authority != '/';
        snprintf (access->authority, sizeof (access->authority), "%s%s%s", relative ? dir : "",
                  relative ? "/" : "", authority);
        access->system_authorities = config.system_authorities;
        access->owns_authority = is_beside (access->authority, dir);
    }
    arena_reset (&arena);
    return rc;
}

int cluster_access_write (const char *dir, const cluster_access_t *access, nexus_error_t *error)
{
    char file[1100];
    const char *endpoints[ENDPOINTS_MAX];
    for (size_t i = 0; i < access->endpoint_count; i++)
        endpoints[i] = access->endpoints[i];
    client_config_t config = {.endpoints = {endpoints, access->endpoint_count},
                              .token = access->token,
                              .authority = CONTEXT_AUTHORITY,
                              .certificate = access->identity.certificate,
                              .key = access->identity.key};
    snprintf (file, sizeof (file), "%s/client.yaml", dir);
    return file_write_record (&client_config_record, &config, file, error);
}

/*  Reads the name of the context in use. */
static void read_link (const char *base, char name[64])
{
    char link[1100];
    snprintf (link, sizeof (link), "%s/" CONTEXT_LINK, base);
    ssize_t size = readlink (link, name, 63);
    if (size > 0)
        name[size] = 0;
    else
        memcpy (name, CONTEXT_DEFAULT, sizeof (CONTEXT_DEFAULT));
}

int cluster_access_context_dir (const char *name, char dir[1024], nexus_error_t *error)
{
    const char *home = getenv ("HOME");
    char current[64];
    if (!home || !*home)
        return nexus_error_set (error, NEXUS_INVALID, "the variable HOME is not set");
    size_t size = (size_t)snprintf (dir, 1024, "%s/.config/nexus", home);
    if (!name)
        read_link (dir, current);
    name = name ? name : current;
    if (strcmp (name, CONTEXT_DEFAULT) == 0)
        return 0;
    if (!api_token_name_valid (name) || strcmp (name, CONTEXT_LINK) == 0 || size > 900)
        return nexus_error_set (
            error, NEXUS_INVALID,
            "\"%.80s\" cannot be the name of a context: use letters, digits and "
            ". _ - with a letter or digit first",
            name);
    snprintf (dir + size, 1024 - size, "/%s", name);
    return 0;
}

static bool has_file (const char *dir, const char *name)
{
    char file[1100];
    snprintf (file, sizeof (file), "%s/%s", dir, name);
    return access (file, F_OK) == 0;
}

/*  Another user could have put ./nexus-cluster into a folder that several people use, to get the
    tokens and files that commands send. */
static int check_owner (const char *dir, nexus_error_t *error)
{
    char file[1100];
    struct stat status;
    snprintf (file, sizeof (file), "%s/client.yaml", dir);
    if (stat (file, &status) || status.st_uid == geteuid () || !status.st_uid)
        return 0;
    return nexus_error_set (error, NEXUS_DENIED,
                            "%s belongs to another user, and would get what you send: to use this "
                            "cluster, add --dir %s; to use another one, add --context NAME",
                            file, dir);
}

int cluster_access_find_dir (const char *named, const char *context, char dir[1024],
                             nexus_error_t *error)
{
    if (named || (!context && has_file ("./nexus-cluster", "client.yaml"))) {
        snprintf (dir, 1024, "%s", named ? named : "./nexus-cluster");
        /* without another check: reading it reports what is wrong */
        return named ? 0 : check_owner (dir, error);
    }
    int rc = cluster_access_context_dir (context, dir, error);
    if (rc == 0 && has_file (dir, "client.yaml"))
        return 0;
    *dir = 0;
    if (rc == 0 && context)
        nexus_error_set (error, NEXUS_NOT_FOUND,
                         "there is no context \"%s\": nexus context lists them, and nexus login "
                         "creates one",
                         context);
    return context ? -1 : 0;
}

static int choose_caller (const cluster_choice_t *choice, cluster_access_t *access,
                          nexus_error_t *error)
{
    if (choice->token)
        return cluster_access_set_token (access, choice->token, error);
    if (!choice->certificate && !choice->key)
        return 0;
    explicit_bzero (access->token, sizeof (access->token));
    return client_identity_set (&access->identity, NULL, choice->certificate, choice->key, error);
}

int cluster_access_find (const cluster_choice_t *choice, cluster_access_t *access,
                         nexus_error_t *error)
{
    char dir[1024];
    const char *endpoint = choice->endpoint;
    const char *authority = choice->authority;
    *access = (cluster_access_t){.endpoint_count = 0};
    if (cluster_access_find_dir (choice->dir, choice->context, dir, error) ||
        (*dir && cluster_access_read (dir, access, error)) ||
        (endpoint && cluster_access_set_endpoints (access, endpoint, error)))
        return -1;
    if (*dir && !endpoint && has_file (dir, "cluster.yaml"))
        snprintf (access->local, sizeof (access->local), "%s", dir);
    if (choose_caller (choice, access, error))
        return -1;
    if (authority) {
        snprintf (access->authority, sizeof (access->authority), "%s", authority);
        access->owns_authority = false;
    }
    access->system_authorities |= choice->system_authorities;
    if (!access->endpoint_count)
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "no cluster is configured: start one with nexus up, log in to one "
                                "with nexus login, or name one with --context, --dir or "
                                "--endpoint");
    /*  By default only the cluster's own certificates are trusted, because a trusted server
        receives the token. */
    if (!*access->authority && !access->system_authorities)
        return nexus_error_set (error, NEXUS_INVALID,
                                "no trusted certificates are configured: use --authority FILE with "
                                "the masters' api-cert.pem or the authority that signed them, or "
                                "--system-authorities");
    return 0;
}

static int use_small_segments (void *context, curl_socket_t fd, curlsocktype purpose)
{
    (void)context, (void)purpose;
    (void)setsockopt (fd, IPPROTO_TCP, TCP_MAXSEG, &(int){OUTBOUND_SMALL_SEGMENT}, sizeof (int));
    return CURL_SOCKOPT_OK;
}

void cluster_access_remember (const cluster_choice_t *choice, const char *url)
{
    char dir[1024], authority[1100], user[64];
    cluster_access_t access = {.endpoint_count = 0};
    nexus_error_t error;
    if (choice->endpoint || cluster_access_find_dir (choice->dir, choice->context, dir, &error) ||
        !*dir)
        return;
    snprintf (authority, sizeof (authority), "%s/" CONTEXT_AUTHORITY, dir);
    if (!cluster_access_read (dir, &access, &error) && !strcmp (access.authority, authority) &&
        !access.system_authorities &&
        (api_token_read_name (access.token, user) ||
         (!*access.token && *access.identity.certificate))) {
        cluster_access_add_endpoint (&access, url);
        (void)cluster_access_write (dir, &access, &error); /* the other masters stay */
    }
    explicit_bzero (access.token, sizeof (access.token));
}

const char *cluster_access_bearer (const cluster_access_t *access)
{
    return *access->token || access->enrols || !*access->identity.certificate
               ? access->token
               : API_TOKEN_CERTIFICATE;
}

void cluster_access_trust (const cluster_access_t *access, void *curl)
{
    assert (!access->unchecked || !*access->token);
    curl_easy_setopt (curl, CURLOPT_SSL_VERIFYPEER, access->unchecked ? 0L : 1L);
    curl_easy_setopt (curl, CURLOPT_SSL_VERIFYHOST, access->unchecked ? 0L : 2L);
    /*  Enrolment sends little, and must also work where large packets are lost. */
    if (!*cluster_access_bearer (access))
        curl_easy_setopt (curl, CURLOPT_SOCKOPTFUNCTION, use_small_segments);
    /*  Both options have a default: the system's certificates. Loading them also takes 0.1 s. */
    if (*access->authority || !access->system_authorities)
        curl_easy_setopt (curl, CURLOPT_CAINFO, access->authority);
    if (!access->system_authorities) {
        curl_easy_setopt (curl, CURLOPT_CAPATH, NULL);
#if CURL_AT_LEAST_VERSION(7, 87, 0)                            /* older ones have no such cache */
        curl_easy_setopt (curl, CURLOPT_CA_CACHE_TIMEOUT, 0L); /* the file changes with the root */
#endif
    }
}
