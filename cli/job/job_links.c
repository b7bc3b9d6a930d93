/*  job_links - shows what each site of a job sends in an exchange */
#include "cli/job/job_links.h"

#include "actors/protocol/rules/exchange_time.h"
#include "cli/client/printable.h"
#include "cli/common/table.h"

/*  Returns "" if the worker is not known. */
static const char *name_site (const job_detail_t *detail, const record_key_t *worker)
{
    for (size_t i = 0; i < detail->workers.count; i++)
        if (record_key_equal (&detail->workers.items[i].key, worker))
            return detail->workers.items[i].site;
    return "";
}

static bool spans_sites (const job_detail_t *detail)
{
    const char *first = NULL;
    for (size_t i = 0; i < detail->tasks.count; i++) {
        if (!task_is_placed (&detail->tasks.items[i]))
            continue;
        const char *site = name_site (detail, &detail->tasks.items[i].worker);
        if (first && strcmp (first, site) != 0)
            return true;
        first = site;
    }
    return false;
}

site_list_t job_links_fetch (client_t *client, const job_detail_t *detail, arena_t *arena)
{
    site_list_t list = {.note = ""};
    nexus_error_t error;
    if (!detail->shards.count || !spans_sites (detail) ||
        client_fetch (client, "/api/v1/sites", NULL, &site_list_record, arena, &list, &error))
        return (site_list_t){.note = ""};
    return list;
}

/*  Returns the place of a worker's site in the list; or the end of the list, for which the plan has room. */
static size_t find_site (const job_detail_t *detail, const site_list_t *sites,
                         const record_key_t *worker)
{
    const char *name = name_site (detail, worker);
    size_t i = 0;
    while (i < sites->sites.count && strcmp (sites->sites.items[i].name, name) != 0)
        i++;
    return i;
}

static bool is_ready (const shard_t *shard)
{
    return shard && shard->phase == SHARD_READY && !shard->lost;
}

/*  Returns false if a part has no ready copy. */
static bool count_copies (const job_detail_t *detail, const site_list_t *sites,
                          const exchange_plan_t *plan)
{
    for (size_t part = 0; part < plan->parts; part++) {
        const size_t index = part + plan->parts;
        const shard_t *first = &detail->shards.items[part];
        const shard_t *second = index < detail->shards.count ? &detail->shards.items[index] : NULL;
        const bool uses_second = is_ready (second) && (second->preferred || !is_ready (first));
        const shard_t *used = uses_second ? second : first, *other = uses_second ? first : second;
        if (!is_ready (used))
            return false;
        exchange_site_t *host = &plan->sites[find_site (detail, sites, &used->worker)];
        exchange_site_t *guest = other && other->phase != SHARD_WAITING
                                     ? &plan->sites[find_site (detail, sites, &other->worker)]
                                     : host;
        host->serves++;
        host->far_copies += guest != host;
        guest->guest_copies += guest != host;
    }
    return true;
}

static bool takes_part (const exchange_site_t *site)
{
    return site->sums || site->serves || site->guest_copies;
}

/*  Returns false if one of the job's sites has no known link. */
static bool describe_sites (const job_detail_t *detail, const site_list_t *sites,
                            exchange_plan_t *plan)
{
    for (size_t i = 0; i < detail->tasks.count; i++)
        if (task_is_placed (&detail->tasks.items[i]))
            plan->sites[find_site (detail, sites, &detail->tasks.items[i].worker)].sums++;
    for (size_t i = 0; i < plan->site_count; i++) {
        const site_info_t *info = &sites->sites.items[i];
        exchange_site_t *site = &plan->sites[i];
        if (takes_part (site) && (!info->uplink || !info->downlink))
            return false;
        site->uplink = info->uplink ? (double)info->uplink : 1;
        site->downlink = info->downlink ? (double)info->downlink : 1;
        site->sums = exchange_count_sums (&detail->job, site->sums);
        plan->sums += site->sums;
    }
    return !takes_part (&plan->sites[plan->site_count]);
}

static void print_plan (const site_list_t *sites, const exchange_plan_t *plan)
{
    const exchange_time_t time = exchange_time_estimate (plan);
    table_t *table = table_new ("");
    table_headers (table, "site,>serves,>sends,>receives,>uplink,>downlink");
    for (size_t i = 0; i < plan->site_count; i++) {
        const exchange_site_t *site = &plan->sites[i];
        if (!takes_part (site))
            continue;
        table_cell (table, "%s", sites->sites.items[i].name);
        table_cell (table, "%zu/%zu", site->serves, plan->parts);
        table_cell (table, "%.2f", exchange_count_sent (plan, site));
        table_cell (table, "%.2f", exchange_count_received (plan, site));
        table_cell (table, "%s/s", figure_bytes (sites->sites.items[i].uplink).text);
        table_cell (table, "%s/s", figure_bytes (sites->sites.items[i].downlink).text);
    }
    printable_print (stdout,
                     "Links: the models that cross each one in an exchange. That of site %s "
                     "needs longest: %.2g s for each MiB of the encoded model\n",
                     sites->sites.items[time.bottleneck].name, time.slowest * (1 << 20));
    table_show (&table, 2);
}

void job_links_print (const job_detail_t *detail, const site_list_t *sites)
{
    const size_t parts = (size_t)detail->job.spec.aggregation.shards, count = sites->sites.count;
    if (!count || !parts || parts > detail->shards.count)
        return;
    exchange_plan_t plan = {memory_new ((count + 1) * sizeof (exchange_site_t)), count, parts, 0};
    if (count_copies (detail, sites, &plan) && describe_sites (detail, sites, &plan))
        print_plan (sites, &plan);
    free (plan.sites);
}
