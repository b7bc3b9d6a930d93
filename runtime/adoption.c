/*  adoption - the state that a process leaves to the program that replaces it by exec */
#include "runtime/adoption.h"

#include "runtime/array.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

/*  Two kinds of the file itself. The owner of the first is a descriptor. */
#define KIND_DESCRIPTOR "descriptor"
#define KIND_END        "end"

typedef struct {
    char magic[8];
    uint64_t format;
} header_t;

/*  The record and the data follow, each padded to a multiple of 8 bytes. */
typedef struct {
    char kind[40];
    uint64_t owner, record_size, data_size;
} frame_t;

typedef struct {
    const frame_t *frame;
    const uint8_t *record, *data;
} item_t;

static const header_t own_header = {{'N', 'X', 'A', 'D', 'O', 'P', 'T', '\n'}, ADOPTION_FORMAT};

struct adoption {
    pthread_mutex_t lock; /* of the next three */
    int out;
    ARRAY (int) kept;
    nexus_error_t failure;
    atomic_bool has_begun;

    int in;
    uint8_t *bytes;
    size_t size;
    ARRAY (item_t) items;
};

static uint64_t pad (uint64_t size)
{
    return (size + 7) & ~(uint64_t)7;
}

static bool is_kind (const item_t *item, const char *name)
{
    return strcmp (item->frame->kind, name) == 0;
}

adoption_t *adoption_new (void)
{
    adoption_t *self = memory_new (sizeof (*self));
    pthread_mutex_init (&self->lock, NULL);
    self->in = self->out = -1;
    return self;
}

static void unload (adoption_t *self)
{
    if (self->bytes)
        munmap (self->bytes, self->size);
    array_free (&self->items);
    self->bytes = NULL;
    self->in = -1;
}

void adoption_destroy (adoption_t **self_p)
{
    adoption_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    for (size_t i = 0; i < self->kept.count; i++)
        close (self->kept.items[i]);
    if (self->out >= 0)
        close (self->out);
    array_free (&self->kept);
    unload (self);
    pthread_mutex_destroy (&self->lock);
    free (self);
}

/*  ---- leaving --------------------------------------------------------------------------- */

static void note_failure (adoption_t *self, const char *reason)
{
    if (self->failure.code == NEXUS_OK)
        nexus_error_set (&self->failure, NEXUS_IO, "cannot keep the state: %s", reason);
}

static void append (adoption_t *self, const void *data, size_t size)
{
    for (size_t done = 0; done < size && self->failure.code == NEXUS_OK;) {
        ssize_t written = write (self->out, (const uint8_t *)data + done, size - done);
        if (written > 0)
            done += (size_t)written;
        else if (errno != EINTR)
            note_failure (self, strerror (errno));
    }
}

static void append_item (adoption_t *self, const char *kind, uint64_t owner, const buffer_t *record,
                         const record_bytes_t *parts, size_t count)
{
    static const uint8_t zeros[8] = {0};
    frame_t frame = {.owner = owner, .record_size = record->size};
    strncpy (frame.kind, kind, sizeof (frame.kind) - 1);
    for (size_t i = 0; i < count; i++)
        frame.data_size += parts[i].size;
    append (self, &frame, sizeof (frame));
    append (self, record->data, record->size);
    append (self, zeros, pad (frame.record_size) - frame.record_size);
    for (size_t i = 0; i < count; i++)
        append (self, parts[i].data, parts[i].size);
    append (self, zeros, pad (frame.data_size) - frame.data_size);
}

int adoption_prepare (adoption_t *self, nexus_error_t *error)
{
    struct rlimit files;
    if (getrlimit (RLIMIT_FSIZE, &files) == 0 && files.rlim_cur != RLIM_INFINITY)
        return nexus_error_set (error, NEXUS_EXHAUSTED,
                                "its file size limit (ulimit -f) could truncate its state");
    if (self->out < 0)
        self->out = memfd_create ("nexus-state", MFD_CLOEXEC);
    if (self->out < 0)
        return nexus_error_set (error, NEXUS_IO, "cannot create a memory file for its state: %s",
                                strerror (errno));
    return 0;
}

