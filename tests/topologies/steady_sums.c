/*  steady_sums - a rank that checks every sum until it is stopped

        steady_sums FOLDER FLOATS parameters|communicator

    All numbers are small integers, so each result is exact. It adds "STEP PID" to FOLDER/RANK. With
    "parameters" it uses only what every release has. */
#include "nexus.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static nexus_error_t error;

static void need (int holds, const char *what)
{
    if (holds)
        return;
    fprintf (stderr, "%s failed: %s\n", what, error.text);
    exit (1);
}

static int weight (size_t step, size_t i)
{
    return 1 + (int)((step + i) % 3);
}

static void all_reduce (nexus_group_t *group, float *values, size_t count)
{
#if __has_include("nexus_comm.h")
    static nexus_comm_t *comm;
    comm = comm ? comm : nexus_comm_new (group, "all", NULL, 0, &error);
    need (comm != NULL, "nexus_comm_new");
    nexus_call_t *call =
        nexus_comm_all_reduce (comm, values, values, count, NEXUS_FLOAT32, NEXUS_SUM, &error);
    need (call && !nexus_wait (&call, -1, NULL, &error), "nexus_comm_all_reduce");
#else
    (void)group, (void)values, (void)count;
    need (0, "this release has no communicators, so the sum");
#endif
}

int main (int argc, char **argv)
{
    if (argc != 4)
        return 64;
    size_t count = strtoul (argv[2], NULL, 10);
    int communicates = strcmp (argv[3], "communicator") == 0;
    float *values = calloc (3 * count, sizeof (float));
    nexus_group_t *group = nexus_join (&error);
    need (values && group, "nexus_join");
    float *parameters = values + count, *expected = parameters + count;
    int rank = nexus_rank (group), ranks = nexus_world_size (group), sum = ranks * (ranks + 1) / 2;
    char path[4096];
    uint64_t version;
    snprintf (path, sizeof path, "%s/%d", argv[1], rank);
    FILE *steps = fopen (path, "a");
    need (steps && (communicates || !nexus_parameters (group, parameters, count, &version, &error)),
          "the start");
    setvbuf (steps, NULL, _IOLBF, 0);
    for (size_t step = 1; !nexus_stopping (group); step++) {
        /*  A communicator adds the values. The aggregators subtract their mean. */
        for (size_t i = 0; i < count; i++) {
            values[i] = (float)((communicates ? 1 : ranks) * (rank + 1) * weight (step, i));
            float change = (float)(sum * weight (step, i));
            expected[i] = communicates ? change : expected[i] - change;
        }
        if (communicates)
            all_reduce (group, values, count);
        else
            need (!nexus_push_pull (group, values, parameters, count, NULL, &error),
                  "nexus_push_pull");
        need (!memcmp (communicates ? values : parameters, expected, count * sizeof (float)),
              "the comparison");
        fprintf (steps, "%zu %d\n", step, (int)getpid ());
        usleep (50000);
    }
    fclose (steps);
    free (values);
    return 0;
}
