/*  master_setup - sets up a master that is started without a configuration file */
#include "cli/setup/master_setup.h"

#include "actors/node/node.h"
#include "cli/client/files.h"
#include "cli/client/master_address.h"
#include "cli/client/printable.h"
#include "cli/common/command.h"
#include "cli/setup/config_file.h"
#include "cli/setup/master_access.h"
#include "cli/setup/master_join.h"
#include "cli/common/same_file.h"
#include "transport/listener.h"

#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define OTHER_DIR "to set up another master, choose another --dir"

enum { NAMES_MAX = 16 }; /* of api.names */

typedef struct {
    const options_t *options;
    arena_t arena;
    const char *dir;
    const char *option; /* "new" or "join"; NULL: neither */
    bool joins;
    host_port_t address;
    int listener; /* at its port, until the master starts; -1: none */
    master_join_t join;
    master_config_t config;
} setup_t;

static const char *path_in (setup_t *self, const char *name)
{
    return arena_printf (&self->arena, "%s/%s", self->dir, name);
}

static bool has_file (setup_t *self, const char *name)
{
    return access (path_in (self, name), F_OK) == 0;
}

/*  ---- options --------------------------------------------------------------------------- */

static int choose_dir (setup_t *self, nexus_error_t *error)
{
    const char *dir = options_text (self->options, "dir"), *home = getenv ("HOME");
    char here[1024];
    if (dir ? !*dir : !(home && *home))
        return nexus_error_set (error, NEXUS_INVALID, "%s",
                                dir ? "--dir: the path is empty"
                                    : "--dir DIR is required, because HOME is not set");
    /*  A worker's directory has the name of its machine, which has no dot. */
    self->dir = dir ? dir : arena_printf (&self->arena, "%s/.local/share/nexus/master.d", home);
    if (*self->dir != '/' && getcwd (here, sizeof (here)))
        self->dir = arena_printf (&self->arena, "%s/%s", here, self->dir);
    return strlen (self->dir) <= 900
               ? 0
               : nexus_error_set (error, NEXUS_INVALID, "--dir: the path is longer than 900 bytes");
}

static int read_options (setup_t *self, nexus_error_t *error)
{
    const options_t *options = self->options;
    self->joins = options_text (options, "join");
    self->option = self->joins ? "join" : options_text (options, "new") ? "new" : NULL;
    if (self->option && master_address_parse (&self->address, options_text (options, self->option),
                                              MASTER_DEFAULT_PORT, error))
        return nexus_error_prefix (error, "--%s: ", self->option);
    if (self->joins && master_join_read (&self->join, options, error))
        return -1;
    return choose_dir (self, error);
}

static int add_name (setup_t *self, const char *name, nexus_error_t *error)
{
    record_strings_t *names = &self->config.api.names;
    const char **items = arena_alloc (&self->arena, (names->count + 1) * sizeof (*items));
    for (size_t i = 0; i < names->count; i++)
        if (strcmp (items[i] = names->items[i], name) == 0)
            return 0;
    if (names->count == NAMES_MAX)
        return nexus_error_set (error, NEXUS_INVALID, "--api-name: a master has at most %d names",
                                NAMES_MAX);
    items[names->count++] = arena_strdup (&self->arena, name);
    names->items = items;
    return 0;
}

static int add_given_names (setup_t *self, nexus_error_t *error)
{
    const char *text;
    host_port_t name;
    for (size_t i = 0; (text = options_repeated (self->options, "api-name", i)); i++) {
        if (master_address_parse (&name, text, 0, NULL) || name.port)
            return nexus_error_set (error, NEXUS_INVALID,
                                    "--api-name: expected one DNS name or address, without a port; "
                                    "found \"%.200s\"",
                                    text);
        if (add_name (self, name.host, error))
            return -1;
    }
    return 0;
}

/*  ---- the address ------------------------------------------------------------------------ */

