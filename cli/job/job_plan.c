/*  job_plan - shows where a job would run: nexus job submit --dry-run */
#include "cli/job/job_plan.h"

#include "actors/protocol/rules/gpu_range.h"
#include "cli/client/printable.h"
#include "cli/common/table.h"

#include <inttypes.h>
#include <stdio.h>

static void print_choice (const job_plan_t *plan, const job_spec_t *spec)
{
    size_t used = 0, priced = 0;
    for (; used < plan->sites.count && plan->sites.items[used].ranks; used++)
        priced += plan->sites.items[used].priced;
    printf ("%s would start with %" PRIu64 " rank%s at ", spec->name, plan->ranks,
            plan->ranks == 1 ? "" : "s");
    if (used == 1)
        printable_print (stdout, "site %s", plan->sites.items[0].name);
    else
        printf ("%zu sites", used);
    if (!priced)
        puts (" (no price)");
    else
        printf (", for %s an hour%s\n", figure_price (plan->cost_hour).text,
                priced < used ? " (some sites have no price)" : "");
}

static void add_round_trip (table_t *table, double ms)
{
    if (ms > 0)
        table_cell (table, "%.1f ms", ms < 0.1 ? 0.1 : ms);
    else
        table_cell (table, "%s", "");
}

static void print_sites (const job_plan_t *plan, bool has_near)
{
    table_t *table = table_new ("INSIDE,MASTER,NEAR,ROOM,COST/H");
    table_headers (table, has_near ? "SITE,>RANKS,>ROOM,>COST/H,>INSIDE,>MASTER,>NEAR,WHY NOT"
                                   : "SITE,>RANKS,>ROOM,>COST/H,>INSIDE,>MASTER,WHY NOT");
    for (size_t i = 0; i < plan->sites.count; i++) {
        const planned_site_t *site = &plan->sites.items[i];
        table_cell (table, "%s", site->name);
        table_cell (table, "%" PRIu64, site->ranks);
        table_cell (table, "%" PRIu64, site->room);
        if (site->priced && site->room)
            table_cell (table, "%s", figure_price (site->cost_hour).text);
        else
            table_cell (table, "%s", site->priced ? "" : "no price");
        add_round_trip (table, site->inside_ms);
        add_round_trip (table, site->master_ms);
        if (has_near)
            add_round_trip (table, site->near_ms);
        table_cell (table, "%s", site->message);
    }
    table_show (&table, 2);
}

static void print_workers (const job_plan_t *plan, const job_spec_t *spec)
{
    const bool has_aggregators = spec->aggregation.shards > 0;
    table_t *table = table_new ("");
    table_headers (table, "WORKER,SITE,>RANKS");
    if (job_has_gpu_range (spec))
        table_headers (table, ">GPUS");
    if (has_aggregators)
        table_headers (table, ">AGGREGATORS,>SECOND COPIES");
    for (size_t i = 0; i < plan->workers.count; i++) {
        const planned_worker_t *worker = &plan->workers.items[i];
        table_cell (table, "%s", worker->name);
        table_cell (table, "%s", worker->site);
        table_cell (table, "%" PRIu64, worker->ranks);
        if (job_has_gpu_range (spec))
            table_cell (table, "%" PRIu64, worker->gpus);
        if (!has_aggregators)
            continue;
        table_cell (table, "%" PRIu64, worker->aggregators);
        table_cell (table, "%" PRIu64, worker->copies);
    }
    table_show (&table, 2);
}

void job_plan_print (const job_plan_t *plan, const job_spec_t *spec)
{
    if (plan->starts)
        print_choice (plan, spec);
    else
        printable_print (stdout, "%s would wait (%s): %s\n", spec->name, plan->reason,
                         plan->message);
    if (plan->sites.count) {
        puts ("Sites");
        print_sites (plan, spec->near && *spec->near);
    }
    if (plan->workers.count) {
        puts ("Workers");
        print_workers (plan, spec);
    }
    for (size_t i = 0; i < plan->warnings.count; i++)
        printable_print (stdout, "Warning: %s\n", plan->warnings.items[i]);
    puts ("Nothing was submitted.");
}
