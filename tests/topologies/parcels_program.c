/*  parcels_program - a rank for parcels_test.sh. It joins three times, and passes a number to the next rank.

        parcels_program NUMBER [crash]      crash: the first attempt ends with messages on their way
*/
#include "nexus.h"

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static nexus_error_t error;

static void need (int holds, const char *what)
{
    if (holds)
        return;
    fprintf (stderr, "%s failed: %s\n", what, error.text);
    exit (2);
}

static void finish (nexus_call_t *call, const char *what)
{
    need (call && !nexus_wait (&call, -1, NULL, &error), what);
}

static void pass_on (int64_t number, int crashes)
{
    nexus_group_t *group = nexus_join (&error);
    need (group != NULL, "nexus_join");
    nexus_comm_t *comm = nexus_comm_new (group, "ring", NULL, 0, &error);
    need (comm != NULL, "nexus_comm_new");
    int rank = nexus_rank (group), size = nexus_world_size (group);
    int64_t received = 0;
    crashes = crashes && nexus_attempt (group) == 0;
    if (crashes) {
        finish (nexus_comm_barrier (comm, &error), "barrier");
        number = -1;
    }
    finish (nexus_comm_send (comm, &number, 1, NEXUS_INT64, (rank + 1) % size, 0, &error), "send");
    if (crashes && rank == 1)
        _exit (1);
    if (crashes)
        pause ();
    finish (nexus_comm_receive (comm, &received, 1, NEXUS_INT64, (rank + size - 1) % size, 0, NULL,
                                &error),
            "receive");
    need (received == number, "the comparison");
    nexus_comm_destroy (&comm);
    nexus_leave (&group);
    printf ("rank %d has %lld\n", rank, (long long)received);
}

int main (int argc, char **argv)
{
    need (argc >= 2, "reading the arguments");
    for (int64_t i = 0; i < 3; i++)
        pass_on (strtoll (argv[1], NULL, 10) + i, argc > 2);
    return 0;
}
