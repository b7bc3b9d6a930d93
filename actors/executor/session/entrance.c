#include "actors/executor/session/entrance.h"

#include "actors/executor/resources/cgroup.h"

#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

static size_t measure (char *const *list, size_t *bytes)
{
    size_t count = 0;
    while (list[count])
        *bytes += strlen (list[count++]) + 1;
    return count + 1;
}

static char *copy_text (const char *text, char **room)
{
    char *copy = *room;
    *room = mempcpy (copy, text, strlen (text) + 1);
    return copy;
}

static char **copy_list (char *const *list, char **copy, char **room)
{
    for (size_t i = 0; list[i]; i++)
        copy[i] = copy_text (list[i], room);
    return copy;
}

const entrance_t *entrance_keep (const entrance_t *model)
{
    size_t size = sizeof *model + strlen (model->program) + strlen (model->workdir) + 2;
    const size_t words = measure (model->argv, &size);
    const size_t pointers = words + measure (model->environment, &size);
    size += pointers * sizeof (char *);
    entrance_t *self =
        mmap (NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (self == MAP_FAILED)
        return NULL;
    char **lists = (char **)(self + 1), *room = (char *)(lists + pointers);
    *self = *model;
    self->program = copy_text (model->program, &room);
    self->workdir = copy_text (model->workdir, &room);
    self->argv = copy_list (model->argv, lists, &room);
    self->environment = copy_list (model->environment, lists + words, &room);
    mprotect (self, size, PROT_READ); /* the shim releases only writable memory */
    dup2 (self->program_fd < 0 ? 0 : self->program_fd, ENTRANCE_PROGRAM);
    dup2 (self->cgroup < 0 ? 0 : self->cgroup, ENTRANCE_CGROUP);
    return self;
}

int entrance_join (const task_user_t *user, int cgroup)
{
    if (cgroup >= 0)
        cgroup_enter (cgroup); /* if that fails, the measurement still limits the task */
    return task_user_become (user);
}

void entrance_start (const entrance_t *self, int socket)
{
    if (syscall (SYS_clone, SIGCHLD, 0, 0, 0, 0)) /* fork would read the released memory */
        return;
    const int program = fcntl (ENTRANCE_PROGRAM, F_DUPFD_CLOEXEC, ENTRANCE_FDS);
    const int null = open ("/dev/null", O_WRONLY | O_CLOEXEC);
    if (setsid () < 0 || entrance_join (&self->user, self->cgroup < 0 ? -1 : ENTRANCE_CGROUP) ||
        dup2 (socket, 0) < 0 || dup2 (null, 1) < 0 || dup2 (null, 2) < 0 || chdir (self->workdir))
        _exit (127);
    if (self->program_fd >= 0)
        fexecve (program, self->argv, self->environment);
    environ = (char **)self->environment;
    execvp (self->program, self->argv);
    _exit (127);
}
