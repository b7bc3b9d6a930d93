/*  site - nexus site list and set */
#include "actors/gateway/http/uri.h"
#include "actors/protocol/tables/api_sites.h"
#include "actors/protocol/tables/site_map.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"

#include <inttypes.h>
#include <math.h>

static const option_t list_options[] = {LIST_OPTIONS, CLUSTER_OPTIONS, {0}};
static const option_t set_options[] = {
    {"price-hour", 0, "PRICE", .doc = "Set the price of one worker for an hour."},
    {"price-gb", 0, "PRICE", .doc = "Set the price of a GB (10^9 bytes) that leaves the site."},
    {"clear", 0, .doc = "Remove both prices."},
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

/*  ---- list ----------------------------------------------------------------------------------- */

static figure_t figure_round_trip (uint64_t us)
{
    return us ? figure_measured (fmax ((double)us / 1000, 0.1)) : (figure_t){""};
}

static void add_masters (table_t *table, const record_strings_t *names)
{
    char text[200] = "";
    size_t used = 0;
    for (size_t i = 0; i < names->count && used < sizeof (text); i++)
        used += (size_t)snprintf (text + used, sizeof (text) - used, "%s%s", i ? "," : "",
                                  names->items[i]);
    table_cell (table, "%s", text);
}

static void add_rate (table_t *table, uint64_t bytes_per_s)
{
    table_cell (table, "%s%s", bytes_per_s ? figure_bytes (bytes_per_s).text : "",
                bytes_per_s ? "/s" : "");
}

static void add_site (table_t *table, const site_info_t *site)
{
    table_cell (table, "%s", site->name);
    table_cell (table, "%" PRIu64 "/%" PRIu64, site->active, site->workers);
    table_cell (table, "%g/%g", site->free.cpu, site->resources.cpu);
    table_cell (table, "%" PRIu64 "/%" PRIu64, site->free.gpus, site->resources.gpus);
    add_masters (table, &site->masters);
    table_cell (table, "%s", figure_round_trip (site->master_round_trip_us).text);
    table_cell (table, "%s", site->priced ? figure_price (site->price_hour).text : "no price");
    table_cell (table, "%s", site->priced ? figure_price (site->price_gb).text : "no price");
}

static void print_links (const site_list_t *list)
{
    table_t *table = table_new ("");
    size_t count = 0;
    table_headers (table, "link of,>uplink,>downlink");
    for (const site_info_t *site = list->sites.items; site < list->sites.items + list->sites.count;
         site++) {
        if (!site->uplink)
            continue;
        table_cell (table, "%s", site->name);
        add_rate (table, site->uplink);
        add_rate (table, site->downlink);
        count++;
    }
    if (!count) {
        table_destroy (&table);
        return;
    }
    putchar ('\n');
    table_show (&table, 0);
}

/*  back: the other direction; NULL within a site, or if it is not known. */
static void add_path (table_t *table, const site_path_t *path, const site_path_t *back)
{
    const site_path_t *worse = back && back->kind > path->kind ? back : path;
    uint64_t tunnels = path->tunnels + (back ? back->tunnels : 0);
    const char *kind =
        worse->kind == PATH_NONE ? "" : record_choice_name (&path_kind_choices, worse->kind);
    table_cell (table, "%s", path->from);
    table_cell (table, "%s", path->to);
    table_cell (table, "%s%s", path->estimated ? "~" : "",
                figure_round_trip (path->round_trip_us).text);
    add_rate (table, path->bytes_per_s);
    add_rate (table, back ? back->bytes_per_s : 0);
    table_cell (table, "%s", kind);
    table_cell (table, "%" PRIu64, tunnels);
}

/*  Prints one line for both directions. */
static void print_paths (const site_list_t *list)
{
    table_t *table = table_new ("tunnels,kind,rate back");
    const site_map_t map = {.paths = list->paths.items, .path_count = list->paths.count};
    bool estimated = false, has_rates = false;
    table_headers (table, "from,to,>round trip,>rate,>rate back,kind,>tunnels");
    for (size_t i = 0; i < list->paths.count; i++) {
        const site_path_t *path = &list->paths.items[i];
        const site_path_t *back = site_map_find_path (&map, path->to, path->from);
        if (!back || back >= path)
            add_path (table, path, back == path ? NULL : back);
        estimated |= path->estimated;
        has_rates |= path->bytes_per_s > 0;
    }
    if (list->paths.count)
        putchar ('\n');
    table_show (&table, 0);
    if (estimated || has_rates)
        putchar ('\n');
    if (estimated)
        puts ("~ is an estimate: the sum of both sites' round trips to a master.");
    if (has_rates)
        puts ("Rates are what one worker has reached in a job. A path may carry more.");
}

static void print_list (const void *value)
{
    const site_list_t *list = value;
    table_t *table = table_new ("masters,free gpus,free cpu");
    table_headers (table, "site,>workers,>free cpu,>free gpus,masters,>to master,>price/hour,"
                          ">price/gb");
    for (size_t i = 0; i < list->sites.count; i++)
        add_site (table, &list->sites.items[i]);
    table_show (&table, 0);
    print_links (list);
    print_paths (list);
    fflush (stdout);
    if (*list->note)
        printable_print (stderr, "%s\n", list->note);
}

static int run_list (options_t *options)
{
    const char *name = options_argument (options, 0);
    return client_run (options, NULL, &site_list_record, print_list, "/api/v1/sites?site={}",
                       name ? name : "");
}

/*  ---- set ------------------------------------------------------------------------------------ */

/*  Keeps *price if the option is not given. */
static int read_price (const options_t *options, const char *option, double *price,
                       nexus_error_t *error)
{
    const char *text = options_text (options, option);
    char *end = NULL;
    if (!text)
        return 0;
    double value = strtod (text, &end);
    if (end == text || *end || text[strspn (text, "0123456789.eE+-")] || !isfinite (value))
        return nexus_error_set (error, NEXUS_INVALID,
                                "--%s: expected a number without a currency, such as 0.25; found "
                                "\"%.60s\"",
                                option, text);
    if (value < 0 || value > SITE_PRICE_MAX)
        return nexus_error_set (error, NEXUS_INVALID, "--%s: a price cannot be %s; found %.60s",
                                option, value < 0 ? "negative" : "above 1e12", text);
    *price = value;
    return 0;
}

static void print_prices (const void *value)
{
    const site_info_t *site = value;
    if (site->priced)
        printable_print (
            stdout, "%s: a worker costs %s an hour, and a GB that leaves the site %s\n", site->name,
            figure_price (site->price_hour).text, figure_price (site->price_gb).text);
    else
        printable_print (stdout, "%s has no price\n", site->name);
    fflush (stdout);
    if (*site->warning)
        printable_print (stderr,
                         "nexus: warning: %s. If the name is misspelt, repeat the command with "
                         "--clear in place of the prices\n",
                         site->warning);
}

static int run_set (options_t *options)
{
    double hour = SITE_PRICE_UNCHANGED, gb = SITE_PRICE_UNCHANGED;
    bool clear = options_flag (options, "clear");
    nexus_error_t error;
    char body[160];
    const char *name = options_argument (options, 0);
    if (site_name_check (name, "NAME", &error) ||
        read_price (options, "price-hour", &hour, &error) ||
        read_price (options, "price-gb", &gb, &error))
        return command_fail_usage (error.text);
    if (clear == (hour >= 0 || gb >= 0))
        return command_fail_usage (clear ? "--clear removes both prices: give no price with it"
                                         : "give --price-hour, --price-gb or both; or --clear");
    snprintf (body, sizeof (body), "{\"price_hour\":%.17g,\"price_gb\":%.17g,\"clear\":%s}", hour,
              gb, clear ? "true" : "false");
    /*  The API accepts no escaped slash. */
    buffer_t path = {0};
    for (const char *rest = name; rest; rest = strchr (rest, '/') ? strchr (rest, '/') + 1 : NULL) {
        char segment[SITE_NAME_MAX + 1];
        snprintf (segment, sizeof (segment), "%.*s", (int)strcspn (rest, "/"), rest);
        buffer_printf (&path, "%s/", rest == name ? "/api/v1/sites" : "");
        uri_escape (segment, &path);
    }
    buffer_append (&path, "", 1);
    const int rc = client_run (options, body, &site_info_record, print_prices, (char *)path.data);
    buffer_free (&path);
    return rc;
}

const command_t command_site_list = {
    .section = "Sites",
    .name = "site list",
    .arguments = "[NAME]",
    .summary = "Show sites, prices, round trips and rates",
    .details =
        "WORKERS counts the active ones and all. Round trips are measured every five minutes,\n"
        "also while no job runs. A rate is known once a job has filled that path. With a NAME,\n"
        "only the paths of that site are shown.",
    .example = "nexus site list\n"
               "nexus site list berlin --json",
    .options = list_options,
    .run = run_list,
};
const command_t command_site_set = {
    .name = "site set",
    .arguments = "NAME",
    .summary = "Set the prices of a site",
    .details =
        "Prices have no currency: use the same one for all sites. A price that you do not give\n"
        "stays as it is. A rank costs its share of a worker: the largest of its shares of the\n"
        "cores, the memory and the GPUs. Running ranks never move because of a price. A site\n"
        "need not have a machine yet; the command then warns, because NAME may be misspelt.",
    .example = "nexus site set berlin --price-hour 2.40 --price-gb 0.09\n"
               "nexus site set berlin --clear",
    .options = set_options,
    .run = run_set,
};
