/*  sites - the operations that list sites and set their prices, and the cost of a job */
#include "actors/gateway/api/sites.h"

#include "actors/gateway/api/users.h"
#include "actors/protocol/tables/site_map.h"

#include <math.h>

/*  What the ledger says of sites. */
typedef struct {
    site_map_t map;
    worker_t *workers;
    master_t *masters;
    join_token_entry_t *tokens;
    size_t worker_count, master_count, token_count;
} nodes_t;

static int fail_memory (call_t *call)
{
    return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the sites do not fit into memory");
}

static int read_nodes (call_t *call, nodes_t *nodes)
{
    void *masters = NULL, *tokens = NULL;
    if (site_map_read (&nodes->map, call->txn, &call->arena, &call->error) ||
        ledger_list_workers (call->txn, &call->arena, &nodes->workers, &nodes->worker_count,
                             &call->error) ||
        ledger_list (call->txn, LEDGER_MASTERS, NULL, NULL, 0, &call->arena, &masters,
                     &nodes->master_count, &call->error) ||
        ledger_list (call->txn, LEDGER_TOKENS, NULL, NULL, 0, &call->arena, &tokens,
                     &nodes->token_count, &call->error))
        return -1;
    nodes->masters = masters;
    nodes->tokens = tokens;
    return 0;
}

/*  ---- sites ---------------------------------------------------------------------------------- */

static int compare_texts (const void *a, const void *b)
{
    return strcmp (*(const char *const *)a, *(const char *const *)b);
}

static int compare_site (const void *name, const void *info)
{
    return strcmp (name, ((const site_info_t *)info)->name);
}

static site_info_t *find_site (const site_list_t *list, const char *name)
{
    return bsearch (name, list->sites.items, list->sites.count, sizeof (site_info_t), compare_site);
}

static site_info_t describe_site (const site_map_t *map, const char *name)
{
    const site_t *site = site_map_find (map, name);
    const master_trip_t *trip = site_map_nearest_master (map, name);
    const site_link_t link = site_map_link (map, name);
    return (site_info_t){.name = name,
                         .priced = site->priced,
                         .price_hour = site->price_hour,
                         .price_gb = site->price_gb,
                         .nearest_master = trip->master,
                         .master_round_trip_us = trip->round_trip_us,
                         .uplink = link.uplink,
                         .downlink = link.downlink};
}

static int name_sites (call_t *call, const nodes_t *nodes, site_list_t *list)
{
    size_t count = 0, most = nodes->worker_count + nodes->master_count + nodes->token_count +
                             nodes->map.site_count + 1;
    const char **names = arena_alloc (&call->arena, most * sizeof (*names));
    list->sites.items = arena_alloc (&call->arena, most * sizeof (site_info_t));
    if (!names || !list->sites.items)
        return fail_memory (call);
    for (size_t i = 0; i < nodes->worker_count; i++)
        names[count++] = nodes->workers[i].site;
    for (size_t i = 0; i < nodes->master_count; i++)
        names[count++] = nodes->masters[i].site;
    for (size_t i = 0; i < nodes->token_count; i++)
        names[count++] = nodes->tokens[i].site;
    for (size_t i = 0; i < nodes->map.site_count; i++)
        names[count++] = nodes->map.sites[i].priced ? nodes->map.sites[i].name : "";
    qsort (names, count, sizeof (*names), compare_texts);
    for (size_t i = 0; i < count; i++)
        if (strcmp (names[i], i ? names[i - 1] : "") != 0)
            list->sites.items[list->sites.count++] = describe_site (&nodes->map, names[i]);
    return 0;
}

static int add_worker (call_t *call, const worker_t *worker, site_info_t *site)
{
    site->workers++;
    site->active += worker->state == WORKER_ACTIVE;
    return api_add_resources (call, worker, &site->resources, &site->free);
}

static int add_master (call_t *call, const nodes_t *nodes, const char *name, site_info_t *site)
{
    record_strings_t *names = &site->masters;
    if (!names->items)
        names->items = arena_alloc (&call->arena, nodes->master_count * sizeof (*names->items));
    if (!names->items)
        return fail_memory (call);
    names->items[names->count++] = name;
    qsort (names->items, names->count, sizeof (*names->items), compare_texts);
    return 0;
}

static int list_sites (call_t *call, nodes_t *nodes, site_list_t *list)
{
    if (read_nodes (call, nodes) || name_sites (call, nodes, list))
        return -1;
    for (size_t i = 0; i < nodes->worker_count; i++) {
        site_info_t *site = find_site (list, nodes->workers[i].site);
        if (site && add_worker (call, &nodes->workers[i], site))
            return -1;
    }
    for (size_t i = 0; i < nodes->master_count; i++) {
        site_info_t *site = find_site (list, nodes->masters[i].site);
        if (site && add_master (call, nodes, nodes->masters[i].name, site))
            return -1;
    }
    return 0;
}

/*  ---- paths ---------------------------------------------------------------------------------- */

