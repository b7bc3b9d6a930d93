/*  enclosure - what those tasks of a worker share that may reach each other

    That of a user has a Landlock domain and a user namespace, as far as the system allows. That of an isolated
    job also has a home, and either a folder in the machine's /tmp, or:

    - a PID namespace with its /proc. Its first process, init, waits for the end of the worker's socket, and
      keeps a copy of /etc/resolv.conf up to date: a mount of that file would not follow a replacement.
      The kernel kills all others with it. The shims are inside too, or orphans would not come to them.
    - an IPC namespace, and one tmpfs for /tmp and /dev/shm.

    The ranks of a job share one, because NCCL needs that. Functions that can fail return -1 with errno.
*/
#pragma once

#include "actors/executor/sandbox/forker.h"
#include "actors/protocol/messages/adopted.h"

#define ENCLOSURE_FOLDER "sandbox" /* in the worker's directory; the tmpfs is mounted there */

#define ENCLOSURE_RESOLVER "resolv.conf" /* in the tmpfs; that of an earlier release lacks it */
#define JOB_TMP            "/tmp/nexus-job-"

/*  The order is that of adopted_enclosure. */
enum {
    ENCLOSURE_USER,
    ENCLOSURE_PID,
    ENCLOSURE_IPC,
    ENCLOSURE_MOUNTS,
    ENCLOSURE_INIT,    /* the socket */
    ENCLOSURE_SCRATCH, /* the tmpfs, with tmp/ and shm/; stage/ and rootfs/ stay empty */
    ENCLOSURE_HOME,    /* these two keep their folders in the cache (setup/cache.h) */
    ENCLOSURE_CACHE,
    ENCLOSURE_FDS
};

typedef struct {
    char name[128];
    char home[1200], tmp[1200]; /* empty: it has none */
    pid_t init;                 /* or 0 */
    int fds[ENCLOSURE_FDS];     /* or -1 */
    forker_t *forker;           /* from the first task on */
    bool is_used;               /* for its holder */
} enclosure_t;

/*  Returns one that has nothing yet. */
enclosure_t *enclosure_new (const char *name);
/*  Kills its processes, and deletes its temporary files. Returns true if its tasks have left files for
    cache_trim. Its shims must have been reaped. */
bool enclosure_destroy (enclosure_t **self_p);

/*  scratch: the path of ENCLOSURE_FOLDER; NULL: it gets only a user namespace. */
int enclosure_make_namespaces (enclosure_t *self, bool has_user_namespace, const char *scratch);
/*  owner: the folder of the job's owner in the cache. */
int enclosure_make_home (enclosure_t *self, const char *owner);
int enclosure_make_tmp (enclosure_t *self);

/*  Frees it, but leaves its processes and files to the next process of a restarting worker. */
void enclosure_leave (enclosure_t **self_p, adoption_t *adoption);
enclosure_t *enclosure_adopt (const adoption_t *adoption, const adopted_enclosure_t *former);
