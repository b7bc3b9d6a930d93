/*  model_part - a file of a model while it is downloaded, and its way to its name */
#include "cli/client/model_part.h"

#include "actors/gateway/api/model_file.h"
#include "runtime/clock.h"
#include "runtime/durable_file.h"
#include "storage/little_endian.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sodium.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

enum {
    LENGTH_BYTES = 8, /* before the header of a file */
    ID_OFFSET = LENGTH_BYTES + sizeof (MODEL_FILE_START) - 1,
    LINKS_MAX = 40,
    BLOCK_BYTES = 64 << 10,
    /*  A download that has stopped so recently goes on, although the running job has a newer model now.
        Otherwise a model that takes longer than the time between two breaks would never arrive. */
    RECENT_S = 600
};

static int fail_write (const char *path, nexus_error_t *error)
{
    return nexus_error_set (error, NEXUS_IO, "cannot write %s: %s", path, strerror (errno));
}

/*  The file behind the last link need not exist. */
static const char *follow_links (const char *path, arena_t *arena)
{
    char text[PATH_MAX];
    ssize_t size;
    for (int i = 0; i < LINKS_MAX && (size = readlink (path, text, sizeof (text))) > 0; i++) {
        const char *slash = *text == '/' ? NULL : strrchr (path, '/');
        path = arena_printf (arena, "%.*s%.*s", slash ? (int)(slash + 1 - path) : 0, path,
                             (int)size, text);
    }
    return path;
}

int model_part_open (model_part_file_t *self, const char *target, arena_t *arena,
                     nexus_error_t *error)
{
    struct stat status;
    struct stat named;
    const bool exists = stat (target, &status) == 0;
    if (exists && !S_ISREG (status.st_mode))
        return nexus_error_set (error, NEXUS_INVALID,
                                "%s is not a regular file; choose another name", target);
    if (exists ? access (target, W_OK) != 0 : errno != ENOENT)
        return fail_write (target, error);
    const char *real = follow_links (target, arena);
    const char *path = arena_printf (arena, "%s.part", real);
    /*  The target may be private, so its part is. */
    const int fd = open (path, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, exists ? 0600 : 0666);
    if (fd < 0)
        return fail_write (path, error);
    /*  Some file systems have no locks. Another download may have renamed the part since it was opened. */
    if ((flock (fd, LOCK_EX | LOCK_NB) && errno == EWOULDBLOCK) || fstat (fd, &status) ||
        stat (path, &named) || named.st_ino != status.st_ino) {
        close (fd);
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "another download writes %s; wait for it, or choose another name",
                                target);
    }
    *self = (model_part_file_t){.target = real,
                                .path = path,
                                .fd = fd,
                                .size = (uint64_t)status.st_size,
                                .recent = clock_wall_ms () / 1000 - status.st_mtime < RECENT_S};
    if (pread (fd, self->id, MODEL_ID_MAX, ID_OFFSET) != MODEL_ID_MAX)
        *self->id = 0;
    return 0;
}

void model_part_close (model_part_file_t *self)
{
    if (!self->size)
        (void)unlink (self->path);
    close (self->fd);
}

int model_part_clear (model_part_file_t *self, nexus_error_t *error)
{
    self->size = 0;
    return ftruncate (self->fd, 0) ? fail_write (self->path, error) : 0;
}

static int write_all (int fd, const uint8_t *data, size_t size, uint64_t offset)
{
    for (size_t at = 0; at < size;) {
        const ssize_t written = pwrite (fd, data + at, size - at, (off_t)(offset + at));
        if (written < 0)
            return -1;
        at += (size_t)written;
    }
    return 0;
}

int model_part_write (model_part_file_t *self, uint64_t offset, const void *data, size_t size,
                      nexus_error_t *error)
{
    if (write_all (self->fd, data, size, offset))
        return fail_write (self->path, error);
    self->size = offset + size > self->size ? offset + size : self->size;
    /*  The disk writes while the next range arrives, so the flush at the end is short. */
    (void)sync_file_range (self->fd, 0, 0, SYNC_FILE_RANGE_WRITE);
    return 0;
}

bool model_part_matches (const model_part_file_t *self, uint64_t offset, uint64_t length,
                         const record_key_t *checksum)
{
    uint8_t block[BLOCK_BYTES];
    crypto_generichash_state state;
    record_key_t own;
    crypto_generichash_init (&state, NULL, 0, sizeof (own.bytes));
    for (uint64_t at = 0; at < length;) {
        const size_t wanted = length - at < BLOCK_BYTES ? (size_t)(length - at) : BLOCK_BYTES;
        const ssize_t size = pread (self->fd, block, wanted, (off_t)(offset + at));
        if (size <= 0)
            return false;
        crypto_generichash_update (&state, block, (size_t)size);
        at += (uint64_t)size;
    }
    crypto_generichash_final (&state, own.bytes, sizeof (own.bytes));
    return record_key_equal (&own, checksum);
}

/*  Gives the part the owner and the mode of the target. Returns false if a rename would lose more. */
static bool imitate_target (const model_part_file_t *self)
{
    struct stat old;
    if (stat (self->target, &old))
        return true;
    return old.st_nlink == 1 && getxattr (self->target, "system.posix_acl_access", NULL, 0) < 0 &&
           !fchown (self->fd, old.st_uid, old.st_gid) && !fchmod (self->fd, old.st_mode & 0777);
}

/*  The part stays until the target is whole, so the next call repairs a failure. */
static int copy_into_target (const model_part_file_t *self)
{
    uint8_t block[BLOCK_BYTES];
    const int fd = open (self->target, O_WRONLY | O_TRUNC | O_CLOEXEC);
    if (fd < 0)
        return -1;
    int rc = 0;
    ssize_t size;
    for (off_t at = 0; !rc && (size = pread (self->fd, block, sizeof (block), at)); at += size)
        rc = size < 0 ? -1 : write_all (fd, block, (size_t)size, (uint64_t)at);
    rc = rc || fsync (fd) ? -1 : unlink (self->path);
    const int reason = errno;
    close (fd);
    errno = reason;
    return rc;
}

int model_part_finish (model_part_file_t *self, nexus_error_t *error)
{
    if (imitate_target (self)) {
        if (!fsync (self->fd) && !rename (self->path, self->target))
            return file_flush_directory (self->target) ? fail_write (self->target, error) : 0;
        if (errno != EBUSY) /* a container has the target as a mount */
            return fail_write (self->target, error);
    }
    return copy_into_target (self) ? fail_write (self->target, error) : 0;
}

bool model_part_is_whole (const char *path, const char *id, uint64_t bytes)
{
    char start[ID_OFFSET + MODEL_ID_MAX];
    struct stat status;
    const int fd = open (path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return false;
    const bool same = read (fd, start, sizeof (start)) == sizeof (start) && !fstat (fd, &status) &&
                      memcmp (id, start + ID_OFFSET, MODEL_ID_MAX) == 0 &&
                      (uint64_t)status.st_size == LENGTH_BYTES + get_u64 ((uint8_t *)start) + bytes;
    close (fd);
    return same;
}