/*  Checks that the master can listen, and lets the cluster test the port. Replaces port 0 by a free one. */
static int try_port (setup_t *self, nexus_error_t *error)
{
    host_port_t other = self->address;
    uint16_t port = other.port;
    listener_config_t config = {"*", port, "the master", "its network", "the port"};
    self->listener = listener_open (&config, &self->address.port, error);
    if (self->listener >= 0)
        return 0;
    other.port = port == MASTER_DEFAULT_PORT ? 8443 : MASTER_DEFAULT_PORT;
    const char *advice = arena_printf (&self->arena, "choose another port: --%s %s", self->option,
                                       master_address_text (&other, "").text);
    if (error->code == NEXUS_EXISTS)
        return nexus_error_set (
            error, NEXUS_EXISTS,
            "another program uses port %u (ss -ltnp shows which): stop it, or %s", port, advice);
    if (port && port < 1024)
        return nexus_error_set (error, NEXUS_DENIED,
                                "this user may not listen on port %u: permit it with sudo sysctl "
                                "net.ipv4.ip_unprivileged_port_start=%u, or %s",
                                port, port, advice);
    return -1;
}

/*  Nodes, REST and gRPC all come in at the port of the API, so no other port can be in the way. */
static void set_address (setup_t *self, peer_config_t *own)
{
    own->endpoint =
        arena_strdup (&self->arena, master_address_text (&self->address, "tcp://").text);
    own->api = arena_strdup (&self->arena, master_address_text (&self->address, "https://").text);
    self->config.api.port = self->config.api.grpc_port = self->address.port;
}

static int write_config (setup_t *self, nexus_error_t *error)
{
    return config_file_save (&master_config_record, &self->config, path_in (self, "master.yaml"),
                             error);
}

/*  Returns the content of DIR/invitation. */
static const char *invitation_line (setup_t *self)
{
    char hex[65];
    record_key_t hash = invitation_hash (&self->join.invitation.secret, NULL);
    key_to_hex (&hash, hex);
    return arena_printf (&self->arena, "%s\n", hex);
}

/*  ---- a new directory ---------------------------------------------------------------------- */

/*  Fails if the directory has files of a node that this command has not written. */
static int check_unused (setup_t *self, nexus_error_t *error)
{
    static const char *const names[] = {"log",      "ledger",     "worker.yaml", "node.key",
                                        "root.key", "api-tokens", "client.yaml"};
    size_t count = has_file (self, MASTER_UNFINISHED) ? 3 : sizeof (names) / sizeof (names[0]);
    for (size_t i = 0; i < count; i++)
        if (has_file (self, names[i]))
            return nexus_error_set (error, NEXUS_EXISTS,
                                    "%.250s belongs to another node: start that one with its "
                                    "--config FILE; " OTHER_DIR,
                                    path_in (self, names[i]));
    return 0;
}

/*  Takes the masters and the names of the cluster. own stays the first master of the list. */
static int join_cluster (setup_t *self, const keypair_t *key, cluster_root_t *ret_root,
                         nexus_error_t *error)
{
    master_join_result_t result;
    peer_config_t *own = self->config.masters.items;
    if (master_join_ask (&self->join, self->dir, key, own, &self->arena, &result, ret_root, error))
        return -1;
    peer_config_t *peers = arena_alloc (&self->arena, (result.masters.count + 1) * sizeof (*peers));
    self->config.masters.items = peers;
    peers[0] = *own;
    for (size_t i = 0; i < result.masters.count; i++)
        if (!record_key_equal (&result.masters.items[i].key, &own->key))
            peers[self->config.masters.count++] = result.masters.items[i];
    for (size_t i = 0; i < result.names.count; i++)
        if (add_name (self, result.names.items[i], error))
            return -1;
    return 0;
}

/*  The key of an interrupted set-up stays, because an invitation may be bound to it. */
static int write_keys (setup_t *self, nexus_error_t *error)
{
    keypair_t key;
    cluster_root_t root;
    if (keypair_load_or_generate (&key, path_in (self, "node.key"), error))
        return -1;
    self->config.masters.items[0].key = key.public_key;
    int rc = self->joins ? join_cluster (self, &key, &root, error) : 0;
    if (!self->joins)
        cluster_root_generate (&root);
    if (rc == 0) {
        (void)unlink (self->config.root);
        rc = cluster_root_save (&root, self->config.root, error);
    }
    cluster_root_wipe (&root);
    keypair_wipe (&key);
    return rc;
}

