/*  rank_lock - finds out whether another process of this rank has joined */
#include "rank_lock.h"

#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#define REMEDY                                                                                     \
    "To train with several processes in a rank, submit the script itself with --processes N or "   \
    "--processes gpu, without torchrun or spawn"

static atomic_int lock = -1;

static const char *find_variable (const char *name)
{
    const char *value = getenv (name); /* NOLINT(concurrency-mt-unsafe): the library sets none */
    return value && *value ? value : NULL;
}

/*  Returns true if another process has the lock. A file system without locks prevents no join. */
static bool is_taken (void)
{
    const char *path = find_variable ("NEXUS_TASK_FILE");
    if (path && atomic_load (&lock) < 0)
        atomic_store (&lock, open (path, O_RDONLY | O_CLOEXEC));
    return flock (atomic_load (&lock), LOCK_EX | LOCK_NB) && errno == EWOULDBLOCK;
}

/*  Such processes wait for each other, so the one that has joined would never leave. With launch: torchrun,
    the port is that of the whole job. */
static bool has_peers_in_rank (void)
{
    return find_variable ("MASTER_PORT") && !find_variable ("PET_NODE_RANK");
}

int rank_lock_begin (nexus_error_t *error)
{
    const char *process = find_variable ("NEXUS_PROCESSES") ? find_variable ("NEXUS_PROCESS") : NULL;
    if (process && strcmp (process, "0") != 0)
        return nexus_error_set (error, NEXUS_INVALID,
                                "this is process %.10s of a rank with --processes, and only process 0 "
                                "can join the job: join only if NEXUS_PROCESS is 0",
                                process);
    if (!is_taken ())
        return 0;
    if (has_peers_in_rank ())
        return nexus_error_set (error, NEXUS_INVALID,
                                "another process of this rank has joined the job, and only one can. " REMEDY);
    (void)fputs ("nexus: another process of this rank has joined the job, so this one waits until that "
                 "one leaves. " REMEDY "\n",
                 stderr);
    return 0;
}

void rank_lock_take (void)
{
    (void)is_taken ();
}

void rank_lock_release (void)
{
    const int fd = atomic_exchange (&lock, -1);
    if (fd >= 0)
        close (fd);
}
