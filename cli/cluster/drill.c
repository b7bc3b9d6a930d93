/*  drill - nexus drill: cuts a site off for a time, and shows what that has done */
#include "actors/protocol/tables/drill.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"
#include "runtime/clock.h"

#include <inttypes.h>
#include <unistd.h>

#define WAIT "2s"
enum {
    EXIT_NOT_RECOVERED = 1,
    WAIT_MS = 2000,   /* of one request: its master may be cut off meanwhile */
    GRACE_MS = 120000 /* after the time at which the drill must have ended */
};

/*  ---- output ------------------------------------------------------------------------------ */

static const char *phase_name (const drill_t *drill)
{
    return record_choice_name (&drill_phase_choices, drill->phase);
}

static figure_t figure_leaderless (const drill_t *drill)
{
    if (drill->leaderless_ms <= 0)
        return drill->leaderless_ms ? (figure_t){"unknown"} : (figure_t){"none"};
    return figure_measured ((double)drill->leaderless_ms);
}

static void print_jobs (const drill_t *drill)
{
    table_t *table = table_new ("");
    table_headers (table, "job,phase,>pause,>ranks that waited,>restarts");
    for (size_t i = 0; i < drill->jobs.count; i++) {
        const drill_job_t *job = &drill->jobs.items[i];
        table_cell (table, "%s", job->id);
        table_cell (table, "%s", record_choice_name (&job_phase_choices, job->phase));
        table_cell (table, "%s",
                    !job->measured  ? "not measured"
                    : job->pause_ms ? figure_duration ((int64_t)job->pause_ms).text
                                    : "under 3s");
        table_cell (table, "%" PRIu64, job->paused_ranks);
        table_cell (table, "%" PRIu64, job->restarts);
    }
    puts (drill->jobs.count ? "" : "\nNo job was running.");
    table_show (&table, 0);
}

static void print_lines (const char *title, const record_strings_t *lines)
{
    if (lines->count)
        printf ("\n%s\n", title);
    for (size_t i = 0; i < lines->count; i++)
        printable_print (stdout, "  %s\n", lines->items[i]);
}

static void print_report (const drill_t *drill)
{
    printable_print (stdout, "Drill %s: %s cut off for %s at %s\n", drill->id, drill->site,
                     figure_duration ((int64_t)drill->duration_ms).text,
                     figure_date (drill->started_ms).text);
    if (!drill_has_ended (drill)) {
        printf ("It is still %s. To wait for its report: nexus drill show %s --wait\n",
                phase_name (drill), drill->id);
        return;
    }
    if (drill->phase == DRILL_RECOVERED)
        printf ("  Result            recovered %s after the cut\n",
                figure_measured ((double)drill->recovery_ms).text);
    else
        puts ("  Result            failed");
    printf ("  Without a leader  %s\n", figure_leaderless (drill).text);
    if (strcmp (drill->leader_before, drill->leader_after) == 0)
        printable_print (stdout, "  Leader            %s\n", drill->leader_after);
    else
        printable_print (stdout, "  Leader            %s, then %s\n", drill->leader_before,
                         drill->leader_after);
    printf ("  Restarted ranks   %" PRIu64 "\n", drill->restarts);
    print_jobs (drill);
    print_lines ("Not recovered", &drill->problems);
    print_lines ("Notes", &drill->notes);
}

static void print_list (const void *value)
{
    const drill_list_t *list = value;
    table_t *table = table_new ("user,started");
    table_headers (table, ">id,site,phase,started,>for,>without a leader,>restarts,user");
    for (size_t i = 0; i < list->drills.count; i++) {
        const drill_t *drill = &list->drills.items[i];
        table_cell (table, "%s", drill->id);
        table_cell (table, "%s", drill->site);
        table_cell (table, "%s", phase_name (drill));
        table_cell (table, "%s", figure_date (drill->started_ms).text);
        table_cell (table, "%s", figure_duration ((int64_t)drill->duration_ms).text);
        table_cell (table, "%s", drill_has_ended (drill) ? figure_leaderless (drill).text : "");
        table_cell (table, "%s",
                    drill_has_ended (drill) ? figure_count ((double)drill->restarts).text : "");
        table_cell (table, "%s", drill->user);
    }
    table_show (&table, 0);
    if (!list->drills.count)
        fputs ("No drill has run. To start one: nexus drill cut SITE\n", stderr);
}

/*  ---- following a drill ------------------------------------------------------------------- */

typedef struct {
    client_t *client;
    arena_t arena;
    client_response_t response; /* the last one with a drill */
    drill_t drill;
    nexus_error_t error;
} session_t;

static int fetch_drill (session_t *self, const client_request_t *request)
{
    client_response_t response;
    if (client_send (self->client, request, &response, &self->error))
        return -1;
    client_response_free (&self->response);
    self->response = response;
    arena_reset (&self->arena);
    return client_read (self->client, &response, &drill_record, &self->arena, &self->drill,
                        &self->error);
}

static int read_drill (session_t *self, const char *id, bool waits)
{
    const char *path =
        client_path (self->client, "/api/v1/drills/{}?wait={}", id, waits ? WAIT : "0s");
    client_set_wait (self->client, waits ? WAIT_MS : 0);
    return fetch_drill (self, &(client_request_t){.path = path});
}

