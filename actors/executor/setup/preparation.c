/*  preparation - what a worker holds for a rank from the start of its preparer to the rank's end */
#include "actors/executor/setup/preparation.h"

#include "actors/executor/setup/report.h"
#include "actors/executor/shorten.h"
#include "runtime/memory.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

enum { REPORTS_MAX = 1024 }; /* in one turn; more than the socket can hold */

void preparation_close (int *fd)
{
    if (*fd >= 0)
        close (*fd);
    *fd = -1;
}

preparation_t *preparation_new (const task_order_t *order, int *ret_output, nexus_error_t *error)
{
    int output[2];
    if (pipe2 (output, O_CLOEXEC)) {
        launch_fail_pipes (error);
        return NULL;
    }
    preparation_t *self = memory_new (sizeof (*self));
    snprintf (self->job_id, sizeof (self->job_id), "%s", order->job_id);
    self->rank = order->rank;
    self->launch = (launch_setup_t){.output = output[1], .reports = -1};
    self->reports = self->lock = self->image = -1;
    arena_init (&self->arena, 0, NULL, 0);
    if (order->secrets.size)
        self->secrets =
            (record_bytes_t){arena_copy (&self->arena, order->secrets.data, order->secrets.size),
                             order->secrets.size};
    *ret_output = output[0];
    return self;
}

int preparation_begin_step (preparation_t *self, const task_order_t *order, nexus_error_t *error)
{
    int reports[2];
    if (socketpair (AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, reports))
        return launch_fail_pipes (error);
    self->reports = reports[0];
    self->launch.reports = reports[1];
    self->launch.pulls =
        job_has_image (&order->spec) &&
        (self->image < 0 || strcmp (self->launch.image_digest, order->image_digest) != 0);
    if (self->launch.pulls) {
        preparation_close (&self->image);
        *self->launch.image_digest = 0;
    }
    return 0;
}

void preparation_destroy (preparation_t **self_p)
{
    preparation_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    if (self->lock >= 0)
        futimens (self->lock, NULL); /* the time of the last use */
    if (self->image >= 0)
        futimens (self->image, NULL);
    preparation_close (&self->image);
    preparation_close (&self->launch.output);
    preparation_close (&self->launch.reports);
    preparation_close (&self->reports);
    preparation_close (&self->lock);
    arena_reset (&self->arena);
    free (self);
}

void preparation_leave (const preparation_t *self, adoption_t *adoption, uint64_t owner)
{
    buffer_t variables = {0};
    for (size_t i = 0; i < self->launch.variable_count; i++)
        buffer_append (&variables, self->launch.variables[i],
                       strlen (self->launch.variables[i]) + 1);
    const adopted_preparation_t item = {.job_id = self->job_id,
                                        .rank = self->rank,
                                        .secrets = self->secrets,
                                        .output = adoption_put_fd (adoption, self->launch.output),
                                        .reports = adoption_put_fd (adoption, self->reports),
                                        .lock = adoption_put_fd (adoption, self->lock),
                                        .builds = self->builds,
                                        .python = self->launch.python,
                                        .variables = {variables.data, variables.size},
                                        .failure = self->failure,
                                        .enclosure = self->enclosure ? self->enclosure->name : "",
                                        .image_digest = self->launch.image_digest,
                                        .image = adoption_put_fd (adoption, self->image),
                                        .pulls = self->launch.pulls};
    adoption_put_data (adoption, &adopted_preparation_record, &item, owner, NULL, 0);
    buffer_free (&variables);
}

preparation_t *preparation_adopt (const adoption_t *adoption, const adopted_preparation_t *former)
{
    preparation_t *self = memory_new (sizeof (*self));
    snprintf (self->job_id, sizeof (self->job_id), "%s", former->job_id);
    snprintf (self->failure, sizeof (self->failure), "%s", former->failure);
    self->rank = former->rank;
    self->launch = (launch_setup_t){.output = adoption_take_fd (adoption, former->output),
                                    .reports = -1,
                                    .python = (unsigned)former->python,
                                    .pulls = former->pulls};
    snprintf (self->launch.image_digest, IMAGE_DIGEST_SIZE, "%s", former->image_digest);
    self->image = *former->image_digest ? adoption_take_fd (adoption, former->image) : -1;
    self->reports = adoption_take_fd (adoption, former->reports);
    self->lock = adoption_take_fd (adoption, former->lock);
    self->builds = former->builds;
    arena_init (&self->arena, 0, NULL, 0);
    if (former->secrets.size)
        self->secrets =
            (record_bytes_t){arena_copy (&self->arena, former->secrets.data, former->secrets.size),
                             former->secrets.size};
    for (size_t at = 0;
         at < former->variables.size && self->launch.variable_count < LAUNCH_VARIABLES_MAX;) {
        const char *text = (const char *)former->variables.data + at;
        size_t size = strnlen (text, former->variables.size - at);
        self->launch.variables[self->launch.variable_count++] =
            arena_printf (&self->arena, "%.*s", (int)size, text);
        at += size + 1;
    }
    return self;
}

/*  A report with invalid text would not reach the masters. */
static void copy_text (char *text, char out[PREPARATION_TEXT_MAX])
{
    if (!record_text_valid (text, strlen (text)))
        for (char *at = text; *at; at++)
            if (*at < ' ' || *at > '~')
                *at = '?';
    shorten_text (text, out, PREPARATION_TEXT_MAX);
}

static void take_report (preparation_t *self, report_t *report)
{
    launch_setup_t *launch = &self->launch;
    if (report->kind == REPORT_PHASE)
        copy_text (report->text, self->phase);
    else if (report->kind == REPORT_BUILD)
        self->builds = true;
    else if (report->kind == REPORT_SCRIPT || report->kind == REPORT_PYTHON)
        launch->python =
            report->kind == REPORT_SCRIPT ? LAUNCH_PYTHON_BEFORE : LAUNCH_PYTHON_INSTEAD;
    else if (report->kind == REPORT_FAILURE)
        copy_text (report->text, self->failure);
    else if (report->kind == REPORT_VARIABLE && launch->variable_count < LAUNCH_VARIABLES_MAX)
        launch->variables[launch->variable_count++] = arena_strdup (&self->arena, report->text);
    if (report->kind == REPORT_LOCK && self->lock < 0)
        self->lock = report->fd;
    else if (report->kind == REPORT_IMAGE && launch->pulls && self->image < 0 &&
             job_image_is_digest (report->text)) {
        memcpy (launch->image_digest, report->text, IMAGE_DIGEST_SIZE);
        self->image = report->fd;
    } else
        preparation_close (&report->fd);
}

bool preparation_read (preparation_t *self)
{
    report_t report;
    int rc = 1;
    for (int i = 0; i < REPORTS_MAX && (rc = report_receive (self->reports, &report)) > 0; i++)
        take_report (self, &report);
    return rc >= 0;
}
