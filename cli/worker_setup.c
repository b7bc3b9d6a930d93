/*  worker_setup - sets up a worker that is started without a configuration file */
#include "cli/worker_setup.h"

#include "actors/node/key_file.h"
#include "actors/node/node.h"
#include "actors/protocol/invitation.h"
#include "cli/command.h"
#include "cli/enrol.h"
#include "cli/files.h"
#include "cli/setup/master_address.h"
#include "cli/printable.h"
#include "cli/site_choice.h"
#include "runtime/first_word.h"
#include "runtime/record/units.h"
#include "transport/resolve.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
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
    worker_config_t last; /* of the last start, if the worker has joined */
    char *token;          /* the option's value, or NULL */
    char file[1200];      /* DIR/worker.yaml */
    cluster_access_t masters;
    char admin_dir[1024]; /* of a client.yaml on this machine; "": none */
} setup_t;

static const char *path_in (setup_t *self, const char *name)
{
    return arena_printf (&self->arena, "%s/%s", self->config.dir, name);
}

/*  ---- name and directory --------------------------------------------------------------- */

static int choose_name (setup_t *self, nexus_error_t *error)
{
    char host[256] = "";
    const char *name = options_text (self->options, "name");
    if (!name && gethostname (host, sizeof (host) - 1) == 0)
        host[strcspn (host, ".")] = 0;
    name = name ? name : arena_strdup (&self->arena, host);
    self->config.name = name;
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
    self->config.dir =
        dir ? dir
            : arena_printf (&self->arena, "%s/.local/share/nexus/%s", home, self->config.name);
    if (strlen (self->config.dir) > 1024)
        return nexus_error_set (error, NEXUS_INVALID, "--dir: the path is longer than 1024 bytes");
    snprintf (self->file, sizeof (self->file), "%s/worker.yaml", self->config.dir);
    return file_make_dirs (self->config.dir, error);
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
    for (size_t i = 0; !url && i < self->last.master_urls.count; i++)
        cluster_access_add_endpoint (&admin, self->last.master_urls.items[i]);
    if (cluster_access_find_dir (getenv ("NEXUS_DIR"), getenv ("NEXUS_CONTEXT"), self->admin_dir,
                                 error) ||
        (!url && !admin.endpoint_count && *self->admin_dir &&
         cluster_access_read (self->admin_dir, &admin, error)))
        return -1;
    if (!url && !admin.endpoint_count)
        return nexus_error_set (error, NEXUS_INVALID,
                                "no master is named: use --master https://HOST:PORT, or --config "
                                "FILE");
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

/*  The addresses that the masters announce may not work from here, but these do. */
static void keep_urls (setup_t *self)
{
    record_strings_t *urls = &self->config.master_urls;
    host_port_t address;
    urls->items = arena_alloc (&self->arena, ENDPOINTS_MAX * sizeof (*urls->items));
    for (size_t i = 0; i < self->masters.endpoint_count; i++)
        if (!master_address_parse (&address, self->masters.endpoints[i], 443, NULL))
            urls->items[urls->count++] =
                arena_strdup (&self->arena, master_address_text (&address, "https://").text);
}

static int ask_masters (const setup_t *self, const record_key_t *key, int64_t patience_ms,
                        arena_t *arena, enrolment_t *enrolment, nexus_error_t *error)
{
    client_t *client = client_new_for (&self->masters, error);
    if (!client)
        return -1;
    client_set_patience (client, patience_ms);
    int rc = enrol_ask (client, key, arena, enrolment, error);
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
    else if (command_read_file (text, 4096, &file, error))
        return nexus_error_prefix (error, "--token: expected a join token (" JOIN_TOKEN_PREFIX
                                          "...) or a file that contains one: ");
    buffer_append (&file, "", 1);
    int rc = join_token_parse (token, first_word ((char *)file.data, file.size - 1), error);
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
    if (site || *enrolment->site)
        self->config.site = site ? site : enrolment->site;
    else if (*enrolment->hint.site) {
        self->config.site = site_choose (&enrolment->hint);
        printable_print (stderr,
                         "nexus: this worker joins the site %s, because of its network; --site "
                         "chooses another one\n",
                         self->config.site);
    }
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
        choose_site (self, &enrolment);
        rc = save_token (self, &token, error);
    }
    join_token_wipe (&token);
    return rc;
}

/*  Keeps the masters of the last start. The worker also has their current list in DIR/masters. The
    directory may be older than the cluster, if the cluster was created again. */
