/*  outgoing - the files of a bundle that is being sent, and their chunks */
#include "actors/chunks/worker/outgoing.h"

#include "actors/chunks/worker/listing.h"
#include "actors/chunks/worker/saves.h"

#include <errno.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    FDS_MAX = 64,
    STEP_CHUNKS = 16 /* that are read at once: the actor also serves other ranks */
};

static int fail_read (const source_t *source, nexus_error_t *error)
{
    return nexus_error_set (error, NEXUS_IO, "\"%.300s\" can't be read: %s", source->entry->path,
                            strerror (errno));
}

static int compare_sizes (const void *a, const void *b)
{
    const bundle_file_t *x = ((const source_t *)a)->entry, *y = ((const source_t *)b)->entry;
    return x->size != y->size ? (x->size > y->size) - (x->size < y->size) : (x > y) - (x < y);
}

static void add_piece (outgoing_t *self, source_t *source, size_t index)
{
    *array_add (&self->pieces) =
        (piece_t){.name = *bundle_file_chunk (source->entry, index),
                  .source = source,
                  .offset = (uint64_t)index * CHUNK_BYTES_MAX,
                  .size = (uint32_t)bundle_file_chunk_size (source->entry, index)};
}

int outgoing_open (outgoing_t *self, bundle_entries_t *entries, nexus_error_t *error)
{
    size_t fds = 0;
    for (size_t i = 0; i < entries->count; i++)
        if (entries->items[i].kind == BUNDLE_REGULAR)
            *array_add (&self->files) = (source_t){
                .entry = &entries->items[i], .fd = -1, .reused = entries->items[i].chunks.size};
    if (self->files.count)
        qsort (self->files.items, self->files.count, sizeof (source_t), compare_sizes);
    for (size_t i = self->files.count; i-- > 0;) {
        source_t *source = &self->files.items[i];
        for (size_t k = 0; source->reused && k < bundle_file_chunks (source->entry); k++)
            add_piece (self, source, k);
        if (source->entry == self->view.entry || !self->live || source->reused || !source->entry->size || fds++ >= FDS_MAX)
            continue;
        source->fd = listing_open (self->dir, source->entry->path);
        if (source->fd < 0)
            return fail_read (source, error);
    }
    return 0;
}

void outgoing_close (outgoing_t *self)
{
    for (size_t i = 0; i < self->files.count; i++)
        if (self->files.items[i].fd >= 0)
            close (self->files.items[i].fd);
    array_free (&self->files);
    array_free (&self->pieces);
    self->current = self->offset = self->read_bytes = 0;
}

/*  ---- reading ------------------------------------------------------------------------------- */

static bool is_as_listed (int fd, const bundle_file_t *listed, uint64_t gap_bytes)
{
    struct stat status;
    return !fstat (fd, &status) && (uint64_t)status.st_size == listed->size + gap_bytes &&
           status.st_mtim.tv_sec * INT64_C (1000) + status.st_mtim.tv_nsec / 1000000 ==
               listed->mtime_ms;
}

/*  Reads until room has size bytes or the file ends. Returns their number, or -1 with errno.
    *ret_same tells whether the file has the size and the time that the list gives. */
static ssize_t read_part (const outgoing_t *self, const source_t *source, uint64_t offset,
                          size_t size, uint8_t *room, bool *ret_same)
{
    const file_view_t view =
        source->entry == self->view.entry ? self->view : (file_view_t){.fd = source->fd};
    int fd = view.fd >= 0 ? view.fd : listing_open (self->dir, source->entry->path);
    offset += offset >= view.gap_offset ? view.gap_bytes : 0;
    size_t filled = 0;
    ssize_t got = fd < 0 ? -1 : 1;
    while (got > 0 && filled < size) {
        got = pread (fd, room + filled, size - filled, (off_t)(offset + filled));
        filled += got > 0 ? (size_t)got : 0;
    }
    int code = errno;
    *ret_same = got >= 0 && is_as_listed (fd, source->entry, view.gap_bytes);
    if (!offset && view.mark_offset && view.mark_offset < filled)
        room[view.mark_offset] = 1;
    if (fd >= 0 && view.fd < 0)
        close (fd);
    errno = code;
    return got < 0 ? -1 : (ssize_t)filled;
}

static void name_chunk (outgoing_t *self, source_t *source, size_t index, const record_key_t *name)
{
    ((record_key_t *)(uintptr_t)source->entry->chunks.data)[index] = *name;
    source->entry->chunks.size += sizeof (record_key_t);
    add_piece (self, source, index);
}

