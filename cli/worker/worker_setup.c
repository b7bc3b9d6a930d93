/*  worker_setup - sets up a worker that is started without a configuration file */
#include "cli/worker/worker_setup.h"

#include "actors/node/join.h"
#include "actors/node/key_file.h"
#include "actors/node/node.h"
#include "actors/protocol/messages/invitation.h"
#include "cli/client/files.h"
#include "cli/client/master_address.h"
#include "cli/client/printable.h"
#include "cli/common/command.h"
#include "cli/common/same_file.h"
#include "cli/setup/config_file.h"
#include "cli/setup/enrol.h"
#include "cli/setup/yaml_edit.h"
#include "cli/worker/ephemeral.h"
#include "cli/worker/site_choice.h"
#include "cli/worker/worker_restart.h"
#include "cli/worker/worker_service.h"
#include "runtime/record/units.h"
#include "runtime/utf8.h"
#include "transport/resolve.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum {
    TOKEN_VALID_MS = 3600000,
    JOIN_PATIENCE_MS = 30000, /* the master may be starting */
    CHECK_PATIENCE_MS = 3000  /* a worker that has joined can start without an answer */
};

typedef struct {
    const options_t *options;
    arena_t arena;
    worker_config_t config;
    const char *dir;
    const char *host_name; /* if the cluster may add a number to it; else "" */
    bool joined;
    bool is_ephemeral; /* and this process has made its directory */
    char *token;     /* the option's value, or NULL */
    char file[1200]; /* DIR/worker.yaml */
    cluster_access_t masters;
    char admin_dir[1024]; /* of a client.yaml on this machine; "": none */
} setup_t;

static const char *path_in (setup_t *self, const char *name)
{
    return arena_printf (&self->arena, "%s/%s", self->dir, name);
}

/*  ---- name and directory --------------------------------------------------------------- */

static int choose_name (setup_t *self, nexus_error_t *error)
{
    char host[256] = "";
    const char *name = options_text (self->options, "name");
    if (!name && gethostname (host, sizeof (host) - 1) == 0)
        host[strcspn (host, ".")] = 0;
    if (!name)
        name = ephemeral_is_wanted (self->options) ? ephemeral_make_name (host, &self->arena)
                                                   : arena_strdup (&self->arena, host);
    self->config.name = name;
    const bool is_from_line = options_flag (self->options, "upgrade");
    self->host_name = is_from_line && !options_text (self->options, "name") ? name : "";
    if (*name && strlen (name) <= 63 && worker_name_check (name))
        return 0;
    return nexus_error_set (error, NEXUS_INVALID,
                            "--name: expected up to 63 letters, digits, '.', '_' and '-'; found "
                            "\"%.80s\"",
                            name);
}

static int make_dir (setup_t *self, nexus_error_t *error)
{
    const char *dir = options_text (self->options, "dir"), *home = getenv ("HOME");
    if (!dir && !(home && *home))
        return nexus_error_set (error, NEXUS_INVALID,
                                "--dir DIR is required, because HOME is not set");
    const bool is_ephemeral = ephemeral_is_wanted (self->options);
    const char *parent = dir ? dir : arena_printf (&self->arena, "%s/.local/share/nexus", home);
    self->dir = dir && !is_ephemeral
                    ? dir
                    : arena_printf (&self->arena, "%s/%s", parent, self->config.name);
    if (!*self->dir || strlen (self->dir) > 1024)
        return nexus_error_set (error, NEXUS_INVALID, "--dir: expected a path of 1 to 1024 bytes");
    snprintf (self->file, sizeof (self->file), "%s/worker.yaml", self->dir);
    if (is_ephemeral && ephemeral_make_dir (parent, self->config.name, error))
        return -1;
    self->is_ephemeral = is_ephemeral;
    self->joined = access (path_in (self, "membership"), F_OK) == 0;
    return file_make_dirs (self->dir, error);
}

