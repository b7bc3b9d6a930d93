/*  scaling - nexus scaling: shows what waits for which resources, and which workers are idle */
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/messages/scaling.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"

#include <inttypes.h>

static const option_t scaling_options[] = {JSON_OPTION, WIDE_OPTION, CLUSTER_OPTIONS, {0}};

static void add_resources (table_t *table, const resources_t *resources)
{
    table_cell (table, "%g", resources->cpu);
    table_cell (table, "%s", resources->memory ? figure_bytes (resources->memory).text : "");
    table_cell (table, "%" PRIu64, resources->gpus);
}

static const char *join (const char *text, const char *separator, const char *more, arena_t *arena)
{
    return arena_printf (arena, "%s%s%s", text, *text && *more ? separator : "", more);
}

static const char *describe_needs (const demand_t *demand, arena_t *arena)
{
    const constraints_t constraints = {demand->labels, demand->gpu_models, demand->gpu_memory};
    const char *sites = "";
    for (size_t i = 0; i < demand->sites.count; i++)
        sites = join (sites, " or ", demand->sites.items[i], arena);
    const char *text = *sites ? arena_printf (arena, "site %s", sites) : "";
    if (demand->one_site && demand->sites.count != 1)
        text = join (text, ", ", "one site", arena);
    if (constraints_are_set (&constraints))
        text = join (text, ", ", constraints_text (&constraints, arena), arena);
    return join (text, ", ", demand->aggregators ? "aggregators" : "", arena);
}

static void print_demand (const scaling_t *scaling, bool optional, const char *title)
{
    table_t *table = table_new ("priority,oldest job");
    size_t rows = 0;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    table_headers (table,
                   ">jobs,>ranks,>gang,>cpu,>memory,>gpus,>priority,>waited,oldest job,needs");
    for (size_t i = 0; i < scaling->demand.count; i++) {
        const demand_t *demand = &scaling->demand.items[i];
        if (demand->optional != optional)
            continue;
        rows++;
        table_cell (table, "%" PRIu64, demand->jobs);
        table_cell (table, "%" PRIu64, demand->ranks);
        table_cell (table, "%" PRIu64, demand->gang);
        add_resources (table, &demand->resources);
        table_cell (table, "%" PRId64, demand->priority);
        table_cell (table, "%s", figure_duration ((int64_t)demand->waited_ms).text);
        table_cell (table, "%s", demand->oldest_job);
        table_cell (table, "%s", describe_needs (demand, &arena));
    }
    if (rows)
        printf ("%s\n", title);
    else if (!optional)
        printf ("No job waits for workers.\n");
    table_show (&table, 2);
    arena_reset (&arena);
}

static void print_idle (const scaling_t *scaling)
{
    table_t *table = table_new ("");
    table_headers (table, "name,site,state,>cpu,>memory,>gpus,>idle");
    for (size_t i = 0; i < scaling->idle.count; i++) {
        const idle_worker_t *worker = &scaling->idle.items[i];
        table_cell (table, "%s", worker->name);
        table_cell (table, "%s", worker->site);
        table_cell (table, "%s", record_choice_name (&worker_state_choices, worker->state));
        add_resources (table, &worker->resources);
        table_cell (table, "%s", figure_duration ((int64_t)worker->idle_ms).text);
    }
    printf ("%s\n", scaling->idle.count ? "Idle workers" : "No worker is idle.");
    table_show (&table, 2);
    if (scaling->omitted_workers)
        printf ("  and %" PRIu64 " more\n", scaling->omitted_workers);
}

static void print_scaling (const void *value)
{
    const scaling_t *scaling = value;
    print_demand (scaling, false, "Waiting for workers");
    print_demand (scaling, true, "Elastic jobs that could grow");
    if (scaling->omitted_jobs)
        printf ("  and %" PRIu64 " more with other needs\n", scaling->omitted_jobs);
    print_idle (scaling);
}

static int run_scaling (options_t *options)
{
    return client_run (options, NULL, &scaling_record, print_scaling, "/api/v1/scaling");
}

const command_t command_scaling = {
    .name = "scaling",
    .summary = "Show what waits, and which workers are idle",
    .details = "Groups the jobs that more workers would help by what they need. CPU, MEMORY and "
               "GPUS are for one rank, and GANG ranks must start together. Jobs that wait for "
               "other jobs or for a quota are left out. An idle worker has no rank, no aggregator "
               "and no outputs that only it keeps.",
    .example = "nexus scaling\n"
               "nexus events --follow --topic scaling",
    .options = scaling_options,
    .run = run_scaling,
};