static int continue_membership (setup_t *self, nexus_error_t *error)
{
    const worker_config_t *last = &self->last;
    keypair_t key;
    record_key_t id;
    enrolment_t unused;
    nexus_error_t answer = {0};
    if (key_file_load (path_in (self, "node.key"), &key, &id, error))
        return -1;
    keypair_wipe (&key);
    self->config.masters.items = last->masters.items;
    self->config.masters.count = last->masters.count;
    self->config.token = last->token;
    self->config.site = last->site; /* its membership contains it */
    int rc = ask_masters (self, &id, CHECK_PATIENCE_MS, &self->arena, &unused, &answer);
    if (rc && answer.code == NEXUS_DENIED)
        return nexus_error_set (
            error, NEXUS_DENIED,
            "the cluster does not know the worker in %.300s: it was removed, or "
            "belongs to another cluster. Delete this directory or choose "
            "another --dir, and join with a new token",
            self->config.dir);
    if (rc)
        fprintf (stderr,
                 "nexus: %s\nnexus: the worker starts, and keeps trying. If this network needs a "
                 "proxy, set https_proxy at each start\n",
                 answer.text);
    return 0;
}

/*  ---- the rest of the configuration ---------------------------------------------------------- */

static int read_resources (setup_t *self, nexus_error_t *error)
{
    resources_t *resources = &self->config.resources;
    const char *cpu = options_text (self->options, "cpu"),
               *memory = options_text (self->options, "memory");
    resources->cpu = 0;
    resources->gpus = options_number (self->options, "gpus");
    if (cpu &&
        (!unit_parse_cores (cpu, &resources->cpu) || resources->cpu <= 0 || resources->cpu > 65536))
        return nexus_error_set (error, NEXUS_INVALID,
                                "--cpu: expected a number of cores, found \"%.60s\"", cpu);
    return memory && unit_parse ("bytes", memory, &resources->memory, error)
               ? nexus_error_prefix (error, "--memory: ")
               : 0;
}

static int read_memory_limit (setup_t *self, nexus_error_t *error)
{
    const char *text = options_text (self->options, "memory-limit");
    bool warns = text && strcmp (text, "warn") == 0;
    if (text && !warns && strcmp (text, "enforce") != 0)
        return nexus_error_set (error, NEXUS_INVALID,
                                "--memory-limit: expected enforce or warn, found \"%.60s\"", text);
    self->config.tasks.memory_limit = warns ? MEMORY_LIMIT_WARN : MEMORY_LIMIT_ENFORCE;
    return 0;
}

static int read_labels (setup_t *self, nexus_error_t *error)
{
    const char *text = options_text (self->options, "labels");
    record_map_t *labels = &self->config.labels;
    labels->items = arena_alloc (&self->arena, 64 * sizeof (*labels->items));
    labels->count = 0;
    for (const char *at = text ? text : ""; *at; at += strspn (at, ",")) {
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
    const char *text = options_text (self->options, "lane"), *port = strrchr (text, ':');
    lane_config_t *lane = &self->config.lane;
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

static int setup (setup_t *self, nexus_error_t *error)
{
    if (choose_name (self, error) || make_dir (self, error) || read_resources (self, error) ||
        read_memory_limit (self, error) || read_labels (self, error) || set_lane (self, error))
        return -1;
    bool joined = access (path_in (self, "membership"), F_OK) == 0;
    if ((joined && node_config_load (&worker_config_record, self->file, NULL, &self->arena,
                                     &self->last, error)) ||
        find_masters (self, error) ||
        (joined ? continue_membership (self, error) : join (self, error)))
        return -1;
    keep_urls (self);
    if (joined && !options_text (self->options, "memory-limit")) /* an upgrade kills no rank */
        self->config.tasks.memory_limit = self->last.tasks.memory_limit;
    return file_write_record (&worker_config_record, &self->config, self->file, error);
}

int worker_setup (const options_t *options, char ret_config[1200], nexus_error_t *error)
{
    setup_t self = {.options = options};
    arena_init (&self.arena, 0, NULL, 0);
    record_init (&worker_config_record, &self.config);
    take_token (&self);
    int rc = setup (&self, error);
    if (!rc)
        memcpy (ret_config, self.file, sizeof (self.file));
    if (self.token)
        explicit_bzero (self.token, strlen (self.token));
    arena_reset (&self.arena);
    return rc;
}
