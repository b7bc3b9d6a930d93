/*  known - both ranks have the first block of a model, and only rank 0 has the second one */
#include <nexus.h>

#include <stdio.h>
#include <stdlib.h>

enum { COUNT = 2 * NEXUS_BASE_BLOCK };

static float model[COUNT];
static nexus_error_t error;

static void check (int failed)
{
    if (failed) {
        fprintf (stderr, "%s\n", error.text);
        exit (1);
    }
}

int main (void)
{
    nexus_group_t *group = nexus_join (&error);
    check (!group);
    const int rank = nexus_rank (group);
    printf ("int2 %d\n", nexus_job_codec (group) == NEXUS_AS_INT2);
    check (nexus_pin_aggregators (group, &error));
    nexus_measure_link (group, 1000);

    for (int i = 0; i < COUNT; i++)
        model[i] = (float)(i < NEXUS_BASE_BLOCK ? 1 : 2 + rank);
    nexus_tensor_t *base =
        nexus_tensor_new (group, "model", NEXUS_FLOAT32, (size_t[]){COUNT}, 1, model, &error);
    check (!base);
    const uint8_t known[] = {1, rank == 0};
    nexus_set_activity (group, NEXUS_IN_EXCHANGE);
    nexus_call_t *call = nexus_start_base_known (base, 0, 1, known, &error);
    check (!call || nexus_wait (&call, -1, NULL, &error));
    nexus_set_activity (group, NEXUS_IN_STEPS);
    check (nexus_barrier (group, 1, &error));
    printf ("base %g %g\n", model[0], model[COUNT - 1]);

    nexus_count_steps (group, 3, 3, 10);
    nexus_note_position (group, 1, 3);
    nexus_note_progress (group, 3, 2);
    nexus_deliver_reports (group);
    nexus_tensor_destroy (&base);
    nexus_leave (&group);
    return 0;
}
