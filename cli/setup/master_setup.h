/*  master_setup - sets up a master that is started without a configuration file

    nexus master --new and --join fill a directory, in this order:

        DIR/unfinished     says that the other files belong to a set-up that can be repeated
        DIR/node.key, DIR/root.key
        DIR/invitation     with --join: the hash of the invitation, to tell it from a later one
        DIR/api-tokens     the hash of an admin's token that is valid on this master only
        DIR/client.yaml    that token, for commands with --dir DIR
        DIR/master.yaml    from now on, no key is replaced

    The master then starts, and master_welcome.h does the rest and deletes DIR/unfinished.
    After a restore, DIR/login-pending asks it to log the user in.
*/
#pragma once

#include "actors/protocol/messages/config.h"
#include "cli/common/options.h"

#define MASTER_UNFINISHED "unfinished"
#define MASTER_LOGIN_PENDING "login-pending"

enum { MASTER_DEFAULT_PORT = 7443 };

/* clang-format off */
#define MASTER_OPTIONS \
    {"new", 0, "HOST[:PORT]", .group = "Without a configuration file", \
     .doc = "Start a new cluster. Other machines reach this one at HOST. Default port: 7443."}, \
    {"join", 0, "HOST[:PORT]", .group = "Without a configuration file", \
     .doc = "Join a cluster as the master at HOST. nexus master invite prints the whole command."}, \
    {"master", 'm', "URL", .group = "Without a configuration file", \
     .doc = "With --join: ask this master. Separate several with commas."}, \
    {"token", 't', "TOKEN", {"NEXUS_INVITATION"}, .group = "Without a configuration file", .is_secret = true, \
     .doc = "With --join: use this invitation, or the one in this file."}, \
    {"api-name", 0, "NAME", .group = "Without a configuration file", \
     .doc = "Add this DNS name to the certificate, such as one name for all masters. Can be repeated."}, \
    {"dir", 'd', "DIR", .group = "Without a configuration file", \
     .doc = "Keep its files in DIR. Default: ~/.local/share/nexus/master.d."}
/* clang-format on */

/*  Fails if DIR has a master's key, but its configuration names a directory that has none. This
    happens when the files are copied to another place. */
int master_setup_check_dir (const char *dir, const master_config_t *config, nexus_error_t *error);

/*  Prepares the directory, or checks that the options fit the master that it has. The options'
    table must include MASTER_OPTIONS. With --join it blocks until a master has answered. Returns -1
    with the reason. */
int master_setup (const options_t *options, char ret_dir[1024], nexus_error_t *error);
