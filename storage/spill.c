/*  spill - keeps payloads that are seldom read in a file instead of memory */
#include "storage/spill.h"

#include "runtime/ranges.h"
#include "storage/crc32c.h"
#include "storage/disk_room.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/magic.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/resource.h>
#include <sys/vfs.h>
#include <unistd.h>

enum { FIRST_PLACE = 4096 }; /* ranges begin above 0 */

struct spill {
    char *dir;
    pthread_mutex_t lock;
    int fd; /* -1: there is no file yet; it does not change afterwards */
    ranges_t ranges;
    uint64_t length, bytes;
    size_t references; /* the owner, and each payload */
};

/*  The context of a spilled payload. */
typedef struct {
    spill_t *spill;
    uint64_t begin;
    size_t size;
    uint32_t checksum;
} spilled_t;

spill_t *spill_new (const char *dir)
{
    spill_t *self = memory_new (sizeof (*self));
    *self = (spill_t){.dir = memory_copy_text (dir), .fd = -1, .references = 1};
    pthread_mutex_init (&self->lock, NULL);
    ranges_init (&self->ranges, FIRST_PLACE, INT64_MAX);
    return self;
}

/*  Call it with the lock. */
static void release_and_unlock (spill_t *self)
{
    bool is_last = !--self->references;
    pthread_mutex_unlock (&self->lock);
    if (!is_last)
        return;
    if (self->fd >= 0)
        close (self->fd);
    ranges_clear (&self->ranges);
    pthread_mutex_destroy (&self->lock);
    free (self->dir);
    free (self);
}

void spill_destroy (spill_t **self_p)
{
    spill_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    pthread_mutex_lock (&self->lock);
    release_and_unlock (self);
}

uint64_t spill_count_bytes (spill_t *self)
{
    if (!self)
        return 0;
    pthread_mutex_lock (&self->lock);
    uint64_t bytes = self->bytes;
    pthread_mutex_unlock (&self->lock);
    return bytes;
}

/*  ---- writing -------------------------------------------------------------------------------- */

static int fail_to_write (const spill_t *self, const char *reason, nexus_error_t *error)
{
    return nexus_error_set (error, NEXUS_IO, "cannot write a temporary file in %.300s: %s",
                            self->dir, reason);
}

static int create_file (spill_t *self, nexus_error_t *error)
{
    char path[PATH_MAX];
    struct statfs status;
    if (statfs (self->dir, &status) == 0 &&
        (status.f_type == TMPFS_MAGIC || (uint32_t)status.f_type == RAMFS_MAGIC))
        return fail_to_write (self, "this file system is in memory; use one on a disk", error);
    snprintf (path, sizeof (path), "%s/spill.XXXXXX", self->dir);
    self->fd = mkostemp (path, O_CLOEXEC);
    if (self->fd < 0)
        return fail_to_write (self, strerror (errno), error);
    unlink (path);
    return 0;
}

static int make_room (spill_t *self, uint64_t end, nexus_error_t *error)
{
    struct rlimit limit;
    if (end <= self->length)
        return 0;
    if (getrlimit (RLIMIT_FSIZE, &limit) == 0 && end > limit.rlim_cur) /* it would be SIGXFSZ */
        return fail_to_write (self, "raise the limit of the size of files (ulimit -f)", error);
    if ((self->fd < 0 && create_file (self, error) < 0) ||
        disk_room_check (self->dir, end - self->length, DISK_ROOM_MASTER, error) < 0)
        return -1;
    self->length = end;
    return 0;
}

static void release_spilled (void *context)
{
    spilled_t *spilled = context;
    spill_t *self = spilled->spill;
    pthread_mutex_lock (&self->lock);
    ranges_free (&self->ranges, spilled->begin, spilled->size);
    self->bytes -= spilled->size;
    release_and_unlock (self);
    free (spilled);
}

static int write_all (const spilled_t *to, const uint8_t *data, nexus_error_t *error)
{
    for (size_t done = 0; done < to->size;) {
        ssize_t size =
            pwrite (to->spill->fd, data + done, to->size - done, (off_t)(to->begin + done));
        if (size < 0 && errno != EINTR)
            return fail_to_write (to->spill, strerror (errno), error);
        done += size > 0 ? (size_t)size : 0;
    }
    return 0;
}

int spill_write (spill_t *self, payload_t **payload_p, nexus_error_t *error)
{
    const payload_t *payload = *payload_p;
    assert (payload->size && !spill_is_spilled (payload));
    spilled_t *spilled = memory_new (sizeof (*spilled));
    pthread_mutex_lock (&self->lock);
    *spilled = (spilled_t){self, ranges_alloc (&self->ranges, payload->size), payload->size, 0};
    self->bytes += payload->size;
    self->references++;
    int rc = make_room (self, spilled->begin + spilled->size, error);
    pthread_mutex_unlock (&self->lock);
    if (rc < 0 || write_all (spilled, payload->data, error) < 0) {
        release_spilled (spilled);
        return -1;
    }
    spilled->checksum = crc32c (0, payload->data, payload->size);
    payload_release (payload_p);
    *payload_p = payload_new (NULL, spilled->size, release_spilled, spilled);
    return 0;
}

/*  ---- reading -------------------------------------------------------------------------------- */

bool spill_is_spilled (const payload_t *payload)
{
    return payload && payload->release == release_spilled;
}

uint64_t spill_count_resident (const payload_t *payload)
{
    return payload && !spill_is_spilled (payload) ? payload->size : 0;
}

/*  Returns what has failed, or NULL. */
static const char *read_all (const spilled_t *from, uint8_t *to)
{
    for (size_t done = 0; done < from->size;) {
        ssize_t size =
            pread (from->spill->fd, to + done, from->size - done, (off_t)(from->begin + done));
        if (!size || (size < 0 && errno != EINTR))
            return size ? strerror (errno) : "it is too short";
        done += size > 0 ? (size_t)size : 0;
    }
    return crc32c (0, to, from->size) == from->checksum ? NULL : "its content has changed";
}

int spill_read (const payload_t *payload, void *to, nexus_error_t *error)
{
    if (!spill_is_spilled (payload)) {
        memcpy (to, payload->data, payload->size);
        return 0;
    }
    const spilled_t *spilled = payload->context;
    const char *fault = read_all (spilled, to);
    return fault ? nexus_error_set (error, NEXUS_CORRUPT,
                                    "cannot read a temporary file in %.300s: %s; check that disk",
                                    spilled->spill->dir, fault)
                 : 0;
}

payload_t *spill_load (payload_t *payload, nexus_error_t *error)
{
    uint8_t *data;
    if (!spill_is_spilled (payload))
        return payload_retain (payload);
    payload_t *copy = payload_alloc (payload->size, &data);
    if (spill_read (payload, data, error) < 0)
        payload_release (&copy);
    return copy;
}