/*  Deletes what a first attempt has written before the cluster refused it. */
static void remove_attempt (setup_t *self)
{
    static const char *const names[] = {"node.key", MASTER_UNFINISHED, "node.lock"};
    for (size_t i = 0; i < sizeof (names) / sizeof (names[0]); i++)
        (void)unlink (path_in (self, names[i]));
    (void)rmdir (self->dir);
}

static int fill_dir (setup_t *self, nexus_error_t *error)
{
    bool is_first = !has_file (self, MASTER_UNFINISHED);
    if (has_file (self, "master.yaml"))
        return nexus_error_set (error, NEXUS_EXISTS, "another command has just set up %.300s",
                                self->dir);
    if (file_write (path_in (self, MASTER_UNFINISHED), "", 0, error))
        return -1;
    if (write_keys (self, error)) {
        if (is_first && self->join.refused)
            remove_attempt (self);
        return -1;
    }
    /*  These keep the keys out of a job that is submitted from above, and out of git. */
    static const char *const rules[] = {".nexusignore", ".gitignore"};
    for (size_t i = 0; i < sizeof (rules) / sizeof (*rules); i++)
        if (!has_file (self, rules[i]) && file_write (path_in (self, rules[i]), "*\n", 2, error))
            return -1;
    const char *line = invitation_line (self);
    if (self->joins && file_write (path_in (self, "invitation"), line, strlen (line), error))
        return -1;
    return master_access_write (self->dir, &self->config, error) || write_config (self, error) ? -1
                                                                                               : 0;
}

static int create (setup_t *self, nexus_error_t *error)
{
    master_config_t *config = &self->config;
    peer_config_t *own = arena_alloc (&self->arena, sizeof (*own));
    if (!self->option)
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "%.250s has no master: start a cluster with nexus master --new "
                                "HOST, or name a master with --dir DIR or --config FILE",
                                self->dir);
    record_init (&master_config_record, config);
    if (add_given_names (self, error) || check_unused (self, error) || try_port (self, error) ||
        (self->joins && master_join_find (&self->join, &self->arena, error)))
        return -1;
    *own = (peer_config_t){.name = self->joins ? self->join.invitation.name : "m1"};
    set_address (self, own);
    config->name = own->name;
    config->dir = self->dir;
    config->root = path_in (self, "root.key");
    config->join = self->joins;
    config->bind = "tcp://127.0.0.1:0";
    config->api.bind = "*";
    config->masters.items = own;
    config->masters.count = 1;
    int lock = file_make_dirs (self->dir, error) ? -1 : node_lock_dir (self->dir, error);
    if (lock < 0)
        return -1;
    int rc = fill_dir (self, error);
    close (lock);
    return rc;
}

/*  ---- a directory that has a master -------------------------------------------------------- */

/*  Fails if the command asks for another master than the one in the directory. */
static int check_same_master (setup_t *self, nexus_error_t *error)
{
    const invitation_t *invitation = &self->join.invitation;
    cluster_root_t root = {.public_key = {{0}}};
    if (self->joins && cluster_root_load (&root, self->config.root, error))
        return -1;
    bool other_cluster = self->joins && !record_key_equal (&root.public_key, &invitation->root);
    cluster_root_wipe (&root);
    if (!other_cluster &&
        (self->joins ? strcmp (self->config.name, invitation->name) == 0 : !self->config.join))
        return 0;
    return nexus_error_set (error, NEXUS_EXISTS,
                            "%.200s has the master %s of %s cluster: to start it, leave out "
                            "--%s; " OTHER_DIR,
                            self->dir, self->config.name, other_cluster ? "another" : "an existing",
                            self->option);
}

/*  Fails if the invitation asks for a new master. Only a name that is not a member can be invited,
    so the files are then those of a removed master. */
