/*  jobs - the operations that submit, show and stop jobs, and read their metrics */
#include "actors/gateway/api/handlers.h"

#include "actors/gateway/api/membership.h"
#include "actors/gateway/api/models.h"
#include "actors/gateway/api/sites.h"
#include "actors/gateway/api/stacks.h"
#include "actors/gateway/api/storage.h"
#include "actors/gateway/api/users.h"
#include "actors/gateway/api/wait_causes.h"
#include "actors/protocol/tables/job_resume.h"
#include "actors/protocol/messages/batch_counts.h"
#include "actors/protocol/messages/bundle.h"
#include "actors/protocol/rules/consent.h"
#include "actors/protocol/tables/dependencies.h"
#include "actors/protocol/rules/job_array.h"
#include "actors/protocol/rules/job_input.h"
#include "actors/protocol/tables/site.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { FILES_MS = 40000 };

/*  ---- submit ------------------------------------------------------------------ */

/*  In these steps, call->state is the job_spec. */
static int show_submitted (call_t *call)
{
    job_t *job = call->output;
    if (ledger_get_job (call->txn, call->value, &call->arena, job, NULL) > 0)
        return 0;
    /*  This master's ledger lags, so return only what is certain. */
    job->id = call->value;
    job->spec = *(const job_spec_t *)call->state;
    job->phase = JOB_QUEUED;
    if (job_array_is_wanted (&job->spec))
        job->array_id = arena_printf (&call->arena, "%s" JOB_ARRAY_SUFFIX, job->id);
    return 0;
}

static int propose_job (call_t *call)
{
    submit_job_t command = {.spec = *(const job_spec_t *)call->state,
                            .time_ms = context_wall_ms (call->ctx),
                            .owner = call->request->user,
                            .clock_ms = call->clock_ms};
    return call_propose (call, &submit_job_record, &command, show_submitted);
}

static int when_files_checked (call_t *call)
{
    const job_spec_t *spec = call->state;
    const failure_t *failure = call_reply (call, failure);
    job_t former;
    if (failure && failure->code == NEXUS_CONFLICT && job_is_resumed (spec) &&
        !call_find_job (call, spec->resume, &former))
        return nexus_error_set (&call->error, NEXUS_CONFLICT,
                                "the masters no longer have all files of job %s, which give way "
                                "when they are full: send them again, with%s",
                                former.id,
                                former.spec.files.count
                                    ? job_resume_list_unsent (&former.spec, &(record_strings_t){0},
                                                              &call->arena)
                                    : " --files for each");
    return call_reply (call, done) ? propose_job (call) : call_reply_failed (call);
}

/*  Submits a job with files only if the masters have them. */
static int check_files (call_t *call, const job_spec_t *spec)
{
    address_t chunks = address_local ("chunks", 0);
    bundle_check_t check = {spec->bundle};
    if (!record_key_is_zero (&spec->bundle))
        return call_ask (call, &chunks, &bundle_check_record, &check, FILES_MS, when_files_checked);
    bool has_workdir = spec->workdir && *spec->workdir;
    if (!spec->files.count && (has_workdir || !spec->requirements || !*spec->requirements))
        return propose_job (call);
    record_fault (&call->faults, &call->arena, spec->files.count ? "files" : "requirements", 0,
                  "the job names files, but they were not sent: use nexus job submit, or send them "
                  "with putChunk and set bundle");
    return nexus_error_set (&call->error, NEXUS_INVALID, "%s", call->faults.items[0].message);
}

static int check_site_choice (call_t *call, const job_spec_t *spec)
{
    const bool has_near = spec->near && *spec->near;
    if (!has_near || !site_check_known (call->txn, spec->near, &call->error))
        return 0;
    if (call->error.code != NEXUS_NOT_FOUND)
        return -1;
    const char *why = arena_strdup (&call->arena, call->error.text);
    record_fault (&call->faults, &call->arena, "near", 0, "%s", why);
    return nexus_error_set (&call->error, NEXUS_INVALID, "near: %s", why);
}

/*  A worker that joins later is not trusted, so the job would wait for it in vain. */
static int check_trusted (call_t *call, const job_spec_t *spec)
{
    const record_strings_t *names = &spec->constraints.workers;
    const job_t job = {.spec = *spec};
    for (size_t i = 0; i < names->count; i++) {
        worker_t worker;
        const int found =
            ledger_find_worker (call->txn, names->items[i], &call->arena, &worker, &call->error);
        if (found < 0)
            return -1;
        if (found && !worker.took_name)
            continue;
        const char *why = found ? consent_explain (&worker, &job, &call->arena)
                                : arena_printf (&call->arena,
                                                "there is no worker \"%s\": nexus worker list "
                                                "shows the names",
                                                names->items[i]);
        record_fault (&call->faults, &call->arena, "constraints.workers", 0, "%s", why);
        return nexus_error_set (&call->error, NEXUS_INVALID, "constraints.workers: %s", why);
    }
    return 0;
}

