#include "transport/memory_segment.h"

#include "runtime/memory.h"
#include "transport/memory_constants.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#define SIZE_MAX_WANTED ((size_t)64 << 30)
#define SIZE_MIN        ((size_t)64 << 20)
#define UNIT            ((size_t)1 << 20) /* what is prepared at once */

/*  New in Linux 6.3; some systems forbid memory files without it. */
#ifndef MFD_NOEXEC_SEAL
#define MFD_NOEXEC_SEAL 8U
#endif

/*  Returns a size that the limits of this process allow. Address space is needed for other things,
    too. */
static size_t size_wanted (void)
{
    struct rlimit space = {RLIM_INFINITY, 0}, file = {RLIM_INFINITY, 0};
    getrlimit (RLIMIT_AS, &space);
    getrlimit (RLIMIT_FSIZE, &file); /* above it, ftruncate ends the process with SIGXFSZ */
    size_t size = SIZE_MAX_WANTED;
    while (size >= SIZE_MIN && (size > space.rlim_cur / 16 || size > file.rlim_cur))
        size /= 2;
    return size;
}

/*  Creates the file with its largest possible size. Returns its descriptor, or -1 with errno. */
static int create_file (size_t *ret_size)
{
    int fd = memfd_create ("nexus", MFD_CLOEXEC | MFD_ALLOW_SEALING | MFD_NOEXEC_SEAL);
    if (fd < 0 && errno == EINVAL)
        fd = memfd_create ("nexus", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    size_t size = size_wanted ();
    if (fd >= 0 && size >= SIZE_MIN && !ftruncate (fd, (off_t)size) &&
        !fcntl (fd, F_ADD_SEALS, F_SEAL_SHRINK | F_SEAL_GROW)) {
        *ret_size = size;
        return fd;
    }
    int reason = size < SIZE_MIN ? ENOMEM : errno;
    if (fd >= 0)
        close (fd);
    errno = reason;
    return -1;
}

/*  Returns true if Linux may refuse a page to a program that has mapped it. */
static bool is_memory_refused (void)
{
    char mode = 0;
    int fd = open ("/proc/sys/vm/overcommit_memory", O_RDONLY | O_CLOEXEC);
    bool refused = fd < 0 || read (fd, &mode, 1) != 1 || mode == '2';
    if (fd >= 0)
        close (fd);
    return refused;
}

/*  Replaces the descriptor by one that only reads. The mode keeps other users from opening the file
    for writing through /proc. */
static int make_read_only (int *fd_p)
{
    char path[40];
    /*  Tasks that run as the worker's user can still get write access, and remove pages. Where the
        worker would then fail with SIGBUS, no process may remove pages, not even the worker. */
    int seals = F_SEAL_SEAL | (is_memory_refused () ? F_SEAL_FUTURE_WRITE : 0);
    snprintf (path, sizeof (path), "/proc/self/fd/%d", *fd_p);
    int reader = open (path, O_RDONLY | O_CLOEXEC);
    if (reader < 0 || fchmod (*fd_p, 0400) || fcntl (*fd_p, F_ADD_SEALS, seals)) {
        int reason = errno;
        if (reader >= 0)
            close (reader);
        errno = reason;
        return -1;
    }
    close (*fd_p);
    *fd_p = reader;
    return 0;
}

int memory_segment_init (memory_segment_t *self, bool writable, nexus_error_t *error)
{
    memory_segment_t made = {.writable = writable};
    made.fd = create_file (&made.size);
    if (made.fd < 0)
        return nexus_error_set (error, NEXUS_IO, "cannot create a memory file: %s",
                                strerror (errno));
    void *data = mmap (NULL, made.size, PROT_READ | (writable ? PROT_WRITE : 0),
                       MAP_SHARED | MAP_NORESERVE, made.fd, 0);
    /*  With a size of 0 it only tells if the system knows it. */
    if (data == MAP_FAILED || madvise (data, 0, MADV_POPULATE_READ) ||
        (writable && make_read_only (&made.fd))) {
        nexus_error_set (error, NEXUS_IO, "cannot share a memory file of %zu MiB: %s",
                         made.size >> 20, strerror (errno));
        if (data != MAP_FAILED)
            munmap (data, made.size);
        close (made.fd);
        return -1;
    }
    madvise (data, made.size, MADV_DONTDUMP); /* core files stay small */
    made.data = data;
    made.prepared = memory_new (made.size / UNIT);
    *self = made;
    return 0;
}

/*  Returns a descriptor that writes to the file of one that only reads, or -1. */
static int open_writer (int reader)
{
    char path[40];
    snprintf (path, sizeof (path), "/proc/self/fd/%d", reader);
    int fd = fchmod (reader, 0600) ? -1 : open (path, O_RDWR | O_CLOEXEC);
    fchmod (reader, 0400);
    return fd;
}

int memory_segment_adopt (memory_segment_t *self, int fd, bool writable)
{
    struct stat status;
    int file = writable ? open_writer (fd) : fd;
    void *data = fstat (file, &status)
                     ? MAP_FAILED
                     : mmap (NULL, (size_t)status.st_size, PROT_READ | (writable ? PROT_WRITE : 0),
                             MAP_SHARED | MAP_NORESERVE, file, 0);
    if (writable && file >= 0)
        close (file);
    if (data == MAP_FAILED) {
        if (fd >= 0)
            close (fd);
        return -1;
    }
    *self = (memory_segment_t){.data = data,
                               .size = (size_t)status.st_size,
                               .fd = fd,
                               .writable = writable,
                               .prepared = memory_new ((size_t)status.st_size / UNIT)};
    madvise (data, self->size, MADV_DONTDUMP);
    return 0;
}

void memory_segment_clear (memory_segment_t *self)
{
    munmap (self->data, self->size);
    if (self->fd >= 0)
        close (self->fd);
    free (self->prepared);
    *self = (memory_segment_t){.fd = -1};
}

int memory_segment_seal (memory_segment_t *self)
{
    int wanted = F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_FUTURE_WRITE | F_SEAL_SEAL;
    assert (!self->writable);
    fcntl (self->fd, F_ADD_SEALS, wanted);
    int seals = fcntl (self->fd, F_GET_SEALS);
    return seals >= 0 && (seals & wanted) == wanted ? 0 : -1;
}

int memory_segment_prepare (memory_segment_t *self, uint64_t begin, size_t size)
{
    assert (size && begin < self->size && size <= self->size - begin);
    int advice = self->writable ? MADV_POPULATE_WRITE : MADV_POPULATE_READ;
    for (uint64_t i = begin / UNIT; i <= (begin + size - 1) / UNIT; i++) {
        if (__atomic_load_n (&self->prepared[i], __ATOMIC_ACQUIRE))
            continue;
        if (madvise (self->data + i * UNIT, UNIT, advice))
            return -1;
        __atomic_store_n (&self->prepared[i], 1, __ATOMIC_RELEASE);
    }
    return 0;
}

void memory_segment_give_back (memory_segment_t *self, uint64_t begin, uint64_t end)
{
    size_t first = (begin + UNIT - 1) / UNIT, last = (end + UNIT - 1) / UNIT;
    if (first >= last)
        return;
    for (size_t i = first; i < last; i++)
        __atomic_store_n (&self->prepared[i], 0, __ATOMIC_RELEASE);
    madvise (self->data + first * UNIT, (last - first) * UNIT, MADV_REMOVE);
}
