/*  enclosure - what those tasks of a worker share that may reach each other */
#include "actors/executor/sandbox/enclosure.h"

#include "actors/executor/resources/kernel_file.h"
#include "actors/executor/setup/cache.h"
#include "actors/executor/process/shim.h"
#include "runtime/memory.h"
#include "storage/tree.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <sodium.h>
#include <stdio.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum { END_LOOKS = 5000, END_PAUSE_US = 200, RESOLVER_MS = 1000 };

/*  ---- init: system calls only ------------------------------------------------------------ */

typedef struct {
    int socket;
    const char *scratch;
} init_t;

static bool mount_own_files (const char *scratch)
{
    umask (0);
    return !mount (NULL, "/", NULL, MS_REC | MS_SLAVE, NULL) &&
           !mount ("proc", "/proc", "proc", MS_NOSUID | MS_NODEV | MS_NOEXEC, NULL) &&
           !mount ("nexus", scratch, "tmpfs", MS_NOSUID | MS_NODEV, "size=90%,mode=755") &&
           !chdir (scratch) && !mkdir ("tmp", 01777) && !mkdir ("shm", 01777) &&
           !mkdir ("rootfs", 0755) && !mkdir ("stage", 0755);
}

/*  Changes the copy in place, because tasks have mounted it. */
static void copy_resolver (void)
{
    char text[KERNEL_FILE_MAX], copy[KERNEL_FILE_MAX];
    if (!kernel_file_read (AT_FDCWD, "/etc/resolv.conf", text) ||
        (kernel_file_read (AT_FDCWD, ENCLOSURE_RESOLVER, copy) && !strcmp (text, copy)))
        return;
    const int fd = open (ENCLOSURE_RESOLVER, O_WRONLY | O_CREAT | O_CLOEXEC, 0644);
    const ssize_t size = fd < 0 ? -1 : write (fd, text, strlen (text));
    if (size >= 0)
        (void)!ftruncate (fd, size);
    if (fd >= 0)
        close (fd);
}

/*  The worker sends a byte when it has written the maps of IDs, and one when it has opened the namespaces. */
static void run_init (const void *argument)
{
    const init_t *init = argument;
    char byte;
    sigset_t all;
    sigfillset (&all);
    sigprocmask (SIG_SETMASK, &all, NULL);
    signal (SIGCHLD, SIG_IGN); /* so the kernel reaps its children */
    dup2 (init->socket, 0);
    shim_close_from (1);
    const bool is_told = read (0, &byte, 1) == 1;
    const int reason = is_told && init->scratch && !mount_own_files (init->scratch) ? errno : 0;
    if (init->scratch && !reason && is_told)
        copy_resolver ();
    if (write (0, &reason, sizeof (reason)) > 0 && read (0, &byte, 1) == 1) {
        prctl (PR_SET_DUMPABLE, 0);
        shim_forget_worker ("init");
        while (poll (&(struct pollfd){.events = POLLIN}, 1, RESOLVER_MS) <= 0)
            copy_resolver ();
    }
    _exit (0);
}

/*  ---- namespaces ------------------------------------------------------------------------- */

static int open_of_init (const enclosure_t *self, const char *name, int flags)
{
    char path[64];
    snprintf (path, sizeof (path), "/proc/%d/%s", (int)self->init, name);
    return open (path, flags | O_CLOEXEC);
}

static int write_to_init (const enclosure_t *self, const char *name, const char *text)
{
    const int fd = open_of_init (self, name, O_WRONLY);
    const ssize_t size = fd < 0 ? -1 : write (fd, text, strlen (text));
    if (fd >= 0)
        close (fd);
    return size < 0 ? -1 : 0;
}

/*  IDs stay as they are. Root maps all that it has; any other user may map only its own. */
static int map_ids (const enclosure_t *self, const char *name, unsigned own)
{
    char path[32], known[KERNEL_FILE_MAX] = "", map[KERNEL_FILE_MAX];
    snprintf (path, sizeof (path), "/proc/self/%s", name);
    snprintf (map, sizeof (map), "%u %u 1", own, own);
    if (!geteuid ())
        kernel_file_read (AT_FDCWD, path, known);
    char *at = known;
    for (size_t used = 0; used < sizeof (map);) {
        const unsigned long first = strtoul (at, &at, 10);
        (void)strtoul (at, &at, 10);
        const unsigned long count = strtoul (at, &at, 10);
        if (!count)
            break;
        used += (size_t)snprintf (map + used, sizeof (map) - used, "%lu %lu %lu\n", first, first,
                                  count);
    }
    return write_to_init (self, name, map);
}

/*  It ends only after all other processes of its namespace, and one may hang in a driver. */
static void end_init (enclosure_t *self)
{
    if (self->init)
        kill (self->init, SIGKILL);
    for (int i = 0; self->init && i < END_LOOKS && !waitpid (self->init, NULL, WNOHANG); i++)
        usleep (END_PAUSE_US);
    self->init = 0;
}

static int start_init (enclosure_t *self, unsigned long flags, const char *scratch)
{
    int ends[2], reason = EIO;
    if (socketpair (AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends))
        return -1;
    const init_t init = {ends[1], scratch};
    const pid_t pid = forker_fork (NULL, &(fork_request_t){run_init, &init, .flags = flags});
    self->fds[ENCLOSURE_INIT] = ends[0];
    self->init = pid < 0 ? 0 : pid;
    close (ends[1]);
    if (pid < 0 ||
        (flags & CLONE_NEWUSER &&
         ((geteuid () && write_to_init (self, "setgroups", "deny")) ||
          map_ids (self, "uid_map", geteuid ()) || map_ids (self, "gid_map", getegid ()))))
        return -1;
    send (ends[0], "", 1, MSG_NOSIGNAL);
    (void)TEMP_FAILURE_RETRY (recv (ends[0], &reason, sizeof (reason), 0));
    errno = reason;
    return reason ? -1 : 0;
}