/*  Starts from the worker's file, or from the settings of a new worker. */
static int read_config (setup_t *self, nexus_error_t *error)
{
    worker_config_t *config = &self->config;
    const char *name = config->name;
    if (!self->joined && access (self->file, F_OK)) {
        config->dir = self->dir;
        config->resources.cpu = 0;
        config->tasks.memory_limit = MEMORY_LIMIT_TOTAL;
        config->ephemeral = self->is_ephemeral;
        config->idle_timeout_ms = (uint64_t)options_time_ms (self->options, "idle");
        return 0;
    }
    if (node_config_load (&worker_config_record, self->file, NULL, &self->arena, config, error))
        return -1;
    if (options_text (self->options, "name"))
        config->name = name;
    if (!is_same_file (config->dir, self->dir)) /* it was moved */
        config->dir = self->dir;
    return 0;
}

/*  ---- access to the masters --------------------------------------------------------------- */

/*  Finds the masters: --master, or those by which the worker has joined, or those of a cluster
    that this user manages. */
static int find_masters (setup_t *self, nexus_error_t *error)
{
    const options_t *options = self->options;
    cluster_access_t *masters = &self->masters, admin = {.endpoint_count = 0};
    const char *url = options_text (options, "master"),
               *authority = options_text (options, "authority");
    for (size_t i = 0; !url && self->joined && i < self->config.master_urls.count; i++)
        cluster_access_add_endpoint (&admin, self->config.master_urls.items[i]);
    if (cluster_access_find_dir (getenv ("NEXUS_DIR"), getenv ("NEXUS_CONTEXT"), self->admin_dir,
                                 error) ||
        (!url && !admin.endpoint_count && *self->admin_dir &&
         cluster_access_read (self->admin_dir, &admin, error)))
        return -1;
    if (!url && !admin.endpoint_count)
        return nexus_error_set (error, NEXUS_INVALID,
                                "no master is named: use --master https://HOST:PORT, or --config "
                                "FILE. To start a worker again, repeat its --name or --dir");
    if (url && cluster_access_set_endpoints (masters, url, error))
        return -1;
    for (size_t i = 0; !url && i < admin.endpoint_count; i++)
        memcpy (masters->endpoints[masters->endpoint_count++], admin.endpoints[i], 256);
    snprintf (masters->authority, sizeof (masters->authority), "%s", authority ? authority : "");
    const char *certificate = options_text (options, "certificate"),
               *key = options_text (options, "key");
    masters->enrols = true;
    masters->unchecked = !authority;
    if (!certificate == !key && (authority || !certificate))
        return client_identity_set (&masters->identity, NULL, certificate, key, error);
    return nexus_error_set (error, NEXUS_INVALID,
                            "--certificate needs --key FILE and --authority FILE: without a join "
                            "token, only the authority shows that the master is the right one");
}

static bool has_url (const record_strings_t *urls, const char *url)
{
    host_port_t address;
    for (size_t i = 0; i < urls->count; i++)
        if (!master_address_parse (&address, urls->items[i], 443, NULL) &&
            strcmp (master_address_text (&address, "https://").text, url) == 0)
            return true;
    return false;
}

/*  The addresses that the masters announce may not work from here, but these do. A list that has
    them all stays, with what its owner has added. */
static void keep_urls (setup_t *self)
{
    record_strings_t urls = {arena_alloc (&self->arena, ENDPOINTS_MAX * sizeof (*urls.items)), 0};
    host_port_t address;
    bool known = true;
    for (size_t i = 0; i < self->masters.endpoint_count; i++) {
        if (master_address_parse (&address, self->masters.endpoints[i], 443, NULL))
            continue;
        const char *url =
            arena_strdup (&self->arena, master_address_text (&address, "https://").text);
        known &= has_url (&self->config.master_urls, url);
        urls.items[urls.count++] = url;
    }
    if (!known)
        self->config.master_urls = urls;
}

