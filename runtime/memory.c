#include "runtime/memory.h"

#include <assert.h>
#include <malloc.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>

#define RESERVE_SIZE ((size_t)32 << 20)
#define KEPT_SIZE    ((size_t)32 << 20)
#define RETRY_NS     10000000

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static void *reserve; /* NULL: released, or no node has started yet */
static atomic_uint_fast64_t refusals;
static atomic_size_t refused_size; /* of the last refusal */

void memory_refused (size_t size)
{
    atomic_store (&refused_size, size);
    atomic_fetch_add (&refusals, 1);
    pthread_mutex_lock (&lock);
    void *released = reserve;
    reserve = NULL;
    if (released)
        munmap (released, RESERVE_SIZE);
    pthread_mutex_unlock (&lock);
    if (!released) /* nothing is left but to wait for those that stop */
        nanosleep (&(struct timespec){.tv_nsec = RETRY_NS}, NULL);
}

void *memory_new (size_t size)
{
    assert (size <= PTRDIFF_MAX);
    void *memory;
    while (!(memory = calloc (1, size ? size : 1)))
        memory_refused (size);
    return memory;
}

void *memory_grow (void *memory, size_t size)
{
    assert (size <= PTRDIFF_MAX);
    void *grown;
    while (!(grown = realloc (memory, size ? size : 1)))
        memory_refused (size);
    return grown;
}

void *memory_new_aligned (size_t alignment, size_t size)
{
    size_t rounded = ((size ? size : 1) + alignment - 1) / alignment * alignment;
    void *memory;
    while (!(memory = aligned_alloc (alignment, rounded)))
        memory_refused (size);
    return memory;
}

void *memory_try (void *memory, size_t size)
{
    void *grown = realloc (memory, size);
    return grown || size > MEMORY_SMALL ? grown : memory_grow (memory, size);
}

/*  glibc maps each block above a threshold, and gives free memory above twice that back to the
    kernel. When such a block is freed, its size becomes the threshold: see mallopt(3). */
static void raise_thresholds (void)
{
    void *volatile block = malloc (KEPT_SIZE / 2);
    free (block);
}

void memory_keep_freed (void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once (&once, raise_thresholds);
}

void memory_give_back (void)
{
#ifdef __GLIBC__
    malloc_trim (0);
#endif
}

char *memory_copy_text (const char *text)
{
    size_t size = strlen (text) + 1;
    return memcpy (memory_grow (NULL, size), text, size);
}

int memory_reserve (nexus_error_t *error)
{
    pthread_mutex_lock (&lock);
    if (!reserve) {
        void *memory =
            mmap (NULL, RESERVE_SIZE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        reserve = memory == MAP_FAILED ? NULL : memory;
    }
    int rc = reserve ? 0
                     : nexus_error_set (error, NEXUS_EXHAUSTED,
                                        "out of memory: a node needs %zu MiB of address space as a "
                                        "reserve; raise the limit (ulimit -v)",
                                        RESERVE_SIZE >> 20);
    pthread_mutex_unlock (&lock);
    return rc;
}

uint64_t memory_refusals (void)
{
    return atomic_load_explicit (&refusals, memory_order_relaxed);
}

int memory_error (nexus_error_t *error)
{
    return nexus_error_set (error, NEXUS_EXHAUSTED,
                            "out of memory: the system refused %zu bytes; give the process more "
                            "memory, or raise its limit (ulimit -v)",
                            atomic_load (&refused_size));
}
