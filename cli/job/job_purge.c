/*  job_purge - nexus job purge: deletes the files, outputs and checkpoints of ended jobs */
#include "actors/protocol/tables/purge.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"

#include <inttypes.h>

enum { WAIT_MS = 40000, IDS_SHOWN = 10 };

static const option_t purge_options[] = {
    {"owner", 0, "USER", .refuses_empty = true,
     .doc = "Purge the ended jobs of this user, instead of those with the IDs."},
    {"older-than", 0, "TIME", .min = 1, .max = 315360000, .is_time = true,
     .doc = "Purge only jobs that ended at least this long ago: 12h, 2d. Without IDs and --owner, "
            "purge all such jobs that you may stop."},
    {"dry-run", 0, .doc = "Show what would be deleted, and delete nothing."},
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

/*  The sum of all pages. Its texts are in the arena. */
typedef struct {
    arena_t arena;
    ARRAY (const char *) jobs, on_workers;
    purge_result_t result;
} total_t;

static void add_page (total_t *total, const purge_result_t *page)
{
    purge_result_t *sum = &total->result;
    for (size_t i = 0; i < page->jobs.count; i++)
        *array_add (&total->jobs) = page->jobs.items[i];
    for (size_t i = 0; i < page->on_workers.count; i++)
        *array_add (&total->on_workers) = page->on_workers.items[i];
    sum->jobs = (record_strings_t){total->jobs.items, total->jobs.count};
    sum->on_workers = (record_strings_t){total->on_workers.items, total->on_workers.count};
    sum->bytes += page->bytes;
    sum->pending |= page->pending;
    sum->purged_before += page->purged_before;
    sum->unfinished += page->unfinished;
}

static int purge (client_t *client, purge_request_t *request, total_t *total, nexus_error_t *error)
{
    do {
        purge_result_t page;
        json_t *json = record_to_json (&purge_request_record, request, RECORD_REQUEST);
        char *body = json ? json_dumps (json, 0) : NULL;
        const int rc = body ? client_fetch (client, "/api/v1/jobs/purge", body,
                                            &purge_result_record, &total->arena, &page, error)
                            : nexus_error_set (error, NEXUS_INVALID, "the request is too large");
        free (body);
        json_decref (json);
        if (!body || rc)
            return -1;
        add_page (total, &page);
        request->cursor = page.next;
    } while (request->cursor);
    return 0;
}

static void print_result (const purge_result_t *result, bool dry_run)
{
    const size_t count = result->jobs.count;
    if (count) {
        printf ("%s %zu job%s:", dry_run ? "would purge" : "purged", count, count == 1 ? "" : "s");
        for (size_t i = 0; i < count && i < IDS_SHOWN; i++)
            printable_print (stdout, " %s", result->jobs.items[i]);
        puts (count > IDS_SHOWN ? " and more (--json names all)" : "");
    } else
        puts (result->purged_before ? "nothing to purge: the jobs were purged before"
                                    : "nothing to purge: no ended job matches");
    if (count && result->pending)
        puts (dry_run ? "their size is not known, because the master is busy"
                      : "the masters are still deleting; nexus storage shows their space");
    else if (count)
        printf ("%s %s on each master; what other jobs need stays\n",
                dry_run ? "this would free about" : "freed", figure_bytes (result->bytes).text);
    if (result->unfinished)
        printf ("%" PRIu64 " job%s not ended, and %s left out\n", result->unfinished,
                result->unfinished == 1 ? " has" : "s have",
                result->unfinished == 1 ? "is" : "are");
    for (size_t i = 0; i < result->on_workers.count; i++)
        printable_print (stdout, "not on the masters: %s\n", result->on_workers.items[i]);
}

static void print_json (const purge_result_t *result)
{
    json_t *json = record_to_json (&purge_result_record, result, 0);
    (void)json_dumpf (json, stdout, JSON_INDENT (2));
    putchar ('\n');
    json_decref (json);
}

/*  Returns what is wrong with the options, or NULL. */
static const char *check_usage (const options_t *options)
{
    const char *owner = options_text (options, "owner");
    const char *age = options_text (options, "older-than");
    if (owner && options_count (options))
        return "give either IDs or --owner";
    if (!owner && !age && !options_count (options))
        return "ID is missing; to choose jobs by their user or their age: --owner USER, "
               "--older-than TIME";
    if (owner && !record_text_valid (owner, strlen (owner)))
        return "--owner: expected the name of a user";
    if (age && !age[strspn (age, "0123456789. ")]) /* 30 would be seconds, and delete nearly all */
        return "--older-than: expected a time with its unit, such as 12h or 30d";
    if (options_count (options) > PURGE_JOBS_MAX)
        return "too many IDs: give at most 1000, or use --owner or --older-than";
    for (size_t i = 0; i < options_count (options); i++) {
        const char *id = options_argument (options, i);
        if (!record_text_valid (id, strlen (id)))
            return "ID: expected the ID of a job or an array";
    }
    return NULL;
}

static int run_purge (options_t *options)
{
    const char *wrong = check_usage (options);
    const char *ids[PURGE_JOBS_MAX];
    nexus_error_t error;
    if (wrong)
        return command_fail_usage (wrong);
    const char *owner = options_text (options, "owner");
    purge_request_t request = {.jobs = {ids, options_count (options)},
                               .owner = owner ? owner : "",
                               .older_than_ms = (uint64_t)options_time_ms (options, "older-than"),
                               .dry_run = options_flag (options, "dry-run")};
    for (size_t i = 0; i < request.jobs.count; i++)
        ids[i] = options_argument (options, i);
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    client_set_wait (client, WAIT_MS);
    total_t total = {.arena = {.limit = 0}};
    const int rc = purge (client, &request, &total, &error);
    if ((rc == 0 || total.jobs.count) && options_flag (options, "json"))
        print_json (&total.result);
    else if (rc == 0 || total.jobs.count)
        print_result (&total.result, request.dry_run);
    (void)fflush (stdout);
    client_destroy (&client);
    array_free (&total.jobs);
    array_free (&total.on_workers);
    arena_reset (&total.arena);
    return rc ? command_fail (&error) : 0;
}

const command_t command_job_purge = {
    .name = "job purge",
    .arguments = "[ID...]",
    .summary = "Delete the files and outputs of ended jobs",
    .details = "This deletes the files, outputs, models and checkpoints of jobs or arrays from all "
               "masters, and cannot be undone. The records, logs and metrics of the jobs stay. You "
               "may purge the jobs that you may stop. nexus storage shows which jobs take space.",
    .example = "nexus job purge train-1 sweep-7-array\n"
               "nexus job purge --owner alice --older-than 2d --dry-run",
    .options = purge_options,
    .run = run_purge,
};