static int ask_masters (const setup_t *self, const record_key_t *key, int64_t patience_ms,
                        arena_t *arena, enrolment_t *enrolment, nexus_error_t *error)
{
    client_t *client = client_new_for (&self->masters, error);
    if (!client)
        return -1;
    client_set_patience (client, patience_ms);
    int rc = enrol_ask (client, key, self->joined ? "" : self->host_name, arena, enrolment, error);
    client_destroy (&client);
    return rc;
}

/*  ---- the join token --------------------------------------------------------------------- */

/*  Copies the option's value. A token is then overwritten where it came from, because every user,
    and every task, can read the arguments of a process. */
static void take_token (setup_t *self)
{
    char *text = (char *)(uintptr_t)options_text (self->options, "token");
    self->token = arena_strdup (&self->arena, text);
    if (text && strncmp (text, JOIN_TOKEN_PREFIX, strlen (JOIN_TOKEN_PREFIX)) == 0)
        memset (text, '*', strlen (text));
}

/*  Reads a token from the option's value, or from the file that it names. */
static int read_token (const char *text, join_token_t *token, nexus_error_t *error)
{
    buffer_t file = {0};
    bool given = strncmp (text + strspn (text, " \t\r\n"), JOIN_TOKEN_PREFIX,
                          strlen (JOIN_TOKEN_PREFIX)) == 0;
    if (strstr (text, INVITATION_PREFIX) == text && access (text, F_OK))
        return nexus_error_set (error, NEXUS_INVALID,
                                "--token: this is an invitation for a master (nexus master "
                                "--join); nexus worker token creates a token for a worker");
    if (given)
        buffer_append (&file, text, strlen (text));
    else if (file_read (text, 4096, &file, error))
        return nexus_error_prefix (error, "--token: expected a join token (" JOIN_TOKEN_PREFIX
                                          "...) or a file that contains one: ");
    buffer_append (&file, "", 1);
    const char *word = utf8_first_word ((char *)file.data, file.size - 1, error);
    int rc = word ? join_token_parse (token, word, error) : -1;
    explicit_bzero (file.data, file.size);
    buffer_free (&file);
    return rc && !given ? nexus_error_prefix (error, "%s: ", text) : rc;
}

/*  Creates a token with the client certificate, or with the rights of this user. */
static int create_token (const setup_t *self, join_token_t *token, nexus_error_t *error)
{
    join_token_request_t request = {.uses = 1, .site = "", .valid_ms = TOKEN_VALID_MS};
    if (!*self->masters.identity.certificate && !*self->admin_dir)
        return nexus_error_set (
            error, NEXUS_INVALID,
            "a join token is missing: create one with nexus worker token, and use "
            "--token TOKEN or the variable NEXUS_JOIN_TOKEN");
    client_t *client = *self->masters.identity.certificate
                           ? client_new_for (&self->masters, error)
                           : client_new_for_dir (self->admin_dir, error);
    if (!client)
        return -1;
    client_set_patience (client, JOIN_PATIENCE_MS);
    int rc = enrol_create_join_token (client, &request, token, error);
    client_destroy (&client);
    return rc;
}

static int save_token (setup_t *self, const join_token_t *token, nexus_error_t *error)
{
    char *text = join_token_text (token);
    self->config.token = path_in (self, "join-token");
    int rc = file_write (self->config.token, text, strlen (text), error);
    join_token_text_free (&text);
    return rc;
}

/*  ---- joining ------------------------------------------------------------------------------- */

static void choose_site (setup_t *self, const enrolment_t *enrolment)
{
    const char *site = options_text (self->options, "site");
    host_port_t master;
    if (site || *enrolment->site)
        self->config.site = site ? site : enrolment->site;
    else if (strcmp (self->config.site, "default") == 0 &&
             !master_address_parse (&master, self->masters.endpoints[0], 443, NULL) &&
             *(site = site_choose (&enrolment->hint, &master, self->config.name))) {
        self->config.site = site;
        printable_print (stderr,
                         "nexus: this worker joins the site %s, because of its network; --site "
                         "chooses another one\n",
                         self->config.site);
    }
}