static int check_invitation (setup_t *self, nexus_error_t *error)
{
    buffer_t used = {0};
    bool known = !file_read (path_in (self, "invitation"), 4096, &used, NULL);
    buffer_append (&used, "", 1);
    bool is_new = known && strcmp ((const char *)used.data, invitation_line (self)) != 0;
    buffer_free (&used);
    bool has_state = has_file (self, MASTER_UNFINISHED) ||
                     !access (arena_printf (&self->arena, "%s/log", self->config.dir), F_OK);
    if (is_new || !has_state)
        return nexus_error_set (
            error, NEXUS_EXISTS,
            "%.250s has the files of a former master %s, %s. To join with a new "
            "invitation, delete this directory, and repeat the command",
            self->dir, self->config.name,
            is_new ? "which has used another invitation" : "but not its Raft log");
    if (!known) /* an earlier release has set it up */
        printable_print (
            stderr,
            "nexus: warning: the invitation is not used, because %s has already joined. "
            "If it was removed since then, stop it, delete %s, and repeat the command\n",
            self->config.name, self->dir);
    return 0;
}

/*  A mistyped address can be corrected until the set-up has finished. Returns 1 if it was. */
static int check_address (setup_t *self, nexus_error_t *error)
{
    peer_config_t *own = self->config.masters.items;
    host_port_t known = {.port = 0};
    for (size_t i = 0; i < self->config.masters.count; i++)
        if (strcmp (self->config.masters.items[i].name, self->config.name) == 0)
            own = &self->config.masters.items[i];
    (void)master_address_parse (&known, own->api ? own->api : "", 443, NULL);
    if (strcmp (known.host, self->address.host) == 0 &&
        (!self->address.port || self->address.port == known.port))
        return 0;
    if (!has_file (self, MASTER_UNFINISHED))
        return nexus_error_set (error, NEXUS_EXISTS,
                                "%.200s has the master at %.100s: to start it, leave out --%s; to "
                                "change its address, edit master.yaml there; " OTHER_DIR,
                                self->dir, own->api, self->option);
    int lock = node_lock_dir (self->dir, error); /* fails while the master runs */
    if (lock < 0)
        return -1;
    int rc = try_port (self, error);
    set_address (self, own);
    rc = rc || master_access_write (self->dir, &self->config, error) ? -1 : 1;
    close (lock);
    return rc;
}

int master_setup_check_dir (const char *dir, const master_config_t *config, nexus_error_t *error)
{
    char here[1100], there[1100];
    (void)snprintf (here, sizeof (here), "%s/node.key", dir);
    (void)snprintf (there, sizeof (there), "%s/node.key", config->dir);
    if (access (here, F_OK) || !access (there, F_OK))
        return 0;
    return nexus_error_set (error, NEXUS_INVALID,
                            "the master's key is in %.200s, but its configuration names the "
                            "directory %.200s: correct dir and root there",
                            dir, config->dir);
}

static int resume (setup_t *self, nexus_error_t *error)
{
    if (node_config_load (&master_config_record, path_in (self, "master.yaml"), NULL, &self->arena,
                          &self->config, error) ||
        master_setup_check_dir (self->dir, &self->config, error))
        return -1;
    if (!is_same_file (self->dir, self->config.dir))
        printable_print (stderr, "nexus: this master runs in %s, as %s/master.yaml says\n",
                         self->config.dir, self->dir);
    size_t names = self->config.api.names.count;
    if (add_given_names (self, error) || (self->option && check_same_master (self, error)) ||
        (self->joins && check_invitation (self, error)))
        return -1;
    int moved = self->option ? check_address (self, error) : 0;
    if (moved < 0 || (has_file (self, MASTER_LOGIN_PENDING) &&
                      master_access_write (self->dir, &self->config, error)))
        return -1;
    return moved || self->config.api.names.count > names ? write_config (self, error) : 0;
}

int master_setup (const options_t *options, char ret_dir[1024], nexus_error_t *error)
{
    setup_t self = {.options = options, .listener = -1};
    if (sodium_init () < 0)
        return nexus_error_set (error, NEXUS_IO, "cannot initialize libsodium");
    arena_init (&self.arena, 0, NULL, 0);
    int rc = read_options (&self, error);
    if (rc == 0)
        rc = has_file (&self, "master.yaml") ? resume (&self, error) : create (&self, error);
    if (rc == 0)
        snprintf (ret_dir, 1024, "%s", self.dir);
    if (self.listener >= 0)
        close (self.listener);
    sodium_memzero (&self.join, sizeof (self.join));
    arena_reset (&self.arena);
    return rc;
}
