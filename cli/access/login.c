/*  login - nexus login and logout: stores how this user reaches a cluster */
#include "actors/node/node.h"
#include "actors/protocol/messages/config.h"
#include "cli/client/files.h"
#include "cli/client/prompt.h"
#include "cli/client/server_authority.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/setup/context.h"
#include "cli/setup/first_login.h"
#include "cli/setup/master_access.h"
#include "runtime/behaviour.h"
#include "runtime/clock.h"
#include "runtime/utf8.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sysexits.h>
#include <sys/stat.h>
#include <unistd.h>

/* clang-format off */
#define CONTEXT_OPTION(does) \
    {"context", 0, "NAME", {"NEXUS_CONTEXT"}, .doc = does " Default: the one in use."}
/* clang-format on */

static const option_t login_options[] = {
    {"fingerprint", 'f', "HEX",
     .doc = "Accept only the authority with this fingerprint, and do not ask."},
    {"token-file", 0, "FILE",
     .doc = "Read the token from this file. Default: ask for it, or read standard input."},
    {"certificate", 0, "FILE",
     .doc =
         "Log in with this client certificate (PEM) instead of a token. Only its path is stored."},
    {"key", 0, "FILE", .doc = "Read its private key from this file, if that is another one."},
    {"dir", 'd', "DIR",
     .doc = "Log in as admin at the master that runs in DIR. This needs no URL and no token."},
    CONTEXT_OPTION ("Store the cluster as this context, and use it."),
    {0},
};
static const option_t fingerprint_options[] = {CLUSTER_OPTIONS, {0}};
static const option_t logout_options[] = {CONTEXT_OPTION ("Delete this context."), {0}};

enum { PATIENCE_MS = 10000, CHECK_MS = 1000, PAUSE_US = 200000 };

typedef struct {
    const options_t *options;
    cluster_access_t access;
    cluster_access_t before; /* the context's login to the same cluster; or empty */
    char dir[1024];
    buffer_t authority; /* PEM */
    arena_t arena;
} login_t;

/*  ---- questions ----------------------------------------------------------------------- */

/*  Reads a line from standard input. Returns false at its end. */
static bool read_line (char *text, size_t size)
{
    if (!fgets (text, (int)size, stdin))
        return false;
    text[strcspn (text, "\r\n")] = 0;
    return true;
}

static bool has_endpoint (const cluster_access_t *access, const char *url)
{
    for (size_t i = 0; i < access->endpoint_count; i++)
        if (strcasecmp (access->endpoints[i], url) == 0)
            return true;
    return false;
}

/*  Fails if the context has the access to another cluster, which would be lost. A known master with
    another authority is the same cluster after a retirement of its root. */
static int check_context (login_t *self, const char *fingerprint, nexus_error_t *error)
{
    char stored[FINGERPRINT_SIZE + 1];
    cluster_access_t *before = &self->before;
    if (cluster_access_read (self->dir, before, error) ||
        server_authority_stored (before, stored, error)) {
        explicit_bzero (before, sizeof (*before));
        return 0;
    }
    if (strcmp (stored, fingerprint) == 0 || has_endpoint (before, self->access.endpoints[0]))
        return 0;
    return nexus_error_set (error, NEXUS_EXISTS,
                            "%s/client.yaml has the access to another cluster, %s: use "
                            "--context NAME to have both, or nexus logout first",
                            self->dir, before->endpoints[0]);
}

/*  Checks the fingerprint, or asks the user to do it. */
static int trust (const login_t *self, const char *url, const char *fingerprint,
                  nexus_error_t *error)
{
    const char *expected = options_text (self->options, "fingerprint");
    char answer[16] = "";
    if (expected && fingerprint_matches (expected, fingerprint))
        return 0;
    if (expected)
        return nexus_error_set (error, NEXUS_DENIED,
                                "%s has an authority with another fingerprint, %s: this is another "
                                "cluster, or the connection is intercepted",
                                url, fingerprint);
    if (!isatty (STDIN_FILENO))
        return nexus_error_set (
            error, NEXUS_INVALID,
            "%s has an authority with the fingerprint %s. If this is right, use "
            "--fingerprint",
            url, fingerprint);
    fprintf (stderr,
             "The authority of %s has this fingerprint:\n  %s\nIs it the one that your "
             "administrator has given you? [y/N] ",
             url, fingerprint);
    if (read_line (answer, sizeof (answer)) && (*answer == 'y' || *answer == 'Y'))
        return 0;
    return nexus_error_set (error, NEXUS_DENIED, "the authority is not trusted: nothing is stored");
}

