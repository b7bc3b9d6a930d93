/*  rounds - gives the ranks of each system the same data, and measures them with the same clock */
#include "tests/bench/aggregation/rounds.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <math.h>
#include <net/if.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { PERIOD = 61 }; /* of the data; a prime, so that no block of a codec sees it */

/*  The file. */
typedef struct {
    _Atomic uint32_t arrived, meetings;
    int64_t began_ns[ROUNDS_RANKS_MAX], ended_ns[ROUNDS_RANKS_MAX];
    uint64_t received[ROUNDS_RANKS_MAX]; /* by the link, in this round */
} shared_t;

struct rounds {
    unsigned rank, ranks;
    size_t count;
    uint64_t rounds, repeats;
    double tolerance;
    uint64_t round, repeat; /* the present ones */
    uint64_t received;      /* by the link before this round */
    bool has_link;
    shared_t *shared;
    FILE *out;   /* of rank 0 */
    int ask, go; /* pipes to and from the observer; -1: there is none */
};

void rounds_fail (const char *what, const char *why)
{
    fprintf (stderr, "%s: %s\n", what, why);
    exit (1);
}

static int open_pipe (const char *file, const char *ending)
{
    char path[4096];
    snprintf (path, sizeof path, "%s.%s", file, ending);
    return open (path, O_RDWR | O_CLOEXEC);
}

rounds_t *rounds_new (int argc, char **argv, unsigned rank, unsigned ranks)
{
    if (argc < ROUNDS_ARGUMENTS || rank >= ranks || ranks > ROUNDS_RANKS_MAX)
        rounds_fail (argv[0], "wrong arguments: tests/bench/run aggregation starts it");
    rounds_t *self = calloc (1, sizeof *self);
    int fd = open (argv[1], O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (!self || fd < 0 || ftruncate (fd, sizeof (shared_t)))
        rounds_fail (argv[1], strerror (errno));
    *self = (rounds_t){.rank = rank,
                       .ranks = ranks,
                       .count = strtoull (argv[2], NULL, 10) / sizeof (float),
                       .rounds = strtoull (argv[3], NULL, 10),
                       .repeats = strtoull (argv[4], NULL, 10),
                       .tolerance = strtod (argv[5], NULL),
                       .has_link = if_nametoindex ("wan") != 0,
                       .ask = open_pipe (argv[1], "ask"),
                       .go = open_pipe (argv[1], "go")};
    self->shared = mmap (NULL, sizeof (shared_t), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (self->shared == MAP_FAILED)
        rounds_fail (argv[1], strerror (errno));
    close (fd);
    if (rank == 0) {
        char path[4096];
        snprintf (path, sizeof path, "%s.out", argv[1]);
        self->out = fopen (path, "we");
        if (!self->out)
            rounds_fail (path, strerror (errno));
    }
    return self;
}

size_t rounds_bytes (const rounds_t *self)
{
    return self->count * sizeof (float);
}

void rounds_meet (rounds_t *self)
{
    shared_t *shared = self->shared;
    uint32_t meeting = atomic_load (&shared->meetings);
    if (atomic_fetch_add (&shared->arrived, 1) + 1 == self->ranks) {
        atomic_store (&shared->arrived, 0);
        atomic_store (&shared->meetings, meeting + 1);
        syscall (SYS_futex, &shared->meetings, FUTEX_WAKE, INT32_MAX, NULL, NULL, 0);
        return;
    }
    while (atomic_load (&shared->meetings) == meeting)
        syscall (SYS_futex, &shared->meetings, FUTEX_WAIT, meeting, NULL, NULL, 0);
}

/*  Meets, and lets the observer take a reading while no rank works. */
static void meet_observed (rounds_t *self, char moment)
{
    rounds_meet (self);
    if (self->ask < 0)
        return;
    if (self->rank == 0 && (write (self->ask, &moment, 1) != 1 || read (self->go, &moment, 1) != 1))
        rounds_fail ("observer", strerror (errno));
    rounds_meet (self);
}

static int64_t now_ns (void)
{
    struct timespec now;
    clock_gettime (CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000000LL + now.tv_nsec;
}

/*  Returns the bytes that this site's emulated link has delivered; 0 if there is none. */
static uint64_t link_received (void)
{
    char line[512];
    unsigned long long bytes = 0;
    FILE *file = fopen ("/proc/self/net/dev", "re");
    while (file && fgets (line, sizeof line, file) && sscanf (line, " wan: %llu", &bytes) != 1)
        ;
    if (file)
        fclose (file);
    return bytes;
}

/*  Small whole numbers: their sums are exact, in any order. */
static float value (uint64_t round, unsigned rank, size_t i)
{
    return (float)((i + 7 * rank + round) % PERIOD) - 20;
}

bool rounds_begin (rounds_t *self, float *data)
{
    if (self->round == self->rounds)
        return false;
    for (size_t i = 0; i < self->count && i < PERIOD; i++)
        data[i] = value (self->round, self->rank, i);
    for (size_t done = PERIOD; done < self->count; done *= 2)
        memcpy (data + done, data,
                (done < self->count - done ? done : self->count - done) * sizeof (float));
    if (self->repeat == 0) {
        meet_observed (self, 'b');
        self->received = self->has_link ? link_received () : 0;
        self->shared->began_ns[self->rank] = now_ns ();
    }
    return true;
}

static void check (const rounds_t *self, const float *result, float factor)
{
    float expected[PERIOD] = {0};
    double error = 0, sum = 0;
    for (size_t i = 0; i < PERIOD; i++)
        for (unsigned rank = 0; rank < self->ranks; rank++)
            expected[i] += factor * value (self->round, rank, i);
    for (size_t at = 0; at < self->count; at += PERIOD)
        for (size_t i = 0; i < PERIOD && at + i < self->count; i++) {
            error += fabs ((double)result[at + i] - (double)expected[i]);
            sum += fabs ((double)expected[i]);
        }
    if (!(error <= self->tolerance * sum)) {
        char text[100];
        snprintf (text, sizeof text, "the results are wrong by %.2g %%", 100 * error / sum);
        rounds_fail ("round", text);
    }
}

/*  Rank 0 writes what the round took. */
static void record (const rounds_t *self)
{
    const shared_t *shared = self->shared;
    int64_t began_ns = shared->began_ns[0], ended_ns = shared->ended_ns[0];
    uint64_t received = 0;
    for (unsigned i = 0; i < self->ranks; i++) {
        if (shared->began_ns[i] < began_ns)
            began_ns = shared->began_ns[i];
        if (shared->ended_ns[i] > ended_ns)
            ended_ns = shared->ended_ns[i];
        if (shared->received[i] > received)
            received = shared->received[i];
    }
    fprintf (self->out, "%.9f %llu\n", (double)(ended_ns - began_ns) / 1e9 / (double)self->repeats,
             (unsigned long long)received);
    fflush (self->out);
}

void rounds_end (rounds_t *self, const float *result, float factor)
{
    if (++self->repeat < self->repeats)
        return;
    self->shared->ended_ns[self->rank] = now_ns ();
    self->shared->received[self->rank] = self->has_link ? link_received () - self->received : 0;
    meet_observed (self, 'e');
    if (self->rank == 0)
        record (self);
    if (result)
        check (self, result, factor);
    self->repeat = 0;
    self->round++;
}
