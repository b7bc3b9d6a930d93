/*  events - nexus events: shows what happens in the cluster */
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

enum { WAIT_MS = 20000 };

static const option_t events_options[] = {
    {"follow", 'f', .doc = "Wait for more events until you press Ctrl-C."},
    {"tail", 'n', "N", .def = "20", .max = 1000, .doc = "Begin with the last N events."},
    {"after", 0, "INDEX", .max = INT64_MAX,
     .doc = "Begin after this index, as --json shows it, instead of --tail."},
    {"topic", 't', "TOPICS", .def = "",
     .doc = "Show only events of these topics: job, rank, worker, master, anomaly, site, "
            "scaling. "
            "Separate several with commas."},
    {"name", 0, "NAME", .def = "", .doc = "Show only events of this job, worker, master or site."},
    {"json", 'j', .doc = "Print each event as a line of JSON."},
    CLUSTER_OPTIONS,
    {0},
};

static void print_event (const event_t *event, bool json)
{
    char text[40] = "-", subject[100];
    time_t seconds = (time_t)(event->time_ms / 1000);
    struct tm local;
    if (json) {
        json_t *value = record_to_json (&event_record, event, 0);
        json_dumpf (value, stdout, JSON_COMPACT);
        json_decref (value);
        putchar ('\n');
        return;
    }
    if (event->time_ms && localtime_r (&seconds, &local))
        strftime (text, sizeof (text), "%Y-%m-%d %H:%M:%S", &local);
    snprintf (subject, sizeof (subject), event->rank < 0 ? "%s %s" : "%s %s rank %" PRId64,
              event->topic == EVENT_RANK ? "job"
                                         : record_choice_name (&event_topic_choices, event->topic),
              event->name, event->rank);
    printable_print (stdout, "%-19s  %-28s  %-13s  %s\n", text, subject, event->state,
                     event->message);
}

/*  Reads the next events, and sets *next to where to continue. */
static int print_next (client_t *client, const options_t *options, bool first, uint64_t *next,
                       nexus_error_t *error)
{
    char path[400];
    arena_t arena;
    event_list_t list;
    bool tail = first && !options_text (options, "after");
    snprintf (path, sizeof (path),
              "/api/v1/events?%s=%" PRIu64 "&wait=%d&limit=1000&topic={}&name={}&all_topics=true",
              tail ? "tail" : "after", tail ? options_number (options, "tail") : *next,
              !first && options_flag (options, "follow") ? WAIT_MS : 0);
    arena_init (&arena, 64 << 20, NULL, 0);
    client_set_wait (client, WAIT_MS);
    const char *query =
        client_path (client, path, options_text (options, "topic"), options_text (options, "name"));
    int rc = client_fetch (client, query, NULL, &event_list_record, &arena, &list, error);
    for (size_t i = 0; !rc && i < list.events.count; i++)
        print_event (&list.events.items[i], options_flag (options, "json"));
    if (!rc)
        *next = list.next;
    arena_reset (&arena);
    fflush (stdout);
    return rc;
}

static int run_events (options_t *options)
{
    nexus_error_t error;
    client_t *client = client_new (options, &error);
    uint64_t next =
        client && options_text (options, "after") ? options_number (options, "after") : 0;
    int rc = client ? print_next (client, options, true, &next, &error) : -1;
    /*  After the last page, next stays the same. */
    for (bool has_more = options_text (options, "after");
         !rc && (has_more || options_flag (options, "follow")) && !ferror (stdout);) {
        const uint64_t before = next;
        rc = print_next (client, options, false, &next, &error);
        has_more = next != before;
    }
    client_destroy (&client);
    return rc ? command_fail (&error) : 0;
}

const command_t command_events = {
    .name = "events",
    .summary = "Show what happens in the cluster",
    .details = "Shows when jobs, ranks, workers, masters and sites change their state, and why, "
               "and anomalies.\n"
               "The masters keep the last 50,000 events.",
    .example = "nexus events --follow\n"
               "nexus events --topic worker --tail 100\n"
               "nexus events --name mnist-1 --json",
    .options = events_options,
    .run = run_events,
};
