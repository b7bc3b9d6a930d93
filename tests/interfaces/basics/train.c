/*  train - two ranks make the training calls, and those of a communicator */
#include <nexus.h>

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

static nexus_error_t error;

static void check (int failed)
{
    if (failed) {
        fprintf (stderr, "%s\n", error.text);
        exit (1);
    }
}

static void finish (nexus_call_t *call)
{
    check (!call || nexus_wait (&call, -1, NULL, &error));
}

static void exchange_arrays (nexus_group_t *group, float rank)
{
    float parameter = 10 + rank, gradient = 2 * rank + 1, sum = rank + 1, copy = rank;
    uint64_t version = 0;
    check (nexus_parameters (group, &parameter, 1, &version, &error));
    for (; version < 4; version++)
        check (nexus_push_pull (group, &gradient, &parameter, 1,
                                &(nexus_update_t){.learning_rate = 0.5F}, &error));
    check (nexus_all_reduce (group, 1, NEXUS_SUM, &sum, 1, &error));
    check (nexus_broadcast (group, 1, 1, &copy, 1, &error));
    check (nexus_barrier (group, 1, &error));
    printf ("parameter %g sum %g broadcast %g\n", parameter, sum, copy);

    float loaded = 0;
    check (nexus_report (group, "parameter", version, parameter, &error));
    check (nexus_checkpoint_save (group, version, &parameter, sizeof parameter, &error));
    check (nexus_checkpoint_load (group, &version, &loaded, sizeof loaded, NULL, &error));
    printf ("checkpoint %" PRIu64 " has %g\n", version, loaded);
}

static void exchange_tensors (nexus_group_t *group, float rank)
{
    const size_t shape[] = {1};
    float value = 4 * rank, common = 0, sent = 2 * rank + 2;
    nexus_tensor_t *tensor = nexus_tensor_new (group, "x", NEXUS_FLOAT32, shape, 1, &value, &error);
    nexus_tensor_t *base =
        nexus_tensor_new (group, "base", NEXUS_FLOAT32, shape, 1, &common, &error);
    check (!tensor || !base);
    nexus_options_t options = {.reduction = NEXUS_MEAN, .weight = 2 * rank + 1};
    finish (nexus_start_all_reduce (tensor, 1, &options, &error));

    finish (nexus_start_base (base, 0, 1, &error));
    nexus_merged_t merged;
    nexus_merge_t merge = {.learning_rate = 1, .weight = 1};
    nexus_call_t *call = nexus_start_merge (base, &sent, &merge, &error);
    check (!call || nexus_wait_merge (&call, -1, &merged, &error));
    printf ("weighted mean %g base %g version %" PRIu64 "\n", value, common, merged.version);
    check (nexus_barrier (group, 2, &error) || nexus_reclaim (group, &common, &error));
    nexus_tensor_destroy (&base);
    nexus_tensor_destroy (&tensor);
}

static void communicate (nexus_group_t *group)
{
    nexus_comm_t *comm = nexus_comm_new (group, "pair", (int[]){1, 0}, 2, &error);
    check (!comm);
    int32_t own = nexus_comm_rank (comm) + 2, product = 0, parts[2] = {0}, message = own;
    nexus_buffer_t outputs[] = {{&parts[0], 1}, {&parts[1], 1}};
    finish (nexus_comm_all_reduce (comm, &own, &product, 1, NEXUS_INT32, NEXUS_PRODUCT, &error));
    finish (nexus_comm_all_gather (comm, &own, outputs, NEXUS_INT32, &error));
    if (nexus_comm_rank (comm) == 0)
        finish (nexus_comm_send (comm, &message, 1, NEXUS_INT32, 1, 9, &error));
    else
        finish (
            nexus_comm_receive (comm, &message, 1, NEXUS_INT32, NEXUS_ANY_RANK, 9, NULL, &error));
    finish (nexus_comm_barrier (comm, &error));
    printf ("product %d gathered %d %d received %d\n", product, parts[0], parts[1], message);
    nexus_comm_destroy (&comm);
}

int main (void)
{
    nexus_group_t *group = nexus_join (&error);
    check (!group);
    printf ("rank %d of %d\n", nexus_rank (group), nexus_world_size (group));
    exchange_arrays (group, (float)nexus_rank (group));
    exchange_tensors (group, (float)nexus_rank (group));
    communicate (group);
    nexus_leave (&group);
    return 0;
}
