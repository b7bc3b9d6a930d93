/*  user - nexus user list and set */
#include "actors/protocol/messages/accounting.h"
#include "actors/protocol/tables/user.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"
#include "cli/common/time_text.h"
#include "runtime/clock.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static const option_t list_options[] = {
    {"since", 0, "TIME", .doc = "Show hours and cost from this time on: 30d (ago), 2026-05-01."},
    {"until", 0, "TIME", .doc = "Show them up to this time. A date means the start of that day."},
    LIST_OPTIONS,
    CLUSTER_OPTIONS,
    {0},
};
static const option_t set_options[] = {
    {"share", 0, "WEIGHT", .doc = "Set the user's weight: 2 gets twice as much as 1."},
    {"cpu", 0, "CORES", .doc = "Limit the CPU cores of all its jobs; or unlimited."},
    {"memory", 0, "SIZE", .doc = "Limit the memory that they ask for: 512GiB, or unlimited."},
    {"gpus", 0, "N", .doc = "Limit their GPUs; or unlimited."},
    {"max-priority", 0, "N", .doc = "Refuse its jobs with a higher priority: -1000 to 1000."},
    {"clear", 0, .doc = "Remove all its settings first."},
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

/*  ---- list ------------------------------------------------------------------------------ */

static void add_count (table_t *table, double used, double quota)
{
    if (quota < 0)
        table_cell (table, "%.10g", used);
    else
        table_cell (table, "%.10g of %.10g", used, quota);
}

static void print_rows (const user_info_t *users, size_t count)
{
    table_t *table = table_new ("max priority,memory");
    table_headers (table, "user,>share,>cores,>memory,>gpus,>of cluster,>max priority,>running,"
                          ">queued");
    for (const user_info_t *user = users; user < users + count; user++) {
        const user_limits_t *limits = &user->limits;
        const figure_t memory =
            user->used.memory ? figure_bytes (user->used.memory) : (figure_t){"0"};
        table_cell (table, "%s", user->name);
        table_cell (table, "%g", limits->share);
        add_count (table, user->used.cpu, limits->cpu);
        table_cell (table, "%s%s%s", memory.text, limits->memory < 0 ? "" : " of ",
                    limits->memory < 0 ? "" : figure_bytes ((uint64_t)limits->memory).text);
        add_count (table, (double)user->used.gpus, (double)limits->gpus);
        table_cell (table, "%.0f %%", 100 * user->dominant_share);
        table_cell (table, "%" PRIi64, limits->max_priority);
        table_cell (table, "%" PRIu64, user->running);
        table_cell (table, "%" PRIu64, user->queued);
    }
    table_show (&table, 0);
}

static void print_list (const void *value)
{
    const user_list_t *list = value;
    print_rows (list->users.items, list->users.count);
}

static void print_accounting (const void *value)
{
    const accounting_t *period = value;
    uint64_t estimated = 0;
    printf ("From %s to %s\n", period->since_ms ? figure_date (period->since_ms).text : "the start",
            figure_date (period->until_ms).text);
    if (!period->users.count) {
        puts ("No job has run in this period.");
        return;
    }
    table_t *table = table_new ("");
    table_headers (table, "user,>jobs,>core hours,>gpu hours,>cost");
    for (size_t i = 0; i < period->users.count; i++) {
        const user_account_t *user = &period->users.items[i];
        table_cell (table, "%s", user->name);
        table_cell (table, "%" PRIu64, user->jobs);
        table_cell (table, "%.2f", user->totals.core_hours);
        table_cell (table, "%.2f", user->totals.gpu_hours);
        table_cell (table, "%s", user->totals.cost > 0 ? figure_price (user->totals.cost).text : "");
        estimated += user->estimated_jobs;
    }
    table_show (&table, 0);
    if (estimated)
        printf ("%" PRIu64 " of these jobs ran before all masters had version 0.3.0. For that time,\n"
                "their hours are estimated from their start, their end and their smallest size.\n",
                estimated);
}

static int run_accounting (options_t *options)
{
    static const char *const names[] = {"since", "until"};
    char times[2][24];
    for (size_t i = 0; i < 2; i++) {
        const char *text = options_text (options, names[i]);
        nexus_error_t error;
        int64_t ms = 0;
        if (text && time_text_parse (text, clock_wall_ms (), &ms, &error)) {
            nexus_error_prefix (&error, "--%s: ", names[i]);
            return command_fail (&error);
        }
        snprintf (times[i], sizeof (times[i]), "%" PRIi64, text && ms < 1 ? 1 : ms);
    }
    return client_run (options, NULL, &accounting_record, print_accounting,
                       "/api/v1/accounting?since={}&until={}", times[0], times[1]);
}

static int run_list (options_t *options)
{
    if (options_text (options, "since") || options_text (options, "until"))
        return run_accounting (options);
    return client_run (options, NULL, &user_list_record, print_list, "/api/v1/users");
}

/*  ---- set ------------------------------------------------------------------------------- */

static bool parse_share (const char *text, double *value)
{
    char *end = NULL;
    *value = strtod (text, &end);
    return end != text && !*end && *value >= 0.001 && *value <= 1e6;
}

static bool parse_cores (const char *text, double *value)
{
    return unit_parse_cores (text, value) && *value >= 0 && *value <= 1e9;
}

static bool parse_size (const char *text, double *value)
{
    nexus_error_t error;
    uint64_t bytes = 0;
    const bool is_size = unit_parse ("bytes", text, &bytes, &error) == 0;
    *value = (double)bytes;
    /*  "--memory 64" is surely not meant as 64 bytes. */
    return is_size && *value <= 9e15 && (!bytes || bytes >= 1 << 20);
}

static bool parse_whole (const char *text, long min, long max, double *value)
{
    char *end = NULL;
    const long number = strtol (text, &end, 10);
    *value = (double)number;
    return end != text && !*end && number >= min && number <= max;
}

static bool parse_gpus (const char *text, double *value)
{
    return parse_whole (text, 0, 1000000000, value);
}

static bool parse_priority (const char *text, double *value)
{
    return parse_whole (text, -USER_PRIORITY_MAX, USER_PRIORITY_MAX, value);
}

static const struct {
    const char *option, *field, *expected;
    bool (*parse) (const char *text, double *value);
    bool is_quota;
} settings[] = {
    {"share", "share", "a number from 0.001 to 1000000", parse_share, false},
    {"cpu", "cpu", "a number of cores, or unlimited", parse_cores, true},
    {"memory", "memory", "a size such as 512GiB, or unlimited", parse_size, true},
    {"gpus", "gpus", "a whole number, or unlimited", parse_gpus, true},
    {"max-priority", "max_priority", "a whole number from -1000 to 1000", parse_priority, false},
};

static void print_user (const void *value)
{
    print_rows (value, 1);
}

static int run_set (options_t *options)
{
    bool is_given = options_flag (options, "clear");
    char body[400];
    int size = snprintf (body, sizeof (body), "{\"clear\":%s", is_given ? "true" : "false");
    for (size_t i = 0; i < sizeof (settings) / sizeof (settings[0]); i++) {
        const char *text = options_text (options, settings[i].option);
        double value = USER_UNLIMITED;
        if (!text)
            continue;
        if (!(settings[i].is_quota && strcasecmp (text, "unlimited") == 0) &&
            !settings[i].parse (text, &value)) {
            snprintf (body, sizeof (body), "--%s: expected %s; found \"%.60s\"", settings[i].option,
                      settings[i].expected, text);
            return command_fail_usage (body);
        }
        size += snprintf (body + size, sizeof (body) - (size_t)size, ",\"%s\":%.17g",
                          settings[i].field, value);
        is_given = true;
    }
    if (!is_given)
        return command_fail_usage (
            "give --share, --cpu, --memory, --gpus or --max-priority; or --clear");
    snprintf (body + size, sizeof (body) - (size_t)size, "}");
    return client_run (options, body, &user_info_record, print_user, "/api/v1/users/{}",
                       options_argument (options, 0));
}

const command_t command_user_list = {
    .section = "Users",
    .name = "user list",
    .summary = "Show the use, share and quota of each user",
    .details =
        "\"3 of 8\" is the use and the quota. OF CLUSTER is the largest of the user's shares\n"
        "of the cores, the memory and the GPUs. Users without settings have those of default.\n"
        "With --since or --until it shows the hours that jobs have claimed, and their cost.",
    .example = "nexus user list\nnexus user list --since 2026-05-01 --until 2026-06-01",
    .options = list_options,
    .run = run_list,
};
const command_t command_user_set = {
    .name = "user set",
    .arguments = "NAME",
    .summary = "Set a share, a quota or a highest priority",
    .details =
        "NAME is the name of a token, or default for all users that lack a setting of their\n"
        "own. What you do not give stays as it is. A lower quota stops no job.",
    .example = "nexus user set default --gpus 8 --max-priority 0\n"
               "nexus user set alice --share 2 --gpus unlimited",
    .options = set_options,
    .run = run_set,
};