int enclosure_make_namespaces (enclosure_t *self, bool has_user_namespace, const char *scratch)
{
    static const struct {
        unsigned long flag;
        const char *name;
    } parts[ENCLOSURE_FDS] = {[ENCLOSURE_USER] = {CLONE_NEWUSER, "ns/user"},
                              [ENCLOSURE_PID] = {CLONE_NEWPID, "ns/pid"},
                              [ENCLOSURE_IPC] = {CLONE_NEWIPC, "ns/ipc"},
                              [ENCLOSURE_MOUNTS] = {CLONE_NEWNS, "ns/mnt"},
                              [ENCLOSURE_SCRATCH] = {CLONE_NEWNS, "cwd"}};
    const unsigned long flags = (has_user_namespace ? CLONE_NEWUSER : 0UL) |
                                (scratch ? CLONE_NEWPID | CLONE_NEWIPC | CLONE_NEWNS : 0UL);
    if (flags && start_init (self, flags, scratch))
        return -1;
    for (size_t i = 0; i < ENCLOSURE_FDS; i++)
        if (flags & parts[i].flag &&
            (self->fds[i] = open_of_init (self, parts[i].name, O_RDONLY)) < 0)
            return -1;
    if (scratch)
        send (self->fds[ENCLOSURE_INIT], "", 1, MSG_NOSIGNAL);
    else
        end_init (self); /* the descriptor keeps a user namespace */
    return 0;
}

/*  ---- folders ---------------------------------------------------------------------------- */

int enclosure_make_home (enclosure_t *self, const char *owner)
{
    char cache[PATH_MAX];
    snprintf (cache, sizeof (cache), "%s/" CACHE_OF_HOMES, owner);
    snprintf (self->home, sizeof (self->home), "%s/" CACHE_HOME "%08x", owner,
              randombytes_random ());
    return (self->fds[ENCLOSURE_CACHE] = cache_use (cache, true)) < 0 ||
                   (self->fds[ENCLOSURE_HOME] = cache_use (self->home, true)) < 0
               ? -1
               : symlinkat (cache, self->fds[ENCLOSURE_HOME], ".cache");
}

/*  It is not in the home, because the path of a Unix socket must be short. */
int enclosure_make_tmp (enclosure_t *self)
{
    char path[] = JOB_TMP "XXXXXX", real[PATH_MAX];
    if (!mkdtemp (path) || !realpath (path, real))
        return -1;
    snprintf (self->tmp, sizeof (self->tmp), "%.1199s", real);
    return 0;
}

/*  Returns true if there is work for cache_trim. A folder has two links if there is none in it. */
static bool release_home (const enclosure_t *self)
{
    struct stat cache;
    futimens (self->fds[ENCLOSURE_CACHE], NULL); /* the time of the last use */
    unlinkat (self->fds[ENCLOSURE_HOME], ".cache", 0);
    return rmdir (self->home) || fstat (self->fds[ENCLOSURE_CACHE], &cache) || cache.st_nlink != 2;
}

/*  ---- the whole -------------------------------------------------------------------------- */

enclosure_t *enclosure_new (const char *name)
{
    enclosure_t *self = memory_new (sizeof (*self));
    snprintf (self->name, sizeof (self->name), "%s", name);
    for (size_t i = 0; i < ENCLOSURE_FDS; i++)
        self->fds[i] = -1;
    return self;
}

static void free_enclosure (enclosure_t **self_p)
{
    enclosure_t *self = *self_p;
    *self_p = NULL;
    forker_destroy (&self->forker);
    for (size_t i = 0; i < ENCLOSURE_FDS; i++)
        if (self->fds[i] >= 0)
            close (self->fds[i]);
    free (self);
}

bool enclosure_destroy (enclosure_t **self_p)
{
    enclosure_t *self = *self_p;
    end_init (self);
    if (*self->tmp)
        tree_remove (self->tmp, NULL);
    const bool has_files = *self->home && release_home (self);
    free_enclosure (self_p);
    return has_files;
}

void enclosure_leave (enclosure_t **self_p, adoption_t *adoption)
{
    const enclosure_t *self = *self_p;
    int64_t fds[ENCLOSURE_FDS];
    if (adoption_has_begun (adoption)) {
        for (size_t i = 0; i < ENCLOSURE_FDS; i++)
            fds[i] = adoption_put_fd (adoption, self->fds[i]);
        adoption_put (adoption, &adopted_enclosure_record,
                      &(adopted_enclosure_t){
                          self->name, self->init, {fds, ENCLOSURE_FDS}, self->home, self->tmp});
    }
    free_enclosure (self_p);
}

enclosure_t *enclosure_adopt (const adoption_t *adoption, const adopted_enclosure_t *former)
{
    enclosure_t *self = enclosure_new (former->name);
    self->init = (pid_t)former->init;
    snprintf (self->home, sizeof (self->home), "%s", former->home);
    snprintf (self->tmp, sizeof (self->tmp), "%s", former->tmp);
    for (size_t i = 0; i < ENCLOSURE_FDS && i < former->fds.count; i++)
        self->fds[i] = adoption_take_fd (adoption, former->fds.items[i]);
    return self;
}