static int accept_spec (call_t *call, const job_spec_t *given)
{
    job_spec_t *spec = call->state = arena_copy (&call->arena, given, sizeof (*spec));
    record_faults_t *faults = &call->faults;
    if (!spec)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the job is too large");
    if (job_is_resumed (spec) && api_accept_resume (call, spec))
        return -1;
    if (job_input_accept (spec, &call->arena, faults))
        return nexus_error_set (&call->error, NEXUS_INVALID, "the job has %zu error%s: %s: %s",
                                faults->count, faults->count == 1 ? "" : "s", faults->items[0].path,
                                faults->items[0].message);
    if (site_names_check (&spec->sites, "sites", &call->error) ||
        call_check_sites (call, &spec->sites) ||
        user_check_job (call->txn, call->request->user, spec, &call->error) ||
        check_trusted (call, spec))
        return -1;
    return check_site_choice (call, spec);
}

int api_accept_job (call_t *call)
{
    if (accept_spec (call, call->input))
        return -1;
    call->input = call->state;
    return 0;
}

static int when_origin_checked (call_t *call)
{
    const job_spec_t *spec = call->state;
    const failure_t *failure = call_reply (call, failure);
    if (failure && failure->code == NEXUS_CONFLICT)
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                                "the masters have lost the checkpoint of job %s; a backup does not "
                                "contain checkpoints",
                                spec->resume);
    return call_reply (call, done) ? check_files (call, spec) : call_reply_failed (call);
}

int api_submit_spec (call_t *call, const job_spec_t *spec)
{
    if (accept_spec (call, spec))
        return -1;
    return job_is_resumed (spec) ? api_check_origin (call, call->state, when_origin_checked)
                                 : check_files (call, call->state);
}

int api_submit_job (call_t *call)
{
    return api_submit_spec (call, call->input);
}

static bool is_owner (const call_t *call, const job_t *job)
{
    return *job->owner && strcmp (job->owner, call->request->user) == 0;
}

void api_hide_files (const call_t *call, job_t *job)
{
    if (call->request->role != API_ADMIN && !is_owner (call, job))
        job->spec.bundle = (record_key_t){{0}};
}

/*  ---- show ---------------------------------------------------------------------- */

/*  Adds the worker to the job's workers if it is not in the list yet. name is for one that has been
    removed; NULL: unknown. */
static int add_worker_ref (call_t *call, const record_key_t *key, const char *name)
{
    job_detail_t *detail = call->output;
    worker_t worker;
    if (record_key_is_zero (key))
        return 0;
    for (size_t i = 0; i < detail->workers.count; i++)
        if (record_key_equal (&detail->workers.items[i].key, key))
            return 0;
    int found = ledger_get (call->txn, LEDGER_WORKERS, ledger_key_node (key), &call->arena, &worker,
                            &call->error);
    const worker_view_t *seen = call_view_worker (call, key);
    if (found > 0)
        detail->workers.items[detail->workers.count++] = (worker_ref_t){
            *key, worker.name, worker.site, worker.state, seen && seen->alive, false};
    else if (found == 0 && name)
        detail->workers.items[detail->workers.count++] =
            (worker_ref_t){*key, name, "", WORKER_LOST, false, true};
    return found < 0 ? -1 : 0;
}

static int read_detail (call_t *call, job_detail_t *detail)
{
    const size_t size = (size_t)detail->job.resizing.size;
    if (ledger_list_all_tasks (call->txn, detail->job.id, &call->arena, &detail->tasks.items,
                               &detail->tasks.count, &call->error))
        return -1;
    detail->retired.items = detail->tasks.items + size;
    detail->retired.count = size ? detail->tasks.count - size : 0;
    detail->tasks.count -= detail->retired.count;
    if (ledger_list_shards (call->txn, detail->job.id, &call->arena, &detail->shards.items,
                            &detail->shards.count, &call->error) ||
        membership_read (call->txn, &detail->job, detail->tasks.items, detail->tasks.count,
                         &call->arena, &detail->membership, &call->error))
        return -1;
    size_t most = detail->tasks.count + detail->shards.count;
    detail->workers.items = arena_alloc (&call->arena, most * sizeof (worker_ref_t));
    if (most && !detail->workers.items)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the job does not fit into memory");
    for (size_t i = 0; i < detail->tasks.count; i++) {
        const task_t *task = &detail->tasks.items[i];
        const size_t runs = task->runs.count;
        if (add_worker_ref (call, &task->worker,
                            runs ? task->runs.items[runs - 1].worker_name : NULL))
            return -1;
    }
    for (size_t i = 0; i < detail->shards.count; i++)
        if (add_worker_ref (call, &detail->shards.items[i].worker, NULL))
            return -1;
    return 0;
}

