/*  stepper - a rank whose parameters depend on every step before; for tests of failures

        stepper FLOATS STEPS PAUSE_MS [FILE]

    Trains with momentum: a lost or repeated step, or lost momentum, changes the result. The output
    says at which version the parameters were at the start ("version 12"), what they were at the end
    ("hash 1a2b..."), and how long the slowest step took ("slowest 120 ms"). The pause follows each
    step, until FILE exists. In the last fifth of the steps it is ten times as long, so that the
    training does not end before a slow test has made FILE. */
#include "nexus.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static int fail (const char *what, const nexus_error_t *error)
{
    fprintf (stderr, "%s: %s\n", what, error->text);
    return 1;
}

/*  Returns a number from -1 to 1 that depends on its arguments alone. */
static float noise (uint64_t a, uint64_t b)
{
    uint64_t z = (a * 1000003 + b + 1) * UINT64_C (0x9e3779b97f4a7c15);
    z = (z ^ z >> 29) * UINT64_C (0xbf58476d1ce4e5b9);
    return (float)((z ^ z >> 32) % 2049) / 1024.0f - 1.0f;
}

static uint64_t hash (const float *data, size_t count)
{
    uint64_t hash = UINT64_C (14695981039346656037);
    const unsigned char *bytes = (const unsigned char *)data;
    for (size_t i = 0; i < count * sizeof (*data); i++)
        hash = (hash ^ bytes[i]) * UINT64_C (1099511628211);
    return hash;
}

static int64_t now_ms (void)
{
    struct timespec now;
    clock_gettime (CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

int main (int argc, char **argv)
{
    size_t count = argc >= 4 ? strtoul (argv[1], NULL, 10) : 0;
    uint64_t steps = count ? strtoull (argv[2], NULL, 10) : 0, version;
    float *parameters = calloc (count + 1, sizeof *parameters);
    float *gradient = calloc (count + 1, sizeof *gradient);
    if (!count || !parameters || !gradient)
        return 64;
    nexus_error_t error;
    nexus_group_t *group = nexus_join (&error);
    if (!group)
        return fail ("join", &error);
    uint64_t rank = (uint64_t)nexus_rank (group);
    for (size_t i = 0; i < count; i++)
        parameters[i] = noise (0, i);
    if (nexus_parameters (group, parameters, count, &version, &error) == -1)
        return fail ("parameters", &error);
    printf ("version %llu\n", (unsigned long long)version);
    fflush (stdout);
    int64_t slowest_ms = 0;
    for (; version < steps && !nexus_stopping (group); version++) {
        int64_t begun_ms = now_ms ();
        for (size_t i = 0; i < count; i++)
            gradient[i] = parameters[i] * 0.1f + noise (version * 64 + rank + 1, i);
        if (nexus_push_pull (group, gradient, parameters, count, NULL, &error) == -1)
            return fail ("push_pull", &error);
        if (now_ms () - begun_ms > slowest_ms)
            slowest_ms = now_ms () - begun_ms;
        if (rank == 0 && version % 10 == 0)
            nexus_report (group, "version", version, (double)version, NULL);
        useconds_t pauses = argc > 4 && 5 * version >= 4 * steps ? 10 : 1;
        if (argc == 4 || access (argv[4], F_OK) != 0)
            usleep (pauses * (useconds_t)strtoul (argv[3], NULL, 10) * 1000);
    }
    if (version == steps)
        printf ("hash %016llx\n", (unsigned long long)hash (parameters, count));
    printf ("slowest %lld ms\n", (long long)slowest_ms);
    nexus_leave (&group);
    free (parameters);
    free (gradient);
    return 0;
}