static int read_token (login_t *self, nexus_error_t *error)
{
    const char *path = options_text (self->options, "token-file");
    char typed[256] = "";
    buffer_t file = {0};
    if (path && file_read (path, 4096, &file, error))
        return -1;
    bool asks = !path && isatty (STDIN_FILENO);
    if (asks && prompt_hidden (
                    *self->before.token ? "Token (empty: keep the stored one): " : "Token: ", &file,
                    error)) {
        buffer_free (&file);
        return -1;
    }
    if (!path && !asks && read_line (typed, sizeof (typed)))
        buffer_append (&file, typed, strlen (typed));
    buffer_append (&file, "", 1);
    const char *word = utf8_first_word ((char *)file.data, file.size - 1, error);
    int rc = word ? cluster_access_set_token (&self->access, word, error)
                  : nexus_error_prefix (error, "%s: ", path ? path : "standard input");
    explicit_bzero (typed, sizeof (typed));
    explicit_bzero (file.data, file.size);
    buffer_free (&file);
    return rc;
}

/*  A user who logs in again because the root was retired may have no other copy of the token. */
static int read_caller (login_t *self, nexus_error_t *error)
{
    cluster_access_t *access = &self->access;
    const cluster_access_t *before = &self->before;
    bool has_file = options_text (self->options, "token-file");
    if (*access->identity.certificate)
        return 0;
    if (!has_file && !*before->token && *before->identity.certificate) {
        access->identity = before->identity;
        return client_identity_open (&access->identity, error);
    }
    if (read_token (self, error))
        return -1;
    if (!has_file && !*access->token)
        memcpy (access->token, before->token, sizeof (access->token));
    return *access->token ? 0 : nexus_error_set (error, NEXUS_INVALID, "no token was given");
}

static int read_identity (login_t *self, nexus_error_t *error)
{
    const options_t *options = self->options;
    const char *certificate = options_text (options, "certificate");
    if (certificate && options_text (options, "token-file"))
        return nexus_error_set (error, NEXUS_INVALID,
                                "use --certificate or --token-file, not both");
    return client_identity_set (&self->access.identity, NULL, certificate,
                                options_text (options, "key"), error) ||
                   client_identity_open (&self->access.identity, error)
               ? -1
               : 0;
}

/*  ---- what is stored ---------------------------------------------------------------------- */

/*  Adds the other masters if this machine reaches them, and their certificates are from the same
    authority. A firewall may hide them, so each gets only some times as long as the first one. */
static void add_masters (login_t *self, client_t *client)
{
    cluster_status_t status;
    caller_info_t unused;
    nexus_error_t error;
    int64_t start_ns = clock_now_ns ();
    if (client_fetch (client, "/api/v1/cluster/status", NULL, &cluster_status_record, &self->arena,
                      &status, &error))
        return;
    int64_t check_ms = CHECK_MS + 4 * (clock_now_ns () - start_ns) / 1000000;
    for (size_t i = 0; i < status.masters.count; i++) {
        const char *url = status.masters.items[i].api;
        cluster_access_t one = self->access;
        if (!*url || strcmp (url, self->access.endpoints[0]) == 0 ||
            self->access.endpoint_count == ENDPOINTS_MAX ||
            cluster_access_set_endpoints (&one, url, &error))
            continue;
        client_t *other = client_new_for (&one, &error);
        if (other)
            client_set_patience (other, check_ms);
        if (other && !client_fetch (other, "/api/v1/caller", NULL, &caller_info_record,
                                    &self->arena, &unused, &error))
            snprintf (self->access.endpoints[self->access.endpoint_count++], 256, "%s",
                      one.endpoints[0]);
        client_destroy (&other);
        explicit_bzero (one.token, sizeof (one.token));
    }
}

static int store (login_t *self, nexus_error_t *error)
{
    if (rename (self->access.authority,
                arena_printf (&self->arena, "%s/" CONTEXT_AUTHORITY, self->dir)))
        return nexus_error_set (error, NEXUS_IO, "cannot write in %s: %s", self->dir,
                                strerror (errno));
    return cluster_access_write (self->dir, &self->access, error);
}