/*  Adds up the traffic: the ledger has that of ended runs, and the workers report that of
    running ones. */
static void sum_traffic (job_detail_t *detail)
{
    for (size_t t = 0; t < detail->retired.count; t++) {
        detail->bytes_pushed += detail->retired.items[t].bytes_pushed;
        detail->bytes_pulled += detail->retired.items[t].bytes_pulled;
    }
    for (size_t t = 0; t < detail->tasks.count; t++) {
        const task_t *task = &detail->tasks.items[t];
        bool running = task->phase == TASK_RUNNING;
        detail->bytes_pushed += task->bytes_pushed;
        detail->bytes_pulled += task->bytes_pulled;
        for (size_t i = 0; running && i < detail->traffic.count; i++) {
            const task_traffic_t *traffic = &detail->traffic.items[i];
            if (traffic->rank == task->rank && traffic->attempt == task->attempt) {
                detail->bytes_pushed += traffic->bytes_pushed;
                detail->bytes_pulled += traffic->bytes_pulled;
            }
        }
    }
}

static int show_job (call_t *call)
{
    const job_query_t *request = call->input;
    const cluster_view_t *view = call_reply (call, cluster_view);
    job_detail_t *detail = call->output;
    if (call_find_job (call, request->job_id, &detail->job) || read_detail (call, detail) ||
        api_read_cost (call, detail->job.id, &detail->cost) ||
        job_models_describe (call->txn, &detail->job, &call->arena, &detail->models, &call->error))
        return -1;
    api_hide_files (call, &detail->job);
    api_hide_stacks (call, detail);
    detail->index = ledger_number (call->txn, LEDGER_APPLIED);
    const size_t count = view ? view->traffic.count : 0;
    detail->traffic.items = arena_alloc (&call->arena, (count + 1) * sizeof (task_traffic_t));
    for (size_t i = 0; detail->traffic.items && i < count; i++)
        detail->traffic.count +=
            !record_clone (&task_traffic_record, &view->traffic.items[i], &call->arena,
                           &detail->traffic.items[detail->traffic.count]);
    sum_traffic (detail);
    wait_causes_note (call, &detail->job, &detail->job.reason, &detail->job.message);
    return wait_causes_ask (call);
}

static int ask_traffic (call_t *call)
{
    return call_ask_view (call, ((const job_query_t *)call->input)->job_id, show_job);
}

int api_get_job (call_t *call)
{
    const job_query_t *query = call->input;
    job_t job;
    if (!query->wait_ms)
        return ask_traffic (call);
    if (call_find_job (call, query->job_id, &job))
        return -1;
    return call_ask_change (call, job.id, query->index, (int64_t)query->wait_ms, ask_traffic);
}

/*  ---- stop ------------------------------------------------------------------------ */

static int show_stopped (call_t *call)
{
    return call_find_job (call, ((const job_name_t *)call->input)->job_id, call->output);
}

int api_check_job_access (call_t *call, const job_t *job, const char *verb)
{
    if (is_owner (call, job))
        return 0;
    if (call->request->role < API_OPERATOR)
        return nexus_error_set (
            &call->error, NEXUS_DENIED,
            "job %s belongs to \"%s\": to %s jobs of others, the role operator is needed", job->id,
            job->owner, verb);
    return call_check_sites (call, &job->spec.sites);
}

int api_stop_if_allowed (call_t *call, const job_t *job, call_step_t *next)
{
    const char *user = call->request->user;
    if (api_check_job_access (call, job, "stop"))
        return -1;
    if (job_phase_ended ((job_phase_t)job->phase))
        return next (call);
    end_job_t command = {
        .job_id = job->id,
        .ending = JOB_CANCELLED,
        .reason = "Stopped",
        .message = arena_printf (&call->arena, "stopped by %s", *user ? user : "a client"),
        .time_ms = context_wall_ms (call->ctx)};
    return call_propose (call, &end_job_record, &command, next);
}

