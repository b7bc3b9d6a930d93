/*  drain_wait - nexus worker drain --wait: follows a drain until the worker can be turned off */
#include "cli/worker/drain_wait.h"

#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/parked.h"
#include "cli/common/table.h"

#include <inttypes.h>
#include <poll.h>
#include <string.h>

enum { POLL_MS = 1000 };

typedef struct {
    client_t *client;
    const char *name;
    arena_t arena; /* of status */
    worker_status_t status;
    char said[2048]; /* the last report */
} drain_t;

static const char *describe_work (const worker_status_t *status, arena_t *arena)
{
    const char *jobs = "";
    for (size_t i = 0; i < status->jobs.count; i++)
        jobs = arena_printf (arena, "%s%s%s", jobs, i ? ", " : "", status->jobs.items[i]);
    return arena_printf (arena, "%" PRIu64 " rank%s and %" PRIu64 " aggregator%s of %s",
                         status->tasks, status->tasks == 1 ? "" : "s", status->shards,
                         status->shards == 1 ? "" : "s", jobs);
}

static const char *describe_outlook (const worker_t *worker, arena_t *arena)
{
    const drain_wait_t *wait = &worker->drain_wait;
    if (!wait->active)
        return "they move to other workers now";
    if (*wait->blocked)
        return arena_printf (arena, "the deadline has passed, but %s", wait->blocked);
    if (!wait->deadline_ms)
        return "there is no deadline";
    return arena_printf (arena, "what is left at %s moves to other workers",
                         figure_date (wait->deadline_ms).text);
}

/*  Only explains the wait, so a request that fails does not end the command. */
static const char *describe_obstacle (drain_t *self)
{
    worker_list_t workers;
    parked_t parked;
    nexus_error_t error;
    if (worker_is_silent (&self->status.worker))
        return "; the worker sends no heartbeats";
    if (self->status.tasks ||
        client_fetch (self->client, "/api/v1/workers", NULL, &worker_list_record, &self->arena,
                      &workers, &error) ||
        parked_find (self->client, &self->status, &workers, &parked, &error) ||
        parked.state != PARKED_STUCK)
        return "";
    return arena_printf (&self->arena,
                         "; no other worker can take the aggregators of the preempted job %s: add "
                         "a worker, or stop that job",
                         parked.job_id);
}

static bool has_work (const worker_status_t *status)
{
    return status->tasks || status->shards;
}

static void report (drain_t *self)
{
    const worker_t *worker = &self->status.worker;
    char text[sizeof (self->said)];
    if (has_work (&self->status))
        (void)snprintf (text, sizeof (text), "%s waits for %s; %s%s", worker->name,
                        describe_work (&self->status, &self->arena),
                        describe_outlook (worker, &self->arena), describe_obstacle (self));
    else
        (void)snprintf (text, sizeof (text), "%s sends the end of its logs to the masters",
                        worker->name);
    if (!*self->said)
        printable_print (stderr,
                         "%s gets no new work. The drain continues without this command; nexus "
                         "worker undrain %s ends it.\n",
                         worker->name, worker->name);
    if (strcmp (text, self->said) != 0)
        printable_print (stderr, "%s\n", text);
    memcpy (self->said, text, sizeof (text));
}

static int follow (drain_t *self, nexus_error_t *error)
{
    for (;;) {
        arena_reset (&self->arena);
        if (client_fetch (self->client,
                          client_path (self->client, "/api/v1/workers/{}", self->name), NULL,
                          &worker_status_record, &self->arena, &self->status, error))
            return error->code == NEXUS_NOT_FOUND
                       ? nexus_error_prefix (error, "the worker was removed during its drain: ")
                       : nexus_error_prefix (error,
                                             "the drain continues, but cannot be followed: ");
        if (!self->status.worker.drain)
            return nexus_error_set (error, NEXUS_CONFLICT,
                                    "the drain of %s was ended by nexus worker undrain: the worker "
                                    "gets new work again",
                                    self->name);
        if (!has_work (&self->status) &&
            (!self->status.unsent_logs || worker_is_silent (&self->status.worker)))
            return 0;
        report (self);
        (void)poll (NULL, 0, POLL_MS);
    }
}

static void print_result (const drain_t *self, bool is_json)
{
    const record_strings_t *keeps = &self->status.keeps;
    json_t *json = is_json ? record_to_json (&worker_record, &self->status.worker, 0) : NULL;
    if (json && json_dumpf (json, stdout, JSON_INDENT (2)) == 0)
        putchar ('\n');
    json_decref (json);
    if (!is_json)
        printable_print (stdout, "%s is drained\n", self->name);
    if (self->status.unsent_logs)
        printable_print (stderr,
                         "nexus: warning: %s sends no heartbeats, and the masters may lack the end "
                         "of its logs\n",
                         self->name);
    if (keeps->count)
        printable_print (stderr,
                         "nexus: warning: only %s has these outputs; get them with nexus job fetch "
                         "before you turn it off\n",
                         self->name);
    for (size_t i = 0; i < keeps->count; i++)
        printable_print (stderr, "  %s\n", keeps->items[i]);
}

int drain_wait_run (const options_t *options, const char *body)
{
    nexus_error_t error;
    worker_t worker;
    drain_t self = {.client = client_new (options, &error), .name = options_argument (options, 0)};
    if (!self.client)
        return command_fail (&error);
    arena_init (&self.arena, 0, NULL, 0);
    const bool failed =
        client_fetch (self.client, client_path (self.client, "/api/v1/workers/{}/drain", self.name),
                      body, &worker_record, &self.arena, &worker, &error) ||
        follow (&self, &error);
    if (!failed)
        print_result (&self, options_flag (options, "json"));
    arena_reset (&self.arena);
    client_destroy (&self.client);
    return failed ? command_fail (&error) : 0;
}
