/*  own_workers - finds the workers on this machine, for the commands of its owner */
#include "cli/worker/own_workers.h"

#include "actors/node/node.h"
#include "cli/client/files.h"
#include "cli/worker/worker_restart.h"
#include "transport/identity.h"

#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef struct {
    const options_t *options;
    own_worker_fn *visit;
    const char *name; /* or NULL: any */
    size_t found, running;
    arena_t arena;
} walk_t;

/*  Returns the name in a worker's membership, or NULL. */
static const char *read_name (const char *path, arena_t *arena)
{
    buffer_t file = {0};
    membership_t membership;
    const char *name = NULL;
    if (!file_read (path, 4096, &file, NULL) &&
        !record_decode (&membership_record, file.data, file.size, arena, &membership, NULL))
        name = arena_strdup (arena, membership.name);
    buffer_free (&file);
    return name;
}

/*  Does nothing if the directory has no chosen worker. */
static int visit_one (walk_t *self, const char *dir, nexus_error_t *error)
{
    const char *name = read_name (arena_printf (&self->arena, "%s/membership", dir), &self->arena);
    if (!name || (self->name && strcmp (name, self->name) != 0))
        return 0;
    const own_worker_t worker = {.options = self->options,
                                 .name = name,
                                 .dir = dir,
                                 .runs = worker_restart_is_running (dir),
                                 .index = self->found++,
                                 .arena = &self->arena};
    self->running += worker.runs;
    return self->visit (&worker, error);
}

static int visit_all (walk_t *self, const char *dir, nexus_error_t *error)
{
    if (access (dir, R_OK | X_OK) && errno == EACCES)
        return nexus_error_set (error, NEXUS_DENIED,
                                "cannot read %.300s: run this with sudo, or as the worker's user",
                                dir);
    if (access (arena_printf (&self->arena, "%s/membership", dir), F_OK) == 0)
        return visit_one (self, dir, error);
    DIR *folders = opendir (dir);
    int rc = 0;
    if (!folders)
        return 0;
    for (const struct dirent *entry = readdir (folders); entry; entry = readdir (folders))
        if (strcmp (entry->d_name, "..") != 0 &&
            visit_one (self, arena_printf (&self->arena, "%s/%s", dir, entry->d_name), error))
            rc = -1;
    closedir (folders);
    return rc;
}

static int visit_chosen (walk_t *self, const char *dir, const char *file, nexus_error_t *error)
{
    const char *home = getenv ("HOME");
    const bool is_default = !dir && !file;
    worker_config_t config;
    if (file && node_config_load (&worker_config_record, file, NULL, &self->arena, &config, error))
        return -1;
    if (!dir)
        dir = file ? config.dir
                   : arena_printf (&self->arena, "%s/.local/share/nexus", home ? home : "");
    if (visit_all (self, dir, error) ||
        (is_default && !(self->name ? self->found : self->running) &&
         visit_all (self, PACKAGE_WORKER_DIR, error)))
        return -1;
    if (self->found)
        return 0;
    return nexus_error_set (error, NEXUS_NOT_FOUND,
                            "there is no worker%s in %.300s: repeat the --dir or --config with "
                            "which it was started",
                            self->name ? " with this name" : "", dir);
}

int own_workers_visit (const options_t *options, own_worker_fn *visit)
{
    const char *dir = options_text (options, "dir"), *file = options_text (options, "config");
    walk_t self = {.options = options, .visit = visit, .name = options_text (options, "name")};
    nexus_error_t error;
    if (dir && file)
        return command_fail_usage ("--config and --dir cannot be combined");
    const int rc = visit_chosen (&self, dir, file, &error);
    arena_reset (&self.arena);
    return rc ? command_fail (&error) : 0;
}
