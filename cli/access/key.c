/*  key - nexus key, nexus root: keys for nodes that are set up by hand */
#include "cli/common/command.h"
#include "nexus.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

static const option_t no_options[] = {{0}};

/*  "nexus key rotate" must fail. A new file with the name "rotate" would look like success. */
static bool is_verb (const char *file)
{
    return (!strcmp (file, "rotate") || !strcmp (file, "retire")) && access (file, F_OK);
}

static int run_key (options_t *options)
{
    nexus_error_t error;
    char hex[65];
    if (is_verb (options_argument (options, 0)))
        return command_fail_usage ("nexus key FILE only creates a key file; to replace the keys of "
                                   "workers, run nexus worker rotate");
    if (nexus_key_file (options_argument (options, 0), hex, &error))
        return command_fail (&error);
    command_created ("key", hex);
    puts (hex);
    return 0;
}

static int run_root (options_t *options)
{
    nexus_error_t error;
    if (is_verb (options_argument (options, 0)))
        return command_fail_usage ("nexus root FILE only creates a key file; to replace the root "
                                   "key, run nexus cluster rotate-root, and later retire-root");
    return nexus_root_file (options_argument (options, 0), &error) ? command_fail (&error) : 0;
}

const command_t command_key = {
    .name = "key",
    .arguments = "FILE",
    .summary = "Create a node's key file; print the public key",
    .details = "If FILE exists, only its public key is printed.",
    .example = "nexus key /var/lib/nexus/node.key",
    .options = no_options,
    .run = run_key,
};
const command_t command_root = {
    .name = "root",
    .arguments = "FILE",
    .summary = "Create the root key of a new cluster",
    .details = "The root key signs the membership of each worker. Every master needs a copy of "
               "FILE. If FILE exists, it is only checked.",
    .example = "nexus root /etc/nexus/root.key",
    .options = no_options,
    .run = run_root,
};
