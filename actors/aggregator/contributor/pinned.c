/*  pinned - blocks of pinned memory, and those that are kept */
#include "actors/aggregator/contributor/pinned.h"

#include "runtime/array.h"

#include <pthread.h>
#include <sys/mman.h>

enum { PAGE = 4096 };

struct pinned_pool {
    pthread_mutex_t lock;
    const cuda_module_t *cuda;
    memory_client_t *memory; /* or NULL */
    ARRAY (pinned_t *) kept;
    size_t references; /* one for each block in use, and one of the owner */
};

pinned_pool_t *pinned_pool_new (const cuda_module_t *cuda, memory_client_t *memory)
{
    pinned_pool_t *self = memory_new (sizeof (*self));
    pthread_mutex_init (&self->lock, NULL);
    self->cuda = cuda;
    self->memory = memory;
    self->references = 1;
    return self;
}

static void free_block (pinned_t *block)
{
    block->pool->cuda->unpin (block->data);
    if (block->is_shared)
        memory_client_free (block->pool->memory, block->memory);
    else
        munmap (block->memory, block->size);
    free (block);
}

void pinned_pool_release (pinned_pool_t *self)
{
    pthread_mutex_lock (&self->lock);
    bool is_last = --self->references == 0;
    pthread_mutex_unlock (&self->lock);
    if (!is_last)
        return;
    for (size_t i = 0; i < self->kept.count; i++)
        free_block (self->kept.items[i]);
    array_free (&self->kept);
    pthread_mutex_destroy (&self->lock);
    free (self);
}

void pinned_return (void *context)
{
    pinned_t *block = context;
    pinned_pool_t *pool = block->pool;
    pthread_mutex_lock (&pool->lock);
    *array_add (&pool->kept) = block;
    pthread_mutex_unlock (&pool->lock);
    pinned_pool_release (pool);
}

/*  They are shared, because a fork would copy pinned private pages at once: for each worker of a data loader. */
static void *map_pages (size_t size)
{
    for (;; memory_refused (size)) {
        void *pages = mmap (NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
        if (pages != MAP_FAILED)
            return pages;
    }
}

static pinned_t *make_block (pinned_pool_t *pool, size_t size)
{
    pinned_t *block = memory_new (sizeof (*block));
    *block = (pinned_t){.pool = pool, .size = size};
    block->memory = pool->memory ? memory_client_alloc (pool->memory, size + PAGE) : NULL;
    block->is_shared = block->memory;
    if (!block->memory)
        block->memory = map_pages (size);
    uintptr_t start = ((uintptr_t)block->memory + PAGE - 1) / PAGE * PAGE;
    block->data = (uint8_t *)start;
    (void)pool->cuda->pin (block->data, size); /* without it, copies are only slower */
    return block;
}

/*  There are few sizes of blocks, so that tensors of many sizes share them. A chunk is usually a power
    of two; the additional page is for its length. */
static size_t round_size (size_t size)
{
    size_t power = PAGE;
    while (power + PAGE < size)
        power *= 2;
    return power + PAGE;
}

pinned_t *pinned_take (pinned_pool_t *pool, size_t size)
{
    pinned_t *block = NULL;
    size = round_size (size);
    pthread_mutex_lock (&pool->lock);
    pool->references++;
    for (size_t i = pool->kept.count; !block && i > 0; i--)
        if (pool->kept.items[i - 1]->size == size) {
            block = pool->kept.items[i - 1];
            array_remove (&pool->kept, i - 1);
        }
    pthread_mutex_unlock (&pool->lock);
    return block ? block : make_block (pool, size);
}
