#include "transport/memory_heap.h"

#include "runtime/ranges.h"
#include "transport/memory_segment.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>

enum { FIRST_PLACE = 4096 };

struct memory_heap {
    size_t references; /* the owner, and each payload */
    memory_segment_t segment;
    ranges_t ranges;
    uint64_t peak; /* the highest end in use since the last trim */
    uint64_t used; /* the end of the pages that exist */
};

typedef struct {
    memory_heap_t *heap;
    uint64_t place;
    size_t size;
} block_t;

memory_heap_t *memory_heap_new (void)
{
    nexus_error_t error;
    memory_heap_t *self = memory_new (sizeof (*self));
    if (memory_segment_init (&self->segment, true, &error)) {
        free (self);
        return NULL;
    }
    self->references = 1;
    ranges_init (&self->ranges, FIRST_PLACE, self->segment.size);
    return self;
}

void memory_heap_destroy (memory_heap_t **self_p)
{
    memory_heap_t *self = *self_p;
    *self_p = NULL;
    if (!self || --self->references)
        return;
    memory_segment_clear (&self->segment);
    ranges_clear (&self->ranges);
    free (self);
}

int memory_heap_fd (const memory_heap_t *self)
{
    return self->segment.fd;
}

static void release_block (void *context)
{
    block_t *block = context;
    ranges_free (&block->heap->ranges, block->place, block->size);
    memory_heap_destroy (&block->heap);
    free (block);
}

payload_t *memory_heap_alloc (memory_heap_t *self, size_t size, uint8_t **ret_data,
                              uint64_t *ret_place)
{
    uint64_t place = ranges_alloc (&self->ranges, size);
    if (!place)
        return NULL;
    if (memory_segment_prepare (&self->segment, place, size)) {
        ranges_free (&self->ranges, place, size);
        return NULL;
    }
    self->peak = place + size > self->peak ? place + size : self->peak;
    self->used = self->peak > self->used ? self->peak : self->used;
    block_t *block = memory_new (sizeof (*block));
    *block = (block_t){self, place, size};
    self->references++;
    *ret_data = self->segment.data + place;
    *ret_place = place;
    return payload_new (*ret_data, size, release_block, block);
}

void memory_heap_trim (memory_heap_t *self)
{
    memory_segment_give_back (&self->segment, self->peak, self->used);
    self->used = self->peak;
    self->peak = ranges_used_end (&self->ranges);
}

static void unmap (void *context)
{
    const payload_t *mapping = context;
    munmap ((void *)mapping->data, mapping->size);
}

payload_t *memory_heap_map (int fd)
{
    struct stat status;
    int seals = fcntl (fd, F_GET_SEALS);
    if (seals < 0 || !(seals & F_SEAL_SHRINK) || fstat (fd, &status))
        return NULL;
    size_t size = (size_t)status.st_size;
    void *data = mmap (NULL, size, PROT_READ, MAP_SHARED | MAP_NORESERVE, fd, 0);
    if (data == MAP_FAILED)
        return NULL;
    madvise (data, size, MADV_DONTDUMP); /* core files stay small */
    payload_t *mapping = payload_new (data, size, unmap, NULL);
    mapping->context = mapping;
    return mapping;
}
