/*  comm_program - a rank for communicators_test.sh. It uses nexus_comm.h on four ranks.

        comm_program          each operation, bad arguments, a fork; then ends without nexus_leave
        comm_program early    rank 1 ends before a barrier
*/
#include "nexus.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { WORLD = 4, LARGE = 1500000, PART = LARGE / WORLD };

static nexus_error_t error;
static int rank;
static float data[LARGE], other[LARGE];

#define CHECK(condition) check (condition, #condition, __LINE__)
static void check (int holds, const char *condition, int line)
{
    if (holds)
        return;
    fprintf (stderr, "line %d: %s; the last error: %s\n", line, condition, error.text);
    exit (1);
}

static int succeeds (nexus_call_t *call)
{
    return call && nexus_wait (&call, -1, NULL, &error) == 0;
}

static int fails (nexus_call_t *call, nexus_code_t code, const char *text)
{
    return !succeeds (call) && error.code == code && strstr (error.text, text);
}

static void fill (float *values, size_t count, int first)
{
    for (size_t i = 0; i < count; i++)
        values[i] = (float)(first + (int)(i % 1000));
}

/*  Returns whether values are first + step * (i % 1000). */
static int holds (const float *values, size_t count, int first, int step)
{
    for (size_t i = 0; i < count; i++)
        if (values[i] != (float)(first + step * (int)(i % 1000)))
            return 0;
    return 1;
}

static void use_collectives (nexus_comm_t *all)
{
    nexus_buffer_t parts[WORLD], others[WORLD];
    for (size_t i = 0; i < WORLD; i++) {
        parts[i] = (nexus_buffer_t){data + i * PART, PART};
        others[i] = (nexus_buffer_t){other + i * PART, PART};
    }
    float *own = parts[rank].data;
    fill (data, LARGE, rank);
    CHECK (succeeds (nexus_comm_reduce (all, data, rank == 2 ? other : NULL, LARGE, NEXUS_FLOAT32,
                                        NEXUS_MAX, 2, &error)));
    CHECK (rank != 2 || holds (other, LARGE, 3, 1));
    CHECK (succeeds (
        nexus_comm_all_reduce (all, data, data, LARGE, NEXUS_FLOAT32, NEXUS_SUM, &error)));
    CHECK (holds (data, LARGE, 6, WORLD));
    fill (data, LARGE, 2 * rank);
    CHECK (
        succeeds (nexus_comm_reduce_scatter (all, parts, own, NEXUS_FLOAT32, NEXUS_MEAN, &error)));
    CHECK (succeeds (nexus_comm_all_gather (all, own, parts, NEXUS_FLOAT32, &error)));
    CHECK (holds (data, LARGE, 3, 1));
    fill (data, LARGE, rank);
    CHECK (succeeds (nexus_comm_broadcast (all, data, LARGE, NEXUS_FLOAT32, 1, &error)));
    CHECK (holds (data, LARGE, 1, 1));
    for (int i = 0; i < WORLD; i++)
        fill (parts[i].data, PART, 10 * rank + i);
    CHECK (succeeds (nexus_comm_all_to_all (all, parts, parts, NEXUS_FLOAT32, &error)));
    for (int i = 0; i < WORLD; i++)
        CHECK (holds (parts[i].data, PART, 10 * i + rank, 1));
    CHECK (succeeds (
        nexus_comm_gather (all, own, PART, rank ? NULL : others, NEXUS_FLOAT32, 0, &error)));
    CHECK (succeeds (
        nexus_comm_scatter (all, rank ? NULL : others, data, PART, NEXUS_FLOAT32, 0, &error)));
    CHECK (holds (data, PART, 11 * rank, 1));
}

