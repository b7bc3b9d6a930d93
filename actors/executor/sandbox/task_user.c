/*  task_user - the user that tasks run as, and what root gives up in a task */
#include "actors/executor/sandbox/task_user.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <linux/capability.h>
#include <pwd.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

int task_user_give (const task_user_t *self, int fd)
{
    return self->name ? fchownat (fd, "", self->uid, self->gid, AT_EMPTY_PATH) : 0;
}

int task_user_find (task_user_t *self, const char *name, arena_t *arena, nexus_error_t *error)
{
    if (!name || !*name)
        return 0;
    struct passwd entry, *found = NULL;
    size_t room = 65536;
    char *text = arena_alloc (arena, room);
    if (!text || getpwnam_r (name, &entry, text, room, &found) || !found)
        return nexus_error_set (error, NEXUS_INVALID, "tasks.user: this machine has no user \"%s\"",
                                name);
    if (entry.pw_uid == geteuid ())
        return 0;
    if (geteuid ())
        return nexus_error_set (error, NEXUS_DENIED,
                                "tasks.user: only a worker that root has started can run tasks as "
                                "\"%s\": start it as root, or remove tasks.user",
                                name);
    self->group_count = TASK_GROUPS_MAX;
    if (getgrouplist (name, entry.pw_gid, self->groups, &self->group_count) < 0)
        self->group_count = TASK_GROUPS_MAX;
    self->name = entry.pw_name;
    self->home = entry.pw_dir;
    self->uid = entry.pw_uid;
    self->gid = entry.pw_gid;
    return 0;
}

/*  Makes the system calls itself. The C library's functions wait for all threads of the process,
    and a forked child does not have those threads. */
static int change_ids (const task_user_t *self)
{
    if (syscall (SYS_setgroups, self->group_count, self->groups) ||
        syscall (SYS_setresgid, self->gid, self->gid, self->gid) ||
        syscall (SYS_setresuid, self->uid, self->uid, self->uid))
        return errno;
    return 0;
}

/*  Drops the capabilities with which root could remove the sandbox, or read files and memory
    outside it. A process with fewer capabilities than a node also cannot trace the node. */
static int drop_capabilities (void)
{
    static const int dropped[] = {CAP_SYS_ADMIN,       CAP_SYS_PTRACE, CAP_SYS_MODULE,
                                  CAP_SYS_RAWIO,       CAP_SYS_BOOT,   CAP_MKNOD,
                                  CAP_DAC_READ_SEARCH, CAP_MAC_ADMIN,  CAP_MAC_OVERRIDE,
                                  CAP_PERFMON,         CAP_BPF,        CAP_CHECKPOINT_RESTORE};
    for (size_t i = 0; i < sizeof (dropped) / sizeof (dropped[0]); i++)
        if (prctl (PR_CAPBSET_READ, dropped[i], 0, 0, 0) == 1 &&
            prctl (PR_CAPBSET_DROP, dropped[i], 0, 0, 0))
            return errno;
    return 0;
}

int task_user_become (const task_user_t *self)
{
    int at_parents_death = 0;
    const pid_t parent = getppid ();
    prctl (PR_GET_PDEATHSIG, &at_parents_death);
    int rc = self->name ? change_ids (self) : 0;
    if (!rc && self->drops_capabilities && !geteuid ())
        rc = drop_capabilities ();
    /*  The kernel resets this signal when a process changes its user. */
    if (prctl (PR_SET_PDEATHSIG, at_parents_death) || getppid () != parent)
        _exit (127);
    return rc;
}
