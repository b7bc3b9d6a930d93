/*  elastic - the only rank of an elastic job trains one pass; each batch adds 1 to the model */
#include <nexus.h>

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

enum { BATCHES = 40 };

static nexus_group_t *group;
static nexus_elastic_t *elastic;
static nexus_elastic_status_t status;
static nexus_tensor_t *base;
static float common, model;
static nexus_error_t error;

static void check (int failed)
{
    if (failed) {
        fprintf (stderr, "%s\n", error.text);
        exit (1);
    }
}

static void await_change (void)
{
    check (nexus_elastic_wait (group, status.changes, 100, NULL, &error));
    check (nexus_elastic_status (elastic, &status, &error));
}

static void found_timeline (void)
{
    uint64_t timeline = 0;
    while (!status.is_founder)
        await_change ();
    check (nexus_timeline_begin (elastic, NULL, 0, &timeline, &error));
    nexus_call_t *call = nexus_start_base (base, timeline, 1, &error);
    check (!call || nexus_wait (&call, -1, NULL, &error));
    check (nexus_timeline_publish (elastic, &error));
    while (status.timeline != timeline)
        await_change ();
}

static void merge (const nexus_round_t *round)
{
    uint64_t weight = 0;
    check (nexus_round_send (elastic, round->number, &weight, &error));
    nexus_merge_t how = {.learning_rate = (float)round->learning_rate,
                         .momentum = (float)round->momentum,
                         .weight = (double)weight,
                         .timeline = status.timeline,
                         .round = round->number,
                         .grace_s = (double)round->grace_us / 1e6,
                         .expected = round->expected,
                         .expected_count = round->expected_count};
    nexus_merged_t merged;
    nexus_call_t *call = nexus_start_merge (base, &model, &how, &error);
    check (!call || nexus_wait_merge (&call, -1, &merged, &error));
    check (nexus_round_sent (elastic, round->number, !merged.rejected, merged.late, &error));
    model = common;
}

static void train_pass (void)
{
    check (nexus_pass_begin (elastic, 0, BATCHES, NULL, 0, &error));
    do {
        nexus_lease_t lease;
        nexus_round_t round;
        check (nexus_lease_next (elastic, &lease, &error));
        if (lease.stop) {
            model += (float)(lease.stop - lease.start);
            check (nexus_lease_trained (elastic, &lease, lease.stop - lease.start, &error));
        }
        while (nexus_round_next (elastic, &round, &error) == 0 && round.number)
            merge (&round);
        await_change ();
    } while (status.passes == 0 || !status.is_merged);
}

int main (void)
{
    group = nexus_join (&error);
    check (!group);
    base = nexus_tensor_new (group, "model", NEXUS_FLOAT32, (size_t[]){1}, 1, &common, &error);
    elastic = nexus_elastic_new (group, 1, 0, 1, &error);
    check (!base || !elastic);
    found_timeline ();
    nexus_pace_t pace = {.every = 10, .waits = 1, .learning_rate = 1};
    check (nexus_elastic_train (elastic, status.timeline, &error));
    check (nexus_elastic_propose (elastic, &pace, &error));
    train_pass ();
    printf ("min %d progress %" PRIu64 " model %g\n", nexus_min_ranks (group), status.progress,
            common - (float)status.repeated);
    nexus_elastic_destroy (&elastic);
    nexus_tensor_destroy (&base);
    nexus_leave (&group);
    return 0;
}
