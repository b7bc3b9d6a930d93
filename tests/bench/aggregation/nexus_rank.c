/*  nexus_rank - a rank of a Nexus job, which uses the public API

        nexus_rank FILE BYTES ROUNDS REPEATS TOLERANCE communicator|ordinary|registered|update

    communicator nexus_comm_all_reduce in place: no aggregator takes part
    ordinary     nexus_all_reduce on the program's own buffer
    registered   an all-reduce of a tensor whose buffer Nexus has allocated
    update       nexus_push_pull: the aggregators update the parameters */
#include "nexus.h"
#include "tests/bench/aggregation/rounds.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

static nexus_error_t error;

static void need (bool done, const char *what)
{
    if (!done)
        rounds_fail (what, error.text);
}

static float *buffer_new (const rounds_t *rounds)
{
    float *buffer = calloc (1, rounds_bytes (rounds));
    if (!buffer)
        rounds_fail ("buffer", "out of memory");
    return buffer;
}

static void all_reduce (nexus_group_t *group, rounds_t *rounds)
{
    float *data = buffer_new (rounds);
    for (uint64_t step = 1; rounds_begin (rounds, data); step++) {
        need (!nexus_all_reduce (group, step, NEXUS_SUM, data,
                                 rounds_bytes (rounds) / sizeof (float), &error),
              "nexus_all_reduce");
        rounds_end (rounds, data, 1);
    }
    free (data);
}

static void all_reduce_among_ranks (nexus_group_t *group, rounds_t *rounds)
{
    float *data = buffer_new (rounds);
    size_t count = rounds_bytes (rounds) / sizeof (float);
    nexus_comm_t *comm = nexus_comm_new (group, "bench", NULL, 0, &error);
    need (comm, "nexus_comm_new");
    while (rounds_begin (rounds, data)) {
        nexus_call_t *call =
            nexus_comm_all_reduce (comm, data, data, count, NEXUS_FLOAT32, NEXUS_SUM, &error);
        need (call && !nexus_wait (&call, -1, NULL, &error), "nexus_comm_all_reduce");
        rounds_end (rounds, data, 1);
    }
    nexus_comm_destroy (&comm);
    free (data);
}

static void all_reduce_registered (nexus_group_t *group, rounds_t *rounds)
{
    size_t shape[] = {rounds_bytes (rounds) / sizeof (float)};
    nexus_options_t options = {.reduction = NEXUS_SUM};
    nexus_tensor_t *tensor =
        nexus_tensor_new (group, "data", NEXUS_FLOAT32, shape, 1, NULL, &error);
    need (tensor, "nexus_tensor_new");
    float *data = nexus_tensor_data (tensor);
    for (uint64_t step = 1; rounds_begin (rounds, data); step++) {
        nexus_call_t *call = nexus_start_all_reduce (tensor, step, &options, &error);
        need (call && !nexus_wait (&call, -1, NULL, &error), "nexus_start_all_reduce");
        rounds_end (rounds, data, 1);
    }
    nexus_tensor_destroy (&tensor);
}

static void update (nexus_group_t *group, rounds_t *rounds)
{
    size_t count = rounds_bytes (rounds) / sizeof (float);
    float *gradient = buffer_new (rounds), *parameters = buffer_new (rounds);
    /* p - 1 * (g + 1 * p): the parameters become the mean gradient * -1, which is easy to check. */
    nexus_update_t sgd = {.learning_rate = 1, .weight_decay = 1};
    need (!nexus_parameters (group, parameters, count, NULL, &error), "nexus_parameters");
    while (rounds_begin (rounds, gradient)) {
        need (!nexus_push_pull (group, gradient, parameters, count, &sgd, &error),
              "nexus_push_pull");
        rounds_end (rounds, parameters, -1 / (float)nexus_world_size (group));
    }
    free (gradient);
    free (parameters);
}

int main (int argc, char **argv)
{
    if (argc != ROUNDS_ARGUMENTS + 1)
        rounds_fail (argv[0], "wrong number of arguments");
    const char *how = argv[ROUNDS_ARGUMENTS];
    nexus_group_t *group = nexus_join (&error);
    need (group, "nexus_join");
    rounds_t *rounds =
        rounds_new (argc, argv, (unsigned)nexus_rank (group), (unsigned)nexus_world_size (group));
    if (strcmp (how, "communicator") == 0)
        all_reduce_among_ranks (group, rounds);
    else if (strcmp (how, "registered") == 0)
        all_reduce_registered (group, rounds);
    else if (strcmp (how, "update") == 0)
        update (group, rounds);
    else
        all_reduce (group, rounds);
    nexus_leave (&group);
    return 0;
}
