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
    int output[2] = {-1, -1}, reports[2];
    if (pipe2 (output, O_CLOEXEC) ||
        socketpair (AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, reports)) {
        launch_fail_pipes (error);
        preparation_close (&output[0]);
        preparation_close (&output[1]);
        return NULL;
    }
    preparation_t *self = memory_new (sizeof (*self));
    snprintf (self->job_id, sizeof (self->job_id), "%s", order->job_id);
    self->rank = order->rank;
    self->launch = (launch_setup_t){.output = output[1], .reports = reports[1]};
    self->reports = reports[0];
    self->lock = -1;
    arena_init (&self->arena, 0, NULL, 0);
    if (order->secrets.size)
        self->secrets =
            (record_bytes_t){arena_copy (&self->arena, order->secrets.data, order->secrets.size),
                             order->secrets.size};
    *ret_output = output[0];
    return self;
}

void preparation_destroy (preparation_t **self_p)
{
    preparation_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    if (self->lock >= 0)
        futimens (self->lock, NULL); /* the time of the last use */
    preparation_close (&self->launch.output);
    preparation_close (&self->launch.reports);
    preparation_close (&self->reports);
    preparation_close (&self->lock);
    arena_reset (&self->arena);
    free (self);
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
    else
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