/*  Both send before they receive. */
static void use_messages (nexus_group_t *group)
{
    const int ranks[] = {rank | 2, rank & 1};
    nexus_comm_t *pair = nexus_comm_new (group, "pair", ranks, 2, &error);
    CHECK (pair && nexus_comm_size (pair) == 2 && nexus_comm_rank (pair) == (rank < 2));
    int peer = 1 - nexus_comm_rank (pair), from = -1;
    uint64_t before, after;
    nexus_traffic (group, &before, NULL);
    fill (data, LARGE, rank);
    nexus_call_t *send = nexus_comm_send (pair, data, LARGE, NEXUS_FLOAT32, peer, 5, &error);
    CHECK (succeeds (
        nexus_comm_receive (pair, other, LARGE, NEXUS_FLOAT32, NEXUS_ANY_RANK, 5, &from, &error)));
    CHECK (succeeds (send) && from == peer && holds (other, LARGE, rank ^ 2, 1));
    nexus_traffic (group, &after, NULL);
    CHECK (after - before == sizeof (data));
    nexus_comm_set_timeout (pair, 200);
    CHECK (fails (nexus_comm_receive (pair, other, 1, NEXUS_INT8, !peer, 6, NULL, &error),
                  NEXUS_DEADLINE, "no send with tag 6"));
    nexus_comm_set_timeout (pair, 0);
    nexus_call_t *open = nexus_comm_receive (pair, other, 1, NEXUS_INT8, !peer, 7, NULL, &error);
    nexus_comm_destroy (&pair);
    CHECK (!pair && fails (open, NEXUS_CANCELLED, "destroyed"));
}

static void make_mistakes (nexus_group_t *group, nexus_comm_t *all)
{
    const nexus_code_t invalid = NEXUS_INVALID;
    CHECK (!nexus_comm_new (group, "x", (int[]){rank, rank}, 2, &error) &&
           strstr (error.text, "twice"));
    CHECK (!nexus_comm_new (group, "x", (int[]){rank, 4}, 2, &error) &&
           strstr (error.text, "found 4"));
    CHECK (!nexus_comm_new (group, "x", (int[]){rank ^ 1}, 1, &error) &&
           strstr (error.text, "not listed"));
    CHECK (fails (nexus_comm_broadcast (all, data, 1, NEXUS_INT8, 4, &error), invalid, "root"));
    CHECK (fails (nexus_comm_send (all, data, 1, NEXUS_INT8, -1, 0, &error), invalid, "peer"));
    CHECK (fails (nexus_comm_broadcast (all, NULL, 1, NEXUS_INT8, 0, &error), invalid, "NULL"));
    CHECK (fails (nexus_comm_all_gather (all, data, NULL, NEXUS_INT8, &error), invalid, "outputs"));
    CHECK (fails (nexus_comm_all_reduce (all, data, data, 1, NEXUS_FLOAT32, NEXUS_XOR, &error),
                  invalid, "\"xor\" is not defined for float32"));
    CHECK (!nexus_tensor_new (group, "x", NEXUS_BOOL, NULL, 0, NULL, &error) &&
           strstr (error.text, "only communicators"));
    CHECK (fails (nexus_comm_broadcast (all, data, 1, NEXUS_INT8, rank, &error), invalid,
                  "do not match"));
    pid_t child = fork ();
    if (!child)
        _exit (!fails (nexus_comm_barrier (all, &error), invalid, "forked"));
    int status = -1;
    CHECK (waitpid (child, &status, 0) == child && status == 0);
}

int main (int argc, char **argv)
{
    (void)argv;
    nexus_group_t *group = nexus_join (&error);
    CHECK (group && nexus_world_size (group) == WORLD);
    rank = nexus_rank (group);
    nexus_comm_t *all = nexus_comm_new (group, "all", NULL, 0, &error);
    CHECK (all && succeeds (nexus_comm_barrier (all, &error)));
    CHECK (nexus_comm_sites (all) == 2 && nexus_comm_workers (all) == 2);
    if (argc > 1) {
        CHECK (rank == 1 || fails (nexus_comm_barrier (all, &error), NEXUS_REMOVED, "rank 1"));
        nexus_call_t *open = nexus_comm_receive (all, data, 1, NEXUS_INT8, rank, 0, NULL, &error);
        nexus_leave (&group);
        CHECK (fails (open, NEXUS_CANCELLED, "has left the group"));
        CHECK (fails (nexus_comm_barrier (all, &error), NEXUS_INVALID, "has left the group"));
        nexus_comm_destroy (&all);
        return 0;
    }
    use_collectives (all);
    use_messages (group);
    make_mistakes (group, all);
    int last = rank;
    for (int peer = 1; !rank && peer < WORLD; peer++)
        CHECK (succeeds (nexus_comm_send (all, &last, 1, NEXUS_INT32, peer, 0, &error)));
    CHECK (!rank || succeeds (nexus_comm_receive (all, &last, 1, NEXUS_INT32, 0, 0, NULL, &error)));
    CHECK (last == 0);
    nexus_comm_destroy (&all);
    return 0;
}
