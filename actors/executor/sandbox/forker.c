/*  forker - forks children into a Landlock domain, and into namespaces */
#include "actors/executor/sandbox/forker.h"

#include "actors/executor/sandbox/landlock.h"
#include "runtime/memory.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <semaphore.h>
#include <signal.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

struct forker {
    pthread_t thread;
    bool has_rules;
    sem_t go, done;
    const fork_request_t *request; /* NULL: the thread must end */
    pid_t result;                  /* or -errno */
};

/*  A process cannot change its own PID namespace. So it makes a sibling there. */
static pid_t make_sibling (const fork_request_t *request)
{
    for (size_t i = 0; i < request->namespace_count; i++)
        if (request->namespaces[i] >= 0 && setns (request->namespaces[i], 0))
            return -errno;
    const long pid = syscall (SYS_clone, request->flags | CLONE_PARENT | SIGCHLD, 0, 0, 0, 0);
    if (!pid)
        request->run (request->argument);
    return pid < 0 ? -errno : (pid_t)pid;
}

static pid_t make_child (const fork_request_t *request)
{
    int ends[2];
    if (!request->namespace_count && !request->flags) {
        const pid_t pid = fork ();
        if (!pid)
            request->run (request->argument);
        return pid < 0 ? -errno : pid;
    }
    if (pipe2 (ends, O_CLOEXEC))
        return -errno;
    const pid_t between = fork ();
    pid_t result = between ? -errno : make_sibling (request);
    if (!between)
        syscall (SYS_exit_group, write (ends[1], &result, sizeof (result)) < 0);
    close (ends[1]);
    if (between > 0 && TEMP_FAILURE_RETRY (read (ends[0], &result, sizeof (result))) <= 0)
        result = -EIO;
    close (ends[0]);
    if (between > 0)
        (void)TEMP_FAILURE_RETRY (waitpid (between, NULL, 0));
    return result;
}

static void wait_for (sem_t *semaphore)
{
    while (sem_wait (semaphore))
        ;
}

static void *serve (void *argument)
{
    forker_t *self = argument;
    const int scope = landlock_make_scope (self->has_rules);
    const int reason = scope < 0 && errno == EMFILE ? errno : landlock_restrict (scope);
    if (scope >= 0)
        close (scope);
    for (wait_for (&self->go); self->request; wait_for (&self->go)) {
        self->result = reason ? -reason : make_child (self->request);
        sem_post (&self->done);
    }
    return NULL;
}

/*  The thread blocks all signals, so that other threads handle them. */
forker_t *forker_new (bool has_rules)
{
    sigset_t all, before;
    forker_t *self = memory_new (sizeof (*self));
    self->has_rules = has_rules;
    sem_init (&self->go, 0, 0);
    sem_init (&self->done, 0, 0);
    sigfillset (&all);
    pthread_sigmask (SIG_SETMASK, &all, &before);
    const int reason = pthread_create (&self->thread, NULL, serve, self);
    pthread_sigmask (SIG_SETMASK, &before, NULL);
    if (!reason)
        return self;
    free (self);
    errno = reason;
    return NULL;
}

void forker_destroy (forker_t **self_p)
{
    forker_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    self->request = NULL;
    sem_post (&self->go);
    pthread_join (self->thread, NULL);
    sem_destroy (&self->go);
    sem_destroy (&self->done);
    free (self);
}

pid_t forker_fork (forker_t *self, const fork_request_t *request)
{
    if (self) {
        self->request = request;
        sem_post (&self->go);
        wait_for (&self->done);
    }
    const pid_t result = self ? self->result : make_child (request);
    errno = result < 0 ? -result : 0;
    return result < 0 ? -1 : result;
}
