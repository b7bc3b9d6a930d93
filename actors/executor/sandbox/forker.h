/*  forker - forks children into a Landlock domain, and into namespaces

    Landlock restricts a thread. So a thread of its own forks the tasks that may signal and trace each other,
    and the worker stays unrestricted.
*/
#pragma once

#include <stdbool.h>
#include <sys/types.h>

typedef struct forker forker_t;

typedef struct {
    void (*run) (const void *argument); /* does not return, and uses system calls only */
    const void *argument;
    const int *namespaces; /* descriptors of those that the child joins; -1 is skipped */
    size_t namespace_count;
    unsigned long flags; /* CLONE_NEW...: those that it gets anew */
} fork_request_t;

/*  Starts the thread. has_rules: as for landlock_make_scope. Returns NULL with errno. */
forker_t *forker_new (bool has_rules);
/*  Accepts NULL. The children run on. */
void forker_destroy (forker_t **self_p);

/*  Returns a child of this process, or -1 with errno. With self NULL, it is in no domain. Only one thread may
    call this at a time. */
pid_t forker_fork (forker_t *self, const fork_request_t *request);
