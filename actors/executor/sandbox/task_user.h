/*  task_user - the user that tasks run as, and what root gives up in a task */
#pragma once

#include "runtime/arena.h"
#include "runtime/error.h"

#include <stdbool.h>
#include <sys/types.h>

enum { TASK_GROUPS_MAX = 256 };

/*  All zero: the worker's own user. */
typedef struct {
    const char *name, *home;
    uid_t uid;
    gid_t gid, groups[TASK_GROUPS_MAX];
    int group_count;
    bool drops_capabilities; /* if it is root */
} task_user_t;

/*  name: tasks.user. The texts are in the arena. */
int task_user_find (task_user_t *self, const char *name, arena_t *arena, nexus_error_t *error);
/*  Makes it the owner of an open file or directory. Takes a descriptor, because tasks could replace a path by a
    link to another file. Returns 0, or -1 with errno. */
int task_user_give (const task_user_t *self, int fd);

/*  Call it in a forked child. Returns 0 or an errno. */
int task_user_become (const task_user_t *self);