/*  No master may be able to answer during the cut, so that alone is no error. */
static int await_end (session_t *self)
{
    char id[64];
    snprintf (id, sizeof id, "%s", self->drill.id);
    int64_t limit_ms = (int64_t)(self->drill.duration_ms + self->drill.timeout_ms) + GRACE_MS;
    int64_t until_ns = clock_now_ns () + MS_TO_NS (limit_ms);
    bool told_outage = false;
    while (!drill_has_ended (&self->drill)) {
        int before = self->drill.phase;
        if (read_drill (self, id, true) == 0) {
            if (before == DRILL_CUTTING && self->drill.phase == DRILL_RECOVERING)
                fputs ("The cut has ended. Waiting until all has recovered.\n", stderr);
            continue;
        }
        if (self->error.code != NEXUS_UNAVAILABLE && self->error.code != NEXUS_DEADLINE)
            return -1;
        if (clock_now_ns () > until_ns) {
            nexus_error_prefix (&self->error, "drill %s has no report yet: ", id);
            return -1;
        }
        if (!told_outage)
            fputs ("No master with a majority answers. Still waiting.\n", stderr);
        told_outage = true;
        sleep (1);
    }
    return 0;
}

static int run (options_t *options, int (*find) (session_t *, const options_t *))
{
    session_t self = {.client = NULL};
    arena_init (&self.arena, 0, NULL, 0);
    self.client = client_new (options, &self.error);
    int code = self.client && find (&self, options) == 0 ? 0 : command_fail (&self.error);
    if (code == 0 && options_flag (options, "json"))
        fwrite (self.response.body.data, 1, self.response.body.size, stdout);
    else if (code == 0)
        print_report (&self.drill);
    if (code == 0 && self.drill.phase == DRILL_FAILED)
        code = EXIT_NOT_RECOVERED;
    client_response_free (&self.response);
    client_destroy (&self.client);
    arena_reset (&self.arena);
    return code;
}

/*  ---- nexus drill cut --------------------------------------------------------------------- */

/* clang-format off */
static const option_t cut_options[] = {
    {"for", 0, "TIME", .def = "60s", .min = 1, .max = 3600, .is_time = true, .doc = "Cut for this long, at most an hour."},
    {"timeout", 0, "TIME", .def = "2m", .min = 1, .max = 3600, .is_time = true, .doc = "Wait this long afterwards until all has recovered."},
    {"force", .doc = "Cut even if no side has a majority of the masters."},
    {"detach", 'D', .doc = "Return at once; nexus drill show has the report later."},
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};
/* clang-format on */

static int start_drill (session_t *self, const options_t *options)
{
    json_t *request = json_pack ("{s:s, s:I, s:I, s:b}", "site", options_argument (options, 0),
                                 "duration", (json_int_t)options_time_ms (options, "for"),
                                 "timeout", (json_int_t)options_time_ms (options, "timeout"),
                                 "force", options_flag (options, "force"));
    char *body = request ? json_dumps (request, 0) : NULL;
    json_decref (request);
    if (!body)
        return nexus_error_set (&self->error, NEXUS_INVALID, "the name of the site is not UTF-8");
    int rc = fetch_drill (
        self,
        &(client_request_t){.path = "/api/v1/drills", .body = body, .body_size = strlen (body)});
    free (body);
    if (rc || options_flag (options, "detach"))
        return rc;
    printable_print (stderr, "Drill %s cuts %s off for %s. It goes on if you stop this command.\n",
                     self->drill.id, self->drill.site,
                     figure_duration ((int64_t)self->drill.duration_ms).text);
    return await_end (self);
}

static int run_cut (options_t *options)
{
    return run (options, start_drill);
}

const command_t command_drill_cut = {
    .name = "drill cut",
    .arguments = "SITE",
    .summary = "Cut a site off for a time, and report",
    .details = "The masters, workers and ranks of the site drop their traffic with all other\n"
               "sites, as if a cable were cut. Each node ends that by its own timer; nothing can\n"
               "end it earlier. The report has the time without a leader, the pause of each job,\n"
               "and the restarts of ranks. The exit code is 1 if something has not recovered.",
    .example = "nexus drill cut paris --for 60s",
    .options = cut_options,
    .run = run_cut,
};

/*  ---- nexus drill show, nexus drill list -------------------------------------------------- */

static const option_t show_options[] = {
    {"wait", 'w', .doc = "Wait until the drill has ended."},
    LIST_OPTIONS,
    CLUSTER_OPTIONS,
    {0},
};

static int find_drill (session_t *self, const options_t *options)
{
    const char *id = options_argument (options, 0);
    drill_list_t list;
    if (id && !*id)
        return nexus_error_set (&self->error, NEXUS_INVALID, "the ID of the drill is empty");
    if (!id && client_fetch (self->client, "/api/v1/drills", NULL, &drill_list_record, &self->arena,
                             &list, &self->error))
        return -1;
    if (!id && !list.drills.count)
        return nexus_error_set (&self->error, NEXUS_NOT_FOUND,
                                "no drill has run; nexus drill cut SITE starts one");
    if (read_drill (self, id ? id : list.drills.items[0].id, false))
        return -1;
    return options_flag (options, "wait") ? await_end (self) : 0;
}

static int run_show (options_t *options)
{
    return run (options, find_drill);
}

const command_t command_drill_show = {
    .name = "drill show",
    .arguments = "[ID]",
    .summary = "Show the report of a drill",
    .details = "Without an ID, it shows the newest drill. The exit code is 1 if something has\n"
               "not recovered.",
    .example = "nexus drill show --wait\n"
               "nexus drill show 3 --json",
    .options = show_options,
    .run = run_show,
};

static const option_t list_options[] = {LIST_OPTIONS, CLUSTER_OPTIONS, {0}};

static int run_list (options_t *options)
{
    return client_run (options, NULL, &drill_list_record, print_list, "/api/v1/drills");
}

const command_t command_drill_list = {
    .name = "drill list",
    .summary = "List the last drills",
    .example = "nexus drill list",
    .options = list_options,
    .run = run_list,
};
