/*  job_array - nexus job list, show, watch and stop for an array of jobs */
#include "cli/job/job_array.h"

#include "actors/protocol/rules/constraints.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/pages.h"
#include "cli/common/table.h"
#include "runtime/clock.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sysexits.h>
#include <unistd.h>

enum { INTERVAL_MS = 250, WAIT_MS = 1000, OUTAGE_MS = 60000 };

/*  ---- show and stop --------------------------------------------------------------------- */

typedef struct {
    char text[256];
} progress_t;

static progress_t describe_progress (const job_array_detail_t *detail)
{
    const job_array_t *array = &detail->array;
    progress_t progress;
    (void)snprintf (progress.text, sizeof (progress.text),
                    "%s: %" PRIu64 " queued, %" PRIu64 " running, %" PRIu64 " succeeded, %" PRIu64
                    " failed, %" PRIu64 " cancelled",
                    record_choice_name (&job_phase_choices, detail->phase), detail->queued,
                    detail->running, array->succeeded, array->failed, array->cancelled);
    return progress;
}

static void print_array (const void *value)
{
    const job_array_detail_t *detail = value;
    const job_array_t *array = &detail->array;
    table_t *table = table_new ("");
    printf ("%-11s%s\n%-11s%s\n", "Array", array->id, "Phase", describe_progress (detail).text);
    printable_print (stdout, "%-11s%s\n", "Indexes", array->indexes);
    printable_print (stdout, "%-11s%s\n", "Owner", detail->owner);
    puts ("Members");
    table_record_headers (table, &array_member_record);
    for (size_t i = 0; i < detail->members.count; i++)
        table_record (table, &array_member_record, &detail->members.items[i]);
    table_show (&table, 2);
    if (detail->members.count < array->size)
        printf ("  and %" PRIu64 " more: nexus job list --array %s\n",
                array->size - detail->members.count, array->id);
}

int job_array_show (const options_t *options)
{
    return client_run (options, NULL, &job_array_detail_record, print_array,
                       "/api/v1/job-arrays/{}", options_argument (options, 0));
}

static void print_progress (const void *value)
{
    const job_array_detail_t *detail = value;
    printf ("%s %s\n", detail->array.id, describe_progress (detail).text);
}

static void print_stopped (const void *value)
{
    const job_array_detail_t *detail = value;
    if (job_phase_ended ((job_phase_t)detail->phase))
        print_progress (detail);
    else
        printf ("%s is stopping\n", detail->array.id);
}

int job_array_stop (client_t *client, const options_t *options, const char *id)
{
    return client_print (client, options, client_path (client, "/api/v1/job-arrays/{}/stop", id),
                         "{}", &job_array_detail_record, print_stopped);
}

static void print_ids (const char *title, const record_strings_t *ids, const char *condition)
{
    for (size_t i = 0; i < ids->count; i++)
        printable_print (stdout, "%-*s%s", i ? 0 : 11, i ? ", " : title, ids->items[i]);
    if (ids->count)
        printf (" (%s)\n", condition);
}

void job_array_print_relations (const job_t *job)
{
    arena_t arena = {.limit = 0};
    if (job->array_id && *job->array_id)
        printable_print (stdout, "%-11s%s, index %" PRIu64 "\n", "Array", job->array_id,
                         job->array_index);
    print_ids ("After", &job->spec.after, "success");
    print_ids ("After", &job->spec.after_any, "any end");
    print_ids ("After", &job->spec.after_failure, "failure");
    if (constraints_are_set (&job->spec.constraints))
        printable_print (stdout, "%-11s%s\n", "Requires",
                         constraints_text (&job->spec.constraints, &arena));
    arena_reset (&arena);
}

/*  ---- list ------------------------------------------------------------------------------ */

int job_array_visit (client_t *client, const char *id, job_array_visit_t *visit, void *context,
                     nexus_error_t *error)
{
    char cursor[201] = "";
    int rc;
    do {
        arena_t arena = {.limit = 0};
        job_list_t list = {.next = ""};
        rc = client_fetch (
            client, client_path (client, "/api/v1/jobs?array={}&limit=1000&cursor={}", id, cursor),
            NULL, &job_list_record, &arena, &list, error);
        for (size_t i = 0; rc == 0 && i < list.jobs.count; i++)
            rc = visit (context, &list.jobs.items[i], error);
        (void)snprintf (cursor, sizeof (cursor), "%s", rc ? "" : list.next);
        arena_reset (&arena);
    } while (*cursor);
    return rc;
}

static void add_rows (table_t *table, const void *page)
{
    const job_list_t *list = page;
    for (size_t i = 0; i < list->jobs.count; i++) {
        const job_t *job = &list->jobs.items[i];
        const int64_t end_ms = job->ended_ms ? job->ended_ms : clock_wall_ms ();
        table_cell (table, "%" PRIu64, job->array_index);
        table_record (table, &job_record, job);
        table_cell (table, "%s",
                    job->started_ms ? figure_duration (end_ms - job->started_ms).text : "");
    }
}