/*  Its owner reads this output, and would not see the failures of other people's jobs. */
static void check_python (void)
{
    char text[32] = "", *rest;
    /* NOLINTNEXTLINE(cert-env33-c): the command is a constant */
    FILE *answer = popen ("cd / && python3 -E -c 'import sys; print(*sys.version_info[:2])' "
                          "2>/dev/null </dev/null",
                          "re");
    if (!answer)
        return;
    const bool has_answered = fgets (text, sizeof (text), answer);
    pclose (answer);
    const long major = strtol (text, &rest, 10), minor = strtol (rest, NULL, 10);
    if (!has_answered)
        fprintf (stderr, "nexus: warning: this machine has no python3, so jobs in Python need an "
                         "image: install python3\n");
    else if (major == 3 && minor < 10)
        fprintf (stderr,
                 "nexus: warning: the python3 of this machine is 3.%ld, and Nexus needs 3.10. Only "
                 "jobs with an image can use Nexus here, and those with --requirements, which "
                 "fetch a newer one\n",
                 minor);
}

static int join (setup_t *self, nexus_error_t *error)
{
    join_token_t token;
    enrolment_t enrolment;
    if (self->token ? read_token (self->token, &token, error) : create_token (self, &token, error))
        return -1;
    int rc = ask_masters (self, &token.pair.public_key, JOIN_PATIENCE_MS, &self->arena, &enrolment,
                          error);
    if (!rc && !record_key_equal (&enrolment.root, &token.root_public_key))
        rc =
            nexus_error_set (error, NEXUS_DENIED,
                             "%s is a master of another cluster than the one of the join token, or "
                             "its answer was changed on its way",
                             self->masters.endpoints[0]);
    if (!rc) {
        self->config.masters.items = enrolment.masters.items;
        self->config.masters.count = enrolment.masters.count;
        if (*enrolment.name && worker_name_check (enrolment.name))
            self->config.name = enrolment.name;
        choose_site (self, &enrolment);
        check_python ();
        rc = save_token (self, &token, error);
    }
    join_token_wipe (&token);
    return rc;
}

/*  Returns whether the command has another token than the one with which the worker has joined. */
static bool has_new_token (setup_t *self)
{
    join_token_t given, used;
    nexus_error_t error;
    bool is_new =
        self->token && (read_token (self->token, &given, &error) ||
                        read_token (self->config.token, &used, &error) ||
                        !record_key_equal (&given.pair.public_key, &used.pair.public_key));
    join_token_wipe (&given);
    join_token_wipe (&used);
    return is_new;
}

static void warn_unused (const setup_t *self, const char *what, const membership_t *membership)
{
    printable_print (
        stderr,
        "nexus: warning: %s is not used, because this worker has already joined, as %s "
        "in the site %s. To join anew, stop it and delete %s\n",
        what, membership->name, membership->site, self->dir);
}

/*  The name, the site and the token count only when a worker joins. */
static void keep_identity (setup_t *self)
{
    worker_config_t *config = &self->config;
    const char *site = options_text (self->options, "site");
    buffer_t file = {0};
    membership_t membership;
    if (!file_read (path_in (self, "membership"), 4096, &file, NULL) &&
        !record_decode (&membership_record, file.data, file.size, &self->arena, &membership,
                        NULL)) {
        site = site ? site : config->site;
        if (strcmp (config->name, membership.name) != 0)
            warn_unused (self, arena_printf (&self->arena, "the name %s", config->name),
                         &membership);
        if (strcmp (site, membership.site) != 0)
            warn_unused (self, arena_printf (&self->arena, "the site %s", site), &membership);
        if (has_new_token (self))
            warn_unused (self, "the token", &membership);
        config->name = membership.name;
        config->site = membership.site;
    }
    buffer_free (&file);
}

/*  Asks whether the cluster knows this worker. The directory may be older than the cluster, if the
    cluster was created again. Returns 1 if the masters do not say yes, with their answer. */
