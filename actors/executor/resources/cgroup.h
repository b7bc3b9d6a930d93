/*  cgroup - a control group (v2) for each task, below the one that was delegated to the worker

    A group belongs to its manager: systemd, Slurm, a container runtime. Write access proves nothing,
    because root has it everywhere, and a user has it in all groups of a desktop session. So the
    worker uses its group only if it is the only process in it, and

    - systemd has marked the group as delegated (Delegate=yes; the attribute user.delegate or
      trusted.delegate), or
    - the worker is not root, and its user owns the group but not the group's limits. That is the
      kernel's "Model of Delegation", and what systemd does before version 251.

    A group with controllers for its children can have no processes, so the worker moves:

        GROUP/worker            the worker and the shims
        GROUP/task-JOB.RANK-N   all processes of a task

    Source: Documentation/admin-guide/cgroup-v2.rst of Linux. Only one thread may use a tree.
*/
#pragma once

#include "actors/protocol/messages/job.h"
#include "runtime/adoption.h"

#include <sys/types.h>

typedef struct cgroup_tree cgroup_tree_t;

/*  Takes over the group of this process, and moves the process. root is the folder that has /proc
    and /sys: "", except in tests. user is the effective user. Returns NULL with the reason if the
    group cannot be used; if it was not delegated, nothing was written. */
cgroup_tree_t *cgroup_tree_new (const char *root, uid_t user, nexus_error_t *error);
/*  Accepts NULL. The process stays where it is. */
void cgroup_tree_destroy (cgroup_tree_t **self_p);

/*  Leaves the tree to the next process of a restarting worker. Accepts NULL. */
void cgroup_tree_leave (const cgroup_tree_t *self, adoption_t *adoption);
/*  Returns the tree of the former process, or NULL if that had none. Without enforces, new groups
    get no limit of memory. */
cgroup_tree_t *cgroup_tree_adopt (const adoption_t *adoption, bool enforces);

/*  The group of a task. All zero: it has none. */
typedef struct {
    char name[128];
} cgroup_t;

/*  Makes a group with these limits; memory 0: no limit. Returns a descriptor for cgroup_enter, which
    the caller closes, or -1 with an error. */
int cgroup_make (cgroup_tree_t *self, const char *job_id, uint64_t rank, const resources_t *limits,
                 cgroup_t *ret_group, nexus_error_t *error);
/*  Limits the processor time of a group, if the controller is on. */
void cgroup_limit_cpu (const cgroup_tree_t *self, const cgroup_t *group, double cores);
/*  Moves the calling process into the group. Uses system calls only. Returns false if it cannot. */
bool cgroup_enter (int fd);
/*  Returns true if the kernel has killed processes because of the group's own limit, and not because
    the machine or the worker's group was full. */
bool cgroup_hit_limit (const cgroup_tree_t *self, const cgroup_t *group);
/*  Removes a group whose processes have ended. */
void cgroup_remove (const cgroup_tree_t *self, const cgroup_t *group);