int job_array_list (const options_t *options)
{
    const bool is_limited = options_source (options, "limit") == OPTION_COMMAND_LINE;
    const pages_t pages = {.route = "/api/v1/jobs",
                           .filters = {{"array", options_text (options, "array")},
                                       {"phase", options_text (options, "phase")}},
                           .cursor = "cursor",
                           .limit = is_limited ? options_number (options, "limit") : UINT64_MAX,
                           .record = &job_list_record,
                           .add_rows = add_rows};
    table_t *table = table_new ("reason");
    table_headers (table, ">index");
    table_record_headers (table, &job_record);
    table_headers (table, ">run time");
    return pages_run (options, &pages, &table);
}

/*  ---- watch ----------------------------------------------------------------------------- */

typedef struct {
    bool quiet, has_started;
    uint64_t index;
    progress_t shown;
    char reason[65]; /* of the wait that was shown last */
} array_watch_t;

static void print_member (const array_member_t *member)
{
    printable_print (stdout, "  %s (index %" PRIu64 ") %s: %s\n", member->id, member->index,
                     record_choice_name (&job_phase_choices, member->phase), member->message);
}

/*  Says why an array stands still, once for each reason. */
static void show_wait (array_watch_t *self, const job_array_detail_t *detail)
{
    for (size_t i = 0; i < detail->members.count && !detail->running; i++) {
        const array_member_t *member = &detail->members.items[i];
        if (member->phase != JOB_QUEUED)
            continue;
        if (strcmp (member->reason, "Queued") != 0 && strcmp (member->reason, self->reason) != 0) {
            print_member (member);
            (void)snprintf (self->reason, sizeof (self->reason), "%s", member->reason);
        }
        return;
    }
}

static void show_end (const job_array_detail_t *detail)
{
    for (size_t i = 0; i < detail->members.count && detail->phase != JOB_SUCCEEDED; i++) {
        const array_member_t *member = &detail->members.items[i];
        if (member->phase == detail->phase || member->phase == JOB_TIMED_OUT)
            print_member (member);
    }
    if (detail->array.failed)
        printf ("To list all failures: nexus job list --array %s --phase failed,timed_out\n",
                detail->array.id);
}

/*  Returns the exit code if the array has ended, otherwise -1. */
static int take_array (array_watch_t *self, const job_array_detail_t *detail)
{
    const progress_t progress = describe_progress (detail);
    const bool has_ended = job_phase_ended ((job_phase_t)detail->phase);
    self->index = detail->index;
    self->has_started = detail->phase != JOB_QUEUED;
    if (!self->quiet) {
        const bool has_changed = strcmp (progress.text, self->shown.text) != 0;
        if (has_changed)
            print_progress (detail);
        if (has_ended)
            show_end (detail);
        else if (!has_changed)
            show_wait (self, detail);
        (void)fflush (stdout);
    }
    self->shown = progress;
    if (!has_ended)
        return -1;
    if (detail->phase == JOB_SUCCEEDED)
        return EXIT_JOB_SUCCEEDED;
    return detail->phase == JOB_FAILED ? EXIT_JOB_FAILED : EXIT_JOB_CANCELLED;
}

int job_array_watch (client_t *client, const char *id, int64_t timeout_ms, bool quiet)
{
    array_watch_t self = {.quiet = quiet};
    const int64_t begun_ms = clock_now_ns () / 1000000;
    int64_t answered_ms = begun_ms;
    client_set_wait (client, WAIT_MS);
    for (;;) {
        arena_t arena = {.limit = 0};
        job_array_detail_t detail;
        nexus_error_t error;
        char path[100];
        (void)snprintf (path, sizeof (path), "/api/v1/job-arrays/{}?index=%" PRIu64 "&wait=%dms",
                        self.index, WAIT_MS);
        const int failed = client_fetch (client, client_path (client, path, id), NULL,
                                         &job_array_detail_record, &arena, &detail, &error);
        const int rc = failed ? -1 : take_array (&self, &detail);
        const int64_t now_ms = clock_now_ns () / 1000000;
        arena_reset (&arena);
        if (rc >= 0)
            return rc;
        if (ferror (stdout))
            return EX_IOERR;
        if (!failed)
            answered_ms = now_ms;
        else if ((error.code != NEXUS_UNAVAILABLE && error.code != NEXUS_DEADLINE) ||
                 now_ms - answered_ms > OUTAGE_MS)
            return command_fail (&error);
        if (timeout_ms && now_ms - begun_ms >= timeout_ms)
            break;
        (void)usleep (INTERVAL_MS * 1000);
    }
    (void)fprintf (stderr, "nexus: array %s %s; it continues: nexus job watch %s\n", id,
                   self.has_started ? "has not ended in time" : "is accepted, but not started yet",
                   id);
    return self.has_started ? EX_TEMPFAIL : EXIT_JOB_NOT_PLACED;
}