void adoption_begin (adoption_t *self)
{
    pthread_mutex_lock (&self->lock);
    append (self, &own_header, sizeof (own_header));
    pthread_mutex_unlock (&self->lock);
    atomic_store (&self->has_begun, true);
}

bool adoption_has_begun (const adoption_t *self)
{
    return self && atomic_load (&self->has_begun);
}

void adoption_put_data (adoption_t *self, const record_t *kind, const void *body, uint64_t owner,
                        const record_bytes_t *parts, size_t count)
{
    buffer_t record = {0};
    record_encode (kind, body, &record);
    pthread_mutex_lock (&self->lock);
    if (record.failed)
        note_failure (self, strerror (ENOMEM));
    append_item (self, kind->name, owner, &record, parts, count);
    pthread_mutex_unlock (&self->lock);
    buffer_free (&record);
}

void adoption_put (adoption_t *self, const record_t *kind, const void *body)
{
    adoption_put_data (self, kind, body, 0, NULL, 0);
}

int adoption_put_fd (adoption_t *self, int fd)
{
    if (fd < 0)
        return -1;
    pthread_mutex_lock (&self->lock);
    int copy = fcntl (fd, F_DUPFD_CLOEXEC, 0);
    if (copy < 0)
        note_failure (self, strerror (errno));
    else
        *array_add (&self->kept) = copy;
    append_item (self, KIND_DESCRIPTOR, (uint64_t)copy, &(buffer_t){0}, NULL, 0);
    pthread_mutex_unlock (&self->lock);
    return copy;
}

void adoption_fail (adoption_t *self, const char *reason)
{
    pthread_mutex_lock (&self->lock);
    note_failure (self, reason);
    pthread_mutex_unlock (&self->lock);
}

int adoption_end (adoption_t *self, nexus_error_t *error)
{
    int state = -1;
    pthread_mutex_lock (&self->lock);
    append_item (self, KIND_END, 0, &(buffer_t){0}, NULL, 0);
    if (self->failure.code == NEXUS_OK) {
        state = self->out;
        self->out = -1;
        self->kept.count = 0;
    } else {
        *error = self->failure;
    }
    pthread_mutex_unlock (&self->lock);
    return state;
}

/*  ---- adopting -------------------------------------------------------------------------- */

static int fail_damaged (size_t offset, nexus_error_t *error)
{
    return nexus_error_set (error, NEXUS_CORRUPT,
                            "the state of the former process is damaged at byte %zu", offset);
}

static int list_items (adoption_t *self, nexus_error_t *error)
{
    for (size_t at = sizeof (header_t);;) {
        if (self->size - at < sizeof (frame_t))
            return fail_damaged (at, error);
        const frame_t *frame = (const void *)(self->bytes + at);
        size_t left = self->size - at - sizeof (*frame);
        if (frame->kind[sizeof (frame->kind) - 1] || frame->record_size > left ||
            frame->data_size > left || pad (frame->record_size) + pad (frame->data_size) > left)
            return fail_damaged (at, error);
        const uint8_t *record = self->bytes + at + sizeof (*frame);
        const item_t item = {frame, record, record + pad (frame->record_size)};
        if (is_kind (&item, KIND_END))
            return 0;
        if (is_kind (&item, KIND_DESCRIPTOR) &&
            (frame->owner <= STDERR_FILENO || frame->owner > INT_MAX))
            return fail_damaged (at, error);
        *array_add (&self->items) = item;
        at += sizeof (*frame) + pad (frame->record_size) + pad (frame->data_size);
    }
}