/*  Names the next chunk of a file. */
static int read_chunk (outgoing_t *self, source_t *source, uint8_t *room, nexus_error_t *error)
{
    bundle_file_t *file = source->entry;
    size_t index = (size_t)(self->offset / CHUNK_BYTES_MAX);
    size_t size = bundle_file_chunk_size (file, index);
    bool same;
    if (!index)
        file->chunks.data =
            arena_alloc (self->arena, (file->size / CHUNK_BYTES_MAX + 1) * sizeof (record_key_t));
    if (!file->chunks.data)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "no memory for the list of files");
    if (file == self->view.entry && index < self->view.name_count &&
        !record_key_is_zero (&self->view.names[index])) {
        self->offset += size;
        self->read_bytes += size;
        name_chunk (self, source, index, &self->view.names[index]);
        self->pieces.items[self->pieces.count - 1].given = true;
        return 0;
    }
    ssize_t got = read_part (self, source, self->offset, size, room, &same);
    if (got < 0)
        return fail_read (source, error);
    if (!same && self->live && !save_is_log (file->path))
        return nexus_error_set (error, NEXUS_CONFLICT, "%.300s was changed while it was read",
                                file->path);
    self->offset += (uint64_t)got;
    self->read_bytes += (uint64_t)got;
    if ((size_t)got < size)
        file->size = self->offset;
    if (!got)
        return 0;
    const record_key_t name = chunk_name (room, (size_t)got);
    name_chunk (self, source, index, &name);
    return 0;
}

int outgoing_read_more (outgoing_t *self, uint8_t *room, nexus_error_t *error)
{
    size_t chunks = 0;
    while (!outgoing_is_read (self)) {
        source_t *source = &self->files.items[self->current];
        if (source->reused || self->offset == source->entry->size) {
            self->current++;
            self->offset = 0;
        } else if (chunks++ == STEP_CHUNKS)
            break;
        else if (read_chunk (self, source, room, error))
            return -1;
    }
    return 0;
}

int outgoing_add_chunk (void *outgoing, const record_key_t *name, const void *data, size_t size,
                        nexus_error_t *error)
{
    outgoing_t *self = outgoing;
    const void *copy = arena_copy (self->arena, data, size);
    if (!copy)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "no memory for the list of files");
    *array_add (&self->pieces) = (piece_t){.name = *name, .data = copy, .size = (uint32_t)size};
    return 0;
}

void outgoing_drop_chunks (outgoing_t *self)
{
    while (self->pieces.count && !self->pieces.items[self->pieces.count - 1].source)
        self->pieces.count--;
}

int outgoing_load (const outgoing_t *self, const piece_t *piece, uint8_t *room,
                   nexus_error_t *error)
{
    const source_t *source = piece->source;
    bool same;
    if (!source) {
        memcpy (room, piece->data, piece->size);
        return 0;
    }
    ssize_t got = read_part (self, source, piece->offset, piece->size, room, &same);
    /*  A change that leaves size and time as they are cannot do harm: a master names each chunk
        itself, and would lack the one of the list. */
    const bool was_sent = source->reused || piece->given;
    bool trusted = same && !self->careful && !was_sent && piece->size == CHUNK_BYTES_MAX;
    if (got == (ssize_t)piece->size &&
        (trusted || chunk_name_matches (&piece->name, room, piece->size)))
        return 0;
    return nexus_error_set (
        error, was_sent ? NEXUS_NOT_FOUND : NEXUS_CONFLICT,
        "%.300s has changed while it was sent%s", source->entry->path,
        self->live ? ": write a new file each time, and rename it when it is complete" : "");
}

/*  ---- all files ----------------------------------------------------------------------------- */

uint64_t outgoing_count_travelling (const outgoing_t *self)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < self->files.count; i++)
        bytes += self->files.items[i].kept ? 0 : self->files.items[i].entry->size;
    return bytes;
}

uint64_t outgoing_count_stored (const outgoing_t *self)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < self->pieces.count; i++) {
        const piece_t *piece = &self->pieces.items[i];
        if (piece->source && piece_travels (piece) && piece->stored)
            bytes += piece->size;
    }
    return bytes;
}

int outgoing_flush (const outgoing_t *self, bool only_kept)
{
    int rc = 0;
    for (size_t i = 0; i < self->files.count; i++) {
        const source_t *source = &self->files.items[i];
        if (only_kept && !source->kept)
            continue;
        int fd = listing_open (self->dir, source->entry->path);
        if (fd < 0 || fdatasync (fd))
            rc = -1;
        if (fd >= 0)
            close (fd);
    }
    return rc;
}