static int ask_if_known (setup_t *self, nexus_error_t *ret_answer, nexus_error_t *error)
{
    keypair_t key;
    record_key_t id;
    enrolment_t unused;
    if (key_file_load (path_in (self, "node.key"), &key, &id, error))
        return -1;
    keypair_wipe (&key);
    return ask_masters (self, &id, CHECK_PATIENCE_MS, &self->arena, &unused, ret_answer) ? 1 : 0;
}

/*  A friend who pastes the line of another cluster wants to join that one. The former worker's files stay. */
static int make_way (setup_t *self, nexus_error_t *error)
{
    nexus_error_t answer = {0};
    if (!self->joined || !options_flag (self->options, "upgrade") || !options_text (self->options, "master") ||
        options_text (self->options, "dir") || !has_new_token (self) || find_masters (self, error) ||
        ask_if_known (self, &answer, error) != 1 || answer.code != NEXUS_DENIED)
        return 0;
    if (worker_restart_is_running (self->dir))
        return nexus_error_set (error, NEXUS_EXISTS,
                                "this machine runs a worker that this cluster does not know: stop it with Ctrl-C in "
                                "its terminal, and run this line again");
    const char *former = arena_printf (&self->arena, "%s.former-%lld", self->dir, (long long)time (NULL));
    if (rename (self->dir, former))
        return nexus_error_set (error, NEXUS_IO, "cannot rename %.300s: %s", self->dir, strerror (errno));
    printable_print (stderr, "nexus: this cluster does not know the former worker of this machine. Its files are now "
                     "in %s, which you may delete\n", former);
    record_init (&worker_config_record, &self->config);
    return choose_name (self, error) || make_dir (self, error) || read_config (self, error) ? -1 : 0;
}

static int continue_membership (setup_t *self, nexus_error_t *error)
{
    nexus_error_t answer = {0};
    const int rc = ask_if_known (self, &answer, error);
    if (rc < 0)
        return -1;
    if (rc && answer.code == NEXUS_DENIED)
        return nexus_error_set (
            error, NEXUS_DENIED,
            "the cluster does not know the worker in %.300s: it was removed, or "
            "belongs to another cluster. Delete this directory or choose "
            "another --dir, and join with a new token",
            self->dir);
    keep_identity (self);
    if (rc)
        fprintf (stderr,
                 "nexus: %s\nnexus: the worker starts, and keeps trying. If this network needs a "
                 "proxy, set https_proxy at each start\n",
                 answer.text);
    return 0;
}

/*  ---- the rest of the configuration ---------------------------------------------------------- */

/*  Returns the value of an option, or NULL. Sets *ret_all instead if the value is "all". */
static const char *read_limit (const setup_t *self, const char *name, bool *ret_all)
{
    const char *text = options_text (self->options, name);
    *ret_all = text && strcmp (text, "all") == 0;
    return *ret_all ? NULL : text;
}

static int read_cpu (setup_t *self, nexus_error_t *error)
{
    bool all;
    double *cores = &self->config.resources.cpu;
    const char *text = read_limit (self, "cpu", &all);
    *cores = all ? 0 : *cores;
    if (text && (!unit_parse_cores (text, cores) || *cores <= 0 || *cores > 65536))
        return nexus_error_set (error, NEXUS_INVALID,
                                "--cpu: expected a number of cores, or all; found \"%.60s\"", text);
    return 0;
}

static int read_memory (setup_t *self, nexus_error_t *error)
{
    bool all;
    uint64_t *bytes = &self->config.resources.memory;
    const char *text = read_limit (self, "memory", &all);
    *bytes = all ? 0 : *bytes;
    if (text && unit_parse ("bytes", text, bytes, error))
        return nexus_error_prefix (error, "--memory: ");
    if (text && *bytes && *bytes < 1 << 20)
        return nexus_error_set (error, NEXUS_INVALID,
                                "--memory: %.60s is less than 1 MiB; write the unit, as in 16GiB",
                                text);
    return 0;
}