int api_stop_job (call_t *call)
{
    return show_stopped (call) ? -1 : api_stop_if_allowed (call, call->output, show_stopped);
}

/*  ---- metrics ----------------------------------------------------------------------- */

enum { FORMER_JOBS_MAX = 64 }; /* whose points a resumed job shows */

typedef struct {
    metric_point_t point;
    size_t age; /* 0: of the job itself; 1: of the job that it has resumed, and so on */
} aged_point_t;

typedef struct {
    const metric_query_t *query;
    arena_t *arena;
    ARRAY (aged_point_t) points;
    size_t age;        /* of the job that is being read */
    int64_t until_ms;  /* its later points are of a training that was given up ... */
    int64_t last_step; /* ... except that of this step, which is reported after the checkpoint */
    nexus_error_t *error;
    bool failed;
} points_t;

static bool collect_point (void *context, slice_t key, slice_t value)
{
    (void)key;
    points_t *self = context;
    metric_point_t point;
    self->failed = record_decode (&metric_point_record, value.data, value.size, self->arena, &point,
                                  self->error) != 0;
    if (!self->failed && !batch_count_is_name (point.name) &&
        (point.time_ms <= self->until_ms || (int64_t)point.step == self->last_step))
        *array_add (&self->points) = (aged_point_t){point, self->age};
    return !self->failed;
}

static void collect_job (call_t *call, const char *job_id, points_t *points)
{
    ledger_key_t prefix = ledger_key_job (job_id);
    if (*points->query->name) {
        prefix = ledger_key_metric (job_id, points->query->name, 0);
        prefix.size -= 8;
    }
    tables_each (call->txn, LEDGER_METRICS, ledger_slice (&prefix), (slice_t){NULL, 0},
                 collect_point, points);
}

/*  The reverse order of a metric_list, with all points of a job before those of the former one. */
static int compare_points (const void *a, const void *b)
{
    const aged_point_t *x = a, *y = b;
    int order = strcmp (y->point.name, x->point.name);
    if (!order && x->age != y->age)
        return x->age < y->age ? -1 : 1;
    return order ? order : (x->point.step < y->point.step) - (x->point.step > y->point.step);
}

/*  Keeps the newest points of each metric. Those of a former job end where the next job begins. Returns them
    in the order of a metric_list, at the end of room. */
static size_t choose_points (points_t *self, metric_point_t *room)
{
    const aged_point_t *items = self->points.items;
    size_t count = self->points.count, at = count, taken = 0;
    const metric_point_t *last = NULL;
    if (count)
        qsort (self->points.items, count, sizeof (*items), compare_points);
    for (size_t i = 0; i < count; i++) {
        const metric_point_t *point = &items[i].point;
        if (!last || strcmp (last->name, point->name) != 0)
            taken = 0;
        else if (point->step >= last->step)
            continue;
        last = point;
        if (point->step >= self->query->from_step && taken++ < self->query->limit)
            room[--at] = *point;
    }
    return count - at;
}

int api_read_job_metrics (call_t *call)
{
    const metric_query_t *query = call->input;
    metric_list_t *list = call->output;
    points_t points = {.query = query,
                       .arena = &call->arena,
                       .until_ms = INT64_MAX,
                       .last_step = -1,
                       .error = &call->error};
    job_t job;
    if (call_find_job (call, query->job_id, &job))
        return -1;
    collect_job (call, job.id, &points);
    for (job_t later = job;
         !points.failed && job_is_resumed (&later.spec) && points.age++ < FORMER_JOBS_MAX;) {
        if (later.origin.saved_ms < points.until_ms) {
            points.until_ms = later.origin.saved_ms;
            points.last_step = later.origin.progress;
        }
        collect_job (call, later.spec.resume, &points);
        points.failed |= call_find_job (call, later.spec.resume, &later) != 0;
    }
    const size_t count = points.points.count;
    metric_point_t *room = arena_alloc (&call->arena, (count + 1) * sizeof (*room));
    list->job_id = job.id;
    list->points.count = room ? choose_points (&points, room) : 0;
    list->points.items = room ? room + count - list->points.count : NULL;
    array_free (&points.points);
    if (!points.failed && room)
        return 0;
    return nexus_error_set (&call->error, NEXUS_EXHAUSTED,
                            "the metrics of job %s cannot be read or do not fit into memory; ask "
                            "for fewer with name, from_step or limit",
                            job.id);
}
