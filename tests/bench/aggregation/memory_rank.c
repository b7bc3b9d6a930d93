/*  memory_rank - a rank that sums in bare shared memory: the limit for the ranks of one machine

        memory_rank FILE BYTES ROUNDS REPEATS TOLERANCE RANK RANKS copied|registered

    copied       Ordinary buffers. They are copied into the shared memory, and the sums out of it.
    registered   The buffers lie in the shared memory.

    Each rank sums its part of the tensor, with the loops of Nexus. The ranks meet between the
    steps. Nothing else happens. */
#include "actors/aggregator/kernels/kernel.h"
#include "runtime/bulk_copy.h"
#include "tests/bench/aggregation/rounds.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { BLOCK = 4096 }; /* floats that are summed in the cache */

typedef struct {
    unsigned rank, ranks;
    size_t count;
    float *buffers[ROUNDS_RANKS_MAX], *sums;
} memory_t;

/*  One buffer for each rank, and one for the sums. */
static void map_buffers (memory_t *self, const char *file, rounds_t *rounds)
{
    char name[256];
    size_t bytes = self->count * sizeof (float);
    snprintf (name, sizeof name, "/%s", file);
    for (char *c = name + 1; *c; c++)
        *c = (char)(*c == '/' ? '-' : *c);
    int fd = shm_open (name, O_RDWR | O_CREAT, 0600);
    if (fd < 0 || ftruncate (fd, (off_t)((self->ranks + 1) * bytes)))
        rounds_fail (name, strerror (errno));
    float *all = mmap (NULL, (self->ranks + 1) * bytes, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (all == MAP_FAILED)
        rounds_fail (name, strerror (errno));
    close (fd);
    for (unsigned i = 0; i < self->ranks; i++)
        self->buffers[i] = all + i * self->count;
    self->sums = all + self->ranks * self->count;
    rounds_meet (rounds);
    if (self->rank == 0)
        shm_unlink (name);
}

/*  Sums this rank's part. The sums go to all buffers, or to a buffer of their own. */
static void sum_part (const memory_t *self, bool registered)
{
    float sum[BLOCK];
    size_t end = self->count * (self->rank + 1) / self->ranks, size;
    for (size_t at = self->count * self->rank / self->ranks; at < end; at += size) {
        const void *parts[ROUNDS_RANKS_MAX];
        size = end - at < BLOCK ? end - at : BLOCK;
        for (unsigned i = 0; i < self->ranks; i++)
            parts[i] = self->buffers[i] + at;
        kernel_reduce (TYPE_FLOAT32, REDUCTION_SUM, parts, NULL, self->ranks, size,
                       registered ? sum : self->sums + at);
        for (unsigned i = 0; registered && i < self->ranks; i++)
            bulk_copy (self->buffers[i] + at, sum, size * sizeof (float));
    }
}

int main (int argc, char **argv)
{
    if (argc != ROUNDS_ARGUMENTS + 3)
        rounds_fail (argv[0], "wrong number of arguments");
    memory_t self = {.rank = (unsigned)atoi (argv[ROUNDS_ARGUMENTS]),
                     .ranks = (unsigned)atoi (argv[ROUNDS_ARGUMENTS + 1])};
    bool registered = strcmp (argv[ROUNDS_ARGUMENTS + 2], "registered") == 0;
    rounds_t *rounds = rounds_new (argc, argv, self.rank, self.ranks);
    size_t bytes = rounds_bytes (rounds);
    self.count = bytes / sizeof (float);
    map_buffers (&self, argv[1], rounds);
    float *shared = self.buffers[self.rank], *data = registered ? shared : malloc (bytes);
    if (!data)
        rounds_fail (argv[0], "out of memory");
    while (rounds_begin (rounds, data)) {
        if (!registered)
            bulk_copy (shared, data, bytes);
        rounds_meet (rounds);
        sum_part (&self, registered);
        rounds_meet (rounds);
        if (!registered)
            bulk_copy (data, self.sums, bytes);
        rounds_end (rounds, data, 1);
    }
    return 0;
}