static int read_gpus (setup_t *self, nexus_error_t *error)
{
    bool all;
    uint64_t *count = &self->config.resources.gpus;
    const char *text = read_limit (self, "gpus", &all);
    *count = text ? strtoull (text, NULL, 10) : all ? 0 : *count;
    if (text && (!*text || text[strspn (text, "0123456789")] || *count > GPUS_MAX))
        return nexus_error_set (error, NEXUS_INVALID,
                                "--gpus: expected a number up to %d, or all; found \"%.60s\"",
                                GPUS_MAX, text);
    return 0;
}

static int read_memory_limit (setup_t *self, nexus_error_t *error)
{
    const char *text = options_text (self->options, "memory-limit");
    int *mode = &self->config.tasks.memory_limit;
    if (text && (*mode = record_choice_value (&memory_limit_choices, text)) < 0)
        return nexus_error_set (error, NEXUS_INVALID,
                                "--memory-limit: expected total, enforce or warn, found \"%.60s\"",
                                text);
    return 0;
}

static int read_labels (setup_t *self, nexus_error_t *error)
{
    const char *text = options_text (self->options, "labels");
    record_map_t *labels = &self->config.labels;
    if (!text)
        return 0;
    labels->items = arena_alloc (&self->arena, 64 * sizeof (*labels->items));
    labels->count = 0;
    for (const char *at = text; *at; at += strspn (at, ",")) {
        size_t size = strcspn (at, ","), name = strcspn (at, "=,");
        if (!name || name == size || labels->count == 64)
            return nexus_error_set (error, NEXUS_INVALID,
                                    "--labels: expected up to 64 of KEY=VALUE, separated by "
                                    "commas; found \"%.80s\"",
                                    at);
        labels->items[labels->count++] =
            (record_pair_t){arena_strndup (&self->arena, at, name),
                            arena_strndup (&self->arena, at + name + 1, size - name - 1)};
        at += size;
    }
    return 0;
}

/*  With a fixed port the worker listens on all its addresses, because the given one may be that of
    a router which forwards the port. */
static int set_lane (setup_t *self, nexus_error_t *error)
{
    const char *text = options_text (self->options, "lane");
    lane_config_t *lane = &self->config.lane;
    if (!text)
        return 0;
    const char *port = strrchr (text, ':');
    lane->advertise = "";
    if (strcmp (text, "auto") == 0 || strcmp (text, "none") == 0) {
        lane->bind = text;
        return 0;
    }
    const char *endpoint = arena_printf (&self->arena, "tcp://%s", text);
    if (port && strcmp (port, ":*") == 0)
        lane->bind = endpoint;
    else if (resolve_is_reachable (endpoint)) {
        lane->bind = arena_printf (&self->arena, "tcp://*%s", port);
        lane->advertise = endpoint;
    } else
        return nexus_error_set (error, NEXUS_INVALID,
                                "--lane: expected HOST:PORT, auto or none; found \"%.80s\"", text);
    return 0;
}

/*  A command that cannot start the worker, because it runs already, must not change its settings. */
static int save_config (setup_t *self, nexus_error_t *error)
{
    int lock = node_lock_dir (self->dir, error);
    if (lock < 0)
        return -1;
    int rc = config_file_save (&worker_config_record, &self->config, self->file, error);
    close (lock);
    return rc;
}

/*  Fails after the upgrade if the owner would otherwise rely on a protection that the worker lacks. */
static int upgrade (setup_t *self, nexus_error_t *error)
{
    worker_config_t wanted = self->config;
    buffer_t changes = {0};
    if (options_flag (self->options, "service") && !worker_service_exists (self->config.name))
        return nexus_error_set (error, NEXUS_EXISTS,
                                "the worker in %.300s runs without a service: stop it first",
                                self->dir);
    if (task_options_read (self->options, &self->arena, &wanted.tasks, error) ||
        worker_restart_upgrade (self->dir, error))
        return -1;
    yaml_edit_list_changes (&worker_config_record, &self->config, &wanted, &changes);
    if (!changes.size)
        return 0;
    nexus_error_set (error, NEXUS_EXISTS,
                     "cannot change %.*s while the worker in %.300s runs: stop it, and run this "
                     "command again",
                     (int)changes.size, (const char *)changes.data, self->dir);
    buffer_free (&changes);
    return -1;
}