/*  The token is sent only after the certificate was checked. */
static int log_in (login_t *self, const char *url, caller_info_t *caller, nexus_error_t *error)
{
    char fingerprint[FINGERPRINT_SIZE + 1];
    const char *context = options_text (self->options, "context");
    const char *expected = options_text (self->options, "fingerprint");
    if (expected && !fingerprint_valid (expected))
        return nexus_error_set (error, NEXUS_INVALID,
                                "--fingerprint: expected 64 hex digits, found \"%.100s\"",
                                expected);
    if (read_identity (self, error) || cluster_access_context_dir (context, self->dir, error) ||
        cluster_access_set_endpoints (&self->access, url, error) ||
        server_authority_fetch (self->access.endpoints[0], &self->authority, fingerprint, error) ||
        check_context (self, fingerprint, error) ||
        trust (self, self->access.endpoints[0], fingerprint, error) || read_caller (self, error) ||
        file_make_dirs (self->dir, error))
        return -1;
    /*  The file of an earlier login stays until this one has succeeded. */
    snprintf (self->access.authority, sizeof (self->access.authority), "%s/authority.pem.login",
              self->dir);
    if (file_write (self->access.authority, self->authority.data, self->authority.size - 1, error))
        return -1;
    self->access.owns_authority = true; /* so it gets a newer authority, if one is waiting */
    client_t *client = client_new_for (&self->access, error);
    if (client)
        client_set_patience (client, PATIENCE_MS);
    int rc = client ? client_fetch (client, "/api/v1/caller", NULL, &caller_info_record,
                                    &self->arena, caller, error)
                    : -1;
    if (rc == 0)
        add_masters (self, client);
    client_destroy (&client);
    if (rc == 0)
        rc = store (self, error) || (context && context_use (context, error)) ? -1 : 0;
    if (rc)
        (void)unlink (self->access.authority);
    return rc;
}

/*  ---- on the machine of a master ---------------------------------------------------------- */

/*  The master could not read a file that root has created or replaced. */
static int check_user (login_t *self, const char *dir, nexus_error_t *error)
{
    struct stat key;
    if (geteuid () || stat (arena_printf (&self->arena, "%s/node.key", dir), &key) || !key.st_uid)
        return 0;
    return nexus_error_set (error, NEXUS_DENIED,
                            "the master in %.300s does not run as root: run this command as its "
                            "user, with sudo -H -u '#%u'",
                            dir, (unsigned)key.st_uid);
}

/*  The directory of nexus up has client.yaml, but no master.yaml. */
static int log_in_locally (login_t *self, const char *dir, nexus_error_t *error)
{
    const char *file = arena_printf (&self->arena, "%s/master.yaml", dir);
    master_config_t config = {.name = "localhost"};
    caller_info_t caller;
    if (access (arena_printf (&self->arena, "%s/cluster.yaml", dir), F_OK) &&
        (node_config_load (&master_config_record, file, NULL, &self->arena, &config, error) ||
         check_user (self, config.dir, error) || master_access_write (dir, &config, error)))
        return -1;
    if (cluster_access_read (dir, &self->access, error))
        return -1;
    client_t *client = client_new_for (&self->access, error);
    if (!client)
        return -1;
    client_set_stale (client, true);
    client_set_patience (client, PATIENCE_MS);
    /*  The master needs a moment to notice a new token in its file. */
    int64_t until_ns = clock_now_ns () + MS_TO_NS (PATIENCE_MS);
    int rc;
    while ((rc = client_fetch (client, "/api/v1/caller", NULL, &caller_info_record, &self->arena,
                               &caller, error)) &&
           error->code == NEXUS_DENIED && clock_now_ns () < until_ns)
        (void)usleep (PAUSE_US);
    client_destroy (&client);
    return rc ? rc : first_login_store (&self->access, config.name, error);
}

static int run_local_login (options_t *options)
{
    login_t self = {.options = options};
    nexus_error_t error;
    bool combined = options_count (options);
    for (const option_t *option = login_options; option->name; option++)
        combined |= strcmp (option->name, "dir") != 0 &&
                    options_source (options, option->name) == OPTION_COMMAND_LINE;
    if (combined)
        return command_fail_usage ("--dir cannot be combined with a URL or with other options");
    arena_init (&self.arena, 16 << 20, NULL, 0);
    int rc = log_in_locally (&self, options_text (options, "dir"), &error);
    arena_reset (&self.arena);
    explicit_bzero (&self, sizeof (self));
    return rc ? command_fail (&error) : 0;
}

/*  ---- the commands ------------------------------------------------------------------------ */

