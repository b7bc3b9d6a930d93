/*  cgroup - a control group (v2) for each task, below the one that was delegated to the worker */
#include "actors/executor/resources/cgroup.h"

#include "actors/executor/resources/kernel_file.h"
#include "actors/protocol/messages/adopted.h"
#include "runtime/memory.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

enum {
    WEIGHT_PER_CORE = 100,
    WEIGHT_MAX = 10000,
    WORKER_WEIGHT = 1000 /* heartbeats and aggregators must not wait for busy ranks */
};

struct cgroup_tree {
    int dir;
    bool has_cpu;
    bool only_warns;
    uint64_t made; /* makes the names unique */
};

static int open_to_write (int dir, const char *group, const char *file)
{
    char path[200];
    snprintf (path, sizeof (path), "%s/%s", group, file);
    /*  The kernel never creates a file here, but the plain folder of a test does. */
    return openat (dir, path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
}

/*  Returns -1 with errno on failure. */
static int set_text (int dir, const char *group, const char *file, const char *text)
{
    int fd = open_to_write (dir, group, file);
    if (fd < 0)
        return -1;
    int rc = write (fd, text, strlen (text)) < 0 ? -1 : 0, reason = errno;
    close (fd);
    errno = reason;
    return rc;
}

static int set_number (int dir, const char *group, const char *file, uint64_t number)
{
    char text[24];
    snprintf (text, sizeof (text), "%" PRIu64, number);
    return set_text (dir, group, file, text);
}

/*  ---- the worker's group ---------------------------------------------------------------- */

/*  Returns the directory of this process's group, or -1. */
static int open_own_group (const char *root)
{
    char path[KERNEL_FILE_MAX + 100], text[KERNEL_FILE_MAX];
    snprintf (path, sizeof (path), "%s/proc/self/cgroup", root);
    kernel_file_read (AT_FDCWD, path, text);
    const char *group = kernel_file_find (text, "0::");
    if (!group || *group != '/' || strstr (group, "/.."))
        return -1;
    snprintf (path, sizeof (path), "%s/sys/fs/cgroup%.*s", root, (int)strcspn (group, "\n"), group);
    return open (path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
}

static bool has_controller (int dir, const char *name)
{
    char text[KERNEL_FILE_MAX];
    kernel_file_read (dir, "cgroup.controllers", text);
    for (char *rest = text; rest;)
        if (strcmp (strsep (&rest, " \n"), name) == 0)
            return true;
    return false;
}

static bool has_mark (int dir, const char *name)
{
    char value[2];
    return fgetxattr (dir, name, value, sizeof (value)) == 1 && *value == '1';
}

static bool owns (int dir, const char *name, uid_t user)
{
    struct stat status;
    return fstatat (dir, name, &status, 0) == 0 && status.st_uid == user;
}

static bool is_delegated (int dir, uid_t user)
{
    return has_mark (dir, "user.delegate") || has_mark (dir, "trusted.delegate") ||
           (user != 0 && owns (dir, ".", user) && owns (dir, "cgroup.procs", user) &&
            owns (dir, "cgroup.subtree_control", user) && !owns (dir, "memory.max", user));
}

static bool is_alone (int dir)
{
    char text[KERNEL_FILE_MAX], own[24];
    kernel_file_read (dir, "cgroup.procs", text);
    snprintf (own, sizeof (own), "%d\n", (int)getpid ());
    return strcmp (text, own) == 0;
}

/*  Returns why the group must not be used, or NULL. */
static const char *find_obstacle (int dir, uid_t user)
{
    if (dir < 0 || !has_controller (dir, "memory"))
        return "the worker is not in a cgroup v2 with the memory controller";
    if (!is_delegated (dir, user))
        return "the worker's cgroup is not delegated to it (systemd: Delegate=yes)";
    return is_alone (dir) ? NULL : "other processes are in the worker's cgroup";
}

static int take_over (int dir, nexus_error_t *error)
{
    if ((mkdirat (dir, "worker", 0755) == 0 || errno == EEXIST) &&
        set_text (dir, "worker", "cgroup.procs", "0") == 0 &&
        set_text (dir, ".", "cgroup.subtree_control", "+memory") == 0)
        return 0;
    return nexus_error_set (error, NEXUS_IO, "cannot divide the worker's cgroup: %s",
                            strerror (errno));
}

cgroup_tree_t *cgroup_tree_new (const char *root, uid_t user, nexus_error_t *error)
{
    int dir = open_own_group (root);
    const char *obstacle = find_obstacle (dir, user);
    if (obstacle ? nexus_error_set (error, NEXUS_DENIED, "%s", obstacle) : take_over (dir, error)) {
        if (dir >= 0)
            close (dir);
        return NULL;
    }
    cgroup_tree_t *self = memory_new (sizeof (*self));
    self->dir = dir;
    self->has_cpu = has_controller (dir, "cpu") &&
                    set_text (dir, ".", "cgroup.subtree_control", "+memory +cpu") == 0;
    if (self->has_cpu)
        set_number (dir, "worker", "cpu.weight", WORKER_WEIGHT);
    return self;
}

void cgroup_tree_destroy (cgroup_tree_t **self_p)
{
    if (*self_p)
        close ((*self_p)->dir);
    free (*self_p);
    *self_p = NULL;
}

void cgroup_tree_leave (const cgroup_tree_t *self, adoption_t *adoption)
{
    if (self)
        adoption_put (
            adoption, &adopted_cgroups_record,
            &(adopted_cgroups_t){adoption_put_fd (adoption, self->dir), self->has_cpu, self->made});
}

cgroup_tree_t *cgroup_tree_adopt (const adoption_t *adoption, bool enforces)
{
    message_t *item = adoption_find (adoption, &adopted_cgroups_record, 0);
    if (!item)
        return NULL;
    const adopted_cgroups_t *former = item->body;
    cgroup_tree_t *self = memory_new (sizeof (*self));
    *self = (cgroup_tree_t){.dir = adoption_take_fd (adoption, former->dir),
                            .has_cpu = former->has_cpu,
                            .only_warns = !enforces,
                            .made = former->made};
    message_release (&item);
    return self;
}

/*  ---- the groups of tasks --------------------------------------------------------------- */

static int set_limits (const cgroup_tree_t *self, const char *name, const resources_t *limits)
{
    if (self->has_cpu)
        set_number (self->dir, name, "cpu.weight",
                    (uint64_t)fmin (fmax (round (limits->cpu * WEIGHT_PER_CORE), 1), WEIGHT_MAX));
    if (!limits->memory || self->only_warns)
        return 0;
    set_number (self->dir, name, "memory.swap.max", 0); /* missing if swap is not accounted */
    set_number (self->dir, name, "memory.oom.group", 1);
    return set_number (self->dir, name, "memory.max", limits->memory);
}

int cgroup_make (cgroup_tree_t *self, const char *job_id, uint64_t rank, const resources_t *limits,
                 cgroup_t *ret_group, nexus_error_t *error)
{
    cgroup_t group;
    snprintf (group.name, sizeof (group.name), "task-%.63s.%" PRIu64 "-%" PRIu64, job_id, rank,
              ++self->made);
    bool is_made = mkdirat (self->dir, group.name, 0755) == 0;
    int fd = is_made && set_limits (self, group.name, limits) == 0
                 ? open_to_write (self->dir, group.name, "cgroup.procs")
                 : -1;
    if (fd >= 0) {
        *ret_group = group;
        return fd;
    }
    nexus_error_set (error, NEXUS_IO, "cannot make the cgroup %s: %s", group.name,
                     strerror (errno));
    if (is_made)
        cgroup_remove (self, &group);
    return -1;
}

void cgroup_limit_cpu (const cgroup_tree_t *self, const cgroup_t *group, double cores)
{
    if (self->has_cpu &&
        cores > 0) /* microseconds in the default period; the kernel's least is 1 ms */
        set_number (self->dir, group->name, "cpu.max", (uint64_t)fmax (cores * 100000, 1000));
}

bool cgroup_enter (int fd)
{
    return write (fd, "0", 1) == 1;
}

bool cgroup_hit_limit (const cgroup_tree_t *self, const cgroup_t *group)
{
    char path[200], text[KERNEL_FILE_MAX];
    if (!*group->name)
        return false;
    snprintf (path, sizeof (path), "%s/memory.events", group->name);
    kernel_file_read (self->dir, path, text);
    return kernel_file_number (text, "oom ") && kernel_file_number (text, "oom_kill ");
}

void cgroup_remove (const cgroup_tree_t *self, const cgroup_t *group)
{
    if (*group->name)
        unlinkat (self->dir, group->name, AT_REMOVEDIR);
}