/*  An owner who adds a folder may not know that the new list replaces the former one. */
static void warn_of_dropped_shares (const record_strings_t *former, const record_strings_t *now)
{
    for (size_t i = 0; now->count && i < former->count; i++) {
        size_t same = 0;
        while (same < now->count && strcmp (now->items[same], former->items[i]) != 0)
            same++;
        if (same == now->count)
            printable_print (stderr, "nexus: warning: --share %s no longer applies: name all folders together\n",
                             former->items[i]);
    }
}

static int configure (setup_t *self, nexus_error_t *error)
{
    const record_strings_t shared = self->config.tasks.share;
    if (read_cpu (self, error) || read_memory (self, error) || read_gpus (self, error) ||
        read_memory_limit (self, error) || read_labels (self, error) || set_lane (self, error) ||
        task_options_read (self->options, &self->arena, &self->config.tasks, error) ||
        find_masters (self, error) ||
        (self->joined ? continue_membership (self, error) : join (self, error)))
        return -1;
    warn_of_dropped_shares (&shared, &self->config.tasks.share);
    keep_urls (self);
    return save_config (self, error);
}

/*  Joins before a service starts, so that the user sees why that fails. */
static int join_now (setup_t *self, nexus_error_t *error)
{
    keypair_t key;
    record_key_t id;
    const int lock = node_lock_dir (self->dir, error);
    if (lock < 0)
        return -1;
    log_t *log = log_new (STDERR_FILENO, false, LOG_LEVEL_WARNING, self->config.name);
    zsys_handler_set (NULL);
    const int rc = key_file_open (path_in (self, "node.key"), &key, &id, error) ||
                   node_join (&self->config, &id, path_in (self, "membership"), log, error);
    keypair_wipe (&key);
    log_destroy (&log);
    close (lock);
    return rc ? -1 : 0;
}

/*  Returns 1 if another process runs the worker. */
static int setup (setup_t *self, const char *program, nexus_error_t *error)
{
    const bool is_service = options_flag (self->options, "service");
    if (is_service && ephemeral_is_wanted (self->options))
        return nexus_error_set (error, NEXUS_INVALID,
                                "--service starts a worker again, and an ephemeral one ends for "
                                "good: choose one of them");
    if ((is_service && worker_service_check (error)) || choose_name (self, error) ||
        make_dir (self, error) || read_config (self, error) || make_way (self, error))
        return -1;
    if (options_flag (self->options, "upgrade") && worker_restart_is_running (self->dir))
        return upgrade (self, error) ? -1 : 1;
    if (configure (self, error) ||
        (is_service && (join_now (self, error) ||
                        worker_service_install (self->config.name, self->dir, program, error))))
        return -1;
    return is_service;
}

int worker_setup (const options_t *options, const char *program, char ret_config[1200],
                  nexus_error_t *error)
{
    setup_t self = {.options = options};
    arena_init (&self.arena, 0, NULL, 0);
    record_init (&worker_config_record, &self.config);
    take_token (&self);
    const int rc = setup (&self, program, error);
    snprintf (ret_config, sizeof (self.file), "%s", rc ? "" : self.file);
    if (rc < 0 && self.is_ephemeral)
        ephemeral_remove_dir (self.dir);
    else if (rc < 0 && self.dir && !options_text (options, "dir"))
        (void)rmdir (self.dir); /* if it is empty */
    if (self.token)
        explicit_bzero (self.token, strlen (self.token));
    arena_reset (&self.arena);
    return rc < 0 ? -1 : 0;
}