static int map_state (adoption_t *self, int state, nexus_error_t *error)
{
    struct stat status;
    if (fstat (state, &status) || status.st_size < (off_t)sizeof (header_t))
        return fail_damaged (0, error);
    void *bytes = mmap (NULL, (size_t)status.st_size, PROT_READ, MAP_SHARED, state, 0);
    if (bytes == MAP_FAILED)
        return nexus_error_set (error, NEXUS_IO, "cannot map the state of the former process: %s",
                                strerror (errno));
    const header_t *header = bytes;
    self->in = state;
    self->bytes = bytes;
    self->size = (size_t)status.st_size;
    if (memcmp (header->magic, own_header.magic, sizeof (header->magic)) != 0)
        return fail_damaged (0, error);
    if (header->format != ADOPTION_FORMAT)
        return nexus_error_set (error, NEXUS_INVALID,
                                "the state of the former process has format %" PRIu64
                                ", and this release reads format %d",
                                header->format, ADOPTION_FORMAT);
    return list_items (self, error);
}

static void set_flags (const adoption_t *self, int flags)
{
    (void)fcntl (self->in, F_SETFD, flags);
    for (size_t i = 0; i < self->items.count; i++)
        if (is_kind (&self->items.items[i], KIND_DESCRIPTOR))
            (void)fcntl ((int)self->items.items[i].frame->owner, F_SETFD, flags);
}

void adoption_pass_on (int state)
{
    adoption_t reader = {.in = state};
    (void)map_state (&reader, state, NULL); /* if it fails here, the load has changed no flag */
    set_flags (&reader, 0);
    unload (&reader);
}

static int check_item (const item_t *item, const record_t *const *kinds, nexus_error_t *error)
{
    while (*kinds && !is_kind (item, (*kinds)->name))
        kinds++;
    if (!*kinds)
        return 0;
    message_t *message = message_decode (*kinds, item->record, item->frame->record_size, error);
    if (!message)
        return nexus_error_prefix (error, "the state of the former process is not valid: ");
    message_release (&message);
    return 0;
}

int adoption_load (adoption_t *self, int state, const record_t *const *kinds, nexus_error_t *error)
{
    int rc = map_state (self, state, error);
    for (size_t i = 0; !rc && i < self->items.count; i++)
        rc = check_item (&self->items.items[i], kinds, error);
    if (rc)
        unload (self);
    else
        set_flags (self, FD_CLOEXEC);
    return rc;
}

bool adoption_is_loaded (const adoption_t *self)
{
    return self && self->bytes;
}

message_t *adoption_next (const adoption_t *self, const record_t *kind, uint64_t owner,
                          size_t *cursor)
{
    nexus_error_t error;
    while (self && *cursor < self->items.count) {
        const item_t *item = &self->items.items[(*cursor)++];
        message_t *message =
            item->frame->owner == owner && is_kind (item, kind->name)
                ? message_decode (kind, item->record, item->frame->record_size, &error)
                : NULL;
        if (!message)
            continue;
        message->payload = payload_new (item->data, item->frame->data_size, NULL, NULL);
        return message;
    }
    return NULL;
}

message_t *adoption_find (const adoption_t *self, const record_t *kind, uint64_t owner)
{
    size_t cursor = 0;
    return adoption_next (self, kind, owner, &cursor);
}

int adoption_take_fd (const adoption_t *self, int64_t number)
{
    for (size_t i = 0; self && number >= 0 && i < self->items.count; i++)
        if (self->items.items[i].frame->owner == (uint64_t)number &&
            is_kind (&self->items.items[i], KIND_DESCRIPTOR))
            return fcntl ((int)number, F_DUPFD_CLOEXEC, 0);
    return -1;
}

void adoption_finish (adoption_t *self)
{
    if (!adoption_is_loaded (self))
        return;
    for (size_t i = 0; i < self->items.count; i++)
        if (is_kind (&self->items.items[i], KIND_DESCRIPTOR))
            close ((int)self->items.items[i].frame->owner);
    close (self->in);
    unload (self);
}