static int run_login (options_t *options)
{
    if (options_text (options, "dir"))
        return run_local_login (options);
    if (!options_count (options))
        return command_fail_usage ("URL is missing: nexus login https://HOST:PORT");
    login_t self = {.options = options};
    nexus_error_t error;
    caller_info_t caller;
    arena_init (&self.arena, 16 << 20, NULL, 0);
    int rc = log_in (&self, options_argument (options, 0), &caller, &error);
    if (rc == 0)
        printf ("You are %s (%s). %s/client.yaml has %zu master%s and %s.\n", caller.name,
                record_choice_name (&api_role_choices, caller.role), self.dir,
                self.access.endpoint_count, self.access.endpoint_count == 1 ? "" : "s",
                *self.access.token ? "the token" : "the path of the certificate");
    if (rc == 0)
        context_warn (self.dir);
    buffer_free (&self.authority);
    arena_reset (&self.arena);
    explicit_bzero (&self, sizeof (self));
    return rc ? command_fail (&error) : 0;
}

static int run_logout (options_t *options)
{
    static const char *const names[] = {"client.yaml", CONTEXT_AUTHORITY};
    char dir[1024], path[1100];
    nexus_error_t error;
    if (cluster_access_context_dir (options_text (options, "context"), dir, &error))
        return command_fail (&error);
    cluster_access_t access = {.endpoint_count = 0};
    bool certificate = !cluster_access_read (dir, &access, &error) && !*access.token &&
                       *access.identity.certificate;
    explicit_bzero (access.token, sizeof (access.token));
    for (size_t i = 0; i < 2; i++) {
        snprintf (path, sizeof (path), "%s/%s", dir, names[i]);
        if (unlink (path) && errno != ENOENT) {
            nexus_error_set (&error, NEXUS_IO, "cannot delete %s: %s", path, strerror (errno));
            return command_fail (&error);
        }
    }
    (void)rmdir (dir); /* if it has nothing else */
    printf ("%s no longer has a %s is still valid: an admin can revoke it "
            "with nexus token revoke NAME\n",
            dir, certificate ? "login. The certificate" : "token. The token");
    return 0;
}

static int run_fingerprint (options_t *options)
{
    char fingerprint[FINGERPRINT_SIZE + 1];
    cluster_access_t access = {.endpoint_count = 0};
    nexus_error_t error;
    const char *authority = options_text (options, "authority");
    if (authority) /* on a master that has no access to the API yet */
        snprintf (access.authority, sizeof (access.authority), "%s", authority);
    int rc = (!authority && client_find_cluster (options, &access, &error)) ||
             server_authority_stored (&access, fingerprint, &error);
    explicit_bzero (access.token, sizeof (access.token));
    if (rc)
        return command_fail (&error);
    puts (fingerprint);
    return 0;
}

const command_t command_login = {
    .name = "login",
    .arguments = "[URL]",
    .summary = "Store the address of a cluster and your token",
    .details =
        "URL is the address of a master: https://HOST:PORT. The command shows the fingerprint "
        "of the authority that signed the certificate of the master, asks for your token, and "
        "stores both, so that other commands need no options. The token is stored in a file "
        "that only you can read. Your administrator creates tokens with nexus token create. "
        "To use several clusters, give each one a name with --context. After the cluster's root "
        "was retired, log in again with the new fingerprint: an empty token keeps the stored one.",
    .example = "nexus login https://m1.example.org:7443\n"
               "nexus login https://lab.example.org:7443 --context lab\n"
               "nexus login https://m1.example.org:7443 --certificate a.crt --key a.key\n"
               "nexus login https://m1.example.org:7443 --fingerprint 5a2f... < token\n"
               "nexus login --dir ~/.local/share/nexus/master.d",
    .options = login_options,
    .run = run_login,
};
const command_t command_fingerprint = {
    .name = "fingerprint",
    .summary = "Print the fingerprint of the cluster's authority",
    .details =
        "Your users compare it when they run nexus login. With --authority, the command reads "
        "only this file. On a master it is api-cert.pem in the master's directory.",
    .example = "nexus fingerprint\n"
               "nexus fingerprint --authority /var/lib/nexus/api-cert.pem",
    .options = fingerprint_options,
    .run = run_fingerprint,
};
const command_t command_logout = {
    .name = "logout",
    .summary = "Delete the stored token",
    .example = "nexus logout",
    .options = logout_options,
    .run = run_logout,
};
