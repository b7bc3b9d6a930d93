/*  context - nexus context: shows the clusters that the user can reach, and chooses one */
#include "cli/setup/context.h"

#include "cli/client/cluster_access.h"
#include "cli/common/command.h"
#include "cli/common/table.h"
#include "runtime/durable_file.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const option_t no_options[] = {{0}};

/*  Finds the directory that commands without options use; "": none. */
static void find_used (char dir[1024])
{
    if (cluster_access_find_dir (getenv ("NEXUS_DIR"), getenv ("NEXUS_CONTEXT"), dir, NULL))
        *dir = 0;
}

/*  ---- choosing one ------------------------------------------------------------------ */

/*  Replaces the link at once, so that other commands always find one. */
static int set_link (const char *link, const char *name, nexus_error_t *error)
{
    char new_link[1200];
    bool is_default = strcmp (name, CONTEXT_DEFAULT) == 0;
    snprintf (new_link, sizeof (new_link), "%s.new", link);
    (void)unlink (new_link); /* of a command that was killed */
    bool is_set = is_default ? unlink (link) == 0 || errno == ENOENT
                             : symlink (name, new_link) == 0 && rename (new_link, link) == 0;
    if (is_set && (file_flush_directory (link) == 0 || errno == ENOENT))
        return 0;
    return nexus_error_set (error, NEXUS_IO, "cannot write %s: %s", link, strerror (errno));
}

int context_use (const char *name, nexus_error_t *error)
{
    char dir[1024], link[1100];
    if (cluster_access_find_dir (NULL, name, dir, error) ||
        cluster_access_context_dir (CONTEXT_DEFAULT, dir, error))
        return -1;
    snprintf (link, sizeof (link), "%s/" CONTEXT_LINK, dir);
    return set_link (link, name, error);
}

void context_warn (const char *dir)
{
    char used[1024];
    find_used (used);
    if (strcmp (dir, used) != 0)
        fprintf (stderr,
                 "nexus: warning: here, commands use the cluster in %s, because NEXUS_DIR, "
                 "NEXUS_CONTEXT and ./nexus-cluster come first\n",
                 used);
}

static int run_use (options_t *options)
{
    char dir[1024];
    nexus_error_t error;
    const char *name = options_argument (options, 0);
    if (context_use (name, &error) || cluster_access_context_dir (name, dir, &error))
        return command_fail (&error);
    printf ("The context in use is %s\n", name);
    context_warn (dir);
    return 0;
}

/*  ---- the list ---------------------------------------------------------------------- */

typedef struct {
    table_t *table;
    char used[1024]; /* the directory that commands use here */
    bool used_shown;
    size_t rows;
} list_t;

static void add_row (list_t *self, const char *name, const char *dir)
{
    cluster_access_t access = {.endpoint_count = 0};
    nexus_error_t error;
    bool used = strcmp (dir, self->used) == 0;
    int rc = cluster_access_read (dir, &access, &error);
    table_cell (self->table, "%s", name);
    table_cell (self->table, "%s", used ? "yes" : "");
    table_cell (self->table, "%s", rc ? error.text : access.endpoints[0]);
    explicit_bzero (&access, sizeof (access));
    self->used_shown |= used;
    self->rows++;
}

/*  Adds a context if this is the name of one. */
static void add_context (list_t *self, const char *name)
{
    char dir[1024];
    if (!cluster_access_find_dir (NULL, name, dir, NULL))
        add_row (self, name, dir);
}

static int run_list (options_t *options)
{
    char dir[1024];
    nexus_error_t error;
    struct dirent **entries = NULL;
    list_t list = {.rows = 0};
    (void)options;
    if (cluster_access_context_dir (CONTEXT_DEFAULT, dir, &error))
        return command_fail (&error);
    list.table = table_new (NULL);
    table_headers (list.table, "context,in use,master");
    find_used (list.used);
    add_context (&list, CONTEXT_DEFAULT);
    int count = scandir (dir, &entries, NULL, alphasort);
    for (int i = 0; i < count; i++) {
        add_context (&list, entries[i]->d_name);
        free (entries[i]);
    }
    free (entries);
    /*  A cluster of nexus up, which has no name. */
    if (*list.used && !list.used_shown)
        add_row (&list, list.used, list.used);
    table_show (&list.table, 0);
    if (!list.rows)
        fprintf (stderr, "there are no contexts; to add one: nexus login URL\n");
    return 0;
}

const command_t command_context = {
    .name = "context",
    .summary = "List the clusters that you can use",
    .details =
        "A context is the address of a cluster and your token. nexus login creates one, and nexus "
        "logout deletes it. Commands use the context that is in use. In a directory with "
        "./nexus-cluster, which nexus up creates, they use that cluster. Before both come --dir, "
        "--context, NEXUS_DIR and NEXUS_CONTEXT, in this order.",
    .example = "nexus login https://lab.example.org:7443 --context lab\n"
               "nexus context",
    .options = no_options,
    .run = run_list,
};
const command_t command_context_use = {
    .name = "context use",
    .arguments = "NAME",
    .summary = "Use another cluster from now on",
    .details = "For one command, use --context NAME instead.",
    .example = "nexus context use lab",
    .options = no_options,
    .run = run_use,
};