static void add_path (const site_map_t *map, const site_info_t *from, const site_info_t *to,
                      site_list_t *list)
{
    if (!from || !to)
        return;
    site_path_t path = site_map_path (map, from->name, to->name);
    if (!site_path_is_empty (&path))
        list->paths.items[list->paths.count++] = path;
}

/*  only: NULL for the paths of all sites. */
static int list_paths (call_t *call, const site_map_t *map, const site_info_t *only,
                       site_list_t *list)
{
    const site_info_t *sites = list->sites.items;
    size_t count = list->sites.count;
    bool pairs = only || count <= SITE_LIST_PAIRS_MAX;
    size_t most = only ? 2 * count : pairs ? count * count : map->path_count;
    list->paths.items = arena_alloc (&call->arena, (most + 1) * sizeof (site_path_t));
    if (!list->paths.items)
        return fail_memory (call);
    for (size_t i = 0; pairs && i < count; i++)
        if (only && only != &sites[i])
            add_path (map, &sites[i], only, list);
        else
            for (size_t k = 0; k < count; k++)
                add_path (map, &sites[i], &sites[k], list);
    for (size_t i = 0; !pairs && i < map->path_count; i++)
        add_path (map, find_site (list, map->paths[i].from), find_site (list, map->paths[i].to),
                  list);
    if (!pairs)
        list->note =
            "There are many sites, so only measured paths are listed. For all paths of one "
            "site: nexus site list NAME";
    return 0;
}

int api_list_sites (call_t *call)
{
    const char *name = ((const site_query_t *)call->input)->site;
    site_list_t *list = call->output;
    nodes_t nodes;
    if ((*name && site_check_known (call->txn, name, &call->error)) ||
        list_sites (call, &nodes, list))
        return -1;
    return list_paths (call, &nodes.map, find_site (list, name), list);
}

/*  ---- prices --------------------------------------------------------------------------------- */

static int show_site (call_t *call)
{
    const char *name = ((const site_request_t *)call->input)->name;
    site_list_t list = {.note = ""};
    nodes_t nodes;
    if (list_sites (call, &nodes, &list))
        return -1;
    const site_info_t *site = find_site (&list, name); /* only its price may have named it */
    *(site_info_t *)call->output = site ? *site : describe_site (&nodes.map, name);
    ((site_info_t *)call->output)->warning = call->state;
    return 0;
}

static bool is_given (double price)
{
    return price < SITE_PRICE_UNCHANGED || price > SITE_PRICE_UNCHANGED;
}

static int check_price (call_t *call, const char *field, double price)
{
    if (!is_given (price) || (price >= 0 && price <= SITE_PRICE_MAX))
        return 0;
    return nexus_error_set (&call->error, NEXUS_INVALID, "%s: a price cannot be %s; found %g",
                            field, price < 0 ? "negative" : "above 1e12", price);
}

/*  A price may come before the first machine of a site. Then call->state is a warning. */
static int check_known (call_t *call, const site_request_t *request)
{
    nexus_error_t error;
    if (!site_check_known (call->txn, request->name, &error))
        return 0;
    if (request->clear || error.code != NEXUS_NOT_FOUND)
        return nexus_error_set (&call->error, error.code, "%s", error.text);
    call->state = arena_printf (&call->arena, "the price is set, but so far %s", error.text);
    return call->state ? 0 : fail_memory (call);
}

int api_set_site (call_t *call)
{
    const site_request_t *request = call->input;
    const char *name = request->name;
    if (check_price (call, "price_hour", request->price_hour) ||
        check_price (call, "price_gb", request->price_gb))
        return -1;
    if (request->clear == (is_given (request->price_hour) || is_given (request->price_gb)))
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                request->clear ? "clear removes both prices: give no price with it"
                                               : "give price_hour, price_gb or both; or clear");
    if (site_name_check (name, "name", &call->error) || check_known (call, request) ||
        call_check_sites (call, &(record_strings_t){&name, 1}))
        return -1;
    set_site_t command = {.name = name,
                          .price_hour =
                              is_given (request->price_hour) ? fabs (request->price_hour) : -1,
                          .price_gb = is_given (request->price_gb) ? fabs (request->price_gb) : -1,
                          .clear = request->clear,
                          .clock_ms = call->clock_ms,
                          .time_ms = context_wall_ms (call->ctx),
                          .add = call->state != NULL};
    return call_propose (call, &set_site_record, &command, show_site);
}

/*  ---- costs ---------------------------------------------------------------------------------- */

int api_read_cost (call_t *call, const char *job_id, cost_info_t *ret_cost)
{
    job_cost_t cost = {0};
    if (ledger_get (call->txn, LEDGER_COSTS, ledger_key_text (job_id), &call->arena, &cost,
                    &call->error) < 0)
        return -1;
    double ranks = job_cost_of_ranks (&cost, call->clock_ms);
    *ret_cost = (cost_info_t){.priced = cost.priced,
                              .total = ranks + cost.traffic,
                              .ranks = ranks,
                              .traffic = cost.traffic,
                              .bytes = cost.bytes,
                              .per_hour = cost.per_hour};
    return 0;
}
