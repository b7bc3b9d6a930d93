/*  The file of nexus autoscale. A file that is accepted must give a plan that can be stored. */
#include "cli/autoscale/planner.h"

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    arena_t arena;
    autoscale_file_t file;
    nexus_error_t error;
    arena_init (&arena, 0, NULL, 0);
    if (!pools_parse ((const char *)data, size, "pools.yaml", &arena, &file, &error)) {
        demand_t demand = {
            .resources = {.cpu = 1}, .gang = 3, .jobs = 2, .ranks = 6, .oldest_job = "j"};
        planner_input_t input = {.file = &file, .scaling.demand = {&demand, 1}, .now_ms = 1};
        planner_output_t plan;
        record_faults_t faults = {.count = 0};
        planner_plan (&input, &arena, &plan);
        if (record_check (&fleet_record, &plan.fleet, &arena, &faults))
            abort ();
        planner_output_free (&plan);
    }
    arena_reset (&arena);
    return 0;
}
